//! [`Voting`]: the RPC service through which nodes request leases from voters, and hand over slots.

use std::any::type_name;
use std::sync::Arc;

use chinwag::messages::{Described, Received};
use chinwag::protocol::time::nanos;
use chinwag::{Bytes, Code, Context, NodeId, Status, View, body, message, service};

use crate::error::InheritError;
use crate::limits::SLOTS_MAX;
use crate::machine::{Answer, LeaseId, Request, VoterList};
use crate::readiness::NO_MAJORITY;
use crate::set::Set;
use crate::shared::{Shared, lock};

/// A holder's request to one voter about the slots of one name. With an empty name, it only asks
/// for the voter's state.
#[message(name = "ballot", reply = Answer)]
pub(crate) struct Ballot {
    /// The sender's term, which must be equal to the voter's.
    term_nanos: u64,
    name: String,
    count: u32,
    request: Request,
}

/// A request that the receiver take over the slot of the sender's lease `lease_id`.
#[message(name = "transfer", reply = Outcome)]
pub(crate) struct Transfer {
    pub(crate) name: String,
    pub(crate) count: u32,
    #[layout(rename = "ticket")]
    pub(crate) lease_id: LeaseId,
    pub(crate) inheritance: Inheritance,
}

/// The values that a lease gets from the lease before it.
#[message]
#[derive(Clone)]
pub(crate) struct Inheritance {
    /// The value of `Lease::predecessor`.
    pub(crate) predecessor: Option<u64>,
    #[layout(rename = "cargo")]
    pub(crate) handed: HandedState,
}

impl Inheritance {
    /// The inheritance of a lease on a vacant slot.
    pub(crate) const NONE: Self = Self { predecessor: None, handed: HandedState::Nothing };
}

/// The state, if any, that is handed over with a slot.
#[message]
#[derive(Clone)]
pub(crate) enum HandedState {
    Nothing,
    /// No state is attached, but the previous holder's application was told the next holder, and
    /// may have sent state there separately.
    Pushed,
    State {
        fingerprint: u64,
        bytes: Bytes,
    },
}

impl HandedState {
    /// Returns the state as a `B`, or `None` if there is no state.
    pub(crate) fn decode<B: Described>(&self) -> Result<Option<Received<B>>, InheritError> {
        let Self::State { fingerprint, bytes } = self else { return Ok(None) };
        if *fingerprint != body::fingerprint::<B>() {
            return Err(InheritError::Layout(type_name::<B>()));
        }
        Ok(Some(body::decode::<B>(bytes.clone())?))
    }
}

/// The reply to a [`Transfer`].
#[message]
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Outcome {
    /// The receiver has inherited the lease.
    Taken,
    /// The receiver does not compete for the slot.
    Declined,
    /// A later lease has begun, so no node can inherit this one.
    Superseded,
}

/// The question whether the receiver can take over slots of a name.
#[message(name = "candidacy", reply = Candidacy)]
pub(crate) struct AskCandidacy {
    pub(crate) name: String,
    pub(crate) count: u32,
}

/// Whether a node can take over slots of a name.
#[message]
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Candidacy {
    /// The node does not compete for them.
    Absent,
    /// The node competes, but at present it reaches no quorum, or its store is unready.
    CutOff,
    /// The node has reached quorums for less than a term.
    New,
    /// The node has reached quorums for a term or longer.
    Stable,
}

/// The question which other nodes may hold some slots. Guests ask it too. The reply has an entry
/// for each slot, which is `None` if the receiver holds the slot itself or knows no such node.
#[message(name = "hints", reply = Vec<Option<NodeId>>)]
pub(crate) struct AskHints {
    pub(crate) name: String,
    pub(crate) count: u32,
    pub(crate) slots: Vec<u32>,
}

/// The question under which leases the receiver holds some slots. Guests ask it too. The reply has
/// an entry for each slot.
#[message(name = "holdings", reply = Vec<Holding>)]
pub(crate) struct AskHoldings {
    pub(crate) name: String,
    pub(crate) count: u32,
    pub(crate) slots: Vec<u32>,
}

/// Whether a node holds a slot.
#[message]
#[derive(Clone, Copy)]
pub(crate) enum Holding {
    /// It holds the slot under this token.
    Held(u64),
    /// It does not hold the slot, and may name a node that could.
    NotHeld(Option<NodeId>),
}

/// The request for the receiver's [`Settings`].
#[message(name = "settings", reply = Settings)]
pub(crate) struct AskSettings;

/// The settings by which a node wins leases.
#[message]
pub(crate) struct Settings {
    pub(crate) term_nanos: u64,
    /// The lists of voters that are in force for the node. The first is its own.
    pub(crate) lists: Vec<VoterList>,
    /// Whether the node has reached quorums for a term or longer.
    pub(crate) is_stable: bool,
}

pub(crate) struct Voting(pub(crate) Arc<Shared>);

#[service(name = "chinwag.leases")]
impl Voting {
    async fn ballot(&self, cx: &Context, ballot: View<Ballot>) -> Result<Answer, Status> {
        let from = member(cx)?;
        let Ballot { term_nanos, name, count, request } = ballot.into_owned()?;
        if term_nanos != nanos(self.0.term.0) {
            return Err(self.settings_differ());
        }
        self.decide(from, (&name, count), &request)
    }

    async fn transfer(&self, cx: &Context, transfer: View<Transfer>) -> Result<Outcome, Status> {
        member(cx)?;
        let Transfer { name, count, lease_id, inheritance } = transfer.into_owned()?;
        match self.set(&name).filter(|set| set.count == count) {
            Some(set) => set.inherit(lease_id, inheritance).await,
            None => Ok(Outcome::Declined),
        }
    }

    async fn candidacy(&self, ask: View<AskCandidacy>) -> Candidacy {
        let set = self.set(&ask.name).filter(|set| set.count == ask.count);
        set.map_or(Candidacy::Absent, |set| set.candidacy())
    }

    #[method(guests)]
    async fn hints(&self, ask: View<AskHints>) -> Result<Vec<Option<NodeId>>, Status> {
        let Some(set) = self.set(&ask.name).filter(|set| set.count == ask.count) else {
            return Err(Status::new(Code::AppError, "this node does not use these slots"));
        };

        let hint = |slot| if set.held(slot).is_some() { None } else { set.hint(slot) };
        let slots = ask.slots.iter().take(set.count as usize);
        Ok(slots.map(|slot| hint(slot.to_native())).collect())
    }

    #[method(guests)]
    async fn holdings(&self, ask: View<AskHoldings>) -> Vec<Holding> {
        let Some(set) = self.set(&ask.name).filter(|set| set.count == ask.count) else {
            return vec![Holding::NotHeld(None); ask.slots.len().min(SLOTS_MAX as usize)];
        };

        let holding = |slot| match set.held(slot) {
            Some(lease_id) => Holding::Held(lease_id.token),
            None => Holding::NotHeld(set.hint(slot)),
        };
        let slots = ask.slots.iter().take(set.count as usize);
        slots.map(|slot| holding(slot.to_native())).collect()
    }

    async fn settings(&self, _ask: View<AskSettings>) -> Settings {
        self.0.settings_in_force()
    }
}

impl Voting {
    fn set(&self, name: &str) -> Option<Arc<Set>> {
        lock(&self.0.sets).get(name).cloned()
    }

    fn decide(
        &self,
        from: NodeId,
        slots: (&str, u32),
        request: &Request,
    ) -> Result<Answer, Status> {
        let mut voter = lock(&self.0.voter);
        let Some(voter) = voter.as_mut() else {
            let message = format!("it {NO_MAJORITY}, {:?}", self.0.voters);
            return Err(Status::new(Code::Unavailable, message));
        };

        let now = self.0.runtime.now();
        let quorum = lock(&self.0.quorum);
        let answer = voter.handle_request(now, &quorum, from, slots, request);
        answer.map_err(|error| Status::new(Code::AppError, error.to_string()))
    }

    fn settings_differ(&self) -> Status {
        let Shared { runtime, voters, term, .. } = &*self.0;
        let has =
            format!("node {} has the voters {voters:?} and the term {:?}", runtime.id(), term.0);
        Status::new(Code::AppError, format!("lease settings differ: {has}"))
    }
}

/// Returns the id of the caller, which must not be a guest.
fn member(cx: &Context) -> Result<NodeId, Status> {
    if cx.caller().is_guest {
        return Err(Status::new(Code::AppError, "a guest cannot hold leases"));
    }
    Ok(cx.caller().id)
}

/// Sends `request` about the lease `name` with `count` slots to `voter`, and returns its answer.
/// The call times out after three windows (3/8 of the term): with a longer round trip, a lease
/// would be ending anyway.
pub(crate) async fn vote(
    shared: &Shared,
    voter: NodeId,
    (name, count): (&str, u32),
    request: Request,
) -> Result<Answer, Status> {
    let client = shared.urgent(voter, 3)?;
    let ballot = Ballot { term_nanos: nanos(shared.term.0), name: name.to_owned(), count, request };
    Ok(client.call(&ballot).await?.into_owned()?)
}

#[cfg(test)]
mod tests {
    #[test]
    fn the_messages_do_not_change() -> Result<(), chinwag::error::LayoutsError> {
        chinwag::messages::check_layouts::<super::Voting>("src/service.layouts")
    }
}
