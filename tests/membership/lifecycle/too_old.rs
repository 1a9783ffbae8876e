//! A peer whose hello lacks a required flag is refused, and named (`docs/protocol.md` §5.1.4).

use std::future::poll_fn;
use std::io::IoSlice;
use std::sync::Arc;

use chinwag::protocol::clock::SharedHlc;
use chinwag::protocol::rpc::{Connection, Hello, Side, Transmit};
use chinwag::{Config, Node};
use chinwag_sim::{World, check, secs};
use chinwag_tests::log::Log;

/// The position of the flags in a hello.
const FLAGS_AT: usize = 16 + 68;

/// Connects from `host` to `node` with a hello that has only these `flags`. Returns whether the
/// node keeps the connection.
async fn is_served(world: &World, host: u32, node: &Node, flags: u8) -> bool {
    let runtime = world.runtime(host);
    let addr = node.advertised_addr();
    let cluster = Config::lan().cluster;
    let hello = Hello { cluster, id: 99.into(), epoch: node.epoch(), addr, is_guest: true };
    let clock = Arc::new(SharedHlc::new(secs(1)));
    let (mut machine, _) =
        Connection::new(Side::Dialer, Arc::default(), hello, clock, runtime.now());

    let mut out = Transmit::new();
    machine.poll_transmit(runtime.now(), &mut out);
    let mut bytes = Vec::from_iter(out.slices().flatten().copied());
    bytes[FLAGS_AT] = flags;

    let mut stream = runtime.connect(addr).await.expect("it listens");
    poll_fn(|cx| stream.poll_write_vectored(cx, &[IoSlice::new(&bytes)])).await.expect("written");
    world.run_for(secs(1)).await;
    node.connections().iter().any(|connection| connection.peer.get() == 99)
}

#[test]
fn each_old_peer_is_refused_and_named_once_a_minute() {
    check(0..1, |world| async move {
        let log = Log::warnings();
        let nodes = world.cluster(3, |_: &Node| Ok::<_, String>(())).await;

        for _ in 0..3 {
            assert!(!is_served(&world, 1, &nodes[0], 1 | 2 | 4).await);
            assert!(!is_served(&world, 2, &nodes[0], 1 | 4 | 8).await);
        }
        let warnings = log.take("too old");
        assert_eq!(warnings.len(), 2, "{warnings:?}");
        for (warning, on_its_host) in warnings.iter().zip(&nodes[1..]) {
            let place = format!("the node at {}:", on_its_host.advertised_addr().ip());
            assert!(warning.contains(&place), "{warning}");
        }

        world.run_for(secs(60)).await;
        assert!(!is_served(&world, 1, &nodes[0], 1).await);
        assert_eq!(log.take("2 more since the last warning").len(), 1);

        assert!(!is_served(&world, 1, &nodes[0], 1 | 2 | 8).await, "channels are required");
        assert!(is_served(&world, 1, &nodes[0], 1 | 2 | 4 | 8).await);
    });
}
