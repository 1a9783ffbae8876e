//! Notices that a leaving replica is *abandoned*: most voters of its group have left.
//!
//! No request can succeed then, and the node's leave would wait for each until its deadline. So the
//! replica and its handle fail them. Only a leave counts, because a silent voter may still answer.

use std::convert::Infallible;
use std::future::pending;

use chinwag::cluster::{Snapshot, State};

use super::service::{RaftMember, Replica};

/// Sets [`Shared::abandoned`](super::Shared::abandoned) once the replica is abandoned.
pub(super) async fn watch(replica: &Replica, member: &RaftMember) -> Infallible {
    if until_abandoned(replica, member).await.is_some() {
        let _is_the_first = replica.shared.abandoned.set(());
    }
    pending().await
}

/// Returns `None` if the node ends first.
async fn until_abandoned(replica: &Replica, member: &RaftMember) -> Option<()> {
    let leaving = member.node.upgrade()?.leaving();
    leaving.await;

    let mut events = member.node.upgrade()?.watch();
    while !has_lost_majority(replica, &member.node.upgrade()?.members()) {
        events.next().await?;
    }
    Some(())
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
