//! [`Roles`]: a watch on a member's vote, state and voters.
//!
//! openraft's server metrics also hold the time of the leader's last call. So each append would
//! wake all who watch those.

use openraft::async_runtime::WatchReceiver;
use openraft::async_runtime::watch::{Watch as _, WatchSender};
use openraft::metrics::RaftServerMetrics;
use openraft::type_config::alias::{VoteOf, WatchReceiverOf};
use openraft::vote::RaftVote;

use crate::group::RaftGroup;
use crate::runtime::watch::{Receiver, Sender, Watch};

/// The server metrics without the leader's last call, or `None` until openraft runs.
type Role<C> = Option<RaftServerMetrics<C>>;

/// A watch that changes with the role, and closes when openraft has ended.
#[derive(Clone)]
pub(crate) struct Roles<C: RaftGroup>(Receiver<Role<C>>);

/// The writing end of [`Roles`].
pub(crate) struct RolePublisher<C: RaftGroup>(Sender<Role<C>>);

impl<C: RaftGroup> Roles<C> {
    pub(crate) fn new() -> (RolePublisher<C>, Self) {
        let (sender, receiver) = Watch::channel(None);
        (RolePublisher(sender), Self(receiver))
    }

    /// Waits for the next change. Returns `false` if openraft has ended instead.
    pub(crate) async fn changed(&mut self) -> bool {
        self.0.changed().await.is_ok()
    }

    /// Waits until the member, which was elected with `vote`, no longer leads with it.
    pub(crate) async fn deposed(mut self, vote: &VoteOf<C>) {
        // The role may be from before the election, so another vote alone says nothing.
        let is_deposed = |role: &RaftServerMetrics<C>| {
            let has_stepped_down = role.vote == *vote && !role.state.is_leader();
            has_stepped_down || role.vote.leader_id() > vote.leader_id()
        };

        while !self.0.borrow_and_update().as_ref().is_some_and(is_deposed) {
            if !self.changed().await {
                return;
            }
        }
    }
}

impl<C: RaftGroup> RolePublisher<C> {
    /// Publishes each new role in `metrics`, until openraft ends.
    pub(crate) async fn run(self, mut metrics: WatchReceiverOf<C, RaftServerMetrics<C>>) {
        loop {
            let mut role = metrics.borrow_and_update().clone();
            role.last_leader_contact = None;
            self.0.send_if_different(Some(role));

            if metrics.changed().await.is_err() {
                return;
            }
        }
    }
}
