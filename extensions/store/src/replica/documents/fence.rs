//! [`PurgeFence`]: refuses messages that were composed before a purge, because they could revive
//! deleted keys (PROTOCOL.md §6.5.2).
//!
//! ```text
//! 1. C takes the sequence number 7, reads `k`, and sends it to A. The message is delayed.
//! 2. A user deletes `k`. C stores the tombstone, and confirms its purge with the number 9.
//! 3. A purges the tombstone.
//! 4. The message arrives. Without the fence, A stores `k`, and the key is back.
//! ```
//!
//! The invariant is that a message is admitted only if its documents were read after its sender
//! held the tombstones of each purge that has named that sender. A purge *names* each node that has
//! confirmed it or given receipts for it, with the sequence number of that confirmation or receipt.
//!
//! So from step 3 on, A refuses C's messages with a number below 9 as *stale*. A sequence number
//! begins with the sender's epoch, so the numbers keep rising across a restart (§6.5.7).
//!
//! The refusal carries a *purge token*, which is A's count of purges. C reads the documents again
//! and echoes the token, which proves that it has read them after those purges. A token is valid
//! only in the run that has issued it. Either the sequence number or the token can admit a message,
//! and both are in its [`Freshness`].
//!
//! The [glossary](crate::glossary) defines the other terms.

use std::collections::BTreeMap;

use chinwag::NodeId;

use crate::model::limits::ROSTER_MAX;
use crate::replica::wire::{Freshness, Seqno};

/// The lowest sequence number that is accepted from each node after a purge. It is not saved,
/// because a restart closes all connections on which an old message could arrive.
#[derive(Debug)]
pub(crate) struct PurgeFence {
    /// The requirement for each node that a purge has named.
    required: BTreeMap<NodeId, Required>,
    /// The number of the latest purge. Each purge adds one.
    purges: u64,
}

/// The requirement for one node's messages. Each needs either the sequence number or the token.
#[derive(Debug, Default)]
struct Required {
    /// The lowest accepted sequence number.
    seqno: Seqno,
    /// The number of the latest purge that named the node, which a token must reach.
    purge: u64,
}

/// The most nodes that the fence tracks. A full roster fits twice, which leaves room for the nodes
/// that earlier purges have named.
const NODES_MAX: usize = 2 * ROSTER_MAX;

impl PurgeFence {
    /// Creates a fence that admits every message, with its purge counter at `purges`.
    pub(crate) const fn new(purges: u64) -> Self {
        Self { required: BTreeMap::new(), purges }
    }

    /// Returns whether a message of `sender` was composed after every purge that named `sender`.
    /// `epoch` is that of the local node.
    pub(crate) fn admits(&self, sender: NodeId, freshness: &Freshness, epoch: u64) -> bool {
        // The fence has no record of a purge that has named this sender.
        let Some(required) = self.required.get(&sender) else { return true };
        // The sender already held the tombstones when it read the documents.
        if freshness.seqno >= required.seqno {
            return true;
        }

        // A token overrides the sequence number. So if a faulty coordinator has reported too high a
        // number for the sender, a message needs only one retry. A token above the count of purges
        // was never issued.
        let token = freshness.token;
        token.epoch == epoch && (required.purge..=self.purges).contains(&token.purges)
    }

    /// Returns the number of the last purge.
    pub(crate) const fn purges(&self) -> u64 {
        self.purges
    }

    /// Records a purge: from now on, each node's messages need at least its sequence number in
    /// `seqnos`, or a token from after this purge.
    ///
    /// If the table could overflow, first drops the nodes that are not live. If that is not enough,
    /// returns `false` without recording the purge, and the caller must keep the tombstones.
    pub(crate) fn require(
        &mut self,
        seqnos: Vec<(NodeId, Seqno)>,
        is_live: impl Fn(NodeId) -> bool,
    ) -> bool {
        // The sum is an upper bound, because `seqnos` can name nodes that the table has.
        //
        // A dropped node's sequence numbers are not checked until a purge names it again. The
        // service refuses that node's requests while it is absent, unless it has left
        // (PROTOCOL.md §6.6.1). Once the node returns, its messages pass unchecked.
        if self.required.len() + seqnos.len() > NODES_MAX {
            self.required.retain(|node, _| is_live(*node));
        }
        if self.required.len() + seqnos.len() > NODES_MAX {
            return false;
        }

        self.purges += 1;
        for (node, seqno) in seqnos {
            let required = self.required.entry(node).or_default();
            required.seqno = seqno.max(required.seqno);
            required.purge = self.purges;
        }
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::replica::wire::PurgeToken;

    fn freshness(count: u64, token: PurgeToken) -> Freshness {
        Freshness { seqno: Seqno { epoch: 1, count }, generation: 0, token }
    }

    /// PROTOCOL.md §6.5.2.
    #[test]
    fn a_ticket_is_as_good_as_a_turn() {
        let node = NodeId::new(1);
        let other = NodeId::new(2);
        let none = PurgeToken::default();
        let token = |purges| PurgeToken { epoch: 9, purges };
        let mut fence = PurgeFence::new(0);
        assert!(fence.admits(node, &freshness(0, none), 9), "nothing was purged");
        let last = Seqno { epoch: u64::MAX, count: u64::MAX };
        assert!(fence.require(vec![(node, last)], |_| true));
        assert!(!fence.admits(node, &freshness(u64::MAX, none), 9));
        assert!(fence.admits(other, &freshness(0, none), 9), "another node");
        assert!(fence.admits(node, &freshness(1, token(1)), 9));
        assert!(!fence.admits(node, &freshness(1, token(0)), 9), "given before the purge");
        assert!(!fence.admits(node, &freshness(1, token(2)), 9), "never given");
        assert!(!fence.admits(node, &freshness(1, token(1)), 8), "given by another run");
        assert!(fence.require(vec![(node, Seqno { epoch: 1, count: 5 })], |_| true));
        assert!(!fence.admits(node, &freshness(9, token(1)), 9), "a purge has come since");
        assert!(fence.admits(node, &freshness(1, token(2)), 9));
    }

    #[test]
    fn turns_are_so_many() {
        let mut fence = PurgeFence::new(0);
        let seqnos = |from: u64| {
            let of = |id| (NodeId::new(id), Seqno::default());
            (from..from + ROSTER_MAX as u64).map(of).collect::<Vec<_>>()
        };
        assert!(fence.require(seqnos(0), |_| true) && fence.require(seqnos(10_000), |_| true));
        assert!(!fence.require(seqnos(20_000), |_| true), "all are live");
        assert!(fence.require(seqnos(20_000), |node| node.get() < 20_000 / 2));
    }
}
