//! Bodies far larger than the memory limits.

use std::sync::Arc;

use chinwag_conformance::probe::{PATIENCE, sees};
use chinwag_conformance::tools::eventually;
use chinwag_tokio::Raw;

use crate::common::{ALLOCATED, Discard, Drain, Flow, MIB, Ponder, alone, runtime, start};

/// The memory limit for sender and receiver together, in bytes.
const MEMORY_MAX: usize = 64 * MIB;
const CHUNK_LEN: usize = 256 << 10;
const CHUNKS: usize = (1 << 30) / CHUNK_LEN;

/// The handler consumes chunks as they arrive. Sender and receiver share the process.
#[test]
#[ignore = "slow"]
fn a_gigabyte_goes_through_64_mebibytes() {
    alone(async {
        let (one, _) = start(1, &[]).await;
        let (_two, _) = start(2, &[&one]).await;
        sees(&one, 1).await;
        let before = ALLOCATED.current_usage();
        ALLOCATED.reset_peak_usage();

        let client = one.client::<Flow>(2).timeout(4 * PATIENCE);
        let mut drain = client.open(&Drain).await.expect("open");
        for at in 0..CHUNKS {
            // Each chunk is a new allocation, as when a file is read.
            let chunk = vec![u8::try_from(at % 256).expect("below 256"); CHUNK_LEN];
            drain.send(&Raw::from(chunk)).await.expect("sent");
        }
        let len = drain.reply().await.expect("answered").body.to_native();
        assert_eq!(len, 1 << 30);
        let held = ALLOCATED.peak_usage().saturating_sub(before);
        assert!(held < MEMORY_MAX, "{} MiB at most", held / MIB);
    });
}

#[test]
fn a_call_that_waits_for_its_answer_holds_no_copy_of_its_request() {
    alone(async {
        let (one, _) = start(1, &[]).await;
        let (_two, flow) = start(2, &[&one]).await;
        sees(&one, 1).await;
        let message = Arc::new(Ponder("a".repeat(MIB)));
        let before = ALLOCATED.current_usage();
        for count in 1..=24 {
            let (client, message) = (one.client::<Flow>(2).without_timeout(), message.clone());
            tokio::spawn(async move { client.call(&*message).await.map(drop) });
            eventually(&*runtime(), || flow.held.count() == count).await;
        }
        let held = ALLOCATED.current_usage().saturating_sub(before);
        assert!(held < 16 * MIB, "{} MiB for 24 requests of 1 MiB", held / MIB);
    });
}

/// Returns the bytes that each of many open calls with raw bytes to the node `to` holds. They
/// all share one body of `len` bytes.
async fn held_by_a_raw_call(to: u64, len: usize) -> usize {
    const COUNT: usize = 500;

    let (one, own_flow) = start(1, &[]).await;
    let (two, other_flow) = start(2, &[&one]).await;
    sees(&one, 1).await;
    let flow = if to == 1 { own_flow } else { other_flow };
    let body = Raw::from(vec![7; len]);

    let before = ALLOCATED.current_usage();
    for count in 1..=COUNT {
        let client = one.client::<Flow>(to).without_timeout();
        let body = body.clone();
        tokio::spawn(async move { client.call_method::<Discard>(&body).await.map(drop) });
        flow.held.reaches(count).await;
    }
    let held = ALLOCATED.current_usage().saturating_sub(before);

    one.shutdown().await;
    two.shutdown().await;
    held / COUNT
}

#[test]
fn a_raw_call_holds_no_copy_of_a_small_body() {
    alone(async {
        for to in [1, 2] {
            let with_body = held_by_a_raw_call(to, 8_000).await;
            let without = held_by_a_raw_call(to, 1).await;
            assert!(with_body < without + 4_000, "to node {to}: {with_body} and {without} bytes");
        }
    });
}
