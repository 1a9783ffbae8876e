//! [`ViewStats`]: a summary of a node's member list, in numbers that can be compared between nodes.

use chinwag_core::membership::{Snapshot, State};
use chinwag_core::rng::mix;
use chinwag_core::seal::{KEY_ID_KEY, KeyId};

/// A numeric summary of a node's view (its member list).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize))]
#[non_exhaustive]
pub struct ViewStats {
    /// The number of live (alive or suspect) members, including this node.
    pub members: usize,
    /// The number of live members that are suspected.
    pub suspects: usize,
    /// A hash of the ids of the live members. Nodes that see the same members have the same hash.
    pub hash: u32,
    /// The number of live members that announce another encryption key than this node uses. It is
    /// above zero while the cluster changes its secret.
    pub other_keys: usize,
    /// The awareness score: 0 is healthy, and each point makes this node wait one interval longer
    /// before it accuses others.
    pub awareness: u8,
}

impl ViewStats {
    /// Summarizes `view`. `key_in_use` is the local node's active encryption key, if it has a
    /// secret.
    pub(crate) fn new(view: &Snapshot, awareness: u8, key_in_use: Option<KeyId>) -> Self {
        let own_key = key_in_use.map(|key| key.to_string());
        let mut stats = Self { members: view.live(), awareness, ..Self::default() };
        // Hash the local node only if it is live. A guest is not, so its hash equals the members'.
        let local = Some(view.local()).filter(|local| local.state.is_live());
        let mut hash = local.map_or(0, |local| mix(local.id.get()));
        for member in view.members() {
            // XOR makes the hash independent of the members' order.
            hash ^= mix(member.id.get());
            stats.suspects += usize::from(member.state == State::Suspect);
            stats.other_keys += usize::from(member.metadata.get(KEY_ID_KEY) != own_key.as_deref());
        }
        stats.hash = u32::try_from(hash >> 32).unwrap_or_default();
        stats
    }
}
