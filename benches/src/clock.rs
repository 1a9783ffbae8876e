//! `cargo bench -p chinwag-benches --bench clock [-- --quick] [--json FILE]`: stamps of chinwag's
//! hybrid logical clock beside a bare atomic addition.
#![expect(
    clippy::disallowed_methods,
    clippy::disallowed_types,
    reason = "this is where time is measured"
)]

use std::cell::RefCell;
use std::hint::black_box;
use std::sync::Barrier;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::thread;
use std::time::{Instant, SystemTime, UNIX_EPOCH};

use chinwag_core::__driver::clock::Hlc;
use chinwag_core::clock::{DRIFT_MAX_DEFAULT, SharedHlc, Timestamp};
use chinwag_core::time::WallTime;

use crate::harness::{Entrant, Harness};
use crate::table::{Better, Role, Table};

/// Rows that appear in more than one table.
mod names {
    pub(super) const FLOOR: &str = "baseline: atomic add";
    pub(super) const GIVEN: &str = "chinwag, given time";
    pub(super) const READ: &str = "chinwag, reading the time";
}

const TICK: &str = "One thread takes timestamps. chinwag's driver reads the time once per batch \
    and passes it in, so the first row is the real cost. The other clocks read the system clock \
    each time; compare them with the row that does so too. The one-owner row is `Hlc`, and the \
    others are the lock-free `SharedHlc`. datacake refuses more than 65,535 stamps in 4 ms, and \
    its retries are included.";

const SHARED: &str = "Two threads share one clock. uhlc has its own mutex, datacake-crdt is \
    behind one here, and datacake-node is an actor.";

const OBSERVE: &str = "The clock observes a received timestamp. An old one changes nothing, and a \
    new one advances the clock.";

/// The rows of other projects' clocks.
#[derive(Default)]
pub struct Peers {
    /// Rows in which one thread takes timestamps.
    pub tick: &'static [fn() -> Entrant<'static>],
    /// Rows in which two threads share a clock.
    pub shared: &'static [fn() -> Entrant<'static>],
    /// Rows in which a clock observes timestamps. These are new if the argument is true.
    pub observe: &'static [fn(bool) -> Entrant<'static>],
}

/// Runs the bench as the command line says.
pub fn main(peers: &Peers) {
    let (common, mut harness) = Harness::from_args();
    common.report([tick, shared, observe].map(|table| table(&mut harness, peers)).into());
}

/// The system's time, as a node's driver reads it.
fn wall() -> WallTime {
    let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    WallTime::from_nanos(u64::try_from(since.as_nanos()).unwrap_or(u64::MAX))
}

fn tick(harness: &mut Harness, peers: &Peers) -> Table {
    let mut table = Table::new("clock-tick", "A stamp", "ns a stamp", Better::Lower)
        .about(TICK)
        .base(names::GIVEN);
    let (floor, given, read, now) = (
        AtomicU64::new(0),
        SharedHlc::new(DRIFT_MAX_DEFAULT),
        SharedHlc::new(DRIFT_MAX_DEFAULT),
        wall(),
    );
    let mut owned = Hlc::new(DRIFT_MAX_DEFAULT);
    let mut entrants = vec![
        Entrant::new(Role::Main, names::GIVEN, || {
            black_box(given.tick(black_box(now)));
        }),
        Entrant::new(Role::Chinwag, "chinwag, one owner, given time", move || {
            black_box(owned.tick(black_box(now)));
        }),
        Entrant::new(Role::Chinwag, names::READ, || {
            black_box(read.tick(wall()));
        }),
        Entrant::new(Role::Floor, names::FLOOR, || {
            black_box(floor.fetch_add(black_box(1), Relaxed));
        }),
    ];
    entrants.extend(peers.tick.iter().map(|entrant| entrant()));
    harness.measure(&mut table, "1 thread", entrants, 1.0);
    table
}

fn shared(harness: &mut Harness, peers: &Peers) -> Table {
    let mut table = Table::new(
        "clock-shared",
        "A stamp, two threads on one clock",
        "ns a stamp and thread",
        Better::Lower,
    );
    table = table.about(SHARED).base(names::GIVEN);
    let (floor, given, read, now) = (
        AtomicU64::new(0),
        SharedHlc::new(DRIFT_MAX_DEFAULT),
        SharedHlc::new(DRIFT_MAX_DEFAULT),
        wall(),
    );
    let mut entrants = vec![
        contended(Role::Main, names::GIVEN, || {
            black_box(given.tick(black_box(now)));
        }),
        contended(Role::Chinwag, names::READ, || {
            black_box(read.tick(wall()));
        }),
        contended(Role::Floor, names::FLOOR, || {
            black_box(floor.fetch_add(black_box(1), Relaxed));
        }),
    ];
    entrants.extend(peers.shared.iter().map(|entrant| entrant()));
    harness.measure(&mut table, "2 threads", entrants, 1.0);
    table
}

/// Returns an entrant that runs `iteration` on two threads at once, each for the full count.
pub fn contended<'a>(role: Role, name: &str, iteration: impl Fn() + Sync + 'a) -> Entrant<'a> {
    Entrant::timed(role, name, move |count| {
        let barrier = Barrier::new(2);
        let run = || {
            barrier.wait();
            let begun = Instant::now();
            for _ in 0..count {
                iteration();
            }
            begun.elapsed()
        };
        let (one, two) = thread::scope(|scope| {
            let other = scope.spawn(run);
            (run(), other.join().expect("an iteration does not panic"))
        });
        (one + two) / 2
    })
}

fn observe(harness: &mut Harness, peers: &Peers) -> Table {
    let mut table = Table::new("clock-observe", "A stamp taken in", "ns a stamp", Better::Lower);
    table = table.about(OBSERVE).base(names::GIVEN);
    let [old, new, new_read] = std::array::from_fn(|_| SharedHlc::new(DRIFT_MAX_DEFAULT));
    let now = wall();
    let stale = Timestamp::at(now);
    old.tick(WallTime::from_nanos(now.as_nanos() + 1_000_000));
    let mut entrants = vec![
        Entrant::new(Role::Main, names::GIVEN, || {
            black_box(old.observe(black_box(now), black_box(stale))).expect("it is old");
        }),
        Entrant::new(Role::Chinwag, names::READ, || {
            black_box(old.observe(wall(), black_box(stale))).expect("it is old");
        }),
    ];
    entrants.extend(peers.observe.iter().map(|entrant| entrant(false)));
    harness.measure(&mut table, "old", entrants, 1.0);
    let (next, next_read) = (RefCell::new(stale.get()), RefCell::new(stale.get()));
    let mut entrants = vec![
        Entrant::new(Role::Main, names::GIVEN, || {
            let remote = following(&next);
            black_box(new.observe(remote.wall(), black_box(remote))).expect("it is not far ahead");
        }),
        Entrant::new(Role::Chinwag, names::READ, || {
            let remote = following(&next_read);
            black_box(new_read.observe(wall(), black_box(remote))).expect("it is not far ahead");
        }),
    ];
    entrants.extend(peers.observe.iter().map(|entrant| entrant(true)));
    harness.measure(&mut table, "new", entrants, 1.0);
    table
}

/// Increments `last` and returns it as a timestamp.
fn following(last: &RefCell<u64>) -> Timestamp {
    let mut raw = last.borrow_mut();
    *raw += 1;
    Timestamp::from_raw(*raw)
}
