//! [`Runs`]: the key that each peer can decrypt, and each peer's latest timestamp
//! (`docs/protocol.md` §2.7, §2.9).

use alloc::collections::BTreeMap;

use super::keyring::KeyId;
use super::opened::SealedBy;
use crate::clock::Timestamp;
use crate::id::{Epoch, NodeId};

/// The number of remembered peers at which the keys and timestamps of all non-members are
/// forgotten. That is safe: it costs a peer at most one round trip.
const RUNS_MAX: usize = 8_192;

/// The announced key and newest datagram of each peer's latest run (process lifetime). An entry
/// outlives the peer's membership, because a member that was declared dead may still be running.
#[derive(Default)]
pub(super) struct Runs(BTreeMap<NodeId, Run>);

#[derive(Default)]
struct Run {
    is_member: bool,
    /// The key that the peer announces in its metadata.
    announced: Option<KeyId>,
    /// The peer's newest datagram, by timestamp, of those known not to be replays.
    newest: Option<SealedBy>,
}

impl Runs {
    pub(super) fn joined(&mut self, id: NodeId, epoch: Epoch, key: Option<KeyId>) {
        let run = self.entry(id);
        let newest = run.newest.filter(|newest| newest.epoch >= epoch);
        *run = Run { is_member: true, announced: key, newest };
    }

    pub(super) fn gone(&mut self, id: NodeId) {
        if let Some(run) = self.0.get_mut(&id) {
            run.is_member = false;
        }
    }

    /// Records a datagram that is known not to be a replay, if it is its sender's newest.
    pub(super) fn heard(&mut self, by: &SealedBy) {
        let run = self.entry(by.sender);
        if run.newest.is_none_or(|newest| newest.epoch != by.epoch || newest.stamp < by.stamp) {
            run.newest = Some(*by);
        }
    }

    fn entry(&mut self, id: NodeId) -> &mut Run {
        if self.0.len() >= RUNS_MAX && !self.0.contains_key(&id) {
            self.0.retain(|_, run| run.is_member);
        }
        self.0.entry(id).or_default()
    }

    /// Returns the latest timestamp accepted from node `id` started at `epoch`, if one is
    /// remembered. It serves to rule out replays.
    pub(super) fn newest(&self, id: NodeId, epoch: Epoch) -> Option<Timestamp> {
        let newest = self.0.get(&id)?.newest?;
        (newest.epoch == epoch).then_some(newest.stamp)
    }

    /// Returns the key that node `id` announces, to encrypt with instead of `in_use`. Returns
    /// `None` if the node announces no key, or encrypted its newest datagram with `in_use`.
    ///
    /// The datagram wins because metadata travels by gossip and can be late: the node may already
    /// have removed the key that it announced.
    pub(super) fn other_key(&self, id: NodeId, in_use: KeyId) -> Option<KeyId> {
        let run = self.0.get(&id)?;
        let announced = run.announced?;
        let has_key_in_use = run.newest.is_some_and(|newest| newest.key_id == in_use);
        if has_key_in_use { None } else { Some(announced) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_members_are_remembered_without_end() {
        let mut runs = Runs::default();
        let key = KeyId::new(1);
        runs.joined(NodeId::new(0), Epoch::new(1), Some(key));
        for id in (1..20_000).map(NodeId::new) {
            runs.joined(id, Epoch::new(1), None);
            runs.gone(id);
            assert!(runs.0.len() <= RUNS_MAX);
        }
        assert_eq!(runs.other_key(NodeId::new(0), KeyId::new(2)), Some(key));
    }
}
