//! Calls wait for room until their deadline, and each refusal that stays names its setting.

use std::time::Duration;

use chinwag::{Client, Code, StreamCall};
use chinwag_sim::fault::Quality;
use chinwag_sim::{check, secs};
use chinwag_tests::authority::{Authority, FOR_EVER, reload};
use futures_util::future::{join, join_all, select};
use futures_util::{StreamExt, stream};

use super::*;

/// A deadline that is far away.
const FAR: Duration = secs(600);

/// Makes `count` calls at once. No answer is kept.
async fn at_once(client: &Client<Worker>, count: usize, plan: Plan) -> Vec<Result<(), Status>> {
    let len = plan.len;
    let job = Job(plan);
    let call = async || client.call(&job).await.map(|answer| assert_eq!(answer.len(), len));
    join_all((0..count).map(|_| call())).await
}

fn all_are_answered(count: usize, plan: fn() -> Plan) {
    check(0..1, |world| async move {
        let (nodes, _) = cluster(&world, 2).await;
        assert_all_ok(at_once(&nodes[0].client(2).timeout(FAR), count, plan()).await);
    });
}

fn large_answer() -> Plan {
    Plan { len: 2 * MIB, ..Plan::default() }
}

fn large_slow_request() -> Plan {
    Plan { payload: padding(2 * MIB), wait_ms: 4_000, ..Plan::default() }
}

fn slow() -> Plan {
    Plan { wait_ms: 4_000, ..Plan::default() }
}

/// `buffered` polls none of its calls while the loop works on an answer.
fn a_slow_loop_gets_every_answer(width: usize) {
    check(0..1, |world| async move {
        let (nodes, _) = cluster(&world, 2).await;
        let client = nodes[0].client::<Worker>(2).timeout(FAR);
        let job = Job(Plan { len: 4 * MIB, ..Plan::default() });
        let mut answers = stream::iter(0..width + 4).map(|_| client.call(&job)).buffered(width);
        for place in 0..width + 4 {
            assert_eq!(answers.next().await.expect("one more").expect("answered").len(), 4 * MIB);
            world.run_for(secs(if place < 4 { 30 } else { 0 })).await;
        }
    });
}

/// On a link of 100 Mbit/s, on which 48 answers take eight seconds. The small call has the same
/// method and the default timeout, and is made while they travel.
fn a_small_call_passes_large_answers(count: usize) {
    check(0..1, |world| async move {
        let (nodes, worker) = cluster(&world, 2).await;
        let quality = Quality { bandwidth: Some(12_500_000), ..Default::default() };
        world.now_goes_wrong().links(quality);
        let small = async {
            world.run_for(millis(200)).await;
            let begun = worker.begun(0).len();
            assert!((32..40).contains(&begun), "{begun} answers were made before they could leave");
            let asked = world.now();
            nodes[0].client::<Worker>(2).call(&Job(Plan::default())).await.expect("answered");
            assert!(world.now() - asked < secs(1), "it took {:?}", world.now() - asked);
        };
        let client = nodes[0].client(2).timeout(FAR);
        assert_all_ok(join(at_once(&client, count, large_answer()), small).await.0);
    });
}

#[test]
#[ignore = "slow"]
fn s5_12_7_large_answers_wait_for_their_turn() {
    all_are_answered(48, large_answer);
}

#[test]
#[ignore = "slow"]
fn s5_12_3_large_requests_wait_for_their_turn() {
    all_are_answered(24, large_slow_request);
}

#[test]
#[ignore = "slow"]
fn s5_12_2_calls_wait_until_their_deadline() {
    all_are_answered(1_200, slow);
    all_are_answered(12_000, slow);
}

#[test]
#[ignore = "slow"]
fn s5_12_7_answers_wait_for_a_slow_loop() {
    a_slow_loop_gets_every_answer(8);
}

/// A new request follows each answer, so the small call is soon neither the oldest nor the newest.
#[test]
#[ignore = "slow"]
fn s5_12_7_small_calls_pass_a_bulk_that_is_kept_full() {
    check(0..1, |world| async move {
        let (nodes, _) = cluster_with(&world, 2, |it| it.rpc(small_limits())).await;
        let quality = Quality { bandwidth: Some(1_000_000), ..Default::default() };
        world.now_goes_wrong().links(quality);
        let (bulk, job) = (
            nodes[0].client::<Worker>(2).timeout(FAR),
            Job(Plan { len: 100 * KIB, ..Plan::default() }),
        );
        let answers = stream::iter(0..160).map(|_| bulk.call(&job)).buffer_unordered(80);
        let small = async {
            let client = nodes[0].client::<Worker>(2).timeout(secs(2));
            for _ in 0..6 {
                world.run_for(millis(700)).await;
                client.call(&Job(Plan::default())).await.expect("answered");
            }
        };
        assert_all_ok(join(answers.collect::<Vec<_>>(), small).await.0);
    });
}

#[test]
#[ignore = "slow"]
fn s5_12_7_a_small_call_passes_large_answers() {
    a_small_call_passes_large_answers(48);
}

#[test]
#[ignore = "slow"]
fn ten_times_as_many_large_calls_are_answered() {
    all_are_answered(480, large_answer);
    all_are_answered(240, large_slow_request);
    a_slow_loop_gets_every_answer(80);
    a_small_call_passes_large_answers(480);
}

async fn subscribe(client: &Client<Worker>) -> Result<StreamCall<Download>, Status> {
    let plan = Plan { chunks: 1, len: 10, wait_ms: 1_000_000, ..Plan::default() };
    let mut subscription = client.open(&Download(plan)).await?;
    subscription.next().await.expect("the first chunk, or a failure")?;
    Ok(subscription)
}

#[test]
#[ignore = "slow"]
fn s5_12_2_calls_pass_11_520_subscriptions_and_a_further_one_is_refused() {
    check(0..1, |world| async move {
        let (nodes, _) = cluster(&world, 2).await;
        let endless = nodes[0].client::<Worker>(2).without_timeout();
        let all = join_all((0..12_000).map(|_| subscribe(&endless))).await;
        assert_eq!(all.iter().filter(|opened| opened.is_ok()).count(), 11_520);
        all.iter().filter_map(|it| it.as_ref().err()).for_each(|status| {
            assert_refused(status, "`in_flight_max`");
        });
        let nested = Plan { path: vec![1, 2, 1, 2], wait_ms: 10, ..Plan::default() };
        assert_all_ok(at_once(&nodes[0].client(2), 1, Plan::default()).await);
        assert_all_ok(at_once(&nodes[0].client(2).timeout(FAR), 300, nested).await);
    });
}

/// Their reserves are 75 MiB together.
#[test]
fn s5_12_5_uploads_wait_for_their_reserve() {
    check(0..1, |world| async move {
        let (nodes, _) = cluster(&world, 2).await;
        let client = nodes[0].client::<Worker>(2).timeout(FAR);
        let upload = async || {
            let mut upload = client.open(&Upload(slow())).await?;
            upload.send(&Raw(zeros(100))).await?;
            upload.reply().await
        };
        assert_all_ok(join_all((0..300).map(|_| upload())).await);
    });
}

/// Both wait for longer than five connections last.
#[test]
#[ignore = "slow"]
fn s5_9_3_calls_and_streams_that_wait_outlive_renewals() {
    check(0..1, |world| async move {
        let authority = Authority::new("demo", 1..=2);
        let nodes = authority.cluster(&world, 2, |_| Ok::<(), String>(())).await;
        nodes[1].add_service(Worker::default()).expect("added");
        let client = nodes[0].client::<Worker>(2).timeout(FAR);
        let long = || Plan { wait_ms: 30_000, ..Plan::default() };
        let upload = async || {
            let mut upload = client.open(&Upload(long())).await?;
            upload.send(&Raw(zeros(100))).await?;
            upload.reply().await
        };
        let renew = async {
            for serial in [10, 20, 30, 40, 50] {
                world.run_for(secs(2)).await;
                (1..=2).for_each(|id| authority.issue(id, serial + id, FOR_EVER));
                reload(&nodes);
            }
        };
        // Each connection takes two of the calls.
        let calls = at_once(&client, 11, Plan { payload: padding(11 * MIB), ..long() });
        let ((uploads, calls), ()) =
            join(join(join_all((0..240).map(|_| upload())), calls), renew).await;
        assert_all_ok(uploads);
        assert_all_ok(calls);
    });
}

/// More chains than there are slots, or than the budget holds, from both ends.
#[test]
#[ignore = "slow"]
fn s5_12_10_saturated_chains_of_depth_six_are_answered() {
    for (count, len, is_plain) in [(400, 0, false), (400, 0, true), (8, 290 * KIB, true)] {
        check(0..1, |world| async move {
            // Each of the seven depths has slots of its own from 512 on.
            let limits =
                |it: Builder<_>| it.rpc(rpc::Config { in_flight_max: 512, ..small_limits() });
            let (nodes, _) = cluster_with(&world, 2, limits).await;
            let chains = async |from: u64, to: u64| {
                let (path, payload) = ([from, to].repeat(3), padding(len));
                let plan = Plan { path, payload, is_plain, wait_ms: 3_000, ..Plan::default() };
                let node = &nodes[usize::from(from == 2)];
                assert_all_ok(at_once(&node.client(to).without_timeout(), count, plan).await);
            };
            join(chains(1, 2), chains(2, 1)).await;
        });
    }
}

#[test]
fn s5_12_2_a_chain_that_needs_more_slots_than_there_are_is_refused() {
    check(0..1, |world| async move {
        let one_slot =
            |it: Builder<_>| it.rpc(rpc::Config { in_flight_max: 1, ..Default::default() });
        let (nodes, _) = cluster_with(&world, 2, one_slot).await;
        let plan = Plan { path: vec![1, 2], is_plain: true, ..Plan::default() };
        let ended = at_once(&nodes[0].client(2).without_timeout(), 1, plan).await.remove(0);
        let status = ended.expect_err("the first call has the slot");
        assert!(status.code == Code::Overloaded && status.message.contains("`in_flight_max`"));
    });
}

#[test]
fn s5_12_3_requests_that_handlers_keep_are_waited_for_only_so_long() {
    check(0..1, |world| async move {
        let (nodes, worker) = cluster_with(&world, 2, |it| it.rpc(small_limits())).await;
        let client = nodes[0].client::<Worker>(2).without_timeout();
        let kept = || Plan { payload: padding(250 * KIB), is_kept: true, ..Plan::default() };
        let mut ended = at_once(&client, 5, kept()).await;
        assert_refused(&ended.remove(4).expect_err("four fill it"), "`request_budget`");
        assert_all_ok(ended);
        // Nothing wakes the connection when they are dropped.
        let release = async {
            world.run_for(secs(1)).await;
            worker.0.kept.lock().expect("no panic").clear();
        };
        assert_all_ok(join(at_once(&client, 1, kept()), release).await.0);
    });
}

#[test]
fn a_call_that_runs_out_of_time_says_what_it_waited_for() {
    check(0..1, |world| async move {
        let (nodes, _) = cluster_with(&world, 2, |it| it.rpc(small_limits())).await;
        let (patient, hasty) = (nodes[0].client(2), nodes[0].client(2).timeout(secs(3)));
        let ended = join(at_once(&patient, 96, slow()), async {
            world.run_for(millis(10)).await;
            at_once(&hasty, 1, slow()).await
        });
        let status = ended.await.1.remove(0).expect_err("late");
        assert!(status.code == Code::DeadlineExceeded && status.never_sent(), "{status}");
        assert!(status.message.contains("`in_flight_max`"), "{status}");
    });
}

/// The call waits for the peer's hello, which has the limit.
#[test]
fn s5_7_1_a_first_call_that_is_too_large_for_its_peer_names_its_length() {
    check(0..1, |world| async move {
        let limits = |it: Builder<_>, host| if host == 1 { it.rpc(small_limits()) } else { it };
        let config = Config { refusals: false, sync_interval: secs(3_600), ..Config::lan() };
        let boot = |node: &Node| node.add_service(Worker::default());
        let nodes = world.cluster_with(2, config, limits, boot).await;
        while nodes[0].stats().connections > 0 {
            assert!(world.now() < secs(3_000), "an idle connection ends");
            world.run_for(secs(10)).await;
        }
        let job = Job(Plan { payload: padding(MIB), ..Plan::default() });
        let len = rkyv::to_bytes::<rkyv::rancor::Error>(&job).expect("encoded").len();
        let status = nodes[0].client::<Worker>(2).call(&job).await.expect_err("too large");
        assert_eq!(status.code, Code::TooLarge);
        assert!(status.message.contains(&format!("has {len} bytes, and node 2")), "{status}");
    });
}

/// Its task takes over what the tasks of earlier calls in that slot had.
#[test]
fn a_handler_is_cancelled_in_a_slot_that_was_used_before() {
    check(0..3, |world| async move {
        let (nodes, worker) = cluster(&world, 2).await;
        let client = nodes[0].client::<Worker>(2).timeout(FAR);
        for _ in 0..3 {
            assert_all_ok(at_once(&client, 1, slow()).await);
        }
        let (job, second) = (Job(slow()), world.run_for(secs(1)));
        select(Box::pin(client.call(&job)), Box::pin(second)).await;
        world.run_for(secs(10)).await;
        assert_eq!(worker.0.waiting.load(SeqCst), 1, "it never came to the end of its wait");
        assert_all_ok(at_once(&client, 1, slow()).await);
    });
}

#[test]
fn s5_12_2_a_limit_that_is_set_sheds_load() {
    check(0..1, |world| async move {
        let few = |it: Builder<_>| it.rpc(rpc::Config { waiting_calls_max: 20, ..small_limits() });
        let (nodes, _) = cluster_with(&world, 2, few).await;
        let client = nodes[0].client(2).timeout(FAR);
        assert_all_ok(at_once(&client, 1, Plan::default()).await);
        let ended = at_once(&client, 200, slow()).await;
        let refused: Vec<_> = ended.into_iter().filter_map(Result::err).collect();
        assert_eq!(refused.len(), 200 - 96 - 10);
        assert_refused(&refused[0], "`waiting_calls_max`");
    });
}

/// Handlers that all end at the same moment have been let in before anybody knew of their answers.
#[test]
#[ignore = "slow"]
fn s5_12_7_an_exhausted_node_drops_answers_and_says_so() {
    check(0..1, |world| async move {
        let little = |it: Builder<_>| it.rpc(small_limits()).held_max(MIB);
        let (nodes, _) = cluster_with(&world, 2, little).await;
        let client = nodes[0].client(2).timeout(FAR);
        let plan = |wait_ms| Plan { len: 250 * KIB, wait_ms, ..Plan::default() };
        assert_all_ok(at_once(&client, 90, plan(0)).await);
        let ended = at_once(&client, 90, plan(1_000)).await;
        let status = ended.into_iter().find_map(Result::err).expect("22 MiB do not fit into two");
        assert!(status.may_have_run() && status.message.contains("`held_max`"), "{status}");
        assert_all_ok(at_once(&client, 90, plan(0)).await);
    });
}

#[test]
#[ignore = "slow"]
fn s5_12_2_detached_calls_that_wait_are_bounded() {
    check(0..1, |world| async move {
        let (nodes, worker) = cluster_with(&world, 2, |it| it.rpc(small_limits())).await;
        let holding = Plan { topic: 1, wait_ms: 10_000, ..Plan::default() };
        let client = nodes[0].client(2).timeout(FAR);
        let detached = async {
            world.run_for(secs(1)).await;
            let fan_out = nodes[0].fan_out::<Worker>([2]).without_timeout();
            (0..17_000).for_each(|_| fan_out.begin(&Job(Plan::default())).expect("made").detach());
        };
        assert_all_ok(join(at_once(&client, 96, holding), detached).await.0);
        world.run_for(secs(5)).await;
        assert_eq!(worker.begun(0).len(), 16_384);
    });
}

#[test]
fn a_balanced_call_that_waits_moves_to_a_member_with_room() {
    check(0..2, |world| async move {
        let (nodes, _) = cluster_with(&world, 3, |it| it.rpc(small_limits())).await;
        let holding = Plan { wait_ms: 60_000, ..Plan::default() };
        let client = nodes[0].client(2).timeout(FAR);
        let balanced = async {
            world.run_for(secs(1)).await;
            let (any, job) = (nodes[0].balanced::<Worker>().attempts(1), Job(Plan::default()));
            for _ in 0..6 {
                any.call(&job).await.expect("node 3 has room");
            }
        };
        assert_all_ok(join(at_once(&client, 96, holding), balanced).await.0);
    });
}
