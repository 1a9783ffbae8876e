//! Calls during a leave (`docs/protocol.md` §5.9.5), and the guards that delay it (§4.11.5).

use chinwag::limits::LEAVE_GUARD_WAIT_MAX;
use chinwag::monitoring::Health;
use chinwag::{Context, service};
use chinwag_tests::log::Log;
use chinwag_tests::seeds;

use super::*;

async fn pair(world: &World) -> [Node; 2] {
    cluster(world, 2).await.0.try_into().expect("two")
}

async fn ask(from: &Node, to: &Node) -> Result<(), Code> {
    call(from.client(to.id()), Plan::default()).await.map_err(|status| status.code)
}

/// §4.11.5.
#[test]
fn a_guard_delays_the_announcement_and_calls_work_meanwhile() {
    check(0..2, |world| async move {
        let [leaver, other] = pair(&world).await;
        let guards = ["store", "lease"].map(|name| leaver.leave_guard(name).expect("in time"));
        assert!(guards[0].leaving().now_or_never().is_none() && !leaver.is_leaving());
        let hand_over = async {
            for guard in guards {
                guard.leaving().await;
                world.run_for(secs(1)).await;
                assert!(leaver.is_leaving() && leaver.health() == Health::Leaving);
                assert!(leaver.leave_guard("late").is_err());
                assert_eq!(other.members().live(), 2);
                assert_eq!(
                    join(ask(&other, &leaver), ask(&leaver, &other)).await,
                    (Ok(()), Ok(()))
                );
            }
        };
        let (took, ()) = join(timed(&world, leaver.leave()), hand_over).await;
        assert!((secs(2)..secs(3)).contains(&took), "{took:?}");
        assert_eq!(ask(&other, &leaver).await, Err(Code::Unavailable));
    });
}

/// §4.11.5.
#[test]
fn the_wait_for_guards_ends_in_time_and_names_them_also_if_nobody_awaits_the_leave() {
    check(0..2, |world| async move {
        let warnings = Log::warnings();
        let [leaver, other] = pair(&world).await;
        drop(leaver.leave_guard("released"));
        let _held = ["raft", "lease", "lease"].map(|name| leaver.leave_guard(name));
        assert!(leaver.leave().now_or_never().is_none());
        world.run_for(LEAVE_GUARD_WAIT_MAX - millis(1)).await;
        assert_eq!((other.members().live(), warnings.of(1, "guards")), (2, vec![]));
        world.run_for(secs(1)).await;
        assert_eq!(other.members().live(), 1);
        let lines = warnings.of(1, r#"guards are still held: "lease" (2 times), "raft" "#);
        assert_eq!(lines.len(), 1, "{:?}", warnings.of(1, ""));
        assert!(timed(&world, leaver.leave()).await < secs(1), "it is the same leave");
    });
}

/// §4.11.5.
#[test]
fn the_wait_for_guards_counts_towards_the_drain_timeout() {
    for drain_timeout in [secs(2), secs(8)] {
        check(0..1, |world| async move {
            let rpc = rpc::Config { drain_timeout, ..rpc::Config::default() };
            let configure = move |builder: Builder<_>, _| builder.rpc(rpc.clone());
            let (nodes, _) = cluster_of(&world, 2, Config::lan(), configure).await;
            nodes[1].spawn(call(nodes[1].client(1).without_timeout(), waiting(ENDLESS)).map(drop));
            world.run_for(secs(1)).await;
            let _held = nodes[0].leave_guard("stuck");
            let took = timed(&world, nodes[0].leave()).await;
            assert!((drain_timeout..drain_timeout + secs(1)).contains(&took), "{took:?}");
        });
    }
}

/// §4.11.5.
#[test]
fn a_subscription_that_awaits_the_leave_ends_whole_and_does_not_hold_it_up() {
    check(0..2, |world| async move {
        let [leaver, other] = pair(&world).await;
        let client = WorkerClient(other.client(leaver.id()).without_timeout());
        let mut news = client.follow().await.expect("opened");
        world.run_for(secs(1)).await;
        assert!(news.next().now_or_never().is_none());
        assert!(timed(&world, leaver.leave()).await < secs(1));
        assert_eq!(*news.next().await.expect("a last word").expect("whole"), 7);
        news.reply().await.expect("it has ended well");
    });
}

/// §4.11.5.
#[test]
fn a_shutdown_signals_and_waits_for_no_guard() {
    check(0..1, |world| async move {
        let [node, other] = pair(&world).await;
        let guard = node.leave_guard("held").expect("in time");
        let (start, end) = (world.now(), async {
            world.run_for(secs(1)).await;
            node.shutdown().await;
        });
        assert!(join(node.leave(), end).await.0.is_err());
        assert!(world.now() - start < secs(2));
        drop(guard);

        let (leaving, ()) = join(other.leaving(), other.shutdown()).await;
        assert_eq!((leaving, other.is_leaving()), ((), false));
        assert!(other.leave_guard("late").is_err());
    });
}

/// §4.11.5.
#[test]
fn an_eviction_signals_and_waits_for_no_guard() {
    check(0..1, |world| async move {
        // Start separate nodes, because the oracles of the world's own nodes do not model
        // evictions.
        let mut nodes: Vec<Node> = Vec::new();
        for (host, of_world) in (0..).zip(pair(&world).await) {
            let node = Node::builder(of_world.id(), (of_world.local_addr().ip(), 8_000).into());
            let node = node.seeds(nodes.first().map(|first| first.local_addr().to_string()));
            nodes.push(node.cluster("own").start_on(world.runtime(host)).await.expect("it starts"));
        }
        nodes[1].add_service(Worker::new(&world)).expect("added");
        nodes[0].wait_for(|view| view.live() == 2, secs(10)).await.expect("they meet");
        let guard = nodes[1].leave_guard("held").expect("in time");
        nodes[0].evict(nodes[1].id()).expect("a member");
        guard.leaving().await;
        assert!(nodes[1].is_leaving() && nodes[1].leave_guard("late").is_err());
        assert!(timed(&world, nodes[1].leave()).await < secs(1));
        for node in nodes {
            node.shutdown().await;
        }
    });
}

/// The leave outlasts the keepalive timeout. If it kept waking itself, simulated time would stop.
#[test]
fn a_leave_waits_quietly_for_a_peer_that_is_frozen() {
    check(0..4, |world| async move {
        let (nodes, _) = cluster_of(&world, 3, Config::wan(), |builder, _| builder).await;
        for peer in &nodes[1..] {
            ask(&nodes[0], peer).await.expect("they are connected");
        }
        world.now_goes_wrong().lasting(secs(40)).pause(1);
        let start = world.now();
        _ = nodes[0].leave().await;
        assert!(world.now() - start <= secs(35), "{:?}", world.now() - start);
    });
}

/// §5.9.5. Each call that the leaver does not answer is reported as not run.
#[test]
#[ignore = "slow"]
fn a_leave_under_load_loses_no_call() {
    check(seeds!(quick: 8, whole: 40), |world| async move {
        let (nodes, _) = cluster(&world, 3).await;
        let until_refused = async |client: Client<Worker>| loop {
            if let Err(status) = call(client.clone(), waiting(1).padded(100)).await {
                break assert!(!status.may_have_run(), "{status}");
            }
        };
        let callers = [&nodes[0], &nodes[2]].map(|node| {
            spawn_all(node, (0..20).map(move |_| until_refused(node.client(2).timeout(secs(30)))))
        });
        world.at(millis(500)).leave(1);
        join_all(callers).await;
    });
}

/// Opens a hundred streams to node 3, one after the other.
struct Relay;

#[service(name = "relay")]
impl Relay {
    #[method(name = "relay")]
    async fn relay(&self, cx: &Context) -> Result<(), Status> {
        for _ in 0..100 {
            download(&cx.client(3), 1, 5).await?;
        }
        Ok(())
    }
}

/// §5.9.5.
#[test]
#[ignore = "slow"]
fn the_handlers_of_a_leaving_node_go_on_opening_streams() {
    check(0..8, |world| async move {
        let (nodes, worker) = cluster_with(&world, 3, encrypted).await;
        nodes[1].add_service(Relay).expect("added");
        let leave = async {
            while worker.begun(0).len() < 40 {
                world.run_for(millis(1)).await;
            }
            world.now_goes_wrong().leave(1);
        };
        let client = RelayClient(nodes[0].client(2));
        assert_all_ok(join(join_all((0..4).map(|_| client.relay())), leave).await.0);
        assert_eq!(worker.begun(0).len(), 400);
    });
}
