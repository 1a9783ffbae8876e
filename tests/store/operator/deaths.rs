//! Replicas that die without a hand-over, and that the operator does not forget.

use std::collections::BTreeMap;

use chinwag_sim::secs;

use super::{HOSTS, LONG, Operator};
use crate::deployment::End;

/// The number of deaths in a row. If each one delayed all purges by `forget_after`, tombstones
/// would exceed their allowed age.
pub(super) const DEATHS: usize = 4;

impl Operator {
    /// Replaces hosts so fast that a hand-over is always pending, and checks the age of tombstones.
    pub(super) async fn lose_hosts_repeatedly(&self) {
        let (world, mut first_seen) = (&self.deployment.world, BTreeMap::new());
        let age_max = 2 * LONG + self.detection_lag();
        for _ in 0..DEATHS {
            let has_spare = |host: &u32| {
                (self.unused.get()..HOSTS).any(|it| (self.site)(it) == (self.site)(*host))
            };
            let Some(host) = self.some(self.count()).into_iter().find(has_spare) else { return };
            self.replace_host(host).await;
            if !self.are_ready().await {
                return;
            }
            for _ in 0..self.draw(&[2, 5, 5]) {
                world.run_for(secs(5)).await;
                for version in
                    self.replicas.borrow().iter().flat_map(|it| self.deployment.tombstones(*it))
                {
                    if world.now() > *first_seen.entry(version).or_insert(world.now()) + age_max {
                        self.fail(&format!("a tombstone stays: {version}"));
                    }
                }
            }
        }
    }

    /// Kills a new replica at some step of its join, and starts it when the voters may have purged.
    pub(super) async fn interrupt_join(&self) {
        let (host, world) = (self.unused.get(), &self.deployment.world);
        self.site_users.note_disorder();
        self.add(1).await;
        self.deployment.within(secs(5), || self.deployment.running(host).is_some()).await;
        self.pause(&[u64::from(world.choose(self.draw(&[60, 200, 1_000])))]).await;
        self.stop(&[host], End::Crash).await;
        self.pause(&[20_000]).await;
        self.start(&[host]).await;
    }
}
