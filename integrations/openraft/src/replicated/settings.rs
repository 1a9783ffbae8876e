//! [`Settings`] of a replica.

use std::time::Duration;

use openraft::{Config, SnapshotPolicy, StepDownPolicy};

use super::error::ReplicaError;
use crate::member;

/// The settings of a replica, for [`Replicated::start_with`](crate::Replicated::start_with).
#[derive(Clone, Copy, Debug)]
pub struct Settings {
    election_timeout: Duration,
    pub(super) snapshot_every: u64,
    pub(super) may_found: bool,
}

impl Default for Settings {
    fn default() -> Self {
        Self { election_timeout: Duration::from_secs(1), snapshot_every: 5_000, may_found: true }
    }
}

impl Settings {
    /// Sets the election timeout, from 10 ms to an hour. Default 1 s. Use the same on all replicas.
    ///
    /// A leader that falls silent is replaced after three to four times this. A round trip and a
    /// sync of the disk must together take under 30 % of it, or heartbeats do not count.
    #[must_use]
    pub fn election_timeout(self, election_timeout: Duration) -> Self {
        Self { election_timeout, ..self }
    }

    /// Sets the number of entries between two snapshots, at least 1. Default 5,000. Each snapshot
    /// copies and writes the whole state, so raise it for a large state. Use the same on all
    /// replicas, because only snapshots at the same index are [compared](crate::Report::differing).
    ///
    /// A snapshot should be saved well within this interval. Otherwise a replica holds two copies
    /// of the state at once and skips snapshots, so that replicas may have none to compare.
    #[must_use]
    pub fn snapshot_every(self, snapshot_every: u64) -> Self {
        Self { snapshot_every, ..self }
    }

    /// Sets whether a replica with an empty log may found the group. Default `true`.
    ///
    /// Turn it off once the group exists. Otherwise a majority of the named voters that have lost
    /// their logs, and reach no replica that has one, found a second group of the same name. Its
    /// writes do not reach the first group. When the two meet, replicas end with
    /// [`ReplicaError::OtherGroup`].
    #[must_use]
    pub fn may_found(self, may_found: bool) -> Self {
        Self { may_found, ..self }
    }

    /// Returns the time after which a replica counts as silent: two election timeouts.
    pub(super) fn silence_max(self) -> Duration {
        self.election_timeout.saturating_mul(2)
    }

    pub(super) fn config(self, name: &str) -> Result<Config, ReplicaError> {
        let invalid = |why: &str| ReplicaError::Invalid(why.to_owned());
        let timeout = u64::try_from(self.election_timeout.as_millis()).unwrap_or(u64::MAX);
        if !(10..=3_600_000).contains(&timeout) {
            return Err(invalid("`election_timeout` must be between 10 ms and an hour"));
        } else if self.snapshot_every == 0 {
            return Err(invalid("`snapshot_every` must be at least 1"));
        }
        let config = Config {
            cluster_name: name.to_owned(),
            // openraft also uses this interval as the timeout of a heartbeat.
            heartbeat_interval: timeout * 3 / 10,
            election_timeout_min: timeout,
            election_timeout_max: timeout * 2,
            // A leader without a majority pauses its heartbeats for this long at a time, so that
            // the followers which it still reaches help to elect another.
            quorum_loss_probe_interval: Some(timeout * 4),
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
