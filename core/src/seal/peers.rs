//! [`Peers`]: tracks which nodes encrypt, while a node still talks to some that do not
//! (`docs/protocol.md` §2.10).

use alloc::collections::BTreeMap;

use super::keyring::KeyId;
use crate::id::{Epoch, NodeId};

/// The maximum number of nodes in `Peers::heard`. These nodes are known to encrypt, although no
/// current member metadata says so.
const HEARD_MAX: usize = 1_024;

/// A member's epoch (start time) and the key that its metadata announces.
#[derive(Clone, Copy)]
struct Member {
    epoch: Epoch,
    /// The member's key in use, or `None` if the member has no secret.
    key: Option<KeyId>,
}

/// The evidence of which nodes encrypt: their metadata, and encrypted datagrams received from them.
#[derive(Default)]
pub(super) struct Peers {
    /// The current members, with the keys that their metadata announces.
    members: BTreeMap<NodeId, Member>,
    /// For each node seen to encrypt, the latest epoch (start time) in which it did.
    heard: BTreeMap<NodeId, Epoch>,
}

impl Peers {
    pub(super) fn joined(&mut self, id: NodeId, epoch: Epoch, key: Option<KeyId>) {
        // Earlier evidence is dropped if it is about an earlier run, or the metadata now repeats
        // it.
        let is_obsolete = |heard: &Epoch| *heard < epoch || (*heard == epoch && key.is_some());
        if self.heard.get(&id).is_some_and(is_obsolete) {
            self.heard.remove(&id);
        }
        self.members.insert(id, Member { epoch, key });
    }

    /// Removes `id` from the members. If it announced a key, it is still remembered as encrypting,
    /// because it may still be running.
    pub(super) fn gone(&mut self, id: NodeId) {
        if let Some(Member { epoch, key: Some(_) }) = self.members.remove(&id) {
            self.heard(id, epoch);
        }
    }

    /// Records that node `id` encrypts in the process that started at `epoch`, unless its metadata
    /// already says so.
    pub(super) fn heard(&mut self, id: NodeId, epoch: Epoch) {
        if self.members.get(&id).is_some_and(|member| member.epoch >= epoch && member.key.is_some())
        {
            return;
        }
        if self.heard.len() >= HEARD_MAX && !self.heard.contains_key(&id) {
            // Forgetting is safe: each node's next sealed datagram adds it again.
            self.heard.clear();
        }
        let latest = self.heard.entry(id).or_insert(epoch);
        *latest = (*latest).max(epoch);
    }

    /// Returns whether node `id` encrypts with a local key, or `None` if the node is unknown. `has`
    /// returns whether a key is in the local keyring.
    pub(super) fn encrypts(&self, id: NodeId, has: impl Fn(KeyId) -> bool) -> Option<bool> {
        let heard = self.heard.get(&id);
        match self.members.get(&id) {
            Some(member) if heard.is_none_or(|heard| *heard < member.epoch) => {
                Some(member.key.is_some_and(has))
            }
            _ => heard.map(|_| true),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// §2.10: a node that has sent a sealed datagram encrypts, whatever its metadata says.
    #[test]
    fn a_member_without_a_key_that_is_heard_encrypted_encrypts() {
        let mut peers = Peers::default();
        let id = NodeId::new(1);
        let epoch = Epoch::new(5);
        peers.joined(id, epoch, None);
        assert_eq!(peers.encrypts(id, |_| false), Some(false));
        peers.heard(id, epoch);
        assert_eq!(peers.encrypts(id, |_| false), Some(true));
    }

    #[test]
    fn those_that_were_heard_have_an_end() {
        let mut peers = Peers::default();
        for id in 0..3_000 {
            peers.heard(NodeId::new(id), Epoch::new(1));
            assert!(peers.heard.len() <= HEARD_MAX);
        }
        assert_eq!(peers.encrypts(NodeId::new(2_999), |_| false), Some(true));
    }
}
