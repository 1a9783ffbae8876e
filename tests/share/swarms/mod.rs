//! The oracles of the registry and the topics, while every process uses them and things go wrong.
//!
//! `fuzz/planted/run sharing` shows that they detect defects.

mod registry;
mod topics;

use chinwag_sim::fault::Quality;
use chinwag_sim::{millis, secs};
use futures_lite::future::zip;

use super::cluster::Cluster;

const HOSTS: u32 = 4;

/// What goes wrong in a run.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Trouble {
    /// Only the key changes, twice.
    Keys,
    /// A rolling restart, during a change of the key.
    Restarts,
    /// Connections break, while members stay.
    Resets,
    /// A swarm of faults, and the troubles of `Restarts`.
    Swarm,
    /// A swarm of rare faults.
    Odd,
}

impl Trouble {
    fn of_seed(seed: u64) -> Self {
        let all = [Self::Keys, Self::Restarts, Self::Resets, Self::Swarm, Self::Swarm, Self::Odd];
        all[usize::try_from(seed % 6).expect("it is small")]
    }

    /// Returns when the trouble is over, and the cluster has had time to settle.
    async fn strike(self, cluster: &Cluster) {
        let world = &cluster.world;
        let pause = millis([0, 2, 400][world.choose(3) as usize]);
        match self {
            Self::Keys => {
                cluster.rotate_key(pause).await;
                cluster.rotate_key(pause).await;
                // Longer than a connection with a removed key can last.
                return world.run_for(secs(35)).await;
            }
            Self::Restarts => _ = zip(cluster.restart_all(), cluster.rotate_key(pause)).await,
            Self::Resets => {
                let quality = Quality { reset: 30_000, ..Quality::default() };
                world.now_goes_wrong().links(quality);
                world.run_for(secs(10)).await;
            }
            Self::Swarm => {
                world.swarm(secs(25));
                let work = zip(cluster.restart_all(), cluster.rotate_key(pause));
                zip(work, world.run_for(secs(25))).await;
            }
            Self::Odd => {
                world.odd_swarm(secs(25));
                world.run_for(secs(25)).await;
            }
        }
        world.calm().converges_within(secs(300)).await;
    }
}

/// Seconds after the last write in which every broken stream is noticed and reopened.
const SETTLES_WITHIN: u64 = 40;
