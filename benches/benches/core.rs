//! `cargo bench -p chinwag-benches --bench core [-- FILTER] [--json FILE]`: the operations of the
//! core that no peer has. The benches `clock` and `membership` measure the others.

use std::assert_matches;
use std::hint::black_box;
use std::num::NonZeroU32;
use std::time::Duration;

use chinwag_benches::harness::{Entrant, Harness};
use chinwag_benches::machines::membership::Builder;
use chinwag_benches::machines::rpc::{NOW, Pair, body, receive, request};
use chinwag_benches::table::{Better, Role, Table, figure};
use chinwag_core::__driver::ConnectionExt;
use chinwag_core::clock::{DRIFT_MAX_DEFAULT, SharedHlc};
use chinwag_core::id::NodeId;
use chinwag_core::rpc::Event;
use chinwag_core::select::{
    Consistency, LocalFirst, NodeSelector, PICKS_INLINE, Picks, PowerOfTwo, Rendezvous, Spread,
    Topology,
};

fn main() {
    let (common, mut harness) = Harness::from_args();
    let tables = [datagram, connections, selection, reservation].map(|table| table(&mut harness));
    common.report(tables.into());
}

#[expect(
    clippy::disallowed_methods,
    clippy::disallowed_types,
    reason = "the CPU clock is too slow to read around one datagram"
)]
fn datagram(harness: &mut Harness) -> Table {
    let mut table = Table::new("core-membership", "Membership", "ns", Better::Lower)
        .about("One machine with scripted peers fills a datagram with rumours.");
    for size in [100, 1_000, 10_000] {
        let mut builder = Builder::new(size);
        let mut buf = Vec::with_capacity(2_048);
        let entrant = Entrant::timed(Role::Chinwag, "a full datagram, built", move |count| {
            let mut took = Duration::ZERO;
            for _ in 0..count {
                let now = builder.prepare();
                let begun = std::time::Instant::now();
                black_box(builder.node.machine.poll_transmit(now, &mut buf));
                took += begun.elapsed();
            }
            took
        });
        let group = format!("{} members", figure(size as f64));
        harness.measure(&mut table, &group, vec![entrant], 1.0);
    }
    table
}

fn connections(harness: &mut Harness) -> Table {
    let mut table = Table::new("core-rpc", "Connections", "ns", Better::Lower).about(
        "A frame on its way out of a connection's machine, on its way in, and a whole call with \
         both machines, for each call of a batch; no sockets.",
    );
    for size in [32, 1_024] {
        let body = body(size);
        let mut sending = Pair::open();
        let out = Entrant::new(Role::Chinwag, "frame out", || {
            sending.out.clear();
            sending.dialer.try_one_way(NOW, request(&body)).expect("the queue is empty");
            black_box(sending.dialer.poll_transmit(NOW, &mut sending.out));
        });
        let mut pair = Pair::open();
        // Take the second frame, since the first also carries the method's name.
        pair.one_way(&body);
        let frame = pair.one_way(&body);
        let into = Entrant::new(Role::Chinwag, "frame in", || {
            receive(&mut pair.acceptor, &mut pair.acceptor_reads, black_box(&frame));
            assert_matches!(black_box(pair.acceptor.poll_event()), Some(Event::OneWay { .. }));
        });
        harness.measure(&mut table, &format!("{size} bytes"), vec![out, into], 1.0);
    }
    for batch in [1, 64] {
        let (mut pair, body) = (Pair::open(), body(32));
        let name = format!("call, both machines, in batches of {batch}");
        let calls = Entrant::new(Role::Chinwag, &name, move || pair.calls(batch, &body));
        harness.measure(&mut table, "32 bytes", vec![calls], batch as f64);
    }
    table
}

fn selection(harness: &mut Harness) -> Table {
    let mut table = Table::new("core-select", "Selection", "ns", Better::Lower).about(
        "One selection from 1,000 members in ten data centres, into picks that are used again.",
    );
    let data_centers = ["a", "b", "c", "d", "e", "f", "g", "h", "i", "j"];
    let members = (1..=1_000).map(NodeId::new).zip(data_centers.into_iter().cycle());
    let on = &Topology::new(1, NodeId::new(1), "a", members);
    let (two, key) = (PowerOfTwo::new(1), Rendezvous::new(b"key"));
    let selectors: [(&str, &dyn NodeSelector); 4] = [
        ("Spread", &Spread),
        ("LocalFirst", &LocalFirst),
        ("PowerOfTwo", &two),
        ("Rendezvous", &key),
    ];
    for level in Consistency::EVERY {
        // The selectors differ mostly at these two levels.
        let count = if matches!(level, Consistency::One | Consistency::Three) { 4 } else { 1 };
        let entrants = selectors[..count].iter().map(|&(name, selector)| {
            let is_inline = level.required(on) <= PICKS_INLINE;
            let mut picks = if is_inline { Picks::new() } else { Picks::with_capacity(on.len()) };
            Entrant::new(Role::Chinwag, name, move || {
                let picked =
                    black_box(selector).select(black_box(on), black_box(level), &mut picks);
                // Copying the result would cost as much as the selection.
                black_box((picked.is_ok(), &picks));
            })
        });
        harness.measure(&mut table, &format!("{level:?}"), entrants.collect(), 1.0);
    }
    table
}

fn reservation(harness: &mut Harness) -> Table {
    let mut table = Table::new("core-reserve", "Stamps, reserved at once", "ns", Better::Lower);
    let clock = SharedHlc::new(DRIFT_MAX_DEFAULT);
    let count = NonZeroU32::new(1_000).expect("not zero");
    let entrant = Entrant::new(Role::Chinwag, "given time", || {
        black_box(clock.reserve(black_box(NOW.wall), count));
    });
    harness.measure(&mut table, "1,000 stamps", vec![entrant], 1.0);
    table
}
