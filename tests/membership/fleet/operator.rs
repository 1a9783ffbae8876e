//! A seeded operator. It adds and removes many pods at once, partitions the network, suspends or
//! powers off hosts, and blocks UDP. Its rolling updates start pods with new ids before the old
//! pods leave.

use std::time::Duration;

use chinwag::Config;
use chinwag_sim::{millis, secs};
use chinwag_tests::cases::{Case, case, check_cases, combine, in_turn};
use chinwag_tests::seeds;

use super::pods::{Fleet, Verdict, hold};

/// The number of episodes for each seed.
const EPISODES: usize = 4;
/// The number of awake pods up to which a scale-out grows the fleet. It always adds at least one.
const PODS_MAX: usize = 24;

#[test]
#[ignore = "slow"]
fn views_follow_whatever_an_operator_does() {
    #[derive(Clone, Copy)]
    struct Setup {
        preset: fn() -> Config,
        count: u32,
    }

    let presets: [Case<fn() -> Config>; 2] =
        [case("lan", [0, 1], Config::lan), case("local", [2], Config::local)];
    // Steps of 7 give the first few seeds both small and large fleets.
    let sizes = in_turn("nodes", (0..20).map(|step| 4 + step * 7 % 20));
    let cases = combine(&presets, &sizes, |preset, count| Setup { preset, count });

    check_cases(seeds!(quick: 3, whole: 40), &cases, |world, Setup { preset, count }| async move {
        let mut fleet = Fleet::start(&world, preset(), count, 60).await;
        for _ in 0..EPISODES {
            hold(episode(&mut fleet).await);
        }
    });
}

/// Makes one random change, sometimes with UDP blocked, and then ends the faults. Checks the views
/// after each of these steps.
async fn episode(fleet: &mut Fleet) -> Verdict {
    if fleet.world.choose(4) == 3 {
        let hosts = if fleet.world.choose(2) == 1 { draw(fleet, 1) } else { Vec::new() };
        fleet.block_udp(&hosts);
        fleet.settle().await?;
    }
    match fleet.world.choose(6) {
        _ if fleet.awake().len() < 4 => resize(fleet).await?,
        0 => {
            let hosts = draw_leaving(fleet, 2);
            fleet.vanish(&hosts);
        }
        1 | 2 => {
            // Most splits are uneven.
            let few = up_to(fleet, up_to(fleet, fleet.awake().len() / 2));
            let hosts = draw(fleet, few);
            fleet.split(&hosts);
            fleet.settle().await?;
            fleet.run_for(secs(fleet.world.choose(30).into())).await?;
        }
        3 => {
            let hosts = draw(fleet, up_to(fleet, 2));
            fleet.suspend(&hosts);
            fleet.settle().await?;
            resize(fleet).await?;
        }
        _ => resize(fleet).await?,
    }
    fleet.settle().await?;
    fleet.mend().await;
    fleet.settle().await
}

/// Scales out, scales in, or replaces every pod.
async fn resize(fleet: &mut Fleet) -> Verdict {
    let running = fleet.awake();
    let spread = [Duration::ZERO, millis(3), millis(300)][fleet.world.choose(3) as usize];
    match fleet.world.choose(3) {
        1 if running.len() > 3 => {
            let hosts = draw_leaving(fleet, 2);
            fleet.scale_in(&hosts, spread);
        }
        2 if fleet.spare() >= running.len() => {
            for old in running.chunks(up_to(fleet, running.len())) {
                fleet.scale_out(old.len()).await;
                // An orchestrator waits until the new pods are ready.
                for _ in 0..100 {
                    fleet.run_for(millis(100)).await?;
                    if fleet.awake().iter().all(|&host| fleet.node(host).health().is_ready()) {
                        break;
                    }
                }
                fleet.scale_in(old, spread);
            }
        }
        _ => fleet.scale_out(up_to(fleet, PODS_MAX.saturating_sub(running.len()))).await,
    }
    Ok(())
}

/// Returns a number from 1 to `most`.
fn up_to(fleet: &Fleet, most: usize) -> usize {
    1 + fleet.world.choose(u32::try_from(most).expect("few")) as usize
}

/// Returns `count` of the hosts that are awake.
fn draw(fleet: &Fleet, count: usize) -> Vec<u32> {
    let mut hosts = fleet.awake();
    while hosts.len() > count {
        hosts.remove(up_to(fleet, hosts.len()) - 1);
    }
    hosts
}

/// Returns some hosts, often nearly all, so that at least `staying` others remain.
fn draw_leaving(fleet: &Fleet, staying: usize) -> Vec<u32> {
    let most = fleet.awake().len() - staying;
    draw(fleet, most + 1 - up_to(fleet, up_to(fleet, most)))
}
