//! The check that all healthy nodes have the same, correct member list. Both levels of the
//! simulator use it.

use chinwag::Node;
use chinwag_core::id::NodeId;
use chinwag_core::membership::{Member, Membership, Snapshot};

use super::oracles::Oracles;
use super::views::rank;
use crate::base::host::HostId;
use crate::base::time::SimTime;

/// Read access to one node's member list, for a bare state machine, a snapshot or a `Node`.
pub trait HostView {
    /// Returns the member record that the node has of itself.
    fn own(&self) -> Member;
    /// Returns the node's record of the member `id`, or `None` if it has no such live member.
    fn member(&self, id: NodeId) -> Option<Member>;
    /// Returns the number of other live members in the node's view.
    fn others(&self) -> usize;
}

impl HostView for Membership {
    fn own(&self) -> Member {
        self.local()
    }

    fn member(&self, id: NodeId) -> Option<Member> {
        self.get(id).filter(|member| member.state.is_live())
    }

    fn others(&self) -> usize {
        self.live_count()
    }
}

impl HostView for Snapshot {
    fn own(&self) -> Member {
        self.local().clone()
    }

    fn member(&self, id: NodeId) -> Option<Member> {
        self.get(id).cloned()
    }

    fn others(&self) -> usize {
        self.members().len()
    }
}

impl HostView for Node {
    fn own(&self) -> Member {
        self.members().local().clone()
    }

    fn member(&self, id: NodeId) -> Option<Member> {
        self.members().get(id).cloned()
    }

    fn others(&self) -> usize {
        self.members().members().len()
    }
}

impl Oracles {
    /// Returns why the views of the healthy nodes `well` are wrong, or `None` if they are correct.
    /// A correct view holds exactly the other healthy nodes, each with its own current record.
    pub fn unconverged(
        &self,
        now: SimTime,
        well: &[(HostId, &(impl HostView + ?Sized))],
    ) -> Option<String> {
        if let Some((node, view)) = well.iter().find(|(_, view)| view.others() + 1 != well.len()) {
            let sees = view.others();
            let others = well.len() - 1;
            return Some(format!("host {node} sees {sees} of {others} others"));
        }

        for &(subject, of) in well {
            let truth = of.own();
            if !truth.state.is_live() {
                // The node is running, so views that agree that it is dead have not converged.
                return Some(format!("host {subject} is in quarantine"));
            }

            for &(observer, view) in well.iter().filter(|(observer, _)| *observer != subject) {
                let Some(mut seen) = view.member(truth.id) else {
                    return Some(format!("host {observer} does not see host {subject}"));
                };
                self.tamper.alter_member(observer, now, &mut seen);
                let is_same = seen.metadata == truth.metadata && seen.addr == truth.addr;
                if !is_same || rank(&seen) != rank(&truth) {
                    return Some(format!("host {observer} holds {seen:?}, which is {truth:?}"));
                }

                // The events must be up to date too, because a user may rely on events alone.
                if self.are_on && !self.has_reported(observer, subject, &truth) {
                    return Some(format!("host {observer} has not reported {truth:?}"));
                }
            }
        }
        None
    }

    /// Returns whether the last event of `observer` about `subject` has the rank of `truth`.
    fn has_reported(&self, observer: HostId, subject: HostId, truth: &Member) -> bool {
        let reported = self.views.of(observer, self.views.subject_on(subject));
        reported == Some(rank(truth))
    }
}
