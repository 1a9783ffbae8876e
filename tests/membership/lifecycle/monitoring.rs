//! The metrics and the log lines by which an operator sees a node's failures.

use chinwag::monitoring::MethodStats;
use chinwag::protocol::rpc;
use chinwag::server::Role;
use chinwag::{Builder, Code, Config, Node, Status, service};
use chinwag_sim::{check, secs};
use chinwag_tests::log::Log;
use futures_util::future::join_all;

use super::cluster::bare;

/// A text that would add a line to the log, and overwrite it on a terminal.
const FORGED: &str = "x\nFORGED ERROR\r";

struct Shop;

#[service(name = "shop")]
impl Shop {
    #[method(name = "buy")]
    async fn buy(&self, _count: u64) {}

    #[method(name = "tip", one_way)]
    async fn tip(&self, _cents: u64) -> Result<(), Status> {
        Err(Status::new(Code::AppError, FORGED))
    }
}

/// The shop in a build with other types.
struct Changed;

#[service(name = "shop")]
impl Changed {
    #[method(name = "buy")]
    async fn buy(&self, _count: i64) {}

    #[method(name = "tip", one_way)]
    async fn tip(&self, _cents: i64) {}
}

fn served(node: &Node, method: &str) -> MethodStats {
    node.stats().method(Role::Inbound, "shop", method).expect("it is served").clone()
}

/// Returns the value of `chinwag_method_failures_total` for the served method `buy`.
fn failures(node: &Node) -> Option<u64> {
    let mut page = String::new();
    node.stats().to_openmetrics(&mut page);
    let series = r#"chinwag_method_failures_total{role="inbound",service="shop",method="buy"} "#;
    page.lines().find_map(|line| line.strip_prefix(series)?.parse().ok())
}

#[test]
fn calls_with_another_layout_count_as_failures_of_the_method() {
    check(0..1, |world| async move {
        let nodes = bare(&world, 2).await;
        nodes[1].add_service(Shop).expect("added");

        for caller in &nodes {
            let shop = ChangedClient(caller.client(2));
            for _ in 0..137 {
                shop.buy(1).await.expect_err("it is refused");
            }
            // Only the node itself refuses a one-way message at once.
            assert_eq!(shop.tip(1).await.is_err(), caller.id() == nodes[1].id());
        }
        world.run_for(secs(1)).await;

        let buy = served(&nodes[1], "buy");
        assert_eq!(buy.errors, [(Code::SchemaMismatch, 274)]);
        assert_eq!((buy.calls, buy.in_flight), (274, 0));
        let tip = served(&nodes[1], "tip");
        assert_eq!((tip.one_ways, tip.errors), (2, vec![(Code::SchemaMismatch, 2)]));
    });
}

#[test]
fn a_call_that_a_leaving_node_refuses_counts_as_a_failure_of_the_method() {
    check(0..1, |world| async move {
        let nodes = bare(&world, 2).await;
        nodes[1].add_service(Shop).expect("added");
        let shop = ShopClient(nodes[0].client(2));
        shop.buy(1).await.expect("it is served");

        // The calls go on while the leave is announced, so some are on their way by then.
        let leaver = nodes[1].clone();
        nodes[1].spawn(async move { _ = leaver.leave().await });
        while shop.buy(1).await.is_ok() {}

        let refused = nodes[1].stats().calls_in - served(&nodes[1], "buy").latency.count();
        assert_eq!(refused, 0, "each call that has arrived is counted for its method");
        assert_eq!(served(&nodes[1], "buy").errors, [(Code::Unavailable, 1)]);
    });
}

#[test]
fn calls_beyond_a_limit_of_the_connection_count_as_failures_of_the_method() {
    check(0..1, |world| async move {
        let limited = |builder: Builder<_>, _| {
            builder.rpc(rpc::Config { events_max: 16, ..rpc::Config::default() })
        };
        let serve = |node: &Node| node.add_service(Shop);
        let nodes = world.cluster_with(2, Config::lan(), limited, serve).await;
        let shop = ShopClient(nodes[0].client(2));
        shop.buy(1).await.expect("it is served");

        let answers = join_all((0..100).map(|_| async { shop.buy(1).await })).await;
        let refused = answers.iter().filter(|answer| answer.is_err()).count() as u64;
        assert!(refused > 0, "the calls arrive together");

        let buy = served(&nodes[1], "buy");
        assert_eq!(buy.errors, [(Code::Overloaded, refused)]);
        assert_eq!((buy.calls, buy.in_flight), (101, 0));
    });
}

#[test]
fn the_series_of_failures_begins_at_zero() {
    check(0..1, |world| async move {
        let nodes = bare(&world, 2).await;
        nodes[1].add_service(Shop).expect("added");
        assert_eq!(failures(&nodes[1]), Some(0));

        for _ in 0..50 {
            ChangedClient(nodes[0].client(2)).buy(1).await.expect_err("it is refused");
        }
        assert_eq!(failures(&nodes[1]), Some(50));
    });
}

#[test]
fn a_text_of_the_program_adds_no_line_to_the_log() {
    check(0..1, |world| async move {
        let log = Log::warnings();
        let nodes = bare(&world, 1).await;
        let node = &nodes[0];

        node.add_service(Shop).expect("added");
        ShopClient(node.client(1)).tip(1).await.expect("accepted");
        node.add_seed_provider("instances", || async { Err(std::io::Error::other(FORGED)) });
        world.run_for(secs(5)).await;
        node.spawn_critical("worker", async { Err(FORGED.into()) });
        world.run_for(secs(1)).await;

        let lines = log.take("FORGED");
        for source in ["shop.tip", "no seed has answered", "worker"] {
            assert!(lines.iter().any(|line| line.contains(source)), "{source}: {lines:#?}");
        }
        assert!(!lines.concat().contains(char::is_control), "{lines:#?}");
    });
}

#[tokio::test]
async fn the_message_of_a_panic_adds_no_line_to_the_log() {
    let log = Log::warnings();
    let node = chinwag_tokio::Node::builder(1, ([127, 0, 0, 1], 0).into());
    let node = node.start().await.expect("a free port");
    node.runtime().spawn(async { panic!("{FORGED}") }).await.expect_err("it panics");

    let lines = log.take("FORGED");
    assert!(lines.len() == 1 && lines[0].ends_with(r#"panic="x\nFORGED ERROR\r""#), "{lines:?}");
}

/// Tokio makes the node task yield after 128 datagrams, as if its socket were full.
#[tokio::test]
async fn a_burst_of_payloads_leaves_no_datagram_unsent() {
    const BURST: u64 = 4_000;
    let builder = |id: u64| chinwag_tokio::Node::builder(id, ([127, 0, 0, 1], 0).into());
    let receiver = builder(2).start().await.expect("a free port");
    let sender = builder(1).seed_addrs([receiver.local_addr()]).start().await.expect("a free port");
    sender.wait_for(|view| view.get(receiver.id()).is_some(), secs(60)).await.expect("it joins");

    for _ in 0..BURST {
        sender.send(2, b"hello").expect("accepted");
    }
    while sender.stats().membership.datagrams_out < BURST {
        tokio::task::yield_now().await;
    }
    assert_eq!(sender.stats().datagrams_unsent, 0);
}
