//! Beyond loopback, a group is founded only when somebody has said so.

use std::collections::BTreeSet;
use std::ops::Range;

use chinwag::extension::NodeExt;
use chinwag_openraft::{RedbLog, Replicated, Settings};
use chinwag_sim::{World, check, secs};

use crate::founding::nodes;
use crate::group::VOTERS;
use crate::machine::{Map, put};

const VOLUME: &str = "volume";
/// The file that a replica creates if its volume is not mounted.
const UNMOUNTED: &str = "unmounted";

async fn start_with(
    world: &World,
    host: u32,
    file: &str,
    voters: &[u64],
    settings: Settings,
) -> Replicated<Map> {
    let node = world.node(host).expect("it runs");
    let log = RedbLog::open_simulated(&world.disk(host), file).expect("it opens");
    let started = Replicated::start_with(&node, voters.to_vec(), log, Map::default(), settings);
    started.await.expect("it starts").timeout(secs(4))
}

async fn start_all(world: &World, file: &str, settings: Settings) -> Vec<Replicated<Map>> {
    let mut replicas = Vec::new();
    for host in 0..3 {
        replicas.push(start_with(world, host, file, &VOTERS, settings).await);
    }
    replicas
}

async fn stop_all(replicas: Vec<Replicated<Map>>) {
    for replica in replicas {
        replica.stop().await;
    }
}

/// Lets the simulator permit the first group, writes 900 to it, and stops its replicas.
async fn after_900(world: &World) {
    nodes(world, 3).await;
    let replicas = start_all(world, VOLUME, Settings::default()).await;
    replicas[0].write(put("a", "900")).await.expect("written");
    stop_all(replicas).await;
}

/// Does on these hosts what `chinwag init` does.
fn permit(world: &World, hosts: Range<u32>) {
    for host in hosts {
        world.node(host).expect("it runs").parts().permit_founding(BTreeSet::new());
    }
}

async fn assert_waits(world: &World, replica: &Replicated<Map>) {
    let found = replica.read("a".into()).await;
    assert!(found.is_err(), "900 reads as {found:?}");

    let readiness = world.node(0).expect("it runs").readiness().to_string();
    let data = readiness.find("mount or recover").unwrap_or_else(|| panic!("{readiness}"));
    assert!(readiness[data..].contains("`chinwag init`"), "{readiness}");
}

#[test]
#[ignore = "slow"]
fn voters_that_start_without_their_volumes_serve_nothing_and_lose_nothing() {
    check(0..1, |world| async move {
        after_900(&world).await;

        let replicas = start_all(&world, UNMOUNTED, Settings::default()).await;
        assert_waits(&world, &replicas[0]).await;
        replicas[1].write(put("a", "vanishes")).await.expect_err("there is no group");
        stop_all(replicas).await;

        let replicas = start_all(&world, VOLUME, Settings::default()).await;
        let found = replicas[0].timeout(secs(10)).read("a".into()).await;
        assert_eq!(found, Ok(Some("900".into())));
    });
}

#[test]
#[ignore = "slow"]
fn after_the_loss_of_all_disks_all_voters_need_a_permit_of_their_present_run() {
    check(0..1, |world| async move {
        after_900(&world).await;
        let replicas = start_all(&world, UNMOUNTED, Settings::default()).await;
        permit(&world, 0..2);
        assert_waits(&world, &replicas[0]).await;

        replicas[1].stop().await;
        start_with(&world, 1, UNMOUNTED, &VOTERS, Settings::default()).await;
        permit(&world, 2..3);
        assert_waits(&world, &replicas[0]).await;

        permit(&world, 1..2);
        assert_eq!(replicas[0].read("a".into()).await, Ok(None));
    });
}

#[test]
#[ignore = "slow"]
fn a_programs_setting_overrides_the_operator() {
    check(0..1, |world| async move {
        after_900(&world).await;
        let replicas = start_all(&world, UNMOUNTED, Settings::default().may_found(false)).await;
        permit(&world, 0..3);
        replicas[0].read("a".into()).await.expect_err("it is forbidden");
        stop_all(replicas).await;

        let replicas = start_all(&world, UNMOUNTED, Settings::default().may_found(true)).await;
        assert_eq!(replicas[0].read("a".into()).await, Ok(None));
    });
}

#[test]
#[ignore = "slow"]
fn the_only_voter_needs_a_permit_only_if_it_has_seeds() {
    check(0..1, |world| async move {
        after_900(&world).await;
        let replica = start_with(&world, 0, UNMOUNTED, &[1], Settings::default()).await;
        assert_waits(&world, &replica).await;
        replica.stop().await;

        let node = world.node(0).expect("it runs");
        for seed in node.seeds() {
            node.remove_seed(&seed);
        }
        let replica = start_with(&world, 0, UNMOUNTED, &[1], Settings::default()).await;
        assert_eq!(replica.read("a".into()).await, Ok(None));
    });
}
