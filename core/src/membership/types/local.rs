//! The local node, and the peer of a stream, as the driver names them.

use core::net::{IpAddr, SocketAddr};

use crate::id::{Epoch, NodeId};
use crate::membership::Metadata;
use crate::rpc::PeerHello;

/// The identity of the local node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Local {
    /// Its id, unique in the cluster.
    pub id: NodeId,
    /// Its run, normally [`Epoch::at`] the wall time of its start.
    pub epoch: Epoch,
    /// Where others reach it, by datagram and by stream; the port is not 0.
    pub addr: SocketAddr,
    /// The metadata that the node publishes.
    pub metadata: Metadata,
}

/// The peer of a stream-plane payload, as its connection's hello and socket say.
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

/// Why a node does not advertise an address; it goes on with the one before.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum AdvertiseError {
    /// Nobody is reached there: it is no address of one host, or its port is 0.
    #[error("others cannot reach {0}")]
    NoAddress(SocketAddr),
    /// The node has left the cluster, or has ended.
    #[error("this node has left the cluster or has ended")]
    HasLeft,
}

/// Whether `addr` can be the address of one node.
pub(crate) fn is_reachable(addr: SocketAddr) -> bool {
    let is_broadcast = matches!(addr.ip(), IpAddr::V4(ip) if ip.is_broadcast());
    !(addr.port() == 0 || addr.ip().is_unspecified() || addr.ip().is_multicast() || is_broadcast)
}
