//! The oracle `detection`: once a small cluster is calm, any number of its nodes die, and every
//! survivor must know of every death in time.
//!
//! | deaths | time allowed | with the preset `lan` |
//! |---|---|---|
//! | processes that are killed together | 2 × `probe_interval` | 2 s |
//! | other deaths that happen together | `pause_forgiven` + 3 × `probe_interval` | 11 s |
//! | deaths up to a second apart, from the last | `pause_forgiven` + 7 × `probe_interval` | 15 s |
//!
//! The kill of a whole data centre of three or more gets the time of silence, because no other one
//! watches its connections (`docs/protocol.md` §4.15.1). Silence gets the longest time while wall
//! clocks are so far apart that nodes reject each other's timestamps. A member may then go without
//! a probe for some turns (§4.3).

use std::collections::BTreeMap;
use std::time::Duration;

use chinwag_core::clock::DRIFT_MAX_DEFAULT;
use chinwag_core::membership::{Config, Planes};
use chinwag_core::rng::Rng;
use chinwag_core::time::nanos;
use chinwag_sim::__internals::base::host::HostId;
use chinwag_sim::__internals::base::time::SimTime;
use chinwag_sim::__internals::checker::agreement::HostView;
use chinwag_sim::__internals::checker::views::id;
use chinwag_sim::__internals::checker::{Check, Oracle, Violation};
use chinwag_sim::__internals::fault::{Plan, Timed};
use chinwag_sim::fault::Fault;

use crate::checker::calm::Simulation;
use crate::protocol::World;

/// The size of the largest cluster for which the detection times are promised.
const NODES_MAX: usize = 17;
/// The least size of a data centre whose connections are watched only by its own members.
const CENTER_MIN: usize = 3;
/// The longest time between two deaths that do not happen together.
const GAP_MAX: Duration = Duration::from_secs(1);
/// The number of probes in which the estimate of the round trip forgets the delays of past faults.
const SETTLES_IN_PROBES: u32 = 60;
/// The interval between two looks at the survivors' views.
const CHECK_INTERVAL: Duration = Duration::from_millis(50);

/// How a node dies.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum End {
    /// The process ends, and its host refuses connections.
    Killed,
    /// The host vanishes.
    Silent,
}

/// The death of one node in an outage.
#[derive(Clone, Copy, Debug)]
struct Loss {
    node: HostId,
    end: End,
    /// The time since the previous death.
    gap: Duration,
}

/// Returns whether the detection times in the module's table apply to `config` after `plan`. They
/// require roll calls, suspicions that need at most one confirmation to reach their shortest
/// timeout, and no fault that still disturbs healthy nodes.
pub(super) fn is_promised(config: &Config, plan: &Plan) -> bool {
    let calls_roll = config.indirect_probes > 0;
    calls_roll && config.confirmations <= 1 && plan.faults.iter().all(leaves_calm)
}

/// Returns whether the healthy nodes are undisturbed by `timed` once the plan is over.
fn leaves_calm(timed: &Timed) -> bool {
    let fault = &timed.fault;
    let ends_node = matches!(fault, Fault::Crash { .. } | Fault::FullPause(_) | Fault::IoBlock(_));
    let is_setting = matches!(fault, Fault::Offset { .. } | Fault::Ipv6(_));
    timed.until != SimTime::NEVER || ends_node || is_setting || fault.is_operation()
}

/// Ends some healthy nodes of the calm cluster in `world`, as `seed` determines. Checks that the
/// others declare them dead in time. Does nothing in a cluster of one, or of over [`NODES_MAX`].
pub(super) fn check(world: &mut World, config: &Config, seed: u64) -> Check {
    let nodes: Vec<HostId> = world.healthy_views().iter().map(|&(node, _)| node).collect();
    if !(2..=NODES_MAX).contains(&nodes.len()) {
        return Ok(());
    }

    let mut rng = Rng::new(seed);
    let losses = draw_losses(nodes, &mut rng);
    settle(world, config)?;
    let within = time_allowed(world, config, &losses);

    // The deaths fall on any phase of the probe schedule.
    let phase = Duration::from_nanos(rng.below_u64(nanos(5 * config.probe_interval)));
    world.run_until(world.now() + phase)?;
    for loss in &losses {
        if !loss.gap.is_zero() {
            world.run_until(world.now() + loss.gap)?;
        }
        world.crash(loss.node, loss.end == End::Silent);
    }

    let deadline = world.now() + within;
    while let Some((survivor, lost)) = find_unknown(world, &losses) {
        if world.now() >= deadline {
            let detail = format!(
                "host {survivor} does not know that host {lost} is dead, {} s after {losses:?}",
                within.as_secs_f64()
            );
            return Err(Violation { oracle: Oracle::Detection, detail });
        }
        world.run_until(deadline.min(world.now() + CHECK_INTERVAL))?;
    }
    Ok(())
}

/// Runs until the nodes' timeouts no longer reflect past faults.
fn settle(world: &mut World, config: &Config) -> Check {
    // A node skips as many probe intervals as its awareness score, which falls by one per probe.
    let skipped: u32 = (1..=u32::from(world.awareness_max())).sum();
    world.run_until(world.now() + config.probe_interval * (SETTLES_IN_PROBES + skipped))
}

/// Draws the deaths of at least one of `nodes`, and leaves at least one.
fn draw_losses(mut nodes: Vec<HostId>, rng: &mut Rng) -> Vec<Loss> {
    let count = 1 + rng.index(nodes.len() - 1);
    let ends: &[End] = match rng.below(5) {
        0 | 1 => &[End::Killed],
        2 | 3 => &[End::Silent],
        _ => &[End::Killed, End::Silent],
    };
    let are_together = rng.below(3) > 0;

    let draw = |_| Loss {
        node: nodes.swap_remove(rng.index(nodes.len())),
        end: ends[rng.index(ends.len())],
        gap: if are_together {
            Duration::ZERO
        } else {
            Duration::from_nanos(rng.below_u64(nanos(GAP_MAX)))
        },
    };
    (0..count).map(draw).collect()
}

/// Returns the time from the last of `losses` within which all of them must be known.
fn time_allowed(world: &World, config: &Config, losses: &[Loss]) -> Duration {
    let are_together = losses.iter().all(|loss| loss.gap.is_zero());
    let are_killed = losses.iter().all(|loss| loss.end == End::Killed);
    let counts_refusals = config.refusals && config.planes == Planes::Both;
    if are_together && are_killed && counts_refusals && !loses_center(world, losses) {
        return 2 * config.probe_interval;
    }

    let clocks_agree = world.clock_skew() <= nanos(DRIFT_MAX_DEFAULT);
    let intervals = if are_together && clocks_agree { 3 } else { 7 };
    config.pause_forgiven + intervals * config.probe_interval
}

/// Returns whether `losses` include a whole data centre of at least `CENTER_MIN` nodes. No survivor
/// watches the connections of such a data centre.
fn loses_center(world: &World, losses: &[Loss]) -> bool {
    let mut centers: BTreeMap<String, Vec<HostId>> = BTreeMap::new();
    for (node, view) in world.healthy_views() {
        centers.entry(view.own().data_center().to_owned()).or_default().push(node);
    }
    let is_lost = |node: &HostId| losses.iter().any(|loss| loss.node == *node);
    centers.values().any(|nodes| nodes.len() >= CENTER_MIN && nodes.iter().all(is_lost))
}

/// Returns a survivor and a dead node that is still live in its view, if there is such a pair.
fn find_unknown(world: &World, losses: &[Loss]) -> Option<(HostId, HostId)> {
    world.healthy_views().into_iter().find_map(|(survivor, view)| {
        let unknown = losses.iter().find(|loss| view.member(id(loss.node)).is_some())?;
        Some((survivor, unknown.node))
    })
}

#[cfg(test)]
mod tests {
    use chinwag_sim::__internals::base::choices::Seeded;

    use super::*;
    use crate::protocol::Setup;

    #[test]
    fn nodes_that_call_no_roll_detect_several_deaths_too_late() {
        let failures = |config: Config| {
            let fails = |&seed: &u64| {
                let setup = Setup { config: config.clone(), ..Setup::default() };
                let choices = Box::new(Seeded::new(seed));
                let mut world = World::new(setup, Plan::default(), seed, choices);
                world
                    .run_until(SimTime::after(Duration::from_secs(5)))
                    .expect("nothing goes wrong");
                let outcome = check(&mut world, &config, seed);
                outcome.is_err_and(|violation| violation.oracle == Oracle::Detection)
            };
            (0..10).filter(fails).count()
        };
        assert_eq!(failures(Config::lan()), 0);
        assert!(failures(Config { indirect_probes: 0, ..Config::lan() }) > 0);
    }
}
