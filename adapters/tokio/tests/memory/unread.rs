//! A peer that requests endless streams and never reads them.

use chinwag_conformance::tools::eventually;
use chinwag_tokio::messages::{Method, Streaming};
use chinwag_tokio::protocol::rpc::{Config, Shape};

use crate::common::{ALLOCATED, CHUNK_LEN, MIB, Pour, alone, runtime, start};
use crate::dialer::{Dialer, Dialing};

const STREAMS: usize = 200;

/// The number of equal samples in a row after which a count is considered stable.
const LOOKS: usize = 40;

/// Opens endless downloads, grants each the credit `grants`, and never reads. Returns the peak
/// memory use in bytes, once the handlers have sent at least `least` bytes and are blocked.
async fn unread(least: usize, grants: Option<u64>) -> usize {
    let (node, flow) = start(1, &[]).await;
    let dialing = Dialing::new(runtime(), Config::default(), node.local_addr());
    let mut dialer = Dialer::connect(&dialing, 2).await;
    let before = ALLOCATED.current_usage();
    ALLOCATED.reset_peak_usage();
    let calls: Vec<_> = (0..STREAMS)
        .map(|_| {
            let shape = Shape::SERVER_STREAMING;
            dialer.request(&dialing, Pour::NAME, Pour::STREAM_FINGERPRINT, shape)
        })
        .collect();
    dialer.write(&dialing).await;
    if let Some(total) = grants {
        for call in calls {
            dialer.grant(call, total).await;
        }
    }
    flow.sent.reaches(least / CHUNK_LEN).await;
    let (mut seen, mut looks) = (0, 0);
    eventually(&*dialing.runtime, || {
        let sent = flow.sent.count();
        looks = if sent == seen { looks + 1 } else { 0 };
        seen = sent;
        looks == LOOKS
    })
    .await;
    let held = ALLOCATED.peak_usage().saturating_sub(before);
    assert_eq!(node.stats().connections, 1, "the connection is still there");
    held
}

/// For each stream, the node holds only the initial window and the chunk of the blocked handler.
#[test]
fn a_peer_that_never_reads_is_owed_its_windows_at_most() {
    alone(async {
        let window = STREAMS * (CHUNK_LEN + 128);
        let held = unread(window / 2, None).await;
        let bound = window + (STREAMS + 1) * (CHUNK_LEN + 4 * 1_024) + MIB;
        assert!(held < bound, "{held} bytes, over {bound}");
    });
}

/// With unlimited credit, the node holds `outbound_len_max` and two chunks per stream: one queued
/// beyond that limit (docs/protocol.md §5.7.4), and one in the blocked handler.
#[test]
fn a_peer_with_boundless_windows_is_owed_what_the_node_queues_at_most() {
    alone(async {
        let queue = Config::default().outbound_len_max;
        // If the grants arrive late, the first chunks of the streams alone fill the queue.
        let held = unread(STREAMS * CHUNK_LEN, Some(1 << 40)).await;
        let bound = queue + 2 * (STREAMS + 1) * (CHUNK_LEN + 4 * 1_024) + MIB;
        assert!(held < bound, "{held} bytes, over {bound}");
    });
}
