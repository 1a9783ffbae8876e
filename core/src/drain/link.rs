//! The rules of a leave that concern one *link*: a connection and its driver's state for it
//! (`docs/protocol.md` §5.9.5).
//!
//! A *download* is an outbound call that has no deadline and only reads chunks.

use super::{Connections, OpenWork};
use crate::id::NodeId;
use crate::rpc::{Connection, PeerHello, Side};
use crate::time::Instant;

/// A driver's report of one link.
#[derive(Clone, Copy, Debug)]
pub struct LinkFacts<'a> {
    /// The state machine of the connection.
    pub connection: &'a Connection,
    /// The hello that the driver has accepted, also after the connection's end.
    pub peer: Option<&'a PeerHello>,
    /// The number of this node's open downloads.
    pub downloads: usize,
    /// Whether the stream is connected. It is not while its dial is pending.
    pub has_stream: bool,
    /// Whether the peer's hello has arrived, and waits for the check of its certificate.
    pub is_unverified: bool,
    /// Whether the driver has taken bytes from the connection, and has not written them.
    pub has_unwritten: bool,
    /// When the link was created, or last carried a call or gossip.
    pub used_at: Instant,
}

impl LinkFacts<'_> {
    /// Returns whether a call is open in either direction, other than a download of this node.
    pub fn has_calls(&self) -> bool {
        self.has_own_calls() || self.connection.inbound_open() > 0
    }

    /// Returns whether this node waits here for an answer of `member`, whose handler may call back.
    pub fn is_calling(&self, member: NodeId) -> bool {
        self.peer.is_some_and(|peer| peer.id == member && !peer.is_guest) && self.has_own_calls()
    }

    /// A call that is set aside for the next connection is still open.
    fn has_own_calls(&self) -> bool {
        self.connection.calls_open() as usize > self.downloads || self.connection.has_unsent()
    }

    /// Adds the state of the connection to `work`: all of its fields about connections and peers.
    pub fn add_to(&self, work: &mut OpenWork) {
        let connection = self.connection;
        if connection.side() == Side::Acceptor && !connection.was_established() {
            work.awaits_hello_since = work.awaits_hello_since.max(Some(self.used_at));
            return;
        }

        if awaits_go_away(connection) {
            let heard_at = Some(connection.last_received());
            work.awaited_peers_heard_at = work.awaited_peers_heard_at.max(heard_at);
        }
        work.connections = work.connections.max(self.progress_of_close());
    }

    fn progress_of_close(&self) -> Connections {
        let connection = self.connection;
        // A peer that has this node's hello may already be sending, and would lose that in a close.
        let lacks_hello = connection.peer().is_none() || self.is_unverified;
        let is_greeting = lacks_hello && self.has_stream && !connection.is_closed();

        if is_busy(connection, self.has_unwritten) {
            Connections::Busy
        } else if is_greeting || awaits_go_away(connection) {
            Connections::AwaitingPeers
        } else {
            Connections::Finished
        }
    }
}

/// Returns whether a request of `caller` at `depth` may be a *call back*, which a leaving node
/// still takes: a member makes it from a handler, while this node has a call open to that member.
/// `is_calling` returns whether any link [is calling](LinkFacts::is_calling) the given member.
pub fn is_call_back(
    caller: &PeerHello,
    depth: u8,
    is_calling: impl FnOnce(NodeId) -> bool,
) -> bool {
    depth > 0 && !caller.is_guest && is_calling(caller.id)
}

/// Returns whether a link has unfinished work: an open call or one-way message in either direction,
/// unwritten output, or a close in progress.
#[inline]
pub fn is_busy(connection: &Connection, has_unwritten: bool) -> bool {
    let has_queued = connection.peer().is_some() && connection.queued_len() > 0;
    let is_writing = has_queued || has_unwritten;
    connection.open() > 0 || connection.has_unsent() || is_writing || connection.is_closing()
}

/// Returns whether the peer has sent its hello, and its `GoAway` is awaited.
pub fn awaits_go_away(connection: &Connection) -> bool {
    connection.peer().is_some() && connection.awaits_go_away()
}

#[cfg(test)]
mod tests {
    use alloc::sync::Arc;

    use super::*;
    use crate::clock::{DRIFT_MAX_DEFAULT, SharedHlc};
    use crate::id::Epoch;
    use crate::rpc::{Body, Fingerprint, Hello, Request};
    use crate::time::{Now, WallTime};

    const NOW: Now = Now { mono: Instant::ZERO, wall: WallTime::from_nanos(1 << 60) };

    fn connection(side: Side) -> Connection {
        let hello = Hello {
            cluster: "test".into(),
            id: NodeId::new(1),
            epoch: Epoch::at(NOW.wall),
            addr: ([10, 0, 0, 1], 7_000).into(),
            is_guest: false,
        };
        let clock = Arc::new(SharedHlc::new(DRIFT_MAX_DEFAULT));
        Connection::new(side, Arc::default(), hello, clock, NOW).0
    }

    fn facts(connection: &Connection) -> LinkFacts<'_> {
        LinkFacts {
            connection,
            peer: None,
            downloads: 0,
            has_stream: false,
            is_unverified: false,
            has_unwritten: false,
            used_at: NOW.mono,
        }
    }

    fn work(links: &[LinkFacts<'_>]) -> OpenWork {
        let mut work = OpenWork::default();
        links.iter().for_each(|link| link.add_to(&mut work));
        work
    }

    /// §5.9.5.
    #[test]
    fn a_call_that_is_set_aside_is_open_and_a_download_is_not() {
        let mut connection = connection(Side::Dialer);
        connection.keep_unsent();
        connection.request(NOW, Request::new("s", "m", Fingerprint::new(1), Body::EMPTY)).unwrap();
        assert!(facts(&connection).has_calls());
        assert!(!LinkFacts { downloads: 1, ..facts(&connection) }.has_calls());

        connection.handle_closed(NOW);
        assert_eq!(connection.calls_open(), 0);
        assert!(facts(&connection).has_calls());
        assert_eq!(work(&[facts(&connection)]).connections, Connections::Busy);
    }

    /// §5.9.5.
    #[test]
    fn the_link_with_the_most_left_to_do_decides_and_a_stranger_counts_apart() {
        let dialled = connection(Side::Dialer);
        let dialing = facts(&dialled);
        let greeting = LinkFacts { has_stream: true, ..dialing };
        let writing = LinkFacts { has_unwritten: true, ..greeting };
        assert_eq!(work(&[dialing]).connections, Connections::Finished);
        assert_eq!(work(&[greeting, dialing]).connections, Connections::AwaitingPeers);
        assert_eq!(work(&[writing, greeting]).connections, Connections::Busy);

        let accepted = connection(Side::Acceptor);
        let work = work(&[LinkFacts { connection: &accepted, ..writing }]);
        assert_eq!(work.connections, Connections::Finished);
        assert_eq!(work.awaits_hello_since, Some(NOW.mono));
    }
}
