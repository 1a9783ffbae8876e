//! One call with many keys.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

use chinwag::{Client, Code, Status};
use chinwag_leases::{Batch, NotHolder, Slots};
use chinwag_sim::{check, millis, secs};
use chinwag_tests::cases::{case, check_cases};
use chinwag_tests::reports::assert_says;

use crate::guests::{guest, observe};
use crate::hits::{Cluster, HitAll, Hits, HitsClient, Refusal, keys};

async fn send(client: Client<Hits>, keys: Vec<String>) -> Answers {
    Ok(HitsClient(client).hit_all(&HitAll(keys)).await?.into_owned()?)
}

type Answers = Result<Vec<Result<u64, NotHolder>>, Status>;

fn batch(slots: &Slots) -> Batch<String> {
    slots.batch(keys(100), |key| key)
}

#[test]
fn each_holder_gets_one_message_and_only_refused_keys_are_sent_again() {
    check(0..1, |world| async move {
        let cluster = Cluster::start(&world, Refusal::OfCheck).await;
        let slots = cluster.slots(0);
        let ledger = || cluster.ledger.lock().expect("whole");
        assert_eq!(slots.batch(keys(0), |key| key).call(send).await, []);

        // Each key gets another count, which shows whose result it is.
        ledger().runs = keys(100).into_iter().zip(0..).collect();
        assert_eq!(batch(&slots).call(send).await, Vec::from_iter((1..=100).map(Ok)));
        assert_eq!(ledger().messages, 3);

        ledger().refusals = [("7".into(), 3), ("8".into(), u32::MAX)].into();
        let mut results = batch(&slots).timeout(secs(1)).call(send).await;
        let refused = results.remove(8).expect_err("it is always refused");
        assert_eq!((refused.code, refused.may_have_run()), (Code::Unavailable, false));
        assert_eq!(results, Vec::from_iter((2..=101).filter(|runs| *runs != 10).map(Ok)));
    });
}

#[test]
#[ignore = "slow"]
fn the_batches_of_a_guest_do_not_stall_in_a_restart() {
    let cases = [
        case("the error of `check`", [0], Refusal::OfCheck),
        case("the default", [1], Refusal::Default),
        case("the default, and no hints", [2], Refusal::DefaultWithoutHints),
    ];
    check_cases(0..3, &cases, |world, refusal| async move {
        let cluster = Cluster::start(&world, refusal).await;
        let slots = observe(&guest(&world).await);
        cluster.restart(2).await;

        for round in 1..=20 {
            let began = world.now();
            let results = slots.batch(keys(100), |key| key).call(send).await;
            assert_eq!(results, vec![Ok(round); 100]);
            assert!(world.now() - began < millis(100), "a batch has stalled");
            world.run_for(millis(250)).await;
        }
    });
}

#[test]
fn a_lost_reply_fails_only_the_keys_of_its_message() {
    check(0..1, |world| async move {
        let cluster = Cluster::start(&world, Refusal::OfCheck).await;
        let slots = cluster.slots(0);
        let lose_reply = async |client: Client<Hits>, keys| {
            let is_lost = client.peer().get() == 2;
            let answers = send(client, keys).await;
            if is_lost { Err(Status::new(Code::ConnectionLost, "")) } else { answers }
        };

        for (key, result) in keys(100).iter().zip(batch(&slots).call(lose_reply).await) {
            let is_lost = slots.holder(slots.slot_of(key)) == Some(2.into());
            let expected = if is_lost { Err(true) } else { Ok(1) };
            assert_eq!(result.map_err(|status| status.may_have_run()), expected);
            assert_eq!(cluster.ledger.lock().expect("whole").runs[key], 1);
        }
    });
}

#[test]
fn a_reply_that_does_not_say_which_keys_have_run_is_not_sent_again() {
    check(0..1, |world| async move {
        let slots = Cluster::start(&world, Refusal::OfCheck).await.slots(0);
        let replies: [(Answers, &str); 2] = [
            (Err(NotHolder::default().into()), "return it for each item"),
            (Ok(Vec::new()), "has returned 0 results"),
        ];

        for (reply, why) in replies {
            let sent = AtomicUsize::new(0);
            let answer = |_: Client<Hits>, keys: Vec<String>| {
                sent.fetch_add(keys.len(), Relaxed);
                std::future::ready(reply.clone())
            };
            for result in batch(&slots).call(answer).await {
                let status = result.expect_err("its result is unknown");
                assert!(status.may_have_run() && status.app_error::<NotHolder>().is_none());
                assert_says(&status.message, &[why]);
            }
            assert_eq!(sent.into_inner(), 100);
        }
    });
}

#[test]
#[ignore = "slow"]
fn no_key_runs_twice_while_holders_leave_die_and_pause() {
    check(0..3, |world| async move {
        let cluster = Cluster::start(&world, Refusal::Default).await;
        let slots = cluster.slots(0);
        world.now_goes_wrong().delay(millis(5), millis(10));
        let soon =
            |seconds| world.at(world.now() + secs(seconds) + millis(world.choose(99).into()));
        soon(1).lasting(secs(1)).leave(2);
        soon(8).lasting(secs(6)).pause(1);
        soon(20).lasting(secs(1)).crash(2);

        let end = world.now() + secs(28);
        let mut outcomes = BTreeMap::new();
        for round in (0..).take_while(|_| world.now() < end) {
            let keys = Vec::from_iter((0..20).map(|key| format!("{round}.{key}")));
            let results = slots.batch(keys.clone(), |key| key).timeout(secs(3)).call(send).await;
            outcomes.extend(keys.into_iter().zip(results));
            world.run_for(millis(50)).await;
        }

        let ledger = cluster.ledger.lock().expect("whole");
        for (key, outcome) in &outcomes {
            let allowed = match outcome {
                Ok(_) => 1..=1,
                Err(status) => 0..=u64::from(status.may_have_run()),
            };
            let runs = ledger.runs.get(key).copied().unwrap_or(0);
            assert!(allowed.contains(&runs), "{key} has run {runs} times: {outcome:?}");
        }
        let failures = outcomes.values().filter(|outcome| outcome.is_err()).count();
        assert!(failures > 0 && failures * 10 < outcomes.len(), "{failures} have failed");
    });
}
