//! Compares the search with a simple one, on random small histories.

use std::collections::BTreeSet;

use chinwag_core::rng::Rng;

use crate::history::{Completion, History, Model, Operation, Pending, Register, RegisterOp};

/// The model of a counter. Unlike a write to a register, an addition is never overwritten.
pub(super) enum Counter {}

impl Model for Counter {
    type State = u64;
    type Op = u64;
    type Answer = u64;

    fn apply(count: &mut u64, amount: &u64) -> u64 {
        std::mem::replace(count, *count + amount)
    }
}

/// Visits every pair of placed operations and state. Returns the most ended operations that one
/// order explains, or `None` if that is all of them.
fn explained<M: Model<State: Ord>>(history: &History<M>) -> Option<usize> {
    let mut operations = history.operations();
    operations.retain(|operation| operation.outcome != Completion::Fail);
    let ended = operations.iter().filter(|operation| operation.ended.is_some()).count();

    let mut seen = BTreeSet::new();
    let mut stack = vec![(0_u32, M::State::default())];
    let mut best = 0;
    while let Some((placed, state)) = stack.pop() {
        let left = || operations.iter().enumerate().filter(|(at, _)| placed >> at & 1 == 0);
        let ends = || left().filter_map(|(_, operation)| operation.ended);
        best = best.max(ended - ends().count());

        for (at, Operation { op, outcome, called, .. }) in left() {
            let mut after = state.clone();
            let answer = Completion::Ok(M::apply(&mut after, op));
            let is_right = *outcome == answer || *outcome == Completion::Unknown;
            let is_in_time = ends().all(|end| *called < end);

            let next = (placed | 1 << at, after);
            if is_right && is_in_time && seen.insert(next.clone()) {
                stack.push(next);
            }
        }
    }
    (best < ended).then_some(best)
}

/// Returns a history of up to 12 operations by four clients. Some operations fail or time out,
/// and some answers come from an earlier state.
fn random<M: Model>(rng: &mut Rng, draw: fn(&mut Rng) -> M::Op) -> History<M> {
    let history = History::<M>::default();
    let mut states = vec![M::State::default()];
    let mut clients: [Option<(Pending<M>, M::Op)>; 4] = Default::default();

    for _ in 0..4 + rng.below(17) {
        let client = &mut clients[rng.index(4)];
        let Some((pending, op)) = client.take() else {
            let op = draw(rng);
            *client = Some((history.begin(op.clone()), op));
            continue;
        };

        let is_stale = rng.below(3) == 0;
        let from = if is_stale { rng.index(states.len()) } else { states.len() - 1 };
        let mut state = states[from].clone();
        let answer = M::apply(&mut state, &op);
        if rng.below(6) > 0 {
            states.push(state);
        }

        match rng.below(10) {
            0 => pending.fail(),
            1..4 => pending.unknown(),
            _ => pending.ok(answer),
        }
    }
    history
}

fn compare<M: Model<State: Ord>>(draw: fn(&mut Rng) -> M::Op) {
    const SEEDS: u64 = 10_000;

    let mut failures = 0;
    for seed in 0..SEEDS {
        let history = random::<M>(&mut Rng::new(seed), draw);
        let verdict = history.check().err().map(|wrong| wrong.explained);
        assert_eq!(verdict, explained(&history), "seed {seed}");
        failures += u64::from(verdict.is_some());
    }
    assert!((SEEDS / 20..SEEDS * 19 / 20).contains(&failures), "both verdicts occur: {failures}");
}

#[test]
fn registers_get_the_verdicts_of_the_simple_search() {
    compare::<Register>(|rng| match rng.below(5) {
        0 | 1 => RegisterOp::Read,
        2 | 3 => RegisterOp::Write(rng.below_u64(3)),
        _ => RegisterOp::CompareAndSet(rng.below_u64(3), rng.below_u64(3)),
    });
}

#[test]
fn counters_get_the_verdicts_of_the_simple_search() {
    compare::<Counter>(|rng| rng.below_u64(3));
}
