//! [`Health`]: whether a node should be restarted, and whether it should get requests.

use std::fmt;

/// The state of a node as a supervisor or a load balancer needs it; see
/// [`Node::health`](crate::Node::health). Its `Display` gives the reason in one line.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize), serde(rename_all = "snake_case"))]
#[non_exhaustive]
pub enum Health {
    /// The node should get requests: it has other members, has no seed but itself, or is the last
    /// one after all others have left or their hosts refuse connections. A member file does not
    /// count as a seed.
    #[default]
    Ready,
    /// The node has seeds, and has not found another member yet.
    Joining,
    /// No member answers the node: see [`Event::CutOff`](crate::Event::CutOff). The last node of a
    /// cluster whose other hosts fell silent is in this state too, until a member answers or it has
    /// [evicted](crate::Node::evict) them.
    CutOff,
    /// The node has taken itself out of the cluster because its link is bad: see
    /// [`Event::Quarantined`](crate::Event::Quarantined).
    Quarantined,
    /// The node's certificate has expired, so peers refuse its connections.
    CertificateExpired,
    /// The node's certificate is revoked: it is on one of the node's own revocation lists, or peers
    /// refuse it as revoked and no member is connected.
    CertificateRevoked,
    /// The node is leaving, or has left. Calls in flight may still be finishing.
    Leaving,
    /// The node was evicted from the cluster. Only a new process can join again.
    Evicted,
    /// The node has shut down, or its task has panicked.
    Ended,
    /// A [condition](crate::Node::condition) has failed, as when a replica's storage is broken.
    /// [`Node::readiness`](crate::Node::readiness) names it.
    Failed,
}

impl Health {
    /// Returns `false` if only a restart helps. A node that lost its network is live.
    pub const fn is_live(self) -> bool {
        !matches!(self, Self::Evicted | Self::Ended)
    }

    /// Returns whether requests should be sent to the node.
    pub const fn is_ready(self) -> bool {
        matches!(self, Self::Ready)
    }
}

impl fmt::Display for Health {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Ready => "ready",
            Self::Joining => "joining: no other member has been found through the seeds",
            Self::CutOff => "cut off: no member answers this node",
            Self::Quarantined => "quarantined: this node loses too many packets",
            Self::CertificateExpired => "certificate expired: renew it, and reload the files",
            Self::CertificateRevoked => "certificate revoked: replace it, and reload the files",
            Self::Leaving => "leaving: this node takes no new calls",
            Self::Evicted => "evicted: restart the process to join again",
            Self::Failed => "failed: a part of this node does not work; its readiness names it",
            Self::Ended => "ended: this node has shut down",
        })
    }
}
