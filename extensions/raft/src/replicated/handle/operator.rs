//! [`Operator`]: a replica's side of the commands `chinwag status`, `init` and `raft`.

use std::sync::Arc;
use std::time::Duration;

use chinwag::extension::{Backup, Command, Existence, Part, PartStatus};
use chinwag::{Code, Status};
use openraft::async_runtime::WatchReceiver;

use super::router::Router;
use crate::replicated::history::{backup, has_history};
use crate::replicated::leadership::observe;
use crate::replicated::wire::{Ids, is_outgoing};

/// The handle through which the extension `Admin` reaches this node's replica.
pub(crate) struct Operator(pub(crate) Arc<Router>);

impl Part for Operator {
    fn status(&self) -> Option<PartStatus> {
        let replica = self.0.local()?;
        let answer = replica.answer();
        let shared = &replica.shared;
        let id = self.0.peers.runtime.id().get();
        let now = self.0.peers.runtime.now().mono;

        let mut status = PartStatus::default();
        status.needs_leader = true;
        status.voters = answer.voters;

        // A replica that has lost its file is of no use until it has copied the log again.
        let lacks_log = answer.progress.is_none_or(|progress| progress.last < progress.watermark);
        if lacks_log || shared.is_outside() || shared.is_disk_hung(now) {
            status.missing.insert(id);
        }

        if shared.snapshots.is_failing() {
            status.warnings.push(("the snapshot does not encode on".into(), vec![id]));
        }

        let Some(member) = replica.member.get() else { return Some(status) };
        let metrics = member.raft.metrics().borrow_watched().clone();
        if let Some(voters_entry) = metrics.membership_config.log_id() {
            let last = answer.progress.and_then(|progress| progress.last);
            let term = last.map_or(0, |last| last.leader.term);
            status.version = (term, voters_entry.index + 1);
            if !answer.leads && is_outgoing(id, &status.voters) {
                // The change has probably ended. If not, a remaining voter's report takes priority.
                status.voters.remove(0);
                status.version.1 -= 1;
            }
        } else {
            // The log names no voters yet, so the status has those that the program has named.
            status.voters = replica.with_base_answer(|answer| answer.voters.clone());
        }

        if answer.leads {
            status.leader = Some(id);
            let facts = observe(&replica, member);
            status.missing = shared.leadership().missing_voters(&facts);
            status.lag = facts.entries_behind;
        } else if !shared.is_outside() {
            // openraft goes on naming a leader that has fallen silent.
            let is_heard = shared.leadership().hears_leader(now);
            status.leader = metrics.current_leader.filter(|leader| is_heard && *leader != id);
            if answer.differs {
                status.warnings.push(("the state differs from the leader's on".into(), vec![id]));
            }
        }
        Some(status)
    }

    fn existence(&self) -> Option<Existence> {
        let answer = self.0.local()?.answer();
        if !has_history([&answer].into_iter()) {
            return Some(Existence::Missing);
        }
        Some(if answer.founded_with.is_empty() { Existence::Found } else { Existence::Founded })
    }

    fn set_founding_permitted(&self, is_permitted: bool) {
        if let Some(replica) = self.0.local() {
            replica.shared.permit.set_granted(is_permitted);
        }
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
