//! A full link delays all answers. The leader stays, and reads go on.

use std::sync::Arc;
use std::time::Duration;

use chinwag::Node;
use chinwag::server::Role;
use chinwag_openraft::{RedbLog, ReplicaError, Replicated, Settings};
use chinwag_sim::fault::DiskFault;
use chinwag_sim::{Handles, World, check, millis, secs};
use futures_lite::future::zip;
use futures_util::future::join_all;

use super::watch::{Seen, terms, watch};
use super::{MBIT, Sink, flood, set_links};
use crate::group::{Group, VOTERS, id};
use crate::machine::{Command, Map, put};

pub(super) fn large_put() -> Command {
    put("large", &"x".repeat(100_000))
}

/// Starts four streams for each pair of hosts in `flows`.
pub(super) fn fill(world: &World, flows: &[(u32, u32)]) {
    for host in 0..3 {
        world.node(host).expect("it runs").add_service(Sink).expect("added");
    }
    for &(from, to) in flows {
        flood(&world.node(from).expect("it runs"), id(to), &Arc::new(true.into()));
    }
}

/// Writes `command` after each `pause` for `time`. Returns the longest time that a write took.
pub(super) async fn keep_writing(
    world: &World,
    handle: &Replicated<Map>,
    command: Command,
    pause: Duration,
    time: Duration,
) -> Duration {
    let end = world.now() + time;
    let mut slowest = Duration::ZERO;
    while world.now() + pause < end {
        world.run_for(pause).await;
        let began = world.now();
        handle.write(command.clone()).await.expect("written");
        slowest = slowest.max(world.now() - began);
    }
    slowest
}

#[track_caller]
pub(super) fn assert_healthy(seen: &Seen) {
    assert!(seen.unready.is_zero() && seen.failed_reads == 0, "{seen:?}");
}

/// The streams on each link of the leader.
#[derive(Clone, Copy)]
enum Streams {
    FourOutwards,
    FourEachWay,
    /// These also fill the queue of a far link, which four do not.
    EightEachWay,
}

impl Streams {
    fn start(self, world: &World, [leader, one, other]: [u32; 3]) {
        let flows = [(leader, one), (leader, other), (one, leader), (other, leader)];
        match self {
            Self::FourOutwards => fill(world, &flows[..2]),
            Self::FourEachWay => fill(world, &flows),
            Self::EightEachWay => fill(world, &flows.repeat(2)),
        }
    }
}

/// Fills the leader's links with `streams`. The group writes every 6 s.
async fn assert_streams_do_no_harm(world: &World, group: &Group, streams: Streams) {
    let hosts = group.hosts().await;
    let handles = hosts.map(|host| group.on(host));
    let before = terms(&handles[..1]).await;
    streams.start(world, hosts);

    let writes = keep_writing(world, &handles[1], put("a", "1"), secs(6), secs(20));
    let (_, seen) = zip(writes, watch(world, &handles, secs(20))).await;
    assert_eq!(terms(&handles[..1]).await, before, "an election");
    assert_healthy(&seen);
}

#[test]
#[ignore = "slow"]
fn streams_that_fill_the_links_of_the_leader_cost_no_election() {
    for (bandwidth, round_trip) in [(20 * MBIT, millis(150)), (100 * MBIT, millis(160))] {
        for streams in [Streams::FourOutwards, Streams::FourEachWay, Streams::EightEachWay] {
            check(0..1, move |world| async move {
                let (group, _) = Group::formed(&world).await;
                set_links(&world, Some(bandwidth), round_trip).await;
                assert_streams_do_no_harm(&world, &group, streams).await;
            });
        }
    }
}

#[test]
#[ignore = "slow"]
fn the_limits_in_the_guide_hold_on_links_that_are_full_in_both_directions() {
    let patient = |timeout| Settings::default().election_timeout(secs(timeout));
    for (bandwidth, round_trip, settings) in [
        (4 * MBIT, millis(40), Settings::default()),
        (10 * MBIT, millis(300), patient(3)),
        (2 * MBIT, millis(40), patient(3)),
    ] {
        check(0..1, move |world| async move {
            let group = Group::start(&world, 3, settings).await;
            world.run_for(secs(30)).await;
            set_links(&world, Some(bandwidth), round_trip).await;
            assert_streams_do_no_harm(&world, &group, Streams::EightEachWay).await;
        });
    }
}

#[test]
#[ignore = "slow"]
fn a_longer_election_timeout_keeps_the_leader_on_a_thin_and_full_link() {
    check(0..1, |world| async move {
        let group = Group::start(&world, 3, Settings::default().election_timeout(secs(10))).await;
        world.run_for(secs(30)).await;
        set_links(&world, Some(MBIT), millis(40)).await;
        assert_streams_do_no_harm(&world, &group, Streams::FourOutwards).await;
    });
}

/// The round trip under load outlasts openraft's lease here, so the test attempts no write.
#[test]
#[ignore = "slow"]
fn full_links_of_10_mbit_at_200_ms_cost_no_election() {
    check(0..1, |world| async move {
        let (group, hosts) = Group::formed(&world).await;
        let handles = [group.on(hosts[0])];
        let before = terms(&handles).await;
        set_links(&world, Some(10 * MBIT), millis(200)).await;

        Streams::EightEachWay.start(&world, hosts);
        world.run_for(secs(20)).await;
        assert_eq!(terms(&handles).await, before, "an election");
    });
}

#[test]
#[ignore = "slow"]
fn drawn_bulk_traffic_costs_no_election() {
    check(0..2, |world| async move {
        let (group, hosts) = Group::formed(&world).await;
        let handles = hosts.map(|host| group.on(host));
        let before = terms(&handles[..1]).await;
        let bandwidth = MBIT * [10, 10, 20, 50][world.choose(4) as usize];
        let round_trip = millis(u64::from(200 - 50 * world.choose(5)));
        set_links(&world, Some(bandwidth), round_trip).await;
        let mut flows = vec![(0, 1), (0, 2), (1, 0), (1, 2), (2, 0), (2, 1)];
        flows.retain(|_| world.choose(3) < 2);
        fill(&world, &flows);

        let command = put("a", &"x".repeat([10, 10_000, 200_000][world.choose(3) as usize]));
        let pause = [millis(10), secs(1), secs(6)][world.choose(3) as usize];
        let writer = &handles[world.choose(3) as usize];
        let writes = keep_writing(&world, writer, command, pause, secs(15));
        let (slowest_write, seen) = zip(writes, watch(&world, &handles, secs(15))).await;
        println!("{bandwidth} B/s, {round_trip:?}, {flows:?}: {seen:?}, {slowest_write:?}");
        assert_eq!(terms(&handles[..1]).await, before, "an election");
        assert_healthy(&seen);
    });
}

/// Starts three nodes with `count` shards, whose logs end with their process.
async fn shards(world: &World, count: u64, settings: Settings) -> Handles<Vec<Replicated<Map>>> {
    let disks = world.clone();
    let boot = move |node: Node| {
        let disk = disks.disk_of(&node);
        async move {
            let mut handles = Vec::new();
            for shard in 0..count {
                let log = RedbLog::in_memory();
                let map = Map::working_on(disk.clone());
                let settings = settings.shard(shard);
                handles.push(Replicated::start_with(&node, VOTERS, log, map, settings).await?);
            }
            Ok::<_, ReplicaError>(handles)
        }
    };
    let hosts = world.cluster_of(3, boot).await.1;
    world.run_for(secs(3)).await;
    hosts
}

#[test]
#[ignore = "slow"]
fn twelve_shards_with_spread_leaders_stay_ready_under_overload() {
    check(0..1, |world| async move {
        let handles = shards(&world, 12, Settings::default()).await.get(0).expect("it runs");
        let before = terms(&handles).await;
        (0..3).for_each(|host| world.now_goes_wrong().disk(host, DiskFault::Slow(millis(1))));

        let end = world.now() + secs(40);
        let write = async |(number, handle): (u32, &Replicated<Map>)| {
            world.run_for(millis(10) * number).await;
            u32::from(handle.write(Command::Work(20)).await.is_ok() && world.now() < end)
        };
        let writes = join_all((0..4_000).zip(handles.iter().cycle()).map(write));
        let (written, seen) = zip(writes, watch(&world, &handles, secs(40))).await;
        let rate = written.into_iter().sum::<u32>() / 40;
        println!("{seen:?}, {rate} writes a second");
        assert_eq!(terms(&handles).await, before, "an election");
        assert_healthy(&seen);
        assert!(rate >= 35, "{rate} writes a second");
    });
}

/// Each of the two leading nodes sends 10 MB, most of it in two snapshots. The other shards catch
/// up early, so the restarted node leads some of them while its links are still full.
#[test]
#[ignore = "slow"]
fn snapshots_of_64_shards_change_leaders_only_by_hand_overs() {
    check(0..1, |world| async move {
        let hosts = shards(&world, 64, Settings::default().snapshot_every(5)).await;
        let handles = hosts.get(0).expect("it runs");
        for (shard, handle) in handles.iter().enumerate() {
            let len = if [0, 1, 3, 4].contains(&shard) { 5_000_000 } else { 1_000 };
            let large = put("large", &"x".repeat(len));
            for command in [vec![large; 3], vec![put("small", "x"); 5]].concat() {
                handle.write(command).await.expect("written");
            }
        }
        world.now_goes_wrong().kill(2);
        world.run_for(secs(3)).await;
        let before = terms(&handles).await;
        set_links(&world, Some(4 * MBIT), millis(40)).await;

        world.start(2).await;
        let write = |handle| keep_writing(&world, handle, put("a", "1"), secs(3), secs(36));
        let slowest = join_all(handles.iter().take(6).map(write)).await.into_iter().max();
        let stats = world.node(2).expect("it runs").stats();
        let installs = stats.method(Role::Inbound, "map shards", "install snapshot");
        assert!(installs.is_some_and(|method| method.calls >= 64), "{installs:?}");

        // Every third shard prefers the restarted node, and returns to it once.
        let mut hand_overs = 0;
        for (shard, (handle, before)) in handles.iter().zip(before).enumerate() {
            let report = handle.report().await.expect("a leader");
            let has_returned = u64::from(shard % 3 == 2 && report.leader == id(2));
            assert_eq!(report.term - before, has_returned, "an election in shard {shard}");
            hand_overs += has_returned;
        }
        println!("{hand_overs} hand-overs, slowest write {slowest:?}");
        assert!(hand_overs >= 15, "only {hand_overs} of 21 shards have returned");
    });
}

#[test]
#[ignore = "slow"]
fn large_writes_that_fill_a_thin_link_leave_all_ready_and_reads_quick() {
    check(0..1, |world| async move {
        let (group, hosts) = Group::formed(&world).await;
        let handles = hosts.map(|host| group.on(host));
        let before = terms(&handles[..1]).await;
        set_links(&world, Some(4 * MBIT), millis(40)).await;

        let write = |command| keep_writing(&world, &handles[0], command, millis(1), secs(30));
        let writes = zip(join_all((0..16).map(|_| write(large_put()))), write(put("a", "1")));
        let ((_, small_write), seen) = zip(writes, watch(&world, &handles, secs(30))).await;
        println!("{seen:?}, slowest small write {small_write:?}");
        assert_eq!(terms(&handles[..1]).await, before, "an election");
        assert_healthy(&seen);
        assert!(seen.slowest_read < secs(3) && small_write < secs(5), "{seen:?}, {small_write:?}");
    });
}

#[test]
#[ignore = "slow"]
fn a_burst_of_large_writes_at_200_kb_a_second_costs_no_election() {
    check(0..1, |world| async move {
        let (group, [leader, ..]) = Group::formed(&world).await;
        let handles = [group.on(leader).timeout(secs(30))];
        let before = terms(&handles).await;
        set_links(&world, Some(200_000), millis(40)).await;

        let results = join_all((0..20).map(|_| handles[0].write(large_put()))).await;
        let errors = Vec::from_iter(results.into_iter().filter_map(Result::err));
        let elections = terms(&handles).await[0] - before[0];
        assert!(errors.is_empty() && elections == 0, "{elections} elections, {errors:?}");
    });
}

/// A new leader commits nothing until it has found out what a follower has. The log has 3 MB, which
/// would take six seconds.
#[test]
#[ignore = "slow"]
fn a_new_leader_on_a_thin_link_sends_the_end_of_its_log_once() {
    check(0..1, |world| async move {
        let (group, [leader, follower, _]) = Group::formed(&world).await;
        let handle = group.on(follower).timeout(secs(30));
        for _ in 0..30 {
            handle.write(large_put()).await.expect("written");
        }
        set_links(&world, Some(4 * MBIT), millis(40)).await;

        world.now_goes_wrong().kill(leader);
        let took = keep_writing(&world, &handle, put("a", "1"), millis(200), secs(1)).await;
        println!("the first write took {took:?}");
        assert!(took < secs(6), "{took:?}");
    });
}

/// A batch of 1 MiB would take four seconds here, and nothing would be committed meanwhile.
#[test]
#[ignore = "slow"]
fn requests_are_split_so_that_large_writes_on_a_thin_link_leave_all_nodes_ready() {
    check(0..1, |world| async move {
        let (group, hosts) = Group::formed(&world).await;
        let handles = hosts.map(|host| group.on(host).timeout(secs(60)));
        set_links(&world, Some(2 * MBIT), millis(40)).await;

        let write = |_| keep_writing(&world, &handles[0], large_put(), Duration::ZERO, secs(20));
        let (_, seen) = zip(join_all((0..16).map(write)), watch(&world, &handles, secs(20))).await;
        assert_healthy(&seen);
    });
}
