//! Notices that a leaving replica is *abandoned*: most voters of its group have left.
//!
//! No request can succeed then, and the node's leave would wait for each until its deadline. So the
//! replica and its handle fail them. Only a leave counts, because a silent voter may still answer.
//!
//! A node that has announced its leave takes no more calls, so it is one of those that have left.
//! It learns of later leaves only from a member that stays. If all members leave, it must ask the
//! voters itself.

use std::future::pending;
use std::time::Duration;

use chinwag::Code;
use chinwag::cluster::{Snapshot, State};
use futures_util::future::join_all;
use tokio::sync::watch;

use super::service::{RaftMember, Replica};
use crate::handover::ASK_TIMEOUT;
use crate::replicated::peers::Peers;
use crate::replicated::wire::Ids;

/// The interval at which a leaving replica checks its voters, if no event comes sooner.
const CHECK_EVERY: Duration = Duration::from_millis(200);

/// Whether a replica is abandoned. That ends when enough voters return. Clones share the value.
#[derive(Clone, Default)]
pub(crate) struct Abandoned(watch::Sender<bool>);

impl Abandoned {
    pub(crate) fn is_set(&self) -> bool {
        *self.0.borrow()
    }

    /// Waits until the replica is abandoned.
    pub(crate) async fn wait(&self) {
        let _has_a_sender = self.0.subscribe().wait_for(|is_set| *is_set).await.is_ok();
    }
}

/// Keeps the replica's [`Abandoned`] up to date.
pub(super) async fn watch(replica: &Replica, member: &RaftMember) -> ! {
    follow_members(replica, member).await;
    pending().await
}

/// Returns when the node has ended.
async fn follow_members(replica: &Replica, member: &RaftMember) -> Option<!> {
    let leaving = member.node.upgrade()?.leaving();
    leaving.await;

    let peers = Peers::of(member);
    let mut events = member.node.upgrade()?.watch();
    // A leave without work ends before the first pause does, and so makes no calls.
    let mut has_paused = false;
    loop {
        let view = member.node.upgrade()?.members();
        let is_abandoned = match remaining_voters(replica, &view) {
            Remaining::Unknown => false,
            Remaining::Minority => true,
            Remaining::Majority(voters) => {
                let is_announced = view.local().state == State::Left;
                is_announced && has_paused && all_refuse(&peers, &voters).await
            }
        };
        replica.shared.abandoned.0.send_replace(is_abandoned);

        match peers.runtime.timeout(CHECK_EVERY, events.next()).await {
            Ok(event) => drop(event?),
            Err(_) => has_paused = true,
        }
    }
}

/// The voters that have not left, according to a leaving node's view.
enum Remaining {
    /// The question does not arise, or this replica's log cannot answer it.
    Unknown,
    Minority,
    Majority(Ids),
}

fn remaining_voters(replica: &Replica, view: &Snapshot) -> Remaining {
    let id = view.local().id.get();
    let Some(mut voters) = replica.answer().voters.pop() else { return Remaining::Unknown };

    // The log of a removed replica ends with voters that may have been replaced.
    let gets_log = voters.contains(&id) || replica.shared.is_learner;
    // The only voter needs no calls to commit.
    let is_only_voter = voters.iter().eq([&id]);
    if !gets_log || replica.shared.is_outside() || is_only_voter {
        return Remaining::Unknown;
    }

    let count = voters.len();
    voters.retain(|&voter| !has_left(view, voter));
    if voters.len() > count / 2 { Remaining::Majority(voters) } else { Remaining::Minority }
}

/// Returns whether the node `id`, which may be this one, has announced its leave and is not back.
fn has_left(view: &Snapshot, id: u64) -> bool {
    if id == view.local().id.get() {
        return view.local().state == State::Left;
    }

    let mut gone = view.gone().iter().map(|gone| &gone.member);
    let is_back = view.get(id.into()).is_some();
    !is_back && gone.any(|member| member.id.get() == id && member.state == State::Left)
}

/// Returns whether each of the `voters` refuses calls, as a node does from its announcement on.
async fn all_refuse(peers: &Peers, voters: &Ids) -> bool {
    let answers = join_all(voters.iter().map(|&id| peers.probe(id, ASK_TIMEOUT))).await;
    answers.iter().all(|answer| {
        answer
            .as_ref()
            .is_err_and(|status| status.code == Code::Unavailable && !status.may_have_run())
    })
}
