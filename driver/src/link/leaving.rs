//! The state of a node's connections that matters in a leave, at the leaver and at its peers
//! (`docs/protocol.md` §5.9.5).
//!
//! A *download* here is an outbound call without a deadline that only reads chunks. The core's
//! [`Subscription`] decides how long a leave waits for one, because it may never end.

use std::task::Waker;

use chinwag_core::__driver::ConnectionExt;
use chinwag_core::__driver::drain::OpenWork;
use chinwag_core::__driver::drain::link::{LinkFacts, awaits_go_away};
use chinwag_core::__driver::drain::subscription::{Subscription, find_idle, idle_status};
use chinwag_core::id::NodeId;
use chinwag_core::membership::Destination;
use chinwag_core::time::{Instant, Now};

use super::handle::Link;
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

    /// Returns whether the `GoAway` of any peer is awaited.
    pub(crate) fn awaits_go_away(&self) -> bool {
        self.all().iter().any(|link| awaits_go_away(&link.state.lock().machine))
    }

    /// Returns whether a call is open in either direction, other than a download of this node.
    pub(crate) fn has_calls(&self) -> bool {
        self.all().iter().any(|link| link.with_facts(|facts| facts.has_calls()))
    }

    /// Returns whether this node waits for an answer of `peer`, whose handler may call back.
    pub(crate) fn is_calling(&self, peer: NodeId) -> bool {
        self.all().iter().any(|link| link.with_facts(|facts| facts.is_calling(peer)))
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

    /// Records in `work` how far the connections have closed, and which peers are awaited.
    pub(crate) fn add_to(&self, work: &mut OpenWork) {
        for link in self.all() {
            link.with_facts(|facts| facts.add_to(work));
        }
    }
}

impl Link {
    /// Cancels the idle downloads of this link, which would keep the leave from ending. Returns
    /// the earliest time at which another one can become idle.
    fn cancel_idle_downloads(&self, now: Now) -> Option<Instant> {
        let mut state = self.state.lock();
        let mut wakers = Vec::new();

        let awaits_go_away = awaits_go_away(&state.machine);
        let downloads = state.ports.downloads().filter_map(|(stream, port)| {
            let download = Subscription {
                unread_len: port.incoming.unread_len(),
                read_at: port.read_at()?,
                has_partial_message: state.has_partial_message,
                awaits_go_away,
            };
            Some((*stream, download))
        });
        let (idle, next_at) = find_idle(now.mono, downloads);

        for &stream in &idle {
            state.cancel_stream(now, stream, idle_status(), &mut wakers);
        }
        drop(state);

        // Wakers are user code, so they run with no lock held. The link's task sends the cancels.
        wakers.into_iter().for_each(Waker::wake);
        if !idle.is_empty() {
            self.task_waker.wake();
        }
        next_at
    }

    fn leads_to(&self, member: NodeId) -> bool {
        self.peer().is_some_and(|peer| peer.id == member && !peer.is_guest)
    }

    /// Applies one of the core's rules to this link, under its lock.
    fn with_facts<R>(&self, rule: impl FnOnce(LinkFacts<'_>) -> R) -> R {
        let state = self.state.lock();
        rule(LinkFacts {
            connection: &state.machine,
            peer: self.peer(),
            downloads: state.ports.downloads().count(),
            has_stream: state.has_stream,
            // The link's task checks the certificate in the poll that reads the hello.
            is_unverified: false,
            has_unwritten: state.has_unwritten,
            used_at: state.used_at,
        })
    }
}
