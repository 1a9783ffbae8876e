//! [`Operator`]: a replica's side of the commands `chinwag status` and `chinwag raft`.

use std::sync::Arc;
use std::time::Duration;

use chinwag::part::{Backup, Command, Part, PartStatus};
use chinwag::protocol::time::Instant;
use chinwag::{Code, Status};
use openraft::async_runtime::WatchReceiver;
use openraft::{Instant as _, RaftMetrics};

use super::backup::backup;
use super::erased::AnyTypes;
use super::leader::behind;
use super::non_voters::is_outgoing;
use super::router::Router;
use super::shared::Shared;
use super::wire::Ids;

/// The handle through which the extension `Admin` reaches this node's replica.
pub(super) struct Operator(pub(super) Arc<Router>);

impl Part for Operator {
    fn status(&self) -> Option<PartStatus> {
        let (replica, runtime) = (self.0.local()?, &self.0.peers.runtime);
        let (standing, shared, id) = (replica.answer(), &replica.shared, runtime.id().get());
        let now = runtime.now().mono;
        let mut status = PartStatus::default();
        status.needs_leader = true;
        status.voters = standing.voters;
        // A replica that has lost its file is of no use until it has copied the log again.
        let lacks_log = standing.progress.is_none_or(|it| it.last < it.floor);
        if lacks_log || shared.is_outside() || shared.is_disk_hung(now) {
            status.missing.insert(id);
        }
        let Some(member) = replica.member.get() else { return Some(status) };
        let metrics = member.raft.metrics().borrow_watched().clone();
        if let Some(voters_entry) = metrics.membership_config.log_id() {
            let term = standing.progress.and_then(|it| it.last).map_or(0, |it| it.leader.term);
            status.version = (term, voters_entry.index + 1);
            if !standing.leads && is_outgoing(id, &status.voters) {
                // The change has probably ended. If not, a remaining voter's report takes priority.
                status.voters.remove(0);
                status.version.1 -= 1;
            }
        } else {
            status.voters = replica.standing(|it| it.voters.clone());
        }
        if standing.leads {
            status.leader = Some(id);
            status.missing = missing_voters(&metrics, shared, now);
            status.lag = behind(&metrics).into_values().max();
        } else if !shared.is_outside() {
            let is_heard = shared.hears_leader(now);
            status.leader = metrics.current_leader.filter(|leader| is_heard && *leader != id);
            if standing.differs {
                status.warnings.push(("the state differs from the leader's on".into(), vec![id]));
            }
        }
        Some(status)
    }

    fn set_voters(&self, voters: Ids, timeout: Duration) -> Command<'_, ()> {
        self.0.set_voters(voters, timeout)
    }

    fn backup(&self) -> Command<'_, Backup> {
        Box::pin(async {
            let backup = backup(&self.0, None).await;
            backup.map_err(|why| Status::new(Code::AppError, why.to_string()))
        })
    }
}

/// Returns the voters on which `leader` cannot count: those that are silent or stalled, which can
/// include itself.
pub(super) fn missing_voters(leader: &RaftMetrics<AnyTypes>, shared: &Shared, now: Instant) -> Ids {
    let mut missing = silent_voters(leader, shared.silence_max);
    let stalled = shared.stalls.followers(leader, now);
    missing.extend(leader.membership_config.voter_ids().filter(|id| stalled.contains(id)));
    missing.extend(shared.is_disk_hung(now).then_some(leader.id));
    missing
}

/// Returns the voters that have not answered `leader` within `silence_max`.
pub(super) fn silent_voters(leader: &RaftMetrics<AnyTypes>, silence_max: Duration) -> Ids {
    let silence = |id: &u64| Some(leader.heartbeat.as_ref()?.get(id)?.as_ref()?.elapsed());
    let others = leader.membership_config.voter_ids().filter(|id| *id != leader.id);
    others.filter(|id| silence(id).is_none_or(|it| it >= silence_max)).collect()
}
