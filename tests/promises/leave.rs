//! The first phase of a leave: guards, and futures that wait for its start (`docs/protocol.md`
//! §4.11.5).

use std::time::Duration;

use chinwag::limits::LEAVE_GUARD_WAIT_MAX;
use chinwag::protocol::rpc;
use chinwag::{Code, Config, Context, Health, Node, Outgoing, Status, service};
use chinwag_sim::{World, check, millis, secs};
use chinwag_tests::log::Log;
use futures_util::FutureExt as _;
use futures_util::future::join;

struct Desk;

#[service(name = "desk")]
impl Desk {
    #[method(name = "ask")]
    async fn ask(&self) {}

    #[method(name = "follow")]
    async fn follow(&self, cx: &Context, mut news: Outgoing<u8>) -> Result<(), Status> {
        cx.leaving().await;
        news.send(&7).await
    }

    #[method(name = "hang")]
    async fn hang(&self) {
        std::future::pending::<()>().await;
    }
}

async fn pair(world: &World) -> [Node; 2] {
    let nodes = world.cluster(2, |node: &Node| node.add_service(Desk)).await;
    nodes.try_into().expect("two")
}

async fn ask(from: &Node, to: &Node) -> Result<(), Code> {
    DeskClient(from.client(to.id())).ask().await.map(drop).map_err(|status| status.code)
}

async fn time_of_leave(world: &World, node: &Node) -> Duration {
    let start = world.now();
    node.leave().await.expect("it leaves");
    world.now() - start
}

#[test]
fn s4_11_5_a_guard_delays_the_announcement_and_calls_work_meanwhile() {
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
        let (took, ()) = join(time_of_leave(&world, &leaver), hand_over).await;
        assert!((secs(2)..secs(3)).contains(&took), "{took:?}");
        assert_eq!(ask(&other, &leaver).await, Err(Code::Unavailable));
    });
}

#[test]
fn s4_11_5_the_wait_for_guards_ends_in_time_and_names_them_also_if_nobody_awaits_the_leave() {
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
        assert!(time_of_leave(&world, &leaver).await < secs(1), "it is the same leave");
    });
}

#[test]
fn s4_11_5_the_wait_for_guards_counts_towards_the_drain_timeout() {
    for drain_timeout in [secs(2), secs(8)] {
        check(0..1, |world| async move {
            let rpc = rpc::Config { drain_timeout, ..rpc::Config::default() };
            let configure = move |builder: chinwag::Builder<_>, _| builder.rpc(rpc.clone());
            let boot = |node: &Node| node.add_service(Desk);
            let nodes = world.cluster_with(2, Config::lan(), configure, boot).await;
            let desk = DeskClient(nodes[1].client(1).without_timeout());
            nodes[1].spawn(async move { _ = desk.hang().await });
            world.run_for(secs(1)).await;
            let _held = nodes[0].leave_guard("stuck");
            let took = time_of_leave(&world, &nodes[0]).await;
            assert!((drain_timeout..drain_timeout + secs(1)).contains(&took), "{took:?}");
        });
    }
}

#[test]
fn s4_11_5_a_subscription_that_awaits_the_leave_ends_whole_and_does_not_hold_it_up() {
    check(0..2, |world| async move {
        let [leaver, other] = pair(&world).await;
        let desk = DeskClient(other.client(leaver.id()).without_timeout());
        let mut news = desk.follow().await.expect("opened");
        world.run_for(secs(1)).await;
        assert!(news.next().now_or_never().is_none());
        assert!(time_of_leave(&world, &leaver).await < secs(1));
        assert_eq!(*news.next().await.expect("a last word").expect("whole"), 7);
        news.reply().await.expect("it has ended well");
    });
}

#[test]
fn s4_11_5_a_shutdown_signals_and_waits_for_no_guard() {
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

#[test]
fn s4_11_5_an_eviction_signals_and_waits_for_no_guard() {
    check(0..1, |world| async move {
        // Beside the world's own nodes, whose oracles know of no eviction.
        let mut nodes: Vec<Node> = Vec::new();
        for (host, of_world) in (0..).zip(pair(&world).await) {
            let node = Node::builder(of_world.id(), (of_world.local_addr().ip(), 8_000).into());
            let node = node.seeds(nodes.first().map(|first| first.local_addr().to_string()));
            nodes.push(node.cluster("own").start_on(world.runtime(host)).await.expect("it starts"));
        }
        nodes[1].add_service(Desk).expect("added");
        nodes[0].wait_for(|view| view.live() == 2, secs(10)).await.expect("they meet");
        let guard = nodes[1].leave_guard("held").expect("in time");
        nodes[0].evict(nodes[1].id()).expect("a member");
        guard.leaving().await;
        assert!(nodes[1].is_leaving() && nodes[1].leave_guard("late").is_err());
        assert!(time_of_leave(&world, &nodes[1]).await < secs(1));
        for node in nodes {
            node.shutdown().await;
        }
    });
}
