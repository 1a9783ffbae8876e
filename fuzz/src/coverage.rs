//! Counters of the protocol states that a run has reached, for libFuzzer's extra counters.
//!
//! Code coverage cannot see that an ack came from a member that was held dead. These counters
//! record each message kind by the state of its sender, and each transition between states.

/// The state of a member in a node's view.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Doubt {
    /// The node has no record of the member.
    #[default]
    Unknown,
    /// The member answers.
    Alive,
    /// A probe of the member has failed.
    Suspect,
    /// The suspicion of the member ran out.
    Dead,
    /// The member announced that it leaves.
    Left,
}

/// The number of variants of `Doubt`.
const DOUBTS: usize = 5;
/// The number of message kinds with a counter, including the one for all others (`docs/protocol.md`
/// §2.4).
const KINDS: usize = 13;
/// The kind under which messages without a counter of their own are counted.
pub const UNKNOWN_KIND: u8 = 0;
/// The number of counters: one for each state and message kind, and one for each pair of states.
pub const CELLS: usize = DOUBTS * KINDS + DOUBTS * DOUBTS;

/// How often each cell was reached, up to 255.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Reached([u8; CELLS]);

impl Default for Reached {
    fn default() -> Self {
        Self([0; CELLS])
    }
}

impl Reached {
    /// Counts a message of `kind` from a member in `state`.
    pub fn meet(&mut self, state: Doubt, kind: u8) {
        let kind = usize::from(kind);
        self.count(
            state as usize * KINDS + if kind < KINDS { kind } else { usize::from(UNKNOWN_KIND) },
        );
    }

    /// Counts a change of a member's state.
    pub fn turn(&mut self, from: Doubt, to: Doubt) {
        self.count(DOUBTS * KINDS + from as usize * DOUBTS + to as usize);
    }

    fn count(&mut self, cell: usize) {
        self.0[cell] = self.0[cell].saturating_add(1);
    }

    /// Returns all counters.
    pub const fn cells(&self) -> &[u8; CELLS] {
        &self.0
    }

    /// Returns the number of counters above zero.
    pub fn len(&self) -> usize {
        self.0.iter().filter(|&&count| count > 0).count()
    }

    /// Whether nothing was reached.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_pair_has_a_cell_of_its_own() {
        let states = [Doubt::Unknown, Doubt::Alive, Doubt::Suspect, Doubt::Dead, Doubt::Left];
        let mut reached = Reached::default();
        for state in states {
            (0..13).for_each(|kind| reached.meet(state, kind));
            states.iter().for_each(|&next| reached.turn(state, next));
        }
        assert!(reached.len() == CELLS && reached.cells().iter().all(|&count| count == 1));
        reached.meet(Doubt::Left, 200);
        assert_eq!(reached.cells()[4 * KINDS], 2, "an unknown kind");
    }
}
