//! [`Reach`]: whether a member can be called without waiting for a connection. Balanced calls skip
//! members that cannot.

use std::future::poll_fn;
use std::sync::Arc;
use std::task::Poll;

use chinwag_core::id::NodeId;
use chinwag_core::membership::Destination;
use chinwag_core::time::{Instant, Now};

use super::table::Links;
use crate::base::runtime::Alarm;

/// The state of the way to a member, from best to worst.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Reach {
    /// A connection is established.
    Connected,
    /// There is no connection, and nothing speaks against a dial.
    Untried,
    /// The dial has taken longer than a call was willing to wait.
    Slow,
    /// The last dial failed.
    Failed,
}

impl Links {
    /// Whether a connection to `peer` is established. Takes no lock.
    pub(crate) fn is_connected(&self, peer: NodeId) -> bool {
        self.find(peer).is_some_and(|link| link.peer().is_some())
    }

    /// Dials `to` unless it is connected, being dialled, or backing off. A dial that waits out its
    /// backoff would stand in the way of a connection that the member makes.
    pub(crate) fn dial_if_due(self: &Arc<Self>, now: Now, to: Destination) {
        let has_link = to.id.is_some_and(|id| self.find(id).is_some());
        if !has_link && !self.is_backing_off(now, to) {
            // A call that needs the connection reports why there is none.
            _ = self.find_or_dial(now, to);
        }
    }

    /// Waits for the dial to `to` that is under way. Returns whether it succeeded before `until`.
    pub(crate) async fn wait_for_dial(&self, to: Destination, until: Instant) -> bool {
        let Some(link) = to.id.and_then(|id| self.find(id)) else { return false };
        let mut registration = self.dials.registration();
        let ended = poll_fn(|cx| {
            registration.register(cx.waker());
            if link.peer().is_some() || !link.is_usable() { Poll::Ready(()) } else { Poll::Pending }
        });
        if Alarm::new(&*self.node.runtime).race(until, ended).await.is_none() {
            self.note_slow_dial(&link);
        }
        to.id.is_some_and(|id| self.is_connected(id))
    }
}
