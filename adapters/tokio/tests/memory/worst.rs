//! A peer fills every buffer of a node whose handlers release nothing. Allocated memory must stay
//! within the bounds of docs/protocol.md §5.7.7 and §5.12.9.

use std::time::Duration;

use chinwag_conformance::probe::PATIENCE;
use chinwag_core::__driver::ConnectionExt;
use chinwag_tokio::Bytes;
use chinwag_tokio::chinwag::Node;
use chinwag_tokio::messages::{Method, Streaming};
use chinwag_tokio::protocol::rpc::{
    Body, Config, Fingerprint, Headers, Request, Shape, Sharing, StreamRef,
};

use crate::common::{ALLOCATED, CHUNK_LEN, Flow, Hold, KIB, MIB, Stall, alone, runtime};
use crate::dialer::{Dialer, Dialing};

const STREAMS: usize = 40;
const SMALL: usize = 60;
/// A connection's limit on one-way handlers. Cancelled handlers have the same limit.
const ONE_WAYS: usize = 1_024;
const LARGE_LEN: usize = 900_000;
/// The most bytes that one small message can keep allocated (§5.7.7).
const SMALL_HELD: usize = 16 * KIB + 8 * KIB + KIB;

/// Returns per-peer limits that are small enough for a test to reach.
fn config() -> Config {
    Config {
        in_flight_max: 128,
        message_len_max: 1 << 20,
        request_budget: 8 << 20,
        stream_reserve_max: 4 << 20,
        stream_pool_max: 4 << 20,
        answers_out_max: 1 << 20,
        methods_max: 16,
        events_max: 64,
        ..Config::default()
    }
}

/// Starts a node that holds at most `held_max` bytes for all peers together.
async fn start(held_max: usize) -> (Node, Flow) {
    let node = Node::builder(1, ([127, 0, 0, 1], 0).into())
        .cluster("test")
        .config(chinwag_tokio::Config::local())
        .held_max(held_max)
        .rpc(config());
    let (node, flow) = (node.start_on(runtime()).await.expect("starts"), Flow::default());
    node.add_service(flow.clone()).expect("added");
    (node, flow)
}

/// Returns a request of depth 2, which may use the whole request budget.
fn deep(method: &'static str, fingerprint: Fingerprint, body: Bytes) -> Request<'static> {
    Request {
        service: "flow",
        method,
        fingerprint,
        headers: Headers::new(),
        deadline: None,
        body: Body::Owned(body),
        attachments: &[],
        shape: Shape::UNARY,
        chunk_len_max: 0,
        depth: 2,
        caller: 0,
        sharing: Sharing::default(),
    }
}

fn hold(len: usize) -> Request<'static> {
    deep(Hold::NAME, Hold::FINGERPRINT, vec![1; len].into())
}

/// Drives the peers until `held` handlers keep their requests and memory use is stable.
async fn settle(peers: &mut [Dialer], dialing: &Dialing, flow: &Flow, held: usize, more: Fill<'_>) {
    let (mut seen, mut looks) = (0, 0);
    while looks < 40 {
        for (at, peer) in peers.iter_mut().enumerate() {
            more(at, peer, dialing);
            peer.turn(dialing).await;
        }
        tokio::time::sleep(Duration::from_millis(5)).await;
        let (count, usage) = (flow.held.count(), ALLOCATED.current_usage() / (64 * KIB));
        assert!(count <= held, "{count} handlers keep what they got, and there is room for {held}");
        looks = if (count, usage) == (held, seen) { looks + 1 } else { 0 };
        seen = usage;
    }
}

#[expect(clippy::print_stdout, reason = "the measured figure, shown with --nocapture")]
#[track_caller]
fn assert_within(holds: usize, bound: usize) {
    println!("the node holds {} KiB, and its bound is {} KiB", holds / KIB, bound / KIB);
    assert!(holds <= bound);
}

/// What a peer does in each turn.
type Fill<'a> = &'a dyn Fn(usize, &mut Dialer, &Dialing);

async fn connect(node: &Node, count: u64) -> (Dialing, Vec<Dialer>) {
    let dialing = Dialing::new(runtime(), Config::default(), node.local_addr());
    let mut peers = Vec::new();
    for id in 0..count {
        peers.push(Dialer::connect(&dialing, 2 + id).await);
    }
    (dialing, peers)
}

/// §5.7.7: the peer sends unread streams, large requests, one-way messages, and small requests with
/// large headers. Each small request keeps a shared buffer allocated.
#[test]
fn what_a_node_holds_for_the_worst_peer_is_bounded() {
    alone(async {
        let (node, flow) = start(1 << 30).await;
        let (dialing, mut peers) = connect(&node, 1).await;
        let before = ALLOCATED.current_usage();
        let now = dialing.runtime.now();
        let machine = &mut peers[0].machine;
        let mut ask =
            |request: Request<'static>| machine.request(now, request).expect("it waits or begins");
        let shape = Shape::CLIENT_STREAMING;
        let streams: Vec<StreamRef> = (0..STREAMS)
            .map(|_| deep(Stall::NAME, Stall::STREAM_FINGERPRINT, Bytes::from_static(b"x")))
            .map(|request| StreamRef::Call(ask(Request { shape, ..request })))
            .collect();
        // Nine large requests of one depth fit into the budget, and the first of each deeper one
        // may exceed it. They are made while slots are free, or the deeper ones would go first.
        for depth in [2; 9].into_iter().chain(3..=7) {
            ask(Request { depth, ..hold(LARGE_LEN) });
        }
        let headers = || Headers::new().with("k", &[1; 8_000]).expect("they fit");
        for _ in 0..SMALL {
            ask(Request { headers: headers(), ..hold(100) });
            // These two requests fill the rest of the node's read buffer and fail at once. The held
            // request above is then all that keeps the buffer allocated.
            for _ in 0..2 {
                ask(Request { method: "nothing", ..hold(8_000) });
            }
        }
        while !peers[0].machine.takes_channels() {
            tokio::time::sleep(Duration::from_millis(5)).await;
            peers[0].turn(&dialing).await;
        }
        peers[0].turn(&dialing).await;
        for _ in 0..ONE_WAYS + 100 {
            let message = Request { headers: headers(), ..hold(8_000) };
            peers[0].machine.try_one_way(now, message).expect("it is written at once");
            peers[0].write(&dialing).await;
        }
        let chunk = Bytes::from(vec![1; CHUNK_LEN - 16]);
        let fill: Fill<'_> = &|_, peer, dialing| {
            for &stream in &streams {
                let chunk = || Body::Owned(chunk.clone());
                while peer.machine.send(dialing.runtime.now(), stream, chunk(), &[]).is_ok() {}
            }
        };
        let held = STREAMS + SMALL + 14 + ONE_WAYS;
        let filled = settle(&mut peers, &dialing, &flow, held, fill);
        tokio::time::timeout(4 * PATIENCE, filled).await.expect("the peer fills what it can");

        let holds = ALLOCATED.current_usage().saturating_sub(before);
        let bound = config().held_max() + 2 * ONE_WAYS * SMALL_HELD;
        assert_within(holds, bound);
        let least = 14 * LARGE_LEN + STREAMS * CHUNK_LEN + 2 * MIB + ONE_WAYS * 16_000;
        assert!(holds >= least, "{} KiB, and it should be {} or more", holds / KIB, least / KIB);
    });
}

/// §5.12.9: each peer stays within its own budget, but together they exceed `held_max`.
#[test]
fn what_a_node_holds_for_all_peers_is_bounded() {
    const PEERS: usize = 6;
    const HELD_MAX: usize = 12 << 20;
    alone(async {
        let (node, flow) = start(HELD_MAX).await;
        let (dialing, mut peers) = connect(&node, PEERS as u64).await;
        let before = ALLOCATED.current_usage();
        for peer in &mut peers {
            for _ in 0..9 {
                peer.machine.request(dialing.runtime.now(), hold(LARGE_LEN)).expect("taken");
            }
        }
        let held = HELD_MAX / (LARGE_LEN + 128);
        let filled = settle(&mut peers, &dialing, &flow, held, &|_, _, _| {});
        tokio::time::timeout(4 * PATIENCE, filled).await.expect("they fill what there is");
        let holds = ALLOCATED.current_usage().saturating_sub(before);
        let bound = HELD_MAX / 3 * 4 + PEERS * MIB;
        assert_within(holds, bound);
        assert!(holds >= held * LARGE_LEN, "{} KiB", holds / KIB);
    });
}
