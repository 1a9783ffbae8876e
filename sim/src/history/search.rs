//! The search for a linearization (Wing and Gong, "Testing and verifying concurrent objects", 1993;
//! Lowe, "Testing for linearizability", 2017).
//!
//! The search builds an order from the front, and backtracks. An operation may come next if it
//! began before any remaining operation ended. The search caches each pair of placed operations and
//! resulting state, because two paths to the same pair have the same continuations.

use std::collections::BTreeMap;
use std::hash::{BuildHasherDefault, DefaultHasher};

use super::{Completion, Model, NotLinearizable, Operation};

/// The visited pairs of a bit set of placed operations and the resulting state. The hasher needs no
/// seed: lookups do not depend on it, and the set is never iterated.
type Tried<S> = hashbrown::HashSet<(Vec<u64>, S), BuildHasherDefault<DefaultHasher>>;

pub(super) fn check<M: Model>(operations: &[Operation<M>]) -> Result<(), NotLinearizable> {
    let mut parts: BTreeMap<u64, Vec<&Operation<M>>> = BTreeMap::new();
    for operation in operations {
        // A failed operation had no effect, so the order need not explain it.
        if !matches!(operation.outcome, Completion::Fail) {
            parts.entry(M::part(&operation.op)).or_default().push(operation);
        }
    }

    for mut part in parts.into_values() {
        // Try operations with an unknown outcome last. Most of them never took effect, and trying
        // them first would try every subset of them.
        part.sort_by_key(|operation| (operation.ended.is_none(), operation.called));
        check_part(&part)?;
    }
    Ok(())
}

/// An entry of the backtracking stack: the index of a placed operation, and the state before it.
struct Step<S> {
    operation: usize,
    before: S,
}

fn check_part<M: Model>(operations: &[&Operation<M>]) -> Result<(), NotLinearizable> {
    let count = operations.len();
    // The order must contain every operation that has ended. It may leave out the others.
    let must: usize = operations.iter().filter(|operation| operation.ended.is_some()).count();
    let mut placed = vec![0_u64; count.div_ceil(64)];
    let mut state = M::State::default();
    let mut steps: Vec<Step<M::State>> = Vec::new();
    let mut tried: Tried<M::State> = Tried::default();
    let mut done = 0;
    let mut best = 0;
    let mut from = 0;

    loop {
        best = best.max(done);
        if done == must {
            return Ok(());
        }

        match next(operations, &placed, from, &state, &tried) {
            Some((at, after)) => {
                placed[at / 64] |= 1 << (at % 64);
                tried.insert((placed.clone(), after.clone()));
                done += usize::from(operations[at].ended.is_some());
                steps.push(Step { operation: at, before: std::mem::replace(&mut state, after) });
                from = 0;
            }
            None => {
                // No operation fits here, so the search undoes its last step and tries the
                // operations after that one.
                let Some(Step { operation, before }) = steps.pop() else {
                    let operations = operations.iter().map(|operation| line(operation)).collect();
                    return Err(NotLinearizable { operations, explained: best });
                };

                placed[operation / 64] &= !(1 << (operation % 64));
                done -= usize::from(operations[operation].ended.is_some());
                state = before;
                from = operation + 1;
            }
        }
    }
}

/// Returns the index of the first operation, from the index `from` on, that may be placed next, and
/// the state after it. Skips operations that lead to a pair in `tried`.
fn next<M: Model>(
    operations: &[&Operation<M>],
    placed: &[u64],
    from: usize,
    state: &M::State,
    tried: &Tried<M::State>,
) -> Option<(usize, M::State)> {
    let is_placed = |at: usize| placed[at / 64] >> (at % 64) & 1 == 1;
    let left = || operations.iter().enumerate().filter(|(at, _)| !is_placed(*at));
    let first_end = left().filter_map(|(_, operation)| operation.ended).min().unwrap_or(usize::MAX);

    for (at, operation) in left().skip_while(|(at, _)| *at < from) {
        // An operation cannot come before one that had ended when it began.
        if operation.called > first_end {
            continue;
        }

        let mut after = state.clone();
        let answer = M::apply(&mut after, &operation.op);
        let is_right = match &operation.outcome {
            Completion::Ok(observed) => *observed == answer,
            Completion::Unknown => true,
            Completion::Fail => false,
        };
        if !is_right {
            continue;
        }

        let mut then = placed.to_vec();
        then[at / 64] |= 1 << (at % 64);
        let pair = (then, after);
        if !tried.contains(&pair) {
            return Some((at, pair.1));
        }
    }
    None
}

fn line<M: Model>(operation: &Operation<M>) -> String {
    let Operation { op, outcome, called, ended } = operation;
    let ended = ended.map_or_else(|| "never".to_owned(), |ended| ended.to_string());
    format!("{called} to {ended}: {op:?}: {outcome:?}")
}
