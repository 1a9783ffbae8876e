//! The record that a joining replica had the `LocalQuorum` writes of its data centre when it asked
//! to be added to the roster (PROTOCOL.md §6.8.5).
//!
//! *Local* voters are those of the replica's data centre, and a `LocalQuorum` write is held by a
//! majority of them.
//!
//! Once added, a replica normally compares itself with the local voters again before it votes. If
//! it cannot, because they are sick, it may still vote if it is *vetted*: every local majority that
//! includes it must have each such write all the same. The saved mark can prove that.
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

        // With an odd number of others, each majority with this replica has more than half of them,
        // and so includes a holder of each write.
        let voters = self.encoded_local_voters();
        if voters.len() % 2 == 1 {
            return true;
        }

        // Otherwise it has just half of them. That is enough for the writes since the mark, if none
        // of their holders has been removed. This replica has the earlier writes itself.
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
