//! Oracles for the contract between a membership state machine and its driver: deadlines, polling,
//! payload lengths and rates.

use chinwag_core::__driver::membership::STREAM_LEN_MAX;
use chinwag_core::membership::{Plane, Stats};
use chinwag_core::time::Instant;
use chinwag_sim::__internals::base::host::HostId;
use chinwag_sim::__internals::checker::{Check, Oracle, ensure};

/// The most timeouts that a state machine may handle at one instant. One timeout does all the work
/// that is due, but an input may set a few more timers.
const FIRED_AT_ONCE_MAX: u32 = 8;
/// The most polls that may be needed to take all output from a state machine. It covers full queues
/// (`OUTBOX_MAX`, `EVENTS_MAX`) and a few transfers.
pub(crate) const POLLS_MAX: u32 = 32_768;
/// The most timeouts that a state machine may handle per second. It covers the probes, gossip,
/// suspicions, relays and other timers of a busy node in a small cluster.
const WAKES_PER_SECOND_MAX: u32 = 500;
/// The most payloads that a node may send per second, in addition to two for each payload that it
/// receives in that second.
const SENT_PER_SECOND_MAX: u32 = 500;

#[derive(Clone, Copy, Debug, Default)]
struct Gauge {
    at: Instant,
    fired: u32,
    second: u64,
    wakes: u32,
    sent: u32,
    received: u32,
}

/// The oracle that checks the timers, polls and send rate of every node's state machine.
#[derive(Debug)]
pub(crate) struct Machines {
    datagram_len_max: usize,
    gauges: Vec<Gauge>,
}

impl Machines {
    /// Creates the oracle for `nodes` state machines, whose datagrams may have up to
    /// `datagram_len_max` bytes.
    pub(crate) fn new(nodes: usize, datagram_len_max: usize) -> Self {
        Self { datagram_len_max, gauges: vec![Gauge::default(); nodes] }
    }

    /// Records that `node` has handled a due timeout, and that all its output was polled. `next` is
    /// its next deadline.
    ///
    /// # Errors
    /// `poll_contract` if timers keep firing while time stands still, or fire too often in one
    /// second.
    pub(crate) fn fired(&mut self, node: HostId, now: Instant, next: Option<Instant>) -> Check {
        let gauge = self.gauge(node, now);
        gauge.fired = if gauge.at == now { gauge.fired + 1 } else { 1 };
        gauge.at = now;
        gauge.wakes += 1;
        let fired = gauge.fired;
        let wakes = gauge.wakes;

        let is_past = next.is_some_and(|next| next <= now);
        ensure(!is_past || fired <= FIRED_AT_ONCE_MAX, Oracle::PollContract, || {
            format!("host {node} has fired {fired} times at {now:?} and wants {next:?}")
        })?;
        ensure(wakes <= WAKES_PER_SECOND_MAX, Oracle::PollContract, || {
            format!("host {node} woke {wakes} times in the second of {now:?}")
        })
    }

    /// Checks that a call of `handle_timeout` before the deadline did nothing. `before` and `after`
    /// are the machine's deadline and view version. `sent` is the number of payloads that it sent.
    ///
    /// # Errors
    /// `poll_contract` if the deadline or the version changed, or a payload was sent.
    pub(crate) fn fired_early(
        &self,
        node: HostId,
        before: (Option<Instant>, u64),
        after: (Option<Instant>, u64),
        sent: u32,
    ) -> Check {
        ensure(before == after && sent == 0, Oracle::PollContract, || {
            format!("host {node} was woken early: from {before:?} to {after:?}, {sent} payloads")
        })
    }

    /// Checks that the state machine of `node` runs out of output. `polls` is the number of
    /// consecutive polls so far.
    ///
    /// # Errors
    /// `poll_contract` if the number exceeds `POLLS_MAX`.
    pub(crate) fn drained(&self, node: HostId, polls: u32) -> Check {
        ensure(polls <= POLLS_MAX, Oracle::PollContract, || {
            format!("host {node} is not drained by {polls} polls")
        })
    }

    /// Records that `node` sends a payload of `len` bytes, and checks its length and the send rate.
    ///
    /// # Errors
    /// `mtu` if the payload is too long for `plane`; `resources` if the node sends too often.
    pub(crate) fn sent(&mut self, node: HostId, now: Instant, plane: Plane, len: usize) -> Check {
        let len_max = match plane {
            Plane::Datagram => self.datagram_len_max,
            Plane::Stream => STREAM_LEN_MAX,
        };
        ensure(len <= len_max, Oracle::Mtu, || {
            format!("host {node} sends {len} bytes as one {plane:?}")
        })?;

        let gauge = self.gauge(node, now);
        gauge.sent += 1;
        let Gauge { sent, received, .. } = *gauge;

        ensure(sent <= SENT_PER_SECOND_MAX + 2 * received, Oracle::Resources, || {
            format!(
                "host {node} sent {sent} payloads in the second of {now:?}, having received \
                    {received}"
            )
        })
    }

    /// Counts a payload that `node` receives, which raises its send limit for this second.
    pub(crate) fn received(&mut self, node: HostId, now: Instant) {
        self.gauge(node, now).received += 1;
    }

    /// Checks the counters of the machine of `node`.
    ///
    /// # Errors
    /// `resources` if the machine shed a message or an event, although all its output was polled
    /// after every input.
    pub(crate) fn counted(&self, node: HostId, stats: &Stats) -> Check {
        ensure(stats.outbox_shed == 0 && stats.events_shed == 0, Oracle::Resources, || {
            format!("host {node} shed {} messages, {} events", stats.outbox_shed, stats.events_shed)
        })
    }

    /// Checks that the awareness (local health) `score` of `node` is at most `most`.
    ///
    /// # Errors
    /// `awareness` if the score is out of its range.
    pub(crate) fn is_aware(&self, node: HostId, score: u8, most: u8) -> Check {
        ensure(score <= most, Oracle::Awareness, || {
            format!("host {node} has a score of {score}, of at most {most}")
        })
    }

    /// Returns the gauge of `node`. Its rates start from 0 in each new second.
    fn gauge(&mut self, node: HostId, now: Instant) -> &mut Gauge {
        let gauge = &mut self.gauges[node];
        let second = now.as_nanos() / 1_000_000_000;
        if gauge.second != second {
            gauge.second = second;
            gauge.wakes = 0;
            gauge.sent = 0;
            gauge.received = 0;
        }
        gauge
    }
}
