//! An accepted one-way message begins once and in order, whatever happens to its connection, its
//! sender or its receiver. Otherwise its loss is reported.

use chinwag_tests::authority::{Authority, FOR_EVER, reload};
use chinwag_tests::cases::{case, check_cases};
use chinwag_tests::log::Log;

use super::*;

/// Returns a message of 8,000 bytes whose handler takes 10 ms. About 130 of them fill the window.
pub(crate) fn bulky(number: u64) -> Step {
    Step(numbered(number, 10).padded(8_000))
}

/// Sends the [`bulky`] messages `numbers`, and flushes.
async fn send_all(client: &Client<Worker>, numbers: std::ops::Range<u64>) -> Result<(), Status> {
    let mut sender = client.sender();
    for number in numbers {
        sender.send(&bulky(number)).await?;
    }
    sender.flush().await
}

#[test]
fn every_sender_that_lost_messages_is_told_and_the_loss_is_logged() {
    check(0..1, |world| async move {
        let (warnings, (nodes, _)) = (Log::warnings(), cluster_with(&world, 2, encrypted).await);
        let mut first = nodes[0].client::<Worker>(2).sender();
        first.send(&Note(Plan::default())).await.expect("accepted");
        first.flush().await.expect("it has begun");
        let mut senders = [first.sender(), first.sender()];
        nodes[1].remove_service::<Worker>();
        for sender in &senders {
            sender.send(&Note(Plan::default())).await.expect("accepted");
        }
        for sender in &mut senders {
            sender.flush().await.expect_err("its message was refused");
            sender.flush().await.expect("it was told");
        }
        assert_ne!(warnings.of(1, "one-way message"), [""; 0]);
    });
}

#[test]
#[ignore = "slow"]
fn messages_stay_in_order_across_a_stall_that_ends_their_connection() {
    let cases = [case("a short stall", [0, 2], secs(16)), case("a long stall", [1], secs(46))];
    check_cases(0..3, &cases, |world, lasts| async move {
        let (nodes, worker) = cluster_with(&world, 2, encrypted).await;
        let stall = Quality { no_streams: true, ..Quality::default() };
        world.at(world.now() + millis(200)).lasting(lasts).links(stall);
        assert_eq!(send_all(&nodes[0].client(2).without_timeout(), 0..300).await, Ok(()));
        worker.assert_begun(0, 300);
    });
}

#[test]
#[ignore = "slow"]
fn waiting_sends_of_a_node_or_a_guest_outlast_a_reset() {
    let cases = [case("a node", [0, 2, 4], false), case("a guest", [1, 3, 5], true)];
    check_cases(0..6, &cases, |world, is_guest| async move {
        let (nodes, worker) = cluster_with(&world, 2, encrypted).await;
        let guest = guest(&world, 0, &nodes[1]).await;
        let client = if is_guest { guest.client(2) } else { nodes[0].client(2) };
        let reset = world.run_for(millis(200)).then(|()| reset(&world, millis(20)));
        assert_eq!(join(send_all(&client, 0..300), reset).await.0, Ok(()));
        worker.assert_begun(0, 300);
        guest.shutdown().await;
    });
}

#[test]
#[ignore = "slow"]
fn waiting_sends_outlast_a_key_rotation() {
    check(0..2, |world| async move {
        let (nodes, worker) = cluster_with(&world, 2, encrypted).await;
        let client = nodes[0].client::<Worker>(2);
        // Fill the queue, so that the later sends wait during the whole key rotation.
        for number in 0..600 {
            client.request::<Step>(&bulky(number)).send_one_way().expect("queued");
        }
        let rotation = world.run_for(millis(200)).then(|()| rotate(&world, &nodes));
        assert_eq!(join(send_all(&client, 600..700), rotation).await.0, Ok(()));
        worker.assert_begun(0, 700);
    });
}

/// §5.6.3. Handling the queued messages takes longer than the `drain_timeout` of a replaced
/// connection.
#[test]
#[ignore = "slow"]
fn order_holds_while_connections_are_replaced() {
    check(0..1, |world| async move {
        let (authority, worker) = (Authority::new("demo", 1..=2), Worker::new(&world));
        let nodes = authority.cluster(&world, 2, worker.boot()).await;
        let mut client = nodes[0].client::<Worker>(2).sender();
        for number in 0..450 {
            client.one_way(&Step(numbered(number, 250).padded(7 * KIB))).expect("accepted");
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
fn a_receiver_that_leaves_finishes_every_accepted_message() {
    check(0..6, |world| async move {
        let (nodes, worker) = cluster_with(&world, 2, encrypted).await;
        let mut client = nodes[0].client::<Worker>(2).sender();
        let mut accepted = 0_u64;
        let sends = async {
            while accepted < 200 && client.send(&Step(numbered(accepted, 30))).await.is_ok() {
                accepted += 1;
                world.run_for(millis(world.choose(2).into())).await;
            }
        };
        let delay = millis(20 + u64::from(world.choose(100)));
        join(sends, world.run_for(delay).then(|()| leave_and_shut_down(&nodes[1]))).await;
        assert!(accepted > 10);
        worker.assert_begun(0, accepted);
        assert_eq!(worker.seen().waiting, 0);
        assert!(worker.seen().cancellations.is_empty());
        assert_eq!(client.flush().await, Ok(()));
    });
}

/// §5.9.5.
#[test]
#[ignore = "slow"]
fn messages_queued_beyond_the_window_arrive_although_either_end_leaves() {
    let cases =
        [case("the sender leaves", [0, 3], true), case("the receiver leaves", [1, 2, 4, 5], false)];
    check_cases(0..6, &cases, |world, sender_leaves| async move {
        let (nodes, worker) = cluster_with(&world, 2, encrypted).await;
        let mut client = nodes[0].client::<Worker>(2).sender();
        call(client.clone(), Plan::default()).await.expect("it connects");
        (1..700).for_each(|number| client.one_way(&bulky(number)).expect("queued"));
        leave_and_shut_down(&nodes[usize::from(!sender_leaves)]).await;
        worker.assert_begun(0, 700);
        if !sender_leaves {
            assert_eq!(client.flush().await, Ok(()));
        }
    });
}

#[test]
fn a_sender_that_leaves_delivers_its_messages_across_resets_and_a_stall() {
    let resets = Quality { reset: 300_000, ..Quality::default() };
    let stall = Quality { no_streams: true, ..Quality::default() };
    for (quality, lasts) in [(resets, secs(3)), (stall, secs(20))] {
        check(0..3, move |world| async move {
            let (nodes, worker) = cluster_with(&world, 2, encrypted).await;
            let client = || nodes[0].client::<Worker>(2);
            for number in 0..100 {
                client().send(&Step(numbered(number, 10))).await.expect("accepted");
            }
            world.now_goes_wrong().lasting(lasts).links(quality);
            (100..200).for_each(|it| client().one_way(&Step(numbered(it, 10))).expect("queued"));
            leave_and_shut_down(&nodes[0]).await;
            worker.assert_begun(0, 200);
        });
    }
}

#[test]
fn a_sender_that_leaves_does_not_wait_for_a_receiver_whose_process_has_ended() {
    check(0..3, |world| async move {
        let (nodes, _) = cluster_with(&world, 2, encrypted).await;
        for _ in 0..2 {
            nodes[0].client::<Worker>(2).send(&Step(waiting(60_000))).await.expect("accepted");
        }
        world.at(world.now() + secs(1)).kill(1);
        let took = timed(&world, nodes[0].leave()).await;
        assert!(took < secs(5), "{took:?}");
    });
}

/// §5.6.6.
#[test]
fn a_receiver_that_dies_fails_those_who_wait_and_the_next_flush() {
    check(0..2, |world| async move {
        let (nodes, _) = cluster(&world, 3).await;
        let mut client = nodes[0].client::<Worker>(2).without_timeout().sender();
        let step = Step(waiting(ENDLESS).padded(7 * KIB));
        (0..200).for_each(|_| client.one_way(&step).expect("accepted"));
        world.at(world.now() + secs(1)).crash(1);
        let status = client.send(&step).await.expect_err("it is gone");
        assert!(status.never_sent(), "{status}");
        let status = client.flush().await.expect_err("they are lost");
        assert_eq!(status.code, Code::ConnectionLost, "{status}");
        assert!(status.message.starts_with("199 of"), "{status}");
    });
}

/// Has each of `count` guests send two messages like `plan` at the same time, and flush.
fn guests_send(count: u64, configure: Configure, plan: fn() -> Plan) {
    check(0..1, move |world| async move {
        let (nodes, worker) = cluster_with(&world, 2, configure).await;
        let mut guests = Vec::new();
        for index in 0..count {
            // Spread the guests over two hosts, because a node limits the connections of
            // non-members from each host.
            guests.push(guest(&world, u32::from(index % 2 == 1), &nodes[1]).await);
        }
        let senders = (0..).zip(&guests).map(|(topic, guest)| {
            let mut client = guest.client::<Worker>(2).sender();
            guest.runtime().spawn(async move {
                for number in 0..2 {
                    client.send(&Step(Plan { topic, number, ..plan() })).await?;
                }
                client.flush().await
            })
        });
        assert_all_ok(join_all(senders.map(|task| task.map(|it| it.expect("it ran")))).await);
        (0..count).for_each(|topic| worker.assert_begun(topic, 2));
        join_all(guests.iter().map(|guest| guest.shutdown())).await;
    });
}

#[test]
#[ignore = "slow"]
fn two_hundred_senders_to_one_serial_handler_all_flush() {
    guests_send(200, encrypted, || waiting(30));
}

#[test]
#[ignore = "slow"]
fn large_messages_of_many_senders_arrive_although_the_receiver_lacks_memory() {
    guests_send(20, |it| encrypted(it).held_max(16 * MIB), || waiting(10).padded(1_000_000));
}

#[test]
fn waiting_messages_go_to_the_present_instance_of_a_service() {
    check(0..2, |world| async move {
        let (nodes, worker) = cluster_with(&world, 2, encrypted).await;
        let mut client = nodes[0].client::<Worker>(2).sender();
        let successor = Worker::new(&world);
        for number in 0..100 {
            client.send(&Step(numbered(number, 10))).await.expect("accepted");
        }
        world.run_for(millis(305)).await;
        nodes[1].remove_service::<Worker>();
        nodes[1].add_service(successor.clone()).expect("added");
        let before = worker.begun(0);
        client.flush().await.expect("all have begun");
        assert_eq!(worker.begun(0), before);
        assert_eq!([before, successor.begun(0)].concat(), Vec::from_iter(0..100));
    });
}
