//! One-way messages begin in order and have flow control, to a peer and to the node itself.

use chinwag::{Client, Code};
use chinwag_sim::{check, secs};
use chinwag_tests::authority::{Authority, FOR_EVER, reload};
use futures_util::FutureExt;
use futures_util::future::{join, join_all};

use super::*;

fn numbered(number: u64, wait_ms: u64) -> Plan {
    Plan { number, wait_ms, ..Plan::default() }
}

/// Plays a story with a client for the node itself, and with one for its peer.
fn here_and_there(
    configure: fn(Builder<OnRuntime>) -> Builder<OnRuntime>,
    story: impl AsyncFn(&World, &[Node], Client<Worker>, Worker) + Copy + Send + Sync + 'static,
) {
    for peer in [1, 2] {
        check(0..1, move |world| async move {
            let (nodes, worker) = cluster_with(&world, 2, configure).await;
            story(&world, &nodes, nodes[0].client(peer), worker).await;
        });
    }
}

fn a_loop_loses_nothing(count: u64) {
    here_and_there(
        |it| it,
        async move |_, _, client, worker| {
            (0..count).for_each(|it| client.one_way(&Note(numbered(it, 50))).expect("accepted"));
            client.flush().await.expect("all have begun");
            worker.assert_begun(0, count);
            let most = worker.0.waiting_max.load(SeqCst) as u64;
            assert_eq!(most, count.min(1_024), "handlers that wait overlap");
        },
    );
}

#[test]
#[ignore = "slow"]
fn s5_6_1_accepted_messages_all_begin_in_order() {
    [5, 50, 5_000].into_iter().for_each(a_loop_loses_nothing);
}

#[test]
#[ignore = "slow"]
fn ten_times_as_many_messages_begin_in_order() {
    a_loop_loses_nothing(50_000);
}

#[test]
fn s5_6_1_small_messages_do_not_overtake_large_ones() {
    here_and_there(
        |it| it.rpc(small_limits()),
        async |_, _, client, worker| {
            let note = |number: u64| {
                let payload = padding([0, 250 * KIB, 9 * KIB, 0, 70 * KIB][(number % 5) as usize]);
                Note(Plan { payload, ..numbered(number, 3_000) })
            };
            let notes: Vec<Note> = (0..60).map(note).collect();
            assert_all_ok(join_all(notes.iter().map(|note| client.send(note))).await);
            client.flush().await.expect("all have begun");
            worker.assert_begun(0, 60);
        },
    );
}

/// It takes longer than the default timeout, to send and to flush.
#[test]
#[ignore = "slow"]
fn s5_6_2_send_is_slowed_down_to_the_pace_of_a_serial_handler() {
    here_and_there(
        |it| it,
        async |_, _, client, worker| {
            for number in 0..400 {
                let step = Step(Plan { payload: padding(7 * KIB), ..numbered(number, 100) });
                client.send(&step).await.expect("accepted");
                let ahead = number + 1 - worker.begun(0).len() as u64;
                assert!(ahead <= 150, "{ahead} messages are more than the window");
            }
            client.call(&Job(Plan { topic: 1, ..Plan::default() })).await.expect("calls pass");
            client.flush().await.expect("all have begun");
            worker.assert_begun(0, 400);
            assert_eq!(worker.0.waiting_max.load(SeqCst), 1);
        },
    );
}

#[test]
fn s5_6_4_serial_handlers_take_turns_whoever_sends() {
    check(0..2, |world| async move {
        let (nodes, worker) = cluster(&world, 3).await;
        let send = async |(topic, node): (u64, &Node)| {
            let client = node.client::<Worker>(1);
            for number in 0..20 {
                client.send(&Step(Plan { topic, ..numbered(number, 10) })).await?;
            }
            client.flush().await
        };
        assert_all_ok(join_all((0..).zip(&nodes).map(send)).await);
        (0..3).for_each(|topic| worker.assert_begun(topic, 20));
        assert_eq!(worker.0.waiting_max.load(SeqCst), 1);
    });
}

#[test]
fn s5_6_2_a_full_queue_refuses_and_a_wait_that_ends_takes_its_message_back() {
    here_and_there(
        |it| it.rpc(small_limits()),
        async |world, _, client, worker| {
            let step = |number| {
                let wait_ms = if number == 0 { 60_000 } else { 0 };
                Step(Plan { payload: padding(7 * KIB), ..numbered(number, wait_ms) })
            };
            let refused = (0..1_000).find_map(|at| Some((at, client.one_way(&step(at)).err()?)));
            let (accepted, status) = refused.expect("the queue has a bound");
            assert_refused(&status, "`request_budget`");
            for client in [client.clone(), client.clone().timeout(secs(1))] {
                let status = client.send(&step(9_999)).await.expect_err("nothing moves");
                assert!(status.code == Code::DeadlineExceeded && status.never_sent(), "{status}");
                assert_eq!(client.flush().await.map_err(|it| it.code), Err(Code::DeadlineExceeded));
            }
            assert!(client.send(&step(9_999)).now_or_never().is_none(), "it waits, and is dropped");
            // A future that is polled once holds up nobody, and has sent nothing.
            let (held, next) = (step(accepted + 1), step(accepted));
            let mut held = Box::pin(client.send(&held));
            assert!(held.as_mut().now_or_never().is_none());
            client.clone().without_timeout().send(&next).await.expect("room comes");
            world.run_for(secs(10)).await;
            worker.assert_begun(0, accepted + 1);
            assert_eq!((held.await, client.flush().await), (Ok(()), Ok(())));
            worker.assert_begun(0, accepted + 2);
        },
    );
}

#[test]
fn s5_6_6_flush_reports_what_did_not_begin() {
    here_and_there(
        |it| it,
        async |world, nodes, client, worker| {
            let hasty = client.clone().timeout(secs(1));
            client.one_way(&Step(numbered(0, 3_000))).expect("accepted");
            hasty.one_way(&Step(numbered(9, 0))).expect("accepted");
            client.one_way(&Step(numbered(1, 3_000))).expect("accepted");
            let status = client.flush().await.expect_err("one has waited beyond its deadline");
            assert!(status.message.starts_with("1 of the one-way messages"), "{status}");
            assert_eq!(client.flush().await, Ok(()));
            worker.assert_begun(0, 2);

            client.one_way(&Step(numbered(9, 0))).expect("accepted");
            nodes.iter().for_each(|node| assert!(node.remove_service::<Worker>()));
            world.run_for(secs(10)).await;
            let fresh = nodes[0].client::<Worker>(client.peer());
            assert!(fresh.flush().await.is_err(), "any client learns of it, also later");
        },
    );
}

#[test]
fn s5_6_6_a_receiver_that_dies_fails_those_who_wait_and_the_next_flush() {
    check(0..2, |world| async move {
        let (nodes, _) = cluster(&world, 3).await;
        let client = nodes[0].client::<Worker>(2).without_timeout();
        let step = Step(Plan { payload: padding(7 * KIB), ..numbered(0, 600_000) });
        (0..200).for_each(|_| client.one_way(&step).expect("accepted"));
        world.at(world.now() + secs(1)).crash(1);
        let status = client.send(&step).await.expect_err("it is gone");
        assert!(status.never_sent(), "{status}");
        let status = client.flush().await.expect_err("they are lost");
        assert!(
            status.code == Code::ConnectionLost && status.message.starts_with("199 of"),
            "{status}"
        );
    });
}

/// Each handler sends to the node that its message came from, and both mailboxes are full.
#[test]
#[ignore = "slow"]
fn s5_6_5_two_full_mailboxes_do_not_wait_for_each_other() {
    check(0..2, |world| async move {
        let (nodes, worker) = cluster(&world, 2).await;
        let send = async |from: u64, to: u64| {
            let client = nodes[usize::from(from == 2)].client::<Worker>(to).without_timeout();
            for number in 0..400 {
                let (path, payload) = (vec![from], padding(7 * KIB));
                let step = Step(Plan { topic: from, path, payload, ..numbered(number, 0) });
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

/// The handlers send into the mailbox that they come from, which their sender keeps full.
#[test]
fn s5_6_5_a_pipeline_within_one_node_stalls_once() {
    check(0..1, |world| async move {
        let (nodes, worker) = cluster(&world, 1).await;
        let (client, began) = (nodes[0].client::<Worker>(1), world.now());
        for number in 0..600 {
            let (path, payload) = (vec![1], padding(7 * KIB));
            client
                .send(&Step(Plan { path, payload, ..numbered(number, 0) }))
                .await
                .expect("accepted");
        }
        assert!(world.now() - began < secs(3), "it took {:?}", world.now() - began);
        world.run_for(secs(1)).await;
        worker.assert_begun(0, 600);
    });
}

/// The queue takes longer than `drain_timeout`.
#[test]
#[ignore = "slow"]
fn s5_6_3_order_holds_while_connections_are_replaced() {
    check(0..1, |world| async move {
        let (authority, worker) = (Authority::new("demo", 1..=2), Worker::default());
        let nodes = authority.cluster(&world, 2, |_| Ok::<(), String>(())).await;
        nodes[1].add_service(worker.clone()).expect("added");
        let client = nodes[0].client::<Worker>(2);
        for number in 0..450 {
            let step = Step(Plan { payload: padding(7 * KIB), ..numbered(number, 250) });
            client.one_way(&step).expect("accepted");
            if number % 150 == 149 {
                (1..=2).for_each(|id| authority.issue(id, number + id, FOR_EVER));
                reload(&nodes);
                world.run_for(secs(1)).await;
            }
        }
        assert!(nodes[0].stats().connections >= 3, "{:?}", nodes[0].stats().connections);
        client.flush().await.expect("all have begun");
        worker.assert_begun(0, 450);
        world.run_for(secs(5)).await;
        assert_eq!(nodes[0].stats().connections, 1, "the old ones have drained");
    });
}

#[test]
#[ignore = "slow"]
fn s5_9_5_a_sender_that_leaves_delivers_its_queue_first() {
    check(0..2, |world| async move {
        let (nodes, worker) = cluster(&world, 2).await;
        let client = nodes[0].client::<Worker>(2);
        for number in 0..400 {
            let step = Step(Plan { payload: padding(7 * KIB), ..numbered(number, 10) });
            client.one_way(&step).expect("accepted");
        }
        world.now_goes_wrong().leave(0);
        world.run_for(secs(10)).await;
        worker.assert_begun(0, 400);
    });
}

/// More than pass without a yield, and more than the window holds.
#[test]
#[ignore = "slow"]
fn s5_6_1_the_sends_of_one_client_that_wait_together_keep_their_order() {
    here_and_there(
        |it| it,
        async |_, _, client, worker| {
            let step = |number| Step(Plan { payload: padding(4 * KIB), ..numbered(number, 1) });
            let steps: Vec<Step> = (0..400).map(step).collect();
            assert_all_ok(join_all(steps.iter().map(|step| client.send(step))).await);
            client.flush().await.expect("all have begun");
            worker.assert_begun(0, 400);
        },
    );
}

#[test]
fn a_stream_that_ends_at_the_default_timeout_names_the_remedy() {
    here_and_there(
        |it| it,
        async |_, _, client, _| {
            for (client, is_named) in [(client.clone(), true), (client.timeout(secs(5)), false)] {
                let mut call = client.open(&Download(numbered(0, 60_000))).await.expect("opened");
                let status = call.next().await.expect("it fails").expect_err("it is late");
                assert_eq!(status.code, Code::DeadlineExceeded);
                assert_eq!(status.message.contains("`without_timeout`"), is_named, "{status}");
            }
        },
    );
}
