//! The RPC service through which tools inspect a voter. The command `chinwag leases` uses it.

use std::fmt;
use std::sync::Arc;

use chinwag::{NodeId, View, message, service};

use crate::machine::{Voter, VoterState};
use crate::readiness::{NO_MAJORITY, describe};
use crate::shared::{Shared, lock};

/// The request for a node's [`Report`]. Any caller may send it, including one that is not a member.
#[message(name = "describe", reply = Report)]
#[derive(Clone, Copy, Debug)]
pub struct Describe;

/// The reply to [`Describe`]: a node's list of voters, and the state of its own voter.
#[message]
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Report {
    /// The voters that the node's settings name.
    pub voters: Vec<NodeId>,
    /// The reason why the node grants no new leases, or `None` if it does.
    pub problem: Option<String>,
    /// Each lease name that the node has voted on, with its number of slots.
    pub names: Vec<(String, u32)>,
}

/// The request for a voter's unexpired grants of this lease name, in the order of the slots. Any
/// caller may send it.
#[message(name = "grants", reply = Vec<Grant>)]
#[derive(Clone, Debug)]
pub struct ListGrants(pub String);

/// One voter's grant of a slot. A lease needs the same grant from a majority of the voters.
#[message]
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Grant {
    /// The number of the slot.
    pub slot: u32,
    /// The node that has the grant.
    pub holder: NodeId,
    /// The fencing token.
    pub token: u64,
}

/// The RPC service that every node with leases offers to tools. Create a client with
/// `guest.client::<Operator>(id)`.
pub struct Operator(pub(crate) Arc<Shared>);

#[service(name = "chinwag.leases.operator")]
impl Operator {
    async fn describe(&self, _request: View<Describe>) -> Report {
        let voter = lock(&self.0.voter);
        let state = voter.as_ref().map(|voter| voter.state(self.0.runtime.now()));
        let problem = match state {
            None => Some(NO_MAJORITY),
            Some(VoterState::Ready) => None,
            Some(state) => Some(describe(state)),
        };

        let names = voter.iter().flat_map(Voter::names);
        Report {
            voters: self.0.voters.0.clone(),
            problem: problem.map(str::to_owned),
            names: names.map(|(name, count)| (name.to_owned(), count)).collect(),
        }
    }

    async fn grants(&self, name: View<ListGrants>) -> Vec<Grant> {
        let voter = lock(&self.0.voter);
        let now = self.0.runtime.now().mono;
        let grants = voter.iter().flat_map(|voter| voter.grants(now, &name.0));
        grants
            .map(|(lease_id, holder)| Grant { slot: lease_id.slot, holder, token: lease_id.token })
            .collect()
    }
}

impl fmt::Debug for Operator {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Operator").finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn the_messages_do_not_change() -> Result<(), chinwag::error::LayoutsError> {
        chinwag::messages::check_layouts::<super::Operator>("src/operator.layouts")
    }
}
