//! The steps by which an operator can end the wait of a replica that is not ready.
//!
//! The [glossary](crate::glossary) defines the terms.

use super::census::Census;
use super::is_majority;

impl Census<'_> {
    /// Returns the remedy for each lack of replicas that keeps the local one from getting ready.
    /// There is none if enough replicas are live, and only have to catch up.
    pub(crate) fn remedies(&self) -> Vec<&'static str> {
        let mut remedies = Vec::new();

        if self.lacks_absent_voters() {
            remedies.push(
                "start the absent voters, or remove those that are gone for good with \
                 `Store::forget` or `chinwag store forget`",
            );
        }
        if !is_majority(self.peers.len() + 1, self.config.counted_min()) {
            remedies.push("too few replicas are live: start more, or lower `replicas_at_least`");
        }
        remedies
    }

    /// Returns whether voters are absent, and the others cannot change the roster without them.
    fn lacks_absent_voters(&self) -> bool {
        !self.missing().is_empty() && !self.may_change()
    }
}
