//! Random commits, disk faults, kills and power cuts, checked against a model.

use std::collections::BTreeSet;
use std::ops::Range;

use chinwag_journal::{Head, Journal, Medium};
use fastrand::Rng;
use redb::Error;

use crate::disk::{Disk, Fault};
use crate::map::{self, Map};

#[test]
fn a_few_seeds_lose_no_commit() {
    search(0..3, Medium::inline);
}

#[test]
#[ignore = "slow"]
fn no_acknowledged_commit_is_lost_and_the_file_always_opens() {
    let hits = search(seeds(), Medium::inline);
    // Each fault has hit each phase, except that a full disk hinders only creating and committing.
    assert_eq!(hits.len(), 12, "{hits:?}");
}

/// These runs use real threads, so they are not deterministic.
#[test]
#[ignore = "slow"]
fn the_same_holds_with_concurrent_checkpoints() {
    search(seeds(), Medium::threaded);
}

#[test]
#[ignore = "slow"]
fn a_compaction_loses_nothing_to_a_failed_sync_a_start_and_a_power_cut() {
    let open = |disk: &Disk| map::open(Medium::inline(disk.clone()));
    for good in 0.. {
        let disk = Disk::new(good.into());
        map::create(disk.clone(), Head::SIMULATED).expect("created");
        let mut journal = open(&disk).expect("it opens");
        for number in 1..6 {
            journal.commit(Map::commit(number, 10_000).body()).expect("committed");
        }
        let model = Map::read(&journal).expect("read");
        disk.fail(Fault::FailedSync, good);
        if journal.compact_if(|_, _| Ok(true)).is_ok() {
            return assert!(good > 10, "nothing was moved");
        }
        drop(journal);
        drop(open(&disk).expect("it opens"));
        disk.cut_power();
        let journal = open(&disk).expect("data is lost");
        assert!(Map::read(&journal).expect("read") == model, "data is lost");
    }
}

/// Closing commits once more, and no caller sees its error.
#[test]
#[ignore = "slow"]
fn a_close_loses_nothing_to_a_failed_sync_a_start_and_a_power_cut() {
    let open = |disk: &Disk| map::open(Medium::inline(disk.clone()));
    for good in 0.. {
        let disk = Disk::new(good.into());
        map::create(disk.clone(), Head::SIMULATED).expect("created");
        let mut journal = open(&disk).expect("it opens");
        journal.commit(Map::commit(1, 10_000).body()).expect("committed");
        journal.compact_if(|_, _| Ok(good % 2 == 0)).expect("compacted");
        let model = Map::read(&journal).expect("read");
        disk.fail(Fault::FailedSync, good);
        drop(journal);
        if disk.awaits_fault() {
            assert!(good > 3, "closing has synced nothing");
            break;
        }
        let restarted = open(&disk).expect("it opens");
        disk.fail(Fault::Stop, 0);
        drop(restarted);
        disk.cut_power();
        disk.heal();
        let journal = open(&disk).expect("data is lost");
        assert!(Map::read(&journal).expect("read") == model, "data is lost");
    }
}

/// Returns 40 seeds, or as many as `JOURNAL_SEEDS` says.
#[expect(clippy::disallowed_methods, reason = "a long search sets the variable")]
fn seeds() -> Range<u64> {
    0..std::env::var("JOURNAL_SEEDS").map_or(40, |count| count.parse().expect("a number"))
}

#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Phase {
    Creating,
    Opening,
    Emptying,
    Compacting,
    Committing,
}

/// Runs the seeds, and returns the phases that faults have interrupted.
fn search(seeds: Range<u64>, medium: fn(Disk) -> Medium) -> BTreeSet<(Phase, Fault)> {
    let mut hits = BTreeSet::new();
    for seed in seeds {
        let mut run = Run {
            seed,
            rng: Rng::with_seed(seed),
            disk: Disk::new(seed),
            model: Map::default(),
            in_doubt: None,
            hits: &mut hits,
        };
        run.create();
        for _ in 0..25 {
            run.process(medium(run.disk.clone()));
        }
        run.disk.cut_power();
        run.open(medium(run.disk.clone()), Fault::Full);
    }
    hits
}

struct Run<'a> {
    seed: u64,
    rng: Rng,
    disk: Disk,
    /// The result of all commits that were acknowledged, or were read after a start.
    model: Map,
    /// The commit that has failed last. The file may have all of it or none.
    in_doubt: Option<Map>,
    hits: &'a mut BTreeSet<(Phase, Fault)>,
}

impl Run<'_> {
    /// As in the store and the Raft log, a file is kept only if its creation has succeeded.
    fn create(&mut self) {
        loop {
            let fault = self.plan_fault(40);
            if map::create(self.disk.clone(), Head::SIMULATED).is_ok() {
                return self.end_process();
            }
            self.hits.insert((Phase::Creating, fault));
            self.disk = Disk::new(self.rng.u64(..));
        }
    }

    /// Opens the file, and commits until a fault, a kill or a clean end.
    fn process(&mut self, medium: Medium) {
        let within = [1, 25, 40, 200][self.rng.usize(..4)];
        let fault = self.plan_fault(within);
        if let Some(journal) = self.open(medium, fault) {
            if (0..self.rng.u8(..50)).any(|_| self.commit(&journal).is_err()) {
                self.hits.insert((Phase::Committing, fault));
                let later = journal.commit(Map::commit(0, 0).body());
                assert!(later.is_err(), "seed {}: a commit follows a failure", self.seed);
                if fault == Fault::Full {
                    self.check_full_disk(&journal);
                }
            }
            if self.rng.bool() {
                self.disk.fail(Fault::Stop, 0);
            }
        }
        self.end_process();
    }

    fn open(&mut self, medium: Medium, fault: Fault) -> Option<Journal<Map>> {
        let mut journal = match map::open(medium) {
            Ok(journal) => journal,
            Err(chinwag_journal::Error::Io(_)) if fault != Fault::Full => {
                self.hits.insert((Phase::Opening, fault));
                return None;
            }
            Err(error) => panic!("seed {}: data is lost, as opening fails: {error:?}", self.seed),
        };
        let found = Map::read(&journal).expect("a file that has opened can be read");
        if let Some(commit) = self.in_doubt.take()
            && commit.number() == found.number()
        {
            self.model.apply(&commit);
        }
        assert!(found == self.model, "seed {}: data is lost or changed", self.seed);
        if self.rng.u8(..3) == 0 && journal.empty(Map::combine).is_err() {
            self.hits.insert((Phase::Emptying, fault));
            return None;
        }
        if self.rng.u8(..4) == 0 && journal.compact_if(|_, _| Ok(true)).is_err() {
            self.hits.insert((Phase::Compacting, fault));
            return None;
        }
        Some(journal)
    }

    /// Checks that reads go on, and that the commit which lacked space never takes effect.
    fn check_full_disk(&mut self, journal: &Journal<Map>) {
        let found = Map::read(journal);
        let found =
            found.unwrap_or_else(|error| panic!("seed {}: a read fails: {error}", self.seed));
        assert!(found == self.model, "seed {}: a read is wrong", self.seed);
        self.in_doubt = None;
    }

    fn commit(&mut self, journal: &Journal<Map>) -> Result<(), Error> {
        let commit = Map::any_commit(self.rng.u64(1..));
        let committed = match self.rng.bool() {
            true => journal.commit(commit.body()),
            false => journal.commit_leaving_reserve(commit.body()),
        };
        committed.inspect_err(|_| self.in_doubt = Some(commit.clone()))?;
        self.model.apply(&commit);
        if self.rng.u8(..8) == 0 {
            assert!(Map::read(journal)? == self.model, "seed {}: a read is wrong", self.seed);
        }
        Ok(())
    }

    /// Lets a fault begin at one of the next `within` changes of the file.
    fn plan_fault(&mut self, within: u32) -> Fault {
        let fault = [Fault::Stop, Fault::Stop, Fault::FailedSync, Fault::Full][self.rng.usize(..4)];
        self.disk.fail(fault, self.rng.u32(..within));
        fault
    }

    fn end_process(&mut self) {
        if self.rng.bool() {
            self.disk.cut_power();
        }
        self.disk.heal();
    }
}
