//! [`Monitor`]: publishes the machine's verdicts as a condition of the node, metrics and log lines.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use chinwag::cluster::{Epoch, Snapshot, State};
use chinwag::monitoring::Condition;
use chinwag::protocol::time::Instant;

use super::facts::Facts;
use super::messages::{Unready, Verdict, slow_disk};
use super::metrics::{GroupMetrics, Sample};
use crate::replicated::TARGET;
use crate::replicated::history::cluster_name;
use crate::replicated::name::GroupName;
use crate::replicated::replica::{RaftMember, ReplicaShared};
use crate::replicated::wire::{Ballot, Ids};

/// The least time between two warnings about slow syncs.
const WARN_EVERY: Duration = Duration::from_mins(1);

/// The observer of one replica. Dropping it removes the replica from the gauges.
pub(crate) struct Monitor {
    shared: Arc<ReplicaShared>,
    published: Sample,
    series: GroupMetrics,
    condition: Condition,
    seen: Seen,
}

/// The earlier observations, against which the monitor logs changes.
#[derive(Default)]
struct Seen {
    /// The latest known leader, and the time at which this replica learned of it.
    leader: Option<(Ballot, Instant)>,
    /// The voters that this replica has logged as lost since it became the leader.
    lost: Ids,
    /// The last known run of each voter's node.
    runs: BTreeMap<u64, Run>,
    is_disk_hung: bool,
    /// The last warning about slow syncs.
    slow_syncs: Option<Warning>,
}

/// One lifetime of a node's process.
struct Run {
    epoch: Epoch,
    /// The time at which this run was seen to replace an earlier one.
    restarted_at: Option<Instant>,
}

#[derive(Clone, Copy)]
struct Warning {
    at: Instant,
    /// The number of the log's transactions until then.
    transactions: u64,
}

impl Monitor {
    /// Counts a replica that has just started, and so knows no leader.
    pub(crate) fn new(
        shared: Arc<ReplicaShared>,
        series: GroupMetrics,
        condition: Condition,
    ) -> Self {
        let lacks_leader = shared.leadership().contact.is_named_voter;
        let published = Sample { runs: true, lacks_leader, ..Sample::default() };

        shared.metrics.replace(Sample::default(), published);
        series.set(published);
        Self { shared, published, series, condition, seen: Seen::default() }
    }

    /// Publishes the machine's verdict on these `facts`, if it has a new one.
    pub(super) fn publish(&mut self, member: &RaftMember, facts: &Facts) {
        let verdict = self.shared.leadership().poll_verdict();
        let Some(Verdict { unready, lacks_leader }) = verdict else { return };

        self.record_leader(facts);
        self.log_hung_disk(facts);
        self.log_slow_syncs(facts);
        if let Some(node) = member.node.upgrade() {
            let view = node.members();
            self.record_runs(facts, &view);
            self.log_lost_voters(facts, &view);

            // Under a mistyped name, a replica hears no leader, but is ready if it is no voter.
            if unready.is_none() && facts.leader.is_some() {
                let _ends_the_replica = cluster_name::save(&node, &self.shared.log);
            }
        }

        self.set_gauges(facts, lacks_leader);
        self.set_condition(unready);
    }

    fn set_gauges(&mut self, facts: &Facts, lacks_leader: bool) {
        let leads = facts.can_serve;
        // The last comparison is outdated once the replica leads, or is outside the group.
        let differs = facts.own.differs && !leads && !self.shared.is_outside();
        let entries_behind = facts.entries_behind.unwrap_or(0);
        let sample = Sample { runs: true, leads, lacks_leader, differs, entries_behind };
        self.shared.metrics.replace(self.published, sample);
        self.published = sample;
        self.series.set(sample);

        // Only a leader knows which voters answer, so any other replica counts none.
        let voters = facts.own.all_voters();
        let missing = if leads { self.shared.leadership().missing_voters(facts) } else { voters };
        self.series.set_voters(&facts.own.voters, &missing);
    }

    fn set_condition(&self, unready: Option<Unready>) {
        match unready {
            // These two are faults, and so fail the node's health. The others are waits.
            Some(why @ (Unready::HungDisk(_) | Unready::Rival(_))) => {
                self.condition.set_failed(why.to_string());
            }
            Some(why) => self.condition.set_waiting(why.to_string()),
            None => self.condition.set_ready(),
        }
    }

    /// Counts and logs a change of the leader.
    fn record_leader(&mut self, facts: &Facts) {
        let Some(ballot) = facts.leader else { return };
        let known = self.seen.leader.map(|(ballot, _)| ballot);
        if known == Some(ballot) {
            return;
        }
        self.seen.leader = Some((ballot, facts.now));
        self.seen.lost.clear();

        // The first leader that a replica sees has replaced none.
        if let Some(replaced) = known {
            self.shared.metrics.leader_changes.add(1);
            self.series.leader_changes.add(1);
            if ballot.node == facts.id && !self.has_handed_over(replaced) {
                self.series.elections.add(1);
            }
        }

        let Ballot { term, node: leader } = ballot;
        let GroupName { machine: group, shard } = self.shared.name;
        tracing::info!(target: TARGET, group, shard, leader, term, "the group has a leader");
    }

    /// Returns whether `leader`, or a later one, has announced a hand-over to this replica.
    fn has_handed_over(&self, leader: Ballot) -> bool {
        self.shared.handed_over.load(Relaxed) >= leader.term
    }

    /// Logs when the disk begins to hang, and when it works again.
    fn log_hung_disk(&mut self, facts: &Facts) {
        if facts.is_disk_hung == self.seen.is_disk_hung {
            return;
        }
        self.seen.is_disk_hung = facts.is_disk_hung;

        let GroupName { machine: group, shard } = self.shared.name;
        if facts.is_disk_hung {
            let file = self.shared.log.path();
            let text = Unready::HungDisk(self.shared.timing.stall_max);
            tracing::warn!(target: TARGET, group, shard, ?file, "{text}");
        } else {
            tracing::info!(target: TARGET, group, shard, "the replica's disk works again");
        }
    }

    /// Warns now and then while the syncs are slow enough to make elections fail.
    fn log_slow_syncs(&mut self, &Facts { now, sync_time, .. }: &Facts) {
        let ReplicaShared { log, timing, .. } = &*self.shared;
        if sync_time <= timing.sync_time_max || !self.is_warning_due(now) {
            return;
        }
        self.seen.slow_syncs = Some(Warning { at: now, transactions: log.transactions() });

        let GroupName { machine: group, shard } = self.shared.name;
        let file = log.path();
        let text = slow_disk(timing.sync_time_max);
        tracing::warn!(target: TARGET, group, shard, ?file, ?sync_time, "{text}");
    }

    /// Returns whether slow syncs may be logged again. Without a new transaction, the warning would
    /// only repeat the old measurement.
    fn is_warning_due(&self, now: Instant) -> bool {
        let Some(last) = self.seen.slow_syncs else { return true };
        now.since(last.at) >= WARN_EVERY && self.shared.log.transactions() > last.transactions
    }

    /// Records the restarts of the other voters. Followers do so too, because any may lead next.
    fn record_runs(&mut self, facts: &Facts, view: &Snapshot) {
        for voter in facts.other_voters() {
            let Some(member) = view.get(voter.into()) else { continue };
            let epoch = member.epoch;

            let run = self.seen.runs.entry(voter).or_insert(Run { epoch, restarted_at: None });
            if run.epoch != epoch {
                *run = Run { epoch, restarted_at: Some(facts.now) };
            }
        }
    }

    /// On the leader, logs each voter once when it is stalled or silent, and once when it is back.
    fn log_lost_voters(&mut self, facts: &Facts, view: &Snapshot) {
        if facts.elected_with.is_none() {
            return;
        }
        let Some((_, elected_at)) = self.seen.leader else { return };
        let GroupName { machine: group, shard } = self.shared.name;
        let stalled = self.shared.leadership().stalled(facts);

        for voter in facts.other_voters() {
            // No voter can have answered this leader before its election.
            let silence = facts.silence(voter).min(facts.now.since(elected_at));
            let is_silent = silence >= self.shared.timing.silence_max;
            let is_lost = is_silent || stalled.contains(&voter);

            if is_lost && self.seen.lost.insert(voter) {
                if !is_silent {
                    tracing::warn!(
                        target: TARGET, group, shard, voter,
                        "a voter answers but confirms no entries: check its disk and its link"
                    );
                } else if self.is_restarting(voter, view, facts.now - silence) {
                    // Every rollout causes such a silence, so it is no warning.
                    tracing::info!(
                        target: TARGET, group, shard, voter, "a voter has left or restarts"
                    );
                } else {
                    tracing::warn!(target: TARGET, group, shard, voter, "a voter does not answer");
                }
            } else if !is_lost && self.seen.lost.remove(&voter) {
                tracing::info!(target: TARGET, group, shard, voter, "a voter answers again");
            }
        }
    }

    /// Returns whether a silent voter has left, or has restarted since it was `heard`.
    fn is_restarting(&self, voter: u64, view: &Snapshot, heard: Instant) -> bool {
        let mut gone = view.gone().iter().map(|gone| &gone.member);
        let has_left = gone.any(|member| member.id.get() == voter && member.state == State::Left);

        let restarted_at = self.seen.runs.get(&voter).and_then(|run| run.restarted_at);
        has_left || restarted_at.is_some_and(|at| at >= heard)
    }
}

impl Drop for Monitor {
    fn drop(&mut self) {
        self.shared.metrics.replace(self.published, Sample::default());
    }
}
