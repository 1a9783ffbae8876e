//! Decides whether a newly added replica may vote although it cannot reach all the voters that it
//! should copy from (PROTOCOL.md §6.8.5).
//!
//! *Local* voters are those of the replica's data centre, and a majority of them holds each
//! `LocalQuorum` write. A joining replica compares its documents with theirs before it asks to be
//! added, and again before it votes. A voter that is *sick*, so that all exchanges with it fail,
//! would keep the replica waiting in the roster, where it raises the quorum.
//!
//! Skipping that voter is not always safe. A, B and C are the local voters, and D has compared
//! itself with them. A and B then store `k`, and D is added. A loses its disk and is removed, and B
//! gets sick. If D voted now, C and D would be a local majority that lacks `k`.
//!
//! The invariant is that every local majority includes a holder of each `LocalQuorum` write. A
//! replica is *vetted* if that is sure without a further comparison, and only then may it skip sick
//! voters. To show it, the replica saves the local voters in a mark (a metadata record) before it
//! asks to be added. In the history above, the mark lists A, which is no voter any more, so D waits
//! for B.
//!
//! The [glossary](crate::glossary) defines the other terms.

use chinwag::Bytes;

use super::replica_set::ReplicaSet;

/// The name of the mark. It lists the local voters of that time: for each its id and the id of its
/// storage, as little-endian `u64`s.
pub(crate) const MARK: &str = "v1.vetted";

/// The length of one voter in the mark, in bytes.
const VOTER_LEN: usize = 16;

impl ReplicaSet<'_> {
    /// Returns the mark to save before the replica asks to be added, unless it needs none.
    pub(crate) fn vetting_mark(&self) -> Option<Bytes> {
        // With one data centre, `is_vetted` holds without a mark.
        if !self.has_remote_voters() {
            return None;
        }
        Some(self.encoded_local_voters().concat().into())
    }

    /// Returns whether each local majority with this newly added replica has every `LocalQuorum`
    /// write, even if the replica compares itself with no further voter. `mark` is empty if there
    /// is none.
    pub(crate) fn is_vetted(&self, mark: &[u8]) -> bool {
        // With one data centre, the writes are `Quorum` writes, which each roster change passes on.
        if !self.has_remote_voters() {
            return true;
        }

        // If the number of other local voters is odd, each local majority with this replica has
        // more than half of them, and so includes a holder of each write.
        let voters = self.encoded_local_voters();
        if voters.len() % 2 == 1 {
            return true;
        }

        // If that number is even, such a majority may have just half of them. That is enough for
        // the writes since the mark, if none of their holders has been removed. This replica has
        // the earlier writes itself.
        let mut marked_voters = mark.chunks(VOTER_LEN);
        !mark.is_empty() && marked_voters.all(|marked| voters.iter().any(|voter| voter == marked))
    }

    /// Returns whether any voter is not known to be in the local data centre.
    fn has_remote_voters(&self) -> bool {
        self.roster().voters_in(self.data_center).count() < self.roster().size()
    }

    /// Returns the other local voters, each encoded as in the mark.
    fn encoded_local_voters(&self) -> Vec<Vec<u8>> {
        let mut voters = Vec::new();
        for id in self.other_local_voters() {
            let storage = self.roster().voters()[&id].storage;
            voters.push([id.get().to_le_bytes(), storage.0.to_le_bytes()].concat());
        }
        voters
    }
}
