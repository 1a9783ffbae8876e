//! The state of a node's connections that matters in a leave, at the leaver and at its peers
//! (`docs/protocol.md` §5.9.5).
//!
//! A *download* here is an outbound call without a deadline that only reads chunks. The core's
//! [`Subscription`] decides how long a leave waits for one, because it may never end.

use std::task::Waker;

use chinwag_core::drain::Connections;
use chinwag_core::drain::subscription::Subscription;
use chinwag_core::id::NodeId;
use chinwag_core::membership::Destination;
use chinwag_core::rpc::{Code, Status};
use chinwag_core::time::{Instant, Now};

use super::handle::Link;
use super::state::State;
use super::table::Links;

impl Links {
    /// Starts a graceful close of every established connection.
    pub(crate) fn drain(&self, now: Now) {
        self.all().iter().for_each(|link| link.drain(now));
    }

    /// Returns whether a received request has no handler yet.
    pub(crate) fn is_dispatching(&self) -> bool {
        self.all().iter().any(|link| link.state.lock().is_dispatching)
    }

    /// Returns when bytes last came from any peer whose `GoAway` is awaited.
    pub(crate) fn awaited_peers_heard_at(&self) -> Option<Instant> {
        let heard_at = |link: &Link| {
            let state = link.state.lock();
            awaits_go_away(&state).then(|| state.machine.last_received())
        };
        self.all().iter().filter_map(|link| heard_at(link)).max()
    }

    /// Returns whether a call is open in either direction, other than a download of this node.
    pub(crate) fn has_calls(&self) -> bool {
        let has_inbound = |link: &Link| link.state.lock().machine.inbound_open() > 0;
        self.all().iter().any(|link| link.has_own_calls() || has_inbound(link))
    }

    /// Returns whether this node waits for an answer of `peer`, whose handler may call back.
    pub(crate) fn is_calling(&self, peer: NodeId) -> bool {
        self.all().iter().any(|link| link.leads_to(peer) && link.has_own_calls())
    }

    /// Returns the address of `peer` if this node handles a call of it. The peer need not be a
    /// member any more.
    pub(crate) fn caller(&self, peer: NodeId) -> Option<Destination> {
        let is_calling = |link: &Link| link.state.lock().machine.inbound_open() > 0;
        let link = self.all().into_iter().find(|link| link.leads_to(peer) && is_calling(link))?;
        Some(Destination::new(link.peer()?.addr, Some(peer)))
    }

    /// Cancels the downloads of this node that are idle. Returns the earliest time at which
    /// another one can become idle.
    pub(crate) fn cancel_idle_downloads(&self, now: Now) -> Option<Instant> {
        self.all().iter().filter_map(|link| link.cancel_idle_downloads(now)).min()
    }

    /// Returns how far the connections have closed.
    pub(crate) fn progress_of_close(&self) -> Connections {
        let mut links = self.all();
        links.retain(|link| link.stranger_since().is_none() && link.is_busy(true));
        if links.is_empty() {
            Connections::Finished
        } else if links.iter().any(|link| link.is_busy(false)) {
            Connections::Busy
        } else {
            Connections::AwaitingPeers
        }
    }

    /// Returns when the latest connection was accepted whose peer has sent no hello.
    pub(crate) fn last_stranger_at(&self) -> Option<Instant> {
        self.all().iter().filter_map(|link| link.stranger_since()).max()
    }
}

impl Link {
    /// Cancels the idle downloads of this link, which would keep the leave from ending. Returns
    /// the earliest time at which another one can become idle.
    fn cancel_idle_downloads(&self, now: Now) -> Option<Instant> {
        let mut state = self.state.lock();
        let mut wakers = Vec::new();

        let awaits_go_away = awaits_go_away(&state);
        let idle_times = state.ports.downloads().filter_map(|(stream, port)| {
            let download = Subscription {
                unread_len: port.incoming.unread_len(),
                read_at: port.read_at()?,
                has_partial_message: state.has_partial_message,
                awaits_go_away,
            };
            Some((*stream, download.idle_at()?))
        });
        let (idle, active): (Vec<_>, Vec<_>) =
            idle_times.partition(|(_, idle_at)| *idle_at <= now.mono);

        for &(stream, _) in &idle {
            let why = "this node is leaving, and the stream has no deadline and is idle";
            state.cancel_stream(now, stream, Status::new(Code::Cancelled, why), &mut wakers);
        }
        drop(state);

        // Wakers are user code, so they run with no lock held. The link's task sends the cancels.
        wakers.into_iter().for_each(Waker::wake);
        if !idle.is_empty() {
            self.task_waker.wake();
        }
        active.into_iter().map(|(_, idle_at)| idle_at).min()
    }

    fn leads_to(&self, member: NodeId) -> bool {
        self.peer().is_some_and(|peer| peer.id == member && !peer.is_guest)
    }

    fn has_own_calls(&self) -> bool {
        let state = self.state.lock();
        state.machine.calls_open() as usize > state.ports.downloads().count()
            || state.machine.has_unsent()
    }

    /// Returns when the connection was accepted, if its peer has sent no hello.
    fn stranger_since(&self) -> Option<Instant> {
        let state = self.state.lock();
        (self.target.is_none() && !state.machine.was_established()).then_some(state.used_at)
    }
}

/// Returns whether the peer has sent its hello, and its `GoAway` is awaited.
fn awaits_go_away(state: &State) -> bool {
    state.machine.peer().is_some() && state.machine.awaits_go_away()
}
