//! [`Commits`]: the history of all commits, as their callers have seen them.

use std::collections::{BTreeMap, BTreeSet};
use std::mem;

use chinwag_sim::history::{History, Model, Pending};

/// A commit that returns the register of `slot`. It also writes `value` there, if it has one.
#[derive(Clone, Copy, Debug)]
pub(super) struct Swap {
    slot: u32,
    pub(super) value: Option<u64>,
}

struct Registers;

impl Model for Registers {
    type State = u64;
    type Op = Swap;
    type Answer = u64;

    fn apply(register: &mut u64, swap: &Swap) -> u64 {
        mem::replace(register, swap.value.unwrap_or(*register))
    }

    fn part(swap: &Swap) -> u64 {
        swap.slot.into()
    }
}

#[derive(Default)]
pub(super) struct Commits {
    history: History<Registers>,
    /// The number of commits so far. Each writes its own number, if it writes.
    count: u64,
    /// The commits without an answer, by their number.
    open: BTreeMap<u64, Pending<Registers>>,
    answers: BTreeSet<u64>,
}

impl Commits {
    /// Records the start of a commit, and returns its number and its operation.
    pub(super) fn begin(&mut self, slot: u32, writes: bool) -> (u64, Swap) {
        self.count += 1;
        let swap = Swap { slot, value: writes.then_some(self.count) };
        self.open.insert(self.count, self.history.begin(swap));
        (self.count, swap)
    }

    pub(super) fn acknowledge(&mut self, number: u64, answer: u64) {
        self.open.remove(&number).expect("it has begun").ok(answer);
        self.answers.insert(answer);
    }

    /// Records that the closure of a commit has not run.
    pub(super) fn refuse(&mut self, number: u64) {
        self.open.remove(&number).expect("it has begun").fail();
    }

    /// Checks the history so far.
    pub(super) fn check(&mut self) {
        let Self { history, open, answers, count } = mem::take(self);
        assert_eq!(count == 0, answers.is_empty(), "no commit was acknowledged");

        // An unanswered commit whose value nobody has got explains no answer. Leaving it out
        // allows no further order, and keeps the search short.
        for (number, pending) in open {
            if !answers.contains(&number) {
                pending.fail();
            }
        }
        history.check().expect("the commits are linearizable");
    }
}
