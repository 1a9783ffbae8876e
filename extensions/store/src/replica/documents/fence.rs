//! [`Gate`]: refuses messages that were composed before a purge, because they could revive deleted
//! keys (PROTOCOL.md §6.5.2).
//!
//! - A purge *names* each node that has confirmed it or given receipts for it, with the turn from
//!   which that node's messages reflect the deletes.
//! - A turn begins with the sender's epoch, so turns keep rising across a restart (§6.5.7).
//! - A ticket is valid only in the run that has issued it.
//! - Either its turn or its ticket can admit a message.
//!
//! The [glossary](crate::glossary) defines the other terms.

use std::collections::BTreeMap;

use chinwag::NodeId;

use crate::model::limits::ROSTER_MAX;
use crate::replica::wire::{Freshness, ReadTurn};

/// The lowest turn (message sequence number) that is accepted from each node after a purge. It is
/// not saved, because a restart closes all connections on which an old message could arrive.
#[derive(Debug)]
pub(crate) struct Gate {
    /// The requirement for each node that a purge has named.
    required: BTreeMap<NodeId, Required>,
    /// The number of the latest purge. Each purge adds one.
    purges: u64,
}

/// The two proofs of which a node's messages need one.
#[derive(Debug, Default)]
struct Required {
    /// The lowest accepted turn.
    turn: ReadTurn,
    /// The number of the latest purge that named the node, which a ticket must reach.
    purge: u64,
}

/// The most nodes that the gate tracks. A full roster fits twice, which leaves room for the nodes
/// that earlier purges have named.
const NODES_MAX: usize = 2 * ROSTER_MAX;

impl Gate {
    /// Creates a gate that admits every message, with its purge counter at `purges`.
    pub(crate) const fn new(purges: u64) -> Self {
        Self { required: BTreeMap::new(), purges }
    }

    /// Returns whether a message of `sender` was composed after every purge that named `sender`.
    /// `epoch` is that of the local node.
    pub(crate) fn admits(&self, sender: NodeId, freshness: &Freshness, epoch: u64) -> bool {
        let Some(required) = self.required.get(&sender) else { return true };
        if freshness.turn >= required.turn {
            return true;
        }

        // A ticket overrides the turn, so a turn that a third node invents costs only one retry. A
        // ticket above the count of purges was never issued.
        let ticket = freshness.ticket;
        ticket.epoch == epoch && (required.purge..=self.purges).contains(&ticket.purges)
    }

    /// Returns the number of the last purge.
    pub(crate) const fn purges(&self) -> u64 {
        self.purges
    }

    /// Records a purge: from now on, each node's messages need at least its turn in `turns`, or a
    /// ticket from after this purge.
    ///
    /// If the table could overflow, first drops the nodes that are not live. If that is not enough,
    /// returns `false` without recording the purge, and the caller must keep the tombstones.
    pub(crate) fn require(
        &mut self,
        turns: Vec<(NodeId, ReadTurn)>,
        is_live: impl Fn(NodeId) -> bool,
    ) -> bool {
        // The sum is an upper bound, because `turns` can name nodes that the table has. A dropped
        // node's turns are not checked until a purge names it again. Its requests are refused while
        // it is not live, unless it is a leaver (PROTOCOL.md §6.6.1), but no longer once it
        // returns.
        if self.required.len() + turns.len() > NODES_MAX {
            self.required.retain(|node, _| is_live(*node));
        }
        if self.required.len() + turns.len() > NODES_MAX {
            return false;
        }

        self.purges += 1;
        for (node, turn) in turns {
            let required = self.required.entry(node).or_default();
            required.turn = turn.max(required.turn);
            required.purge = self.purges;
        }
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::replica::wire::Ticket;

    fn freshness(count: u64, ticket: Ticket) -> Freshness {
        Freshness { turn: ReadTurn { epoch: 1, count }, cleansed: 0, ticket }
    }

    /// PROTOCOL.md §6.5.2.
    #[test]
    fn a_ticket_is_as_good_as_a_turn() {
        let node = NodeId::new(1);
        let other = NodeId::new(2);
        let none = Ticket::default();
        let ticket = |purges| Ticket { epoch: 9, purges };
        let mut gate = Gate::new(0);
        assert!(gate.admits(node, &freshness(0, none), 9), "nothing was purged");
        let last = ReadTurn { epoch: u64::MAX, count: u64::MAX };
        assert!(gate.require(vec![(node, last)], |_| true));
        assert!(!gate.admits(node, &freshness(u64::MAX, none), 9));
        assert!(gate.admits(other, &freshness(0, none), 9), "another node");
        assert!(gate.admits(node, &freshness(1, ticket(1)), 9));
        assert!(!gate.admits(node, &freshness(1, ticket(0)), 9), "given before the purge");
        assert!(!gate.admits(node, &freshness(1, ticket(2)), 9), "never given");
        assert!(!gate.admits(node, &freshness(1, ticket(1)), 8), "given by another run");
        assert!(gate.require(vec![(node, ReadTurn { epoch: 1, count: 5 })], |_| true));
        assert!(!gate.admits(node, &freshness(9, ticket(1)), 9), "a purge has come since");
        assert!(gate.admits(node, &freshness(1, ticket(2)), 9));
    }

    #[test]
    fn turns_are_so_many() {
        let mut gate = Gate::new(0);
        let turns = |from: u64| {
            let of = |id| (NodeId::new(id), ReadTurn::default());
            (from..from + ROSTER_MAX as u64).map(of).collect::<Vec<_>>()
        };
        assert!(gate.require(turns(0), |_| true) && gate.require(turns(10_000), |_| true));
        assert!(!gate.require(turns(20_000), |_| true), "all are live");
        assert!(gate.require(turns(20_000), |node| node.get() < 20_000 / 2));
    }
}
