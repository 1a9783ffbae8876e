//! The advice that an unready replica appends to its reason for waiting: the steps by which an
//! operator can end the wait. It only describes the state, and decides nothing.
//!
//! The [glossary](crate::glossary) defines the terms.

use super::replica_set::ReplicaSet;

impl ReplicaSet<'_> {
    /// Returns the remedy for each lack of replicas that keeps the local one from getting ready.
    /// There is none if enough replicas are live, and only have to catch up.
    pub(crate) fn remedies(&self) -> Vec<&'static str> {
        let mut remedies = Vec::new();

        // Voters are absent, and the others cannot change the roster without them.
        if !self.missing().is_empty() && !self.may_change() {
            remedies.push(
                "start the absent voters, or remove those that are gone for good with \
                 `Store::forget` or `chinwag store forget`",
            );
        }

        let live = self.peers.len() + 1;
        // Without a known store, the replica may be an emptied one that has yet to reach the
        // others. So it is not advised to lower the count, which could found a second store.
        if !self.roster().exists() && !self.has_met_store() && live < self.founders_min() {
            remedies.push(
                "it has found no store, and a new one needs all of `replicas_at_least`: start the \
                 other replicas, or let it reach them",
            );
        } else if live < self.founders_min() {
            remedies.push("too few replicas are live: start more, or lower `replicas_at_least`");
        }
        remedies
    }
}
