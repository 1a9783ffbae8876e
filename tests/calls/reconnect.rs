//! Calls across the opening, closing and replacement of connections.

use std::cell::Cell;

use chinwag_tests::cases::{case, check_cases};

use super::*;

/// Calls that begin before the connection exists do not know how many the peer takes at once. The
/// excess is sent again as often as needed, because none of it has run (`docs/protocol.md` §5.4).
#[test]
#[ignore = "slow"]
fn a_burst_on_a_new_connection_is_answered_whole() {
    check(0..1, |world| async move {
        let narrow = |builder: Builder<_>, host| match host {
            1 => builder.rpc(rpc::Config { in_flight_max: 4, ..rpc::Config::default() }),
            _ => builder,
        };
        let (nodes, _) = disconnected_pair(&world, narrow).await;
        let calls = (0..20).map(|_| call(nodes[0].client(2), answering(7)));
        assert_all_ok(spawn_all(&nodes[0], calls).await);
    });
}

#[test]
#[ignore = "slow"]
fn a_download_on_a_slow_link_ends_whole_although_the_server_leaves_or_the_key_changes() {
    for leaves in [true, false] {
        check(0..8, move |world| async move {
            let (nodes, _) = cluster_with(&world, 2, encrypted).await;
            // The download takes seconds.
            let bandwidth = Some(400_000 + 1_000 * world.choose(400));
            let delay = millis(world.choose(20).into());
            world.now_goes_wrong().links(Quality { bandwidth, delay, ..Quality::default() });
            let meanwhile = async {
                world.run_for(millis(300 + u64::from(world.choose(500)))).await;
                if leaves { leave_and_shut_down(&nodes[1]).await } else { use_new_key(&nodes) }
            };
            let client = nodes[0].client(2).without_timeout();
            assert_eq!(join(download(&client, 20, 50_000), meanwhile).await.0, Ok(()));
        });
    }
}

#[test]
fn a_large_answer_arrives_although_its_server_leaves_and_shuts_down() {
    check(0..8, |world| async move {
        let (nodes, worker) = cluster_with(&world, 2, encrypted).await;
        world.now_goes_wrong().delay(millis(5 + u64::from(world.choose(40))), Duration::ZERO);
        let meanwhile = async {
            while worker.begun(0).is_empty() {
                world.run_for(millis(1)).await;
            }
            leave_and_shut_down(&nodes[1]).await;
        };
        let answer = call(nodes[0].client(2).without_timeout(), answering(2_000_000));
        assert_eq!(join(answer, meanwhile).await.0, Ok(()));
    });
}

#[test]
#[ignore = "slow"]
fn a_subscription_that_crosses_an_idle_close_goes_on() {
    check(0..8, |world| async move {
        let (nodes, worker) = disconnected_pair(&world, |it, _| encrypted(it)).await;
        world.now_goes_wrong().delay(millis(20), Duration::ZERO);
        call(nodes[0].client(2), Plan::default()).await.expect("answered");
        world.run_for(secs(60) - millis(15) + millis(world.choose(30).into())).await;

        let back = WorkerClient(nodes[1].client(1).without_timeout());
        let mut ids = back.subscribe().await.expect("opened");
        world.run_for(secs(100)).await;
        worker.gate.close();
        assert_eq!(ids.next().await.map(|id| id.map(|id| id.to_native())), Some(Ok(1)));
    });
}

/// Makes more calls of 4 s than there are slots. Returns their results, in the order of their
/// numbers.
async fn exceed_slots(node: &Node) -> Vec<Result<(), Status>> {
    let client = node.client(2).timeout(secs(10));
    spawn_all(node, (0..1_000).map(|number| call(client.clone(), numbered(number, 4_000)))).await
}

#[test]
fn unsent_calls_outlast_a_key_rotation() {
    check(0..1, |world| async move {
        let (nodes, worker) = cluster_with(&world, 2, encrypted).await;
        let rotation = world.run_for(millis(500)).then(|()| rotate(&world, &nodes));
        assert_all_ok(join(exceed_slots(&nodes[0]), rotation).await.0);
        assert_eq!(worker.begun(0).len(), 1_000);
    });
}

#[test]
fn a_reset_fails_only_calls_that_may_have_run() {
    check(0..1, |world| async move {
        let (nodes, worker) = cluster_with(&world, 2, encrypted).await;
        let meanwhile = async {
            world.run_for(millis(500)).await;
            let (begun, client) = (worker.begun(0), nodes[0].client::<Worker>(2));
            // A message of any kind makes the connection carry a byte.
            _ = join(reset(&world, millis(20)), client.send(&Note(numbered(1_000, 0)))).await;
            begun
        };
        let (results, begun) = join(exceed_slots(&nodes[0]), meanwhile).await;
        let failed: Vec<_> = (0..).zip(results).filter(|(_, result)| result.is_err()).collect();
        assert!(!failed.is_empty() && begun.len() < 1_000, "some were cut, and some waited");
        assert_eq!(failed.iter().find(|(number, _)| !begun.contains(number)), None);
    });
}

/// §5.13.5. Both nodes keep small calls, large calls, streams and one-way messages on the wire.
#[test]
#[ignore = "slow"]
fn a_rotation_loses_no_kind_of_call() {
    check(0..2, |world| async move {
        let (nodes, worker) = cluster_with(&world, 2, encrypted).await;
        world.now_goes_wrong().lasting(secs(600)).delay(millis(20), millis(10));
        let (made, is_over) = (Cell::new(0), Cell::new(false));
        let load = async |index: usize| {
            let (kind, client) = (index / 2, nodes[index % 2].client(nodes[1 - index % 2].id()));
            while !is_over.get() {
                let result = match kind {
                    0 | 1 => call(client.clone(), Plan::default().padded(kind * 70_000)).await,
                    2 => download(&client, 1, 5).await,
                    _ => client.one_way(&Job(Plan::default())),
                };
                result.unwrap_or_else(|status| panic!("kind {kind}: {status}"));
                made.set(made.get() + 1);
                world.run_for(millis(10)).await;
            }
        };
        let rotations = async {
            let keys = [0, 1].map(|at| nodes[at].security().expect("it has a secret"));
            for round in 1..=10 {
                let old = keys[0].key_in_use();
                let [new, _] = keys.map(|keys| keys.install(&secret(round)).expect("room"));
                for keys in keys {
                    keys.use_key(new).expect("installed");
                    world.run_for(millis(world.choose(200).into())).await;
                }
                // Let the data that was sent under the old key arrive before that key is removed
                // (`docs/security.md`).
                world.run_for(secs(1)).await;
                for keys in keys {
                    while keys.remove(old).is_err() {
                        world.run_for(millis(100)).await;
                    }
                }
            }
            is_over.set(true);
        };
        join(join_all((0..8).map(load)), rotations).await;
        world.run_for(secs(5)).await;
        assert!(made.get() > 200, "there was load");
        assert_eq!(worker.begun(0).len(), made.get(), "each is handled once");
    });
}

/// §5.8.3. The old connection stays silent for ever, which is the worst case of TCP's backoff.
#[test]
fn new_calls_and_messages_work_within_two_seconds_after_a_partition() {
    #[derive(Clone, Copy)]
    struct Setup {
        is_guest: bool,
        messages: u64,
    }

    let cases = [
        case("calls of a node", [0], Setup { is_guest: false, messages: 0 }),
        case("calls of a guest", [1], Setup { is_guest: true, messages: 0 }),
        case("messages of a node", [2], Setup { is_guest: false, messages: 70 }),
        case("messages of a guest", [3], Setup { is_guest: true, messages: 70 }),
    ];

    check_cases(0..4, &cases, |world, Setup { is_guest, messages }| async move {
        let (nodes, worker) = cluster(&world, 2).await;
        let guest = guest(&world, 0, &nodes[0]).await;
        let client = if is_guest { guest.client(2) } else { nodes[0].client(2) };
        call(client.clone(), answering(1)).await.expect("answered");
        let half_open = Quality { half_open: 1_000_000, ..Quality::default() };
        world.now_goes_wrong().lasting(secs(1)).links(half_open);
        world.now_goes_wrong().lasting(secs(7)).partition([0], [1]);
        for number in 0..70 {
            if number < messages {
                client.one_way(&Note(numbered(number, 0))).expect("accepted");
                world.run_for(millis(100)).await;
            } else {
                assert!(call(client.clone().timeout(millis(100)), answering(1)).await.is_err());
            }
        }
        world.run_for(secs(2)).await;
        assert_eq!(worker.begun(0)[1..], Vec::from_iter(0..messages));
        assert!(timed(&world, call(client, answering(1))).await < millis(10));
    });
}

/// §5.8.3. No call begins during the fault. The connection loses only a reply, or a probe's ping.
#[test]
fn a_connection_is_replaced_also_if_no_call_began_during_the_partition() {
    #[derive(Clone, Copy)]
    struct Setup {
        is_guest: bool,
        /// The timeout of a call that is open when the partition begins.
        open_call: Option<Duration>,
    }

    let cases = [
        case("an idle node", [0], Setup { is_guest: false, open_call: None }),
        case(
            "a guest whose call times out",
            [1],
            Setup { is_guest: true, open_call: Some(secs(3)) },
        ),
        case("a guest whose call waits", [2], Setup { is_guest: true, open_call: Some(FAR) }),
    ];

    check_cases(0..3, &cases, |world, Setup { is_guest, open_call }| async move {
        let (nodes, _) = cluster(&world, 2).await;
        let guest = guest(&world, 0, &nodes[0]).await;
        let client = if is_guest { guest.client(2) } else { nodes[0].client(2) };
        let long_call = |timeout| call(client.clone().timeout(timeout), waiting(2_000));
        let _open = spawn_all(&nodes[0], open_call.into_iter().map(long_call));
        call(client.clone(), answering(1)).await.expect("answered");
        world.run_for(secs(1)).await;
        let half_open = Quality { half_open: 1_000_000, ..Quality::default() };
        world.now_goes_wrong().lasting(secs(7)).links(half_open);
        world.now_goes_wrong().lasting(secs(7)).partition([0], [1]);
        world.run_for(secs(9)).await;
        assert!(timed(&world, call(client.clone(), answering(1))).await < millis(10));
    });
}

/// §5.8.3.
#[test]
fn a_replaced_connection_finishes_its_calls_and_a_slow_one_is_not_replaced() {
    check(0..2, |world| async move {
        let (nodes, _) = cluster(&world, 2).await;
        world.run_for(secs(5)).await;
        let (client, dialed) = (nodes[0].client(2).timeout(FAR), nodes[0].stats().dialed);
        world.now_goes_wrong().lasting(secs(5)).delay(millis(700), Duration::ZERO);
        call(client.clone(), waiting(4_000)).await.expect("answered");
        assert_eq!(nodes[0].stats().dialed, dialed);
        world.run_for(secs(3)).await;

        world.now_goes_wrong().lasting(secs(3)).pause(1);
        call(client, waiting(40_000)).await.expect("it ends on the old connection");
        world.run_for(secs(3)).await;
        assert_eq!((nodes[0].stats().dialed, nodes[0].stats().connections), (dialed + 1, 1));
    });
}
