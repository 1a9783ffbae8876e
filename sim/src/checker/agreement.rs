//! Whether the nodes agree on who is there, as seen from outside at either level.

use chinwag::Node;
use chinwag_core::id::NodeId;
use chinwag_core::membership::{Member, Membership};

use super::oracles::Oracles;
use super::views::{id, rank};

/// What one host believes: a bare machine, or a node of the driver.
pub(crate) trait HostView {
    /// Returns what it says of itself.
    fn own(&self) -> Member;
    /// Returns what it says of another, if that is in its view.
    fn member(&self, id: NodeId) -> Option<Member>;
    /// Returns the number of others in its view.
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
    /// Why the views of the `well` are not the truth, if they are not: each believes every other
    /// one alive, in its present life, and nobody else to be there.
    pub(crate) fn unconverged(&self, now: u64, well: &[(u32, &impl HostView)]) -> Option<String> {
        if let Some((node, view)) = well.iter().find(|(_, view)| view.others() + 1 != well.len()) {
            let (sees, others) = (view.others(), well.len() - 1);
            return Some(format!("node {node} sees {sees} of {others} others"));
        }
        for &(subject, of) in well {
            let truth = of.own();
            if !truth.state.is_live() {
                // Others agree that it is dead, but it is there.
                return Some(format!("node {subject} is in quarantine"));
            }
            for &(observer, view) in well.iter().filter(|(observer, _)| *observer != subject) {
                let Some(mut seen) = view.member(id(subject)) else {
                    return Some(format!("node {observer} does not see node {subject}"));
                };
                self.mutation.shows(observer, now, &mut seen);
                let is_same = seen.metadata == truth.metadata && seen.addr == truth.addr;
                if !is_same || rank(&seen) != rank(&truth) {
                    return Some(format!("node {observer} holds {seen:?}, which is {truth:?}"));
                }
                // Its user may have nothing else than its events.
                if self.are_on && self.views.of(observer, subject) != Some(rank(&truth)) {
                    return Some(format!("node {observer} has not reported {truth:?}"));
                }
            }
        }
        None
    }
}
