//! The record that a joining replica had the `LocalQuorum` writes of its data centre when it asked
//! for its seat (PROTOCOL.md §6.8.5).

use chinwag::Bytes;

use super::census::Census;

/// The name of the mark. It lists the local voters of that time: for each its id and the id of its
/// storage, as little-endian `u64`s.
pub(crate) const MARK: &str = "v1.vetted";

const SEAT_LEN: usize = 16;

impl Census<'_> {
    /// Returns the mark to save before the replica asks for a seat, unless it needs none.
    pub(crate) fn vetting_mark(&self) -> Option<Bytes> {
        self.has_remote_voters().then(|| self.other_local_seats().concat().into())
    }

    /// Returns whether each local majority with this seated replica has every `LocalQuorum` write,
    /// even if the replica compares itself with no further voter. `mark` is empty if there is none.
    pub(crate) fn is_vetted(&self, mark: &[u8]) -> bool {
        // The writes are then `Quorum` writes, which each change of the roster passes on.
        if !self.has_remote_voters() {
            return true;
        }
        let seats = self.other_local_seats();
        // Such a majority then has more than half of the others.
        if seats.len() % 2 == 1 {
            return true;
        }
        // It has half of them, which is enough for the writes since the mark if no holder is gone.
        !mark.is_empty() && mark.chunks(SEAT_LEN).all(|seat| seats.iter().any(|it| it == seat))
    }

    fn has_remote_voters(&self) -> bool {
        self.roster().voters_in(self.data_center).count() < self.roster().voters().len()
    }

    fn other_local_seats(&self) -> Vec<Vec<u8>> {
        let roster = self.roster();
        let others = roster.voters_in(self.data_center).filter(|id| *id != self.state.me);
        let numbers = others.map(|id| [id.get(), roster.voters()[&id].storage.0]);
        numbers.map(|it| it.map(u64::to_le_bytes).concat()).collect()
    }
}
