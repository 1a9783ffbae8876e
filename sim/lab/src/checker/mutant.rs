//! Mutants: nodes with a deliberate defect, which show that every oracle can fail. The simulator
//! imitates a defect by altering a node's inputs and outputs.
//!
//! `tests/sim/mutants` runs each defect and names the oracle that catches it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use chinwag_core::clock::Timestamp;
use chinwag_core::id::Epoch;
use chinwag_core::membership::{Cause, Death, Event, Member, State};
use chinwag_sim::__internals::base::host::HostId;
use chinwag_sim::__internals::base::time::SimTime;
use chinwag_sim::__internals::checker::oracles::Oracles;
use chinwag_sim::__internals::checker::tamper::Tamper;
use chinwag_sim::__internals::checker::views::id;

/// A deliberate bug that the simulator gives a node, to test the oracles.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Defect {
    /// The node ignores everything that it receives.
    Deaf,
    /// The node's view shows outdated metadata of other members: the key `dc` is missing.
    ShowsOldDetails,
    /// The node ignores a member for ever once it has declared that member dead.
    NeverForgives,
    /// The node does not advance its clock to the timestamps that it receives.
    IgnoresStamps,
    /// The node sends every payload with the same timestamp.
    RepeatsStamp,
    /// The node's timestamps are ten seconds ahead.
    StampsAhead,
    /// The node reports a member's recovery with the previous incarnation.
    ForgetsIncarnations,
    /// The node reports a suspicion with an incarnation that the member has not reached.
    InventsIncarnations,
    /// The node reports updates with metadata that the member never had.
    AltersDetails,
    /// The node reports a dead member as joined again, in the same incarnation.
    Revives,
    /// The node emits `Joined` instead of `Updated`.
    MistakesUpdates,
    /// The node reports a member as dead as soon as it suspects the member.
    DeclaresDeadAtOnce,
    /// The node reports every suspect as dead, with the cause that its host refuses connections.
    TrustsRefusals,
    /// The node reports a member as superseded when a second live node uses the member's id.
    TrustsTwins,
    /// The node reports a node of another cluster as a member.
    MixesClusters,
    /// The node emits no `Died` events.
    OmitsDeaths,
    /// The node delivers each broadcast twice.
    RepeatsBroadcasts,
    /// The node's own record has the state `Suspect`.
    DoubtsItself,
    /// The node reports an awareness score above the maximum.
    Despairs,
    /// The node raises its incarnation without a reason.
    RaisesItself,
    /// The node appends 1,400 bytes to each datagram.
    TalksTooLong,
    /// The node sends every payload a thousand times.
    Chatters,
    /// The node does nothing when its timer fires.
    Oversleeps,
    /// The node treats an early wake-up as if its deadline had come.
    FiresEarly,
    /// Node level only: the node's hybrid logical clock goes backwards.
    ClockGoesBack,
    /// Node level only: the node's requests contain a future timestamp as their time of creation.
    AsksFromTomorrow,
    /// Node level only: the node's replies contain a future timestamp as their time of creation.
    AnswersFromTomorrow,
    /// Node level only: the node's replies do not match the requests.
    GarblesAnswers,
    /// Node level only: the node's handlers never reply.
    NeverAnswers,
    /// Node level only: one of the node's tasks panics.
    BreaksDown,
    /// Node level only: a task keeps running after the node has shut down.
    LeavesTasks,
    /// Node level only: the node's shutdown never completes.
    StaysUp,
    /// Node level only: the node removes its service when the workload ends, so later calls fail.
    StopsServing,
    /// Node level only: the node's handlers report the wrong epoch.
    ForgetsItsRun,
    /// Node level only: the node breaks its connections when it begins to leave. It delays the
    /// leave until a call to it is open.
    HangsUp,
    /// Node level only: the node adds one service twice.
    OffersTwice,
    /// Node level only: a service disappears before the workload removes it.
    LosesGuests,
}

/// A defect to inject, with the affected node and the start time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Mutant {
    /// The defect to inject.
    pub defect: Defect,
    /// The index of the defective node, or `None` for all nodes.
    pub node: Option<HostId>,
    /// The virtual time from which the defect is active.
    pub since: SimTime,
}

/// The state that applies an injected defect to the inputs and outputs of nodes. Without a
/// `Mutant`, it alters nothing.
#[derive(Debug, Default)]
pub(crate) struct Mutation {
    mutant: Option<Mutant>,
    /// The ids of the senders that a node with the defect `NeverForgives` ignores.
    pub(crate) shunned: BTreeSet<u64>,
    /// The timestamp that a node with the defect `RepeatsStamp` puts on every payload.
    pub(crate) stamp: Option<Vec<u8>>,
    /// The record in the last event about each member, by node id.
    known: BTreeMap<u64, Member>,
    /// Whether the network has cut off the node with the defect `Deaf`.
    is_deafened: bool,
}

impl Mutation {
    pub(crate) fn new(mutant: Option<Mutant>) -> Self {
        Self { mutant, ..Self::default() }
    }

    /// Returns whether `defect` is active on `node` at the time `now`.
    pub(crate) fn has(&self, node: HostId, now: SimTime, defect: Defect) -> bool {
        self.defect(node, now) == Some(defect)
    }

    pub(crate) fn defect(&self, node: HostId, now: SimTime) -> Option<Defect> {
        let Mutant { defect, node: mutant, since } = self.mutant?;
        let is_active = now >= since && mutant.is_none_or(|mutant| mutant == node);
        if is_active { Some(defect) } else { None }
    }
}

impl Tamper for Mutation {
    fn event(&mut self, node: HostId, now: SimTime, event: &Event) -> Option<Vec<Event>> {
        let defect = self.defect(node, now)?;

        if let (Defect::NeverForgives, Event::Died(member)) = (defect, event) {
            self.shunned.insert(member.id.get());
        }
        if let Some(member) = event.member() {
            self.known.insert(member.id.get(), member.clone());
        }

        let events = match (defect, event) {
            (Defect::TrustsTwins, Event::Conflict { id: of, .. }) if *of != id(node) => {
                let member = self.known.get(&of.get())?;
                vec![event.clone(), died(member, Cause::Superseded)]
            }
            (Defect::MixesClusters, Event::ForeignCluster { from, .. }) => {
                let member = self.known.values().find(|member| member.addr.ip() == from.ip())?;
                let epoch = Epoch::new(member.epoch.get() + 1);
                vec![Event::Joined(with(member, |m| {
                    m.state = State::Alive;
                    m.epoch = epoch;
                }))]
            }
            (Defect::ForgetsIncarnations, Event::Recovered(member)) => {
                vec![Event::Recovered(with(member, |m| m.incarnation = before(member)))]
            }
            (Defect::InventsIncarnations, Event::Suspected(member)) => {
                vec![Event::Suspected(with(member, |m| m.incarnation = after(member)))]
            }
            (Defect::AltersDetails, Event::Updated(member)) => {
                vec![Event::Updated(with(member, |m| m.metadata = m.metadata.without("dc")))]
            }
            (Defect::Revives, Event::Died(member)) => {
                vec![event.clone(), Event::Joined(with(member, |m| m.state = State::Alive))]
            }
            (Defect::MistakesUpdates, Event::Updated(member)) => {
                vec![Event::Joined(member.clone())]
            }
            (Defect::OmitsDeaths, Event::Died(_)) => vec![],
            (Defect::DeclaresDeadAtOnce, Event::Suspected(member)) => {
                vec![event.clone(), Event::Died(with(member, |m| m.state = State::Dead))]
            }
            (Defect::TrustsRefusals, Event::Suspected(member)) => {
                vec![event.clone(), died(member, Cause::Refused)]
            }
            (Defect::RepeatsBroadcasts, Event::Broadcast { .. }) => vec![event.clone(); 2],
            _ => return None,
        };
        Some(events)
    }

    fn clock_reading(&self, node: HostId, now: SimTime, last: Timestamp) -> Timestamp {
        if self.has(node, now, Defect::ClockGoesBack) {
            return Timestamp::from_raw(last.get() / 2);
        }
        if self.has(node, now, Defect::StampsAhead) {
            return Timestamp::from_raw(last.get() + (10_000_000 << 12));
        }
        last
    }

    fn alter_member(&self, node: HostId, now: SimTime, member: &mut Member) {
        if self.has(node, now, Defect::ShowsOldDetails) {
            member.metadata = member.metadata.without("dc");
        }
    }

    fn alter_own(&self, node: HostId, now: SimTime, local: &mut Member) {
        if self.has(node, now, Defect::DoubtsItself) {
            local.state = State::Suspect;
        }
        if self.has(node, now, Defect::RaisesItself) {
            local.incarnation = after(local);
        }
    }

    fn never_forgives(&self, node: HostId, now: SimTime) -> bool {
        self.has(node, now, Defect::NeverForgives)
    }

    fn hangs_up(&self, node: HostId, now: SimTime) -> bool {
        self.has(node, now, Defect::HangsUp)
    }

    fn take_deaf_host(&mut self, now: SimTime) -> Option<HostId> {
        let node = self.mutant?.node?;
        if self.is_deafened || !self.has(node, now, Defect::Deaf) {
            return None;
        }

        self.is_deafened = true;
        Some(node)
    }
}

/// Returns `oracles`, which now observe member records as the defect of `mutant` alters them.
pub(crate) fn oracles_with(mutant: Option<Mutant>, mut oracles: Oracles) -> Oracles {
    oracles.tamper = Box::new(Mutation::new(mutant));
    oracles
}

/// Returns the event that reports `member` as dead of `cause`.
fn died(member: &Member, cause: Cause) -> Event {
    let mut dead = member.clone();
    dead.state = State::Dead;
    dead.death = Some(Arc::new(Death::new(cause, [])));
    Event::Died(dead)
}

/// Returns a copy of `member` with `change` applied.
fn with(member: &Member, change: impl FnOnce(&mut Member)) -> Member {
    let mut changed = member.clone();
    change(&mut changed);
    changed
}

fn before(member: &Member) -> chinwag_core::id::Incarnation {
    chinwag_core::id::Incarnation::new(member.incarnation.get().saturating_sub(1))
}

fn after(member: &Member) -> chinwag_core::id::Incarnation {
    chinwag_core::id::Incarnation::new(member.incarnation.get().saturating_add(1))
}
