//! Incoming payloads: identifies the sender, checks what it may send, and routes each message to
//! its part of the machine (`docs/protocol.md` §2.3). The handlers for pings and their answers are
//! in [`pings`](super::pings), and those for the member table in [`exchanges`](super::exchanges).
//!
//! The *speaker* is the sender of the payload. A *run* is one process lifetime of a node. A *slot*
//! is a node's place in the member table. A *plane* is a transport: datagrams or streams.

use core::mem::replace;

use bytes::Bytes;

use crate::clock::Timestamp;
use crate::id::Incarnation;
use crate::membership::claims::{ClaimOutcome, Effect};
use crate::membership::gossip::broadcasts::Novelty;
use crate::membership::gossip::rumors::Broadcast;
use crate::membership::probe::relay;
use crate::membership::shared::context::context;
use crate::membership::shared::outbox::{Body, Destination, Intent, Plane};
use crate::membership::shared::speaker::{Speaker, Via};
use crate::membership::sync::parts::{Parts, Theirs};
use crate::membership::table::LOCAL;
use crate::membership::table::lookup::Lookahead;
use crate::membership::table::ring::Slot;
use crate::membership::{
    BROADCAST_LEN_MAX, BROADCASTS_KEPT_MAX, Cause, Event, HEARSAY_MAX, MESSAGE_LEN_MAX,
    MESSAGES_KEPT_MAX, Membership, RELAYED_BROADCASTS_MAX, State, leave,
};
use crate::time::Now;
use crate::wire::Reader;
use crate::wire::datagram::{self, Header, HeaderError, Message, Next, Run};
use crate::wire::update::Update;

impl Membership {
    /// Handles one payload that arrived over `plane`, and whose replies go to `reply`. Drops it
    /// unless its header names another run in this cluster.
    pub(super) fn receive(&mut self, now: Now, reply: Destination, plane: Plane, bytes: &[u8]) {
        let mut reader = Reader::new(bytes);
        let header = match Header::decode(&mut reader) {
            Ok(header) => header,
            Err(HeaderError::Malformed) => {
                self.out.stats.malformed += 1;
                return;
            }
            Err(HeaderError::ForeignVersion) => {
                self.out.stats.foreign_version += 1;
                return;
            }
        };
        if header.fence != self.fence {
            return self.foreign.hear(&mut context!(self, now), reply.addr, None);
        }

        // A payload over a connection must come from the node that the connection's hello names.
        let is_own_run =
            header.sender == self.local_id() && header.epoch == self.claims.table().local().epoch;
        if is_own_run || reply.id.is_some_and(|id| id != header.sender) {
            self.out.stats.misdirected += 1;
            return;
        }

        // A timestamp that is too far ahead is only reported. The payload is still read.
        if let Err(refusal) = self.clock.observe(now.wall, header.stamp) {
            self.out.refused_stamp = Some((header.sender, refusal));
            self.out.stats.stamps_refused += 1;
        }

        // On a quiet network, every second datagram is an ack from the current probe's target.
        let table = self.claims.table();
        let guess = self.prober.probe.round().map(|round| round.slot);
        let speaker = self.addresses.speaker(table, guess, &header, reply, plane);
        if self.out.certified.shuts_out(table, &speaker) {
            self.out.stats.misdirected += 1;
            return;
        }

        self.addresses.answer_len_max = bytes.len();
        if self.is_done() {
            let mut cx = context!(self, now);
            return leave::answer_farewells(&mut cx, &mut self.addresses, &speaker, &mut reader);
        }

        // §4.3.6: any payload of a probed member shows that it is alive, unless its source may be
        // forged.
        if speaker.is_proven {
            self.handle_heard(speaker.run.id, speaker.run.epoch);
        }
        self.read_messages(now, &speaker, &mut reader);

        let mut cx = context!(self, now);
        if speaker.is_proven {
            self.roll_call.heard(speaker.run);
        }
        self.contact.heard(&mut cx, &speaker);
        self.leave.review(&mut cx);
    }

    /// Routes each message of a payload from `speaker`. Some messages change how the rest of the
    /// payload is read, so those are handled here, and the others in `on_message`.
    #[inline(always)]
    fn read_messages(&mut self, now: Now, speaker: &Speaker, reader: &mut Reader<'_>) {
        let mut via = speaker.via(self.claims.table());
        let life_before = self.claims.table().local().rank().life();
        let mut is_accused = false;
        let mut has_voted = false;

        let is_member = speaker.is_proven
            && self.claims.table().find_live_from(speaker.slot, speaker.run).is_some();
        if is_member {
            self.silence.restart(now.mono, &self.config);
        }

        // §4.9.9: `hearsay` is the number of claims about third parties that a non-member may still
        // make in this payload; `None` means no limit.
        let mut hearsay = (!is_member).then_some(HEARSAY_MAX);
        // A Finer message refines the SyncRequest or SyncChunk that follows it (§4.7.1).
        let mut finer: &[u8] = &[];
        let mut ahead = Lookahead::default();

        loop {
            let payload = *reader;
            if let Some(update) = datagram::next_update(reader) {
                let guess = ahead.next(self.claims.table(), payload);
                is_accused |= self.claims.is_accusation(&update);
                self.hear_claim(now, speaker, &update, guess, via, &mut hearsay);
                continue;
            }

            match datagram::next(reader) {
                Next::Message(Message::Finer(parts)) => finer = parts,
                Next::Message(Message::SyncRequest { exchange, is_joining, digest, ref own }) => {
                    let theirs = Theirs { digest, finer };
                    self.on_sync_request(now, speaker, exchange, is_joining, theirs, own);
                }
                Next::Message(Message::SyncChunk { exchange, is_reply, is_last, mask }) => {
                    let parts = Parts::named(mask, finer);
                    // §4.9.9: the answer to this node's own request is accepted whole.
                    if is_reply && self.sync.is_asked(speaker, exchange) {
                        hearsay = None;
                    }
                    via = self.on_sync_chunk(now, speaker, exchange, is_reply, is_last, parts);
                }
                // The claims that follow name other members to ask for the table (§4.7).
                Next::Message(Message::SyncBusy { exchange }) => {
                    via = Via::Transfer;
                    if self.sync.is_asked(speaker, exchange) {
                        hearsay = None;
                    }
                    if self.take_exchange(now, speaker, exchange).is_some() {
                        self.sync.ask_elsewhere(&mut context!(self, now));
                    }
                }
                // §4.6: an unverified sender gets one reply per payload, however many requests it
                // holds, so that replies are no longer than the payload.
                Next::Message(
                    Message::Ping { .. } | Message::PingReq { .. } | Message::Leave { .. },
                ) if !speaker.is_proven && self.addresses.answer_len_max == 0 => {
                    self.out.stats.misdirected += 1;
                }
                // §4.15.3: only a payload's first vote counts, because each costs a scan of the
                // table.
                Next::Message(Message::Vote { .. }) if replace(&mut has_voted, true) => {
                    self.out.stats.misdirected += 1;
                }
                Next::Message(message) => self.on_message(now, speaker, &message),
                Next::UnknownKind => self.out.stats.unknown_kind += 1,
                Next::Malformed => {
                    self.out.stats.malformed += 1;
                    break;
                }
                Next::End => break,
            }
        }

        self.end_payload(now, speaker);

        // §4.2: an accuser is answered directly. A new epoch or incarnation means that the node has
        // refuted a claim in this payload.
        if is_accused || self.claims.table().local().rank().life() != life_before {
            self.answer_accuser(now, speaker);
        }
    }

    /// Does the work that must wait until all messages of a payload from `speaker` are read:
    /// completes a table exchange, verifies the source address, and records the sign of life.
    #[inline(always)]
    fn end_payload(&mut self, now: Now, speaker: &Speaker) {
        let mut cx = context!(self, now);
        self.sync.end(&mut cx);

        // Nearly all senders are verified, so this is usually skipped.
        if !speaker.is_proven {
            let wait = self.prober.answer_wait(cx.config);
            self.addresses.ask_unproven(&mut cx, wait, &self.checks, speaker);
        }

        self.fitness.hear_of_member(&cx, speaker);
        if self.crashes.heard(now.mono, speaker) {
            self.carry_out_refusals(now);
        }
    }

    /// Handles one claim from `speaker`: refuses it, sets it aside for an address check, or applies
    /// it.
    ///
    /// `hearsay` is the number of claims about third parties that a non-member may still make in
    /// this payload; `None` means no limit. `guess` is the table slot to try first.
    fn hear_claim(
        &mut self,
        now: Now,
        speaker: &Speaker,
        update: &Update<'_>,
        guess: Option<Slot>,
        via: Via,
        hearsay: &mut Option<usize>,
    ) {
        if let Some(left) = hearsay {
            if self.is_hearsay(speaker, update) {
                let Some(fewer) = left.checked_sub(1) else {
                    self.out.stats.updates_refused += 1;
                    return;
                };
                *left = fewer;
            }
            // §4.9.9: an unknown live member that a non-member reports must answer a ping first.
            if update.state.is_live() && self.claims.table().find(update.id).is_none() {
                return self.ask(now, update, via);
            }
        }

        if self.out.certified.refuses(&context!(self, now), speaker.plane, update) {
            // §4.9.12: a datagram cannot prove this claim. An exchange with the sender uses a
            // connection, and brings the claim again if it is true.
            self.out.stats.updates_refused += 1;
            if self.claims.table().find(speaker.run.id).is_some() {
                self.carry_out_one(now, Effect::SyncSoon(speaker.run.id));
            }
            return;
        }

        if self.claims.is_repetition(update, guess) {
            return self.out.stats.count_claim(ClaimOutcome::Stale);
        }

        // §4.9.13: an old member that this node does not know may have ended long ago, so it must
        // answer a ping first.
        if update.state.is_live()
            && self.sync.should_know(self.claims.table(), update.epoch)
            && via != Via::FirstTransfer
            && self.claims.table().find(update.id).is_none()
        {
            return self.ask(now, update, via);
        }

        // §4.15.6: a crash reported over a connection is believed only within limits. Beyond them
        // it is doubted, like one in a datagram.
        let is_crash_report = update.cause == Some(Cause::Refused) && via == Via::Link;
        let table = self.claims.table();
        let is_trusted =
            !is_crash_report || self.crashes.admits_claim(now.mono, table, speaker.run.id, update);
        self.apply(now, update, if is_trusted { via } else { Via::Gossip });

        // §4.9.2: a member that reports another run as alive has admitted it.
        if hearsay.is_none() && update.state == State::Alive && update.id != speaker.run.id {
            self.checks.handle_admitted_elsewhere(Run { id: update.id, epoch: update.epoch });
        }
    }

    /// Returns whether `update` counts towards the limit on the claims of a non-member, `speaker`.
    /// Claims about the sender or the local node do not (§4.9.9).
    #[inline]
    fn is_hearsay(&self, speaker: &Speaker, update: &Update<'_>) -> bool {
        // §4.11.6: a member that has left may still report that others have left.
        let is_handed_over = update.state == State::Left
            && update.details.is_none()
            && speaker.is_proven
            && self.claims.table().find_run(speaker.run).is_some();
        !is_handed_over && ![self.local_id(), speaker.run.id].contains(&update.id)
    }

    /// Routes one message from `speaker` that does not affect the rest of its payload.
    fn on_message(&mut self, now: Now, speaker: &Speaker, message: &Message<'_>) {
        // Any answer shows that packets pass in both directions, whichever ping it belongs to.
        if matches!(message, Message::Ack { .. } | Message::AckFor { .. } | Message::Nack { .. }) {
            let mut cx = context!(self, now);
            self.contact.answered(&mut cx, speaker);
            self.crashes.outage.handle_answer(&cx, speaker);
            if self.fallback.answered(&mut self.out.streams, speaker) {
                self.announce_planes(now);
            }
        }

        let mut cx = context!(self, now);
        match *message {
            Message::Ping { seq, target } => self.on_ping(speaker, seq, target),
            Message::PingReq { seq, target, budget_ms } => {
                let addresses = &mut self.addresses;
                let awareness = self.prober.awareness;
                relay::ask(&mut cx, addresses, awareness, speaker, seq, target, budget_ms);
            }
            Message::Ack { seq, incarnation } => {
                self.on_ack(now, speaker, seq, speaker.run, incarnation);
            }
            Message::AckFor { seq, subject } => {
                self.on_ack(now, speaker, seq, subject, Incarnation::ZERO);
            }
            Message::Nack { seq, subject } => self.on_nack(now, speaker, seq, subject),
            Message::Broadcast { origin, seq, stamp, payload } => {
                self.on_broadcast(now, speaker, origin, seq, stamp, payload);
            }
            Message::Payload { payload, .. } if payload.len() > MESSAGE_LEN_MAX => {
                self.out.stats.malformed += 1;
            }
            // §4.10.1: deliver a user message only to the run that it was meant for, not to a new
            // owner of the address. The user sees the sender's id, so the source must be verified
            // as far as possible without keys.
            Message::Payload { target, .. }
                if target != cx.table.run(LOCAL) || speaker.slot.is_none() =>
            {
                self.out.stats.misdirected += 1;
            }
            Message::Payload { payload, .. } if !speaker.is_proven => {
                self.keep_until_verified(now, speaker, payload);
            }
            Message::Payload { payload, .. } => {
                let payload = Bytes::copy_from_slice(payload);
                self.out.emit(Event::Message { from: speaker.run.id, payload });
            }
            Message::Leave { seq } => {
                leave::acknowledge(&mut cx, &mut self.addresses, speaker, seq);
            }
            Message::Vote { subject, vote } => {
                let ping_wait = self.prober.round_trip.refusal_wait(&self.config);
                self.crashes.voted(&mut cx, ping_wait, speaker, subject, vote);
                self.carry_out_refusals(now);
            }
            Message::Conflict { rival, addr, is_awaited } => {
                self.checks.reports.hear_conflict(&mut cx, rival, addr, is_awaited);
            }
            // §4.8.5: a member sends this report over the joiner's connection.
            Message::Unreached { addr } => {
                if speaker.plane == Plane::Stream {
                    self.checks.reports.hear_unreached(&mut cx, addr);
                }
            }
            Message::Update(_)
            | Message::Finer(_)
            | Message::SyncRequest { .. }
            | Message::SyncChunk { .. }
            | Message::SyncBusy { .. } => {
                // `read_messages` handles these kinds itself, and does not pass them on.
                unreachable!("read_messages takes these itself, and updates before them")
            }
        }
    }

    /// Buffers a user message from an unverified address until that address has answered a ping.
    /// Drops it if the address cannot be verified now, or its buffer is full (§4.9.6).
    fn keep_until_verified(&mut self, now: Now, speaker: &Speaker, payload: &[u8]) {
        let wait = self.prober.answer_wait(&self.config);
        self.addresses.ask_unproven(&mut context!(self, now), wait, &self.checks, speaker);

        match self.pings.question(speaker).map(|question| &mut question.messages) {
            Some(kept) if kept.len() < MESSAGES_KEPT_MAX => {
                kept.push(Bytes::copy_from_slice(payload));
            }
            _ => self.out.stats.misdirected += 1,
        }
    }

    /// Sends the local node's current record to `speaker`, to refute its accusation. Attaches the
    /// record to the reply that was just queued, if there is one. Waits if the sender's address is
    /// unverified.
    fn answer_accuser(&mut self, now: Now, speaker: &Speaker) {
        if self.has_left() {
            return;
        }
        if !speaker.is_proven {
            // Defer the reply until the accuser's address is verified.
            if let Some(question) = self.pings.question(speaker) {
                question.is_accuser = true;
            }
            return;
        }

        let table = self.claims.table();
        // The record is not attached to a user message, which may leave no space for it.
        let last = self.out.last_to(speaker.reply.addr);
        if let Some(intent) = last.filter(|intent| !matches!(intent.body, Body::Payload { .. })) {
            intent.has_own_claim = true;
        } else if let Some(slot) = table.find(speaker.run.id).filter(|&slot| slot != LOCAL) {
            // Look the slot up again: this payload may have pushed the sender's tombstone out of
            // the table.
            let gossip = Intent::to_member(table, slot, Plane::Datagram, Body::Gossip);
            self.out.send(Intent { has_own_claim: true, ..gossip });
        }
        self.arm_gossip(now);
    }

    /// Handles a received broadcast, direct or relayed (§4.10). Accepts it from a member's verified
    /// address, buffers it while that address is being verified, and otherwise drops it.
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
            self.out.stats.broadcasts_stale += 1;
            return;
        }
        if speaker.is_proven && speaker.slot.is_some() {
            return self.take_broadcast(now, origin, number, stamp, payload);
        }

        // Verify the source first: a forged broadcast would use up the number of a real one.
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

    /// Emits a broadcast from a verified source as an event, and queues it for relaying. Drops it
    /// if it is a duplicate, too old, or from an unknown origin.
    pub(super) fn take_broadcast(
        &mut self,
        now: Now,
        origin: Run,
        number: u32,
        stamp: Timestamp,
        payload: &[u8],
    ) {
        // Duplicates are tracked only for runs in the table, which bounds the memory for that.
        if self.claims.table().find_run(origin).is_none_or(|slot| slot == LOCAL) {
            self.out.stats.broadcasts_stale += 1;
            return;
        }

        match self.broadcasts.admit(origin, number) {
            Novelty::Seen => self.out.stats.broadcasts_seen += 1,
            Novelty::Unknown => self.out.stats.broadcasts_stale += 1,
            Novelty::New => {
                let payload = Bytes::copy_from_slice(payload);
                // §4.10: a full queue only stops the relaying. The user still gets the broadcast.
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
