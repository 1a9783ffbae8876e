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
    /// Sets the election timeout, which decides how long the voters wait for a silent leader before
    /// they elect another. It must be between 10 ms and an hour. Use the same value on all
    /// replicas.
    ///
    /// Without this setting, a silent leader is replaced after 1.3 s. One round trip between voters
    /// plus one disk sync must then take under 300 ms. If the two take over 650 ms, no leader is
    /// elected.
    ///
    /// Set a timeout if your links or disks are slower than that, or if your processes can pause
    /// for over a second. A round trip plus a sync must take under 30 % of the timeout, and a
    /// replica logs a warning if its syncs alone take longer. A silent leader is replaced after
    /// three to four times the timeout. So a timeout of 1 s is not the same as the default: it
    /// replaces a leader after 3 to 4 s.
    ///
    /// The timeout also decides when a stalled voter is reported as missing. That happens once the
    /// voter has had work without making progress for five times the timeout, and for at least 5 s.
    #[must_use]
    pub fn election_timeout(self, election_timeout: Duration) -> Self {
        Self { election_timeout: Some(election_timeout), ..self }
    }

    /// Sets a fixed number of log entries between two snapshots, at least 1. Each write is one
    /// entry. Use the same number on all replicas, because they can
    /// [compare](crate::Report::differing) only snapshots that end at the same entry.
    ///
    /// Each snapshot copies and writes the whole state, so by default a larger state is saved less
    /// often. A small state is saved every 5,000 entries, or sooner if the entries have over 4 MiB.
    /// A large state is saved once the new entries have half its size. For example, a state of 30
    /// MB is saved after 80,000 entries of 200 bytes.
    ///
    /// Set a number if your commands are small but slow to apply, because a restart applies all
    /// commands since the last snapshot. Choose it so that saving a snapshot takes much less time
    /// than writing that many entries. Otherwise a replica holds two copies of the state at once,
    /// and skips snapshots, so the replicas may have none to compare.
    ///
    /// By default, the file holds two snapshots. It also holds entries that take two to four times
    /// the size of one snapshot, or a few megabytes if the state is small. If a follower is slow,
    /// the leader keeps the entries that it lacks until one more snapshot is due. After that, the
    /// leader sends the follower a snapshot instead.
    #[must_use]
    pub fn snapshot_every(self, snapshot_every: u64) -> Self {
        Self { snapshot_every: Some(snapshot_every), ..self }
    }

    /// Sets whether a replica with an empty log may *found* the group, which means to create it. A
    /// group is founded only when all the voters that you pass to `start` have empty logs, and all
    /// of them may found it.
    ///
    /// An empty log does not prove that the group is new, because a volume may just not be mounted.
    /// So by default, a replica may found a group only after an operator has run `chinwag init`.
    /// These replicas do not wait for that command:
    ///
    /// - A replica whose node listens on loopback.
    /// - The only voter of a group, on a node without seeds.
    /// - A replica in the simulator, when the group is founded for the first time.
    ///
    /// With `false`, the replica only joins an existing group, even after `chinwag init`.
    ///
    /// With `true`, the replica does not wait for `chinwag init`. Use that in a program without the
    /// extension `Admin`, which the command needs, or for a group that you create at run time.
    ///
    /// Pass `true` only while the group is new. Otherwise your voters can found a second group of
    /// the same name, if they have all lost their logs, or if they are all new and reach no replica
    /// of the first group. When the two groups meet, replicas end with
    /// [`ReplicaError::OtherGroup`].
    #[must_use]
    pub fn may_found(self, may_found: bool) -> Self {
        Self { may_found: Some(may_found), ..self }
    }

    /// Makes this a replica of the *shard* with this number. Shards are separate groups that run
    /// the same type of state machine, and each has its own voters, log and leader. A group that is
    /// started without this setting is separate from all shards. Clients choose a shard with
    /// [`Replicated::shard`](crate::Replicated::shard).
    ///
    /// A log keeps the number with which it was first used, so no other shard can start on it. All
    /// shards of one name on a node must have the same Rust type, for as long as that node runs.
    ///
    /// To spread the leaders over the nodes, each shard has a *preferred* voter, and consecutive
    /// shards prefer different voters. If another voter leads, it hands the leadership over once
    /// the preferred voter has been ready for 10 s. In a shard's first minute, it does so at once.
    /// If the preferred voter loses the leadership again within five minutes, the wait doubles, up
    /// to 640 s.
    #[must_use]
    pub fn shard(self, shard: u64) -> Self {
        Self { shard: Some(shard), ..self }
    }

    /// Sets whether the replica is a *learner*, which keeps a copy of the state although it is not
    /// a voter. Use a learner for [`read_stale`](crate::Replicated::read_stale) and
    /// [`watch`](crate::Replicated::watch) on a node that should not vote. The default is `false`.
    ///
    /// A learner counts in no majority, so writes never wait for it. You need not add or remove it:
    /// it asks the leader for the log by itself, and the leader drops it when it stops or dies.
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
