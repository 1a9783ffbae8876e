//! [`Settings`] of a replica.

use std::time::Duration;

use openraft::{Config, SnapshotPolicy, StepDownPolicy};

use super::leadership::Timing;
use crate::{ReplicaError, member};

/// The election timeout from which the default heartbeat interval and silence derive.
const TIMEOUT_DEFAULT: Duration = Duration::from_secs(1);
/// openraft's default range of election timeouts here, in milliseconds. The lower bound limits the
/// time for a vote. The upper bound is the leader's lease, which limits the round trip of writes.
const RANGE_DEFAULT: (u64, u64) = (650, 850);
/// The default silence after which a follower campaigns. It forgives a pause of a second that
/// begins just before a heartbeat, which comes every 300 to 317 ms. openraft would wait for the
/// lease and a random time of the range, at least 1.5 s.
const CAMPAIGN_AFTER_DEFAULT: Duration = Duration::from_millis(1_320);

/// The settings of a replica, for [`Replicated::start_with`](crate::Replicated::start_with).
#[derive(Clone, Copy, Debug, Default)]
pub struct Settings {
    election_timeout: Option<Duration>,
    pub(crate) snapshot_every: Option<u64>,
    pub(crate) may_found: Option<bool>,
    pub(crate) shard: Option<u64>,
    pub(crate) is_learner: bool,
}

impl Settings {
    /// Sets the election timeout, from 10 ms to an hour. Use the same on all replicas.
    ///
    /// A leader that falls silent is replaced after three to four times this. A round trip and a
    /// sync of the disk must together take under 30 % of it.
    ///
    /// Without this setting, they must take under 300 ms, and a silent leader is replaced after
    /// 1.3 s. An explicit 1 s makes that 3 to 4 s, for processes that can pause for over a second.
    ///
    /// Without this setting, no leader is elected if a round trip and a sync take over 650 ms. A
    /// replica warns if its syncs alone take over 30 % of the election timeout.
    ///
    /// A voter that has work and makes no progress for five times this, and for at least 5 s, is
    /// reported as missing.
    #[must_use]
    pub fn election_timeout(self, election_timeout: Duration) -> Self {
        Self { election_timeout: Some(election_timeout), ..self }
    }

    /// Sets a fixed number of entries between two snapshots, at least 1. Use the same on all
    /// replicas, because only snapshots at the same index are [compared](crate::Report::differing).
    ///
    /// Each snapshot copies and writes the whole state, so by default the interval follows the
    /// bytes. A small state is saved every 5,000 entries, or sooner if they have over 4 MiB. A
    /// large one waits until the entries have half its size: 80,000 entries of 200 bytes for a
    /// state of 30 MB. Set the interval if commands are small but slow to apply, because a start
    /// applies all commands since the last snapshot.
    ///
    /// A snapshot should be saved well within this interval. Otherwise a replica holds two copies
    /// of the state at once and skips snapshots, so that replicas may have none to compare.
    ///
    /// By default, the file holds two snapshots, and entries of two to four times one snapshot's
    /// size, or some megabytes. A leader keeps entries for a slow follower for one more interval,
    /// and then sends it a snapshot.
    #[must_use]
    pub fn snapshot_every(self, snapshot_every: u64) -> Self {
        Self { snapshot_every: Some(snapshot_every), ..self }
    }

    /// Sets whether a replica with an empty log may found the group. A group is founded only when
    /// all the named voters have empty logs, and all of them may.
    ///
    /// By default a replica waits until an operator runs `chinwag init`, because an empty log is no
    /// proof of a new group. These replicas need no command:
    ///
    /// - Those on loopback.
    /// - The only voter of a group, on a node without seeds.
    /// - In the simulator, those that found the group for the first time.
    ///
    /// With `false`, the replica only joins an existing group, whatever an operator does.
    ///
    /// `true` stands for the command, as in a program without the extension `Admin`, or for a group
    /// that is created at run time. Give it only while the group is new. Otherwise voters that have
    /// all lost their logs, or a new list of voters that reaches no replica of the group, found a
    /// second group of the same name. When the two meet, replicas end with
    /// [`ReplicaError::OtherGroup`].
    #[must_use]
    pub fn may_found(self, may_found: bool) -> Self {
        Self { may_found: Some(may_found), ..self }
    }

    /// Makes this a replica of the group with this number. Each shard of a state machine has its
    /// own voters, log and leader, apart from the other shards and from the group without a number.
    /// A log keeps the number with which it was first used. Clients name it with
    /// [`Replicated::shard`](crate::Replicated::shard).
    ///
    /// Until a node ends, all its shards of one name must have the same type of state machine.
    ///
    /// Consecutive shards prefer different voters as their leaders. Another leader hands over when
    /// the preferred voter has been ready for 10 s, or at once in a shard's first minute. The wait
    /// doubles, up to 640 s, each time that voter loses the leadership again within five minutes.
    #[must_use]
    pub fn shard(self, shard: u64) -> Self {
        Self { shard: Some(shard), ..self }
    }

    /// Sets whether the replica keeps a copy of the state while it is no voter, for
    /// [`read_stale`](crate::Replicated::read_stale). Default `false`.
    ///
    /// A learner counts in no majority, so writes never wait for it. It asks the leader for the log
    /// by itself, and is dropped when it stops or dies.
    #[must_use]
    pub fn learner(self, is_learner: bool) -> Self {
        Self { is_learner, ..self }
    }

    /// Call it only after [`Settings::config`] has accepted the election timeout.
    pub(crate) fn timing(self) -> Timing {
        let mut timing = Timing::new(self.election_timeout.unwrap_or(TIMEOUT_DEFAULT));
        if self.election_timeout.is_none() {
            timing.campaign_after = Some(CAMPAIGN_AFTER_DEFAULT);
        }
        timing
    }

    pub(crate) fn config(self, name: &str) -> Result<Config, ReplicaError> {
        let invalid = |why: &str| ReplicaError::Invalid(why.to_owned());
        let timeout = self.election_timeout.unwrap_or(TIMEOUT_DEFAULT);
        let timeout = u64::try_from(timeout.as_millis()).unwrap_or(u64::MAX);
        if !(10..=3_600_000).contains(&timeout) {
            return Err(invalid("`election_timeout` must be between 10 ms and an hour"));
        }
        if self.snapshot_every == Some(0) {
            return Err(invalid("`snapshot_every` must be at least 1"));
        }

        let (election_timeout_min, election_timeout_max) = match self.election_timeout {
            Some(_) => (timeout, timeout * 2),
            None => RANGE_DEFAULT,
        };
        let config = Config {
            cluster_name: name.to_owned(),
            heartbeat_interval: timeout * 3 / 10,
            election_timeout_min,
            election_timeout_max,
            // `Snapshots` decides when to take a snapshot, and which entries to purge.
            snapshot_policy: SnapshotPolicy::Never,
            max_in_snapshot_log_to_keep: u64::MAX,
            // A leader that has been removed takes no writes, so it hands over at once.
            removed_leader_step_down: StepDownPolicy::After(0),
            ..Config::default()
        };
        member::complete(config).map_err(|error| invalid(&error.to_string()))
    }
}
