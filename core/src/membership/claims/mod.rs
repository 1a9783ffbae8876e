//! What is believed of every member, and what is still to be gossiped: the one place
//! where belief about a member changes (`docs/protocol.md` §4.2, §4.5).
//!
//! ```text
//!   claim, verdict, end of a suspicion        what the parent carries out
//!              |                                         ^
//!              v                                         |
//!   Claims { Table, Rumors, Suspicions } ──> Changed { outcome, event, effects }
//! ```
//!
//! [`Claims`] knows neither sockets nor timers nor its parent. It gets the time, the configuration
//! and the generator with each input ([`ClaimInputs`]), changes its tables, and answers with what
//! has to happen outside them ([`Changed`]). So its rules are tested by tables, and `fuzz/` holds
//! this type itself to a second implementation of the text.

mod dispute;
#[cfg(feature = "fuzzing")]
pub mod fuzzing;
mod gossip;
pub(crate) mod holder;
mod merge;
mod own;
pub(crate) mod suspicion;

#[cfg(test)]
mod tests;

use alloc::sync::Arc;
use alloc::vec::Vec;
use core::net::SocketAddr;
use core::time::Duration;

use smallvec::SmallVec;

use crate::id::NodeId;
use crate::membership::claims::suspicion::Suspicions;
use crate::membership::gossip::rumors::{Broadcast, Rumors};
use crate::membership::shared::speaker::{Via, rank};
use crate::membership::table::ring::Slot;
use crate::membership::table::{Entry, LOCAL, Table};
use crate::membership::types::metadata::Recent;
use crate::membership::types::since::Since;
use crate::membership::{Cause, Config, Death, Event, Member, State};
use crate::rng::Rng;
use crate::time::Instant;
use crate::wire::update::Update;

/// What [`Claims`] is given with each input: it has no clock, configuration or chance of its own.
pub(crate) struct ClaimInputs<'a> {
    pub(crate) now: Instant,
    pub(crate) config: &'a Config,
    pub(crate) rng: &'a mut Rng,
}

/// What one input did. Most claims are no news, so the caller of [`Claims::apply`] keeps one and
/// hands it in empty: to build and drop one for each claim would cost more than to judge the claim.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Changed {
    pub(crate) outcome: ClaimOutcome,
    /// The run or the member whose place another one takes, as it ended: it goes before the event
    /// of that one.
    pub(crate) ended: Option<Member>,
    /// The change of the view, if there is one.
    pub(crate) event: Option<Event>,
    /// What the parent has to do, in this order, after it has emitted the event.
    pub(crate) effects: SmallVec<[Effect; 4]>,
}

impl Changed {
    /// Whether nothing has to be carried out.
    #[inline]
    pub(crate) fn is_empty(&self) -> bool {
        self.event.is_none() && self.effects.is_empty()
    }
}

/// What became of a claim.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum ClaimOutcome {
    /// It was no claim about another member, or waits for an answer.
    #[default]
    Other,
    /// It changed something.
    Applied,
    /// It is no news.
    Stale,
    /// It is not taken, whatever is held.
    Refused,
}

/// Something that a change asks of the rest of the machine.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Effect {
    /// A live member has come into the view: what rests while there is none begins, if it is the
    /// first.
    EndSolitude,
    /// This member is back. Both sides have much news, so an exchange follows soon.
    SyncSoon(NodeId),
    /// The last other live member is gone.
    Isolate,
    /// A rumour waits, so the gossip tick is armed.
    Gossip,
    /// Members have died or come back, so the timer that pings the dead is set anew.
    Reconnect,
    /// This member is pinged at once with what is thought of it, so that it can refute.
    Warn(Slot),
    /// A death by refusal was reported for this member, and passes on at once (§4.15.5).
    PassOn(NodeId),
    /// A death by refusal is doubted, and looked into.
    LookInto(Slot),
    /// The claim is kept aside, and the addresses that it is about are asked (§4.9.1, §4.9.3,
    /// §4.9.4). How it came.
    Ask(Via),
    /// The node has refuted a claim about itself (§4.4).
    Refuted,
    /// The local run was evicted (§4.9.8).
    Evicted,
    /// The tombstone of this member is forgotten.
    Forgot(NodeId),
}

/// Live members that a full table looks at to find one that has never answered (§4.1.1): where a
/// third of them are such, it finds none once in 650 times.
const PHANTOMS_DRAWN: usize = 16;

/// The queue of rumours about members.
const OF_MEMBERS: usize = 0;

/// The queue of this node's own broadcasts.
const OWN: usize = 1;

/// The queue of broadcasts that this node passes on.
const RELAYED: usize = 2;

/// The table of members, the rumours about them, and the suspicions that run.
#[derive(Debug)]
pub(crate) struct Claims {
    table: Table,
    /// What waits to be gossiped: [`OF_MEMBERS`], [`OWN`] and [`RELAYED`].
    queues: [Rumors; 3],
    /// Which of the queues filled the last payload first.
    first_queue: usize,
    suspicions: Suspicions,
    metadata_read: Recent,
    /// Where this run of the local node was before, the last one last.
    homes_before: Vec<SocketAddr>,
}

impl Claims {
    /// A node that knows only itself.
    pub(crate) fn new(local: Entry) -> Self {
        Self {
            table: Table::new(local),
            queues: Default::default(),
            first_queue: 0,
            suspicions: Suspicions::default(),
            metadata_read: Recent::default(),
            homes_before: Vec::new(),
        }
    }

    /// The members.
    #[inline]
    pub(crate) fn table(&self) -> &Table {
        &self.table
    }

    /// What waits to be gossiped of members.
    #[inline]
    pub(crate) fn rumors(&self) -> &Rumors {
        &self.queues[OF_MEMBERS]
    }

    /// How many broadcasts wait: this node's own, and others'.
    pub(crate) fn broadcasts(&self) -> [usize; 2] {
        [OWN, RELAYED].map(|queue| self.queues[queue].len())
    }

    /// Returns the broadcasts that this node has not sent to anybody yet, its own first.
    pub(crate) fn unsent_broadcasts(&self) -> impl Iterator<Item = &Broadcast> {
        [OWN, RELAYED].into_iter().flat_map(|queue| self.queues[queue].unsent_broadcasts())
    }

    /// Whether anything waits to be gossiped.
    pub(crate) fn has_news(&self) -> bool {
        !self.queues.iter().all(Rumors::is_empty)
    }

    /// The suspicions that run.
    #[inline]
    pub(crate) fn suspicions(&self) -> &Suspicions {
        &self.suspicions
    }

    /// Members of the cluster, the local one included.
    pub(crate) fn cluster_size(&self) -> usize {
        self.table.live_count() + 1
    }

    /// The next member to probe in random order.
    pub(crate) fn next_probe(&mut self, rng: &mut Rng) -> Option<Slot> {
        self.table.next_probe(rng)
    }

    /// The member to probe in `turn`.
    pub(crate) fn probed(&mut self, turn: u64) -> Option<Slot> {
        self.table.probed(turn)
    }

    /// The member in `slot` has answered a probe after `sample`.
    pub(crate) fn observe_round_trip(&mut self, slot: Slot, sample: Duration, now: Instant) {
        self.table.observe_round_trip(slot, sample, now);
    }

    /// Gives every running suspicion `by` more time: the node itself was asleep for as long (§4.4).
    pub(crate) fn extend_suspicions(&mut self, by: Duration) {
        self.suspicions.extend_all(by);
    }

    /// Whether a claim only repeats that another member is alive, as the table has it. Most claims
    /// do, and [`Claims::apply`] would change nothing for them. `guess` is where the record may be.
    #[inline]
    pub(crate) fn is_repetition(&self, update: &Update<'_>, guess: Option<Slot>) -> bool {
        let Some(slot) = self.table.find_from(guess, update.id) else { return false };
        let record = self.table.get(slot);
        update.incarnation == record.details
            && rank(update) == record.rank()
            && update.state == State::Alive
            && slot != LOCAL
            && !self.is_disputed(slot, update)
    }

    /// Takes one claim in. What it did is put into `changed`, which is empty before.
    #[inline]
    pub(crate) fn apply(
        &mut self,
        inputs: &mut ClaimInputs<'_>,
        update: &Update<'_>,
        via: Via,
        changed: &mut Changed,
    ) {
        debug_assert!(changed.is_empty(), "what the last claim asked for has been carried out");
        if update.id == self.table.local().id {
            self.hear_of_self(inputs, update, via, changed);
        } else if let Some(slot) = self.table.find(update.id) {
            self.merge(inputs, slot, update, via, changed);
        } else {
            self.insert_unknown(inputs, update, via, changed);
        }
    }

    /// A claim about somebody unknown.
    fn insert_unknown(
        &mut self,
        inputs: &mut ClaimInputs<'_>,
        update: &Update<'_>,
        via: Via,
        changed: &mut Changed,
    ) {
        changed.outcome = ClaimOutcome::Stale;
        // Without details there is nowhere to put it; a table transfer will bring them.
        let Some(details) = &update.details else { return };
        let age = Duration::from_secs(u64::from(update.age.unwrap_or(0)));
        let is_live = update.state.is_live();
        // By its age and not by the instant, which saturates where the clock is younger than the
        // tombstone.
        let is_long_gone = !is_live && age >= inputs.config.tombstone_lifetime;
        if is_long_gone || (!is_live && update.age.is_none()) {
            return;
        }
        // §4.9.4: D8 of other implementations, which take any stale claim for news once the
        // tombstone is gone. §4.1.1: a full table takes in whoever answers.
        let is_full = self.table.is_full();
        let is_doubtful =
            is_full || self.table.forgotten().is_some_and(|forgotten| update.epoch <= forgotten);
        if is_live && is_doubtful && !matches!(via, Via::FirstHand | Via::Decided) {
            if update.state == State::Alive {
                changed.outcome = ClaimOutcome::Other;
                changed.effects.push(Effect::Ask(via));
            }
            return;
        }
        changed.outcome = ClaimOutcome::Refused;
        let Some(metadata) = self.metadata_read.decode(details.metadata) else { return };
        if is_full && !(is_live && self.drop_phantom(inputs, changed)) {
            return;
        }
        let since = if is_live { Since::at(inputs.now) } else { Since::ago(inputs.now, age) };
        let entry = Entry {
            id: update.id,
            rank: rank(update),
            details: details.incarnation,
            addr: details.addr,
            metadata,
            versions: details.versions,
            since,
        };
        let slot = self.table.insert(entry, inputs.rng);
        changed.outcome = ClaimOutcome::Applied;
        if update.state == State::Suspect {
            self.begin_suspicion(inputs, slot, update);
        }
        if let Some(death) = update.death() {
            self.table.set_death(slot, Arc::new(death));
        }
        if is_live {
            changed.event = Some(Event::Joined(self.table.member(slot)));
            changed.effects.push(Effect::EndSolitude);
            self.spread_via(slot, via, changed);
        } else if update.state == State::Dead {
            changed.effects.push(Effect::Reconnect);
        }
        self.trim_tombstones(inputs.config, changed);
    }

    /// Drops a live member that has never answered a probe of this node, if one is drawn (§4.1.1).
    fn drop_phantom(&mut self, inputs: &mut ClaimInputs<'_>, changed: &mut Changed) -> bool {
        let mut drawn = (0..PHANTOMS_DRAWN).filter_map(|_| self.table.random_live(inputs.rng));
        let Some(slot) = drawn.find(|&slot| self.table.member(slot).rtt.is_none()) else {
            return false;
        };
        self.suspicions.cancel(slot);
        self.table.update(slot, inputs.rng, inputs.now, |record| record.state = State::Dead);
        let death = Death::new(Cause::Silence, [self.table.local().id]);
        self.table.set_death(slot, Arc::new(death));
        changed.ended = Some(self.table.member(slot));
        changed.effects.push(Effect::Forgot(self.forget(slot)));
        true
    }

    /// Forgets the oldest tombstone beyond the number that is kept. No input makes more than one.
    fn trim_tombstones(&mut self, config: &Config, changed: &mut Changed) {
        if self.table.tombstone_count() > config.tombstones_max
            && let Some((_, slot)) = self.table.oldest_tombstone()
        {
            changed.effects.push(Effect::Forgot(self.forget(slot)));
        }
    }

    /// Forgets one tombstone whose lifetime is over; `None` if there is none.
    pub(crate) fn forget_due(&mut self, now: Instant, config: &Config) -> Option<NodeId> {
        let (since, slot) = self.table.oldest_tombstone()?;
        (since.plus(config.tombstone_lifetime) <= now).then(|| self.forget(slot))
    }

    /// Forgets one tombstone and everything here that points to it.
    fn forget(&mut self, slot: Slot) -> NodeId {
        let record = self.table.get(slot);
        let (id, rumor) = (record.id, record.rumor);
        if rumor != crate::membership::table::NOWHERE {
            self.queues[OF_MEMBERS].remove(rumor);
        }
        self.table.forget(slot);
        id
    }
}
