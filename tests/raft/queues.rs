//! Work that would succeed without the queues of a group also succeeds with them.
//! `tests/disk/queues` has the seeded program.

use std::time::Duration;

use chinwag::{Node, Status};
use chinwag_openraft::{RedbLog, Replicated, Settings};
use chinwag_sim::fault::DiskFault;
use chinwag_sim::{World, check, millis, secs};
use chinwag_tests::cases::{check_cases, in_turn};
use futures_lite::future::{or, zip};
use futures_util::future::join_all;

use crate::group::{Group, VOTERS, founders, host, is_ready};
use crate::machine::{Command, Map, put};

/// The way in which a client gives a write up.
#[derive(Clone, Copy, Debug, PartialEq)]
enum GivingUp {
    ByTimeout,
    ByDropping,
}

/// A client that repeats one command.
struct Client {
    world: World,
    handle: Replicated<Map>,
    command: Command,
}

impl Client {
    fn new(world: &World, handle: Replicated<Map>, command: Command) -> Self {
        Self { world: world.clone(), handle, command }
    }

    /// Begins `count` writes, `interval` apart. Returns the errors.
    async fn stream(&self, count: u32, interval: Duration) -> Vec<Status> {
        let write = async |number| {
            self.world.run_for(interval * number).await;
            self.handle.write(self.command.clone()).await.err()
        };
        join_all((0..count).map(write)).await.into_iter().flatten().collect()
    }

    /// Like [`Client::stream`], but gives each write up after `time`.
    async fn hasty_stream(
        &self,
        count: u32,
        interval: Duration,
        time: Duration,
        giving_up: GivingUp,
    ) {
        let write = async |number| {
            self.world.run_for(interval * number).await;
            let command = self.command.clone();
            if giving_up == GivingUp::ByDropping {
                let write = async { drop(self.handle.write(command).await) };
                or(write, self.world.run_for(time)).await;
            } else {
                drop(self.handle.timeout(time).write(command).await);
            }
        };
        join_all((0..count).map(write)).await;
    }

    /// Lets each of `count` workers write again and again for `time`. Returns the errors.
    async fn workers(&self, count: u32, time: Duration) -> Vec<Status> {
        let end = self.world.now() + time;
        let worker = async |_| {
            let mut errors = Vec::new();
            while self.world.now() < end {
                errors.extend(self.handle.write(self.command.clone()).await.err());
            }
            errors
        };
        join_all((0..count).map(worker)).await.concat()
    }
}

#[track_caller]
fn assert_none(errors: &[Status]) {
    assert!(errors.is_empty(), "{} writes fail: {}", errors.len(), errors[0]);
}

/// Makes each unit of [`Command::Work`] take a millisecond.
async fn slow_down(world: &World) {
    (0..3).for_each(|host| world.now_goes_wrong().disk(host, DiskFault::Slow(millis(1))));
    world.run_for(millis(1)).await;
}

async fn set_round_trip(world: &World, time: Duration) {
    world.now_goes_wrong().delay(time / 2, Duration::ZERO);
    world.run_for(secs(1)).await;
}

#[test]
#[ignore = "slow"]
fn ten_hasty_writes_fail_no_worker_of_a_far_shard() {
    check(0..1, |world| async move {
        let group = Group::start(&world, 3, Settings::default().shard(0)).await;
        let [leader, ..] = group.hosts().await;
        set_round_trip(&world, millis(220)).await;
        let client = Client::new(&world, group.on(leader), put("a", "1"));
        let hasty = async {
            world.run_for(secs(1)).await;
            client.hasty_stream(10, Duration::ZERO, millis(250), GivingUp::ByTimeout).await;
        };
        assert_none(&zip(client.workers(160, secs(12)), hasty).await.0);
    });
}

#[test]
#[ignore = "slow"]
fn a_hasty_client_fails_no_write_of_a_burst() {
    let cases = in_turn("giving up", [GivingUp::ByTimeout, GivingUp::ByDropping]);
    check_cases(0..2, &cases, |world, giving_up| async move {
        let (group, [leader, ..]) = Group::formed(&world).await;
        slow_down(&world).await;
        let client = Client::new(&world, group.on(leader), Command::Work(50));
        let burst = async {
            world.run_for(millis(700)).await;
            client.stream(160, Duration::ZERO).await
        };
        let hasty = client.hasty_stream(110, millis(100), millis(50), giving_up);
        assert_none(&zip(burst, hasty).await.0);
    });
}

#[test]
#[ignore = "slow"]
fn a_far_burst_with_a_short_timeout_succeeds_whole() {
    // The leader has measured a quick command, none, or a slow one.
    for before in [Some(0), None, Some(50)] {
        check(0..1, move |world| async move {
            let (group, [leader, ..]) = Group::formed(&world).await;
            set_round_trip(&world, millis(100)).await;
            if let Some(work) = before {
                slow_down(&world).await;
                group.on(leader).write(Command::Work(work)).await.expect("written");
                world.run_for(millis(500)).await;
            }
            let client = Client::new(&world, group.on(leader).timeout(millis(300)), put("a", "1"));
            assert_none(&client.stream(500, Duration::ZERO).await);
        });
    }
}

#[test]
#[ignore = "slow"]
fn one_stall_of_all_disks_fails_no_worker() {
    check(0..1, |world| async move {
        let (group, [leader, ..]) = Group::formed(&world).await;
        slow_down(&world).await;
        let client = Client::new(&world, group.on(leader), Command::Work(20));
        let stall = async {
            world.run_for(secs(5)).await;
            for host in 0..3 {
                let fault = DiskFault::SlowSyncs(Duration::MAX);
                world.now_goes_wrong().lasting(millis(4_500)).disk(host, fault);
            }
        };
        assert_none(&zip(client.workers(200, secs(20)), stall).await.0);
    });
}

#[test]
#[ignore = "slow"]
fn a_group_of_any_size_is_normal_10_s_after_its_disks_have_hung() {
    check_cases(0..3, &founders(), |world, voters| async move {
        let group = Group::with_voters(&world, voters.len(), voters, Settings::default()).await;
        group.on(0).write(put("a", "0")).await.expect("the group forms");
        for host in voters.iter().copied().map(host) {
            let slow = DiskFault::SlowSyncs(millis(20));
            world.now_goes_wrong().lasting(secs(1)).disk(host, slow);
            let hang = world.at(world.now() + secs(1)).lasting(secs(3));
            hang.disk(host, DiskFault::SlowSyncs(Duration::MAX));
            world.at(world.now() + millis(4_001)).disk(host, slow);
        }

        let client = Client::new(&world, group.on(0).timeout(secs(2)), put("a", "1"));
        let afterwards = async {
            world.run_for(secs(14)).await;
            client.stream(500, millis(10)).await
        };
        let (meanwhile, afterwards) = zip(client.stream(1_400, millis(10)), afterwards).await;
        assert!(!meanwhile.is_empty(), "the hang outlasts the timeout");
        assert_none(&afterwards);
    });
}

/// Sends 200 writes a second for 18 s, in equal shares through `handles`, and reads meanwhile.
async fn assert_overload_hurts_only_writes(world: &World, handles: &[Replicated<Map>]) {
    slow_down(world).await;
    let shares = u32::try_from(handles.len()).expect("few");
    let writes = join_all(handles.iter().map(async |handle| {
        let client = Client::new(world, handle.clone(), Command::Work(10));
        client.stream(3_600 / shares, millis(5) * shares).await
    }));
    let reads = join_all((0..72).zip(handles.iter().cycle()).map(async |(number, handle)| {
        world.run_for(millis(250) * number).await;
        let are_ready = (0..3).all(|host| is_ready(world, host));
        let began = world.now();
        let is_read = handle.read("a".into()).await.is_ok();
        (are_ready, is_read, world.now() - began)
    }));
    let (errors, reads) = zip(writes, reads).await;
    let errors = errors.concat();
    let unready = reads.iter().filter(|it| !it.0).count();
    let failed = reads.iter().filter(|it| !it.1).count();
    let slowest = reads.iter().map(|it| it.2).max().expect("it has read");
    let untrue = errors.iter().filter(|it| it.message.contains("no leader")).count();
    assert_eq!([unready, failed, untrue], [0; 3], "unready, failed reads, \"no leader\"");
    assert!(shares > 1 || slowest < secs(2), "a read takes {slowest:?}");
    assert!((1..3_600 - 1_800 * 7 / 10).contains(&errors.len()), "{} writes fail", errors.len());
}

#[test]
#[ignore = "slow"]
fn reads_and_probes_pass_the_waiting_writes_of_a_follower() {
    check(0..1, |world| async move {
        let (group, [_, follower, _]) = Group::formed(&world).await;
        assert_overload_hurts_only_writes(&world, &[group.on(follower)]).await;
    });
}

/// With their timeout, the writes are long calls as reads are, and more than a connection takes.
#[test]
#[ignore = "slow"]
fn a_read_passes_a_far_burst_of_long_writes_that_succeeds_whole() {
    check(0..1, |world| async move {
        let (group, [_, follower, _]) = Group::formed(&world).await;
        slow_down(&world).await;
        set_round_trip(&world, millis(100)).await;
        let client = Client::new(&world, group.on(follower).timeout(secs(90)), Command::Work(5));
        let read = async {
            world.run_for(secs(1)).await;
            group.on(follower).timeout(secs(2)).read("a".into()).await.expect("the read passes");
        };
        assert_none(&zip(client.stream(13_000, Duration::ZERO), read).await.0);
    });
}

#[test]
#[ignore = "slow"]
fn reads_pass_the_waiting_writes_of_a_shard() {
    check(0..1, |world| async move {
        let group = Group::start(&world, 3, Settings::default().shard(0)).await;
        let [_, follower, _] = group.hosts().await;
        assert_overload_hurts_only_writes(&world, &[group.on(follower)]).await;
    });
}

#[test]
#[ignore = "slow"]
fn twelve_overloaded_shards_stay_ready() {
    check(0..1, |world| async move {
        let disks = world.clone();
        let boot = move |node: Node| {
            let disk = disks.disk_of(&node);
            async move {
                let mut handles = Vec::new();
                // Eleven shards prefer one leader, so that their writes fill a connection. The
                // entries of shard 1 travel on that connection too.
                for shard in (0..11).map(|nth| 3 * nth).chain([1]) {
                    let log = RedbLog::in_memory();
                    let map = Map::working_on(disk.clone());
                    let settings = Settings::default().shard(shard);
                    handles.push(Replicated::start_with(&node, VOTERS, log, map, settings).await?);
                }
                Ok::<_, chinwag_openraft::ReplicaError>(handles)
            }
        };
        let hosts = world.cluster_of(3, boot).await.1;
        world.run_for(secs(3)).await;
        let last = hosts.get(0).expect("it runs")[11].report().await.expect("a leader");
        let handles = hosts.get(host(last.leader)).expect("it runs");
        assert_overload_hurts_only_writes(&world, &handles).await;
    });
}
