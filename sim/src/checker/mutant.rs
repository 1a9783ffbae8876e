//! Machines with a defect put in on purpose, so that every oracle can be seen to detect defects:
//! what goes into a machine and what comes out of it is altered on the way, as a defect inside
//! would.
//!
//! `tests/whole/mutants` runs each and names the oracle that catches it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use chinwag_core::clock::Timestamp;
use chinwag_core::id::Epoch;
use chinwag_core::membership::{Cause, Death, Event, Member, State};

use crate::checker::views::id;

/// What is wrong with the machine.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Defect {
    /// Ignores everything that it receives.
    Deaf,
    /// Shows the metadata of others as they were before.
    ShowsOldDetails,
    /// Takes nothing in, ever again, from one that it has declared dead.
    NeverForgives,
    /// Does not observe the stamps that it receives.
    IgnoresStamps,
    /// Sends everything under its first stamp.
    RepeatsStamp,
    /// Sends stamps of ten seconds later.
    StampsAhead,
    /// Reports changes under the incarnation before.
    ForgetsIncarnations,
    /// Reports incarnations that their owner has not begun.
    InventsIncarnations,
    /// Reports members with details that are not theirs.
    AltersDetails,
    /// Reports that a dead member is back when nothing new is known.
    Revives,
    /// Reports a change of details as a new member.
    MistakesUpdates,
    /// Reports a death as soon as the suspicion.
    DeclaresDeadAtOnce,
    /// Takes whoever is suspect for one whose process has ended.
    TrustsRefusals,
    /// Gives the place of a member to a second node of its id.
    TrustsTwins,
    /// Takes a node of another cluster for a member.
    MixesClusters,
    /// Does not report deaths.
    OmitsDeaths,
    /// Gives broadcasts out twice.
    RepeatsBroadcasts,
    /// Reports itself as suspected.
    DoubtsItself,
    /// Thinks worse of itself than the score goes.
    Despairs,
    /// Raises its incarnation for nothing.
    RaisesItself,
    /// Sends datagrams as long as they are, and a kilobyte.
    TalksTooLong,
    /// Sends everything a hundred times.
    Chatters,
    /// Does nothing when its timer fires.
    Oversleeps,
    /// Takes every wake-up for its timer.
    FiresEarly,
    /// At node level: its clock goes back.
    ClockGoesBack,
    /// At node level: its users' requests say that they were made later than they were.
    AsksFromTomorrow,
    /// At node level: its answers say that they were given later than they were.
    AnswersFromTomorrow,
    /// At node level: answers something else than it was asked.
    GarblesAnswers,
    /// At node level: never answers.
    NeverAnswers,
    /// At node level: one of its tasks panics.
    BreaksDown,
    /// At node level: leaves a task behind when it is shut down.
    LeavesTasks,
    /// At node level: never ends being shut down.
    StaysUp,
    /// At node level: cannot be called any more once all is over.
    StopsServing,
    /// At node level: its handlers say that they run in another run of the node.
    ForgetsItsRun,
    /// At node level: breaks its connections when it begins to leave, which it does when a call to
    /// it is open.
    HangsUp,
    /// At node level: offers one service twice.
    OffersTwice,
    /// At node level: a service is gone that nobody removed.
    LosesGuests,
}

/// A defect, whose, and since when.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Mutant {
    /// The defect to inject.
    pub defect: Defect,
    /// The node that has it; none for all of them.
    pub node: Option<u32>,
    /// Nanoseconds of true time before which it does not show.
    pub since: u64,
}

/// A mutant at work. Without one, it alters nothing.
#[derive(Debug, Default)]
pub(crate) struct Mutation {
    mutant: Option<Mutant>,
    /// Senders that it takes nothing from any more.
    pub(crate) shunned: BTreeSet<u64>,
    /// The one stamp of a mutant that repeats it.
    #[cfg(feature = "lab")]
    pub(crate) stamp: Option<Vec<u8>>,
    /// The last event of each member.
    known: BTreeMap<u64, Member>,
}

impl Mutation {
    pub(crate) fn new(mutant: Option<Mutant>) -> Self {
        Self { mutant, ..Self::default() }
    }

    /// Whether `node` has `defect` now.
    pub(crate) fn has(&self, node: u32, now: u64, defect: Defect) -> bool {
        self.defect(node, now) == Some(defect)
    }

    pub(crate) fn defect(&self, node: u32, now: u64) -> Option<Defect> {
        let Mutant { defect, node: mutant, since } = self.mutant?;
        (now >= since && mutant.is_none_or(|mutant| mutant == node)).then_some(defect)
    }

    /// What it emits instead of an event, if it does.
    pub(crate) fn event(&mut self, node: u32, now: u64, event: &Event) -> Option<Vec<Event>> {
        let defect = self.defect(node, now)?;
        if let (Defect::NeverForgives, Event::Died(member)) = (defect, event) {
            self.shunned.insert(member.id.get());
        }
        if let Some(member) = event.member() {
            self.known.insert(member.id.get(), member.clone());
        }
        let events = match (defect, event) {
            (Defect::TrustsTwins, Event::Conflict { id: of, .. }) if *of != id(node) => {
                let death = Some(Arc::new(Death::new(Cause::Superseded, [])));
                let member = self.known.get(&of.get())?;
                let dead = with(member, |m| (m.state, m.death) = (State::Dead, death));
                vec![event.clone(), Event::Died(dead)]
            }
            (Defect::MixesClusters, Event::ForeignCluster { from, .. }) => {
                let member = self.known.values().find(|member| member.addr.ip() == from.ip())?;
                let epoch = Epoch::new(member.epoch.get() + 1);
                vec![Event::Joined(with(member, |m| (m.state, m.epoch) = (State::Alive, epoch)))]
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
                let death = Some(Arc::new(Death::new(Cause::Refused, [])));
                let dead = with(member, |m| (m.state, m.death) = (State::Dead, death));
                vec![event.clone(), Event::Died(dead)]
            }
            (Defect::RepeatsBroadcasts, Event::Broadcast { .. }) => vec![event.clone(); 2],
            _ => return None,
        };
        Some(events)
    }

    /// Where its clock stands.
    pub(crate) fn stands(&self, node: u32, now: u64, last: Timestamp) -> Timestamp {
        if self.has(node, now, Defect::ClockGoesBack) {
            return Timestamp::from_raw(last.get() / 2);
        }
        if self.has(node, now, Defect::StampsAhead) {
            return Timestamp::from_raw(last.get() + (10_000_000 << 12));
        }
        last
    }

    /// How it shows another member.
    pub(crate) fn shows(&self, node: u32, now: u64, member: &mut Member) {
        if self.has(node, now, Defect::ShowsOldDetails) {
            member.metadata = member.metadata.without("dc");
        }
    }

    /// What it says of itself.
    pub(crate) fn local(&self, node: u32, now: u64, local: &mut Member) {
        if self.has(node, now, Defect::DoubtsItself) {
            local.state = State::Suspect;
        }
        if self.has(node, now, Defect::RaisesItself) {
            local.incarnation = after(local);
        }
    }
}

/// `member`, changed.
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
