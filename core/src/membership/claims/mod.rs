//! The member table, the suspicions and the gossip queues. A *claim* is a statement about one
//! member's state, and only this module changes a member's record (`docs/protocol.md` §4.2, §4.5).
//!
//! ```text
//!   claim, verdict, end of a suspicion        what the parent carries out
//!              |                                         ^
//!              v                                         |
//!   Claims { Table, Rumors, Suspicions } ──> Changed { outcome, event, effects }
//! ```
//!
//! [`Claims`] knows no sockets, timers or parent. Each input brings the time, the configuration and
//! the random generator ([`ClaimInputs`]). It updates its own state, and returns the work left to
//! the caller ([`Changed`]). So table-driven tests cover its rules, and `fuzz/` compares it with a
//! second implementation of the protocol.

mod dispute;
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

/// The time, configuration and random generator that [`Claims`] gets with each input.
pub(crate) struct ClaimInputs<'a> {
    pub(crate) now: Instant,
    pub(crate) config: &'a Config,
    pub(crate) rng: &'a mut Rng,
}

/// The result of one input to the member table: its outcome, event, and actions left to the caller.
///
/// The caller of [`Claims::apply`] reuses one empty value. Most claims change nothing, and building
/// and dropping a value for each would cost more than judging the claim.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Changed {
    pub(crate) outcome: ClaimOutcome,
    /// The final record of a process that a restart has replaced, or of a member dropped from a
    /// full table. Its `Died` event is emitted before `event`.
    pub(crate) ended: Option<Member>,
    /// The event that describes the change of the member list, if it changed.
    pub(crate) event: Option<Event>,
    /// The member's record, if `event` is a suspicion or a recovery that also brings other
    /// metadata. Its `Updated` event is emitted after `event` (§4.13).
    pub(crate) updated: Option<Member>,
    /// The actions that the caller must perform, in order, after emitting `event`.
    pub(crate) effects: SmallVec<Effect, 4>,
}

impl Changed {
    /// Returns whether there is no event to emit and no action to perform.
    #[inline]
    pub(crate) fn is_empty(&self) -> bool {
        self.event.is_none() && self.effects.is_empty()
    }

    /// Records that the change has replaced the member's metadata. It needs an `Updated` event of
    /// its own if `event` reports only the member's state.
    fn report_metadata(&mut self) {
        if let Some(Event::Suspected(member) | Event::Recovered(member)) = &self.event {
            self.updated = Some(member.clone());
        }
    }
}

/// The outcome of applying a claim, as counted in the statistics.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum ClaimOutcome {
    /// Not counted: the input was no claim about another member, or the claim awaits an address
    /// check.
    #[default]
    Other,
    /// The claim changed a record or added an accuser.
    Applied,
    /// The claim brought nothing new, and was ignored.
    Stale,
    /// The claim was rejected, for example for malformed metadata, a full table or a wrong address.
    Refused,
}

/// An action that the rest of the machine must perform after `Claims` has changed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Effect {
    /// A live member was added. If it is the only other one, start probes and table exchanges.
    EndSolitude,
    /// Exchange tables with this member soon. It has returned, so both sides have missed much.
    SyncSoon(NodeId),
    /// This member started before the local node, but was not in the table that the node got on
    /// joining. So the node may lack tombstones too (§4.7.2).
    MetOlder(NodeId),
    /// The last other live member is gone: report the isolation, and try the seeds again.
    Isolate,
    /// Arm the gossip timer, because a rumour was queued.
    Gossip,
    /// Arm or disarm the timer that pings dead members, because their number may have changed.
    Reconnect,
    /// Ping this member at once with the local record of it, so that it can refute the accusation.
    Warn(Slot),
    /// Send this member's record at once, over connections, to this node's crash-detection
    /// neighbours, as after a reported crash (§4.15.5).
    PassOn(NodeId),
    /// Dial and ping this member to check for a crash, because another node's report of its crash
    /// is not trusted.
    LookInto(Slot),
    /// Set the claim aside and ping the addresses involved (§4.9.1, §4.9.3, §4.9.4). The field is
    /// the route by which the claim arrived.
    Ask(Via),
    /// The local node has refuted a claim about itself: worsen its health score, and gossip the
    /// refutation at once (§4.4).
    Refuted,
    /// The local node was evicted: report that, and stop taking part (§4.9.8).
    Evicted,
    /// This member's record was removed from the table: drop all other state about the member.
    Forgot(NodeId),
}

/// The number of random live members that a full table samples to find one that has never answered
/// a probe (§4.1.1). If a third have never answered, the sample misses once in 650 times.
const PHANTOMS_DRAWN: usize = 16;

/// The index in `Claims::queues` of the gossip queue for member records.
const OF_MEMBERS: usize = 0;

/// The index in `Claims::queues` of the local node's own broadcasts.
const OWN: usize = 1;

/// The index in `Claims::queues` of the broadcasts relayed for other nodes.
const RELAYED: usize = 2;

/// The local node's knowledge of the cluster: the member table, the gossip queues, and the running
/// suspicions.
#[derive(Debug)]
pub(crate) struct Claims {
    table: Table,
    /// The gossip queues, indexed by [`OF_MEMBERS`], [`OWN`] and [`RELAYED`].
    queues: [Rumors; 3],
    /// The index of the gossip queue that wrote first into the last payload. It rotates for
    /// fairness.
    first_queue: usize,
    suspicions: Suspicions,
    metadata_read: Recent,
    /// The addresses that the local node has advertised earlier in this run, oldest first.
    homes_before: Vec<SocketAddr>,
}

impl Claims {
    /// Creates the state of a node that knows only itself.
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

    /// Returns the member table.
    #[inline]
    pub(crate) fn table(&self) -> &Table {
        &self.table
    }

    /// Returns the queue of rumours about members, without the user's broadcasts.
    #[inline]
    pub(crate) fn rumors(&self) -> &Rumors {
        &self.queues[OF_MEMBERS]
    }

    /// Returns the numbers of queued broadcasts, as `[own, relayed]`.
    pub(crate) fn broadcasts(&self) -> [usize; 2] {
        [OWN, RELAYED].map(|queue| self.queues[queue].len())
    }

    /// Returns the queued broadcasts that this node has not gossiped yet, its own first.
    pub(crate) fn unsent_broadcasts(&self) -> impl Iterator<Item = &Broadcast> {
        [OWN, RELAYED].into_iter().flat_map(|queue| self.queues[queue].unsent_broadcasts())
    }

    /// Returns whether any rumour or broadcast is queued for gossip.
    pub(crate) fn has_news(&self) -> bool {
        !self.queues.iter().all(Rumors::is_empty)
    }

    /// Returns the running suspicions.
    #[inline]
    pub(crate) fn suspicions(&self) -> &Suspicions {
        &self.suspicions
    }

    /// Returns the number of other live members, plus one for the local node.
    pub(crate) fn cluster_size(&self) -> usize {
        self.table.live_count() + 1
    }

    /// Returns the member that the local node probes in `turn`, the index of a probe interval on
    /// the wall clock.
    pub(crate) fn probed(&mut self, turn: u64) -> Option<Slot> {
        self.table.probed(turn)
    }

    /// Records `sample` as the round-trip time of a probe of the member in `slot`.
    pub(crate) fn observe_round_trip(&mut self, slot: Slot, sample: Duration, now: Instant) {
        self.table.observe_round_trip(slot, sample, now);
    }

    /// Postpones every running suspicion by the local node's `pause` (§4.4.1).
    pub(crate) fn extend_suspicions(&mut self, pause: Duration) {
        self.suspicions.extend_all(pause);
    }

    /// Returns whether `update` only repeats the table's record of another alive member, so that
    /// [`Claims::apply`] can be skipped. Most claims do. `guess` is the table slot to try first.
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

    /// Applies the claim `update`, which arrived by `via`, and writes the result into `changed`.
    /// `changed` must be empty on entry.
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

    /// Handles a claim about a member that is not in the table: inserts the member, requests an
    /// address check first, or drops the claim.
    fn insert_unknown(
        &mut self,
        inputs: &mut ClaimInputs<'_>,
        update: &Update<'_>,
        via: Via,
        changed: &mut Changed,
    ) {
        changed.outcome = ClaimOutcome::Stale;
        // A record needs details, such as the address. A table exchange will bring them.
        let Some(details) = &update.details else { return };
        let is_live = update.state.is_live();

        // §4.1: a tombstone needs its age, or its lifetime would restart at each node.
        let age = Duration::from_secs(u64::from(update.age.unwrap_or(0)));
        // Compare ages, not instants: an instant saturates if the tombstone is older than the
        // clock.
        let is_long_gone = !is_live && age >= inputs.config.tombstone_lifetime;
        if is_long_gone || (!is_live && update.age.is_none()) {
            return;
        }

        // The member must first answer a ping in two cases. Its tombstone may have been removed, so
        // that an old claim would revive it (§4.9.4). Or the table is full (§4.1.1).
        let is_full = self.table.is_full();
        let needs_answer = is_full || self.may_be_forgotten(update);
        let is_verified = matches!(via, Via::FirstHand | Via::Decided);
        if is_live && needs_answer && !is_verified {
            if update.state == State::Alive {
                changed.outcome = ClaimOutcome::Other;
                changed.effects.push(Effect::Ask(via));
            }
            return;
        }

        changed.outcome = ClaimOutcome::Refused;
        let Some(metadata) = self.metadata_read.decode(details.metadata) else { return };
        if is_full {
            // §4.1.1: only a live member may take the slot of another.
            let has_room = is_live && self.drop_phantom(inputs, changed);
            if !has_room {
                return;
            }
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
        let slot = self.table.insert(entry);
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
            if update.epoch < self.table.local().epoch && via != Via::FirstTransfer {
                changed.effects.push(Effect::MetOlder(update.id));
            }
            self.spread_via(slot, via, changed);
        } else if update.state == State::Dead {
            changed.effects.push(Effect::Reconnect);
        }
        self.trim_tombstones(inputs.config, changed);
    }

    /// Returns whether the run in `update` may have had a tombstone that is now forgotten. Only the
    /// latest epoch of all forgotten tombstones is kept, so every run up to it may have (§4.9.4).
    fn may_be_forgotten(&self, update: &Update<'_>) -> bool {
        self.table.forgotten().is_some_and(|forgotten| update.epoch <= forgotten)
    }

    /// Frees a slot in a full table by removing a live member that has never answered a local probe
    /// (§4.1.1). Returns `false` if a random sample contains no such member.
    fn drop_phantom(&mut self, inputs: &mut ClaimInputs<'_>, changed: &mut Changed) -> bool {
        let mut drawn = (0..PHANTOMS_DRAWN).filter_map(|_| self.table.random_live(inputs.rng));
        let Some(slot) = drawn.find(|&slot| self.table.member(slot).rtt.is_none()) else {
            return false;
        };
        self.suspicions.cancel(slot);
        self.table.update(slot, inputs.now, |record| record.state = State::Dead);
        let death = Death::new(Cause::Silence, [self.table.local().id]);
        self.table.set_death(slot, Arc::new(death));
        changed.ended = Some(self.table.member(slot));
        changed.effects.push(Effect::Forgot(self.forget(slot)));
        true
    }

    /// Removes the oldest record of a dead or left member if there are more than `tombstones_max`.
    /// One removal is enough, because no input adds more than one.
    fn trim_tombstones(&mut self, config: &Config, changed: &mut Changed) {
        if self.table.tombstone_count() > config.tombstones_max
            && let Some((_, slot)) = self.table.oldest_tombstone()
        {
            changed.effects.push(Effect::Forgot(self.forget(slot)));
        }
    }

    /// Removes the oldest record of a dead or left member if `tombstone_lifetime` is over, and
    /// returns that member's id.
    pub(crate) fn forget_due(&mut self, now: Instant, config: &Config) -> Option<NodeId> {
        let (since, slot) = self.table.oldest_tombstone()?;
        (since.plus(config.tombstone_lifetime) <= now).then(|| self.forget(slot))
    }

    /// Removes the record of the dead or left member in `slot`, and its queued gossip. Returns the
    /// member's id.
    fn forget(&mut self, slot: Slot) -> NodeId {
        let record = self.table.get(slot);
        let id = record.id;
        let rumor = record.rumor;
        if rumor != crate::membership::table::NOWHERE {
            self.queues[OF_MEMBERS].remove(rumor);
        }
        self.table.forget(slot);
        id
    }
}
