//! A leader that is cut off cannot tell that from late answers, and believes for 2 s that it leads.

use std::time::Duration;

use chinwag::Status;
use chinwag_openraft::{Replicated, Settings};
use chinwag_sim::fault::{Fault, Quality};
use chinwag_sim::history::{History, KeyValue, KeyValueOp};
use chinwag_sim::{World, check, millis, secs};
use chinwag_tests::cases::{check_cases, in_turn};
use futures_lite::future::zip;
use futures_util::future::join_all;

use crate::group::{Group, VOTERS};
use crate::machine::{Map, put};

/// The host that does not vote, and reaches all others.
const CLIENT: u32 = 3;

/// Reads or writes the key `a`, and records that in `history`.
async fn record(history: &History<KeyValue>, handle: &Replicated<Map>, value: Option<String>) {
    let result = match value {
        Some(value) => {
            let pending = history.begin(KeyValueOp::Put("a".into(), value.clone()));
            (pending, handle.write(put("a", &value)).await)
        }
        None => (history.begin(KeyValueOp::Get("a".into())), handle.read("a".into()).await),
    };
    match result {
        (pending, Ok(answer)) => pending.ok(answer),
        (pending, Err(status)) if status.may_have_run() => pending.unknown(),
        (pending, Err(_)) => pending.fail(),
    }
}

#[test]
#[ignore = "slow"]
fn reads_are_linearizable_while_answers_are_late_and_the_leader_is_cut_off() {
    let cases = in_turn("delay", [0, 350, 500, 700].map(millis));
    check_cases(0..4, &cases, |world, delay| async move {
        let (group, [leader, one, other]) = Group::formed(&world).await;
        let quality = Quality { delay, ..Quality::default() };
        let late = Fault::Link { from: vec![one, other], to: vec![leader], quality };
        world.now_goes_wrong().fault(late);
        // Answers that are under way still arrive.
        let cut_at = world.now() + millis(3_000 + u64::from(world.choose(1_000)));
        world.at(cut_at).one_way([leader], [one, other]);

        let history = History::default();
        let end = cut_at + secs(4);
        let read = async |number| {
            world.run_for(millis(50) * number).await;
            record(&history, &group.on(leader).timeout(secs(3)), None).await;
        };
        let writes = async {
            record(&history, &group.on(leader), Some("old".into())).await;
            // A write that hangs at the old leader would delay the first one at the new leader.
            world.run_for((cut_at + secs(1)).saturating_sub(world.now())).await;
            while world.now() < end {
                record(&history, &group.on(one), Some(format!("{:?}", world.now()))).await;
                world.run_for(millis(200)).await;
            }
        };
        zip(join_all((0..160).map(read)), writes).await;
        history.check().unwrap_or_else(|error| panic!("{error}"));
        assert_ne!(group.map(one).get("a"), group.map(leader).get("a"), "another leader writes");
    });
}

/// The followers confirm one read, and then hear no more of the leader. Their answers are so late
/// that another leader has written meanwhile, so they must confirm none of the later reads.
#[test]
fn a_read_does_not_join_a_round_that_began_before_it() {
    check(0..2, |world| async move {
        let (group, [leader, one, other]) = Group::formed(&world).await;
        let history = History::default();
        let handle = group.on(leader).timeout(secs(3));
        record(&history, &handle, Some("old".into())).await;
        world.run_for(secs(1)).await;
        record(&history, &handle, None).await;

        let quality = Quality { delay: millis(1_900), ..Quality::default() };
        let late = Fault::Link { from: vec![one, other], to: vec![leader], quality };
        world.now_goes_wrong().fault(late);
        world.at(world.now() + millis(10)).one_way([leader], [one, other]);
        world.run_for(millis(1)).await;
        let began = world.now();

        let confirmed_read = async {
            let read = handle.read("a".into()).await;
            assert_eq!(read.expect("the late answers confirm it").as_deref(), Some("old"));
        };
        // A new handle finds the leader just before its lease ends, and trusts it for a second.
        let client = Replicated::client(&world.node(leader).expect("it runs"), VOTERS);
        let later_read = async |number| {
            world.run_for(millis(700) + millis(50) * number).await;
            record(&history, &client.timeout(secs(3)), None).await;
        };
        let write = async {
            world.run_for(millis(1_100)).await;
            record(&history, &group.on(one), Some("new".into())).await;
            assert!(world.now() - began < millis(1_600), "no read follows the write");
        };
        zip(zip(confirmed_read, write), join_all((0..20).map(later_read))).await;
        history.check().unwrap_or_else(|error| panic!("{error}"));
    });
}

/// Waits for `delay`, and then repeats `request` until it succeeds. Returns the time of that.
async fn succeeds_at<T>(
    world: &World,
    delay: Duration,
    request: impl AsyncFn() -> Result<T, Status>,
) -> Duration {
    world.run_for(delay).await;
    while request().await.is_err() {}
    world.now()
}

#[test]
#[ignore = "slow"]
fn a_client_that_still_reaches_a_cut_off_leader_turns_to_the_next_one_within_two_seconds() {
    check(0..4, |world| async move {
        let group = Group::start(&world, 4, Settings::default()).await;
        let [leader, one, other] = group.hosts().await;
        let client = group.on(CLIENT);
        client.write(put("a", "1")).await.expect("written");
        world.run_for(millis(world.choose(300).into())).await;
        world.now_goes_wrong().partition([leader], [one, other]);
        let cut_at = world.now();

        let requests = async |delay| {
            let write = succeeds_at(&world, delay, async || client.write(put("a", "2")).await);
            let read = succeeds_at(&world, delay, async || client.read("a".into()).await);
            <[Duration; 2]>::from(zip(write, read).await).map(|at| at - cut_at)
        };
        let times = join_all([1, 600, 1_000, 1_400].map(millis).map(requests)).await;
        println!("{times:?}");
        assert!(times.concat().iter().all(|time| *time < secs(2)), "{times:?}");
    });
}
