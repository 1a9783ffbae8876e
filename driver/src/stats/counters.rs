//! [`Stats`]: a snapshot of a node's counters and gauges.

use std::sync::atomic::{AtomicU64, Ordering};

use chinwag_core::membership;
use chinwag_core::rpc::Code;
use chinwag_core::seal;

use crate::health::condition::{ConditionStatus, NeedStatus};
use crate::health::node_health::Health;
use crate::secure::Security;
use crate::stats::extension::{ExtensionMetric, LabelledMetric};
use crate::stats::latency::Latency;
use crate::stats::view::ViewStats;

/// A snapshot of a node's counters since it started, and of its current gauges.
#[derive(Clone, Debug, Default)]
#[cfg_attr(feature = "serde", derive(serde::Serialize))]
#[non_exhaustive]
pub struct Stats {
    /// A numeric summary of the node's member list.
    pub view: ViewStats,
    /// Whether the node is live and ready.
    pub health: Health,
    /// The conditions of the node's readiness, in the order of their names.
    pub conditions: Vec<ConditionStatus>,
    /// The conditions for which the node may refuse calls, in the order of their names.
    pub needs: Vec<NeedStatus>,
    /// The counters of the membership state machine.
    pub membership: membership::Stats,
    /// The current inbound and outbound connections, including those still being set up.
    pub connections: usize,
    /// The number of connections dialled.
    pub dialed: u64,
    /// Dials that failed before the peer's hello arrived.
    pub dials_failed: u64,
    /// The failed dials that went to a seed's address. They also count in `dials_failed`.
    pub seed_dials_failed: u64,
    /// Name look-ups of seeds that failed, returned no address, or timed out.
    pub lookups_failed: u64,
    /// The number of connections accepted.
    pub accepted: u64,
    /// Inbound connections refused because the node had too many.
    pub connections_refused: u64,
    /// The number of failures to accept a connection.
    pub accepts_failed: u64,
    /// Calls that this node has made, including those to itself.
    pub calls_out: u64,
    /// Calls and one-way messages received from peers.
    pub calls_in: u64,
    /// Inbound calls whose handler did not finish at once, and was spawned as a task.
    pub handlers_spawned: u64,
    /// Gossip frames dropped because the node task could not keep up.
    pub gossip_shed: u64,
    /// Datagrams that the operating system refused to send, or had no room for.
    pub datagrams_unsent: u64,
    /// Datagrams encrypted, decrypted, and refused (by reason). All zero without a cluster secret.
    pub seal: seal::Stats,
    /// Failed handshakes of encrypted connections, inbound or outbound. One cause is a peer with
    /// another secret.
    pub handshakes_refused: u64,
    /// Unencrypted connections, inbound or outbound, made while the node was
    /// [transitional](seal::Mode::Transitional).
    pub connections_plain: u64,
    /// When the node's certificate became valid, in seconds since 1970. Zero without one.
    pub certificate_not_before: u64,
    /// When the node's certificate, or another one of its chain, expires, in seconds since 1970.
    /// Zero without one.
    pub certificate_not_after: u64,
    /// Retries of calls on other members. First attempts do not count.
    pub retries: u64,
    /// Retries that were not made because the retry budget was spent.
    pub retries_unaffordable: u64,
    /// The times that the balanced calls of a method began to pass over a sick member.
    pub ejections: u64,
    /// The number of the node's tasks that have panicked. Handlers do not count.
    pub tasks_panicked: u64,
    /// One-way messages that this node accepted for sending, but whose handler may never have
    /// begun.
    pub one_ways_lost: u64,
    /// The statistics of each method: first those that this node has called, then those that it has
    /// offered. Each group is sorted by service.
    pub methods: Vec<MethodStats>,
    /// The metrics that [`Node::counter`](crate::Node::counter) and
    /// [`Node::gauge`](crate::Node::gauge) have added.
    #[cfg_attr(feature = "serde", serde(serialize_with = "by_name"))]
    pub extensions: Vec<ExtensionMetric>,
    /// The series of the added metrics that have labels, in the order of their names. They are not
    /// serialised.
    #[cfg_attr(feature = "serde", serde(skip))]
    pub labelled: Vec<LabelledMetric>,
}

impl Stats {
    /// Returns the value of the added metric `name`, if the node has it.
    pub fn extension(&self, name: &str) -> Option<u64> {
        self.extensions.iter().find(|metric| metric.name == name).map(|metric| metric.value)
    }

    /// Returns the statistics of `method` of `service` on the side `role`. Returns `None` if this
    /// node has never called it (outbound) or offered it (inbound).
    pub fn method(&self, role: Role, service: &str, method: &str) -> Option<&MethodStats> {
        self.methods
            .iter()
            .find(|stats| stats.role == role && stats.service == service && stats.method == method)
    }
}

/// A side of a call: the caller's or the handler's.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize), serde(rename_all = "snake_case"))]
pub enum Role {
    /// The node that calls: the call is outbound there.
    Outbound,
    /// The node whose handler answers: the call is inbound there.
    Inbound,
}

/// The statistics of one method's outbound calls, or of its inbound calls. A node's call to itself
/// counts on both sides.
#[derive(Clone, Debug)]
#[cfg_attr(feature = "serde", derive(serde::Serialize))]
#[non_exhaustive]
pub struct MethodStats {
    /// The side of the calls that these counters cover.
    pub role: Role,
    /// The name of the service.
    pub service: &'static str,
    /// The name of the method.
    pub method: &'static str,
    /// Calls that have begun. Inbound calls count even if they are refused on arrival.
    pub calls: u64,
    /// Calls that have begun and not ended. This includes outbound calls that wait for a free slot
    /// of their connection.
    pub in_flight: u64,
    /// One-way messages sent (outbound), or handled or refused (inbound).
    pub one_ways: u64,
    /// The number of failures for each code, sorted by code. A call that its caller dropped counts
    /// as `Cancelled`.
    #[cfg_attr(feature = "serde", serde(serialize_with = "by_code"))]
    pub errors: Vec<(Code, u64)>,
    /// Bytes of bodies received: replies for outbound calls, requests for inbound ones.
    pub bytes_in: u64,
    /// Bytes of bodies sent: requests for outbound calls, replies for inbound ones.
    pub bytes_out: u64,
    /// The durations of all ended calls, failures included. An outbound call is timed from its
    /// start to its end. An inbound call is timed from when its connection began to process the
    /// received bytes until the answer was queued. One that is refused on arrival counts as zero.
    pub latency: Latency,
}

#[cfg(feature = "serde")]
fn by_code<S: serde::Serializer>(errors: &[(Code, u64)], to: S) -> Result<S::Ok, S::Error> {
    to.collect_map(errors.iter().map(|(code, count)| (code, count)))
}

#[cfg(feature = "serde")]
fn by_name<S: serde::Serializer>(metrics: &[ExtensionMetric], to: S) -> Result<S::Ok, S::Error> {
    to.collect_map(metrics.iter().map(|metric| (metric.name, metric.value)))
}

/// The driver's node-wide counters. Each is one unsharded atomic, because none is on a path where
/// contention matters.
#[derive(Debug, Default)]
pub(crate) struct Counters {
    /// The number of times that `Node::record_metrics` was called. Only the first call takes
    /// effect.
    #[cfg(feature = "metrics")]
    pub(crate) recorders: AtomicU64,
    pub(crate) dialed: Count,
    pub(crate) dials_failed: Count,
    pub(crate) seed_dials_failed: Count,
    pub(crate) lookups_failed: Count,
    pub(crate) accepted: Count,
    pub(crate) connections_refused: Count,
    pub(crate) accepts_failed: Count,
    pub(crate) calls_in: Count,
    pub(crate) handlers_spawned: Count,
    pub(crate) gossip_shed: Count,
    pub(crate) datagrams_unsent: Count,
    pub(crate) retries: Count,
    pub(crate) retries_unaffordable: Count,
    pub(crate) ejections: Count,
}

impl Counters {
    /// Returns the statistics that come from these counters and from the arguments. The other
    /// fields, such as `view` and `health`, are left at their defaults for the caller to fill.
    pub(crate) fn read(
        &self,
        membership: &membership::Stats,
        connections: usize,
        methods: Vec<MethodStats>,
        security: Option<&Security>,
    ) -> Stats {
        let (certificate_not_before, certificate_not_after) =
            security.and_then(Security::certificate_validity).unwrap_or_default();
        let outbound = methods.iter().filter(|method| method.role == Role::Outbound);
        let calls_out = outbound.map(|method| method.calls).sum();

        Stats {
            view: ViewStats::default(),
            health: Health::default(),
            conditions: Vec::new(),
            needs: Vec::new(),
            membership: *membership,
            connections,
            dialed: self.dialed.get(),
            dials_failed: self.dials_failed.get(),
            seed_dials_failed: self.seed_dials_failed.get(),
            lookups_failed: self.lookups_failed.get(),
            accepted: self.accepted.get(),
            connections_refused: self.connections_refused.get(),
            accepts_failed: self.accepts_failed.get(),
            calls_out,
            calls_in: self.calls_in.get(),
            handlers_spawned: self.handlers_spawned.get(),
            gossip_shed: self.gossip_shed.get(),
            datagrams_unsent: self.datagrams_unsent.get(),
            seal: security.map(Security::datagram_stats).unwrap_or_default(),
            handshakes_refused: security.map_or(0, Security::handshakes_refused),
            connections_plain: security.map_or(0, Security::connections_plain),
            certificate_not_before,
            certificate_not_after,
            retries: self.retries.get(),
            retries_unaffordable: self.retries_unaffordable.get(),
            ejections: self.ejections.get(),
            tasks_panicked: 0,
            one_ways_lost: 0,
            methods,
            extensions: Vec::new(),
            labelled: Vec::new(),
        }
    }
}

#[derive(Debug, Default)]
pub(crate) struct Count(AtomicU64);

impl Count {
    pub(crate) fn add(&self, count: u64) {
        self.0.fetch_add(count, Ordering::Relaxed);
    }

    pub(crate) fn get(&self) -> u64 {
        self.0.load(Ordering::Relaxed)
    }
}
