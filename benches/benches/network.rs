//! `cargo bench -p chinwag-benches --bench network`: a far peer, and a sick member among five. With
//! `--features peers`, tonic runs beside chinwag. About seven minutes.

#[path = "network/chinwag.rs"]
mod on_chinwag;
#[cfg(feature = "peers")]
#[path = "network/tonic.rs"]
mod on_tonic;
#[path = "network/relay.rs"]
mod relay;

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use chinwag_benches::args::Common;
use chinwag_benches::table::{Better, Role, Table};
use clap::Parser;
use on_chinwag::{Selector, Traffic};
use tokio::task::JoinSet;
use tokio::time::{Instant, interval, sleep};

const ROUND_TRIP: Duration = Duration::from_millis(200);
const CHUNK_LEN: usize = 16_000;
const MEMBERS: u64 = 5;

#[derive(Parser)]
#[command(about = "A far peer, and a sick member")]
struct Args {
    #[command(flatten)]
    common: Common,
}

/// A column of the table of sick members.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Case {
    Slow,
    Failing,
    /// The reply is a struct, in which the client would not recognise an error.
    SlowAmongQuick,
}

impl Case {
    /// Returns the health of the member `id`. Member 1 is the sick one.
    fn health_of(self, id: u64) -> Health {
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
enum Health {
    Quick,
    Good,
    Slow,
    Failing,
}

impl Health {
    /// Does the work of one call, and returns whether it has succeeded.
    async fn work(self) -> bool {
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
struct Arrivals(Arc<AtomicU64>);

impl Arrivals {
    fn count_one(&self) {
        self.0.fetch_add(1, Relaxed);
    }

    /// Returns the arrivals per round trip during the second half of `time`.
    async fn per_round_trip(self, time: Duration) -> f64 {
        sleep(time / 2).await;
        let (start, before) = (Instant::now(), self.0.load(Relaxed));
        sleep(time / 2).await;
        (self.0.load(Relaxed) - before) as f64 / start.elapsed().div_duration_f64(ROUND_TRIP)
    }
}

/// Makes 200 calls a second for `time`. Returns the percentage that fail or take over 0.5 s.
async fn percent_bad<F>(time: Duration, call: impl Fn() -> F) -> f64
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

fn main() {
    let Args { common } = Args::parse();
    let rounds = if common.test || common.quick { 1 } else { 3 };
    let time = Duration::from_millis(if common.test { 10 } else { 10_000 });
    let mut far = Table::new("network-far", "A far peer", "MB a round trip", Better::Higher).about(
        "A relay on loopback delays each direction by 100 ms. Chunks and messages have 16 kB unless \
         the column says otherwise. The figure is from the second five seconds. tonic has its \
         adaptive window on.",
    );
    let mut sick = Table::new("network-sick", "A sick member", "% of calls", Better::Lower).about(
        "One client makes 200 calls a second, of 20 ms each, to five members for 10 s. The figure \
         counts the calls that fail or take over 0.5 s. In the last column, the healthy members \
         reply with a struct after 1 ms. tonic uses `Channel::balance_list`.",
    );
    let megabytes = |len: usize, count: f64| len as f64 * count / 1e6;
    for _ in 0..rounds {
        for (column, traffic, len) in [
            ("a stream", Traffic::Stream, CHUNK_LEN),
            ("a topic", Traffic::Topic, CHUNK_LEN),
            ("one-way", Traffic::OneWay, CHUNK_LEN),
            ("one-way, 100 B", Traffic::OneWay, 100),
        ] {
            let count = run(on_chinwag::far(traffic, len, time));
            far.cell(Role::Main, "chinwag", column).push(megabytes(len, count));
        }
        #[cfg(feature = "peers")]
        far.cell(Role::Peer, "tonic", "a stream")
            .push(megabytes(CHUNK_LEN, run(on_tonic::far(time))));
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
            #[cfg(feature = "peers")]
            sick.cell(Role::Peer, "tonic", column).push(run(on_tonic::sick(case, time)));
        }
    }
    common.report(vec![far, sick]);
}
