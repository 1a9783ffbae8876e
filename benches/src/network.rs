//! `cargo bench -p chinwag-benches --bench network`: a far peer, a small call beside bulk data, a
//! stream beside busy handlers, and a sick member among five. About 17 minutes.
//!
//! The first three need emulated hosts, and so root on Linux. Otherwise their tables stay empty.

mod on_chinwag;
mod on_tcp;
mod path;

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use bytes::Bytes;
use chinwag::runtime::BoxFuture;
use clap::Parser;
use tokio::task::JoinSet;
use tokio::time::{Instant, interval, sleep};

use self::on_chinwag::{Selector, Traffic, Unsent};
pub use self::path::Ends;
use self::path::{Buffers, Path};
use crate::args::Common;
use crate::table::{Better, Role, Table, median};

const ROUND_TRIP: Duration = Duration::from_millis(200);
/// The bytes of a chunk of a stream.
pub const CHUNK_LEN: usize = 16_000;
/// The number of members, of which one is sick.
pub const MEMBERS: u64 = 5;

/// Its packets are large, so that the thread which forwards them does not limit the rate.
const FAR: Path =
    Path { round_trip: ROUND_TRIP, bits_per_second: None, mtu: 9_000, buffers: Buffers::Default };
const NARROW: Path = Path {
    round_trip: Duration::from_millis(40),
    bits_per_second: Some(100_000_000),
    mtu: 1_500,
    buffers: Buffers::Default,
};
const FAST: Path = Path {
    round_trip: Duration::from_millis(2),
    bits_per_second: Some(1_000_000_000),
    mtu: 9_000,
    buffers: Buffers::Default,
};

/// chinwag's rows in the tables that show the effect of `Builder::limit_unsent_bytes`.
const UNSENT_ROWS: [(Role, &str, Unsent); 2] = [
    (Role::Main, "chinwag", Unsent::Limited),
    (Role::Chinwag, "chinwag, unsent bytes unlimited", Unsent::Unlimited),
];

#[derive(Parser)]
#[command(about = "A far peer, bulk data, and a sick member")]
struct Args {
    /// Only the two tables that show the limit on unsent bytes
    #[arg(long)]
    unsent: bool,
    #[command(flatten)]
    common: Common,
}

/// Another project's side of the measurements.
pub struct Peer {
    /// Its name in tables.
    pub name: &'static str,
    /// Streams chunks for some time, and returns how many arrive in one round trip.
    pub far: fn(Ends, Duration) -> BoxFuture<f64>,
    /// Returns the [`small_call_time`] beside so many callers that make large calls.
    pub beside_bulk: fn(Ends, usize, Duration) -> BoxFuture<f64>,
    /// Returns the [`percent_bad`] of its calls in one case.
    pub sick: fn(Case, Duration) -> BoxFuture<f64>,
}

/// A column of the table of sick members.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Case {
    /// The sick member is slow.
    Slow,
    /// The sick member fails.
    Failing,
    /// The reply is a struct, in which the client would not recognise an error.
    SlowAmongQuick,
}

impl Case {
    /// Returns the health of the member `id`. Member 1 is the sick one.
    pub fn health_of(self, id: u64) -> Health {
        match (self, id) {
            (Self::Slow | Self::SlowAmongQuick, 1) => Health::Slow,
            (Self::Failing, 1) => Health::Failing,
            (Self::SlowAmongQuick, _) => Health::Quick,
            (Self::Slow | Self::Failing, _) => Health::Good,
        }
    }
}

/// The behaviour of a member's handler.
#[derive(Clone, Copy)]
pub enum Health {
    /// It takes 1 ms.
    Quick,
    /// It takes 20 ms.
    Good,
    /// It takes 1 s.
    Slow,
    /// It fails at once.
    Failing,
}

impl Health {
    /// Does the work of one call, and returns whether it has succeeded.
    pub async fn work(self) -> bool {
        match self {
            Self::Quick => sleep(Duration::from_millis(1)).await,
            Self::Good => sleep(Duration::from_millis(20)).await,
            Self::Slow => sleep(Duration::from_secs(1)).await,
            Self::Failing => return false,
        }
        true
    }
}

/// The number of chunks or messages that have arrived. Clones share it.
#[derive(Clone, Default)]
pub struct Arrivals(Arc<AtomicU64>);

impl Arrivals {
    /// Counts one arrival.
    pub fn count_one(&self) {
        self.0.fetch_add(1, Relaxed);
    }

    /// Returns the arrivals per round trip during the second half of `time`.
    pub async fn per_round_trip(self, time: Duration) -> f64 {
        sleep(time / 2).await;
        let (start, before) = (Instant::now(), self.0.load(Relaxed));
        sleep(time / 2).await;
        (self.0.load(Relaxed) - before) as f64 / start.elapsed().div_duration_f64(ROUND_TRIP)
    }
}

/// Returns the median time of a call of 32 bytes during the second half of `time`, in milliseconds.
/// Meanwhile, each of `bulk_callers` sends one request of 1 MiB after the other.
pub async fn small_call_time<F: Future<Output = bool> + Send>(
    bulk_callers: usize,
    time: Duration,
    upload: impl Fn(Bytes) -> F + Clone + Send + 'static,
) -> f64 {
    let mut callers = JoinSet::new();
    for _ in 0..bulk_callers {
        let upload = upload.clone();
        let body = Bytes::from(vec![7; 1 << 20]);
        callers.spawn(async move { while upload(body.clone()).await {} });
    }
    sleep(time / 2).await;
    let end = Instant::now() + time / 2;
    let mut times = Vec::new();
    while times.is_empty() || Instant::now() < end {
        let start = Instant::now();
        assert!(upload(Bytes::from_static(&[7; 32])).await, "a small call has failed");
        times.push(start.elapsed().as_secs_f64() * 1e3);
    }
    assert!(callers.try_join_next().is_none(), "a large call has failed");
    median(times).expect("one call at least")
}

/// Makes 200 calls a second for `time`. Returns the percentage that fail or take over 0.5 s.
pub async fn percent_bad<F>(time: Duration, call: impl Fn() -> F) -> f64
where
    F: Future<Output = bool> + Send + 'static,
{
    let (mut calls, mut ticks) = (JoinSet::new(), interval(Duration::from_millis(5)));
    for _ in 0..time.as_millis() / 5 {
        ticks.tick().await;
        let (start, call) = (Instant::now(), call());
        calls.spawn(async move { call.await && start.elapsed() <= Duration::from_millis(500) });
    }
    let good = calls.join_all().await;
    100.0 * good.iter().filter(|is_good| !**is_good).count() as f64 / good.len() as f64
}

/// Runs one measurement on a runtime of its own, with which its servers end.
fn run(measurement: impl Future<Output = f64>) -> f64 {
    let runtime =
        tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build();
    runtime.expect("a runtime").block_on(measurement)
}

/// Runs the bench as the command line says.
#[expect(clippy::print_stderr, reason = "the line that says what is skipped")]
pub fn main(peers: &[Peer]) {
    let Args { unsent, common } = Args::parse();
    let rounds = if common.test || common.quick { 1 } else { 3 };
    let time = Duration::from_millis(if common.test { 10 } else { 10_000 });
    let mut far = Table::new("network-far", "A far peer", "MB a round trip", Better::Higher).about(
        "Each packet between two emulated hosts is delayed by 100 ms. They use CUBIC, receive \
         buffers of up to 32 MiB, and send buffers of up to 4 MiB. Where tuned, the send buffers \
         and chinwag's window have 16 MiB. \
         Chunks and messages have 16 kB unless the column says otherwise. The figure is from the \
         second ten seconds. tonic has its adaptive window on.",
    );
    let mut bulk = Table::new("network-bulk", "A small call beside bulk data", "ms", Better::Lower)
        .about(
            "The link has 100 Mbit/s, a round trip of 40 ms, and a queue of 40 ms. The figure is \
             the median of calls of 32 bytes in the second five seconds. All calls share one \
             connection.",
        );
    let mut sick = Table::new("network-sick", "A sick member", "% of calls", Better::Lower).about(
        "One client makes 200 calls a second, of 20 ms each, to five members for 10 s. The figure \
         counts the calls that fail or take over 0.5 s. In the last column, the healthy members \
         reply with a struct after 1 ms. tonic uses `Channel::balance_list`.",
    );
    let mut busy =
        Table::new("network-busy", "A stream beside busy handlers", "MB/s", Better::Higher).about(
            "The link has 1 Gbit/s and a round trip of 2 ms. The sender's only thread also runs a \
         handler that blocks it for the column's time, yields, and blocks it again.",
        );
    for _ in 0..rounds {
        let mut on_hosts = || {
            beside_bulk(&mut bulk, peers, time)?;
            beside_handlers(&mut busy, time / 4)?;
            if unsent { Ok(()) } else { far_peer(&mut far, peers, 2 * time) }
        };
        if let Err(reason) = on_hosts() {
            eprintln!("skipped: the far peer and the bulk data, on emulated hosts: {reason}");
        }
        if unsent {
            continue;
        }
        for (column, case) in [
            ("takes 1 s", Case::Slow),
            ("fails at once", Case::Failing),
            ("takes 1 s, others 1 ms", Case::SlowAmongQuick),
        ] {
            for (role, name, selector) in [
                (Role::Main, "chinwag", Selector::Default),
                (Role::Chinwag, "chinwag, PowerOfTwo", Selector::PowerOfTwo),
            ] {
                sick.cell(role, name, column).push(run(on_chinwag::sick(case, selector, time)));
            }
            for peer in peers {
                sick.cell(Role::Peer, peer.name, column).push(run((peer.sick)(case, time)));
            }
        }
    }
    common.report(vec![far, bulk, busy, sick]);
}

/// Adds one round to the table of the far peer.
fn far_peer(table: &mut Table, peers: &[Peer], time: Duration) -> io::Result<()> {
    let megabytes = |len: usize, count: f64| len as f64 * count / 1e6;
    for (column, buffers, traffic, len) in [
        ("a stream", Buffers::Default, Traffic::Stream, CHUNK_LEN),
        ("a stream, 64 KiB", Buffers::Default, Traffic::Stream, 64 << 10),
        ("a stream, tuned", Buffers::Tuned, Traffic::Stream, CHUNK_LEN),
        ("a topic", Buffers::Default, Traffic::Topic, CHUNK_LEN),
        ("one-way", Buffers::Default, Traffic::OneWay, CHUNK_LEN),
        ("one-way, 100 B", Buffers::Default, Traffic::OneWay, 100),
    ] {
        let path = Path { buffers, ..FAR };
        let count = path.run(|ends| on_chinwag::far(ends, traffic, len, time))?;
        table.cell(Role::Main, "chinwag", column).push(megabytes(len, count));

        // The other transports stream only chunks of the usual length.
        let (Traffic::Stream, CHUNK_LEN) = (traffic, len) else { continue };
        let count = path.run(|ends| on_tcp::far(ends, time))?;
        table.cell(Role::Floor, "bare TCP", column).push(megabytes(len, count));
        for peer in peers {
            let count = path.run(|ends| (peer.far)(ends, time))?;
            table.cell(Role::Peer, peer.name, column).push(megabytes(len, count));
        }
    }
    Ok(())
}

/// Adds one round to the table of small calls.
fn beside_bulk(table: &mut Table, peers: &[Peer], time: Duration) -> io::Result<()> {
    for (column, callers) in [("alone", 0), ("beside four callers of 1 MiB", 4)] {
        for (role, name, unsent) in UNSENT_ROWS {
            let millis = NARROW.run(|ends| on_chinwag::beside_bulk(ends, unsent, callers, time))?;
            table.cell(role, name, column).push(millis);
        }
        for peer in peers {
            let millis = NARROW.run(|ends| (peer.beside_bulk)(ends, callers, time))?;
            table.cell(Role::Peer, peer.name, column).push(millis);
        }
    }
    Ok(())
}

/// Adds one round to the table of busy handlers.
fn beside_handlers(table: &mut Table, time: Duration) -> io::Result<()> {
    for (column, busy_ms) in [("no handlers", 0), ("1 ms", 1), ("5 ms", 5)] {
        for (role, name, unsent) in UNSENT_ROWS {
            let rate = FAST.run(|ends| on_chinwag::beside_handlers(ends, unsent, busy_ms, time))?;
            table.cell(role, name, column).push(rate * CHUNK_LEN as f64 / 1e6);
        }
    }
    Ok(())
}
