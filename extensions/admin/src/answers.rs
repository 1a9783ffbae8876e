//! The replies of the admin service, as plain data.
//!
//! Tools and nodes of different versions call each other. So if one of these types changes, its
//! message needs a new [`NAME`](chinwag::messages::Message::NAME).

use chinwag::Layout;
use chinwag::Node;
use chinwag::monitoring::Metric;
use chinwag::protocol::time::{Now, nanos};
use chinwag::server::Role;
use rkyv::{Archive, Deserialize, Serialize};

/// The version and the wall-clock time of a running node.
#[derive(Archive, Deserialize, Serialize, Clone, Debug, Default)]
#[rkyv(derive(Layout))]
#[cfg_attr(feature = "serde", derive(serde::Serialize))]
#[non_exhaustive]
pub struct Description {
    /// The version of chinwag that the node is built with.
    pub version: String,
    /// The node's wall-clock time when it replied, in nanoseconds since 1970.
    pub clock_nanos: u64,
}

/// A membership event from a node's history.
#[derive(Archive, Deserialize, Serialize, Clone, Debug, Default, PartialEq, Eq)]
#[rkyv(derive(Layout))]
#[cfg_attr(feature = "serde", derive(serde::Serialize))]
#[non_exhaustive]
pub struct SeenEvent {
    /// The node's wall-clock time when it recorded the event, in nanoseconds since 1970.
    pub at_nanos: u64,
    /// The name of the event; see [`Event::name`](chinwag::Event::name).
    pub event: String,
    /// The id of the member that the event is about, if any.
    pub about: Option<u64>,
    /// Further details as text, such as an address or a cause of death. It can be empty.
    pub detail: String,
}

/// A member that died or left.
#[derive(Archive, Deserialize, Serialize, Clone, Debug, Default, PartialEq, Eq)]
#[rkyv(derive(Layout))]
#[cfg_attr(feature = "serde", derive(serde::Serialize))]
#[non_exhaustive]
pub struct GoneMember {
    /// The id of the member.
    pub id: u64,
    /// The member's human-readable name, or an empty string if it has none.
    pub name: String,
    /// The last address of the member.
    pub addr: String,
    /// The member's data centre, or an empty string if it names none.
    pub data_center: String,
    /// The state of the member: `dead` or `left`.
    pub state: String,
    /// The time since the member died or left, in milliseconds.
    pub ago_ms: u64,
    /// The name of the cause of death, or `None` if the member left.
    pub cause: Option<String>,
    /// The ids of the members that observed this member's death.
    pub observers: Vec<u64>,
}

impl GoneMember {
    /// Converts `gone`, and computes its age at the time `now`. `now` must come from the clock of
    /// the node or guest whose member list contains `gone`.
    pub fn new(gone: &chinwag::cluster::GoneMember, now: Now) -> Self {
        let member = &gone.member;
        let death = member.death.as_deref();
        Self {
            id: member.id.get(),
            name: member.name().into(),
            addr: member.addr.to_string(),
            data_center: member.data_center().into(),
            state: member.state.to_string(),
            ago_ms: u64::try_from(gone.age(now).as_millis()).unwrap_or(u64::MAX),
            cause: death.map(|death| death.cause.to_string()),
            observers: death.iter().flat_map(|death| &death.observers).map(|id| id.get()).collect(),
        }
    }
}

/// The ids of a node's encryption keys, as [`KeyId::get`](chinwag::security::KeyId::get) returns
/// them.
#[derive(Archive, Deserialize, Serialize, Clone, Debug, Default, PartialEq, Eq)]
#[rkyv(derive(Layout))]
#[cfg_attr(feature = "serde", derive(serde::Serialize))]
#[non_exhaustive]
pub struct Keys {
    /// The id of the key that the node encrypts with.
    pub in_use: u32,
    /// The ids of all keys that the node accepts, including `in_use`.
    pub accepted: Vec<u32>,
}

/// A node's statistics since it started: in total, per method and per connection.
#[derive(Archive, Deserialize, Serialize, Clone, Debug, Default)]
#[rkyv(derive(Layout))]
#[cfg_attr(feature = "serde", derive(serde::Serialize))]
#[non_exhaustive]
pub struct Counts {
    /// The name and value of each node-wide [metric](Metric), including those of extensions.
    pub totals: Vec<(String, u64)>,
    /// The counters of each method: first the methods that the node has called, then those that it
    /// handles.
    pub methods: Vec<MethodCounts>,
    /// The counters of each open connection.
    pub connections: Vec<ConnectionCounts>,
}

/// A node's counters for one method, either as its caller or as its handler.
#[derive(Archive, Deserialize, Serialize, Clone, Debug, Default)]
#[rkyv(derive(Layout))]
#[cfg_attr(feature = "serde", derive(serde::Serialize))]
#[non_exhaustive]
pub struct MethodCounts {
    /// Whether the counters cover calls that the node handles, rather than calls that it makes.
    pub is_inbound: bool,
    /// The name of the service.
    pub service: String,
    /// The name of the method.
    pub method: String,
    /// The number of calls that have begun.
    pub calls: u64,
    /// The number of calls that have begun and not yet ended.
    pub in_flight: u64,
    /// The number of one-way messages sent (outbound) or handled (inbound).
    pub one_ways: u64,
    /// The number of failures for each status code, with the code's name.
    pub errors: Vec<(String, u64)>,
    /// A histogram of call durations, ascending and without empty buckets. Each entry is a bucket's
    /// inclusive upper bound in nanoseconds, and its number of calls, which is not cumulative.
    pub latency: Vec<(u64, u64)>,
}

/// The traffic counters of one open connection.
#[derive(Archive, Deserialize, Serialize, Clone, Debug, Default)]
#[rkyv(derive(Layout))]
#[cfg_attr(feature = "serde", derive(serde::Serialize))]
#[non_exhaustive]
pub struct ConnectionCounts {
    /// The id of the peer at the other end.
    pub peer: u64,
    /// Whether the peer is a guest: a program that calls members without being one.
    pub is_guest: bool,
    /// The number of calls that the node has made over this connection.
    pub calls_out: u64,
    /// The number of calls that the peer has made over this connection.
    pub calls_in: u64,
    /// The number of bytes sent.
    pub bytes_out: u64,
    /// The number of bytes received.
    pub bytes_in: u64,
}

impl Counts {
    pub(crate) fn new(node: &Node) -> Self {
        let stats = node.stats();
        let totals = Metric::ALL.iter();
        let totals = totals.filter_map(|metric| Some((metric.name.into(), metric.total(&stats)?)));
        let totals =
            totals.chain(stats.extensions.iter().map(|metric| (metric.name.into(), metric.value)));
        let methods = stats.methods.iter().map(|method| MethodCounts {
            is_inbound: method.role == Role::Inbound,
            service: method.service.into(),
            method: method.method.into(),
            calls: method.calls,
            in_flight: method.in_flight,
            one_ways: method.one_ways,
            errors: method.errors.iter().map(|(code, count)| (code.to_string(), *count)).collect(),
            latency: method.latency.buckets().map(|(end, count)| (nanos(end), count)).collect(),
        });
        let connections = node.connections().into_iter().map(|connection| ConnectionCounts {
            peer: connection.peer.get(),
            is_guest: connection.is_guest,
            calls_out: connection.calls_out,
            calls_in: connection.calls_in,
            bytes_out: connection.bytes_out,
            bytes_in: connection.bytes_in,
        });
        Self {
            totals: totals.collect(),
            methods: methods.collect(),
            connections: connections.collect(),
        }
    }
}
