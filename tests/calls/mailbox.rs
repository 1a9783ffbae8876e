//! One-way messages begin in order and have flow control, to a peer and to the node itself.

use std::assert_matches;
use std::pin::pin;

use chinwag::client::OneWaySender;
use chinwag::{Context, View, service};
use chinwag_tests::log::Log;
use futures_util::future::{Either, select};

use super::delivery::bulky;
use super::*;

/// Runs `story` with a sender for the node itself, and again with one for its peer.
fn local_and_remote<S>(limits: fn() -> rpc::Config, story: S)
where
    S: AsyncFn(&World, &[Node], OneWaySender<Worker>, Worker) + Copy + Send + Sync + 'static,
{
    for peer in [1, 2] {
        check(0..1, move |world| async move {
            let (nodes, worker) =
                cluster_of(&world, 2, Config::lan(), move |it, _| it.rpc(limits())).await;
            story(&world, &nodes, nodes[0].client(peer).sender(), worker).await;
        });
    }
}

fn a_loop_loses_nothing(count: u64) {
    local_and_remote(rpc::Config::default, async move |_, _, mut client, worker| {
        (0..count).for_each(|it| client.one_way(&Note(numbered(it, 50))).expect("accepted"));
        client.flush().await.expect("all have begun");
        worker.assert_begun(0, count);
        let most = worker.seen().waiting_max as u64;
        assert_eq!(most, count.min(1_024), "handlers that wait overlap");
    });
}

/// §5.6.1.
#[test]
#[ignore = "slow"]
fn accepted_messages_all_begin_in_order() {
    [5, 50, 5_000].into_iter().for_each(a_loop_loses_nothing);
}

#[test]
#[ignore = "slow"]
fn ten_times_as_many_messages_begin_in_order() {
    a_loop_loses_nothing(50_000);
}

/// §5.6.1.
#[test]
fn small_messages_do_not_overtake_large_ones() {
    local_and_remote(small_limits, async |_, _, mut client, worker| {
        let note = |number: u64| {
            let len = [0, 250 * KIB, 9 * KIB, 0, 70 * KIB][(number % 5) as usize];
            Note(numbered(number, 3_000).padded(len))
        };
        let notes: Vec<Note> = (0..60).map(note).collect();
        assert_all_ok(join_all(notes.iter().map(|note| client.send(note))).await);
        client.flush().await.expect("all have begun");
        worker.assert_begun(0, 60);
    });
}

/// §5.6.2. Sending and flushing each take longer than the default timeout.
#[test]
#[ignore = "slow"]
fn send_is_slowed_down_to_the_pace_of_a_serial_handler() {
    local_and_remote(rpc::Config::default, async |_, _, mut client, worker| {
        for number in 0..400 {
            let step = Step(numbered(number, 100).padded(7 * KIB));
            client.send(&step).await.expect("accepted");
            let ahead = number + 1 - worker.begun(0).len() as u64;
            assert!(ahead <= 150, "{ahead} messages are more than the window");
        }
        client.call(&Job(Plan { topic: 1, ..Plan::default() })).await.expect("calls pass");
        client.flush().await.expect("all have begun");
        worker.assert_begun(0, 400);
        assert_eq!(worker.seen().waiting_max, 1);
    });
}

/// §5.6.4.
#[test]
fn serial_handlers_take_turns_whoever_sends() {
    check(0..2, |world| async move {
        let (nodes, worker) = cluster(&world, 3).await;
        let send = async |(topic, node): (u64, &Node)| {
            let mut client = node.client::<Worker>(1).sender();
            for number in 0..20 {
                client.send(&Step(Plan { topic, ..numbered(number, 10) })).await?;
            }
            client.flush().await
        };
        assert_all_ok(join_all((0..).zip(&nodes).map(send)).await);
        (0..3).for_each(|topic| worker.assert_begun(topic, 20));
        assert_eq!(worker.seen().waiting_max, 1);
    });
}

/// §5.6.2.
#[test]
fn a_full_queue_refuses_and_a_wait_that_ends_takes_its_message_back() {
    local_and_remote(small_limits, async |world, _, mut client, worker| {
        let step = |number| {
            let wait_ms = if number == 0 { 60_000 } else { 0 };
            Step(numbered(number, wait_ms).padded(7 * KIB))
        };
        let refused = (0..1_000).find_map(|at| Some((at, client.one_way(&step(at)).err()?)));
        let (accepted, status) = refused.expect("the queue has a bound");
        assert_refused(&status, "`request_budget`");
        for client in [client.clone(), client.clone().timeout(secs(1))] {
            let status = client.send(&step(9_999)).await.expect_err("nothing moves");
            assert!(status.code == Code::DeadlineExceeded && status.never_sent(), "{status}");
        }
        assert_eq!(client.flush().await.map_err(|it| it.code), Err(Code::DeadlineExceeded));
        assert!(client.send(&step(9_999)).now_or_never().is_none(), "it waits, and is dropped");
        // A future that is polled once holds up nobody, and has sent nothing.
        let (held, next) = (step(accepted + 1), step(accepted));
        let mut held = Box::pin(client.send(&held));
        assert!(held.as_mut().now_or_never().is_none());
        client.clone().without_timeout().send(&next).await.expect("room comes");
        world.run_for(secs(10)).await;
        worker.assert_begun(0, accepted + 1);
        assert_eq!(held.await, Ok(()));
        assert_eq!(client.flush().await, Ok(()));
        worker.assert_begun(0, accepted + 2);
    });
}

/// §5.6.6.
#[test]
fn flush_reports_what_did_not_begin() {
    local_and_remote(rpc::Config::default, async |world, nodes, mut client, worker| {
        // The second message waits for the first one, and then finds no service.
        let of_sender = client.clone();
        let lose_one = async |number| {
            of_sender.one_way(&Step(numbered(number, 3_000))).expect("accepted");
            of_sender.one_way(&Step(numbered(9, 0))).expect("accepted");
            world.run_for(secs(1)).await;
            nodes.iter().for_each(|node| assert!(node.remove_service::<Worker>()));
        };

        lose_one(0).await;
        let status = client.flush().await.expect_err("one is refused");
        assert!(status.message.starts_with("1 of the one-way messages"), "{status}");
        assert_eq!(client.flush().await, Ok(()));
        worker.assert_begun(0, 1);

        nodes.iter().try_for_each(worker.boot()).expect("added");
        lose_one(1).await;
        world.run_for(secs(10)).await;
        assert!(client.flush().await.is_err(), "it learns of a loss however late it asks");
    });
}

/// §5.6.5. Each handler sends to the node that its message came from, and both mailboxes are full.
#[test]
#[ignore = "slow"]
fn two_full_mailboxes_do_not_wait_for_each_other() {
    check(0..2, |world| async move {
        let (nodes, worker) = cluster(&world, 2).await;
        let send = async |from: u64, to: u64| {
            let client = nodes[usize::from(from == 2)].client::<Worker>(to).without_timeout();
            for number in 0..400 {
                let plan = numbered(number, 0).padded(7 * KIB);
                let step = Step(Plan { topic: from, path: vec![from], ..plan });
                client.send(&step).await.expect("accepted");
            }
        };
        let began = world.now();
        join(send(1, 2), send(2, 1)).await;
        assert!(world.now() - began < secs(10), "it took {:?}", world.now() - began);
        world.run_for(secs(10)).await;
        [1, 2].into_iter().for_each(|topic| worker.assert_begun(topic, 400));
    });
}

/// §5.6.5. The handlers send into the mailbox that they come from, which their sender keeps full.
#[test]
fn a_pipeline_within_one_node_stalls_once() {
    check(0..1, |world| async move {
        let (nodes, worker) = cluster(&world, 1).await;
        let (client, began) = (nodes[0].client::<Worker>(1), world.now());
        for number in 0..600 {
            let step = Step(Plan { path: vec![1], ..numbered(number, 0).padded(7 * KIB) });
            client.send(&step).await.expect("accepted");
        }
        assert!(world.now() - began < secs(3), "it took {:?}", world.now() - began);
        world.run_for(secs(1)).await;
        worker.assert_begun(0, 600);
    });
}

/// §5.6.1. The sends exceed both the number that complete without a yield and the window.
#[test]
#[ignore = "slow"]
fn the_sends_of_one_client_that_wait_together_keep_their_order() {
    local_and_remote(rpc::Config::default, async |_, _, mut client, worker| {
        let step = |number| Step(numbered(number, 1).padded(4 * KIB));
        let steps: Vec<Step> = (0..400).map(step).collect();
        assert_all_ok(join_all(steps.iter().map(|step| client.send(step))).await);
        client.flush().await.expect("all have begun");
        worker.assert_begun(0, 400);
    });
}

#[test]
#[ignore = "slow"]
fn a_send_that_loses_a_race_has_sent_nothing() {
    check(0..2, |world| async move {
        let (nodes, worker) = cluster_with(&world, 2, encrypted).await;
        let mut client = nodes[0].client::<Worker>(2).sender();
        let (mut number, mut lost_races) = (0, 0);
        while number < 300 {
            let (message, tick) = (bulky(number), nodes[0].sleep(millis(3)));
            let mut send = pin!(client.send(&message));
            let sent = match (&mut send).now_or_never() {
                Some(sent) => Some(sent),
                // Imitate a `select!` whose other branch wins: `send` is not polled while the
                // window opens, and is then dropped.
                None if lost_races % 2 == 0 => nodes[0].sleep(millis(15)).map(|()| None).await,
                None => match select(pin!(tick), send).await {
                    Either::Left(_) => None,
                    Either::Right((sent, _)) => Some(sent),
                },
            };
            match sent {
                Some(sent) => number += sent.map(|()| 1).expect("accepted"),
                None => lost_races += 1,
            }
        }
        client.flush().await.expect("all have begun");
        assert!(lost_races > 10);
        worker.assert_begun(0, 300);
    });
}

#[test]
#[ignore = "slow"]
fn dropped_sends_that_waited_send_nothing_and_free_their_place() {
    /// At least twice as many small messages as a window holds.
    const MANY: u64 = 16_000;
    check(0..1, |world| async move {
        let (nodes, worker) = cluster_with(&world, 2, encrypted).await;
        let mut client = nodes[0].client::<Worker>(2).sender();
        client.send(&Step(waiting(2_000))).await.expect("accepted");
        let sends = (1..=MANY).map(|number| {
            let (client, runtime) = (client.clone(), nodes[0].runtime());
            async move {
                let sent = runtime.timeout(secs(1), client.send(&Step(numbered(number, 0)))).await;
                sent.ok().map(|accepted| accepted.map(|()| number).expect("accepted"))
            }
        });
        let sent = spawn_all(&nodes[0], sends).await.into_iter().flatten();
        let accepted: Vec<_> = [0].into_iter().chain(sent).chain([MANY + 1]).collect();
        assert!(accepted.len() < 10_000, "the others have waited");
        client.send(&Step(numbered(MANY + 1, 0))).await.expect("accepted");
        client.flush().await.expect("all have begun");
        let mut begun = worker.begun(0);
        begun.sort_unstable();
        assert!(begun == accepted, "{} began, of {}", begun.len(), accepted.len());
    });
}

#[test]
#[ignore = "slow"]
fn one_way_messages_of_a_node_to_itself_are_bounded() {
    check(0..1, |world| async move {
        let (nodes, _) = cluster_with(&world, 1, encrypted).await;
        let (client, message) = (nodes[0].client::<Worker>(1), Job(waiting(ENDLESS).padded(MIB)));
        let refused = (0..100).find_map(|at| Some((at, client.one_way(&message).err()?.code)));
        assert_eq!(refused, Some((63, Code::Overloaded)), "the budget is 64 MiB");
        world.run_for(secs(6)).await;
        assert_eq!(client.one_way(&message), Ok(()), "the first ones have begun");
    });
}

/// At most 1,024 handlers wait at once, and those that have ended do not count.
#[test]
fn one_way_messages_are_handled_however_many_there_were() {
    check(0..1, |world| async move {
        let (nodes, worker) = cluster_with(&world, 2, |it| it.held_max(0)).await;
        let client = nodes[0].client::<Worker>(2);
        for _ in 0..6 {
            (0..300).for_each(|_| client.one_way(&Note(waiting(1))).expect("queued"));
            world.run_for(secs(1)).await;
        }
        let seen = worker.seen();
        assert_eq!((seen.waits.len(), seen.waiting, seen.cancellations.len()), (6 * 300, 0, 0));
    });
}

/// §5.12.9.
#[test]
fn one_way_messages_leave_room_for_calls() {
    check(0..1, |world| async move {
        let (nodes, _) = cluster_with(&world, 2, |it| it.held_max(16 * MIB)).await;
        let client = nodes[0].client::<Worker>(2).without_timeout();
        call(client.clone(), Plan::default()).await.expect("connected");
        (0..1_024).for_each(|_| client.one_way(&Job(waiting(ENDLESS))).expect("queued"));
        world.run_for(secs(1)).await;
        call(client, Plan::default()).await.expect("there is room");
    });
}

/// A service that takes one message at a time, from a mailbox of its own.
struct Actor(Worker);

#[service(name = "actor", own_mailbox)]
impl Actor {
    #[method(one_way, serial)]
    async fn step(&self, cx: &Context, step: View<Step>) {
        self.0.work(cx, &step.0).await;
    }
}

#[test]
fn a_slow_service_with_its_own_mailbox_delays_no_other_service() {
    check(0..1, |world| async move {
        let (nodes, worker) = cluster_with(&world, 2, encrypted).await;
        nodes[1].add_service(Actor(worker.clone())).expect("added");
        for node in &nodes {
            let actor = node.client::<Actor>(2);
            let mut other = node.client::<Worker>(2).sender();
            let start = world.now();
            for _ in 0..60 {
                actor.send(&Step(Plan { topic: 1, ..waiting(1_000) })).await.expect("accepted");
            }
            other.send(&Note(Plan::default())).await.expect("accepted");
            other.flush().await.expect("it has begun");
            assert!(world.now() - start < millis(100));
        }
        assert_eq!((worker.begun(0).len(), worker.begun(1).len()), (2, 1));
    });
}

#[test]
fn a_slow_service_in_the_shared_mailbox_is_named_with_the_remedy() {
    check(0..1, |world| async move {
        let (warnings, (nodes, _)) = (Log::warnings(), cluster_with(&world, 2, encrypted).await);
        for _ in 0..2 {
            nodes[0].client::<Worker>(2).send(&Step(waiting(100_000))).await.expect("accepted");
        }
        world.run_for(secs(90)).await;
        let lines = warnings.of(2, "own_mailbox");
        assert_matches!(&lines[..], [line] if line.contains("worker"), "{lines:?}");
    });
}
