//! [`Stall`]: after the node task was held up, it reads its socket before it handles timeouts.
//!
//! A runtime may report a socket as empty until it has polled the operating system again, as tokio
//! does. An ack that came during the stall would then count as lost. A timer that is set now fires
//! only after such a poll, so the task waits for one, and reads once more.

use std::task::{Context, Poll, ready};
use std::time::Duration;

use chinwag_core::time::Instant;

use crate::base::runtime::{Alarm, Runtime};

/// How late a deadline has to be for a stall. Timers are up to 2 ms late without one.
const STALL_MIN: Duration = Duration::from_millis(5);

/// The wait for the runtime that follows a stall.
pub(super) struct Stall {
    alarm: Alarm,
    stage: Stage,
}

#[derive(Clone, Copy)]
enum Stage {
    OnTime,
    /// The timer is set to this instant.
    Waiting(Instant),
    /// The timer has fired, and the socket is read once more.
    Reading,
}

/// What the node task does next.
pub(super) enum CatchUp {
    /// It reads its socket, and asks again.
    ReadAgain,
    /// It handles its timeouts.
    Done,
}

impl Stall {
    pub(super) fn new(runtime: &dyn Runtime) -> Self {
        Self { alarm: Alarm::new(runtime), stage: Stage::OnTime }
    }

    /// Nothing is due any more, so the next stall is a new one.
    pub(super) const fn end(&mut self) {
        self.stage = Stage::OnTime;
    }

    /// Returns whether the timeouts may be handled now. `due` is the earliest of them.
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
