//! The membership counters, and the sizes of the machine's tables and queues.

use crate::membership::claims::ClaimOutcome;
use crate::membership::shared::outbox::Plane;

/// The counters since the node started. They never decrease.
///
/// Dropped input is counted by reason, to show why a cluster does not form.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize))]
#[non_exhaustive]
pub struct Stats {
    /// The number of datagrams returned by `poll_transmit`.
    pub datagrams_out: u64,
    /// The total length of the datagrams sent, in bytes.
    pub datagram_bytes_out: u64,
    /// The number of datagrams received, including dropped ones.
    pub datagrams_in: u64,
    /// The total length of the datagrams received, in bytes.
    pub datagram_bytes_in: u64,
    /// The number of stream payloads returned by `poll_transmit`.
    pub streams_out: u64,
    /// The total length of the stream payloads sent, in bytes.
    pub stream_bytes_out: u64,
    /// The number of stream payloads received.
    pub streams_in: u64,
    /// The total length of the stream payloads received, in bytes.
    pub stream_bytes_in: u64,
    /// Payloads dropped for an incomplete header, or cut short at a malformed message.
    pub malformed: u64,
    /// Payloads dropped for a protocol version that this build does not support.
    pub foreign_version: u64,
    /// Payloads and hellos dropped because they belong to another cluster.
    pub foreign_cluster: u64,
    /// Payloads or messages dropped because they name this node as their sender, are meant for
    /// another node, or come from a sender that may not send them.
    pub misdirected: u64,
    /// Messages skipped because this build does not know their kind.
    pub unknown_kind: u64,
    /// Claims that changed a member's record or added an accuser.
    pub updates_applied: u64,
    /// Claims ignored because they brought nothing new.
    pub updates_stale: u64,
    /// Claims refused, for example for a full table, an id at another address, or an impossible
    /// epoch.
    pub updates_refused: u64,
    /// Peers' timestamps refused because they were too far ahead of the local clock.
    pub stamps_refused: u64,
    /// The number of probe rounds started.
    pub probes: u64,
    /// Probe rounds that ended with no answer.
    pub probes_failed: u64,
    /// Probe rounds that got no ack, but ended because other traffic from the member arrived.
    pub probes_heard: u64,
    /// Pings sent again because the one before was not answered in time.
    pub pings_repeated: u64,
    /// Acks and nacks that matched no open ping: late, duplicate or forged.
    pub acks_unmatched: u64,
    /// Times the node refuted a claim about itself.
    pub refutations: u64,
    /// Times the node has changed its own metadata.
    pub metadata_changes: u64,
    /// Times the node detected a pause of its own, from a timer that was very late.
    pub pauses: u64,
    /// The number of table exchanges started.
    pub syncs: u64,
    /// Table exchanges that found the tables equal.
    pub syncs_equal: u64,
    /// Table exchanges that failed or were not answered in time.
    pub syncs_failed: u64,
    /// Table requests declined as busy, and referred to other members.
    pub syncs_busy: u64,
    /// Outgoing messages dropped because the outbox was full.
    pub outbox_shed: u64,
    /// Events dropped because the event queue was full.
    pub events_shed: u64,
    /// User broadcasts that were delivered but not relayed, because the relay queue was full.
    pub broadcasts_shed: u64,
    /// User broadcasts dropped as already seen.
    pub broadcasts_seen: u64,
    /// User broadcasts dropped as too old to check, invalid, or from an unknown origin or
    /// unverified sender.
    pub broadcasts_stale: u64,
    /// Requests to relay a ping that were refused at once.
    pub relays_refused: u64,
    /// Records of dead and left members removed because of their age or number.
    pub tombstones_forgotten: u64,
}

impl Stats {
    /// Counts one outgoing payload of `len` bytes on `plane`.
    pub(crate) fn count_out(&mut self, plane: Plane, len: usize) {
        let (messages, bytes) = match plane {
            Plane::Datagram => (&mut self.datagrams_out, &mut self.datagram_bytes_out),
            Plane::Stream => (&mut self.streams_out, &mut self.stream_bytes_out),
        };
        *messages += 1;
        *bytes += len as u64;
    }

    /// Increments the counter for a claim's `outcome`. `Other` has no counter.
    #[inline]
    pub(crate) fn count_claim(&mut self, outcome: ClaimOutcome) {
        match outcome {
            ClaimOutcome::Other => {}
            ClaimOutcome::Applied => self.updates_applied += 1,
            ClaimOutcome::Stale => self.updates_stale += 1,
            ClaimOutcome::Refused => self.updates_refused += 1,
        }
    }
}

/// The current lengths of a node's tables and queues. Each has a limit that no peer can make it
/// exceed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize))]
#[non_exhaustive]
pub struct Sizes {
    /// Other live members; with the tombstones at most
    /// [`MEMBERS_MAX`](crate::membership::MEMBERS_MAX).
    pub members: usize,
    /// Dead and left members remembered: at most `Config::tombstones_max`.
    pub tombstones: usize,
    /// Running suspicions: at most one per live member.
    pub suspicions: usize,
    /// Rumours about members queued for gossip: at most one per record.
    pub rumors: usize,
    /// Queued broadcasts: at most [`BROADCASTS_MAX`](crate::membership::BROADCASTS_MAX) of this
    /// node, and 4,096 of others.
    pub broadcasts: usize,
    /// Origins whose broadcast numbers are tracked to detect duplicates: at most one per record.
    pub origins: usize,
    /// Queued outgoing messages: at most 4,096.
    pub messages: usize,
    /// Queued events: at most 16,384.
    pub events: usize,
    /// Probes relayed for others: at most 256.
    pub relays: usize,
    /// Claims set aside for an address check: at most 128.
    pub checks: usize,
    /// Unadvertised source addresses of members that are being verified: at most 16.
    pub addresses: usize,
    /// Members that are being checked for a crash: at most 64.
    pub refusals: usize,
    /// Reported conflicts, remembered to suppress repeats: at most 128.
    pub conflicts: usize,
    /// Open table exchanges that this node began: at most 12.
    pub exchanges: usize,
    /// Tables being sent: at most 128.
    pub transfers: usize,
    /// Foreign addresses and clusters that were reported: at most 64.
    pub foreign: usize,
}
