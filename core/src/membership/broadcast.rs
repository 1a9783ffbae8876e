//! User payloads: to all, at most once each, by rumour; and to one (`docs/protocol.md` §4.10).

use bytes::Bytes;

use crate::clock::Timestamp;
use crate::id::NodeId;
use crate::membership::BroadcastError;
use crate::membership::SendError;
use crate::membership::state::broadcasts::Verdict;
use crate::membership::state::context::context;
use crate::membership::state::outbox::{Body, Intent, Plane};
use crate::membership::state::ring::Slot;
use crate::membership::state::rumors::Broadcast;
use crate::membership::state::speaker::Speaker;
use crate::membership::state::table::LOCAL;
use crate::membership::{
    BROADCAST_LEN_MAX, BROADCASTS_KEPT_MAX, BROADCASTS_MAX, Event, MESSAGE_LEN_MAX, Membership,
    RELAYED_BROADCASTS_MAX,
};
use crate::time::Now;
use crate::wire::datagram::{HEADER_LEN, MESSAGE_HEADER_LEN_MAX, RUN_LEN, Run};

impl Membership {
    /// Sends `payload` to every member, by rumour; each gives it out at most once. Members that
    /// join later, and those that a partition hides for as long as the rumour lives, do not get
    /// it.
    ///
    /// # Errors
    /// [`BroadcastError`]; nothing is sent.
    pub fn broadcast(&mut self, now: Now, payload: &[u8]) -> Result<(), BroadcastError> {
        if self.has_left() {
            return Err(BroadcastError::HasLeft);
        }
        if payload.len() > BROADCAST_LEN_MAX {
            return Err(BroadcastError::TooLong { len: payload.len() });
        }
        let [own, _] = self.claims.broadcasts();
        if own >= BROADCASTS_MAX {
            return Err(BroadcastError::Full);
        }
        if !self.is_joined() {
            return Ok(());
        }
        self.broadcasts.sent += 1;
        let origin = self.claims.table().run(LOCAL);
        let (seq, stamp) = (self.broadcasts.sent, self.clock.tick(now.wall));
        let payload = Bytes::copy_from_slice(payload);
        self.spread(now, Broadcast { origin, seq, stamp, payload });
        Ok(())
    }

    fn spread(&mut self, now: Now, broadcast: Broadcast) {
        self.broadcasts.forward(broadcast.clone());
        self.claims.queue_broadcast(broadcast);
        self.arm_gossip(now);
    }

    /// Sends one datagram of broadcasts to the next member in the circle, so that none is left out
    /// by chance (§4.10). Returns whether any waited.
    pub(super) fn forward_broadcasts(&mut self) -> bool {
        let some = self.broadcasts.take_forwarded(self.config.datagram_len_max - HEADER_LEN);
        let has_any = !some.is_empty();
        // In turn 0 a node probes its successor.
        if has_any && let Some(successor) = self.claims.probed(0) {
            let to = self.claims.table().destination(successor);
            self.out.answer(to, Plane::Datagram, Body::Broadcasts(some));
        }
        has_any
    }

    /// Sends `payload` to one member, once, with no acknowledgement: by datagram if it fits one,
    /// else by stream.
    ///
    /// # Errors
    /// [`SendError`]; nothing is sent.
    pub fn send_to(&mut self, to: NodeId, payload: Bytes) -> Result<(), SendError> {
        if self.has_left() {
            return Err(SendError::HasLeft);
        }
        if payload.len() > MESSAGE_LEN_MAX {
            return Err(SendError::TooLong { len: payload.len() });
        }
        let table = self.claims.table();
        let is_live = |&slot: &Slot| slot != LOCAL && table.get(slot).state.is_live();
        let slot = table.find(to).filter(is_live).ok_or(SendError::UnknownMember(to))?;
        let len = HEADER_LEN + MESSAGE_HEADER_LEN_MAX + RUN_LEN + 3 + payload.len();
        let plane =
            if len <= self.config.datagram_len_max { Plane::Datagram } else { Plane::Stream };
        let body = Body::Payload { target: table.run(slot), payload };
        self.out.send(Intent::to_member(table, slot, plane, body));
        Ok(())
    }

    /// A broadcast comes, from its origin or passed on (§4.10).
    pub(super) fn on_broadcast(
        &mut self,
        now: Now,
        speaker: &Speaker,
        origin: Run,
        number: u32,
        stamp: Timestamp,
        payload: &[u8],
    ) {
        if number == 0 || payload.len() > BROADCAST_LEN_MAX {
            return self.out.stats.broadcasts_stale += 1;
        }
        if speaker.is_proven && speaker.slot.is_some() {
            return self.take_broadcast(now, origin, number, stamp, payload);
        }
        // A forged broadcast would use up the number of a true one.
        let wait = self.prober.answer_wait(&self.config);
        self.addresses.ask_unproven(&mut context!(self, now), wait, &self.checks, speaker);
        match self.pings.question(speaker).map(|question| &mut question.broadcasts) {
            Some(kept) if kept.len() < BROADCASTS_KEPT_MAX => {
                let payload = Bytes::copy_from_slice(payload);
                kept.push(Broadcast { origin, seq: number, stamp, payload });
            }
            _ => self.out.stats.broadcasts_stale += 1,
        }
    }

    /// Emits a broadcast that came from the proven address of a member, and passes it on.
    pub(super) fn take_broadcast(
        &mut self,
        now: Now,
        origin: Run,
        number: u32,
        stamp: Timestamp,
        payload: &[u8],
    ) {
        if self.claims.table().find_run(origin).is_none_or(|slot| slot == LOCAL) {
            return self.out.stats.broadcasts_stale += 1;
        }
        match self.broadcasts.admit(origin, number) {
            Verdict::Seen => self.out.stats.broadcasts_seen += 1,
            Verdict::Unknown => self.out.stats.broadcasts_stale += 1,
            Verdict::New => {
                let payload = Bytes::copy_from_slice(payload);
                let [_, relayed] = self.claims.broadcasts();
                if relayed < RELAYED_BROADCASTS_MAX {
                    let payload = payload.clone();
                    self.spread(now, Broadcast { origin, seq: number, stamp, payload });
                } else {
                    self.out.stats.broadcasts_shed += 1;
                }
                self.out.emit(Event::Broadcast { from: origin.id, number, stamp, payload });
            }
        }
    }
}
