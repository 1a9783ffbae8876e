//! [`Facts`]: all that a replica knows of itself and its group without asking a peer.

use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;

use chinwag::protocol::time::Instant;

use crate::replicated::wire::{Ballot, Ids, Position, ProbeAnswer};

/// The state of a replica at the time `now`.
#[derive(Default)]
pub(crate) struct Facts {
    pub(super) now: Instant,
    pub(super) id: u64,
    pub(super) shard: Option<u64>,
    /// The replica's own answer to a probe.
    pub(super) own: ProbeAnswer,
    /// The elected leader. openraft keeps naming a dead one until another is elected.
    pub(super) leader: Option<Ballot>,
    /// The ballot with which this replica was elected, if it is the leader.
    pub(super) elected_with: Option<Ballot>,
    /// Whether the replica leads as a voter, with a majority and an applied entry of its own.
    pub(super) can_serve: bool,
    /// On a leader, the time since a majority has last answered.
    pub(super) since_quorum_ack: Duration,
    pub(super) committed: Option<Position>,
    /// On a leader, the other replicas that get its log.
    pub(super) followers: BTreeMap<u64, Follower>,
    pub(super) learners: Ids,
    /// The largest number of a leader's entries that any replica has not confirmed.
    pub(crate) entries_behind: Option<u64>,
    /// Whether the replica has yet to apply entries that it may have held before it lost its log.
    pub(super) is_below_watermark: bool,
    /// Whether the replica may start an election. One that stops or leaves may not.
    pub(super) may_campaign: bool,
    /// Whether one transaction of the log has lasted for `stall_max`.
    pub(super) is_disk_hung: bool,
    pub(super) sync_time: Duration,
    /// A node that leads another group of the same name, if this replica leads.
    pub(super) rival: Option<u64>,
    /// Whether none of the voters that the program has named was ever seen in the group.
    pub(super) awaits_founders: bool,
}

/// A follower, as its leader sees it.
pub(super) struct Follower {
    /// The time since its last answer to a heartbeat, or `Duration::MAX`.
    pub(super) silence: Duration,
    pub(super) confirmed: Option<Position>,
    pub(super) lacks_entries: bool,
    /// Whether gossip has its node as a live member.
    pub(super) is_live: bool,
}

impl Facts {
    /// Returns the voters of all sets, without this replica.
    pub(super) fn other_voters(&self) -> Ids {
        let mut voters = self.own.all_voters();
        voters.remove(&self.id);
        voters
    }

    /// Returns the time since the follower `id` has answered a heartbeat, or `Duration::MAX`.
    pub(super) fn silence(&self, id: u64) -> Duration {
        self.followers.get(&id).map_or(Duration::MAX, |follower| follower.silence)
    }

    /// Returns the longest silence of a live follower that lies in `range`, or zero.
    pub(super) fn longest_silence_in(&self, range: Range<Duration>) -> Duration {
        let live = self.followers.values().filter(|follower| follower.is_live);
        let silences = live.map(|follower| follower.silence);
        silences.filter(|silence| range.contains(silence)).max().unwrap_or_default()
    }

    /// Returns whether `id` is a follower whose node gossip has as a live member.
    pub(super) fn is_live(&self, id: u64) -> bool {
        self.followers.get(&id).is_some_and(|follower| follower.is_live)
    }

    pub(super) fn is_any_live(&self, ids: &Ids) -> bool {
        ids.iter().any(|&id| self.is_live(id))
    }
}
