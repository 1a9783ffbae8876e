//! All settings and limits of [`Membership`](crate::membership::Membership), each with the reason
//! for its value.

use alloc::string::String;
use core::time::Duration;

use crate::wire::datagram::HEADER_LEN;
use crate::wire::update::ACCUSERS_MAX;

/// The maximum number of members in the table, including tombstones. The largest known clusters of
/// this kind have some tens of thousands, and forged members must not exhaust memory.
pub const MEMBERS_MAX: usize = 65_536;
/// The upper limit of `Config::tombstones_max`, the number of dead and left members remembered. It
/// covers a rolling restart of the largest cluster under new ids.
pub(crate) const TOMBSTONES_MAX: usize = 16_384;
/// The maximum number of queued events. A driver drains them after every input, and one input
/// causes at most a few thousand (a whole table in one chunk).
pub const EVENTS_MAX: usize = 16_384;
/// The maximum number of queued outgoing messages. A driver drains them after every input, which
/// causes only a few.
pub const OUTBOX_MAX: usize = 4_096;
/// The maximum number of pings that a node relays for others at once. More are needed only if many
/// members of a large cluster lose a link together, and a refused request only costs a nack.
pub const RELAYS_MAX: usize = 256;
/// The maximum number of direct pings in a probe before other members are asked (§4.3.1). At 20 %
/// loss each way, all five go unanswered once in 165 probes.
pub(crate) const PINGS_MAX: usize = 5;
/// The number of members to which urgent news is pushed at once (§4.6.1). Three hops reach a
/// cluster of 1,000.
pub(crate) const PUSH_FANOUT: usize = 10;
/// The delay before a push of urgent news is repeated, for members that lost a datagram (§4.6.1).
pub(crate) const PUSH_AGAIN: Duration = Duration::from_millis(20);
/// The maximum number of claims set aside at once while their addresses are checked (§4.9.1).
pub const CHECKS_MAX: usize = 128;
/// The maximum number of unadvertised source addresses of members that are verified at once
/// (§4.9.6). It is small because it bounds the pings that forged sources can cause per timeout.
pub const ADDRESSES_ASKED_MAX: usize = 16;
/// The maximum number of user messages buffered per source address while that address is verified.
pub(crate) const MESSAGES_KEPT_MAX: usize = 16;
/// The maximum number of broadcasts buffered per source address while that address is verified:
/// more than fit into one datagram.
pub(crate) const BROADCASTS_KEPT_MAX: usize = 64;
/// The number of datagram pings that an address check sends before the address counts as silent
/// (§4.9.1). If 30 % of round trips fail, a live node misses all of them once in 123 times. A ping
/// over a connection is sent too.
pub const CHECK_TRIES: u32 = 4;
/// How far ahead of the wall clock the epoch in a dead or left claim about an unknown run may be
/// (§4.9.10). It exceeds any realistic clock skew.
pub(crate) const EPOCH_AHEAD_MAX: Duration = Duration::from_hours(24);
/// How many incarnations a claim from an unproven sender may be ahead of the record (§4.9.12). A
/// node misses fewer refutations between two exchanges, and a forger needs 67 million datagrams to
/// use up a run's incarnations.
pub(crate) const INCARNATIONS_AHEAD_MAX: u32 = 64;
/// The maximum number of claims about third parties accepted in one payload from a non-member
/// (§4.9.9). Each can cost pings to third parties, and a slot in the table.
pub(crate) const HEARSAY_MAX: usize = 1;
/// The minimum wait for an ack from an address that has refused a connection (§4.9.1). An ack that
/// was in flight at the refusal arrives within this time.
pub(crate) const REFUSAL_WAIT_MIN: Duration = Duration::from_millis(20);
/// The minimum time between two reports of the same conflict (§4.9.2).
pub(crate) const CONFLICT_QUIET: Duration = Duration::from_mins(10);
/// The maximum number of this node's own queued broadcasts: 256 KiB at the longest payload.
pub const BROADCASTS_MAX: usize = 256;
/// The maximum number of other nodes' broadcasts queued for relaying: the full queues of 16
/// members, and 4 MiB at the longest payload.
pub const RELAYED_BROADCASTS_MAX: usize = 4_096;
/// The number of recent broadcast numbers per origin that a receiver tracks to detect duplicates.
/// It is four times an origin's queue, because an early broadcast may arrive after many later ones.
pub(crate) const BROADCAST_WINDOW: u32 = 1_024;
/// The maximum length of a broadcast payload, in bytes. It must fit one datagram at the smallest
/// allowed MTU.
pub const BROADCAST_LEN_MAX: usize = 1_024;
/// The maximum length of a message to one member, in bytes. A message too long for a datagram goes
/// over a stream.
pub const MESSAGE_LEN_MAX: usize = 16_384;
/// The maximum number of table transfers that a node sends at once. Further requesters are told to
/// ask another member.
pub const TRANSFERS_MAX: usize = 128;
/// The maximum number of a node's own open table exchanges: one with each of `SEED_TRIES_MAX`
/// seeds, and a few with members.
pub const EXCHANGES_MAX: usize = 12;
/// The maximum number of seeds tried at once (§4.8.4). A few silent seeds then delay no join, and a
/// joiner does not receive the table many times.
pub(crate) const SEED_TRIES_MAX: usize = 8;
/// The delay before the next seed is tried, unless the previous try fails sooner (§4.8.4). It is
/// the delay of RFC 8305 for connection attempts.
pub(crate) const SEED_TRY_INTERVAL: Duration = Duration::from_millis(250);
/// The maximum length of a payload on a stream, in bytes: one gossip frame.
pub const STREAM_LEN_MAX: usize = 32_768;
/// The smallest and largest allowed `Config::datagram_len_max`, in bytes. The first is IPv6's
/// minimum MTU less headers and encryption overhead (`docs/protocol.md` §2.6). The second is UDP's
/// maximum.
pub(crate) const DATAGRAM_LEN_RANGE: (usize, usize) = (1_204, 65_507);
/// The maximum number of seed addresses in one round. Further ones follow once these have been
/// tried.
pub const SEEDS_MAX: usize = 256;
/// The maximum number of foreign nodes and clusters reported within `CONFLICT_QUIET`. Further
/// ones are only counted.
pub const FOREIGN_MAX: usize = 64;
/// The length of the rumour queue from which changes learnt in a table transfer are no longer
/// gossiped on. Gossip spreads a few changes quickly, but further transfers are cheaper for many
/// (§4.7).
pub(crate) const RELAYED_RUMORS_MAX: usize = 64;

/// The transports (planes) that carry membership messages.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[cfg_attr(
    feature = "serde",
    derive(serde::Serialize, serde::Deserialize),
    serde(rename_all = "snake_case")
)]
pub enum Planes {
    /// Datagrams, with streams for table transfers, long messages, and pings whose datagrams go
    /// unanswered. Where datagrams turn out to be blocked, streams take their place.
    Both,
    /// Streams alone, for networks without UDP.
    StreamOnly,
}

/// The configuration of one node's membership. Start from a preset.
///
/// Durations are on the node's monotonic clock. Defaults are those of [`Config::lan`]; figures of
/// the other presets are in `docs/protocol.md` §4.12, which a test compares with the code.
///
/// Most programs set at most the first five fields. The others tune the protocol.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Config {
    /// The cluster's name. Nodes with another name are ignored. At most 255 bytes. Default
    /// `"chinwag"`.
    pub cluster: String,
    /// The longest pause of a member's process or host that does not get it declared dead, at any
    /// cluster size. A member that is silent for longer is declared dead soon after (§4.5), or
    /// after twice this time if the others run late (§4.4.2). At least
    /// twice `probe_timeout_max`. Default 8 s.
    pub pause_forgiven: Duration,
    /// The transports in use. Default [`Planes::Both`].
    pub planes: Planes,
    /// Whether a member is declared dead at once when its host refuses connections to it (§4.15).
    /// This covers both this node's verdicts and those about it. Default true; false in
    /// [`Config::wan`].
    ///
    /// The driver switches it off if the advertised address is not the host's own, as behind a
    /// proxy. `Builder::start` also switches it off on Windows. If you use `Builder::start_on`
    /// on Windows, switch it off yourself.
    pub refusals: bool,
    /// Whether this node takes itself out of the cluster while its link is bad (§4.16). It has no
    /// effect without datagrams. Default false: a partition of a small cluster can look like a bad
    /// link, and keep a member out for half a minute after it has healed.
    pub quarantine: bool,

    /// The maximum length of a sent datagram, in bytes: 1,204 to 65,507, and at least 1,232 with a
    /// secret. Default 1,400. A driver that encrypts datagrams passes the machine 28 less. A node
    /// accepts longer datagrams from its peers, but may lose the first one.
    pub datagram_len_max: usize,

    /// The time between probes. Each member is probed once per interval, each time by another
    /// member, and each node sends one probe per interval on average (§4.3). Default 1 s.
    pub probe_interval: Duration,
    /// The longest time that a probe pings its target directly before it asks other members to.
    /// Default 500 ms.
    pub probe_timeout_max: Duration,
    /// The shortest wait before a direct ping is repeated, however fast the network has been.
    /// Default 100 ms.
    pub probe_timeout_min: Duration,
    /// The number of members asked to ping a target that does not answer (k of SWIM). Default 3.
    pub indirect_probes: usize,
    /// Whether an unanswered ping is also repeated over a stream, together with the indirect pings.
    /// Default true.
    pub stream_pings: bool,
    /// The highest awareness score (Lifeguard's S), by which an unhealthy node stretches its
    /// timeouts. 0 switches the scaling off. Default 8.
    pub awareness_max: u8,
    /// The length of an unconfirmed suspicion, as a multiple of the minimum (Lifeguard's beta). 1
    /// gives all suspicions the minimum length. Default 6.
    pub suspicion_max_mult: u32,
    /// The number of independent confirmations that shorten a suspicion to its minimum (Lifeguard's
    /// K), at most 7. Default 1.
    pub confirmations: usize,

    /// The time between gossip ticks while rumours are queued. Default 200 ms.
    pub gossip_interval: Duration,
    /// The number of members that each gossip tick sends to. Default 3.
    pub gossip_fanout: usize,
    /// The factor for how often a rumour is sent: this value times the number of decimal digits of
    /// the cluster's size. Default 6.
    pub retransmit_mult: u32,

    /// The time between table exchanges in a stable cluster of up to 32 members. Beyond that it
    /// grows with log2 of the size (§4.7). Default 30 s.
    pub sync_interval: Duration,
    /// The shortest interval between table exchanges. After one that changed the table, the next
    /// begins within this time. Default 500 ms.
    pub sync_interval_min: Duration,
    /// The time after which an unanswered table exchange fails. Default 5 s.
    pub sync_timeout: Duration,
    /// The maximum rate of table transfers, in bytes per second, with a burst of twice that.
    /// Further requesters are referred to other members. Default 192 KiB.
    pub sync_rate_max: u32,

    /// The first wait before a node that is alone looks the seeds up again. It doubles up to
    /// `join_retry_max`. Default 250 ms.
    pub join_retry_min: Duration,
    /// The longest wait before a node that is alone looks the seeds up again. Default 10 s.
    pub join_retry_max: Duration,
    /// The number of seeds tried at once at the start of a round, 1 to 8.
    /// Default 3.
    pub join_fanout: usize,
    /// Time between pings of remembered dead members, drawn at random. They become rarer as a
    /// death ages (§4.8.2). Default 2 s.
    pub reconnect_interval: Duration,
    /// The time between lookups of the seeds after the node has joined, for up to 8 members. Beyond
    /// that it grows with the cluster's size (§4.8.1). Default 15 s.
    pub seed_interval: Duration,
    /// How long a dead or left member is remembered, at most. Default 24 h.
    pub tombstone_lifetime: Duration,
    /// The maximum number of dead and left members remembered, 16 to 16,384. The lower
    /// bound keeps a death until it is gossiped. Default 4,096.
    pub tombstones_max: usize,

    /// The number of members that must acknowledge a leave, if that many exist; 1 to 16. An
    /// unacknowledged leave may have reached no member, and then ends as a death. Default 3.
    pub leave_acks: usize,
    /// The time after which a leave completes, even without enough acks. Default 5 s.
    pub leave_timeout: Duration,
}

/// The cluster name in the presets: a placeholder for nodes on loopback. A cluster that other hosts
/// can reach should choose its own name.
pub const CLUSTER_DEFAULT: &str = "chinwag";

impl Default for Config {
    fn default() -> Self {
        Self::lan()
    }
}

impl Config {
    /// Returns the preset for nodes on one local network, or in one data centre.
    pub fn lan() -> Self {
        Self {
            cluster: CLUSTER_DEFAULT.into(),
            planes: Planes::Both,
            datagram_len_max: 1_400,
            probe_interval: Duration::from_secs(1),
            probe_timeout_max: Duration::from_millis(500),
            probe_timeout_min: Duration::from_millis(100),
            indirect_probes: 3,
            stream_pings: true,
            awareness_max: 8,
            pause_forgiven: Duration::from_secs(8),
            suspicion_max_mult: 6,
            confirmations: 1,
            refusals: true,
            quarantine: false,
            gossip_interval: Duration::from_millis(200),
            gossip_fanout: 3,
            retransmit_mult: 6,
            sync_interval: Duration::from_secs(30),
            sync_interval_min: Duration::from_millis(500),
            sync_timeout: Duration::from_secs(5),
            sync_rate_max: 192 * 1024,
            join_retry_min: Duration::from_millis(250),
            join_retry_max: Duration::from_secs(10),
            join_fanout: 3,
            reconnect_interval: Duration::from_secs(2),
            seed_interval: Duration::from_secs(15),
            tombstone_lifetime: Duration::from_hours(24),
            tombstones_max: 4_096,
            leave_acks: 3,
            leave_timeout: Duration::from_secs(5),
        }
    }

    /// Returns the preset that detects a silent member within 3 s, for nodes on one local network
    /// that never pause for long.
    pub fn fast() -> Self {
        Self {
            probe_interval: Duration::from_millis(800),
            probe_timeout_max: Duration::from_millis(250),
            probe_timeout_min: Duration::from_millis(50),
            pause_forgiven: Duration::from_millis(1_500),
            gossip_interval: Duration::from_millis(100),
            reconnect_interval: Duration::from_secs(1),
            ..Self::lan()
        }
    }

    /// Returns the preset for nodes on one host: tests, examples and development.
    pub fn local() -> Self {
        Self {
            probe_interval: Duration::from_millis(500),
            probe_timeout_max: Duration::from_millis(200),
            probe_timeout_min: Duration::from_millis(50),
            pause_forgiven: Duration::from_secs(3),
            suspicion_max_mult: 3,
            gossip_interval: Duration::from_millis(100),
            sync_interval: Duration::from_secs(10),
            sync_interval_min: Duration::from_millis(500),
            sync_timeout: Duration::from_secs(2),
            join_retry_min: Duration::from_millis(100),
            join_retry_max: Duration::from_secs(2),
            reconnect_interval: Duration::from_secs(1),
            seed_interval: Duration::from_secs(3),
            leave_timeout: Duration::from_secs(3),
            ..Self::lan()
        }
    }

    /// Returns the preset for nodes in several data centres.
    pub fn wan() -> Self {
        Self {
            probe_interval: Duration::from_secs(5),
            probe_timeout_max: Duration::from_secs(2),
            probe_timeout_min: Duration::from_millis(500),
            pause_forgiven: Duration::from_secs(30),
            gossip_interval: Duration::from_millis(500),
            gossip_fanout: 4,
            sync_interval: Duration::from_mins(1),
            sync_interval_min: Duration::from_secs(2),
            sync_timeout: Duration::from_secs(15),
            join_retry_min: Duration::from_secs(1),
            join_retry_max: Duration::from_secs(30),
            reconnect_interval: Duration::from_secs(5),
            seed_interval: Duration::from_secs(30),
            leave_timeout: Duration::from_secs(15),
            refusals: false,
            ..Self::lan()
        }
    }

    /// Returns whether the node takes part in crash detection by refused connections (§4.15.7).
    /// That needs datagrams, because only a ping can contradict a false refusal.
    pub(crate) fn counts_refusals(&self) -> bool {
        self.refusals && self.planes == Planes::Both
    }

    /// Returns the time from a probe's first ping to its verdict, before scaling by the local
    /// health score (§4.3.4).
    pub(crate) fn verdict_after(&self) -> Duration {
        self.probe_timeout_max.saturating_mul(2)
    }

    /// Returns the shortest time that a suspected member has to refute (§4.5).
    ///
    /// Together with the duration of a probe, it equals `pause_forgiven` plus half of
    /// `probe_timeout_max`. That margin lets a member that resumes at the last moment read and
    /// answer.
    pub fn suspicion_min(&self) -> Duration {
        let answers_within = self.probe_timeout_max / 2;
        self.pause_forgiven.saturating_add(answers_within).saturating_sub(self.verdict_after())
    }

    /// Checks that all fields are within their ranges and consistent with each other.
    ///
    /// # Errors
    /// The first [`ConfigError`] found, which names the field.
    pub fn validate(&self) -> Result<(), ConfigError> {
        // Timers cannot measure durations under one millisecond.
        for (field, duration) in [
            ("probe_interval", self.probe_interval),
            ("probe_timeout_min", self.probe_timeout_min),
            ("gossip_interval", self.gossip_interval),
            ("sync_interval_min", self.sync_interval_min),
            ("sync_timeout", self.sync_timeout),
            ("join_retry_min", self.join_retry_min),
            ("reconnect_interval", self.reconnect_interval),
            ("seed_interval", self.seed_interval),
            ("tombstone_lifetime", self.tombstone_lifetime),
            ("leave_timeout", self.leave_timeout),
        ] {
            check(duration >= Duration::from_millis(1), field, "must be at least 1 ms")?;
        }
        self.validate_sizes()?;
        self.validate_timing()
    }

    /// Checks the rules about sizes and counts.
    fn validate_sizes(&self) -> Result<(), ConfigError> {
        check((1..=255).contains(&self.cluster.len()), "cluster", "must be 1 to 255 bytes long")?;
        let fits = (DATAGRAM_LEN_RANGE.0..=DATAGRAM_LEN_RANGE.1).contains(&self.datagram_len_max);
        check(fits, "datagram_len_max", "must be 1,204 to 65,507")?;
        check(self.indirect_probes <= 16, "indirect_probes", "must be at most 16")?;
        check(self.confirmations < ACCUSERS_MAX, "confirmations", "must be at most 7")?;
        check((1..=64).contains(&self.gossip_fanout), "gossip_fanout", "must be 1 to 64")?;
        check((1..=100).contains(&self.retransmit_mult), "retransmit_mult", "must be 1 to 100")?;
        check(self.sync_rate_max >= 4_096, "sync_rate_max", "must be at least 4 KiB a second")?;
        check((1..=SEED_TRIES_MAX).contains(&self.join_fanout), "join_fanout", "must be 1 to 8")?;
        let fits = (16..=TOMBSTONES_MAX).contains(&self.tombstones_max);
        check(fits, "tombstones_max", "must be 16 to 16,384")?;
        check((1..=16).contains(&self.leave_acks), "leave_acks", "must be 1 to 16")
    }

    /// Checks the rules about time.
    fn validate_timing(&self) -> Result<(), ConfigError> {
        let rule = "must not be over probe_timeout_max";
        check(self.probe_timeout_min <= self.probe_timeout_max, "probe_timeout_min", rule)?;
        // The interval must leave time for indirect probes after the timeout.
        let round = self.probe_timeout_max.saturating_mul(2);
        let rule = "must be at most half of probe_interval, for indirect probes take as long again";
        check(round <= self.probe_interval, "probe_timeout_max", rule)?;

        let hour = Duration::from_hours(1);
        check(self.probe_interval <= hour, "probe_interval", "must be at most an hour")?;
        check(self.awareness_max <= 64, "awareness_max", "must be at most 64")?;

        let rule = "must be at least as long as a probe: twice probe_timeout_max";
        check(self.pause_forgiven >= self.verdict_after(), "pause_forgiven", rule)?;
        let rule = "must be 1 to 1,000";
        check((1..=1_000).contains(&self.suspicion_max_mult), "suspicion_max_mult", rule)?;

        let rule = "must not be under sync_interval_min";
        check(self.sync_interval >= self.sync_interval_min, "sync_interval", rule)?;
        let rule = "must not be under join_retry_min";
        check(self.join_retry_max >= self.join_retry_min, "join_retry_max", rule)
    }
}

/// Returns a `ConfigError` with `field` and `rule` if `holds` is false.
fn check(holds: bool, field: &'static str, rule: &'static str) -> Result<(), ConfigError> {
    if holds { Ok(()) } else { Err(ConfigError { field, rule }) }
}

const _: () = assert!(
    HEADER_LEN + BROADCAST_LEN_MAX + 64 <= DATAGRAM_LEN_RANGE.0,
    "the longest broadcast fits the shortest datagram"
);

/// The error for an invalid configuration: the field, and the rule that it breaks.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{field} {rule}")]
#[non_exhaustive]
pub struct ConfigError {
    /// The field of [`Config`] that is wrong.
    pub field: &'static str,
    /// The rule that the value must satisfy.
    pub rule: &'static str,
}

#[cfg(test)]
mod tests;
