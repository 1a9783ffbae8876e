//! [`Meter`]: the live counters of one method on one side of its calls, and their lock-free look-up
//! by name.

use std::sync::{Arc, Mutex, OnceLock};
use std::time::Duration;

use chinwag_core::rpc::Code;
use chinwag_core::time::Instant;

use crate::balance::balancer::CandidateSets;
use crate::balance::balancers::Balancers;
use crate::base::runtime::Runtime;
use crate::base::sharded::Sharded;
use crate::stats::counters::{Count, MethodStats, Role};
use crate::stats::latency::{Histogram, Latency};

/// The number of error counters. Known codes are 1 to 13, and index 0 counts codes of later
/// versions.
const CODES: usize = 14;

/// The live counters of one method's inbound or outbound calls. They are relaxed atomics, sharded
/// by thread to avoid contention. Threads may share a shard, and a read sums all shards.
#[derive(Debug, Default)]
pub(crate) struct Meter {
    shards: Sharded<Shard>,
    /// The number of failures, by code. They are rare, so these counters are not sharded.
    errors: [Count; CODES],
    /// The recent balanced calls to each member.
    pub(crate) balancers: Mutex<Balancers>,
    /// The members for the balanced calls that are not restricted to a group.
    pub(crate) candidates: CandidateSets,
}

#[derive(Debug)]
struct Shard {
    begun: Count,
    one_ways: Count,
    bytes_in: Count,
    bytes_out: Count,
    /// The duration of each ended call, failures included.
    latency: Histogram,
}

impl Shard {
    fn new() -> Self {
        Self {
            begun: Count::default(),
            one_ways: Count::default(),
            bytes_in: Count::default(),
            bytes_out: Count::default(),
            latency: Histogram::new(),
        }
    }
}

impl Meter {
    #[inline]
    fn shard(&self) -> &Shard {
        self.shards.here(Shard::new)
    }

    fn sum(&self, of: fn(&Shard) -> &Count) -> u64 {
        self.shards.iter().map(|shard| of(shard).get()).sum()
    }

    /// Counts the start of an inbound call whose request has `len` bytes.
    #[inline]
    pub(crate) fn arrived(&self, len: usize) {
        let shard = self.shard();
        shard.bytes_in.add(len as u64);
        shard.begun.add(1);
    }

    pub(crate) fn sent(&self, len: usize) {
        self.shard().bytes_out.add(len as u64);
    }

    pub(crate) fn received(&self, len: usize) {
        self.shard().bytes_in.add(len as u64);
    }

    pub(crate) fn end(&self, error: Option<Code>, took: Duration) {
        self.shard().latency.record(took);
        if let Some(code) = error {
            self.failed(code);
        }
    }

    /// Counts the end of `count` inbound calls that each lasted `took`, and whose answers total
    /// `len` bytes. Their [failures](Self::failed) must be counted separately.
    #[inline]
    pub(crate) fn answered(&self, count: u64, len: usize, took: Duration) {
        let shard = self.shard();
        shard.latency.record_many(count, took);
        shard.bytes_out.add(len as u64);
    }

    /// Counts `count` inbound calls that are refused on arrival.
    pub(crate) fn refused(&self, code: Code, count: u64) {
        self.shard().begun.add(count);
        self.answered(count, 0, Duration::ZERO);
        self.errors_of(code).add(count);
    }

    pub(crate) fn one_way(&self) {
        self.shard().one_ways.add(1);
    }

    pub(crate) fn failed(&self, code: Code) {
        self.errors_of(code).add(1);
    }

    fn errors_of(&self, code: Code) -> &Count {
        let place = usize::from(code.get());
        &self.errors[if place < CODES { place } else { 0 }]
    }

    fn read(&self, role: Role, service: &'static str, method: &'static str) -> MethodStats {
        // Read the ended calls before the begun ones. A call that begins in between then counts as
        // in flight, and no call counts as ended without having begun.
        let latency = self
            .shards
            .iter()
            .fold(Latency::default(), |sum, shard| sum.merged(&shard.latency.read()));
        let calls = self.sum(|shard| &shard.begun);

        let errors = self.errors.iter().enumerate().filter(|(_, count)| count.get() > 0);
        let code = |place: usize| Code::from_raw(u16::try_from(place).unwrap_or(0));
        MethodStats {
            role,
            service,
            method,
            errors: errors.map(|(place, count)| (code(place), count.get())).collect(),
            calls,
            in_flight: calls.saturating_sub(latency.count()),
            one_ways: self.sum(|shard| &shard.one_ways),
            bytes_in: self.sum(|shard| &shard.bytes_in),
            bytes_out: self.sum(|shard| &shard.bytes_out),
            latency,
        }
    }
}

/// A guard that counts one call in a meter. Dropping it before [`Measured::end`] counts the call as
/// `Cancelled`.
pub(crate) struct Measured<'a> {
    meter: &'a Meter,
    /// The meter's shard for the thread on which the call began.
    shard: &'a Shard,
    runtime: &'a dyn Runtime,
    begun: Instant,
    has_ended: bool,
}

impl<'a> Measured<'a> {
    #[inline]
    pub(crate) fn begin(meter: &'a Meter, runtime: &'a dyn Runtime, begun: Instant) -> Self {
        let shard = meter.shard();
        shard.begun.add(1);
        Self { meter, shard, runtime, begun, has_ended: false }
    }

    #[inline]
    pub(crate) fn sent(&self, len: usize) {
        self.shard.bytes_out.add(len as u64);
    }

    #[inline]
    pub(crate) fn received(&self, len: usize) {
        self.shard.bytes_in.add(len as u64);
    }

    /// Counts the call as ended at time `at`, with `error` if it failed. Call it only once.
    #[inline]
    pub(crate) fn end(&mut self, error: Option<Code>, at: Instant) {
        self.has_ended = true;
        self.shard.latency.record(at.since(self.begun));
        if let Some(code) = error {
            self.meter.failed(code);
        }
    }

    /// Disarms the guard, for a call whose end is counted elsewhere. Returns the call's start time.
    pub(crate) fn go_on(mut self) -> Instant {
        self.has_ended = true;
        self.begun
    }
}

impl Drop for Measured<'_> {
    #[inline]
    fn drop(&mut self) {
        if !self.has_ended {
            let took = self.runtime.now().mono.since(self.begun);
            self.meter.end(Some(Code::Cancelled), took);
        }
    }
}

/// An append-only linked list of values by name, in order of first use. Reading takes no lock.
/// There are few names, so a look-up compares only a few string addresses.
#[derive(Debug, Default)]
pub(crate) struct ByName<T>(OnceLock<Box<Entry<T>>>);

#[derive(Debug)]
struct Entry<T> {
    name: &'static str,
    value: T,
    rest: ByName<T>,
}

impl<T: Default> ByName<T> {
    #[inline]
    pub(crate) fn of(&self, name: &'static str) -> &T {
        let mut at = self;
        loop {
            let new = || Box::new(Entry { name, value: T::default(), rest: Self::default() });
            let entry = at.0.get_or_init(new);
            if std::ptr::eq(entry.name, name) || entry.name == name {
                return &entry.value;
            }
            at = &entry.rest;
        }
    }

    /// Returns the value for `name`, without creating one.
    pub(crate) fn get(&self, name: &str) -> Option<&T> {
        self.entries().find(|entry| entry.name == name).map(|entry| &entry.value)
    }

    pub(crate) fn values(&self) -> impl Iterator<Item = &T> {
        self.entries().map(|entry| &entry.value)
    }

    fn entries(&self) -> impl Iterator<Item = &Entry<T>> {
        std::iter::successors(self.0.get(), |entry| entry.rest.0.get()).map(|entry| &**entry)
    }
}

/// The meters of one service, by method.
type ServiceMeters = ByName<Arc<Meter>>;

/// All meters of a node's inbound or outbound calls. Only names that the program itself calls or
/// offers get a meter, so a peer cannot add any. A removed service keeps its counts.
#[derive(Debug, Default)]
pub(crate) struct Meters {
    /// The services' meters, spread over a few lists by the length of the service's name.
    services: [ByName<ServiceMeters>; 8],
}

impl Meters {
    #[inline]
    pub(crate) fn of(&self, service: &'static str) -> &ServiceMeters {
        self.services[service.len() % self.services.len()].of(service)
    }

    /// Appends the statistics of every method to `into`, sorted by service name.
    pub(crate) fn read(&self, role: Role, into: &mut Vec<MethodStats>) {
        let mut services: Vec<_> = self.services.iter().flat_map(ByName::entries).collect();
        services.sort_by_key(|service| service.name);
        for service in services {
            let methods = service.value.entries();
            into.extend(methods.map(|method| method.value.read(role, service.name, method.name)));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::sharded::SHARDS;

    #[test]
    fn what_is_in_flight_is_what_has_begun_and_not_ended() {
        let meters = Meters::default();
        let service = meters.of("a");
        let meter = service.of("x");
        meter.arrived(0);
        meter.arrived(0);
        meter.end(Some(Code::AppError), Duration::from_millis(1));
        meter.failed(Code::Other(99));
        meters.of("a").of("y").one_way();
        let mut read = Vec::new();
        meters.read(Role::Outbound, &mut read);
        let [x, y] = &read[..] else { panic!("two methods: {read:?}") };
        assert_eq!(
            (x.service, x.method, x.calls, x.in_flight, x.latency.count()),
            ("a", "x", 2, 1, 1)
        );
        assert_eq!(x.errors, [(Code::Other(0), 1), (Code::AppError, 1)]);
        assert_eq!((y.method, y.calls, y.one_ways), ("y", 0, 1));
    }

    #[test]
    #[expect(clippy::disallowed_methods, reason = "threads of its own are what the test is about")]
    fn what_threads_have_counted_is_added_up() {
        let meters = Meters::default();
        let meter = meters.of("a").of("x").clone();
        let count = |took| {
            let meter = meter.clone();
            move || {
                meter.arrived(5);
                meter.sent(3);
                meter.end(None, took);
            }
        };
        let threads =
            (1..=2 * SHARDS as u64).map(|ms| std::thread::spawn(count(Duration::from_millis(ms))));
        threads
            .collect::<Vec<_>>()
            .into_iter()
            .for_each(|thread| thread.join().expect("it counts"));
        meter.arrived(0);
        let mut read = Vec::new();
        meters.read(Role::Outbound, &mut read);
        let count = 2 * SHARDS as u64;
        let [x] = &read[..] else { panic!("one method: {read:?}") };
        assert_eq!(
            (x.calls, x.in_flight, x.bytes_out, x.bytes_in),
            (count + 1, 1, 3 * count, 5 * count)
        );
        assert_eq!(x.latency.count(), count);
        assert!(x.latency.quantile(1.0) >= Duration::from_millis(count));
    }

    /// Equal names share a meter even if the strings are at different addresses.
    #[test]
    fn a_method_has_one_meter() {
        let meters = Meters::default();
        let service = meters.of("a");
        let elsewhere: &'static str = String::from("x").leak();
        assert!(Arc::ptr_eq(service.of("x"), service.of(elsewhere)));
        assert!(!Arc::ptr_eq(service.of("x"), service.of("y")));
        assert!(std::ptr::eq(meters.of("a"), service));
    }

    #[test]
    fn services_are_read_in_the_order_of_their_names() {
        let meters = Meters::default();
        for service in ["c", "ab", "b", "a-long-name"] {
            meters.of(service).of("x").one_way();
        }
        let mut read = Vec::new();
        meters.read(Role::Outbound, &mut read);
        let services: Vec<_> = read.iter().map(|method| method.service).collect();
        assert_eq!(services, ["a-long-name", "ab", "b", "c"]);
    }
}
