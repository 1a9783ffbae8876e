//! The return of a shard's leadership to its preferred voter.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use chinwag::Node;
use chinwag::server::{CallInfo, Role};
use chinwag_openraft::{RedbLog, Replicated};
use chinwag_sim::check::At;
use chinwag_sim::fault::{Fault, Quality};
use chinwag_sim::{World, check, millis, secs};
use chinwag_tests::cases::{Case, case, check_cases};
use chinwag_tests::wait::holds_by;

use super::{node, start_on};
use crate::group::{Group, Refuse, VOTERS, host};
use crate::machine::{Map, put};
use crate::watching::metric;

/// The host that runs no replica.
const CLIENT: u32 = 3;

/// Starts three voters of `count` shards, and a host for clients. Host 0 is preferred for shard 0.
async fn cluster(world: &World, count: u64) {
    let own = world.clone();
    let boot = move |node: Node| {
        let disk = own.disk_of(&node);
        let loading = node.condition("loading");
        async move {
            if VOTERS.contains(&node.id().get()) {
                for shard in 0..count {
                    let log = RedbLog::open_simulated(&disk, format!("data/{shard}"));
                    start_on(&node, shard, &VOTERS, log.expect("it opens")).await;
                }
            }
            loading.remove();
            Ok::<(), String>(())
        }
    };
    world.cluster_of(4, boot).await;
    world.run_for(secs(3)).await;
}

fn client(world: &World, shard: u64) -> Replicated<Map> {
    Replicated::client(&node(world, CLIENT), VOTERS).shard(shard)
}

fn leading(world: &World) -> [u64; 3] {
    [0, 1, 2].map(|host| metric(world, host, "replicas_leading"))
}

/// Returns the host that neither leads shard 0 nor is preferred for it.
async fn third_voter(world: &World) -> u32 {
    3 - host(client(world, 0).report().await.expect("a leader").leader)
}

/// The errors of clients that write until the test ends.
#[derive(Clone, Default)]
struct Failures(Arc<Mutex<Vec<String>>>);

impl Failures {
    /// Starts a client of `shard`. A write that takes 2 s fails.
    fn add_writer(&self, world: &World, shard: u64, pause: Duration) {
        let group = client(world, shard).timeout(secs(2));
        let runtime = node(world, CLIENT).runtime();
        let failures = self.clone();
        node(world, CLIENT).spawn(async move {
            loop {
                if let Err(status) = group.write(put("a", "1")).await {
                    failures.0.lock().expect("whole").push(status.to_string());
                }
                runtime.sleep(pause).await;
            }
        });
    }

    fn assert_none(&self) {
        assert_eq!(*self.0.lock().expect("whole"), [""; 0]);
    }
}

/// Lets the node on `host` leave, starts it again, and waits until it is ready.
async fn roll(world: &World, host: u32) {
    node(world, host).leave().await.expect("it leaves");
    world.shut_down(host).await;
    let node = world.start(host).await;
    world.run_for(millis(100)).await;
    node.ready(secs(30)).await.expect("it is back");
}

/// Waits up to `time` until `host` is called with `method`. Returns whether it was.
pub(super) async fn until_called(world: &World, host: u32, method: &str, time: Duration) -> bool {
    let Some(node) = world.node(host) else { return false };
    let called = Arc::new(tokio::sync::Notify::new());
    let notifier = called.clone();
    let method = method.to_owned();
    let observer = Refuse(move |call: &CallInfo| {
        if call.method() == method {
            notifier.notify_one();
        }
        false
    });
    node.add_interceptor(Role::Inbound, observer);
    drop(node);
    let late = async {
        world.run_for(time).await;
        false
    };
    let called = async {
        called.notified().await;
        true
    };
    futures_lite::future::or(called, late).await
}

#[test]
#[ignore = "slow"]
fn leaders_are_even_again_after_a_rolling_restart_and_no_write_fails() {
    check(0..1, |world| async move {
        cluster(&world, 12).await;
        assert_eq!(leading(&world), [4; 3]);
        let failures = Failures::default();
        (0..12).for_each(|shard| failures.add_writer(&world, shard, millis(700)));
        for host in 0..3 {
            roll(&world, host).await;
        }
        let deadline = world.now() + secs(30);
        let is_even = holds_by(&world, deadline, secs(1), async || leading(&world) == [4; 3]).await;
        assert!(is_even, "they lead {:?}", leading(&world));
        world.run_for(secs(3)).await;
        failures.assert_none();
    });
}

#[test]
#[ignore = "slow"]
fn the_wait_doubles_each_time_that_the_preferred_voter_soon_loses_the_leadership() {
    check(0..1, |world| async move {
        cluster(&world, 1).await;
        for wait in [10, 20, 40] {
            roll(&world, 0).await;
            world.run_for(secs(wait - 1)).await;
            assert_eq!(leading(&world)[0], 0, "before {wait} s");
            world.run_for(secs(6)).await;
            assert_eq!(leading(&world)[0], 1, "after {wait} s");
        }
    });
}

#[test]
#[ignore = "slow"]
fn a_group_without_a_number_keeps_its_leader() {
    check(0..1, |world| async move {
        let (group, _) = Group::formed(&world).await;
        roll(&world, 0).await;
        let before = group.on(1).report().await.expect("a leader");
        world.run_for(secs(25)).await;
        assert_eq!(group.on(1).report().await.expect("a leader").term, before.term);
    });
}

/// A write is in flight at each kill. The first one fails, and a later one fails only if the
/// leadership has returned to the killed node.
#[test]
#[ignore = "slow"]
fn a_node_that_is_killed_every_20_s_for_ten_minutes_fails_at_most_two_writes() {
    check(0..1, |world| async move {
        cluster(&world, 1).await;
        let group = client(&world, 0);
        let mut failed = 0;
        for _ in 0..30 {
            group.write(put("a", "1")).await.expect("it has a leader");
            let kill = async {
                until_called(&world, 0, "write", millis(1)).await;
                world.now_goes_wrong().lasting(millis(500)).kill(0);
                world.run_for(secs(20)).await;
            };
            let ((), written) = futures_lite::future::zip(kill, group.write(put("a", "2"))).await;
            failed += u32::from(written.is_err());
        }
        assert!((1..=2).contains(&failed), "{failed} writes have failed");
    });
}

/// The other voters' vote requests are blocked, so only the former leader can resume the writes.
#[test]
#[ignore = "slow"]
fn writes_go_on_when_the_target_of_a_transfer_is_killed() {
    type End = fn(At, u32);
    let cases: [Case<End>; 2] = [case("a kill", [0], At::kill), case("a crash", [1], At::crash)];
    check_cases(0..2, &cases, |world, end| async move {
        cluster(&world, 1).await;
        roll(&world, 0).await;
        let third = third_voter(&world).await;
        for host in [0, third] {
            let refuse = Refuse(|call: &CallInfo| call.method().ends_with("vote"));
            node(&world, host).add_interceptor(Role::Outbound, refuse);
        }
        assert!(until_called(&world, 0, "transfer leader", secs(15)).await);
        end(world.now_goes_wrong(), 0);
        world.run_for(millis(1)).await;
        client(&world, 0).timeout(secs(1)).write(put("a", "1")).await.expect("two of three");
    });
}

/// The target begins to leave before the leadership transfer reaches it, or during the election
/// that the transfer causes.
#[test]
#[ignore = "slow"]
fn no_write_fails_when_the_target_of_a_transfer_leaves() {
    let cases = [
        case("before it hears of the transfer", [0], millis(3)),
        case("during the election", [1], millis(7)),
    ];
    check_cases(0..2, &cases, |world, leave_after| async move {
        cluster(&world, 1).await;
        roll(&world, 0).await;
        let quality = Quality { delay: millis(5), ..Quality::default() };
        world.now_goes_wrong().fault(Fault::Link { from: vec![1, 2], to: vec![0], quality });
        // The third voter hears of the transfer 5 ms before its target does.
        let third = third_voter(&world).await;
        assert!(until_called(&world, third, "transfer leader", secs(15)).await);
        let failures = Failures::default();
        (0..4).for_each(|pause| failures.add_writer(&world, 0, millis(200 + pause)));
        world.run_for(leave_after).await;
        let _slow_extension = node(&world, 0).leave_guard("slow").expect("it runs");
        world.now_goes_wrong().leave(0);
        world.run_for(millis(2_100)).await;
        assert_eq!(leading(&world)[0], 0, "its end would fail the writes that are under way");
        failures.assert_none();
    });
}
