//! [`Retries`]: when a call to a slot is tried again, and when it gives up.

use std::fmt::Display;
use std::time::Duration;

use chinwag::protocol::time::Instant;
use chinwag::{Code, NodeId, Status};

use crate::machine::Term;
use crate::route::Router;

/// The pauses and the deadline of one call.
#[derive(Clone)]
pub(crate) struct Retries {
    router: Router,
    pub(crate) deadline: Instant,
    /// The next pause, which doubles up to `pause_max`.
    pause: Duration,
    pause_max: Duration,
    /// The time that must be left for an attempt. After a timeout, the caller could not know
    /// whether the call has run.
    reply_time: Duration,
    /// The last failed attempt, as the end of an error message.
    last: String,
}

impl Retries {
    pub(crate) fn new(router: &Router, timeout: Duration) -> Self {
        let pause_max = router.term().window() / 8;
        Self {
            router: router.clone(),
            deadline: router.runtime().now().mono + timeout,
            pause: Duration::from_millis(1),
            pause_max,
            reply_time: pause_max.min(timeout / 4),
            last: String::new(),
        }
    }

    pub(crate) fn note_failure(&mut self, peer: NodeId, why: impl Display) {
        self.last = format!("; the last attempt was at node {peer}: {why}");
    }

    /// Waits until the next attempt is due. Returns `false` at once if no time is left for one.
    pub(crate) async fn pause(&mut self) -> bool {
        let runtime = self.router.runtime();
        if runtime.now().mono + self.pause + self.reply_time >= self.deadline {
            return false;
        }

        runtime.sleep(self.pause).await;
        self.pause = (self.pause * 2).min(self.pause_max);
        true
    }

    /// Returns the error of a call to `slot` that has run out of time.
    pub(crate) fn no_holder(&self, slot: u32) -> Status {
        let message = format!(
            "no holder of slot {slot} of {:?} was found: one needs a node that competes with this \
             count, and a majority of the voters (see `Leases::ready`){}",
            self.router.name(),
            self.last
        );
        Status::never_ran(Code::Unavailable, message).in_outage()
    }
}

/// Returns the default time limit of a call, in which a dead holder is replaced.
pub(crate) fn timeout_default(term: Term) -> Duration {
    (term.0 * 5 / 2).max(Duration::from_secs(10))
}

/// Returns whether a call has certainly not run, and the slot may get another holder.
pub(crate) fn has_missed_holder(status: &Status) -> bool {
    let is_absent = matches!(status.code, Code::Unavailable | Code::UnknownService);
    !status.may_have_run() && (is_absent || is_lost(status))
}

/// Returns whether a call has failed because its peer or its connection has gone.
pub(crate) fn is_lost(status: &Status) -> bool {
    matches!(status.code, Code::PeerGone | Code::ConnectionLost)
}
