//! [`ConnectionStats`]: the traffic counters of a node's open connections.

use chinwag_core::id::NodeId;

use crate::node::handle::Node;

/// The peer of one open connection, and the calls and bytes on it since it was opened.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct ConnectionStats {
    /// The id of the node at the other end.
    pub peer: NodeId,
    /// Whether the peer is a [`Guest`](crate::Guest) rather than a member.
    pub is_guest: bool,
    /// The number of calls that this node has made over the connection.
    pub calls_out: u64,
    /// The number of calls that the peer has made over the connection, excluding refused ones.
    pub calls_in: u64,
    /// Bytes sent, gossip included.
    pub bytes_out: u64,
    /// Bytes received, gossip included.
    pub bytes_in: u64,
}

/// # Connections
impl Node {
    /// Returns the counters of each open connection whose peer has identified itself, oldest first.
    /// A peer is listed twice for a while if both sides have dialled at once.
    pub fn connections(&self) -> Vec<ConnectionStats> {
        let links = self.shared().links.all();
        let known = links.iter().filter_map(|link| Some((link.peer()?, link.stats())));
        let connections = known.map(|(peer, stats)| ConnectionStats {
            peer: peer.id,
            is_guest: peer.is_guest,
            calls_out: stats.calls_out,
            calls_in: stats.calls_in,
            bytes_out: stats.bytes_out,
            bytes_in: stats.bytes_in,
        });
        connections.collect()
    }
}
