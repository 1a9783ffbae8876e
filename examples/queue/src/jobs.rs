//! [`Jobs`]: the state that Raft replicates.

use std::collections::BTreeMap;

use chinwag::raft::StateMachine;
use serde::{Deserialize, Serialize};

/// Every job by its id. A real queue would forget old jobs that are done.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Jobs(BTreeMap<u64, Job>);

#[derive(Clone, Debug, Serialize, Deserialize)]
struct Job {
    tenant: String,
    is_done: bool,
}

/// A change of the jobs. Each can be repeated without harm.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)] // a rollback must not replay a later field as absent
pub(crate) enum Command {
    /// Adds the job with this id for a tenant, unless the tenant has this many open jobs.
    Add(u64, String, u64),
    /// Marks the job with this id as done.
    Finish(u64),
}

impl StateMachine for Jobs {
    const NAME: &'static str = "queue.jobs";
    type Command = Command;
    /// Whether the job exists afterwards.
    type Output = bool;
    /// Whether the jobs that are done are wanted, or the open ones.
    type Query = bool;
    type Answer = Vec<u64>;
    type Snapshot = Self;

    fn apply(&mut self, command: Command) -> bool {
        match command {
            Command::Add(id, tenant, limit) => {
                let open = self.0.values().filter(|job| !job.is_done && job.tenant == tenant);
                if (open.count() as u64) < limit {
                    self.0.entry(id).or_insert(Job { tenant, is_done: false });
                }
                self.0.contains_key(&id)
            }
            Command::Finish(id) => {
                let Some(job) = self.0.get_mut(&id) else { return false };
                job.is_done = true;
                true
            }
        }
    }

    fn query(&self, is_done: bool) -> Vec<u64> {
        self.0.iter().filter(|(_, job)| job.is_done == is_done).map(|(id, _)| *id).collect()
    }

    fn snapshot(&self) -> Self {
        self.clone()
    }

    fn restore(&mut self, snapshot: Self) {
        *self = snapshot;
    }
}
