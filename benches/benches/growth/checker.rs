//! The simulator's linearizability checker.

use chinwag_core::rng::Rng;
use chinwag_sim::history::{History, KeyValue, KeyValueOp, Model, Register, RegisterOp};

use crate::trial::{Meter, Outcome, Trial};

/// The most operations that are open at once, apart from those that have timed out.
const CLIENTS: usize = 4;

/// The way in which an operation ends.
#[derive(Clone, Copy)]
enum End {
    Answered,
    /// The operation takes effect, but its client gets no answer.
    AnswerLost,
    /// The operation never takes effect, and its client cannot know that.
    RequestLost,
}

pub(crate) async fn pass(trial: &Trial) -> Outcome {
    measure_pass(&register(trial, trial.size, 0))
}

pub(crate) async fn pass_with_timeouts(trial: &Trial) -> Outcome {
    measure_pass(&register(trial, trial.size, trial.size / 10))
}

pub(crate) async fn find_stale_read(trial: &Trial) -> Outcome {
    let history = register(trial, 200, trial.size);
    history.begin(RegisterOp::Write(u64::MAX)).ok(None);
    history.begin(RegisterOp::Write(u64::MAX - 1)).ok(None);
    history.begin(RegisterOp::Read).ok(Some(u64::MAX));

    let meter = Meter::start();
    history.check().err().ok_or("the stale read was not found")?;
    Ok(meter.stop())
}

pub(crate) async fn pass_keys(trial: &Trial) -> Outcome {
    let keys = trial.keys(trial.size);
    let mut rng = trial.rng();
    let operations = (0..10 * keys.len()).map(|value| {
        let key = keys[rng.index(keys.len())].clone();
        let is_read = rng.below(2) == 0;
        let op =
            if is_read { KeyValueOp::Get(key) } else { KeyValueOp::Put(key, value.to_string()) };
        (op, End::Answered)
    });
    measure_pass(&record::<KeyValue>(operations, trial.rng()))
}

fn measure_pass<M: Model>(history: &History<M>) -> Outcome {
    let meter = Meter::start();
    history.check()?;
    Ok(meter.stop())
}

/// Returns a correct history of `len` reads and writes, in which `timeouts` writes have no answer.
fn register(trial: &Trial, len: usize, timeouts: usize) -> History<Register> {
    let mut rng = trial.rng();
    let mut operations = Vec::new();
    for value in (0..).take(len - timeouts) {
        let op = if rng.below(2) == 0 { RegisterOp::Read } else { RegisterOp::Write(value) };
        operations.push((op, End::Answered));
    }
    for value in (len as u64..).take(timeouts) {
        let end = if rng.below(2) == 0 { End::AnswerLost } else { End::RequestLost };
        operations.insert(rng.index(operations.len()), (RegisterOp::Write(value), end));
    }
    record(operations, rng)
}

/// Applies `operations` in order, and lets their answers arrive in a random order.
fn record<M: Model>(
    operations: impl IntoIterator<Item = (M::Op, End)>,
    mut rng: Rng,
) -> History<M> {
    let history = History::default();
    let mut state = M::State::default();
    let mut open = Vec::new();
    for (op, end) in operations {
        let pending = history.begin(op.clone());
        match end {
            End::Answered => open.push((pending, M::apply(&mut state, &op))),
            End::AnswerLost => drop(M::apply(&mut state, &op)),
            End::RequestLost => {}
        }
        if open.len() == CLIENTS {
            let (pending, answer) = open.swap_remove(rng.index(CLIENTS));
            pending.ok(answer);
        }
    }

    for (pending, answer) in open {
        pending.ok(answer);
    }
    history
}
