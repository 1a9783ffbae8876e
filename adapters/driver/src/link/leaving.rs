//! The questions that a leave asks of a node's connections, at the leaver and at its peers
//! (`docs/protocol.md` §5.9.5).

use std::task::Waker;

use chinwag_core::id::NodeId;
use chinwag_core::membership::Destination;
use chinwag_core::rpc::{Code, Status};
use chinwag_core::time::{Instant, Now};

use super::handle::Link;
use super::table::Links;

impl Links {
    /// Has every established connection go away. Each closes once its calls have ended.
    pub(crate) fn drain(&self, now: Now) {
        self.all().iter().for_each(|link| link.drain(now));
    }

    /// Whether some peer's `GoAway` has not come, or requests before it have no handlers yet.
    pub(crate) fn may_bring_requests(&self) -> bool {
        self.all().iter().any(|link| {
            let state = link.state.lock();
            state.is_dispatching || state.machine.peer().is_some() && state.machine.awaits_go_away()
        })
    }

    /// Returns when bytes last came from any peer whose `GoAway` is awaited.
    pub(crate) fn awaited_peers_heard_at(&self) -> Option<Instant> {
        let heard_at = |link: &Link| {
            let machine = &link.state.lock().machine;
            (machine.peer().is_some() && machine.awaits_go_away()).then(|| machine.last_received())
        };
        self.all().iter().filter_map(|link| heard_at(link)).max()
    }

    /// Whether a call is open in either direction, other than a subscription of this node.
    pub(crate) fn has_calls(&self) -> bool {
        let has_inbound = |link: &Link| link.state.lock().machine.inbound_open() > 0;
        self.all().iter().any(|link| link.has_own_calls() || has_inbound(link))
    }

    /// Whether this node waits for an answer of `peer`, whose handler may call back.
    pub(crate) fn is_calling(&self, peer: NodeId) -> bool {
        self.all().iter().any(|link| link.leads_to(peer) && link.has_own_calls())
    }

    /// Returns where to dial `peer` while this node handles a call of it. It may have left the
    /// view.
    pub(crate) fn caller(&self, peer: NodeId) -> Option<Destination> {
        let is_calling = |link: &Link| link.state.lock().machine.inbound_open() > 0;
        let link = self.all().into_iter().find(|link| link.leads_to(peer) && is_calling(link))?;
        Some(Destination::new(link.peer()?.addr, Some(peer)))
    }

    /// Ends the streams of this node that have no deadline.
    pub(crate) fn cancel_subscriptions(&self, now: Now) {
        for link in self.all() {
            let mut wakers = Vec::new();
            let mut state = link.state.lock();
            let subscriptions = Vec::from_iter(state.ports.subscriptions());
            for &stream in &subscriptions {
                let status = Status::new(Code::Cancelled, "this node has left");
                state.cancel_stream(now, stream, status, &mut wakers);
            }
            drop(state);
            wakers.into_iter().for_each(Waker::wake);
            if !subscriptions.is_empty() {
                link.bell.ring();
            }
        }
    }

    /// Whether a connection has yet to drain and close. Strangers do not count.
    pub(crate) fn holds_leave(&self, awaits_peers: bool) -> bool {
        self.all().iter().any(|link| link.stranger_since().is_none() && link.is_busy(awaits_peers))
    }

    /// Returns when the latest connection was accepted whose peer has sent no hello.
    pub(crate) fn last_stranger_at(&self) -> Option<Instant> {
        self.all().iter().filter_map(|link| link.stranger_since()).max()
    }
}

impl Link {
    fn leads_to(&self, member: NodeId) -> bool {
        self.peer().is_some_and(|peer| peer.id == member && !peer.is_guest)
    }

    fn has_own_calls(&self) -> bool {
        let state = self.state.lock();
        state.machine.calls_open() as usize > state.ports.subscriptions().count()
            || state.machine.has_unsent()
    }

    /// Returns when the connection was accepted, if its peer has sent no hello.
    fn stranger_since(&self) -> Option<Instant> {
        let state = self.state.lock();
        (self.target.is_none() && !state.machine.was_established()).then_some(state.used_at)
    }
}
