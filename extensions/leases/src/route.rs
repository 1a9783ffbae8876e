//! [`Router`]: chooses the node that gets a call to a slot.
//!
//! A call goes to the node that should hold the slot by the member list. The slot may not have
//! moved there yet. So the next attempt follows that node's *hint*, which names the likely holder.

use std::collections::{BTreeMap, BTreeSet};
use std::pin::Pin;

use chinwag::cluster::State;
use chinwag::protocol::time::Instant;
use chinwag::select::Picks;
use chinwag::{Client, NodeId, NodeRuntime, Service, Status};

use crate::guest::GuestSlots;
use crate::machine::Term;
use crate::moves::Moves;
use crate::service::{AskHints, Voting};
use crate::slots::Slots;

/// A caller's knowledge of the slots of one name.
#[derive(Clone, Debug)]
pub(crate) enum Router {
    Node(Slots),
    Guest(GuestSlots),
}

/// The node that gets one attempt of a call.
#[derive(Clone, Copy)]
pub(crate) struct Target {
    pub(crate) peer: NodeId,
    /// Whether the next attempt follows this node's hint. No two hints are followed in a row, so
    /// that nodes with outdated member lists cannot redirect a call in a circle.
    pub(crate) may_redirect: bool,
}

/// The likely holders of some slots.
type Hints = BTreeMap<u32, NodeId>;

impl Router {
    /// Returns the target of the next attempt, or `None` if no node competes for `slot`.
    pub(crate) fn target(&self, slot: u32, hint: Option<NodeId>) -> Option<Target> {
        let hinted = self.usable(hint);
        let peer = self.own(slot).or(hinted).or_else(|| self.owners(slot, 1).pop())?;
        Some(Target { peer, may_redirect: hinted.is_none() })
    }

    /// Returns the nodes to ask whether they hold `slot`, which a node with `hint` does not. The
    /// second owner is among them, because the member list may not show yet that the first is lost.
    pub(crate) fn likely_holders(&self, slot: u32, hint: Option<NodeId>) -> Vec<NodeId> {
        let named = self.own(slot).into_iter().chain(self.usable(hint));
        named.chain(self.owners(slot, 2)).collect()
    }

    /// Returns `hint`, unless it is in doubt. The voters name a holder whose host is lost until its
    /// grants have expired.
    fn usable(&self, hint: Option<NodeId>) -> Option<NodeId> {
        hint.filter(|id| self.state_of(*id) == Some(State::Alive))
    }

    /// Returns the hints of `refuser`, whose handler has refused `slots` without giving any.
    #[inline(never)]
    pub(crate) fn hints(
        &self,
        refuser: NodeId,
        slots: BTreeSet<u32>,
        deadline: Instant,
    ) -> Pin<Box<dyn Future<Output = Hints> + Send + '_>> {
        Box::pin(async move {
            let hints = match self.ask_hints(refuser, &slots, deadline).await {
                Ok(hints) => hints,
                // The node may be overloaded or gone by now.
                Err(_) => slots.iter().map(|slot| self.guess(*slot, refuser)).collect(),
            };
            slots.into_iter().zip(hints).filter_map(|(slot, hint)| Some((slot, hint?))).collect()
        })
    }

    async fn ask_hints(
        &self,
        refuser: NodeId,
        slots: &BTreeSet<u32>,
        deadline: Instant,
    ) -> Result<Vec<Option<NodeId>>, Status> {
        let client = self.client::<Voting>(refuser)?.timeout(self.term().window()).until(deadline);
        let slots = slots.iter().copied().collect();
        let ask = AskHints { name: self.name().to_owned(), count: self.count(), slots };
        Ok(client.call(&ask).await?.into_owned()?)
    }

    /// Returns the node that would hold `slot` if `refuser` did not compete.
    fn guess(&self, slot: u32, refuser: NodeId) -> Option<NodeId> {
        self.owners(slot, 2).into_iter().find(|id| *id != refuser)
    }

    /// Returns the caller's id, if it holds `slot` itself.
    fn own(&self, slot: u32) -> Option<NodeId> {
        match self {
            Self::Node(slots) => slots.set().held(slot).map(|_| self.runtime().id()),
            Self::Guest(_) => None,
        }
    }

    fn owners(&self, slot: u32, count: usize) -> Picks {
        match self {
            Self::Node(slots) => slots.set().owners(&slots.set().state(), slot, count),
            Self::Guest(slots) => slots.owners(slot, count),
        }
    }

    fn state_of(&self, id: NodeId) -> Option<State> {
        match self {
            Self::Node(slots) => slots.set().shared.member(id).map(|member| member.state),
            Self::Guest(slots) => slots.state_of(id),
        }
    }

    /// Returns a client for `peer`, or an error if the caller has ended.
    pub(crate) fn client<S: Service>(&self, peer: NodeId) -> Result<Client<S>, Status> {
        match self {
            Self::Node(slots) => slots.set().shared.client(peer),
            Self::Guest(slots) => slots.client_of(peer),
        }
    }

    /// Returns whether the caller is a node that leaves.
    pub(crate) fn is_leaving(&self) -> bool {
        matches!(self, Self::Node(slots) if slots.set().shared.is_leaving())
    }

    pub(crate) fn moves(&self) -> &Moves {
        match self {
            Self::Node(slots) => &slots.set().moves,
            Self::Guest(slots) => &slots.observer.moves,
        }
    }

    pub(crate) fn runtime(&self) -> &NodeRuntime {
        match self {
            Self::Node(slots) => &slots.set().shared.runtime,
            Self::Guest(slots) => &slots.observer.runtime,
        }
    }

    pub(crate) fn term(&self) -> Term {
        match self {
            Self::Node(slots) => slots.set().shared.term,
            Self::Guest(slots) => slots.observer.term,
        }
    }

    pub(crate) fn name(&self) -> &str {
        match self {
            Self::Node(slots) => &slots.set().name,
            Self::Guest(slots) => &slots.observer.name,
        }
    }

    pub(crate) fn count(&self) -> u32 {
        match self {
            Self::Node(slots) => slots.count(),
            Self::Guest(slots) => slots.count(),
        }
    }
}
