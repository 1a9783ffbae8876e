//! Groups of one name that meet after a recovery.

use chinwag::monitoring::Health;
use chinwag_openraft::{Replicated, Settings};
use chinwag_sim::{World, millis, secs};
use chinwag_tests::cases::{case, check_cases};
use chinwag_tests::log::Log;

use crate::group::{FILE, Group, id, is_ready};
use crate::machine::{Map, put};

/// Writes the key `a`, and returns a backup of the leader on `host`.
async fn backup(world: &World, group: &Group, host: u32) -> Vec<u8> {
    group.on(host).write(put("a", "1")).await.expect("written");
    group.on(host).backup("data/backup").await.expect("taken");
    world.disk(host).read("data/backup").expect("read")
}

/// Kills the processes on `hosts`, and removes their files.
async fn destroy(world: &World, hosts: [u32; 3]) {
    hosts.into_iter().for_each(|host| world.now_goes_wrong().kill(host));
    world.run_for(millis(1)).await;
    hosts.into_iter().for_each(|host| world.disk(host).remove_file(FILE).expect("it was there"));
}

async fn recover(world: &World, host: u32, backup: &[u8]) {
    let (disk, id) = (world.disk(host), id(host));
    disk.write("copy", backup).expect("written");
    let recovered = Replicated::recover_simulated(&disk, "copy", FILE, id, Map::default(), id);
    recovered.await.expect("recovered");
    world.start(host).await;
}

#[test]
#[ignore = "slow"]
fn groups_from_one_backup_fail_their_readiness_until_one_is_left() {
    let cases =
        [case("recovered at once", [0], secs(0)), case("recovered one by one", [1], secs(3))];
    check_cases(0..2, &cases, |world, gap| async move {
        let (group, [leader, ..]) = Group::formed(&world).await;
        let (backup, log) = (backup(&world, &group, leader).await, Log::infos());
        destroy(&world, [0, 1, 2]).await;
        for host in 0..3 {
            world.run_for(gap).await;
            recover(&world, host, &backup).await;
        }
        world.run_for(secs(2)).await;
        for host in 0..3 {
            let readiness = world.node(host).expect("it runs").readiness();
            assert_eq!(readiness.health, Health::Failed, "host {host}");
            assert!(readiness.unmet[0].reason.contains("leads another group"), "{readiness:?}");
        }
        let lines = log.take("leads another group");
        assert!(lines.len() == 3 && lines.iter().all(|it| it.starts_with("ERROR")), "{lines:?}");

        group.on(1).stop().await;
        group.on(2).stop().await;
        world.run_for(secs(1)).await;
        assert!(is_ready(&world, 0));
    });
}

/// With the long timeout, the old leader's lease is still valid after the recovery.
#[test]
#[ignore = "slow"]
fn an_old_leader_without_a_majority_is_refused_after_a_recovery() {
    let cases = [
        case("the default timeout", [0], Settings::default()),
        case("a long timeout", [1], Settings::default().election_timeout(secs(10))),
    ];
    check_cases(0..2, &cases, |world, settings| async move {
        let group = Group::start(&world, 4, settings).await;
        let [old, one, other] = group.hosts().await;
        let (backup, new) = (backup(&world, &group, old).await, [one, other, 3]);
        world.now_goes_wrong().partition([old], new);
        destroy(&world, new).await;
        recover(&world, one, &backup).await;
        world.start(other).await;
        world.start(3).await;
        world.run_for(secs(1)).await;
        group.on(one).set_voters(new.map(id)).await.expect("all have joined");
        world.run_for(secs(1)).await;

        let log = Log::infos();
        world.calm().converges_within(secs(60)).await;
        for _ in 0..40 {
            world.run_for(millis(200)).await;
            assert_eq!(new.map(|host| is_ready(&world, host)), [true; 3]);
        }
        assert_eq!(log.take("is refused; it has no majority").len(), 2);
        let frozen = group.on(old).backup("data/late").await.expect_err("its group is replaced");
        assert!(frozen.to_string().contains("leads another group"), "{frozen}");
        assert_eq!(group.on(3).write(put("a", "2")).await.expect("written").as_deref(), Some("1"));
    });
}
