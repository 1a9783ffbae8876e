//! The work of a check, counted in the operations that it applies to the model.

use std::cell::Cell;
use std::fmt;
use std::marker::PhantomData;

use chinwag_core::rng::Rng;

use super::reference::Counter;
use crate::history::RegisterOp::{Read, Write};
use crate::history::search::{self, Limits};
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

#[test]
fn a_wrong_read_is_found_behind_many_equal_timeouts() {
    let history = History::<Limited<Register>>::default();
    (0..60).for_each(|at| history.begin(Write(at % 3)).unknown());
    (0..40).for_each(|at| history.begin(Read).ok(Some(at % 3)));
    history.begin(Read).ok(None);
    assert!(!passes_within(200_000, &history));

    let history = History::<Limited<Counter>>::default();
    (0..60).for_each(|_| history.begin(1).unknown());
    (1..=15).for_each(|round| history.begin(0).ok(2 * round));
    history.begin(0).ok(29);
    assert!(!passes_within(200_000, &history));
}

#[test]
fn a_history_passes_whose_many_operations_all_overlap() {
    let history = History::<Limited<Register>>::default();
    let writes = Vec::from_iter((0..500).map(|value| history.begin(Write(value))));
    writes.into_iter().for_each(|write| write.ok(None));
    assert!(passes_within(1_000, &history));
}

/// A counter whose operations all print the same.
enum Discreet {}

#[derive(Clone)]
struct Hidden(u64);

impl fmt::Debug for Hidden {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("hidden")
    }
}

impl Model for Discreet {
    type State = u64;
    type Op = Hidden;
    type Answer = u64;

    fn apply(count: &mut u64, Hidden(amount): &Hidden) -> u64 {
        Counter::apply(count, amount)
    }
}

#[test]
fn operations_that_only_print_the_same_are_not_equal() {
    let history = History::<Discreet>::default();
    (1..=3).for_each(|amount| history.begin(Hidden(amount)).unknown());
    history.begin(Hidden(0)).ok(2);
    assert_eq!(history.check(), Ok(()));
}

#[test]
fn a_search_gives_up_at_either_limit() {
    let history = History::<Counter>::default();
    (0..60).for_each(|bit| history.begin(2 << bit).unknown());
    history.begin(0).ok(1);

    let few_steps = Limits { steps_max: 10_000, ..Limits::DEFAULT };
    let few_bytes = Limits { len_max: 100_000, ..Limits::DEFAULT };
    for limits in [few_steps, few_bytes] {
        let wrong = search::check(&history.operations(), limits).expect_err("it gives up");
        assert!(wrong.has_given_up);
        assert!(wrong.to_string().contains("the search gave up"), "{wrong}");
    }
}

#[test]
fn length_alone_does_not_reach_the_limit_of_memory() {
    let history = History::<Counter>::default();
    (0..1_000).for_each(|count| history.begin(1).ok(count));

    let limits = Limits { len_max: 10_000, ..Limits::DEFAULT };
    assert_eq!(search::check(&history.operations(), limits), Ok(()));
}

/// Four clients read and write, and a tenth of the operations are writes that time out.
#[test]
fn a_long_history_passes_in_which_many_writes_time_out() {
    for seed in 0..4 {
        let mut rng = Rng::new(seed);
        let history = History::<Limited<Register>>::default();
        let mut state = None;
        let mut open = Vec::new();

        for value in 0..2_000 {
            let draw = rng.below(20);
            let op = if draw < 11 { Write(value) } else { Read };
            let pending = history.begin(op);
            match draw {
                0 => {}
                1 => _ = Register::apply(&mut state, &op),
                _ => open.push((pending, Register::apply(&mut state, &op))),
            }

            if open.len() == 4 {
                let (pending, answer) = open.swap_remove(rng.index(4));
                pending.ok(answer);
            }
        }
        assert!(passes_within(2_000_000, &history), "seed {seed}");
    }
}
