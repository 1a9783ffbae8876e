//! What the page of benchmarks shows of a [`Report`]: a table for each metric, with the sizes of
//! payloads for its columns.

use super::report::{Metric, Report, bytes};
use super::{CONNECTIONS, Kind, SIZES, in_flight};
use crate::table::{Better, Role, Table};

/// In the order of the page.
pub(super) fn of(report: &Report) -> Vec<Table> {
    let mut tables = calls();
    tables.extend(others());
    for (metric, factor, table) in &mut tables {
        for &kind in report.kinds() {
            for &size in report.sizes() {
                if let Some(values) = report.values(kind, *metric, size) {
                    let values = values.iter().map(|value| value * *factor).collect();
                    table.add(kind.role(), kind.label(), &bytes(size), values);
                }
            }
        }
    }
    tables.into_iter().map(|(_, _, table)| table).collect()
}

/// A metric, what its values are multiplied by, and its table.
type Shown = (Metric, f64, Table);

/// Latency, throughput and CPU.
fn calls() -> Vec<Shown> {
    let one = format!(
        "{} callers on one connection, fewer with the largest payload.",
        in_flight(SIZES[0], 1)
    );
    let four = format!(
        "The same on {CONNECTIONS} connections, each to a server of its own; the baseline's four go \
            to one."
    );
    let alone = "One call at a time on one connection.";
    let first = format!("{HOW} {alone}");
    vec![
        (Metric::P50, 1.0, table("rpc-p50", "A call alone, median", "us", Better::Lower, &first)),
        (Metric::P99, 1.0, table("rpc-p99", "A call alone, p99", "us", Better::Lower, alone)),
        (
            Metric::OneCalls,
            1.0,
            table("rpc-one", "Calls on one connection", "calls a second", Better::Higher, &one),
        ),
        (
            Metric::OneCpu,
            1.0,
            table(
                "rpc-one-cpu",
                "CPU of a call on one connection",
                "us, both sides",
                Better::Lower,
                CPU,
            ),
        ),
        (
            Metric::FourCalls,
            1.0,
            table("rpc-four", "Calls on four connections", "calls a second", Better::Higher, &four),
        ),
        (
            Metric::FourCpu,
            1.0,
            table(
                "rpc-four-cpu",
                "CPU of a call on four connections",
                "us, both sides",
                Better::Lower,
                CPU,
            ),
        ),
    ]
}

/// What else a call costs, and what it costs others.
fn others() -> Vec<Shown> {
    let small = "A call of 32 bytes on a connection on which four callers send 1 MiB each, one \
        call after another.";
    vec![
        (
            Metric::Allocations,
            1.0,
            table(
                "rpc-allocations",
                "Allocations of a call",
                "allocations, both sides",
                Better::Lower,
                ALLOCATIONS,
            ),
        ),
        (
            Metric::BehindP50,
            1.0,
            table(
                "rpc-behind-p50",
                "A small call behind large ones, median",
                "us",
                Better::Lower,
                small,
            ),
        ),
        (
            Metric::BehindP99,
            1.0,
            table(
                "rpc-behind-p99",
                "A small call behind large ones, p99",
                "us",
                Better::Lower,
                small,
            ),
        ),
        (
            Metric::BehindCalls,
            1.0,
            table(
                "rpc-behind-calls",
                "The large ones meanwhile",
                "calls a second",
                Better::Higher,
                "How many of the large ones went in that time.",
            ),
        ),
        (Metric::Memory, 1e-6, table("rpc-memory", "Peak memory", "MB", Better::Lower, MEMORY)),
    ]
}

fn table(id: &str, title: &str, unit: &str, better: Better, about: &str) -> Table {
    Table::new(id, title, unit, better).about(about).base(Kind::Floor.label())
}

const HOW: &str = "An echo over loopback TCP, with clients and servers on the two threads of one \
    runtime. The baseline is a minimal multiplexed echo on tokio, and `pingpong` has no \
    multiplexing. chinwag sends a typed message with a `Bytes` field, unless the row says raw \
    bytes or a copied `Vec`. The baselines with rkyv encode and validate the same messages and read \
    the clock once a call. A handler that waits yields once, and a new client is \
    `node.client(id).call(..)`. smol has one thread by default, and async-std one per core. The \
    peers send the same message: datacake-rpc (rkyv over HTTP/2), tonic (gRPC) and tarpc \
    (bincode).";

const CPU: &str =
    "User and system time of both sides, of the process, for each call of the table above.";

const ALLOCATIONS: &str = "Counted in a process of its own, after a warm-up, one call at a time.";

const MEMORY: &str = "The most memory that a process with both sides had, with up to 64 calls of \
    up to 1 MiB in flight.";

impl Kind {
    /// Its part in the tables of the page.
    pub fn role(self) -> Role {
        match self {
            Self::PingPong
            | Self::PingPongSmol
            | Self::PingPongSmol2
            | Self::Floor
            | Self::FloorCopy
            | Self::FloorRkyv
            | Self::FloorVec
            | Self::FloorTls => Role::Floor,
            Self::Typed => Role::Main,
            Self::Raw
            | Self::TypedVec
            | Self::Waiting
            | Self::NewClient
            | Self::OneWay
            | Self::Encrypted
            | Self::Smol
            | Self::Smol2
            | Self::AsyncStd => Role::Chinwag,
            #[cfg(feature = "compio")]
            Self::Compio => Role::Chinwag,
            #[cfg(feature = "peers")]
            Self::Datacake | Self::Tonic | Self::TonicEncrypted | Self::Tarpc => Role::Peer,
        }
    }

    /// Its name on the page.
    pub fn label(self) -> &'static str {
        match self {
            Self::PingPong => "pingpong",
            Self::PingPongSmol => "pingpong, smol",
            Self::PingPongSmol2 => "pingpong, smol, 2 threads",
            Self::Floor => "baseline",
            Self::FloorCopy => "baseline, copying",
            Self::FloorRkyv => "baseline, rkyv",
            Self::FloorVec => "baseline, rkyv, Vec",
            Self::FloorTls => "baseline, rkyv, encrypted",
            Self::Raw => "chinwag, raw",
            Self::Typed => "chinwag",
            Self::TypedVec => "chinwag, Vec",
            Self::Waiting => "chinwag, handler waits",
            Self::NewClient => "chinwag, new client",
            Self::OneWay => "chinwag, one-way messages",
            Self::Encrypted => "chinwag, encrypted",
            Self::Smol => "chinwag on smol",
            Self::Smol2 => "chinwag on smol, 2 threads",
            Self::AsyncStd => "chinwag on async-std",
            #[cfg(feature = "compio")]
            Self::Compio => "chinwag on compio",
            #[cfg(feature = "peers")]
            Self::Datacake => "datacake-rpc",
            #[cfg(feature = "peers")]
            Self::Tonic => "tonic",
            #[cfg(feature = "peers")]
            Self::TonicEncrypted => "tonic, encrypted",
            #[cfg(feature = "peers")]
            Self::Tarpc => "tarpc",
        }
    }
}
