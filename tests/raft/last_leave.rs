//! Requests of a replica that leaves after the other voters.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use chinwag::Status;
use chinwag_openraft::Settings;
use chinwag_sim::{World, check, millis, secs};
use chinwag_tests::cases::{Case, case, check_cases, combine};

use crate::group::{Group, id};
use crate::machine::put;

type Results = Arc<Mutex<Vec<(String, Result<(), Status>)>>>;

/// Starts a task on `host` that writes a new key every 20 ms, each in a task of its own.
fn keep_writing(world: &World, group: &Group, host: u32) -> Results {
    let results = Results::default();
    let (handle, runtime) = (group.on(host), world.node(host).expect("it runs").runtime());
    let shared = results.clone();
    runtime.clone().spawn(async move {
        for number in 0..u32::MAX {
            let (handle, results) = (handle.clone(), shared.clone());
            runtime.spawn(async move {
                let key = format!("{host} {number}");
                let written = handle.write(put(&key, "")).await.map(drop);
                results.lock().expect("whole").push((key, written));
            });
            runtime.sleep(millis(20)).await;
        }
    });
    results
}

/// Returns the time that the leave of `host` takes.
async fn leave(world: &World, host: u32) -> Duration {
    let began = world.now();
    world.node(host).expect("it runs").leave().await.expect("it leaves");
    world.now() - began
}

#[test]
#[ignore = "slow"]
fn the_last_voter_fails_its_writes_and_leaves_without_their_timeouts() {
    let cases = [case("the leader is last", [0], 0), case("a follower is last", [1], 1)];
    check_cases(0..2, &cases, |world, rank| async move {
        let (group, hosts) = Group::formed(&world).await;
        let last = hosts[rank];
        let results = keep_writing(&world, &group, last);
        for host in hosts.into_iter().filter(|host| *host != last) {
            world.run_for(millis(300)).await;
            leave(&world, host).await;
        }
        world.run_for(millis(300)).await;

        // It takes 1 s to ask the other two whether they would lead.
        let time = leave(&world, last).await;
        assert!(time < millis(1_500), "{time:?}");

        // The last voter has the longest log, so the group now commits all that it has proposed.
        world.start(last).await;
        world.start(hosts[2]).await;
        world.run_for(secs(1)).await;
        group.on(last).write(put("a", "1")).await.expect("two of three");

        let results = results.lock().expect("whole");
        assert!(results.iter().any(|(_, written)| written.is_err()));
        for (key, written) in &*results {
            let is_applied = group.map(last).get(key).is_some();
            match written {
                Ok(()) => assert!(is_applied, "{key} is lost"),
                Err(status) => assert!(status.may_have_run() || !is_applied, "{key}: {status}"),
            }
        }
    });
}

#[test]
#[ignore = "slow"]
fn voters_that_leave_together_wait_for_no_write() {
    check(0..2, |world| async move {
        let (group, hosts) = Group::formed(&world).await;
        for host in hosts {
            keep_writing(&world, &group, host);
        }
        world.run_for(millis(300)).await;

        let times = futures_util::future::join_all(hosts.map(|host| leave(&world, host))).await;
        assert!(times.iter().all(|time| *time < secs(3)), "{times:?}");
    });
}

#[test]
#[ignore = "slow"]
fn a_leaving_replica_still_writes_unless_most_voters_have_left() {
    #[derive(Clone, Copy)]
    enum Others {
        AreSilent,
        Elect,
        DoNotVote,
        WereReplaced,
    }

    let cases = [
        case("the others are silent", [0], Others::AreSilent),
        case("the others elect a leader", [1], Others::Elect),
        case("it is the only voter", [2], Others::DoNotVote),
        case("the old voters have left", [3], Others::WereReplaced),
    ];
    check_cases(0..4, &cases, |world, others| async move {
        let group = Group::start(&world, 4, Settings::default()).await;
        let [leader, leaver, other] = group.hosts().await;
        let handle = group.on(leaver);
        match others {
            Others::AreSilent => {
                for host in [leader, other] {
                    world.now_goes_wrong().lasting(secs(3)).pause(host);
                }
            }
            Others::Elect => world.now_goes_wrong().kill(leader),
            Others::DoNotVote | Others::WereReplaced => {
                let voter = if matches!(others, Others::DoNotVote) { leaver } else { 3 };
                handle.set_voters([id(voter)]).await.expect("changed");
                leave(&world, leader).await;
                leave(&world, other).await;
            }
        }

        let node = world.node(leaver).expect("it runs");
        let guard = node.work_guard("a last write").expect("it does not leave yet");
        let runtime = node.runtime();
        let last_write = runtime.clone().spawn(async move {
            guard.leaving().await;
            runtime.sleep(millis(1)).await;
            handle.write(put("a", "1")).await
        });
        leave(&world, leaver).await;
        last_write.await.expect("it has ended").expect("written");
    });
}

#[test]
#[ignore = "slow"]
fn a_leaving_replica_writes_again_when_the_voters_return() {
    check(0..2, |world| async move {
        let (group, [leader, leaver, other]) = Group::formed(&world).await;
        let handle = group.on(leaver);
        let node = world.node(leaver).expect("it runs");
        let guard = node.work_guard("a last write").expect("it does not leave yet");

        let last_writes = async {
            leave(&world, leader).await;
            leave(&world, other).await;
            let refusal = handle.write(put("a", "1")).await.expect_err("no majority remains");
            assert!(refusal.message.contains("most voters"), "{refusal}");

            world.start(leader).await;
            world.start(other).await;
            world.run_for(secs(2)).await;
            handle.write(put("a", "2")).await.expect("the group works");
            drop(guard);
        };
        futures_util::future::join(leave(&world, leaver), last_writes).await;
    });
}

/// The moment of a worker's last write.
#[derive(Clone, Copy)]
enum Moment {
    /// 50 ms into the leave, whose announcement the worker's guard delays.
    BeforeAnnouncement,
    /// When the node is drained, and refuses calls.
    AfterAnnouncement,
    /// 100 ms after that, when no member may be left to report the later leaves.
    Late,
}

/// Lets `host` leave after `delay`. Returns the time of that, and the result of its last write.
async fn leave_with_worker(
    world: &World,
    group: &Group,
    host: u32,
    delay: Duration,
    moment: Moment,
) -> (Duration, Result<(), Status>) {
    let node = world.node(host).expect("it runs");
    let guard = node.work_guard("a last write").expect("it does not leave yet");
    let handle = group.on(host);
    let runtime = node.runtime();
    let worker = node.runtime().spawn(async move {
        match moment {
            Moment::BeforeAnnouncement => {
                guard.leaving().await;
                runtime.sleep(millis(50)).await;
            }
            Moment::AfterAnnouncement => guard.drained().await,
            Moment::Late => {
                guard.drained().await;
                runtime.sleep(millis(100)).await;
            }
        }
        handle.write(put(&host.to_string(), "last")).await.map(drop)
    });

    world.run_for(millis(10) + delay).await;
    let time = leave(world, host).await;
    (time, worker.await.expect("it has ended"))
}

/// Returns the cases of voters that leave. Each has their ranks in the order of their leaves, where
/// 0 is the leader, and the time between two leaves.
fn leaves() -> Vec<Case<(&'static [usize], Duration)>> {
    let ranks: [Case<&[usize]>; 4] = [
        case("the leader and a follower", [0, 4], &[0, 1]),
        case("both followers", [1, 5], &[1, 2]),
        case("all, the leader first", [2, 6], &[0, 1, 2]),
        case("all, the leader last", [3, 7], &[1, 2, 0]),
    ];
    let gaps =
        [case("at once", [0, 1, 2, 3], millis(0)), case("20 ms apart", [4, 5, 6, 7], millis(20))];
    combine(&ranks, &gaps, |ranks, gap| (ranks, gap))
}

/// Returns the result of each leaver's last write, and asserts that no leave has waited for one.
async fn last_writes(
    world: &World,
    (ranks, gap): (&[usize], Duration),
    moment: Moment,
) -> Vec<Result<(), Status>> {
    let (group, hosts) = Group::formed(world).await;
    let leave = |(rank, turn): (&usize, u32)| {
        leave_with_worker(world, &group, hosts[*rank], gap * turn, moment)
    };
    let ends = futures_util::future::join_all(ranks.iter().zip(0..).map(leave)).await;

    assert!(ends.iter().all(|(time, _)| *time < secs(2)), "{ends:?}");
    ends.into_iter().map(|(_, written)| written).collect()
}

#[test]
#[ignore = "slow"]
fn drained_voters_that_leave_together_wait_for_no_last_write() {
    check_cases(0..8, &leaves(), |world, leaves| async move {
        last_writes(&world, leaves, Moment::AfterAnnouncement).await;
    });
}

#[test]
#[ignore = "slow"]
fn a_write_after_most_voters_have_announced_their_leaves_fails_soon() {
    check_cases(0..8, &leaves(), |world, leaves| async move {
        let results = last_writes(&world, leaves, Moment::Late).await;
        assert!(results.iter().all(Result::is_err), "{results:?}");
    });
}

/// A majority takes calls until the first two workers have ended.
#[test]
#[ignore = "slow"]
fn voters_that_leave_together_keep_a_leader_for_their_last_writes() {
    check_cases(0..8, &leaves(), |world, leaves| async move {
        let results = last_writes(&world, leaves, Moment::BeforeAnnouncement).await;
        assert!(results.iter().flatten().count() >= 2, "{results:?}");
    });
}

#[test]
#[ignore = "slow"]
fn a_drained_voter_still_writes_while_a_majority_stays() {
    let cases = [case("the leader", [0], 0), case("a follower", [1], 1)];
    check_cases(0..2, &cases, |world, rank| async move {
        let (group, hosts) = Group::formed(&world).await;
        let node = world.node(hosts[rank]).expect("it runs");
        let guard = node.work_guard("last writes").expect("it does not leave yet");
        let handle = group.on(hosts[rank]);
        let runtime = node.runtime();
        let worker = node.runtime().spawn(async move {
            guard.drained().await;
            for _ in 0..20 {
                handle.write(put("a", "1")).await?;
                runtime.sleep(millis(50)).await;
            }
            Ok::<(), Status>(())
        });

        leave(&world, hosts[rank]).await;
        worker.await.expect("it has ended").expect("written");
    });
}
