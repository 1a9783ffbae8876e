//! [`Monitor`]: publishes the machine's verdicts as a condition of the node, metrics and log lines.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use chinwag::protocol::time::Instant;
use chinwag::{Condition, Epoch, Snapshot, State};

use super::facts::Facts;
use super::messages::{Unready, Verdict, slow_disk};
use super::metrics::{GroupMetrics, Sample};
use crate::replicated::TARGET;
use crate::replicated::name::GroupName;
use crate::replicated::replica::{RaftMember, Shared};
use crate::replicated::wire::{Ballot, Ids};

/// The least time between two warnings about slow syncs.
const WARN_EVERY: Duration = Duration::from_secs(60);

/// The observer of one replica. Dropping it removes the replica from the gauges.
pub(crate) struct Monitor {
    shared: Arc<Shared>,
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
    /// The last known epoch of each voter, and the time at which it replaced an earlier one.
    runs: BTreeMap<u64, (Epoch, Option<Instant>)>,
    is_disk_hung: bool,
    /// The time of the last warning about slow syncs, and the log's transactions until then.
    slow_syncs: Option<(Instant, u64)>,
}

impl Monitor {
    /// Counts a replica that has just started, and so knows no leader.
    pub(crate) fn new(shared: Arc<Shared>, series: GroupMetrics, condition: Condition) -> Self {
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
        self.note_leader(facts);
        self.log_disk(facts);
        if let Some(node) = member.node.upgrade() {
            self.log_lost_voters(facts, &node.members());
        }

        let leads = facts.can_serve;
        let differs = facts.own.differs && !leads && !self.shared.is_outside();
        let entries_behind = facts.entries_behind.unwrap_or(0);
        let sample = Sample { runs: true, leads, lacks_leader, differs, entries_behind };
        self.shared.metrics.replace(self.published, sample);
        self.published = sample;
        self.series.set(sample);
        let voters = facts.own.all_voters();
        let missing = if leads { self.shared.leadership().missing_voters(facts) } else { voters };
        self.series.set_voters(&facts.own.voters, &missing);

        match unready {
            Some(why @ (Unready::HungDisk(_) | Unready::Rival(_))) => {
                self.condition.set_failed(why.to_string());
            }
            Some(why) => self.condition.set_waiting(why.to_string()),
            None => self.condition.set_ready(),
        }
    }

    /// Counts and logs a change of the leader.
    fn note_leader(&mut self, facts: &Facts) {
        let known = self.seen.leader.map(|(ballot, _)| ballot);
        let Some(ballot) = facts.leader.filter(|it| Some(*it) != known) else { return };
        if let Some((replaced, _)) = self.seen.leader.replace((ballot, facts.now)) {
            self.shared.metrics.leader_changes.add(1);
            self.series.leader_changes.add(1);
            if ballot.node == facts.id && self.shared.handed_over.load(Relaxed) < replaced.term {
                self.series.elections.add(1);
            }
        }
        self.seen.lost.clear();
        let Ballot { term, node: leader } = ballot;
        let GroupName { machine: group, shard } = self.shared.name;
        tracing::info!(target: TARGET, group, shard, leader, term, "the group has a leader");
    }

    /// Logs when the disk begins to hang, when it works again, and while its syncs are slow.
    fn log_disk(&mut self, &Facts { now, is_disk_hung, sync_time, .. }: &Facts) {
        let Shared { log, timing, .. } = &*self.shared;
        let GroupName { machine: group, shard } = self.shared.name;
        let file = log.path().display();
        if is_disk_hung && !self.seen.is_disk_hung {
            let text = Unready::HungDisk(timing.stall_max);
            tracing::warn!(target: TARGET, group, shard, %file, "{text}");
        } else if !is_disk_hung && self.seen.is_disk_hung {
            tracing::info!(target: TARGET, group, shard, "the replica's disk works again");
        }
        self.seen.is_disk_hung = is_disk_hung;

        let is_due = |(at, seen)| now.since(at) >= WARN_EVERY && log.transactions() > seen;
        if sync_time > timing.sync_time_max && self.seen.slow_syncs.is_none_or(is_due) {
            self.seen.slow_syncs = Some((now, log.transactions()));
            let text = slow_disk(timing.sync_time_max);
            tracing::warn!(target: TARGET, group, shard, %file, ?sync_time, "{text}");
        }
    }

    /// On the leader, logs each voter once when it is stalled or silent, and once when it is back.
    /// A rollout causes such silences, and they are no warnings then.
    fn log_lost_voters(&mut self, facts: &Facts, view: &Snapshot) {
        for voter in facts.other_voters().into_iter().filter_map(|id| view.get(id.into())) {
            let run = self.seen.runs.entry(voter.id.get()).or_insert((voter.epoch, None));
            if run.0 != voter.epoch {
                *run = (voter.epoch, Some(facts.now));
            }
        }
        let (Some(_), Some((_, elected))) = (facts.tenure, self.seen.leader) else { return };
        let GroupName { machine: group, shard } = self.shared.name;
        let stalled = self.shared.leadership().stalled(facts);
        for voter in facts.other_voters() {
            let silence = facts.silence(voter).min(facts.now.since(elected));
            let is_silent = silence >= self.shared.timing.silence_max;
            let is_lost = is_silent || stalled.contains(&voter);
            if is_lost && self.seen.lost.insert(voter) {
                if !is_silent {
                    tracing::warn!(
                        target: TARGET, group, shard, voter,
                        "a voter answers but confirms no entries: check its disk and its link"
                    );
                } else if self.is_restarting(voter, view, facts.now - silence) {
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
        gone.any(|member| member.id.get() == voter && member.state == State::Left)
            || self.seen.runs.get(&voter).is_some_and(|(_, restarted)| *restarted >= Some(heard))
    }
}

impl Drop for Monitor {
    fn drop(&mut self) {
        self.shared.metrics.replace(self.published, Sample::default());
    }
}
