//! The windows of streams follow their readers (`docs/protocol.md` §5.12.6, §5.16.6).

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

use chinwag::{Bytes, Incoming, Outgoing, Raw, service};
use futures_lite::future::or;

use super::*;

/// The bytes a second of the link.
const RATE: u32 = 25_000_000;

/// Clones share their count.
#[derive(Clone, Default)]
struct Source {
    sent_len: Arc<AtomicUsize>,
}

#[service(name = "source")]
impl Source {
    /// Sends chunks of `len` bytes for ever.
    #[method(name = "pour")]
    async fn pour(&self, len: usize, mut chunks: Outgoing<Raw>) -> Result<(), Status> {
        loop {
            chunks.send(&zeros(len)).await?;
            self.sent_len.fetch_add(len, Relaxed);
        }
    }

    /// Answers each chunk with `count` chunks of 64 KiB.
    #[method(name = "bursts")]
    async fn bursts(
        &self,
        count: usize,
        mut requests: Incoming<Raw>,
        mut chunks: Outgoing<Raw>,
    ) -> Result<(), Status> {
        while requests.next().await.transpose()?.is_some() {
            chunks.send_all(zeros(count * 64 * KIB).0).await?;
        }
        Ok(())
    }

    #[method(name = "get")]
    async fn get(&self, len: usize) -> Raw {
        zeros(len)
    }

    #[method(name = "put")]
    async fn put(&self, _: Bytes) {}
}

/// Starts two nodes. Returns the second one's service, and the first one's client of it.
async fn pair(world: &World, round_trip: Duration) -> (Source, Client<Source>) {
    let source = Source::default();
    let served = source.clone();
    let nodes = world.cluster(2, move |node: &Node| node.add_service(served.clone())).await;

    let link = Quality { bandwidth: Some(RATE), delay: round_trip / 2, ..Quality::default() };
    world.now_goes_wrong().links(link);
    world.run_for(millis(1)).await;
    (source, nodes[0].client(2).without_timeout())
}

/// §5.12.6.
#[test]
#[ignore = "slow"]
fn a_reader_that_syncs_after_each_batch_fills_the_link() {
    const WARM_UP: Duration = secs(1);
    const MEASURED: Duration = secs(1);

    // In the last case, a window of 1 MiB may seem to fill the link, and then stays.
    for (round_trip, sync, share_min) in [(20, 30, 0.9), (20, 38, 0.9), (40, 55, 0.72)] {
        for chunk_len in [16_000, 64 * KIB] {
            check(0..1, move |world| async move {
                let (_, client) = pair(&world, millis(round_trip)).await;
                let mut call = SourceClient(client).pour(chunk_len).await.expect("it opens");

                let mut read_for = async |time| {
                    let began = world.now();
                    let mut len = 0;
                    while world.now() < began + time {
                        while let Some(chunk) = call.next().now_or_never() {
                            len += chunk.expect("no end").expect("a chunk").len();
                        }
                        world.run_for(millis(sync)).await;
                    }
                    len as f64 / (world.now() - began).as_secs_f64()
                };
                read_for(WARM_UP).await;
                let share = read_for(MEASURED).await / f64::from(RATE);

                let case = format!("{round_trip} ms, syncs of {sync} ms, chunks of {chunk_len}");
                assert!(share >= share_min, "{share:.2} of the link at {case}");
            });
        }
    }
}

/// §5.12.6. The pause between two bursts must not count as a delay of the sender.
#[test]
#[ignore = "slow"]
fn a_window_grows_until_a_repeated_burst_needs_no_grant() {
    const ROUND_TRIP: Duration = millis(300);

    for count in [16, 31, 32] {
        check(0..1, move |world| async move {
            let (_, client) = pair(&world, ROUND_TRIP).await;
            let mut call = SourceClient(client).bursts(count).await.expect("it opens");

            for burst in 0..4 {
                world.run_for(3 * ROUND_TRIP).await;
                let began = world.now();
                call.send(&zeros(1)).await.expect("sent");
                for _ in 0..count {
                    call.next().await.expect("no end").expect("a chunk");
                }

                let took = world.now() - began;
                assert!(burst == 0 || took < ROUND_TRIP * 3 / 2, "{count} chunks took {took:?}");
            }
        });
    }
}

/// Returns the most bytes that wait for each of four readers, which take 1.6 MB a second.
async fn held_by_slow_readers(world: &World, source: &Source, client: &Client<Source>) -> usize {
    const CHUNK_LEN: usize = 16 * KIB;
    const COUNT: usize = 4;

    let client = SourceClient(client.clone());
    let mut calls = Vec::new();
    for _ in 0..COUNT {
        calls.push(client.pour(CHUNK_LEN).await.expect("it opens"));
    }

    let mut read_len = 0;
    let mut held_max = 0;
    for _ in 0..50 {
        for call in &mut calls {
            read_len += call.next().await.expect("no end").expect("a chunk").len();
        }
        world.run_for(millis(10)).await;
        held_max = held_max.max(source.sent_len.load(Relaxed) - read_len);
    }
    held_max / COUNT
}

/// §5.16.6.
#[test]
fn slow_readers_hold_no_more_after_background_calls_have_ended() {
    for (len, pause) in [(1, Duration::ZERO), (MIB, millis(1_001))] {
        check(0..1, move |world| async move {
            let (source, client) = pair(&world, millis(2)).await;
            SourceClient(client.clone().background()).get(len).await.expect("answered");
            world.run_for(pause).await;

            let held = held_by_slow_readers(&world, &source, &client).await;
            assert!(held <= 256 * KIB, "{held} bytes each, after a call of {len}");
        });
    }
}

/// The direction in which background calls carry their bytes, seen from the streams' reader.
#[derive(Clone, Copy, Debug)]
enum Direction {
    Inwards,
    Outwards,
}

/// §5.16.6. Small messages, whole large ones and fragments each take their own way through a
/// connection.
#[test]
#[ignore = "slow"]
fn background_bytes_widen_windows_in_any_message_and_direction() {
    for direction in [Direction::Inwards, Direction::Outwards] {
        for len in [4_000, 12_000, 16 * MIB] {
            check(0..1, move |world| async move {
                let (source, client) = pair(&world, millis(2)).await;
                let repairs = SourceClient(client.clone().background());
                let repair = async {
                    loop {
                        match direction {
                            Direction::Inwards => _ = repairs.get(len).await.expect("answered"),
                            Direction::Outwards => _ = repairs.put(&zeros(len)).await.expect("put"),
                        }
                    }
                };
                let read = async {
                    world.run_for(millis(100)).await;
                    held_by_slow_readers(&world, &source, &client).await
                };

                let held = or(read, repair).await;
                assert!(held > 512 * KIB, "{held} bytes beside calls of {len}, {direction:?}");
            });
        }
    }
}
