//! Outgoing gossip: encodes records as claims, and manages the rumour queues (`docs/protocol.md`
//! §4.6).
//!
//! A *claim* is a statement about one member's state. A *rumour* is a claim or a user's broadcast
//! that is queued for gossip. A *plane* is a transport: datagrams or streams.

use alloc::vec::Vec;

use smallvec::SmallVec;

use crate::membership::claims::{Changed, Claims, Effect, OF_MEMBERS, OWN, RELAYED};
use crate::membership::gossip::rumors::{Broadcast, Rumor};
use crate::membership::shared::speaker::Via;
use crate::membership::table::ring::Slot;
use crate::membership::table::{LOCAL, NOWHERE};
use crate::membership::{Cause, Config, Plane, RELAYED_RUMORS_MAX, State};
use crate::time::Instant;
use crate::wire::datagram::encode;
use crate::wire::update::{Accusers, Details, Update};

/// The number of queued gossip entries that may be skipped as too long for the remaining space,
/// before their queue stops filling the payload.
const MISFITS_MAX: usize = 4;

impl Claims {
    pub(super) fn spread_via(&mut self, slot: Slot, via: Via, changed: &mut Changed) {
        let is_worth_it = match via {
            Via::Gossip | Via::Link | Via::FirstHand | Via::Decided => true,
            Via::Transfer | Via::MemberTransfer => self.rumors().len() < RELAYED_RUMORS_MAX,
            Via::FirstTransfer => false,
        };
        if is_worth_it {
            self.spread(slot, changed);
        }
    }

    /// Queues the record in `slot` for gossip with a send count of zero, and requests a gossip
    /// tick.
    pub(super) fn spread(&mut self, slot: Slot, changed: &mut Changed) {
        self.queue(slot);
        changed.effects.push(Effect::Gossip);
    }

    /// Queues the record in `slot` for gossip, or resets its send count if it is already queued.
    /// The caller must arm the gossip timer.
    pub(crate) fn queue(&mut self, slot: Slot) {
        let Some(rumor) = self.table.rumor_mut(slot) else { return };
        let queue = &mut self.queues[OF_MEMBERS];
        if *rumor == NOWHERE {
            *rumor = queue.push(Rumor::Member(slot));
        } else {
            queue.renew(*rumor);
        }
    }

    /// Queues a broadcast for gossip. The caller must enforce the queue's limit and arm the gossip
    /// timer.
    pub(crate) fn queue_broadcast(&mut self, broadcast: Broadcast) {
        let is_own = broadcast.origin.id == self.table.local().id;
        self.queues[if is_own { OWN } else { RELAYED }].push(Rumor::Broadcast(broadcast));
    }

    /// Appends the record in `slot` to `buf` as a claim. Its details (address, metadata, versions)
    /// are included if `with_details` is set or the member is alive.
    pub(crate) fn write_record(
        &self,
        slot: Slot,
        now: Instant,
        with_details: bool,
        buf: &mut Vec<u8>,
    ) {
        if let Some(update) = self.update_of(slot, now, with_details) {
            encode::update(buf, &update);
        }
    }

    /// Returns the record in `slot` as a claim to send, or `None` if the slot is empty.
    /// `with_details` adds the time since the member died or left, and the address and metadata
    /// that otherwise only an alive claim carries.
    pub(crate) fn update_of(
        &self,
        slot: Slot,
        now: Instant,
        with_details: bool,
    ) -> Option<Update<'_>> {
        let record = self.table.try_get(slot)?;

        // A suspect claim lists the accusers, and a dead claim lists the observers of the death.
        let suspicion =
            if record.state == State::Suspect { self.suspicions.get(slot) } else { None };
        let death = self.table.death(slot);
        let accusers = match (suspicion, death) {
            (Some(suspicion), _) => suspicion.accusers.clone(),
            (None, Some(death)) => Accusers::from(&death.observers[..]),
            (None, None) => Accusers::new(),
        };
        let age = if with_details { self.age_of(slot, record.state, now) } else { None };

        let details = Details {
            incarnation: record.details,
            versions: record.versions,
            addr: self.table.addr(slot),
            metadata: record.metadata.as_bytes(),
        };
        Some(Update {
            id: record.id,
            epoch: record.epoch,
            incarnation: record.incarnation,
            state: record.state,
            accusers,
            cause: death.map(|death| death.cause),
            age,
            details: (with_details || record.state == State::Alive).then_some(details),
        })
    }

    /// Returns the whole seconds since the member in `slot`, which is in `state`, died or left;
    /// `None` if it is live.
    fn age_of(&self, slot: Slot, state: State, now: Instant) -> Option<u32> {
        match self.table.gone_since(slot) {
            Some(since) => Some(u32::try_from(since.age(now).as_secs()).unwrap_or(u32::MAX)),
            // The local node has no tombstone, so its departure gets the age 0. A peer that does
            // not know the node needs an age to store a tombstone.
            None if slot == LOCAL && state == State::Left => Some(0),
            None => None,
        }
    }

    /// Fills `buf` up to `limit` bytes with queued rumours, and counts them as sent. Each queue
    /// writes its least sent rumours first, and each rumour at most once. The queues take turns at
    /// going first, so that a long one cannot starve the others. `plane` says whether the payload
    /// travels as a datagram or over a connection.
    pub(crate) fn write_rumors(
        &mut self,
        now: Instant,
        config: &Config,
        plane: Plane,
        limit: usize,
        buf: &mut Vec<u8>,
    ) {
        let first = (self.first_queue + 1) % self.queues.len();
        self.first_queue = first;
        if !self.has_news() {
            return;
        }
        let sent_max = self.transmissions_max(config);
        for at in (first..self.queues.len()).chain(0..first) {
            self.write_queue(at, now, plane, sent_max, limit, buf);
        }
    }

    /// Appends rumours from the queue with index `at` to `buf`, up to `limit` bytes. Removes each
    /// rumour that has now been sent `sent_max` times.
    fn write_queue(
        &mut self,
        at: usize,
        now: Instant,
        plane: Plane,
        sent_max: u32,
        limit: usize,
        buf: &mut Vec<u8>,
    ) {
        let queue = &self.queues[at];
        let mut written: SmallVec<u32, 64> = SmallVec::new();
        let mut next = queue.first();
        let mut misfits = 0;

        while let Some(entry) = next
            && misfits < MISFITS_MAX
        {
            next = queue.after(entry);
            let len_before = buf.len();
            if let Some(slot) = queue.member(entry) {
                self.write_rumor(slot, now, plane, buf);
            } else if let Some(Broadcast { origin, seq, stamp, payload }) = queue.broadcast(entry) {
                encode::broadcast(buf, *origin, *seq, *stamp, payload);
            } else {
                // The queue lists only occupied entries, and each holds a member or a broadcast.
                debug_assert!(false, "entries in the lists are taken");
            }

            // Take back a rumour that does not fit. A shorter one after it may still fit.
            if buf.len() > limit {
                buf.truncate(len_before);
                misfits += 1;
            } else {
                written.push(entry);
            }
        }

        // Counting a transmission moves the entry back in the queue. Doing that in the loop above
        // could write the same rumour twice.
        for entry in written {
            if let Some(Rumor::Member(slot)) = self.queues[at].sent(entry, sent_max)
                && let Some(rumor) = self.table.rumor_mut(slot)
            {
                *rumor = NOWHERE;
            }
        }
    }

    /// Appends the record in `slot` to `buf` as a rumour.
    fn write_rumor(&self, slot: Slot, now: Instant, plane: Plane, buf: &mut Vec<u8>) {
        let Some(mut update) = self.update_of(slot, now, false) else { return };
        // §4.15.5: omit the cause `Refused` on a connection, where it would make the receiver
        // accept the death without a check. A rumour needs that check, because it may be old or
        // rest on the evidence of only one node.
        if plane == Plane::Stream && update.cause == Some(Cause::Refused) {
            update.cause = None;
        }
        encode::update(buf, &update);
    }

    /// Trims a long gossip queue after this node's member table was found equal to a peer's. Drops
    /// the entries about alive members that were sent at least `retransmit_mult` times: peers have
    /// them already, or get them in a table exchange (§4.6).
    pub(crate) fn end_burst(&mut self, config: &Config) {
        let queue = &mut self.queues[OF_MEMBERS];
        if queue.len() <= RELAYED_RUMORS_MAX {
            return;
        }
        let mut next = queue.first_from(config.retransmit_mult as usize);
        while let Some(at) = next {
            next = queue.after(at);
            if let Some(slot) = queue.member(at)
                && self.table.get(slot).state == State::Alive
                && let Some(rumor) = self.table.rumor_mut(slot)
            {
                *rumor = NOWHERE;
                queue.remove(at);
            }
        }
    }

    /// Returns how many times each rumour is sent: `retransmit_mult * ceil(log10(n + 1))` for a
    /// cluster of n members.
    fn transmissions_max(&self, config: &Config) -> u32 {
        let members = u32::try_from(self.cluster_size()).unwrap_or(u32::MAX);
        config.retransmit_mult * (members.ilog10() + 1)
    }

    /// Empties the queue of rumours about members. Broadcasts stay queued.
    #[cfg(test)]
    pub(crate) fn drop_rumors(&mut self) {
        let slots: Vec<Slot> = self.table.iter().map(|(slot, _)| slot).collect();
        for slot in slots {
            if let Some(rumor) = self.table.rumor_mut(slot) {
                *rumor = NOWHERE;
            }
        }
        self.queues[OF_MEMBERS] = crate::membership::gossip::rumors::Rumors::default();
    }
}
