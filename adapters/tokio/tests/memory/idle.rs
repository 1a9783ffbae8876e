//! What an idle connection costs in memory, both ends together.

use std::io::{ErrorKind, Read, Write};
use std::net::{Ipv4Addr, SocketAddr, TcpStream};
use std::sync::Arc;
use std::time::Duration;

use chinwag_tokio::client::Headers;
use chinwag_tokio::cluster::Epoch;
use chinwag_tokio::protocol::clock::SharedHlc;
use chinwag_tokio::protocol::rpc::{
    Body, Config, Connection, Event, Fingerprint, Hello, Receiver, Request, Shape, Sharing, Side,
    Transmit,
};
use chinwag_tokio::protocol::time::{Instant, Now, WallTime};
use chinwag_tokio::{Node, NodeId};
use tokio::runtime::Builder;

use crate::common::{ALLOCATED, turn};

const CONNECTIONS: usize = 1_000;
/// The most that one connection may cost, both ends together.
const LEN_MAX: usize = 20 * 1_024;

/// The peer's end of a connection: a state machine and a socket, which the test drives without a
/// task.
struct Peer {
    stream: TcpStream,
    machine: Connection,
    receiver: Receiver,
    out: Transmit,
}

fn now() -> Now {
    Now { mono: Instant::ZERO, wall: WallTime::from_nanos(1_790_000_000_000_000_000) }
}

impl Peer {
    fn connect(to: SocketAddr, config: &Arc<Config>, id: u64) -> Self {
        let stream = TcpStream::connect(to).expect("it listens");
        stream.set_read_timeout(Some(Duration::from_secs(30))).expect("a socket");
        // Delayed small writes would make the test so long that the node closes the first peers.
        stream.set_nodelay(true).expect("a socket");
        let addr = stream.local_addr().expect("connected");
        let hello = Hello {
            cluster: "idle".into(),
            id: NodeId::new(id),
            epoch: Epoch::new(1),
            addr,
            is_guest: false,
        };
        let clock = Arc::new(SharedHlc::new(Duration::from_millis(500)));
        let (machine, receiver) =
            Connection::new(Side::Dialer, config.clone(), hello, clock, now());
        Self { stream, machine, receiver, out: Transmit::new() }
    }

    /// Drives the connection until an event matches `is_it`.
    fn run(&mut self, is_it: impl Fn(&Event) -> bool) {
        loop {
            while self.machine.poll_transmit(now(), &mut self.out) > 0 {
                self.out
                    .slices()
                    .for_each(|bytes| self.stream.write_all(bytes).expect("it is open"));
                self.out.clear();
            }
            while let Some(event) = self.machine.poll_event() {
                assert!(!matches!(event, Event::Closed(_)), "{event:?}");
                if is_it(&event) {
                    return;
                }
            }
            let len = match self.stream.read(self.receiver.buffer()) {
                // A read with a timeout is not resumed after the process was stopped.
                Err(error) if error.kind() == ErrorKind::Interrupted => continue,
                read => read.expect("it answers in time"),
            };
            assert!(len > 0, "it is open");
            self.machine.handle_received(now(), &mut self.receiver, len);
        }
    }

    /// Makes a call to an unknown service, and waits for the error.
    fn call(&mut self) {
        let request = Request {
            service: "none",
            method: "such",
            fingerprint: Fingerprint::new(1),
            headers: Headers::new(),
            deadline: None,
            body: Body::Borrowed(&[7; 100]),
            attachments: &[],
            shape: Shape::UNARY,
            chunk_len_max: 0,
            depth: 0,
            caller: 0,
            sharing: Sharing::default(),
        };
        self.machine.request(now(), request).expect("taken");
        self.run(|event| matches!(event, Event::Response { .. }));
    }
}

#[test]
#[ignore = "slow"]
fn a_thousand_idle_connections_cost_little() {
    let _turn = turn();
    let runtime =
        Builder::new_multi_thread().worker_threads(2).enable_all().build().expect("threads");
    let node = {
        let _entered = runtime.enter();
        // Non-members from one host may use only an eighth of `connections_max`.
        let builder = Node::builder(1, (Ipv4Addr::LOCALHOST, 0).into()).cluster("idle");
        runtime.block_on(builder.connections_max(8 * CONNECTIONS).start())
    };
    let node = node.expect("free ports");
    let config = Arc::new(Config::default());
    let mut peers = Vec::with_capacity(CONNECTIONS);
    let before = ALLOCATED.current_usage();
    for id in (2..).take(CONNECTIONS) {
        let mut peer = Peer::connect(node.advertised_addr(), &config, id);
        peer.run(|event| matches!(event, Event::Connected(_)));
        peer.call();
        peers.push(peer);
    }
    let each = ALLOCATED.current_usage().saturating_sub(before) / CONNECTIONS;
    assert_eq!(node.stats().connections, CONNECTIONS, "all of them are open");
    assert!((1_000..LEN_MAX).contains(&each), "{each} bytes a connection");
}
