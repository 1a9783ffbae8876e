//! [`LateFlows`]: the large requests and answers that would arrive too late, and go last
//! (`docs/protocol.md` §5.12.12).
//!
//! If they come faster than the socket takes them, each waits until its call is given up. A message
//! does not know when that will be, so the wait of the last one that was given up is the estimate.

use alloc::collections::VecDeque;
use core::time::Duration;

use super::flow::Key;
use crate::rpc::send::overload::clearly_after;
use crate::time::Instant;

/// The flows (send queues of calls) that wait behind all others, because their calls will probably
/// time out or be cancelled before the message arrives.
#[derive(Debug, Default)]
pub(super) struct LateFlows {
    /// An estimate of how long a message can be queued before its call times out or is cancelled.
    /// It is the wait of the last message to which that happened.
    given_up_after: Option<Duration>,
    /// The flows, oldest first, each with the time at which it was queued.
    pub(super) flows: VecDeque<(Key, Instant)>,
}

impl LateFlows {
    /// Records that a call was given up after its message had `waited` for the socket.
    pub(super) fn handle_given_up(&mut self, waited: Duration) {
        self.given_up_after = Some(waited);
    }

    /// Returns whether a message that has been queued for `waited` would arrive too late. That is
    /// so from two thirds of `given_up_after`, because the buffers, the network and the handler
    /// need the rest. A message that has clearly outlasted `given_up_after` does not count as late.
    pub(super) fn is_late(&self, waited: Duration) -> bool {
        self.given_up_after
            .is_some_and(|limit| (limit / 3 * 2..clearly_after(limit)).contains(&waited))
    }

    /// Returns whether the oldest flow has waited clearly longer than `given_up_after`, which
    /// proves that estimate wrong. First drops the flows at the front for which `is_live` is false.
    pub(super) fn is_refuted(&mut self, now: Instant, is_live: impl Fn(Key) -> bool) -> bool {
        while self.flows.front().is_some_and(|&(key, _)| !is_live(key)) {
            self.flows.pop_front();
        }
        let Some(&(_, since)) = self.flows.front() else { return false };
        self.given_up_after.is_some_and(|limit| now.since(since) >= clearly_after(limit))
    }

    /// Clears `given_up_after`, and removes and returns all flows, oldest first.
    pub(super) fn reset(&mut self) -> impl DoubleEndedIterator<Item = Key> + use<> {
        core::mem::take(self).flows.into_iter().map(|(key, _)| key)
    }
}
