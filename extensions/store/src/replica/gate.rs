//! [`Gate`]: refuses messages that were composed before a purge, because they could revive deleted
//! keys (PROTOCOL.md §6.5.2).

use std::collections::BTreeMap;

use chinwag::NodeId;

use crate::model::limits::ROSTER_MAX;
use crate::replica::wire::{Freshness, ReadTurn, Ticket};

/// The lowest turn (message sequence number) that is accepted from each node after a purge. It is
/// not saved, because a restart closes all connections on which an old message could arrive.
#[derive(Debug)]
pub(crate) struct Gate {
    /// For each node, the lowest accepted turn, and the number of the latest purge that named it.
    first: BTreeMap<NodeId, (ReadTurn, u64)>,
    /// The number of the latest purge. Each purge adds one.
    purges: u64,
}

impl Gate {
    /// Creates a gate that admits every message, with its purge counter at `purges`.
    pub(crate) const fn new(purges: u64) -> Self {
        Self { first: BTreeMap::new(), purges }
    }

    /// Returns whether a message of `from` was composed after every purge that named `from`. Either
    /// its turn (sequence number) is high enough, or its ticket (an echo of the purge counter) was
    /// issued under the local `epoch` after those purges. So a turn that a third node invents costs
    /// only one retry.
    pub(crate) fn admits(&self, from: NodeId, origin: &Freshness, epoch: u64) -> bool {
        let Some((first, purge)) = self.first.get(&from) else { return true };
        let Ticket { epoch: of, purges } = origin.ticket;
        origin.turn >= *first || of == epoch && (*purge..=self.purges).contains(&purges)
    }

    /// Returns the number of the last purge.
    pub(crate) const fn purges(&self) -> u64 {
        self.purges
    }

    /// Records a purge: from now on, each node's messages need at least its turn in `turns`.
    /// Returns `false` and records nothing if the table would overflow even without the nodes that
    /// are not live.
    pub(crate) fn require(
        &mut self,
        turns: Vec<(NodeId, ReadTurn)>,
        is_live: impl Fn(NodeId) -> bool,
    ) -> bool {
        if self.first.len() + turns.len() > 2 * ROSTER_MAX {
            self.first.retain(|node, _| is_live(*node));
        }
        if self.first.len() + turns.len() > 2 * ROSTER_MAX {
            return false;
        }
        self.purges += 1;
        for (node, turn) in turns {
            let (first, purge) = self.first.entry(node).or_default();
            (*first, *purge) = (turn.max(*first), self.purges);
        }
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn origin(count: u64, ticket: Ticket) -> Freshness {
        Freshness { turn: ReadTurn { epoch: 1, count }, cleansed: 0, ticket }
    }

    /// PROTOCOL.md §6.5.2.
    #[test]
    fn a_ticket_is_as_good_as_a_turn() {
        let (node, other) = (NodeId::new(1), NodeId::new(2));
        let none = Ticket::default();
        let ticket = |purges| Ticket { epoch: 9, purges };
        let mut gate = Gate::new(0);
        assert!(gate.admits(node, &origin(0, none), 9), "nothing was purged");
        let last = ReadTurn { epoch: u64::MAX, count: u64::MAX };
        assert!(gate.require(vec![(node, last)], |_| true));
        assert!(!gate.admits(node, &origin(u64::MAX, none), 9));
        assert!(gate.admits(other, &origin(0, none), 9), "another node");
        assert!(gate.admits(node, &origin(1, ticket(1)), 9));
        assert!(!gate.admits(node, &origin(1, ticket(0)), 9), "given before the purge");
        assert!(!gate.admits(node, &origin(1, ticket(2)), 9), "never given");
        assert!(!gate.admits(node, &origin(1, ticket(1)), 8), "given by another run");
        assert!(gate.require(vec![(node, ReadTurn { epoch: 1, count: 5 })], |_| true));
        assert!(!gate.admits(node, &origin(9, ticket(1)), 9), "a purge has come since");
        assert!(gate.admits(node, &origin(1, ticket(2)), 9));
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
