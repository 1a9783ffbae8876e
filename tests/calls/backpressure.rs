//! Calls wait for capacity until their deadline, and each refusal names the setting behind it
//! (`docs/protocol.md` §5.12).

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering::Relaxed};

use chinwag::client::StreamCall;
use chinwag_tests::authority::{Authority, FOR_EVER, reload};
use futures_util::{StreamExt, stream};

use super::*;

fn all_are_answered(count: usize, plan: &Plan) {
    check(0..1, |world| async move {
        let (nodes, _) = cluster(&world, 2).await;
        assert_all_ok(at_once(&nodes[0].client(2).timeout(FAR), count, plan.clone()).await);
    });
}

/// `buffered` polls none of its calls while the loop works on an answer.
fn a_slow_loop_gets_every_answer(width: usize) {
    check(0..1, |world| async move {
        let (nodes, _) = cluster(&world, 2).await;
        let client = nodes[0].client::<Worker>(2).timeout(FAR);
        let job = Job(answering(4 * MIB));
        let mut answers = stream::iter(0..width + 4).map(|_| client.call(&job)).buffered(width);
        for place in 0..width + 4 {
            assert_eq!(answers.next().await.expect("one more").expect("answered").len(), 4 * MIB);
            world.run_for(secs(if place < 4 { 30 } else { 0 })).await;
        }
    });
}

/// Checks that a small call is answered within a second while `count` large answers of the same
/// method are sent. The link carries 100 Mbit/s, so 48 answers take eight seconds.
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
        assert_all_ok(join(at_once(&client, count, answering(2 * MIB)), small).await.0);
    });
}

/// §5.12.7.
#[test]
#[ignore = "slow"]
fn large_answers_wait_for_their_turn() {
    all_are_answered(48, &answering(2 * MIB));
}

/// §5.12.3.
#[test]
#[ignore = "slow"]
fn large_requests_wait_for_their_turn() {
    all_are_answered(24, &waiting(4_000).padded(2 * MIB));
}

/// §5.12.2.
#[test]
#[ignore = "slow"]
fn calls_wait_until_their_deadline() {
    all_are_answered(1_200, &waiting(4_000));
    all_are_answered(12_000, &waiting(4_000));
}

/// §5.12.7.
#[test]
#[ignore = "slow"]
fn answers_wait_for_a_slow_loop() {
    a_slow_loop_gets_every_answer(8);
}

/// §5.12.7. A new request follows each answer, so the small call is soon neither the oldest nor the
/// newest.
#[test]
#[ignore = "slow"]
fn small_calls_pass_a_bulk_that_is_kept_full() {
    check(0..1, |world| async move {
        let (nodes, _) = cluster_with(&world, 2, |it| it.rpc(small_limits())).await;
        let quality = Quality { bandwidth: Some(1_000_000), ..Default::default() };
        world.now_goes_wrong().links(quality);
        let (bulk, job) = (nodes[0].client::<Worker>(2).timeout(FAR), Job(answering(100 * KIB)));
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

/// §5.12.7.
#[test]
#[ignore = "slow"]
fn a_small_call_passes_48_large_answers() {
    a_small_call_passes_large_answers(48);
}

#[test]
#[ignore = "slow"]
fn ten_times_as_many_large_calls_are_answered() {
    all_are_answered(480, &answering(2 * MIB));
    all_are_answered(240, &waiting(4_000).padded(2 * MIB));
    a_slow_loop_gets_every_answer(80);
    a_small_call_passes_large_answers(480);
}

async fn subscribe(client: &Client<Worker>) -> Result<StreamCall<Download>, Status> {
    let plan = Plan { chunks: 1, len: 10, wait_ms: 1_000_000, ..Plan::default() };
    let mut subscription = client.open(&Download(plan)).await?;
    subscription.next().await.expect("the first chunk, or a failure")?;
    Ok(subscription)
}

/// §5.12.2.
#[test]
#[ignore = "slow"]
fn calls_pass_11_520_subscriptions_and_a_further_one_is_refused() {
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

async fn upload(client: &Client<Worker>, wait_ms: u64) -> Result<(), Status> {
    let mut upload = client.open(&Upload(waiting(wait_ms))).await?;
    upload.send(&zeros(100)).await?;
    upload.reply().await.map(drop)
}

/// §5.12.5. The uploads need 75 MiB of stream reserves in total.
#[test]
fn uploads_wait_for_their_reserve() {
    check(0..1, |world| async move {
        let (nodes, _) = cluster(&world, 2).await;
        let client = nodes[0].client::<Worker>(2).timeout(FAR);
        assert_all_ok(join_all((0..300).map(|_| upload(&client, 4_000))).await);
    });
}

/// §5.9.3. The calls and uploads wait through five certificate renewals, each of which replaces the
/// connection.
#[test]
#[ignore = "slow"]
fn calls_and_streams_that_wait_outlive_renewals() {
    check(0..1, |world| async move {
        let authority = Authority::new("demo", 1..=2);
        let nodes = authority.cluster(&world, 2, Worker::new(&world).boot()).await;
        let client = nodes[0].client::<Worker>(2).timeout(FAR);
        let renew = async {
            for serial in [10, 20, 30, 40, 50] {
                world.run_for(secs(2)).await;
                (1..=2).for_each(|id| authority.issue(id, serial + id, FOR_EVER));
                reload(&nodes);
            }
        };
        // Each connection takes two of the calls.
        let calls = at_once(&client, 11, waiting(30_000).padded(11 * MIB));
        let ((uploads, calls), ()) =
            join(join(join_all((0..240).map(|_| upload(&client, 30_000))), calls), renew).await;
        assert_all_ok(uploads);
        assert_all_ok(calls);
    });
}

/// §5.12.10. Both ends start more call chains than the slots or the budget allow.
#[test]
#[ignore = "slow"]
fn saturated_chains_of_depth_six_are_answered() {
    for (count, len, via) in
        [(400, 0, Via::Context), (400, 0, Via::Node), (8, 290 * KIB, Via::Node)]
    {
        check(0..1, |world| async move {
            // Allow 512 calls in flight, which is enough to give each of the seven call depths its
            // own slots.
            let limits =
                |it: Builder<_>| it.rpc(rpc::Config { in_flight_max: 512, ..small_limits() });
            let (nodes, _) = cluster_with(&world, 2, limits).await;
            let chains = async |from: u64, to: u64| {
                let plan = Plan { path: [from, to].repeat(3), via, ..waiting(3_000).padded(len) };
                let node = &nodes[usize::from(from == 2)];
                assert_all_ok(at_once(&node.client(to).without_timeout(), count, plan).await);
            };
            join(chains(1, 2), chains(2, 1)).await;
        });
    }
}

/// §5.12.2.
#[test]
fn a_chain_that_needs_more_slots_than_there_are_is_refused() {
    check(0..1, |world| async move {
        let one_slot =
            |it: Builder<_>| it.rpc(rpc::Config { in_flight_max: 1, ..Default::default() });
        let (nodes, _) = cluster_with(&world, 2, one_slot).await;
        let plan = Plan { path: vec![1, 2], via: Via::Node, ..Plan::default() };
        let ended = at_once(&nodes[0].client(2).without_timeout(), 1, plan).await.remove(0);
        let status = ended.expect_err("the first call has the slot");
        assert!(status.code == Code::Overloaded && status.message.contains("`in_flight_max`"));
    });
}

/// §5.12.11.
#[test]
fn a_message_that_waits_for_the_budget_goes_soon_after_a_handler_has_ended() {
    check(0..1, |world| async move {
        let (nodes, _) = cluster_with(&world, 2, |it| it.rpc(small_limits())).await;
        let mut client = nodes[0].client::<Worker>(2).without_timeout().sender();
        let note = Note(waiting(3_000).padded(250 * KIB));
        let send_four = async {
            for _ in 0..4 {
                client.send(&note).await?;
            }
            client.flush().await
        };

        // The end of a one-way handler does not wake the connection, so the sender has to ask.
        let time = timed(&world, send_four).await;
        assert!((secs(3)..millis(3_200)).contains(&time), "{time:?}");
    });
}

#[test]
fn a_call_that_runs_out_of_time_says_what_it_waited_for() {
    check(0..1, |world| async move {
        let (nodes, _) = cluster_with(&world, 2, |it| it.rpc(small_limits())).await;
        let (patient, hasty) = (nodes[0].client(2), nodes[0].client(2).timeout(secs(3)));
        let ended = join(at_once(&patient, 96, waiting(4_000)), async {
            world.run_for(millis(10)).await;
            at_once(&hasty, 1, waiting(4_000)).await
        });
        let status = ended.await.1.remove(0).expect_err("late");
        assert!(status.code == Code::DeadlineExceeded && status.never_sent(), "{status}");
        assert!(status.message.contains("`in_flight_max`"), "{status}");
    });
}

/// §5.12.2.
#[test]
fn a_limit_that_is_set_sheds_load() {
    check(0..1, |world| async move {
        let few = |it: Builder<_>| it.rpc(rpc::Config { waiting_calls_max: 20, ..small_limits() });
        let (nodes, _) = cluster_with(&world, 2, few).await;
        let client = nodes[0].client(2).timeout(FAR);
        assert_all_ok(at_once(&client, 1, Plan::default()).await);
        let ended = at_once(&client, 200, waiting(4_000)).await;
        let refused: Vec<_> = ended.into_iter().filter_map(Result::err).collect();
        assert_eq!(refused.len(), 200 - 96 - 10);
        assert_refused(&refused[0], "`waiting_calls_max`");
    });
}

/// §5.12.7. The handlers all answer at once, and were admitted before the size of their answers was
/// known.
#[test]
#[ignore = "slow"]
fn an_exhausted_node_drops_answers_and_says_so() {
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

/// §5.12.2.
#[test]
#[ignore = "slow"]
fn detached_calls_that_wait_are_bounded() {
    check(0..1, |world| async move {
        let (nodes, worker) = cluster_with(&world, 2, |it| it.rpc(small_limits())).await;
        let holding = Plan { topic: 1, wait_ms: 10_000, ..Plan::default() };
        let client = nodes[0].client(2).timeout(FAR);
        let detached = async {
            world.run_for(secs(1)).await;
            let fan_out = nodes[0].fan_out::<Worker>([2]).without_timeout();
            for _ in 0..17_000 {
                fan_out.request::<Job>(&Job(Plan::default())).begin().expect("made").detach();
            }
        };
        assert_all_ok(join(at_once(&client, 96, holding), detached).await.0);
        world.run_for(secs(5)).await;
        assert_eq!(worker.begun(0).len(), 16_384);
    });
}

/// Offers `percent` of the capacity of `slots` for 28 s, to a handler of one second. The successes
/// of the last ten seconds must be at least 90 % of the capacity.
fn overload(configure: Configure, slots: u32, percent: u32) {
    check(0..1, move |world| async move {
        let (nodes, _) = cluster_with(&world, 2, configure).await;
        let (client, successes) = (nodes[0].client(2), Arc::new(AtomicU32::new(0)));
        let due = |step| slots * percent * step / 5_000;
        for step in 0..1_400 {
            if step == 900 {
                successes.store(0, Relaxed);
            }
            for _ in due(step)..due(step + 1) {
                let (answer, count) = (call(client.clone(), waiting(1_000)), successes.clone());
                nodes[0]
                    .spawn(answer.map(move |it| _ = count.fetch_add(it.is_ok().into(), Relaxed)));
            }
            world.run_for(millis(20)).await;
        }
        let successes = successes.load(Relaxed);
        assert!(successes >= 9 * slots, "{successes} of {} at {percent} %", 10 * slots);
    });
}

#[test]
#[ignore = "slow"]
fn under_overload_successes_stay_near_capacity() {
    overload(encrypted, 768, 130);
    let few = |it| encrypted(it).rpc(rpc::Config { in_flight_max: 32, ..rpc::Config::default() });
    overload(few, 24, 1_000);
}
