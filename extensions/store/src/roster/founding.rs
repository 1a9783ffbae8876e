//! Decides whether a replica may found a new store (PROTOCOL.md §6.8.7). None of this applies to
//! replicas that go on with an existing one.
//!
//! The [glossary](crate::glossary) defines the terms.

use chinwag::extension::Permission;

use super::replica_set::{LivePeer, ReplicaSet};

/// The facts about one replica that decide whether it may found a store.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Stance {
    /// A peer's permission is `Allowed` also if an operator has granted it.
    pub(crate) permission: Permission,
    pub(crate) is_in_memory: bool,
}

impl LivePeer<'_> {
    /// Returns the stance that the peer has reported. Until then it is taken to be able to found.
    pub(super) fn stance(&self) -> Stance {
        self.summary().map(|summary| summary.stance).unwrap_or_default()
    }

    fn awaits_permit(&self) -> bool {
        self.stance().permission == Permission::Awaited
    }
}

impl ReplicaSet<'_> {
    /// Returns whether the local replica may found a new store with the live replicas.
    pub(super) fn may_found(&self) -> bool {
        match self.stance.permission {
            Permission::Allowed => true,
            // The operator permits one replica after another, and only the lowest should found.
            // A replica that has started since then may also have lost a disk.
            Permission::Granted => {
                !self.peers.iter().any(|peer| peer.awaits_permit() && !peer.stance().is_in_memory)
            }
            Permission::Awaited => self.are_all_in_memory(),
            Permission::Forbidden => false,
        }
    }

    /// Returns whether `peer` may found a new store, by its last report.
    pub(super) fn may_peer_found(&self, peer: &LivePeer<'_>) -> bool {
        peer.stance().permission.is_given() || (peer.awaits_permit() && self.are_all_in_memory())
    }

    /// Returns whether the local replica has an operator's permit, and so must keep asking `peer`
    /// until that has one too.
    pub(super) fn awaits_permit_of(&self, peer: &LivePeer<'_>) -> bool {
        self.stance.permission == Permission::Granted && peer.awaits_permit() && self.lacks_store()
    }

    /// Returns whether the replica has found no store, and only an operator's permit is missing for
    /// it to found one.
    pub(crate) fn awaits_permit(&self) -> bool {
        let is_forbidden = self.stance.permission == Permission::Forbidden;
        self.lacks_store() && !is_forbidden && !self.may_found()
    }

    /// Returns whether the local replica is on files, and nobody has said that they are new.
    pub(crate) fn may_lack_volume(&self) -> bool {
        self.stance.permission == Permission::Awaited && !self.stance.is_in_memory
    }

    /// Returns whether no known replica has a store to go on with.
    pub(crate) fn lacks_store(&self) -> bool {
        !self.continues_store() && !self.has_forgotten_voter()
    }

    /// Returns whether no live replica has a disk that could be missing.
    fn are_all_in_memory(&self) -> bool {
        self.stance.is_in_memory && self.peers.iter().all(|peer| peer.stance().is_in_memory)
    }
}
