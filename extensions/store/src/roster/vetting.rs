//! The record that a joining replica had the `LocalQuorum` writes of its data centre when it asked
//! for its seat (PROTOCOL.md §6.8.5).
//!
//! *Local* voters are those of the replica's data centre, and a `LocalQuorum` write is held by a
//! majority of them.
//!
//! A seated replica normally compares itself with the local voters again before it votes. If it
//! cannot, because they are sick, it may still vote if it is vetted: every local majority that
//! includes it must have each such write all the same. The saved mark can prove that.
//!
//! The [glossary](crate::glossary) defines the other terms.

use chinwag::Bytes;

use super::census::Census;

/// The name of the mark. It lists the local voters of that time: for each its id and the id of its
/// storage, as little-endian `u64`s.
pub(crate) const MARK: &str = "v1.vetted";

/// The length of one voter in the mark, in bytes.
const SEAT_LEN: usize = 16;

impl Census<'_> {
    /// Returns the mark to save before the replica asks for a seat, unless it needs none.
    pub(crate) fn vetting_mark(&self) -> Option<Bytes> {
        if !self.has_remote_voters() {
            return None;
        }
        Some(self.other_local_seats().concat().into())
    }

    /// Returns whether each local majority with this seated replica has every `LocalQuorum` write,
    /// even if the replica compares itself with no further voter. `mark` is empty if there is none.
    pub(crate) fn is_vetted(&self, mark: &[u8]) -> bool {
        // With one data centre, the writes are `Quorum` writes, which each roster change passes on.
        if !self.has_remote_voters() {
            return true;
        }

        // With an odd number of others, each majority with this replica has more than half of them,
        // and so includes a holder of each write.
        let seats = self.other_local_seats();
        if seats.len() % 2 == 1 {
            return true;
        }

        // Otherwise it has just half of them. That is enough for the writes since the mark, if none
        // of their holders has lost its seat. This replica has the earlier writes itself.
        let mut marked_seats = mark.chunks(SEAT_LEN);
        !mark.is_empty() && marked_seats.all(|marked| seats.iter().any(|seat| seat == marked))
    }

    /// Returns whether any voter is not known to be in the local data centre.
    fn has_remote_voters(&self) -> bool {
        self.roster().voters_in(self.data_center).count() < self.roster().size()
    }

    /// Returns the seats of the other local voters, each encoded as in the mark.
    fn other_local_seats(&self) -> Vec<Vec<u8>> {
        let mut seats = Vec::new();
        for id in self.other_local_voters() {
            let storage = self.roster().voters()[&id].storage;
            seats.push([id.get().to_le_bytes(), storage.0.to_le_bytes()].concat());
        }
        seats
    }
}
