//! [`Report`]: a table for each metric, with a column for each size of payload.

use super::orders::{Measure, Shape};
use super::{Kind, Row, Throughput, mesh, taught};
use crate::table::{Better, Table};

/// A measured quantity. The order is that of [`TABLES`].
#[derive(Clone, Copy, Debug)]
pub(super) enum Metric {
    P50,
    P99,
    OneCalls,
    OneCpu,
    FourCalls,
    FourCpu,
    Allocations,
    Allocated,
    BehindP50,
    BehindP99,
    BehindCalls,
    Memory,
    LoneNode,
    MeshCalls,
    MeshP99,
    MeshMemory,
    BalancedCalls,
    BalancedCpu,
    TaughtCalls,
    TaughtCpu,
    TaughtP50,
    OrderRead,
    OrderKept,
    OrderRelay,
}

/// The only unit of which more is better.
const RATE: &str = "calls a second";

/// The id, title, unit and method of each metric's table.
const TABLES: [(&str, &str, &str, &str); Metric::OrderRelay as usize + 1] = [
    ("rpc-p50", "A call alone, median", "us", LATENCY),
    ("rpc-p99", "A call alone, p99", "us", LATENCY),
    ("rpc-one", "Calls on one connection", RATE, ONE),
    ("rpc-one-cpu", "CPU of a call on one connection", "us, both sides", CPU),
    ("rpc-four", "Calls on four connections", RATE, FOUR),
    ("rpc-four-cpu", "CPU of a call on four connections", "us, both sides", CPU),
    ("rpc-allocations", "Allocations of a call", "allocations, both sides", ALLOCATIONS),
    ("rpc-allocated", "Bytes allocated by a call", "bytes, both sides", ALLOCATIONS),
    ("rpc-behind-p50", "A small call behind large ones, median", "us", BEHIND),
    ("rpc-behind-p99", "A small call behind large ones, p99", "us", BEHIND),
    ("rpc-behind-calls", "Large calls beside small ones", RATE, LARGE),
    ("rpc-memory", "Peak memory", "MB", MEMORY),
    ("node-heap", "Heap of a node on tokio", "kB", ""),
    ("mesh-calls", "A mesh", RATE, MESH),
    ("mesh-p99", "A mesh, p99", "us", MESH),
    ("mesh-memory", "A mesh, peak memory", "MB", MESH),
    ("rpc-balanced", "Balanced calls", RATE, BALANCED),
    ("rpc-balanced-cpu", "CPU of a balanced call", "us, both sides", BALANCED),
    ("rpc-taught", "Calls as the guides teach them", RATE, TAUGHT),
    ("rpc-taught-cpu", "CPU of a call as the guides teach it", "us, both sides", TAUGHT),
    ("rpc-taught-p50", "Such a call alone, median", "us", TAUGHT),
    ("rpc-order-read", "CPU of an order that the server reads", "us, all nodes", ORDERS),
    ("rpc-order-kept", "CPU of a reply with a kept order", "us, all nodes", ORDERS),
    ("rpc-order-relay", "CPU of a relayed reply", "us, all nodes", ORDERS),
];

const LATENCY: &str = "An echo over loopback TCP, with clients and servers on the two threads of \
    one runtime. The baseline is a minimal multiplexed echo on tokio: one task for each end, \
    wakers in slots, no channels. It encodes and validates with rkyv, and reads the clock once a \
    call. `pingpong` has no multiplexing. The message has a `Bytes` field, unless the row says raw \
    bytes or a copied `Vec`. A handler that waits yields once, and a new client is \
    `node.client(id).call(..)`. smol has one thread by default, and async-std one per core. The \
    peers send the same message: datacake-rpc (rkyv over HTTP/2), tonic (gRPC) and tarpc \
    (bincode). One call at a time on one connection. Where datacake-rpc takes about 44 ms, it \
    waits for a delayed acknowledgement, because its server does not set `TCP_NODELAY`.";

const ONE: &str = "64 callers on one connection, fewer with the largest payload.";

const FOUR: &str =
    "The same on 4 connections, each to a server of its own; the baseline's four go to one.";

const BEHIND: &str = "A call of 32 bytes on a connection on which four callers send 1 MiB each, \
    one call after another.";

const LARGE: &str = "How many of the large ones went in that time.";

const CPU: &str =
    "User and system time of both sides, of the process, for each call of the table above.";

const ALLOCATIONS: &str = "Counted in a process of its own, after a warm-up, one call at a time.";

const MEMORY: &str = "The most memory that a process with both sides had, with up to 64 calls of \
    up to 1 MiB in flight.";

const MESH: &str = "Eight nodes in one process call each other over TLS 1.3, with four callers \
    from each to each. Handlers yield once. Of the calls, 80 % have 32 bytes, 18 % 1 KiB and 2 % \
    64 KiB.";

const BALANCED: &str = "64 callers share a client that spreads their calls over four servers. The \
    handler yields once, and returns its request. That is a vector of items of up to 256 bytes, \
    each with a string and a vector of floats. Every framework builds each request anew, and \
    decodes both messages into owned values. chinwag has a generated client around `balanced()`, \
    tonic has `Channel::balance_list`, and tarpc has four clients in turn. All encrypt with rustls \
    and ring.";

const TAUGHT: &str = "64 callers share a client, except for the call alone. The bare call has one \
    connection without encryption, and a handler that never waits. The taught call has a generated \
    client around `balanced()`, four servers, TLS 1.3, a condition in `needs`, and a handler that \
    yields once. tarpc takes turns over four TLS connections, and its handler yields once too.";

const ORDERS: &str = "64 callers on one connection make a fixed number of calls. An order has \
    items of 128 bytes, each with two strings and a vector of floats. Its last receiver visits \
    each item. chinwag keeps and sends a `View`. With a borrowed value, it encodes the order for \
    each call. With owned values, it also clones each reply, and each server decodes. tarpc and \
    tonic send an `Arc`, so they encode and decode but never clone.";

/// The values of all rounds.
pub(super) struct Report([Table; TABLES.len()]);

impl Report {
    pub(super) fn new() -> Self {
        Self(TABLES.map(|(id, title, unit, about)| {
            let better = if unit == RATE { Better::Higher } else { Better::Lower };
            let base = match about {
                MESH | BALANCED | ORDERS => Kind::TYPED.label,
                TAUGHT => taught::BARE,
                _ => Kind::FLOOR.label,
            };
            Table::new(id, title, unit, better).about(about).base(base)
        }))
    }

    /// Adds the value of one round.
    pub(super) fn add(&mut self, kind: Kind, metric: Metric, size: usize, value: f64) {
        self.0[metric as usize].cell(kind.role, kind.label, &column(size)).push(value);
    }

    /// Adds one round of balanced calls.
    pub(super) fn add_balanced(&mut self, row: &Row, size: usize, throughput: Throughput) {
        let Throughput { calls, cpu } = throughput;
        for (metric, value) in [(Metric::BalancedCalls, calls), (Metric::BalancedCpu, cpu)] {
            self.0[metric as usize].cell(row.role, row.label, &column(size)).push(value);
        }
    }

    /// Adds one round of taught calls, with the latency of a lone call in microseconds.
    pub(super) fn add_taught(&mut self, row: &Row, throughput: Throughput, lone_latency: f64) {
        for (metric, value) in [
            (Metric::TaughtCalls, throughput.calls),
            (Metric::TaughtCpu, throughput.cpu),
            (Metric::TaughtP50, lone_latency),
        ] {
            self.0[metric as usize].cell(row.role, row.label, &column(taught::SIZE)).push(value);
        }
    }

    /// Adds the CPU time of one round of orders.
    pub(super) fn add_order(&mut self, row: &Row<Measure>, shape: Shape, size: usize, cpu: f64) {
        let metric = match shape {
            Shape::Read => Metric::OrderRead,
            Shape::Kept => Metric::OrderKept,
            Shape::Relay => Metric::OrderRelay,
        };
        self.0[metric as usize].cell(row.role, row.label, &column(size)).push(cpu);
    }

    pub(super) fn add_lone_node(&mut self, kilobytes: f64) {
        let kind = Kind::TYPED;
        let table = &mut self.0[Metric::LoneNode as usize];
        table.add(kind.role, kind.label, "alone", vec![kilobytes]);
    }

    /// Adds the value of one round of a mesh.
    pub(super) fn add_mesh(&mut self, mesh: &Row, metric: Metric, value: f64) {
        let group = format!("{} nodes", mesh::NODES);
        self.0[metric as usize].cell(mesh.role, mesh.label, &group).push(value);
    }

    /// Returns the tables that have values.
    pub(super) fn into_tables(self) -> Vec<Table> {
        self.0.into_iter().filter(|table| !table.groups.is_empty()).collect()
    }
}

fn column(size: usize) -> String {
    match size {
        0..1_024 => format!("{size} B"),
        1_024..1_048_576 => format!("{} KiB", size >> 10),
        _ => format!("{} MiB", size >> 20),
    }
}
