//! The worst peer: it fills whatever a node keeps for it, and its handlers let nothing go. What
//! the allocator counts stays below what docs/protocol.md §5.7.7 and §5.12.9 state.

use std::time::Duration;

use chinwag_conformance::probe::PATIENCE;
use chinwag_tokio::chinwag::Node;
use chinwag_tokio::protocol::rpc::{Body, Config, Fingerprint, Headers, Request, Shape, StreamRef};
use chinwag_tokio::{Bytes, Method, Streaming};

use crate::common::{ALLOCATED, CHUNK_LEN, Flow, Hold, KIB, MIB, Stall, alone, runtime};
use crate::dialer::{Dialer, Dialing};

const STREAMS: usize = 40;
const SMALL: usize = 60;
/// Handlers of one-way messages that a connection may have, and as many cancelled ones.
const ONE_WAYS: usize = 1_024;
const LARGE_LEN: usize = 900_000;
/// What a small message may keep (§5.7.7).
const SMALL_HELD: usize = 16 * KIB + 8 * KIB + KIB;

/// What a peer may have of the node, so that a test can fill it.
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

/// A node that may hold so much for all peers together.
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

/// As of a handler that is called by handlers: it may use all of the budget.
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
    }
}

fn hold(len: usize) -> Request<'static> {
    deep(Hold::NAME, Hold::FINGERPRINT, vec![1; len].into())
}

/// Has the peers go on until so many handlers hold what they got, and nothing more comes.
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

/// §5.7.7: streams that nobody reads, requests that handlers keep, small ones with large headers
/// each of which keeps the memory that others came in, and one-way messages.
#[test]
fn s5_7_7_what_a_node_holds_for_the_worst_peer_is_bounded() {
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
        // A caller holds back all but six, and as many first ones of a depth as fit. They come
        // before the slots are full, or the deeper ones would pass the six.
        for depth in [2; 6].into_iter().chain(3..=7) {
            ask(Request { depth, ..hold(LARGE_LEN) });
        }
        let headers = || Headers::new().with("k", &[1; 8_000]).expect("they fit");
        for _ in 0..SMALL {
            ask(Request { headers: headers(), ..hold(100) });
            // Those that are answered at once leave the first one's memory to it alone.
            for _ in 0..2 {
                ask(Request { method: "nothing", ..hold(8_000) });
            }
        }
        peers[0].turn(&dialing).await;
        for _ in 0..ONE_WAYS + 100 {
            let message = Request { headers: headers(), ..hold(8_000) };
            peers[0].machine.one_way(now, message).expect("it is written at once");
            peers[0].write(&dialing).await;
        }
        let chunk = Bytes::from(vec![1; CHUNK_LEN - 16]);
        let fill: Fill<'_> = &|_, peer, dialing| {
            for &stream in &streams {
                let chunk = || Body::Owned(chunk.clone());
                while peer.machine.send(dialing.runtime.now(), stream, chunk(), &[]).is_ok() {}
            }
        };
        // Nine of the large ones fit.
        let held = STREAMS + SMALL + 9 + ONE_WAYS;
        let filled = settle(&mut peers, &dialing, &flow, held, fill);
        tokio::time::timeout(4 * PATIENCE, filled).await.expect("the peer fills what it can");

        let holds = ALLOCATED.current_usage().saturating_sub(before);
        let bound = config().held_max() + 2 * ONE_WAYS * SMALL_HELD;
        assert_within(holds, bound);
        let least = 9 * LARGE_LEN + STREAMS * CHUNK_LEN + 2 * MIB + ONE_WAYS * 16_000;
        assert!(holds >= least, "{} KiB, and it should be {} or more", holds / KIB, least / KIB);
    });
}

/// §5.12.9: each of them could have as much from a node that served it alone.
#[test]
fn s5_12_9_what_a_node_holds_for_all_peers_is_bounded() {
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
