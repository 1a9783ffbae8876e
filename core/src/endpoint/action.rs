//! What the connection table asks of a driver, and its errors.

use alloc::string::String;
use core::fmt;

use crate::id::NodeId;
use crate::membership::Destination;
use crate::rpc::{Connection, Side};
use crate::time::{Instant, Now};

/// The handle of a connection. Handles rise, and none is used twice.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ConnectionId(pub u64);

/// What a driver has to do about a connection.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Action {
    /// Make a [`Connection`] now, and dial its stream. It queues calls and gossip meanwhile.
    Dial {
        /// The handle of the new connection.
        id: ConnectionId,
        /// The address, and the node that is expected there.
        to: Destination,
        /// The end of the backoff: do not dial sooner.
        not_before: Instant,
        /// Why the last dial there failed, for the calls that wait for this one.
        trouble: Option<String>,
    },
    /// Calls to a peer use another connection from now on, or have to ask for one.
    Route(NodeId, Option<ConnectionId>),
    /// The connection takes no new calls, and is to end.
    Close(ConnectionId, Close),
}

/// Why a connection is to end, which decides how.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Close {
    /// Another connection carries the peer's calls. The dialler closes this one once it is quiet.
    Superseded,
    /// The peer has left. Calls in flight may finish (`docs/protocol.md` §5.9.5).
    Left,
    /// The peer's run is over, or it is a stranger that makes room. Its calls end at once.
    Gone,
    /// The dial has reached somebody else. Its calls end unsent.
    WrongPeer(WrongPeer),
}

impl Close {
    /// Ends `connection` in this way, for a driver that keeps no idle timers of its own.
    pub fn apply(self, now: Now, connection: &mut Connection) {
        let is_greeted = connection.peer().is_some();
        let has_calls = connection.calls_open() > 0 || connection.mailbox().accepted > 0;
        match self {
            // Going away before the hello would drop what waits. The table asks again then.
            Self::Superseded if !is_greeted || connection.side() != Side::Dialer => {}
            Self::Superseded => connection.give_way(now),
            Self::Left if is_greeted => connection.go_away(now),
            Self::Left => {}
            Self::Gone => connection.handle_peer_gone(now),
            Self::WrongPeer(wrong) if wrong.may_gossip && !has_calls => {}
            Self::WrongPeer(_) => connection.handle_wrong_peer(now),
        }
    }
}

/// A dial was answered by another node or run than the one that was wanted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct WrongPeer {
    /// What was dialled.
    pub target: Destination,
    /// The node that answered.
    pub found: NodeId,
    /// Whether only the run is wrong. Then the connection stays for gossip, unless calls wait on it
    /// (`docs/protocol.md` §4.9.5).
    pub may_gossip: bool,
}

impl fmt::Display for WrongPeer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (addr, found) = (self.target.addr, self.found);
        match self.target.id {
            Some(id) if id == found => {
                write!(f, "cannot connect to node {id} at {addr}: another run of it is there")
            }
            Some(id) => write!(f, "cannot connect to node {id} at {addr}: node {found} is there"),
            None => write!(f, "cannot connect to the node at {addr}: it is this node"),
        }
    }
}

impl core::error::Error for WrongPeer {}

/// Why there is no connection. Nothing has changed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum NoConnection {
    /// The node has ended.
    #[error("this node has ended")]
    Closed,
    /// There are too many connections.
    #[error("this node has as many connections as it may (`connections_max`)")]
    TooMany,
}
