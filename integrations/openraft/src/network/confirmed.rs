//! [`Confirmed`]: discards the answers that a follower gave before it lost its log.
//!
//! Heartbeats, entries and snapshots travel in calls of their own. So openraft can learn of the
//! loss first, and would then count a late answer as a copy that no longer exists.

use std::sync::{Arc, Mutex};

use chinwag::{Code, Status};

use crate::lock;

/// The entries that one follower has confirmed.
#[derive(Default)]
pub(super) struct Confirmed(Mutex<State>);

#[derive(Default)]
struct State {
    /// The greatest index that the follower has confirmed since its last loss.
    last: Option<u64>,
    /// The number of times that it has lacked an entry which it had confirmed.
    losses: u64,
}

/// Calls whose answers count only until the follower's next loss.
pub(super) struct Session {
    confirmed: Arc<Confirmed>,
    losses: u64,
}

impl Confirmed {
    /// Begins a session. Call it before the first request is sent.
    pub(super) fn begin(self: &Arc<Self>) -> Session {
        Session { confirmed: self.clone(), losses: lock(&self.0).losses }
    }
}

impl Session {
    /// Records an answer that confirms the entries up to `last`. Fails if it must not count.
    pub(super) fn confirm(&self, last: Option<u64>) -> Result<(), Status> {
        let mut state = lock(&self.confirmed.0);
        if state.losses != self.losses {
            return Err(Status::new(Code::Unavailable, "the follower has lost its log meanwhile"));
        }
        state.last = state.last.max(last);
        Ok(())
    }

    /// Records an answer that the follower lacks the entry at `index`.
    pub(super) fn record_conflict(&self, index: u64) {
        let mut state = lock(&self.confirmed.0);
        let had_confirmed = state.last.is_some_and(|last| index <= last);
        if had_confirmed {
            state.last = None;
            state.losses += 1;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_answer_from_before_a_loss_is_discarded() {
        let follower = Arc::<Confirmed>::default();
        let early = follower.begin();
        early.confirm(Some(5)).expect("nothing is lost");
        follower.begin().record_conflict(6);
        early.confirm(Some(7)).expect("it had never confirmed entry 6");
        follower.begin().record_conflict(7);
        early.confirm(Some(9)).expect_err("the former run may have said this");

        let refill = follower.begin();
        follower.begin().record_conflict(7);
        refill.confirm(Some(9)).expect("that loss was known");
    }
}
