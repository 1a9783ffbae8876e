//! The actions that the connection table requests from a driver, and the table's errors.

use alloc::string::String;
use core::fmt;

use crate::id::NodeId;
use crate::membership::Destination;
use crate::rpc::{Connection, Side};
use crate::time::{Instant, Now};

/// The handle of a connection. Handles increase and are never reused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ConnectionId(pub u64);

/// An instruction to the driver (the code that does the I/O) about a connection.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Action {
    /// Create a [`Connection`] now, and dial its stream. Until the stream is open, the connection
    /// queues calls and gossip.
    Dial {
        /// The handle of the new connection.
        id: ConnectionId,
        /// The address, and the node that is expected there.
        to: Destination,
        /// The end of the backoff: do not dial sooner.
        not_before: Instant,
        /// The error of the last failed dial to this destination, to report to waiting calls.
        trouble: Option<String>,
    },
    /// Send calls to this peer over the given connection from now on. With `None`, the peer has no
    /// connection, and a call must request one.
    Route(NodeId, Option<ConnectionId>),
    /// Make no new calls on this connection, and close it in the given way.
    Close(ConnectionId, Close),
}

/// The reason for closing a connection, which determines how it is closed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Close {
    /// Another connection carries the peer's calls. The dialler closes this one once it is idle.
    Superseded,
    /// The peer has left. Calls in flight may finish (`docs/protocol.md` §5.9.5).
    Left,
    /// The peer has died or restarted, or is an idle non-member evicted to free a slot. The
    /// connection's calls fail at once.
    Gone,
    /// The dial reached an unexpected peer. The connection's calls fail without being sent.
    WrongPeer(WrongPeer),
}

impl Close {
    /// Closes `connection` as this reason requires, for a driver without idle timers of its own.
    pub fn apply(self, now: Now, connection: &mut Connection) {
        let is_greeted = connection.peer().is_some();
        let has_calls = connection.calls_open() > 0;
        match self {
            // A go-away before the hello would drop the queued calls. The table repeats the action
            // once the hello has arrived.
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

/// The error for a dial that reached another node, or another run (process lifetime) of the node,
/// than the expected one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct WrongPeer {
    /// The destination that was dialled.
    pub target: Destination,
    /// The node that answered.
    pub found: NodeId,
    /// Whether the node is right and only its run is wrong. Such a connection stays open for
    /// gossip, unless calls are queued on it (`docs/protocol.md` §4.9.5).
    pub may_gossip: bool,
}

impl fmt::Display for WrongPeer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let addr = self.target.addr;
        let found = self.found;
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

/// The reason why no connection was created. Nothing has changed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum NoConnection {
    /// This node has shut down.
    #[error("this node has ended")]
    Closed,
    /// This node has reached its limit of connections.
    #[error("this node has as many connections as it may (`connections_max`)")]
    TooMany,
}
