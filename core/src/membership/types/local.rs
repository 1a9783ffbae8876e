//! The identities that the driver supplies: the local node, and the peer of a stream.

use core::net::{IpAddr, SocketAddr};

use crate::id::{Epoch, NodeId};
use crate::membership::Metadata;
use crate::rpc::PeerHello;

/// The identity of the local node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Local {
    /// The node's id, unique in the cluster.
    pub id: NodeId,
    /// The epoch that identifies this run of the node, normally [`Epoch::at`] the wall time of its
    /// start.
    pub epoch: Epoch,
    /// The address at which others reach the node, by datagram and by stream. The port must not
    /// be 0.
    pub addr: SocketAddr,
    /// The metadata that the node publishes.
    pub metadata: Metadata,
}

/// The sender of a stream payload, as its connection's hello identifies it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StreamPeer {
    /// The id of the peer.
    pub id: NodeId,
    /// The epoch of the peer's run.
    pub epoch: Epoch,
    /// The address that the peer's hello advertises.
    pub addr: SocketAddr,
}

impl From<&PeerHello> for StreamPeer {
    fn from(hello: &PeerHello) -> Self {
        Self { id: hello.id, epoch: hello.epoch, addr: hello.addr }
    }
}

/// The reason why a new advertised address was rejected. The node keeps its previous address.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum AdvertiseError {
    /// The address is unspecified, multicast or broadcast, or its port is 0.
    #[error("others cannot reach {0}")]
    NoAddress(SocketAddr),
    /// The node has left the cluster, or has ended.
    #[error("this node has left the cluster or has ended")]
    HasLeft,
}

/// Returns whether `addr` can be advertised: it is not unspecified, multicast or broadcast, and its
/// port is not 0.
pub(crate) fn is_reachable(addr: SocketAddr) -> bool {
    let is_broadcast = matches!(addr.ip(), IpAddr::V4(ip) if ip.is_broadcast());
    !(addr.port() == 0 || addr.ip().is_unspecified() || addr.ip().is_multicast() || is_broadcast)
}

/// The way in which the byte stream of a connection has ended unexpectedly.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StreamEnd {
    /// A read returned no bytes, and no error. A firewall cannot cause such an end, so a node whose
    /// peers are all killed at once need not wait for their silence (`docs/protocol.md` §4.15.10).
    Orderly,
    /// The stream was reset, or has failed in another way.
    Broken,
}
