//! The oracles of the registry and the topics. Every process uses them while faults are injected.
//!
//! `tests/planted/run share` shows that they detect defects.

mod causes;
mod registry;
mod topics;

use std::time::Duration;

use chinwag::Node;
use chinwag_share::{RegistryExtension, TopicsExtension};
use chinwag_sim::fault::{Fault, Quality};
use chinwag_sim::{World, millis, secs};
use chinwag_tests::cases::{Case, in_turn};
use chinwag_tests::{chaos, clocks};
use futures_lite::future::zip;

use super::cluster::{Cluster, Process};
use super::drains::in_drain;

const HOSTS: u32 = 4;

/// The faults and changes that one seed injects.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Trouble {
    /// Two key rotations, and no fault.
    Keys,
    /// A rolling restart, during a change of the key.
    Restarts,
    /// Connection resets, while all nodes keep running.
    Resets,
    /// A random mix of faults, during a rolling restart and a key rotation.
    Swarm,
    /// A random mix of rare faults.
    Odd,
    /// Partitions, inside which processes are killed or leave, and start again.
    Splits,
    /// Pauses that are longer than the default `stall_timeout`.
    Pauses,
    /// Links to one node with less bandwidth than the publishers need.
    ThinLinks,
    /// Nodes join while others drain, at times over thin links or with resets.
    Drains,
}

impl Trouble {
    fn cases() -> Vec<Case<Self>> {
        use Trouble::*;
        let all = [Keys, Restarts, Resets, Splits, Swarm, Odd, Pauses, ThinLinks, Swarm, Drains];
        in_turn("trouble", all)
    }

    /// Returns whether the faults can move wall clocks further apart than `drift_max`.
    fn may_exceed_drift_max(self) -> bool {
        matches!(self, Self::Swarm | Self::Odd)
    }

    /// Injects the trouble. Returns when it is over and the cluster has had time to settle.
    async fn strike(self, cluster: &Cluster) {
        let world = &cluster.world;
        let pause = millis([0, 2, 400][world.choose(3) as usize]);
        if !self.may_exceed_drift_max() {
            clocks::skew(world, HOSTS);
        }
        match self {
            Self::Keys => {
                cluster.rotate_key(pause).await;
                cluster.rotate_key(pause).await;
                // Wait until every connection that uses a removed key has closed.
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
            Self::Splits => {
                let side = 1 + world.choose(HOSTS - 1);
                world.now_goes_wrong().lasting(secs(40)).partition(0..side, side..HOSTS);
                for _ in 0..3 {
                    world.run_for(millis(u64::from(3_000 + world.choose(10_000)))).await;
                    let (host, away) = (world.choose(HOSTS), secs(1 + u64::from(world.choose(2))));
                    let at = world.now_goes_wrong().lasting(away);
                    if world.choose(2) == 0 { at.kill(host) } else { at.leave(host) }
                }
                world.run_for(secs(5)).await;
            }
            Self::Pauses => {
                for _ in 0..5 {
                    let time = millis(u64::from(1_100 + world.choose(2_000)));
                    world.now_goes_wrong().lasting(time).pause(world.choose(HOSTS));
                    world.run_for(secs(4)).await;
                }
            }
            Self::ThinLinks => {
                world.now_goes_wrong().fault(thin_links(world));
                world.run_for(secs(30)).await;
            }
            Self::Drains => {
                world.start(join_during_drain(world).await).await;
                world.run_for(secs(2)).await;
                // This node is not restarted, because a gap from its next run would hide a loss.
                join_during_drain(world).await;
            }
        }
        world.calm().converges_within(secs(300)).await;
    }
}

/// Runs `program` in each process under chaos for `time`, and returns when that is over.
async fn run_under_chaos(
    world: &World,
    time: Duration,
    program: impl Fn(&Process) + Clone + Send + Sync + 'static,
) {
    async fn part(node: Node, program: impl Fn(&Process)) -> chaos::Failure {
        let registry = node.add_extension(RegistryExtension::new()).await?;
        let settings = TopicsExtension::new().lag_len_max(256 << 10).queue_len_max(256 << 10);
        let topics = node.add_extension(settings).await?;
        program(&Process { node: node.downgrade(), registry, topics });
        std::future::pending().await
    }
    chaos::run(world, HOSTS, time, move |node| part(node, program.clone())).await;
}

fn thin_links(world: &World) -> Fault {
    let quality = Quality { bandwidth: Some(5_000 << world.choose(3)), ..Quality::default() };
    Fault::Link { from: (0..HOSTS).collect(), to: vec![world.choose(HOSTS)], quality }
}

/// Makes a node leave, and returns its host. Another node starts before, during or after the drain.
async fn join_during_drain(world: &World) -> u32 {
    let any_time = |millis_max| world.run_for(millis(world.choose(millis_max).into()));
    let leaver = world.choose(HOSTS);
    let joiner = (leaver + 1 + world.choose(HOSTS - 1)) % HOSTS;
    world.shut_down(joiner).await;
    let meanwhile = world.now_goes_wrong().lasting(secs(20));
    match world.choose(3) {
        0 => meanwhile.fault(thin_links(world)),
        1 => meanwhile.links(Quality { reset: 10_000, ..Quality::default() }),
        _ => {}
    }
    let join = async {
        world.run_for(secs(4)).await;
        any_time(8_000).await;
        world.start(joiner).await;
    };
    zip(in_drain(world, leaver, async { any_time(15_000).await }), join).await;
    world.shut_down(leaver).await;
    any_time(5_000).await;
    leaver
}

/// Seconds after the last write in which every broken stream is noticed and reopened.
const SETTLES_WITHIN: u64 = 40;
