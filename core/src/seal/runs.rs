//! [`Runs`]: the key that each peer reads, and how far its stamps have come (`docs/protocol.md`
//! §2.7, §2.9).

use alloc::collections::BTreeMap;

use super::keyring::KeyId;
use super::opened::SealedBy;
use crate::clock::Timestamp;
use crate::id::{Epoch, NodeId};

/// Nodes at which those that are no members are forgotten. Forgetting is safe: it costs a round
/// trip at most.
const RUNS_MAX: usize = 8_192;

/// What is known of the last run of each peer. It outlasts the peer's membership, because a member
/// that was declared dead may still be there.
#[derive(Default)]
pub(super) struct Runs(BTreeMap<NodeId, Run>);

#[derive(Default)]
struct Run {
    is_member: bool,
    /// The key that its metadata names.
    announced: Option<KeyId>,
    /// The datagram with the latest stamp that was believed.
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

    /// A datagram was believed.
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

    /// The latest stamp that was believed of this run.
    pub(super) fn newest(&self, id: NodeId, epoch: Epoch) -> Option<Timestamp> {
        let newest = self.0.get(&id)?.newest?;
        (newest.epoch == epoch).then_some(newest.stamp)
    }

    /// The key that the node reads, if `in_use` may not be one.
    ///
    /// Its last datagram counts before its metadata, which travels by gossip and can be late: the
    /// node may have removed the key that it announced before.
    pub(super) fn other_key(&self, id: NodeId, in_use: KeyId) -> Option<KeyId> {
        let run = self.0.get(&id)?;
        run.announced.filter(|_| run.newest.is_none_or(|newest| newest.key_id != in_use))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_members_are_remembered_without_end() {
        let (mut runs, key) = (Runs::default(), KeyId::new(1));
        runs.joined(NodeId::new(0), Epoch::new(1), Some(key));
        for id in (1..20_000).map(NodeId::new) {
            runs.joined(id, Epoch::new(1), None);
            runs.gone(id);
            assert!(runs.0.len() <= RUNS_MAX);
        }
        assert_eq!(runs.other_key(NodeId::new(0), KeyId::new(2)), Some(key));
    }
}
