//! What a node answers: plain data.
//!
//! A change of one of these types needs another [`NAME`](chinwag::Message::NAME) of its message,
//! because tools and nodes of different versions talk to each other.

use chinwag::Layout;
use chinwag::protocol::time::{Now, nanos};
use chinwag::{Metric, Node, Role};
use rkyv::{Archive, Deserialize, Serialize};

/// A description of a running node.
#[derive(Archive, Deserialize, Serialize, Clone, Debug)]
#[rkyv(derive(Layout))]
#[cfg_attr(feature = "serde", derive(serde::Serialize))]
pub struct Description {
    /// The version of chinwag that it is built with.
    pub version: String,
    /// Its wall clock as it answers, in nanoseconds since 1970.
    pub clock_nanos: u64,
}

/// One event that a node has seen.
#[derive(Archive, Deserialize, Serialize, Clone, Debug, PartialEq, Eq)]
#[rkyv(derive(Layout))]
#[cfg_attr(feature = "serde", derive(serde::Serialize))]
pub struct SeenEvent {
    /// When, by the node's wall clock, in nanoseconds since 1970.
    pub at_nanos: u64,
    /// The name of the event; see [`Event::name`](chinwag::Event::name).
    pub event: String,
    /// The id of the member that it is about, if it is about one.
    pub about: Option<u64>,
    /// More about it, in words; can be empty.
    pub detail: String,
}

/// A member that died or left.
#[derive(Archive, Deserialize, Serialize, Clone, Debug, PartialEq, Eq)]
#[rkyv(derive(Layout))]
#[cfg_attr(feature = "serde", derive(serde::Serialize))]
pub struct GoneMember {
    /// The id of the member.
    pub id: u64,
    /// What people call it; can be empty.
    pub name: String,
    /// The last address of the member.
    pub addr: String,
    /// Its data centre; can be empty.
    pub data_center: String,
    /// The state of the member: `dead` or `left`.
    pub state: String,
    /// The time since the member died or left, in milliseconds.
    pub ago_ms: u64,
    /// Why it is dead, by the name of the cause; `None` if it left.
    pub cause: Option<String>,
    /// The ids of the members that saw its death.
    pub observers: Vec<u64>,
}

impl GoneMember {
    /// Describes `gone` as it is at `now`, by the clock of the node or guest whose view has it.
    pub fn new(gone: &chinwag::GoneMember, now: Now) -> Self {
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

/// The keys of a node, as [`KeyId::get`](chinwag::KeyId::get) gives them.
#[derive(Archive, Deserialize, Serialize, Clone, Debug, PartialEq, Eq)]
#[rkyv(derive(Layout))]
#[cfg_attr(feature = "serde", derive(serde::Serialize))]
pub struct Keys {
    /// The key that the node encrypts with.
    pub in_use: u32,
    /// All keys that it accepts, that one included.
    pub accepted: Vec<u32>,
}

/// What a node has counted since it started.
#[derive(Archive, Deserialize, Serialize, Clone, Debug)]
#[rkyv(derive(Layout))]
#[cfg_attr(feature = "serde", derive(serde::Serialize))]
pub struct Counts {
    /// The [metrics](Metric) of the whole node, by their names.
    pub totals: Vec<(String, u64)>,
    /// Of each method that it has called, and then of each that it handles.
    pub methods: Vec<MethodCounts>,
    /// The counters of each open connection.
    pub connections: Vec<ConnectionCounts>,
}

/// What one method has counted at one end.
#[derive(Archive, Deserialize, Serialize, Clone, Debug)]
#[rkyv(derive(Layout))]
#[cfg_attr(feature = "serde", derive(serde::Serialize))]
pub struct MethodCounts {
    /// Whether the node handles the method; otherwise it calls it.
    pub is_inbound: bool,
    /// The name of the service.
    pub service: String,
    /// The name of the method.
    pub method: String,
    /// Calls that have begun.
    pub calls: u64,
    /// Of those, how many have not ended.
    pub in_flight: u64,
    /// The number of one-way messages.
    pub one_ways: u64,
    /// Failures, by the name of their code.
    pub errors: Vec<(String, u64)>,
    /// How long calls took: durations in nanoseconds, rising, each with the calls that took longer
    /// than the one before and not longer than this.
    pub latency: Vec<(u64, u64)>,
}

/// What one open connection has carried.
#[derive(Archive, Deserialize, Serialize, Clone, Debug)]
#[rkyv(derive(Layout))]
#[cfg_attr(feature = "serde", derive(serde::Serialize))]
pub struct ConnectionCounts {
    /// The id of the other end.
    pub peer: u64,
    /// Whether that is a guest, and no member.
    pub is_guest: bool,
    /// Calls that the node has made over it.
    pub calls_out: u64,
    /// Calls that the other end has made.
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
        let totals = totals.chain(stats.extensions.iter().map(|it| (it.name.into(), it.value)));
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
