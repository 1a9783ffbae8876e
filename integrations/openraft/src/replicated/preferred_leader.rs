//! Spreads the leaders of shards over their voters: a leader hands over to the shard's preferred
//! voter once that has been ready for a while.

use std::convert::Infallible;
use std::future::pending;
use std::sync::Arc;
use std::time::Duration;

use chinwag::protocol::time::Instant;
use openraft::async_runtime::WatchReceiver;

use super::leader::Leader;
use super::peers::Peers;
use super::service::{RaftMember, Replica};
use crate::handover::{ASK_TIMEOUT, transfer_or_resume};
use crate::runtime::grid;
use crate::shards::preferred;

const CHECK_EVERY: Duration = Duration::from_secs(1);
/// The bounds of the time for which the preferred voter must be ready.
const WAIT_MIN: Duration = Duration::from_secs(10);
const WAIT_MAX: Duration = Duration::from_secs(640);
/// The time for which the preferred voter must keep the leadership. Otherwise its wait doubles,
/// because each death of a leader fails the writes that are under way.
const PROBATION: Duration = Duration::from_secs(300);
/// The time after the founding in which a preferred voter that has not led yet need not wait. It
/// may start late, or lose the first election because its node is founding many shards.
const FOUNDING_TIME: Duration = Duration::from_secs(60);

/// Whenever this replica leads a shard, hands over to the preferred voter if that is due.
pub(super) async fn yield_to_preferred(replica: &Replica, member: &Arc<RaftMember>) -> Infallible {
    if member.shard.is_none() {
        return pending().await;
    }
    let runtime = member.node.runtime();
    let preferred_voter = || preferred(replica.voters().into_iter(), member.shard).first().copied();
    let mut voter = preferred_voter();
    let has_founded = replica.standing(|it| !it.founded_with.is_empty());
    let mut record = Record::new(has_founded.then(|| runtime.now().mono));
    loop {
        grid::sleep(&runtime, CHECK_EVERY).await;
        if voter != preferred_voter() {
            voter = preferred_voter();
            record = Record::new(None);
        }
        let Some(id) = voter else { continue };
        let leader = member.raft.server_metrics().borrow_watched().current_leader;
        if leader == voter {
            record.handle_leading(runtime.now().mono);
            continue;
        } else if leader.is_some() {
            record.handle_following(runtime.now().mono);
        }
        let run = ready_run(replica, member, id).await;
        record.handle_readiness(runtime.now().mono, run);
        if record.is_due(runtime.now().mono)
            && let Ok(_no_change_of_voters) = replica.change.try_lock()
            && voter == preferred_voter()
            && member.may_stand()
        {
            // A transfer that fails then counts as a leadership that was lost at once.
            record.handle_leading(runtime.now().mono);
            let _has_stopped = transfer_or_resume(member, id).await;
        }
    }
}

/// Returns the run of the voter `id`, if this replica leads and that voter is ready to take over.
async fn ready_run(replica: &Replica, member: &Arc<RaftMember>, id: u64) -> Option<u64> {
    let leader = Leader::of(member)?;
    let run = Peers::of(member).probe(id, ASK_TIMEOUT).await.ok()?.run;
    leader.is_ready(id, replica.shared.committed().map(Into::into)).await.then_some(run)
}

/// One replica's observations of the preferred voter. Followers keep them too, because any of them
/// may lead next.
struct Record {
    role: Role,
    wait: Duration,
    /// The time at which this replica founded the shard, until the voter has led.
    founded_at: Option<Instant>,
    /// The run of the voter, and the time since which each check has found that run ready.
    ready: Option<(u64, Instant)>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Role {
    /// This replica has seen no other voter lead.
    First,
    Follower,
    /// The voter took over from another leader at this time.
    LeaderSince(Instant),
}

impl Record {
    const fn new(founded_at: Option<Instant>) -> Self {
        Self { role: Role::First, wait: WAIT_MIN, founded_at, ready: None }
    }

    fn handle_leading(&mut self, now: Instant) {
        if self.role == Role::Follower {
            self.role = Role::LeaderSince(now);
        }
        self.founded_at = None;
        self.ready = None;
    }

    fn handle_following(&mut self, now: Instant) {
        if let Role::LeaderSince(since) = self.role {
            let was_brief = now.since(since) < PROBATION;
            self.wait = if was_brief { WAIT_MAX.min(2 * self.wait) } else { WAIT_MIN };
        }
        self.role = Role::Follower;
    }

    /// Records the result of a check. `run` is `None` if the voter is not ready.
    fn handle_readiness(&mut self, now: Instant, run: Option<u64>) {
        if self.ready.map(|(known, _)| known) != run {
            self.ready = run.map(|run| (run, now));
        }
    }

    fn is_due(&self, now: Instant) -> bool {
        let is_founding = self.founded_at.is_some_and(|at| now.since(at) < FOUNDING_TIME);
        self.ready.is_some_and(|(_, since)| is_founding || now.since(since) >= self.wait)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(seconds: u64) -> Instant {
        Instant::default() + Duration::from_secs(seconds)
    }

    #[test]
    fn the_wait_has_a_bound_and_a_long_leadership_resets_it() {
        let mut record = Record::new(None);
        for wait in [10, 20, 40, 80, 160, 320, 640, 640] {
            record.handle_leading(at(0));
            record.handle_following(at(299));
            assert_eq!(record.wait.as_secs(), wait);
        }
        record.handle_leading(at(300));
        record.handle_following(at(600));
        assert_eq!(record.wait, WAIT_MIN);
    }

    #[test]
    fn a_restart_or_a_failed_check_begins_the_wait_anew() {
        for (between, last, is_due) in [(Some(1), 1, true), (None, 1, false), (Some(2), 2, false)] {
            let mut record = Record::new(None);
            record.handle_readiness(at(0), Some(1));
            record.handle_readiness(at(5), between);
            record.handle_readiness(at(10), Some(last));
            assert_eq!(record.is_due(at(10)), is_due);
        }
    }
}
