//! [`Monitor`]: publishes the state of a replica as metrics, log lines and a condition of its node.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use chinwag::protocol::time::Instant;
use chinwag::{Condition, Epoch, Snapshot, State};
use futures_lite::future::or;
use openraft::async_runtime::WatchReceiver;
use openraft::{Instant as _, RaftMetrics};

use super::disk_watch::{DiskWatch, hung_disk, slow_disk};
use super::erased::AnyTypes;
use super::leader::{Leader, behind, unheard_for};
use super::metrics::{GroupMetrics, Sample};
use super::non_voters::is_outgoing;
use super::operator::missing_voters;
use super::service::RaftMember;
use super::shared::Shared;
use super::wire::{Ballot, Ids};
use super::{TARGET, rivals};
use crate::runtime::grid;

/// The longest time between two samples. They are taken at the heartbeat interval if that is
/// shorter, and at every change of the leader or the voters.
const SAMPLE_INTERVAL_MAX: Duration = Duration::from_secs(1);

/// The observer of one replica. Dropping it removes the replica from the gauges.
pub(super) struct Monitor {
    shared: Arc<Shared>,
    /// Whether the program or the group has named this node as a voter. It counts until the log is
    /// complete.
    pub(super) is_named_voter: bool,
    published: Sample,
    series: GroupMetrics,
    condition: Condition,
    /// The latest known leader, and the time at which this replica learned of it.
    leader: Option<(Ballot, Instant)>,
    /// The voters that this replica has logged as lost since it became the leader.
    lost: Ids,
    disk: DiskWatch,
    /// The last known epoch of each voter, and the time at which it replaced an earlier one.
    runs: BTreeMap<u64, (Epoch, Option<Instant>)>,
}

impl Monitor {
    /// Counts a replica that has just started, and so knows no leader.
    pub(super) fn new(
        shared: Arc<Shared>,
        series: GroupMetrics,
        condition: Condition,
        is_named_voter: bool,
    ) -> Self {
        let published = Sample { runs: true, lacks_leader: is_named_voter, ..Sample::default() };
        shared.metrics.replace(Sample::default(), published);
        series.set(published);
        Self {
            shared,
            is_named_voter,
            published,
            series,
            condition,
            leader: None,
            lost: Ids::new(),
            disk: DiskWatch::default(),
            runs: BTreeMap::new(),
        }
    }

    /// Samples the running replica again and again.
    pub(super) async fn watch(&mut self, member: &Arc<RaftMember>) -> Infallible {
        let runtime = member.node.runtime();
        let mut changes = member.raft.server_metrics();
        let heartbeat = Duration::from_millis(member.raft.config().heartbeat_interval);
        loop {
            self.sample(member, runtime.now().mono);
            let changed = async {
                if changes.changed().await.is_err() {
                    std::future::pending::<()>().await;
                }
            };
            let changed = or(changed, self.shared.catch_up.advanced());
            or(changed, grid::sleep(&runtime, heartbeat.min(SAMPLE_INTERVAL_MAX))).await;
        }
    }

    fn sample(&mut self, member: &Arc<RaftMember>, now: Instant) {
        let metrics = member.raft.metrics().borrow_watched().clone();
        let silence_max = self.shared.silence_max;
        self.note_leader(&metrics, now);
        self.disk.log(&self.shared, now);
        if let Some(view) = member.node.upgrade().map(|node| node.members()) {
            self.note_restarts(&metrics, &view, now);
            self.log_lost_voters(&metrics, &view, now, silence_max);
        }

        let voters: Ids = metrics.membership_config.voter_ids().collect();
        let is_log_partial = voters.is_empty() || metrics.last_applied < member.floor;
        let sets = metrics.membership_config.get_joint_config();
        let is_moved = member.shard.is_some() && is_outgoing(metrics.id, sets);
        let is_voter =
            (voters.contains(&metrics.id) && !is_moved) || (is_log_partial && self.is_named_voter);
        let leads = Leader::of(member).is_some();
        if leads {
            self.shared.set_leader_heard(now - unheard_for(&metrics, &member.node.runtime()));
        }
        let is_outside = self.shared.is_outside();
        let has_leader = self.shared.hears_leader(now) && !is_outside;
        let sample = Sample {
            runs: true,
            leads,
            lacks_leader: is_voter && !is_outside && !leads && !has_leader,
            differs: self.shared.snapshots.differs() && !leads && !is_outside,
            entries_behind: behind(&metrics).into_values().max().unwrap_or(0),
        };
        self.shared.metrics.replace(self.published, sample);
        self.published = sample;
        self.series.set(sample);
        let missing = if leads { missing_voters(&metrics, &self.shared, now) } else { voters };
        self.series.set_voters(sets, &missing);

        if let Some(hung) = hung_disk(&self.shared, now) {
            self.condition.set_failed(hung);
        } else if has_leader && let Some(rival) = self.shared.rivals.leader() {
            self.condition.set_failed(rivals::complaint(rival));
        } else if sample.lacks_leader
            && member.floor.is_some()
            && self.shared.founders.are_awaited()
        {
            self.condition
                .set_waiting("the group exists without any of the replica's named voters");
        } else if sample.lacks_leader
            && let Some(slow) = slow_disk(&self.shared)
        {
            self.condition.set_waiting(format!("the replica hears no leader; {slow}"));
        } else if sample.lacks_leader {
            self.condition.set_waiting("the replica hears no leader");
        } else if self.shared.is_learner && !has_leader {
            self.condition.set_waiting("the learner hears no leader");
        } else if !has_leader && self.shared.finds_no_leader(now) {
            self.condition.set_waiting("the replica does not vote, and reaches no leader");
        } else if has_leader && !self.shared.catch_up.is_done(now) {
            self.condition.set_waiting(match metrics.state.is_leader() {
                true => "the replica leads, and waits for its entries to be synced and applied",
                false => "the replica is copying the leader's log",
            });
        } else {
            self.condition.set_ready();
        }
    }

    /// Counts and logs a change of the leader.
    fn note_leader(&mut self, metrics: &RaftMetrics<AnyTypes>, now: Instant) {
        let ballot = Ballot::from(metrics.vote.leader_id);
        if metrics.current_leader != Some(ballot.node)
            || self.leader.is_some_and(|(known, _)| known == ballot)
        {
            return;
        }
        if let Some((replaced, _)) = self.leader.replace((ballot, now)) {
            self.shared.metrics.leader_changes.add(1);
            self.series.leader_changes.add(1);
            if ballot.node == metrics.id && !self.shared.was_handed_over(replaced.term) {
                self.series.elections.add(1);
            }
        }
        self.lost.clear();
        let Ballot { term, node: leader } = ballot;
        let group = self.shared.name.machine;
        let shard = self.shared.name.shard;
        tracing::info!(target: TARGET, group, shard, leader, term, "the group has a leader");
    }

    fn note_restarts(&mut self, metrics: &RaftMetrics<AnyTypes>, view: &Snapshot, now: Instant) {
        for voter in metrics.membership_config.voter_ids().filter_map(|id| view.get(id.into())) {
            let run = self.runs.entry(voter.id.get()).or_insert((voter.epoch, None));
            if run.0 != voter.epoch {
                *run = (voter.epoch, Some(now));
            }
        }
    }

    /// Returns whether a voter that has been silent for `silence` has left or restarted meanwhile.
    fn is_restarting(&self, voter: u64, view: &Snapshot, now: Instant, silence: Duration) -> bool {
        let mut gone = view.gone().iter().map(|gone| &gone.member);
        let restarted_at = self.runs.get(&voter).and_then(|(_, at)| *at);
        gone.any(|member| member.id.get() == voter && member.state == State::Left)
            || restarted_at.is_some_and(|at| now.since(at) <= silence)
    }

    /// On the leader, logs each voter once when it has stalled or been silent for `silence_max`,
    /// and once when it is back. A rollout causes such silences, and they are no warnings then.
    fn log_lost_voters(
        &mut self,
        metrics: &RaftMetrics<AnyTypes>,
        view: &Snapshot,
        now: Instant,
        silence_max: Duration,
    ) {
        let Some(answered) = &metrics.heartbeat else { return };
        let Some((_, elected)) = self.leader else { return };
        let group = self.shared.name.machine;
        let shard = self.shared.name.shard;
        let stalled = self.shared.stalls.followers(metrics, now);
        for voter in metrics.membership_config.voter_ids().filter(|&id| id != metrics.id) {
            let last = answered.get(&voter).and_then(Option::as_ref);
            let silence = last.map_or(now.since(elected), |at| at.elapsed());
            let is_silent = silence >= silence_max;
            let is_lost = is_silent || stalled.contains(&voter);
            if is_lost && self.lost.insert(voter) {
                if !is_silent {
                    tracing::warn!(
                        target: TARGET, group, shard, voter,
                        "a voter answers but confirms no entries: check its disk and its link"
                    );
                } else if self.is_restarting(voter, view, now, silence) {
                    tracing::info!(
                        target: TARGET, group, shard, voter, "a voter has left or restarts"
                    );
                } else {
                    tracing::warn!(target: TARGET, group, shard, voter, "a voter does not answer");
                }
            } else if !is_lost && self.lost.remove(&voter) {
                tracing::info!(target: TARGET, group, shard, voter, "a voter answers again");
            }
        }
    }
}

impl Drop for Monitor {
    fn drop(&mut self) {
        self.shared.metrics.replace(self.published, Sample::default());
    }
}
