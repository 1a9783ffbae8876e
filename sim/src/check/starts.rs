//! A story's wait for the starts of its hosts, which faults can delay or prevent.

use std::time::Duration;

use super::world::{CHECK_INTERVAL, World, millis, secs};
use crate::base::host::HostId;
use crate::node::Obstacle;

/// The longest wait for a start that no fault hinders.
pub(super) const STARTS_WITHIN: Duration = secs(300);

impl World {
    /// Waits until each of the first `count` hosts `has_started`, or cannot before the story acts.
    pub(super) async fn wait_for_first_starts(
        &self,
        count: usize,
        has_started: impl Fn(HostId) -> bool,
    ) {
        for host in HostId::all(count) {
            let is_done = || has_started(host) || self.obstacle(host) == Some(Obstacle::Stopped);
            self.wait_for_start(host, is_done).await;
            if !is_done() {
                // An endless fault is active, so do not wait as long again for each other host.
                return;
            }
        }
    }

    /// Waits until the start of `host` `is_done`. After [`STARTS_WITHIN`] without a temporary
    /// obstacle, it returns if there is another obstacle, and otherwise fails the test.
    pub(super) async fn wait_for_start(&self, host: HostId, is_done: impl Fn() -> bool) {
        let began = self.now();
        let mut deadline = began + STARTS_WITHIN;

        while !is_done() {
            let now = self.now();
            match self.obstacle(host) {
                Some(Obstacle::Temporary) => deadline = now + STARTS_WITHIN,
                _ if now < deadline => {}
                Some(Obstacle::Stopped | Obstacle::Endless) => return,
                None => self.orders(|orders| orders.stuck_start = Some(host)),
            }

            // The checks become rarer as the wait grows, so that a long wait takes few steps.
            self.run_for(millis(1) + (now - began) / 32).await;
        }
    }

    /// Waits like [`World::wait_for_first_starts`], but for `boot`, which may take a minute.
    pub(super) async fn wait_for_boots(&self, count: usize, has_booted: impl Fn(HostId) -> bool) {
        let is_done = |host| has_booted(host) || self.obstacle(host) == Some(Obstacle::Stopped);
        let mut deadline = self.now() + secs(60);

        while let Some(host) = HostId::all(count).find(|&host| !is_done(host)) {
            match self.obstacle(host) {
                Some(Obstacle::Temporary) => deadline = self.now() + secs(60),
                _ if self.now() < deadline => {}
                Some(Obstacle::Stopped | Obstacle::Endless) => return,
                None => panic!("`boot` is not done on host {host} after a minute"),
            }
            self.run_for(CHECK_INTERVAL).await;
        }
    }

    /// Returns the obstacle that the simulator's loop has found at the previous call for `host`,
    /// and asks it to look again.
    pub(super) fn obstacle(&self, host: HostId) -> Option<Obstacle> {
        self.orders(|orders| {
            orders.awaited_starts.push(host);
            orders.obstacles.get(&host).copied().flatten()
        })
    }
}
