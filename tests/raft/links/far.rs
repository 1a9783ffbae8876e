//! The round trips that reads, a failover and a replica's return take on far links.

use std::time::Duration;

use chinwag::server::Role;
use chinwag_sim::{World, check, millis, secs};
use chinwag_tests::cases::{case, check_cases};
use futures_lite::future::zip;
use futures_util::future::join_all;

use super::set_links;
use crate::group::Group;
use crate::machine::put;

const ROUND_TRIP: Duration = millis(100);

/// Returns the number of round trips between `began` and now.
fn round_trips_since(world: &World, began: Duration) -> f64 {
    (world.now() - began).div_duration_f64(ROUND_TRIP)
}

/// Waits until `is_done`, and returns the number of round trips that this has taken.
async fn round_trips_until(world: &World, is_done: impl Fn() -> bool) -> f64 {
    let began = world.now();
    while !is_done() {
        assert!(world.now() - began < secs(10), "it never happens");
        world.run_for(ROUND_TRIP / 20).await;
    }
    round_trips_since(world, began)
}

/// Returns how often the process on `host` has served `method`.
fn calls(world: &World, host: u32, method: &str) -> u64 {
    let stats = world.node(host).expect("it runs").stats();
    stats.method(Role::Inbound, "map", method).map_or(0, |method| method.calls)
}

/// Writes `count` values of `len` bytes through `host`, all at once.
async fn write_all(group: &Group, host: u32, count: u32, len: usize) {
    let handle = group.on(host);
    for written in join_all((0..count).map(|_| handle.write(put("a", &"x".repeat(len))))).await {
        written.expect("written");
    }
}

/// The heartbeat for another read is under way, so the read would wait for that one and the next.
/// But the commit of the write is sent in between, and its answer confirms the leader too.
#[test]
fn a_read_after_a_write_does_not_wait_for_an_earlier_heartbeat() {
    check(0..2, |world| async move {
        let (group, [leader, ..]) = Group::formed(&world).await;
        let handle = group.on(leader);
        set_links(&world, None, ROUND_TRIP).await;

        let other_read = async {
            world.run_for(ROUND_TRIP - millis(10)).await;
            handle.read("a".into()).await.expect("read");
        };
        let write_and_read = async {
            handle.write(put("a", "1")).await.expect("written");
            let began = world.now();
            assert_eq!(handle.read("a".into()).await.expect("read").as_deref(), Some("1"));
            round_trips_since(&world, began)
        };
        let ((), round_trips) = zip(other_read, write_and_read).await;
        assert!(round_trips < 1.2, "{round_trips}");
    });
}

/// Each read in turn is the one that gives up, so one of them has opened the batch.
#[test]
fn a_read_that_gives_up_does_not_cancel_the_others_of_its_batch() {
    check(0..2, |world| async move {
        let (group, [leader, ..]) = Group::formed(&world).await;
        group.on(leader).write(put("a", "1")).await.expect("written");
        set_links(&world, None, ROUND_TRIP).await;

        for hasty in 0..3 {
            let served_before = calls(&world, leader, "read");
            let read = async |number| {
                let timeout = if number == hasty { ROUND_TRIP / 2 } else { secs(10) };
                group.on(leader).timeout(timeout).read("a".into()).await.ok()
            };
            let mut answers = join_all((0..3).map(read)).await;

            assert_eq!(answers.remove(hasty), None);
            assert_eq!(answers, [Some(Some("1".into())), Some(Some("1".into()))]);
            assert_eq!(calls(&world, leader, "read") - served_before, 3, "a read was repeated");
        }
    });
}

/// The entries that the last follower lacks travel with the new leader's first entry.
#[test]
#[ignore = "slow"]
fn a_survivor_that_lags_costs_a_new_leader_no_round_trip() {
    let cases = [
        case("it lacks ten small entries", [0], (10, 10)),
        case("it lacks ten large entries", [1], (10, 10_000)),
        case("it lacks 200 entries", [2], (200, 10)),
    ];
    check_cases(0..3, &cases, |world, (count, len)| async move {
        let (group, [leader, one, _]) = Group::formed(&world).await;
        write_all(&group, leader, 40, 10).await;
        world.run_for(millis(100)).await;
        world.now_goes_wrong().partition([leader], [one]);
        set_links(&world, None, ROUND_TRIP).await;
        write_all(&group, leader, count, len).await;
        group.on(leader).write(put("b", "1")).await.expect("written");

        let votes = calls(&world, one, "vote");
        world.now_goes_wrong().kill(leader);
        round_trips_until(&world, || calls(&world, one, "vote") > votes).await;

        // The vote, the entries, their confirmation and the commit take half a round trip each.
        let round_trips = round_trips_until(&world, || group.map(one).get("b").is_some()).await;
        assert!(round_trips < 2.5, "{round_trips}");
    });
}

/// The leader was elected while the replica was down, and so does not know where its log ends.
#[test]
#[ignore = "slow"]
fn a_replica_that_has_missed_an_election_catches_up_without_a_search() {
    let cases = [case("it lacks only new entries", [0], 0), case("it lacks old ones too", [1], 20)];
    check_cases(0..2, &cases, |world, missed| async move {
        let (group, [leader, one, other]) = Group::formed(&world).await;
        write_all(&group, leader, 200, 10).await;
        world.run_for(millis(100)).await;
        world.now_goes_wrong().kill(one);
        write_all(&group, leader, missed, 10).await;
        world.restart(leader).await;
        world.run_for(secs(3)).await;
        group.on(other).write(put("b", "1")).await.expect("written");
        world.run_for(secs(1)).await;

        set_links(&world, None, ROUND_TRIP).await;
        world.start(one).await;
        round_trips_until(&world, || calls(&world, one, "append verbatim") > 0).await;

        // The second request goes to the end of its log, and the third has all other entries.
        let round_trips = round_trips_until(&world, || group.map(one).get("b").is_some()).await;
        assert!(round_trips < 2.5, "{round_trips}");
    });
}

/// The request that goes to the end of the replica's log has eight of the large entries.
#[test]
#[ignore = "slow"]
fn a_replica_that_has_missed_an_election_gets_each_large_entry_once() {
    check(0..1, |world| async move {
        let (group, [leader, one, other]) = Group::formed(&world).await;
        write_all(&group, leader, 40, 10).await;
        world.run_for(millis(100)).await;
        world.now_goes_wrong().kill(one);
        write_all(&group, leader, 10, 100_000).await;
        world.restart(leader).await;
        world.run_for(secs(3)).await;
        group.on(other).write(put("b", "1")).await.expect("written");

        set_links(&world, None, ROUND_TRIP).await;
        world.start(one).await;
        round_trips_until(&world, || calls(&world, one, "append verbatim") > 0).await;
        round_trips_until(&world, || group.map(one).get("b").is_some()).await;

        let stats = world.node(one).expect("it runs").stats();
        let appends = stats.method(Role::Inbound, "map", "append verbatim").expect("it has served");
        assert!(appends.bytes_in < 1_100_000, "entries were sent twice: {}", appends.bytes_in);
    });
}
