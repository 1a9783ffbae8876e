//! [`World::tolerate`]: the rules that a story breaks on purpose.

use super::world::World;
use crate::checker::finding::Finding;

impl World {
    /// Declares that the story causes `finding` on purpose, so that it does not fail the test. All
    /// other findings still do. Call it once for each finding.
    ///
    /// ```
    /// # use front_door as chinwag;
    /// use chinwag::service;
    /// use chinwag::sim::{Finding, check};
    ///
    /// struct Account;
    ///
    /// #[service(name = "account")]
    /// impl Account {
    ///     #[method(name = "withdraw")]
    ///     async fn withdraw(&self) {
    ///         panic!("overdrawn");
    ///     }
    /// }
    ///
    /// check(0..1, |world| async move {
    ///     world.tolerate(Finding::Panic);
    ///     let nodes = world.cluster(2, |node| node.add_service(Account)).await;
    ///     assert!(AccountClient(nodes[0].client(2)).withdraw().await.is_err());
    /// });
    /// ```
    ///
    /// # Panics
    /// After [`World::processes`], or another call that starts the hosts.
    #[track_caller]
    pub fn tolerate(&self, finding: Finding) {
        assert!(
            !self.has_cluster(),
            "`world.tolerate(Finding::{finding:?})` comes before the hosts start"
        );
        self.orders(|orders| orders.tolerated.insert(finding));
    }

    pub(super) fn tolerates(&self, finding: Finding) -> bool {
        self.orders(|orders| orders.tolerated.contains(&finding))
    }
}
