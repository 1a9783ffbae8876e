//! [`Ledger`]: the story's record of what the service has done, and its checks.

use std::collections::BTreeSet;
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, Mutex, MutexGuard};

use super::JOB_COUNT;

#[derive(Clone, Default)]
pub(super) struct Ledger {
    /// All runs of jobs. The id of a run is its index.
    runs: Arc<Mutex<Vec<Run>>>,
    /// A lock of the database, as if in a lock service.
    pub(super) is_recovery_locked: Arc<AtomicBool>,
}

struct Run {
    job: u8,
    /// The hosts whose databases have confirmed the run.
    confirmed_by: BTreeSet<u32>,
}

impl Ledger {
    /// Records a run of `job`, and returns its id.
    pub(super) fn add_run(&self, job: u8) -> u32 {
        let id = self.run_count();
        self.runs().push(Run { job, confirmed_by: BTreeSet::new() });
        id
    }

    pub(super) fn run_count(&self) -> u32 {
        u32::try_from(self.runs().len()).expect("a story is short")
    }

    pub(super) fn confirm(&self, id: u32, host: u32) {
        self.runs()[id as usize].confirmed_by.insert(host);
    }

    /// Checks that a worker may exit without an error while it has the runs `unsent`.
    pub(super) fn verify_exit(&self, unsent: &[u32]) {
        for &id in unsent {
            let is_confirmed = !self.runs()[id as usize].confirmed_by.is_empty();
            assert!(is_confirmed, "run {id} is dropped by a clean exit");
        }
    }

    /// Checks that the database on `host` has `stored` all that it has confirmed, and a run of each
    /// job from `first_calm_run` on.
    pub(super) fn verify(&self, host: u32, stored: &BTreeSet<u32>, first_calm_run: u32) {
        let runs = self.runs();
        for (id, _) in (0..).zip(&*runs).filter(|(_, run)| run.confirmed_by.contains(&host)) {
            assert!(stored.contains(&id), "run {id} was confirmed and lost");
        }
        for job in 0..JOB_COUNT {
            let has_run = stored.range(first_calm_run..).any(|id| runs[*id as usize].job == job);
            assert!(has_run, "job {job} no longer runs");
        }
    }

    fn runs(&self) -> MutexGuard<'_, Vec<Run>> {
        self.runs.lock().expect("a panic ends the story")
    }
}
