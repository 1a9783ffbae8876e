//! The table of all metrics of a node: their names, units, meanings, and sources in [`Stats`].
//!
//! Exporters, the bridge to the crate `metrics`, the dashboard and the alert rules all use this one
//! table. A name consists of `chinwag_`, the field's name, and the suffix that Prometheus expects.

use crate::health::node_health::Health;
use crate::stats::counters::{MethodStats, Stats};

/// The definition of one metric; see [`Stats::to_openmetrics`]. [`Metric::ALL`] lists them all.
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub struct Metric {
    /// The name that queries use. A counter's name ends with `_total`. A histogram's series add
    /// `_bucket`, `_count` and `_sum`.
    pub name: &'static str,
    /// A one-sentence description, exported as the metric's help text.
    pub help: &'static str,
    /// The way in which the metric's value changes.
    pub kind: MetricKind,
    /// The unit of the metric's value.
    pub unit: MetricUnit,
    pub(crate) source: Source,
}

/// The way in which the value of a [`Metric`] changes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum MetricKind {
    /// A value that starts at 0 when the node starts, and only rises.
    Counter,
    /// A value that can rise and fall.
    Gauge,
    /// A distribution of durations, counted in buckets.
    Histogram,
}

/// The unit of a [`Metric`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum MetricUnit {
    /// A number of events or items.
    Count,
    /// A size in bytes.
    Bytes,
    /// A duration in seconds.
    Seconds,
}

impl Metric {
    /// Returns this metric's value in `stats` if it is one number for the whole node. Returns
    /// `None` for a per-method metric.
    pub fn total(&self, stats: &Stats) -> Option<u64> {
        match self.source {
            Source::Node(read) => Some(read(stats)),
            _ => None,
        }
    }
}

/// The part of `Stats` from which a metric's values are read.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Source {
    Node(fn(&Stats) -> u64),
    /// One value for each method and role (inbound or outbound), read by this function.
    Method(fn(&MethodStats) -> u64),
    /// One count of failed calls for each method, role and error code.
    Errors,
    Durations,
    /// One value for each condition of the readiness.
    Conditions,
    /// One value for each condition that is needed.
    Needs,
}

macro_rules! metrics {
    ($($(#[doc = $help:literal])+
       $id:ident: $kind:ident $name:literal $unit:ident = $source:expr;)*) => {
        impl Metric {
            $($(#[doc = $help])+
            pub(crate) const $id: Self = {
                use Source::*;
                Self {
                    name: $name,
                    help: concat!($($help),+).trim_ascii(),
                    kind: MetricKind::$kind,
                    unit: MetricUnit::$unit,
                    source: $source,
                }
            };)*

            /// Every metric, in the order in which they are exported.
            ///
            /// | name | meaning |
            /// |---|---|
            $(#[doc = concat!("| `", $name, "` |", $($help),+, " |")])*
            pub const ALL: &[Self] = &[$(Self::$id),*];
        }
    };
}

metrics! {
    // The view.
    /// Live members in the view of this node, itself included.
    MEMBERS: Gauge "chinwag_members" Count = Node(|s| s.view.members as u64);
    /// Live members that are suspected.
    SUSPECTS: Gauge "chinwag_suspects" Count = Node(|s| s.view.suspects as u64);
    /// Hash of the ids in the view: the same on all nodes that see the same members.
    VIEW_HASH: Gauge "chinwag_view_hash" Count = Node(|s| s.view.hash.into());
    /// Live members that use another key than this node.
    OTHER_KEYS: Gauge "chinwag_members_with_other_key" Count = Node(|s| s.view.other_keys as u64);
    /// Awareness score: 0 is healthy.
    AWARENESS: Gauge "chinwag_awareness" Count = Node(|s| s.view.awareness.into());
    // Health.
    /// 1 if the node should get requests, else 0.
    READY: Gauge "chinwag_ready" Count = Node(|s| s.health.is_ready().into());
    /// 1 if no member answers this node, else 0.
    CUT_OFF: Gauge "chinwag_cut_off" Count = Node(|s| (s.health == Health::CutOff).into());
    /// 1 if this node was put out of the cluster, else 0.
    EVICTED: Gauge "chinwag_evicted" Count = Node(|s| (s.health == Health::Evicted).into());
    /// 1 if this condition of the node's readiness is met, else 0.
    CONDITION_READY: Gauge "chinwag_condition_ready" Count = Conditions;
    /// 1 if the node refuses the calls that need this condition, else 0.
    CONDITION_REFUSING: Gauge "chinwag_condition_refusing" Count = Needs;
    // Membership.
    /// Datagrams sent.
    DATAGRAMS_OUT: Counter "chinwag_datagrams_out_total" Count
        = Node(|s| s.membership.datagrams_out);
    /// Bytes of datagrams sent.
    DATAGRAM_BYTES_OUT: Counter "chinwag_datagram_out_bytes_total" Bytes
        = Node(|s| s.membership.datagram_bytes_out);
    /// Datagrams received.
    DATAGRAMS_IN: Counter "chinwag_datagrams_in_total" Count = Node(|s| s.membership.datagrams_in);
    /// Bytes of datagrams received.
    DATAGRAM_BYTES_IN: Counter "chinwag_datagram_in_bytes_total" Bytes
        = Node(|s| s.membership.datagram_bytes_in);
    /// Membership messages sent over connections.
    STREAMS_OUT: Counter "chinwag_gossip_frames_out_total" Count
        = Node(|s| s.membership.streams_out);
    /// Bytes of membership messages sent over connections.
    STREAM_BYTES_OUT: Counter "chinwag_gossip_out_bytes_total" Bytes
        = Node(|s| s.membership.stream_bytes_out);
    /// Membership messages received over connections.
    STREAMS_IN: Counter "chinwag_gossip_frames_in_total" Count = Node(|s| s.membership.streams_in);
    /// Bytes of membership messages received over connections.
    STREAM_BYTES_IN: Counter "chinwag_gossip_in_bytes_total" Bytes
        = Node(|s| s.membership.stream_bytes_in);
    /// Membership messages dropped because they break the format.
    MALFORMED: Counter "chinwag_malformed_total" Count = Node(|s| s.membership.malformed);
    /// Membership messages dropped because of their protocol version.
    FOREIGN_VERSION: Counter "chinwag_foreign_version_total" Count
        = Node(|s| s.membership.foreign_version);
    /// Membership messages dropped because they are of another cluster.
    FOREIGN_CLUSTER: Counter "chinwag_foreign_cluster_total" Count
        = Node(|s| s.membership.foreign_cluster);
    /// Membership messages dropped because they are for another node, or claim to be from this.
    MISDIRECTED: Counter "chinwag_misdirected_total" Count = Node(|s| s.membership.misdirected);
    /// Membership messages skipped because this version does not know them.
    UNKNOWN_KIND: Counter "chinwag_unknown_kind_total" Count = Node(|s| s.membership.unknown_kind);
    /// Claims about members that changed something.
    UPDATES_APPLIED: Counter "chinwag_updates_applied_total" Count
        = Node(|s| s.membership.updates_applied);
    /// Claims about members that were out of date.
    UPDATES_STALE: Counter "chinwag_updates_stale_total" Count
        = Node(|s| s.membership.updates_stale);
    /// Claims about members that were refused.
    UPDATES_REFUSED: Counter "chinwag_updates_refused_total" Count
        = Node(|s| s.membership.updates_refused);
    /// Timestamps of peers refused as too far ahead.
    STAMPS_REFUSED: Counter "chinwag_stamps_refused_total" Count
        = Node(|s| s.membership.stamps_refused);
    /// Probes of members.
    PROBES: Counter "chinwag_probes_total" Count = Node(|s| s.membership.probes);
    /// Probes that were not answered.
    PROBES_FAILED: Counter "chinwag_probes_failed_total" Count
        = Node(|s| s.membership.probes_failed);
    /// Probes that were not answered, of members that were heard of otherwise.
    PROBES_HEARD: Counter "chinwag_probes_heard_total" Count = Node(|s| s.membership.probes_heard);
    /// Pings repeated because they were not answered in time.
    PINGS_REPEATED: Counter "chinwag_pings_repeated_total" Count
        = Node(|s| s.membership.pings_repeated);
    /// Answers to probes that were late, duplicate or forged.
    ACKS_UNMATCHED: Counter "chinwag_acks_unmatched_total" Count
        = Node(|s| s.membership.acks_unmatched);
    /// Times this node refuted that it is suspected or dead.
    REFUTATIONS: Counter "chinwag_refutations_total" Count = Node(|s| s.membership.refutations);
    /// Times this node changed its own metadata.
    METADATA_CHANGES: Counter "chinwag_metadata_changes_total" Count
        = Node(|s| s.membership.metadata_changes);
    /// Times this process stood still for longer than a probe may take.
    PAUSES: Counter "chinwag_pauses_total" Count = Node(|s| s.membership.pauses);
    /// Exchanges of tables begun.
    SYNCS: Counter "chinwag_syncs_total" Count = Node(|s| s.membership.syncs);
    /// Exchanges of tables that found no difference.
    SYNCS_EQUAL: Counter "chinwag_syncs_equal_total" Count = Node(|s| s.membership.syncs_equal);
    /// Exchanges of tables that failed.
    SYNCS_FAILED: Counter "chinwag_syncs_failed_total" Count = Node(|s| s.membership.syncs_failed);
    /// Members that asked for the table and were sent on to others.
    SYNCS_BUSY: Counter "chinwag_syncs_busy_total" Count = Node(|s| s.membership.syncs_busy);
    /// Membership messages dropped because too many waited to be sent.
    OUTBOX_SHED: Counter "chinwag_outbox_shed_total" Count = Node(|s| s.membership.outbox_shed);
    /// Events dropped because nobody took them.
    EVENTS_SHED: Counter "chinwag_events_shed_total" Count = Node(|s| s.membership.events_shed);
    /// Relayed broadcasts dropped because too many waited.
    BROADCASTS_SHED: Counter "chinwag_broadcasts_shed_total" Count
        = Node(|s| s.membership.broadcasts_shed);
    /// Broadcasts dropped because they had been received before.
    BROADCASTS_SEEN: Counter "chinwag_broadcasts_seen_total" Count
        = Node(|s| s.membership.broadcasts_seen);
    /// Broadcasts dropped because they were too old or of an unknown origin.
    BROADCASTS_STALE: Counter "chinwag_broadcasts_stale_total" Count
        = Node(|s| s.membership.broadcasts_stale);
    /// Probes of others that this node did not relay.
    RELAYS_REFUSED: Counter "chinwag_relays_refused_total" Count
        = Node(|s| s.membership.relays_refused);
    /// Dead and left members that were forgotten.
    TOMBSTONES_FORGOTTEN: Counter "chinwag_tombstones_forgotten_total" Count
        = Node(|s| s.membership.tombstones_forgotten);
    // Connections and calls, over all methods.
    /// Connections, either way.
    CONNECTIONS: Gauge "chinwag_connections" Count = Node(|s| s.connections as u64);
    /// Connections dialled.
    DIALED: Counter "chinwag_dialed_total" Count = Node(|s| s.dialed);
    /// Dials that failed.
    DIALS_FAILED: Counter "chinwag_dials_failed_total" Count = Node(|s| s.dials_failed);
    /// Dials of seeds that failed.
    SEED_DIALS_FAILED: Counter "chinwag_seed_dials_failed_total" Count
        = Node(|s| s.seed_dials_failed);
    /// Look-ups of names of seeds that failed.
    LOOKUPS_FAILED: Counter "chinwag_lookups_failed_total" Count = Node(|s| s.lookups_failed);
    /// Connections accepted.
    ACCEPTED: Counter "chinwag_accepted_total" Count = Node(|s| s.accepted);
    /// Connections refused because there were too many.
    CONNECTIONS_REFUSED: Counter "chinwag_connections_refused_total" Count
        = Node(|s| s.connections_refused);
    /// Connections that the system did not accept.
    ACCEPTS_FAILED: Counter "chinwag_accepts_failed_total" Count = Node(|s| s.accepts_failed);
    /// Calls begun by this node.
    CALLS_OUT: Counter "chinwag_calls_out_total" Count = Node(|s| s.calls_out);
    /// Calls and one-way messages received from others.
    CALLS_IN: Counter "chinwag_calls_in_total" Count = Node(|s| s.calls_in);
    /// Handlers that had to wait and became tasks.
    HANDLERS_SPAWNED: Counter "chinwag_handlers_spawned_total" Count = Node(|s| s.handlers_spawned);
    /// Membership messages dropped because this node was behind.
    GOSSIP_SHED: Counter "chinwag_gossip_shed_total" Count = Node(|s| s.gossip_shed);
    /// Datagrams that the system did not send.
    DATAGRAMS_UNSENT: Counter "chinwag_datagrams_unsent_total" Count = Node(|s| s.datagrams_unsent);
    /// Calls tried again on another member.
    RETRIES: Counter "chinwag_retries_total" Count = Node(|s| s.retries);
    /// Calls not tried again because too many had been.
    RETRIES_UNAFFORDABLE: Counter "chinwag_retries_unaffordable_total" Count
        = Node(|s| s.retries_unaffordable);
    /// Times that balanced calls began to pass over a failing or hanging member.
    EJECTIONS: Counter "chinwag_ejections_total" Count = Node(|s| s.ejections);
    /// One-way messages that were accepted here and may not have begun.
    ONE_WAYS_LOST: Counter "chinwag_one_ways_lost_total" Count = Node(|s| s.one_ways_lost);
    /// Tasks of the node that have panicked.
    TASKS_PANICKED: Counter "chinwag_tasks_panicked_total" Count = Node(|s| s.tasks_panicked);
    // Encryption.
    /// Handshakes of encrypted connections that failed.
    HANDSHAKES_REFUSED: Counter "chinwag_handshakes_refused_total" Count
        = Node(|s| s.handshakes_refused);
    /// Connections without encryption that were allowed.
    CONNECTIONS_PLAIN: Counter "chinwag_connections_plain_total" Count
        = Node(|s| s.connections_plain);
    /// Unix time at which the certificate of this node became valid; 0 without one.
    CERTIFICATE_NOT_BEFORE: Gauge "chinwag_certificate_not_before_seconds" Seconds
        = Node(|s| s.certificate_not_before);
    /// Unix time at which the certificate of this node expires; 0 without one.
    CERTIFICATE_NOT_AFTER: Gauge "chinwag_certificate_not_after_seconds" Seconds
        = Node(|s| s.certificate_not_after);
    /// Datagrams encrypted.
    SEAL_SEALED: Counter "chinwag_seal_sealed_total" Count = Node(|s| s.seal.sealed);
    /// Datagrams decrypted.
    SEAL_OPENED: Counter "chinwag_seal_opened_total" Count = Node(|s| s.seal.opened);
    /// Datagrams decrypted that may have been replayed.
    SEAL_UNPROVEN: Counter "chinwag_seal_unproven_total" Count = Node(|s| s.seal.unproven);
    /// Datagrams refused because they were not encrypted.
    SEAL_PLAIN: Counter "chinwag_seal_plain_total" Count = Node(|s| s.seal.plain);
    /// Datagrams without encryption that were accepted.
    SEAL_PLAIN_IN: Counter "chinwag_seal_plain_in_total" Count = Node(|s| s.seal.plain_in);
    /// Datagrams sent without encryption.
    SEAL_PLAIN_OUT: Counter "chinwag_seal_plain_out_total" Count = Node(|s| s.seal.plain_out);
    /// Encrypted datagrams refused because they break the format.
    SEAL_MALFORMED: Counter "chinwag_seal_malformed_total" Count = Node(|s| s.seal.malformed);
    /// Encrypted datagrams refused because this node does not have the key.
    SEAL_UNKNOWN_KEY: Counter "chinwag_seal_unknown_key_total" Count = Node(|s| s.seal.unknown_key);
    /// Encrypted datagrams refused because they had been received before.
    SEAL_REPLAYED: Counter "chinwag_seal_replayed_total" Count = Node(|s| s.seal.replayed);
    /// Encrypted datagrams refused because they were forged or damaged.
    SEAL_FORGED: Counter "chinwag_seal_forged_total" Count = Node(|s| s.seal.forged);
    // Per-method metrics, with the labels `role`, `service` and `method`.
    /// Calls begun.
    METHOD_CALLS: Counter "chinwag_method_calls_total" Count = Method(|m| m.calls);
    /// Calls that have not ended.
    METHOD_IN_FLIGHT: Gauge "chinwag_method_in_flight" Count = Method(|m| m.in_flight);
    /// One-way messages.
    METHOD_ONE_WAYS: Counter "chinwag_method_one_ways_total" Count = Method(|m| m.one_ways);
    /// Bytes of bodies received.
    METHOD_BYTES_IN: Counter "chinwag_method_in_bytes_total" Bytes = Method(|m| m.bytes_in);
    /// Bytes of bodies sent.
    METHOD_BYTES_OUT: Counter "chinwag_method_out_bytes_total" Bytes = Method(|m| m.bytes_out);
    /// Calls that failed, with any code. A served method has this series before its first failure.
    METHOD_FAILURES: Counter "chinwag_method_failures_total" Count =
        Method(|m| m.errors.iter().map(|(_, count)| count).sum());
    /// Calls that failed, by the label `code`.
    METHOD_ERRORS: Counter "chinwag_method_errors_total" Count = Errors;
    /// How long calls took.
    METHOD_DURATION: Histogram "chinwag_method_duration_seconds" Seconds = Durations;
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn names_are_unique_and_end_as_prometheus_wants_them() {
        let names: BTreeSet<_> = Metric::ALL.iter().map(|metric| metric.name).collect();
        assert_eq!(names.len(), Metric::ALL.len());
        for metric in Metric::ALL {
            let Metric { name, help, kind, unit, .. } = metric;
            assert!(name.starts_with("chinwag_") && help.ends_with('.'), "{name}: {help}");
            assert!(name.bytes().all(|byte| byte.is_ascii_lowercase() || byte == b'_'), "{name}");
            assert_eq!(name.ends_with("_total"), *kind == MetricKind::Counter, "{name}");
            let family = name.trim_end_matches("_total");
            assert_eq!(family.ends_with("_bytes"), *unit == MetricUnit::Bytes, "{name}");
            assert_eq!(family.ends_with("_seconds"), *unit == MetricUnit::Seconds, "{name}");
        }
    }

    /// Fails if a counter is added without its metric.
    #[cfg(feature = "serde")]
    #[test]
    fn every_number_of_the_statistics_is_a_metric() {
        fn numbers(value: &serde_json::Value) -> usize {
            match value {
                serde_json::Value::Number(_) => 1,
                serde_json::Value::Object(fields) => fields.values().map(numbers).sum(),
                _ => 0,
            }
        }
        let stats = Stats::default();
        let of_node = |metric: &&Metric| metric.total(&stats).is_some();
        let written = serde_json::to_value(&stats).expect("JSON");
        let of_health = [Metric::READY, Metric::CUT_OFF, Metric::EVICTED].len();
        assert_eq!(Metric::ALL.iter().filter(of_node).count(), numbers(&written) + of_health);
    }
}
