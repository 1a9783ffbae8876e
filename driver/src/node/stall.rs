//! [`Stall`]: makes a delayed node task read its socket again before it handles timeouts.
//!
//! A runtime such as tokio may report a socket as empty until it has polled the operating system
//! again. An ack that arrived during the delay would then count as lost. A newly set timer fires
//! only after such a poll, so the task waits for a timer, and then reads once more.

use std::task::{Context, Poll, ready};
use std::time::Duration;

use chinwag_core::time::Instant;

use crate::base::runtime::{Alarm, Runtime};

/// The lateness of a deadline beyond which the node task counts as stalled. Timers are normally up
/// to 2 ms late.
const STALL_MIN: Duration = Duration::from_millis(5);

/// The state of the node task's recovery from a stall (running late): it waits for the runtime to
/// poll the sockets, and reads them again before it handles timeouts.
pub(super) struct Stall {
    alarm: Alarm,
    stage: Stage,
}

#[derive(Clone, Copy)]
enum Stage {
    OnTime,
    /// A stall was detected at this instant, and the task waits for a timer set to it.
    Waiting(Instant),
    /// The timer has fired, and the task reads its socket once more before handling timeouts.
    Reading,
}

/// The node task's next step after it has checked for a stall.
pub(super) enum CatchUp {
    /// Read the socket again, and then repeat the check.
    ReadAgain,
    /// Handle the timeouts now.
    Done,
}

impl Stall {
    pub(super) fn new(runtime: &dyn Runtime) -> Self {
        Self { alarm: Alarm::new(runtime), stage: Stage::OnTime }
    }

    /// Abandons any recovery in progress, so that the next stall starts a new one. Called when no
    /// timeout is due.
    pub(super) const fn end(&mut self) {
        self.stage = Stage::OnTime;
    }

    /// Returns `Done` if timeouts may be handled now. `due` is the earliest of them. If it is more
    /// than `STALL_MIN` late, first waits for a timer and returns `ReadAgain` once, so that acks
    /// that have arrived are not counted as lost.
    pub(super) fn poll_caught_up(
        &mut self,
        cx: &mut Context<'_>,
        now: Instant,
        due: Option<Instant>,
    ) -> Poll<CatchUp> {
        let until = match self.stage {
            Stage::OnTime if due.is_some_and(|due| now.since(due) > STALL_MIN) => now,
            Stage::Waiting(until) => until,
            Stage::OnTime | Stage::Reading => {
                self.stage = Stage::OnTime;
                return Poll::Ready(CatchUp::Done);
            }
        };
        self.stage = Stage::Waiting(until);
        ready!(self.alarm.poll(cx, Some(until)));
        self.stage = Stage::Reading;
        Poll::Ready(CatchUp::ReadAgain)
    }
}
