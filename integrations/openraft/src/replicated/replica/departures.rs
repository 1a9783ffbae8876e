//! Notices that a leaving replica is *abandoned*: most voters of its group have left.
//!
//! No request can succeed then, and the node's leave would wait for each until its deadline. So the
//! replica and its handle fail them. Only a leave counts, because a silent voter may still answer.

use std::future::pending;

use chinwag::cluster::{Snapshot, State};
use tokio::sync::watch;

use super::service::{RaftMember, Replica};

/// Whether a replica is abandoned. That ends when enough voters return. Clones share the value.
#[derive(Clone, Default)]
pub(crate) struct Abandoned(watch::Sender<bool>);

impl Abandoned {
    pub(crate) fn is_so(&self) -> bool {
        *self.0.borrow()
    }

    /// Waits until the replica is abandoned.
    pub(crate) async fn wait(&self) {
        let _has_a_sender = self.0.subscribe().wait_for(|is_so| *is_so).await.is_ok();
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

    let mut events = member.node.upgrade()?.watch();
    loop {
        let is_abandoned = has_lost_majority(replica, &member.node.upgrade()?.members());
        replica.shared.abandoned.0.send_replace(is_abandoned);
        events.next().await?;
    }
}

/// Returns whether so many other voters have left that no majority remains. This node still counts,
/// because it answers the leader that it calls, and can commit alone if it is the only voter.
fn has_lost_majority(replica: &Replica, view: &Snapshot) -> bool {
    // The log of a removed replica ends with voters that may have been replaced.
    let Some(voters) = replica.answer().voters.pop() else { return false };
    let gets_log = voters.contains(&view.local().id.get()) || replica.shared.is_learner;
    if !gets_log || replica.shared.is_outside() {
        return false;
    }

    let has_left = |id: u64| {
        let mut gone = view.gone().iter().map(|gone| &gone.member);
        let is_back = view.get(id.into()).is_some() || id == view.local().id.get();
        !is_back && gone.any(|member| member.id.get() == id && member.state == State::Left)
    };
    let remaining = voters.iter().filter(|id| !has_left(**id)).count();
    remaining <= voters.len() / 2
}
