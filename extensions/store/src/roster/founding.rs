//! Decides whether a replica may *found* a new store, that is, create its first roster (PROTOCOL.md
//! §6.8.7). None of this applies to replicas that go on with an existing store.
//!
//! A, B and C hold `k`, and all restart without their volumes. To them that looks like a first
//! start. If they founded a store, its `Quorum` reads would miss `k`, and its writes would vanish
//! when the volumes are mounted again.
//!
//! The invariant is that empty disks alone never lead to a new store. The founder needs a
//! permission from its configuration, or a *permit*, which an operator grants with `chinwag init`.
//! A replica that awaits a permit needs none if all live replicas are in memory, because then no
//! volume can be missing. A replica's *stance* has its permission, and says whether it is in
//! memory. Its messages carry that stance, so that no replica waits for a peer that may not found.
//!
//! The [glossary](crate::glossary) defines the other terms.

use chinwag::extension::Permission;

use super::replica_set::{LivePeer, ReplicaSet};

/// The facts about one replica that decide whether it may found a store.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Stance {
    /// The permission to found. A peer's `Granted` arrives as `Allowed`, because one flag stands
    /// for both.
    pub(crate) permission: Permission,
    pub(crate) is_in_memory: bool,
}

impl LivePeer<'_> {
    /// Returns the stance that the peer has reported. A peer that has not reported counts as
    /// allowed to found.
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
            // The configuration allows it, by `may_found(true)` or by a default, as on loopback.
            Permission::Allowed => true,
            // The operator permits one replica after another, and only the lowest id should found.
            // So this one waits until each peer on files has its permit. A peer without one may
            // also have started since, and may lack its volume.
            Permission::Granted => {
                !self.peers.iter().any(|peer| peer.awaits_permit() && !peer.stance().is_in_memory)
            }
            // A store in memory has no volume that could return with documents.
            Permission::Awaited => self.are_all_in_memory(),
            // The program has set `may_found(false)`.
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

    /// Returns whether the local replica is on files and awaits a permit. An empty storage may then
    /// be a volume that is not mounted.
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
