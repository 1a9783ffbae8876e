//! The work of a check, counted in the operations that it applies to the model.

use std::cell::Cell;
use std::marker::PhantomData;

use super::reference::Counter;
use crate::history::RegisterOp::{Read, Write};
use crate::history::{History, Model, Register};

thread_local! {
    /// The number of operations that the present check may still apply.
    static STEPS_LEFT: Cell<usize> = const { Cell::new(0) };
}

/// The model `M`, which panics when a check has used up its steps.
struct Limited<M>(PhantomData<M>);

impl<M: Model> Model for Limited<M> {
    type State = M::State;
    type Op = M::Op;
    type Answer = M::Answer;

    fn apply(state: &mut M::State, op: &M::Op) -> M::Answer {
        STEPS_LEFT.set(STEPS_LEFT.get().checked_sub(1).expect("the check takes too many steps"));
        M::apply(state, op)
    }
}

fn passes_within<M: Model>(steps: usize, history: &History<Limited<M>>) -> bool {
    STEPS_LEFT.set(steps);
    history.check().is_ok()
}

#[test]
fn a_stale_read_is_found_behind_many_timeouts() {
    for timeouts in [8, 40] {
        let history = History::<Limited<Register>>::default();
        for value in 0..100 {
            if value < timeouts {
                history.begin(Write(1_000 + value)).unknown();
            }
            history.begin(Write(value)).ok(None);
            history.begin(Read).ok(Some(value));
        }
        history.begin(Read).ok(Some(98));

        let steps = 400 * (timeouts + 1).pow(2);
        assert!(!passes_within(steps.try_into().expect("few"), &history));
    }
}

/// Each read can be explained by the order of two writes, and also by a write that timed out.
#[test]
fn a_stale_read_is_found_if_timeouts_could_explain_the_other_reads() {
    let history = History::<Limited<Register>>::default();
    for value in 0..30 {
        history.begin(Write(value)).unknown();
        let writes = [history.begin(Write(value)), history.begin(Write(100))];
        writes.into_iter().for_each(|write| write.ok(None));
        history.begin(Read).ok(Some(value));
    }
    history.begin(Read).ok(None);
    assert!(!passes_within(500_000, &history));
}

#[test]
fn a_history_passes_that_needs_many_of_its_timeouts() {
    for values in [3, 60] {
        let history = History::<Limited<Register>>::default();
        (0..60).for_each(|at| history.begin(Write(at % values)).unknown());
        (0..40).rev().for_each(|at| history.begin(Read).ok(Some(at % values)));
        assert!(passes_within(200_000, &history));
    }
}

#[test]
fn a_counter_passes_that_needs_many_of_its_timeouts() {
    let history = History::<Limited<Counter>>::default();
    (0..60).for_each(|_| history.begin(1).unknown());
    (1..=15).for_each(|round| history.begin(0).ok(2 * round));
    assert!(passes_within(20_000, &history));
}
