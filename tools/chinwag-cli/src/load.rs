//! [`Load`] and [`Flow`]: a member's current call rates, computed from two samples of its counters.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use chinwag_admin::Administration;
use chinwag_admin::wire::{Counts, MethodCounts};
use chinwag_tokio::Service as _;
use chinwag_tokio::protocol::time::Instant;
use serde::Serialize;

use crate::scene::as_text;
use crate::session::GUESTS_SERVICE;

/// The services for administration and for guests' membership updates. They do not count as load.
const QUIET: [&str; 2] = [Administration::NAME, GUESTS_SERVICE];

/// The number of one-second samples that rates are averaged over. A single second with few calls is
/// too noisy.
const LOOKS: usize = 5;

/// A member's call rates and latency.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize)]
pub(crate) struct Load {
    /// Inbound calls per second.
    pub(crate) inbound: f64,
    /// Outbound calls per second.
    pub(crate) outbound: f64,
    /// Failed calls per second, inbound and outbound.
    pub(crate) failed: f64,
    /// Inbound calls that have not ended.
    pub(crate) open: u64,
    /// The 99th percentile of how long inbound calls took, in microseconds; `None` without calls.
    pub(crate) p99_us: Option<u64>,
}

/// Calls of one node to another one.
#[derive(Clone, Copy, Debug, PartialEq, Serialize)]
pub(crate) struct Flow {
    #[serde(serialize_with = "as_text")]
    pub(crate) from: u64,
    #[serde(serialize_with = "as_text")]
    pub(crate) to: u64,
    /// Whether `from` is a guest.
    pub(crate) is_guest: bool,
    /// Calls per second.
    pub(crate) calls: f64,
}

/// A run of a member: its id and its epoch.
pub(crate) type Run = (u64, u64);

/// The latest samples of the counters of each run of a member.
#[derive(Debug, Default)]
pub(crate) struct Looks(BTreeMap<Run, VecDeque<(Instant, Counts)>>);

impl Looks {
    /// Adds a sample and returns the current rates, or `None` for a run's first sample.
    pub(crate) fn add(&mut self, run: Run, at: Instant, now: Counts) -> Option<(Load, Vec<Flow>)> {
        let looks = self.0.entry(run).or_default();
        let compared = looks.front().map(|(then, before)| {
            let time = at.since(*then);
            (load(before, &now, time), flows(run.0, before, &now, time))
        });
        looks.push_back((at, now));
        if looks.len() > LOOKS {
            looks.pop_front();
        }
        compared
    }

    /// Forgets the runs that have ended.
    pub(crate) fn retain(&mut self, is_there: impl Fn(&Run) -> bool) {
        self.0.retain(|run, _| is_there(run));
    }
}

fn a_second(count: u64, time: Duration) -> f64 {
    count as f64 / time.as_secs_f64().max(1e-3)
}

fn load(before: &Counts, now: &Counts, time: Duration) -> Load {
    let mut inbound = 0;
    let mut outbound = 0;
    let mut failed = 0;
    let mut open = 0;
    let mut latency: BTreeMap<u64, u64> = BTreeMap::new();
    for method in now.methods.iter().filter(|method| !QUIET.contains(&&*method.service)) {
        let named = |method: &MethodCounts| {
            (method.is_inbound, method.service.clone(), method.method.clone())
        };
        let old = before.methods.iter().find(|old| named(old) == named(method));
        let errors =
            |method: &MethodCounts| method.errors.iter().map(|(_, count)| count).sum::<u64>();
        failed += errors(method).saturating_sub(old.map_or(0, errors));
        let calls = method.calls.saturating_sub(old.map_or(0, |old| old.calls));
        if !method.is_inbound {
            outbound += calls;
            continue;
        }
        inbound += calls;
        open += method.in_flight;
        let old: BTreeMap<u64, u64> =
            old.into_iter().flat_map(|old| old.latency.iter().copied()).collect();
        for (bound, count) in &method.latency {
            let before = old.get(bound).copied().unwrap_or_default();
            *latency.entry(*bound).or_default() += count.saturating_sub(before);
        }
    }
    let latency: Vec<(u64, u64)> = latency.into_iter().collect();
    let p99 = quantile(&latency, 0.99);
    let p99_us = p99.map(|time| u64::try_from(time.as_micros()).unwrap_or(u64::MAX));
    let [inbound, outbound, failed] =
        [inbound, outbound, failed].map(|count| a_second(count, time));
    Load { inbound, outbound, failed, open, p99_us }
}

/// The calls that a member has made to others, and those that guests have made to it.
fn flows(id: u64, before: &Counts, now: &Counts, time: Duration) -> Vec<Flow> {
    // Two nodes can have two connections for a while.
    let sums = |counts: &Counts| {
        let mut sums: BTreeMap<(u64, bool), u64> = BTreeMap::new();
        for other in &counts.connections {
            let calls = if other.is_guest { other.calls_in } else { other.calls_out };
            *sums.entry((other.peer, other.is_guest)).or_default() += calls;
        }
        sums
    };
    let before = sums(before);
    let flows = sums(now).into_iter().filter_map(|((peer, is_guest), calls)| {
        // The sum can fall when a connection closes. The old sum is then ignored.
        let before = before.get(&(peer, is_guest)).copied().filter(|before| *before <= calls);
        let calls = calls - before.unwrap_or_default();
        let (from, to) = if is_guest { (peer, id) } else { (id, peer) };
        (calls > 0).then(|| Flow { from, to, is_guest, calls: a_second(calls, time) })
    });
    flows.collect()
}

/// Returns the `q` quantile of the latency, or `None` without calls. Each bucket is an upper bound
/// in nanoseconds and a number of calls, in ascending order.
#[expect(clippy::cast_possible_truncation, clippy::cast_sign_loss, reason = "within the count")]
pub(crate) fn quantile(buckets: &[(u64, u64)], q: f64) -> Option<Duration> {
    let count: u64 = buckets.iter().map(|(_, count)| count).sum();
    let rank = ((q * count as f64).ceil() as u64).max(1);
    let mut seen = 0;
    let reached = buckets.iter().find(|(_, count)| {
        seen += count;
        seen >= rank
    });
    reached.map(|(bound, _)| Duration::from_nanos(*bound))
}

#[cfg(test)]
mod tests {
    use chinwag_admin::wire::ConnectionCounts;

    use super::*;

    /// Returns the counters of a member that handled `calls` calls, of which `slow` took 9 ms, and
    /// made `to_two` calls to node 2.
    fn counts(calls: u64, failed: u64, slow: u64, to_two: u64) -> Counts {
        let method = |is_inbound, service: &str, calls| {
            let mut method = MethodCounts::default();
            method.is_inbound = is_inbound;
            method.service = service.into();
            method.method = "get".into();
            method.calls = calls;
            method.in_flight = 1;
            method.errors = vec![("AppError".into(), failed)];
            method.latency = vec![(1_000, calls - slow), (9_000_000, slow)];
            method
        };
        let connection = |peer, is_guest, calls| {
            let mut connection = ConnectionCounts::default();
            connection.peer = peer;
            connection.is_guest = is_guest;
            connection.calls_out = calls;
            connection.calls_in = calls / 2;
            connection
        };
        let methods = [method(true, "kv", calls), method(true, QUIET[0], calls * 9)];
        let connections = [connection(2, false, to_two), connection(99, true, 2 * to_two)];
        let mut counts = Counts::default();
        counts.methods = methods.into();
        counts.connections = connections.into();
        counts
    }

    fn at(seconds: u64) -> Instant {
        Instant::ZERO + Duration::from_secs(seconds)
    }

    #[test]
    fn a_load_is_what_was_added_in_a_second() {
        let mut looks = Looks::default();
        assert_eq!(looks.add((1, 7), at(1), counts(100, 5, 50, 10)), None);
        let (load, flows) =
            looks.add((1, 7), at(3), counts(300, 9, 52, 30)).expect("the second look");
        assert_eq!((load.inbound, load.outbound, load.failed, load.open), (100.0, 0.0, 2.0, 1));
        // Exactly 1 % of the calls were slow (2 of 200), so the 99th percentile is still fast.
        assert_eq!(load.p99_us, Some(1));
        assert_eq!(
            flows,
            [
                Flow { from: 1, to: 2, is_guest: false, calls: 10.0 },
                Flow { from: 99, to: 1, is_guest: true, calls: 10.0 },
            ]
        );
    }

    #[test]
    fn a_rate_is_of_the_last_looks() {
        let mut looks = Looks::default();
        for second in 0..20 {
            let calls = if second < 10 { 1_000 * second } else { 10_000 };
            let load = looks.add((1, 7), at(second), counts(calls, 0, 0, 0)).map(|(load, _)| load);
            if second == 9 {
                assert_eq!(load.expect("many looks").inbound, 1_000.0);
            } else if second == 15 {
                assert_eq!(load.expect("many looks").inbound, 0.0);
            }
        }
    }

    #[test]
    fn a_new_run_counts_from_zero() {
        let mut looks = Looks::default();
        assert_eq!(looks.add((1, 7), at(1), counts(500, 5, 0, 10)), None);
        assert_eq!(looks.add((1, 8), at(2), counts(900, 0, 0, 1)), None);
        looks.retain(|run| *run == (1, 8));
        assert_eq!(looks.0.len(), 1);
    }

    #[test]
    fn a_quantile_is_the_bound_of_its_bucket() {
        assert_eq!(quantile(&[], 0.5), None);
        let buckets = [(10, 1), (20, 98), (30, 1)];
        for (q, bound) in [(0.0, 10), (0.5, 20), (0.99, 20), (1.0, 30)] {
            assert_eq!(quantile(&buckets, q), Some(Duration::from_nanos(bound)), "{q}");
        }
    }
}
