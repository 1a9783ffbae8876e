//! [`Stats`]: what a node has counted.

use std::sync::atomic::{AtomicU64, Ordering};

use chinwag_core::membership;
use chinwag_core::rpc::Code;
use chinwag_core::seal;

use crate::base::secure::Security;
use crate::stats::extension::ExtensionMetric;
use crate::stats::health::Health;
use crate::stats::latency::Latency;
use crate::stats::view::ViewStats;

/// What a node has counted since it started, and how much it holds.
#[derive(Clone, Debug, Default)]
#[cfg_attr(feature = "serde", derive(serde::Serialize))]
#[non_exhaustive]
pub struct Stats {
    /// The view, in numbers.
    pub view: ViewStats,
    /// Whether the node is live and ready.
    pub health: Health,
    /// The membership machine's counters.
    pub membership: membership::Stats,
    /// Connections now, either way, those still being set up included.
    pub connections: usize,
    /// The number of connections dialled.
    pub dialed: u64,
    /// Dials that did not get as far as the peer's hello.
    pub dials_failed: u64,
    /// Of those, dials to addresses of seeds.
    pub seed_dials_failed: u64,
    /// Look-ups of seeds that failed, gave nothing, or were not answered in time.
    pub lookups_failed: u64,
    /// The number of connections accepted.
    pub accepted: u64,
    /// Connections turned away because there were too many.
    pub connections_refused: u64,
    /// The number of failures to accept a connection.
    pub accepts_failed: u64,
    /// Calls begun here, those to this node itself included.
    pub calls_out: u64,
    /// Calls and one-way messages that came from others.
    pub calls_in: u64,
    /// Calls of others whose handler had to wait and became a task.
    pub handlers_spawned: u64,
    /// Gossip frames shed because the node task was behind.
    pub gossip_shed: u64,
    /// Datagrams that the system refused to send.
    pub datagrams_unsent: u64,
    /// Datagrams sealed and opened, and those refused, by reason. All zero without a secret.
    pub seal: seal::Stats,
    /// Handshakes of encrypted connections that came to nothing, either way: another secret, say.
    pub handshakes_refused: u64,
    /// Connections that were not encrypted, either way, while the node was
    /// [transitional](seal::Mode::Transitional).
    pub connections_plain: u64,
    /// When the node's certificate became valid, in seconds since 1970. Zero without one.
    pub certificate_not_before: u64,
    /// When the node's certificate, or another one of its chain, expires, in seconds since 1970.
    /// Zero without one.
    pub certificate_not_after: u64,
    /// Attempts at calls beyond the first, on other members.
    pub retries: u64,
    /// Retries that were not made because the budget for them was spent.
    pub retries_unaffordable: u64,
    /// One-way messages that this node has accepted, and that may not have begun.
    pub one_ways_lost: u64,
    /// Each method that this node has called, then each it has offered; sorted by service within
    /// each.
    pub methods: Vec<MethodStats>,
    /// The metrics that [`Node::counter`](crate::Node::counter) and
    /// [`Node::gauge`](crate::Node::gauge) have added.
    #[cfg_attr(feature = "serde", serde(serialize_with = "by_name"))]
    pub extensions: Vec<ExtensionMetric>,
}

impl Stats {
    /// Returns the value of the added metric `name`, if the node has it.
    pub fn extension(&self, name: &str) -> Option<u64> {
        self.extensions.iter().find(|metric| metric.name == name).map(|metric| metric.value)
    }

    /// What `method` of `service` has counted on that side; `None` if it was never called, or
    /// offered, here.
    pub fn method(&self, role: Role, service: &str, method: &str) -> Option<&MethodStats> {
        let is_it = |m: &&MethodStats| m.role == role && m.service == service && m.method == method;
        self.methods.iter().find(is_it)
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

#[doc(hidden)]
#[expect(non_upper_case_globals, reason = "they stand for variants")]
impl Role {
    #[deprecated(note = "use `Role::Outbound`")]
    pub const Caller: Self = Self::Outbound;
    #[deprecated(note = "use `Role::Inbound`")]
    pub const Callee: Self = Self::Inbound;
}

/// What one method has counted, of outbound or of inbound calls. Calls of a node to itself count as
/// both.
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
    /// Calls that have begun. Of inbound calls, those that reached the handler.
    pub calls: u64,
    /// Of those, how many have not ended. At the caller, those that wait for a free slot of their
    /// connection count.
    pub in_flight: u64,
    /// One-way messages sent, or handled.
    pub one_ways: u64,
    /// Failures, by code, in order of the codes. A call given up by its caller is `Cancelled`.
    #[cfg_attr(feature = "serde", serde(serialize_with = "by_code"))]
    pub errors: Vec<(Code, u64)>,
    /// Bytes of bodies received: of replies to outbound calls, of requests of inbound ones.
    pub bytes_in: u64,
    /// Bytes of bodies sent: of requests of outbound calls, of replies to inbound ones.
    pub bytes_out: u64,
    /// How long calls took that have ended, however they did. At the caller from the call to its
    /// end; of inbound calls from when its connection began to handle what it had read to when
    /// the answer was queued.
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

/// The driver's own counters, each an atomic of its own: none is on a path where that shows.
#[derive(Debug, Default)]
pub(crate) struct Counters {
    /// Calls of `Node::record_metrics`.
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
}

impl Counters {
    pub(crate) fn read(
        &self,
        membership: &membership::Stats,
        connections: usize,
        methods: Vec<MethodStats>,
        security: Option<&Security>,
    ) -> Stats {
        let (certificate_not_before, certificate_not_after) =
            security.and_then(Security::certificate_validity).unwrap_or_default();
        Stats {
            view: ViewStats::default(),
            health: Health::default(),
            membership: *membership,
            connections,
            dialed: self.dialed.get(),
            dials_failed: self.dials_failed.get(),
            seed_dials_failed: self.seed_dials_failed.get(),
            lookups_failed: self.lookups_failed.get(),
            accepted: self.accepted.get(),
            connections_refused: self.connections_refused.get(),
            accepts_failed: self.accepts_failed.get(),
            calls_out: methods.iter().filter(|m| m.role == Role::Outbound).map(|m| m.calls).sum(),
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
            one_ways_lost: 0,
            methods,
            extensions: Vec::new(),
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
