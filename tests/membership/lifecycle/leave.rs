//! A node that leaves stays a working client until it is drained (`docs/protocol.md` §5.9.5).

use std::assert_matches;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::SeqCst};
use std::time::Duration;

use chinwag::{Consistency, Context, Event, Node, Status, View, message, service};
use chinwag_share::Item;
use chinwag_sim::{check, millis, secs};
use chinwag_tests::keys::rotate;
use chinwag_tests::life::desk::{Peer, PeerClient};
use chinwag_tests::life::parts::Parts;
use chinwag_tests::life::scan_port;
use futures_util::future::join;

use super::cluster::{bare, in_last_handler, time_of_leave, with_extensions};

/// With three replicas, the leaving replica stays a voter. With four, it has given up its vote.
#[test]
#[ignore = "slow"]
fn an_open_handler_writes_and_reads_the_store_at_quorum() {
    for count in [3, 4] {
        check(0..1, |world| async move {
            let (nodes, parts) = with_extensions(&world, count, Duration::ZERO).await;
            let [stayer, leaver] = [0, 2].map(|host| parts.get(host).expect("it runs").documents);
            let own = stayer.clone();
            let job = async move {
                own.put("old", "1", Consistency::Quorum).await.expect("written");
                let read = leaver.get("old", Consistency::Quorum).await.expect("read");
                leaver.put("new", read.expect("found"), Consistency::Quorum).await.expect("kept");
                leaver.put("local", "2", Consistency::None).await.expect("kept");
                Ok(())
            };
            in_last_handler(&world, &nodes[2], job).await;
            world.shut_down(2).await;
            let read = stayer.get_many(["new", "local"], Consistency::Quorum).await.expect("read");
            assert_eq!(read, [Some("1".into()), Some("2".into())]);
        });
    }
}

#[test]
#[ignore = "slow"]
fn an_open_handler_publishes() {
    check(0..1, |world| async move {
        let (nodes, parts) = with_extensions(&world, 3, Duration::ZERO).await;
        let [stayer, leaver] = [0, 2].map(|host| parts.get(host).expect("it runs").topics);
        let mut evictions = stayer.subscribe::<u64>("evict").await.expect("subscribed");
        let own = leaver.clone();
        in_last_handler(&world, &nodes[2], async move { Ok(own.publish("evict", &7_u64).await?) })
            .await;
        assert_matches!(evictions.try_next(), Some(Item::Message { body, .. }) if *body == 7);
        assert!(evictions.try_next().is_none(), "there is no gap");
        assert!(leaver.publish("evict", &8_u64).await.is_err(), "the node has left");
    });
}

/// Handles a one-way message long after the announcement of its node's leave.
struct Forwarder(Parts);

#[message(name = "order")]
struct Order {
    is_forwarded: bool,
}

#[service(name = "forwarder")]
impl Forwarder {
    async fn order(&self, cx: &Context, order: View<Order>) {
        if order.is_forwarded {
            self.0.documents.put("order", "1", Consistency::Quorum).await.expect("kept");
            self.0.topics.publish("orders", &7_u64).await.expect("published");
        } else {
            cx.leaving().await;
            cx.runtime().sleep(secs(6)).await;
            let own = cx.node().expect("it runs").client::<Self>(cx.runtime().id());
            own.send(&Order { is_forwarded: true }).await.expect("accepted");
        }
    }
}

#[test]
#[ignore = "slow"]
fn an_accepted_message_sends_one_to_its_own_node_which_writes_and_publishes() {
    check(0..1, |world| async move {
        let (nodes, parts) = with_extensions(&world, 3, Duration::ZERO).await;
        let [stayer, leaver] = [0, 2].map(|host| parts.get(host).expect("it runs"));
        let mut orders = stayer.topics.subscribe::<u64>("orders").await.expect("subscribed");
        nodes[2].add_service(Forwarder(leaver)).expect("added");
        let mut forwarder = nodes[0].client::<Forwarder>(3).sender();
        forwarder.send(&Order { is_forwarded: false }).await.expect("accepted");
        forwarder.flush().await.expect("its handler has begun");
        assert!(time_of_leave(&world, &nodes[2]).await < secs(12));
        world.shut_down(2).await;
        assert_matches!(orders.try_next(), Some(Item::Message { body, .. }) if *body == 7);
        let read = stayer.documents.get("order", Consistency::Quorum).await.expect("read");
        assert_eq!(read, Some("1".into()));
    });
}

#[test]
fn publications_that_are_queued_at_a_change_of_key_outlast_the_leave() {
    for pause_us in [0, 300, 1_000, 3_000] {
        check(0..1, |world| async move {
            let boot = |node: Node| async move {
                node.add_extension(chinwag_share::TopicsExtension::new()).await
            };
            let (config, encrypt) = (chinwag::Config::lan(), chinwag_tests::life::encrypt);
            let (nodes, topics) = world.cluster_of_with(2, config, encrypt, boot).await;
            let [reader, leaver] = [0, 1].map(|host| topics.get(host).expect("it runs"));
            let mut numbers = reader.subscribe::<u64>("t").await.expect("subscribed");
            leaver.ready().await.expect("ready");
            rotate([&nodes[1]], 1);
            world.run_for(Duration::from_micros(pause_us)).await;
            for number in 0..10_u64 {
                leaver.publish("t", &number).await.expect("queued");
            }
            assert!(time_of_leave(&world, &nodes[1]).await < secs(1));
            for number in 0..10 {
                let item = numbers.try_next();
                assert_matches!(item, Some(Item::Message { body, .. }) if *body == number);
            }
        });
    }
}

#[test]
fn a_peer_calls_an_open_handler_back() {
    check(0..2, |world| async move {
        let nodes = bare(&world, 3).await;
        let peer = PeerClient(nodes[2].client(2));
        in_last_handler(&world, &nodes[2], async move { peer.call_back(10).await.map(drop) }).await;
    });
}

#[test]
fn a_peer_calls_back_in_a_call_from_before_the_leave() {
    check(0..2, |world| async move {
        let nodes = bare(&world, 3).await;
        let (peer, leave) = (PeerClient(nodes[2].client(2)), async {
            world.run_for(millis(100)).await;
            time_of_leave(&world, &nodes[2]).await
        });
        let (answer, took) = join(peer.call_back(2_000), leave).await;
        answer.expect("the peer has reached the leaver");
        assert!(took < secs(3), "{took:?}");
    });
}

/// Passes each call on to node 3.
struct Gateway;

#[service(name = "gateway")]
impl Gateway {
    #[method(name = "pass")]
    async fn pass(&self, cx: &Context) -> Result<(), Status> {
        PeerClient(cx.client(3)).ping().await.map(drop)
    }
}

#[test]
fn a_nested_call_is_refused_unless_the_leaver_waits_for_its_caller() {
    check(0..1, |world| async move {
        let nodes = bare(&world, 3).await;
        nodes[1].add_service(Gateway).expect("added");
        let gateway = GatewayClient(nodes[0].client(2));
        let peer = PeerClient(nodes[2].client(2).without_timeout());
        let job = async move {
            // The subscription opens a connection to node 3, but is not a call that the leaver
            // waits for.
            let _subscription = peer.subscribe().await?;
            peer.ping().await?;
            let status = gateway.pass().await.expect_err("the leaver refuses it");
            assert!(status.to_string().contains("is leaving"), "{status}");
            Ok(())
        };
        in_last_handler(&world, &nodes[2], job).await;
    });
}

#[test]
fn an_open_handler_uses_balanced_while_all_other_members_are_replaced() {
    check(0..2, |world| async move {
        world.spare_hosts(1);
        let nodes = bare(&world, 4).await;
        nodes[0].remove_service::<Peer>();
        let (leaver, mut events) = (nodes[3].clone(), nodes[3].watch());
        let job = async move {
            let is_replaced = |view: &chinwag::cluster::Snapshot| {
                view.members().iter().map(|member| member.id.get()).eq([1, 5])
            };
            leaver.wait_for(is_replaced, secs(10)).await.expect("the view is current");
            PeerClient(leaver.balanced()).ping().await.map(drop)
        };
        let replace = async {
            world.run_for(secs(1)).await;
            (1..=2).for_each(|host| world.now_goes_wrong().leave(host));
            world.start(4).await;
        };
        join(in_last_handler(&world, &nodes[3], job), replace).await;
        let events = std::iter::from_fn(|| events.try_next());
        assert_eq!(events.filter(|event| matches!(event, Event::Left(_))).count(), 2);
    });
}

/// Counts long polls.
struct Polled(Arc<AtomicUsize>);

#[service(name = "polled")]
impl Polled {
    #[method(name = "poll")]
    async fn poll(&self, cx: &Context) {
        self.0.fetch_add(1, SeqCst);
        cx.leaving().await;
    }
}

#[test]
fn long_polls_do_not_spin_while_a_guard_is_held() {
    check(0..1, |world| async move {
        let (nodes, polls) = (bare(&world, 2).await, Arc::<AtomicUsize>::default());
        nodes[1].add_service(Polled(polls.clone())).expect("added");
        for _ in 0..10 {
            let client = PolledClient(nodes[0].client(2).without_timeout());
            nodes[0].spawn(async move { while client.poll().await.is_ok() {} });
        }
        world.run_for(secs(1)).await;
        let (guard, sleep) = (nodes[1].leave_guard("slow"), nodes[1].sleep(secs(2)));
        nodes[1].spawn(async move {
            sleep.await;
            drop(guard);
        });
        assert!(time_of_leave(&world, &nodes[1]).await < secs(3));
        assert_eq!(polls.load(SeqCst), 10);
    });
}

#[test]
fn a_port_scanner_does_not_hold_a_leave() {
    check(0..2, |world| async move {
        let nodes = bare(&world, 2).await;
        scan_port(&world, &nodes[1]);
        world.run_for(secs(4) + millis(10)).await;
        let took = time_of_leave(&world, &nodes[1]).await;
        assert!(took < secs(1), "{took:?}");
    });
}

#[test]
#[ignore = "slow"]
fn a_leave_with_nothing_to_finish_takes_a_few_round_trips() {
    check(0..1, |world| async move {
        let (nodes, _parts) = with_extensions(&world, 4, Duration::ZERO).await;
        world.run_for(secs(1)).await;
        let took = time_of_leave(&world, &nodes[3]).await;
        assert!(took < millis(500), "{took:?}");
    });
}
