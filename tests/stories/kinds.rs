//! What is promised of unary calls to a peer also holds for streams, for one-way messages, and for
//! calls of a node to itself. Most clients here name their peer: `balanced` would hide failures.

use std::sync::Arc;
use std::sync::atomic::Ordering::SeqCst;
use std::sync::atomic::{AtomicBool, AtomicUsize};

use chinwag::{
    CallInfo, Client, Code, Config, Context, Interceptor, Node, Outgoing, Raw, Role, Status, View,
    message, service,
};
use chinwag_sim::{World, check, millis, secs};

use crate::encrypted::secret;

/// Is counted, and answered with `answer_len` bytes.
#[message(name = "count", reply = Raw)]
struct Count {
    pad: Vec<u8>,
    answer_len: u32,
}

/// Is never answered.
#[message(name = "hang")]
struct Hang(Vec<u8>);

/// Is counted, and answered after one chunk.
#[message(name = "feed", outgoing = Raw)]
struct Feed;

/// Opens a hundred streams to node 3, one after the other.
#[message(name = "relay")]
struct Relay;

#[derive(Clone, Default)]
struct Work {
    counted: Arc<AtomicUsize>,
    /// Each handler that hangs has a clone.
    hanging: Arc<()>,
}

#[service(name = "work")]
impl Work {
    async fn count(&self, count: View<Count>) -> Raw {
        self.counted.fetch_add(1, SeqCst);
        Raw(vec![0; count.answer_len.to_native() as usize].into())
    }

    async fn hang(&self, _request: View<Hang>) {
        let _hanging = self.hanging.clone();
        std::future::pending::<()>().await;
    }

    async fn relay(&self, cx: &Context, _: View<Relay>) -> Result<(), Status> {
        for _ in 0..100 {
            feed(&cx.client(3)).await?;
        }
        Ok(())
    }

    async fn feed(&self, _: View<Feed>, mut outgoing: Outgoing<Raw>) -> Result<(), Status> {
        self.counted.fetch_add(1, SeqCst);
        outgoing.send(&Raw("chunk".into())).await
    }
}

async fn feed(client: &Client<Work>) -> Result<(), Status> {
    client.open(&Feed).await?.reply().await.map(drop)
}

fn count(len: usize) -> Count {
    Count { pad: vec![0; len], answer_len: 0 }
}

async fn cluster(world: &World, nodes: usize) -> (Vec<Node>, Work) {
    let work = Work::default();
    let offered = work.clone();
    let boot = move |node: &Node| node.add_service(offered.clone());
    let nodes =
        world.cluster_with(nodes, Config::lan(), |builder, _| builder.secret(secret(0)), boot);
    (nodes.await, work)
}

/// Keeps small calls, large calls, streams and one-way messages on the wire, and counts them.
fn load(node: &Node, peer: u64, made: &Arc<AtomicUsize>, is_over: &Arc<AtomicBool>) {
    for kind in 0..4 {
        let (client, own) = (node.client::<Work>(peer), node.clone());
        let (made, is_over) = (made.clone(), is_over.clone());
        node.spawn(async move {
            while !is_over.load(SeqCst) {
                let result = match kind {
                    0 => client.call(&count(0)).await.map(drop),
                    1 => client.call(&count(70_000)).await.map(drop),
                    2 => feed(&client).await,
                    _ => client.one_way(&count(0)),
                };
                result.unwrap_or_else(|status| panic!("kind {kind}: {status}"));
                made.fetch_add(1, SeqCst);
                own.sleep(millis(10)).await;
            }
        });
    }
}

#[test]
#[ignore = "slow"]
fn s5_13_5_a_rotation_loses_no_kind_of_call() {
    check(0..2, |world| async move {
        let (nodes, work) = cluster(&world, 2).await;
        world.now_goes_wrong().lasting(secs(600)).delay(millis(20), millis(10));
        let (made, is_over) = Default::default();
        load(&nodes[0], 2, &made, &is_over);
        load(&nodes[1], 1, &made, &is_over);
        let keys = [0, 1].map(|at| nodes[at].security().expect("it has a secret"));
        for round in 1..=10 {
            let old = keys[0].key_in_use();
            let [new, _] = keys.map(|keys| keys.install(&secret(round)).expect("room"));
            for keys in keys {
                keys.use_key(new).expect("installed");
                world.run_for(millis(world.choose(200).into())).await;
            }
            // What was sent under the old key has to arrive first (`docs/security.md`).
            world.run_for(secs(1)).await;
            for keys in keys {
                while keys.remove(old).is_err() {
                    world.run_for(millis(100)).await;
                }
            }
        }
        is_over.store(true, SeqCst);
        world.run_for(secs(5)).await;
        assert!(made.load(SeqCst) > 200, "there was load");
        assert_eq!(work.counted.load(SeqCst), made.load(SeqCst), "each is handled once");
    });
}

#[test]
#[ignore = "slow"]
fn s5_9_5_the_handlers_of_a_leaving_node_go_on_opening_streams() {
    check(0..8, |world| async move {
        let (nodes, work) = cluster(&world, 3).await;
        for _ in 0..4 {
            let client = nodes[0].client::<Work>(2);
            nodes[0].spawn(async move { drop(client.call(&Relay).await.expect("it finishes")) });
        }
        while work.counted.load(SeqCst) < 40 {
            world.run_for(millis(1)).await;
        }
        world.now_goes_wrong().leave(1);
        world.run_for(secs(10)).await;
        assert_eq!(work.counted.load(SeqCst), 400);
    });
}

#[test]
fn s5_6_1_the_handler_of_a_one_way_message_is_dropped_at_its_deadline() {
    check(0..2, |world| async move {
        let (nodes, work) = cluster(&world, 2).await;
        let before = Arc::strong_count(&work.hanging);
        for peer in [1, 2] {
            let client = nodes[0].client::<Work>(peer);
            client.clone().timeout(secs(2)).one_way(&Hang(Vec::new())).expect("queued");
            client.without_timeout().one_way(&Hang(Vec::new())).expect("queued");
        }
        for hanging in [4, 2] {
            world.run_for(millis(1_500)).await;
            assert_eq!(Arc::strong_count(&work.hanging) - before, hanging);
        }
    });
}

#[test]
#[ignore = "slow"]
fn one_way_messages_of_a_node_to_itself_are_bounded() {
    check(0..1, |world| async move {
        let (nodes, _) = cluster(&world, 1).await;
        let (client, message) = (nodes[0].client::<Work>(1), Hang(vec![0; 1 << 20]));
        let refused = (0..100).find_map(|at| Some((at, client.one_way(&message).err()?.code)));
        assert_eq!(refused, Some((63, Code::Overloaded)), "the budget is 64 MiB");
        world.run_for(secs(6)).await;
        assert_eq!(client.one_way(&message), Ok(()), "the first ones have begun");
    });
}

#[test]
fn s5_7_1_an_answer_is_too_large_wherever_it_comes_from() {
    check(0..1, |world| async move {
        let (nodes, _) = cluster(&world, 2).await;
        // The handler of a long request runs in a task, that of a short local one in place.
        for (peer, len) in [(1, 0), (1, 40_000), (2, 0)] {
            let request = Count { answer_len: 17 << 20, ..count(len) };
            let answer = nodes[0].client::<Work>(peer).call(&request).await.map(drop);
            assert_eq!(
                answer.map_err(|it| (it.code, it.may_have_run())),
                Err((Code::TooLarge, true))
            );
        }
    });
}

#[message(app_error = "denied")]
#[derive(Debug, PartialEq)]
struct Denied(u32);

impl std::fmt::Display for Denied {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "denied by rule {}", self.0)
    }
}

impl Interceptor for Denied {
    fn before(&self, _: &mut CallInfo) -> Result<(), Status> {
        Err(Self(self.0).into())
    }
}

#[test]
fn the_typed_error_of_an_interceptor_reaches_the_caller() {
    check(0..1, |world| async move {
        let (nodes, _) = cluster(&world, 2).await;
        for (role, rule) in [(Role::Inbound, 7), (Role::Outbound, 8)] {
            nodes.iter().for_each(|node| node.add_interceptor(role, Denied(rule)));
            for client in [1, 2].map(|peer| nodes[0].client::<Work>(peer)) {
                for result in [client.call(&count(0)).await.map(drop), feed(&client).await] {
                    let status = result.expect_err("refused");
                    assert_eq!(
                        (status.app_error(), status.may_have_run()),
                        (Some(Denied(rule)), false)
                    );
                }
            }
        }
    });
}

#[test]
fn s5_12_9_one_way_messages_leave_room_for_calls() {
    check(0..1, |world| async move {
        let boot = |node: &Node| node.add_service(Work::default());
        let nodes = world
            .cluster_with(2, Config::lan(), |builder, _| builder.held_max(16 << 20), boot)
            .await;
        let client = nodes[0].client::<Work>(2).without_timeout();
        client.call(&count(0)).await.expect("connected");
        (0..1_024).for_each(|_| client.one_way(&Hang(Vec::new())).expect("queued"));
        world.run_for(secs(1)).await;
        client.call(&count(0)).await.expect("there is room");
    });
}

#[test]
#[ignore = "slow"]
fn a_balanced_client_finds_the_member_with_the_service_every_time() {
    check(0..1, |world| async move {
        let (nodes, _) = cluster(&world, 3).await;
        nodes[1].remove_service::<Work>();
        let client = nodes[0].balanced::<Work>();
        for _ in 0..1_000 {
            client.call(&count(0)).await.expect("node 3 has it");
        }
    });
}

#[test]
fn a_member_that_is_named_twice_counts_once_in_a_quorum() {
    check(0..1, |world| async move {
        let (nodes, _) = cluster(&world, 2).await;
        assert!(nodes[0].fan_out::<Work>([2, 2, 7]).first(2, &count(0)).await.is_err());
    });
}
