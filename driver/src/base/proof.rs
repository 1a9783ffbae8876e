//! [`Proof`]: the credentials that a caller has shown.

use chinwag_core::id::NodeId;

/// The credentials with which a caller has authenticated its connection. Unlike `is_guest`, this is
/// not the caller's own claim.
///
/// A node's calls to itself have the proof that it shows to other nodes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum Proof {
    /// The connection is not encrypted, so the caller could be anybody.
    Nothing,
    /// The caller has the cluster's secret. It can claim any id.
    Secret,
    /// The caller has a member's certificate for its id. That gives it a member's rights, also if
    /// it calls as a [`Guest`](crate::Guest).
    MemberCertificate,
    /// The caller has a guest's certificate for its id. It reaches only the methods that are
    /// [open to guests](crate::Service::IS_OPEN_TO_GUESTS). A member may have the same id.
    GuestCertificate,
}

impl Proof {
    /// Returns whether the rules for a guest's certificate apply (`docs/protocol.md` §5.19).
    #[inline]
    pub(crate) const fn is_confined(self) -> bool {
        matches!(self, Self::GuestCertificate)
    }
}

/// A peer's [`Proof`], with the id in its certificate if it has shown one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Proved {
    pub(crate) proof: Proof,
    pub(crate) id: Option<NodeId>,
}

impl Proved {
    pub(crate) const NOTHING: Self = Self { proof: Proof::Nothing, id: None };
}
