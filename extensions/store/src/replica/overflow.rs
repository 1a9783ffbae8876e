//! [`Overflow`]: the keyspaces that exchanges cannot copy, because one side has [`KEYSPACES_MAX`]
//! others (PROTOCOL.md §6.4.5).
//!
//! Each replica checks the limit alone, so two of them can fill their last places with different
//! keyspaces. Their exchanges then fail until a keyspace has been emptied and purged.

use std::collections::{BTreeMap, BTreeSet};

use chinwag::NodeId;

use super::Replica;
use crate::model::limits::KEYSPACES_MAX;
use crate::model::lock;

/// The most keyspaces that one message names.
const NAMED_MAX: usize = 8;

/// The keyspaces that lacked room in the latest comparison with each peer.
#[derive(Default)]
pub(super) struct Overflow(BTreeMap<NodeId, BTreeSet<String>>);

impl Overflow {
    /// Returns the trouble with the peers `live` and its remedy, if there is any.
    fn describe(&mut self, live: &[NodeId]) -> Option<String> {
        self.0.retain(|peer, names| live.contains(peer) && !names.is_empty());
        if self.0.is_empty() {
            return None;
        }

        let names = BTreeSet::from_iter(self.0.values().flatten());
        let names = Vec::from_iter(names.iter().take(NAMED_MAX).map(|name| format!("{name:?}")));
        Some(format!(
            "the replicas together have more than {KEYSPACES_MAX} keyspaces, so they cannot copy \
             {}: empty another keyspace, and wait for the purge of its tombstones; no purge runs \
             while a replica is joining, so for that case see the troubleshooting guide",
            names.join(", "),
        ))
    }
}

impl Replica {
    /// Records the keyspaces `names` that lacked room in a comparison with `peer`. Logs an error,
    /// unless the trouble is already known.
    pub(crate) fn note_overflow(&self, peer: NodeId, names: BTreeSet<String>) {
        let was_known = self.describe_overflow().is_some();
        lock(&self.overflow).0.insert(peer, names);

        if !was_known && let Some(trouble) = self.describe_overflow() {
            tracing::error!(target: "chinwag::store", local = %self.me, "{trouble}");
        }
    }

    /// Returns the text that names the keyspaces which lack room, if there are any.
    pub(super) fn describe_overflow(&self) -> Option<String> {
        let live = self.standing.peers();
        lock(&self.overflow).describe(&live)
    }
}
