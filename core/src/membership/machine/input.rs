//! The inputs of the machine: payloads, outcomes of connections, and time.

use core::net::SocketAddr;
use core::time::Duration;

use crate::address::Address;
use crate::id::{Epoch, NodeId};
use crate::membership::claims::{ClaimInputs, Effect};
use crate::membership::probe::{ProbeStep, relay};
use crate::membership::quarantine::{FitnessInputs, Step};
use crate::membership::shared::context::context;
use crate::membership::shared::outbox::{Body, Destination, Intent, Plane};
use crate::membership::shared::pings::Purpose;
use crate::membership::table::LOCAL;
use crate::membership::{Dialed, Membership, StreamPeer, TimeoutReason};
use crate::time::{Instant, Now};
use crate::wire::Reader;
use crate::wire::datagram::{self, HEADER_LEN, Header, Message, Next, Run};

impl Membership {
    /// A datagram came from `from`. Whatever it says, nothing but counters changes unless it is
    /// whole, of a known version and of this cluster.
    pub fn handle_datagram(&mut self, now: Now, from: impl Into<Address>, bytes: &[u8]) {
        self.out.stats.datagrams_in += 1;
        self.out.stats.datagram_bytes_in += bytes.len() as u64;
        let reply = Destination::new(from.into().into(), None);
        self.receive(now, reply, Plane::Datagram, bytes);
    }

    /// A sealed datagram from `from` was opened, and may be a replay (`docs/protocol.md` §2.9):
    /// its pings are answered, and nothing else of it is believed. True if it has an ack that the
    /// machine waits for: then it is no replay, and for [`Membership::handle_datagram`].
    pub fn handle_unproven(&mut self, from: impl Into<Address>, bytes: &[u8]) -> bool {
        let mut reader = Reader::new(bytes);
        let Ok(header) = Header::decode(&mut reader) else { return false };
        let reply = Destination::new(from.into().into(), Some(header.sender));
        let table = self.claims.table();
        let mut speaker = self.addresses.speaker(table, None, &header, reply, Plane::Datagram);
        if self.out.certified.shuts_out(table, &speaker) {
            return false;
        }
        (speaker.slot, speaker.is_proven) = (None, false);
        let (sender, mut pinged) = (speaker.run, None);
        // Only a ping that this node has sent for itself counts.
        let awaits =
            |seq, subject| !matches!(self.pings.find(seq, subject), None | Some(Purpose::Relay(_)));
        loop {
            match datagram::next(&mut reader) {
                Next::Message(Message::Ack { seq, .. }) if awaits(seq, sender) => {
                    return true;
                }
                Next::Message(Message::AckFor { seq, subject }) if awaits(seq, subject) => {
                    return true;
                }
                Next::Message(Message::Ping { seq, target }) => pinged = Some((seq, target)),
                Next::Message(_) | Next::UnknownKind => {}
                Next::Malformed | Next::End => break,
            }
        }
        if let Some((seq, target)) = pinged.filter(|_| !self.is_done()) {
            self.out.stats.datagrams_in += 1;
            self.out.stats.datagram_bytes_in += bytes.len() as u64;
            self.addresses.answer_len_max = bytes.len();
            self.on_ping(&speaker, seq, target);
        }
        false
    }

    /// A gossip frame came over a connection from `peer`. A payload that claims another sender is
    /// dropped.
    pub fn handle_stream(&mut self, now: Now, peer: StreamPeer, bytes: &[u8]) {
        self.out.stats.streams_in += 1;
        self.out.stats.stream_bytes_in += bytes.len() as u64;
        let reply = Destination { addr: peer.addr, id: Some(peer.id), epoch: Some(peer.epoch) };
        self.receive(now, reply, Plane::Stream, bytes);
    }

    /// The peer of a stream at `from` said in its hello that it is in another cluster, called
    /// `cluster`. The connection has ended over it; this reports it.
    pub fn handle_foreign_hello(&mut self, now: Now, from: SocketAddr, cluster: &str) {
        self.foreign.hear(&mut context!(self, now), from, Some(cluster));
    }

    /// A connection to `addr` was refused (ECONNREFUSED): nothing listens there. Every other
    /// failure of a dial is no evidence, and is not to be reported here.
    pub fn handle_refused(&mut self, now: Now, addr: impl Into<Address>) {
        let addr = SocketAddr::from(addr.into());
        self.contact.refused();
        self.checks.refused(addr, now.mono + self.prober.round_trip.refusal_wait());
        self.leave.refused(&mut context!(self, now), addr);
    }

    /// A connection with `peer` has ended although neither side had said that it goes away, and not
    /// because this side gave up on it: the stream has ended, or was reset.
    pub fn handle_lost(&mut self, now: Now, peer: StreamPeer) {
        let run = Run { id: peer.id, epoch: peer.epoch };
        let ping_wait = self.prober.round_trip.refusal_wait();
        let cx = context!(self, now);
        self.crashes.lost(&cx, ping_wait, run);
        self.carry_out_refusals(now);
    }

    /// What became of a dial that [`poll_dial`](Self::poll_dial) has asked for.
    pub fn handle_dialed(&mut self, now: Now, addr: SocketAddr, dialed: Dialed) {
        if dialed == Dialed::Refused {
            self.handle_refused(now, addr);
        }
        let ping_wait = self.prober.round_trip.refusal_wait();
        let cx = context!(self, now);
        self.crashes.dialed(&cx, ping_wait, addr, dialed);
        self.carry_out_refusals(now);
    }

    /// The seeds have these addresses at this time, all together: of a name that could not be
    /// looked up, those that it had before. To be called whenever an answer has come. Of more than
    /// [`SEEDS_MAX`](crate::membership::SEEDS_MAX), each round takes the next ones.
    pub fn handle_seeds(&mut self, now: Now, addrs: &[SocketAddr]) {
        if !self.has_left() {
            let mut cx = context!(self, now);
            self.join.set_seeds(&mut cx, addrs);
            self.join.try_seeds(&mut cx, &mut self.sync);
        }
    }

    /// Something has come from this run since it is [`on_trial`](Self::on_trial), of whatever kind:
    /// a call, an answer, a keepalive. The round ends without a verdict (`docs/protocol.md`
    /// §4.3.6).
    pub fn handle_heard(&mut self, id: NodeId, epoch: Epoch) {
        if !self.config.probes_as_published {
            self.prober.probe.heard(Run { id, epoch });
        }
    }

    /// A stream to `to` could not be opened, or broke before the frame was out: whatever waits for
    /// it need not wait on.
    pub fn handle_stream_failed(&mut self, now: Now, to: Destination) {
        let mut cx = context!(self, now);
        if self.sync.stream_failed(&mut cx, to) {
            self.join.tried(now.mono);
        }
    }

    /// Does everything that is due. An early call does nothing; a late one does each thing once.
    pub fn handle_timeout(&mut self, now: Now) {
        let mut next = self.next_timeout();
        if let Some(late) = next.and_then(|(due, _)| self.lateness_of(due, now)) {
            self.excuse_pause(now, late);
            next = self.next_timeout();
        }
        // Every handler moves its own deadline past `now`, or ends what it was for; one pass a
        // reason is all there is to do, but for suspicions and tombstones, of which many
        // may be due.
        while let Some((_, reason)) = next.filter(|&(at, _)| at <= now.mono) {
            let mut cx = context!(self, now);
            match reason {
                TimeoutReason::Probe => self.on_probe_due(now),
                TimeoutReason::Suspicion => self.on_suspicion_due(now),
                TimeoutReason::Relay => relay::pass(&mut cx),
                TimeoutReason::Check => self.on_checks_due(now),
                TimeoutReason::Refusal => {
                    self.crashes.pass(&cx, self.prober.round_trip.refusal_wait());
                    self.carry_out_refusals(now);
                }
                TimeoutReason::Quarantine => self.on_quarantine_due(now),
                TimeoutReason::Contact => self.contact.pass(&mut cx),
                TimeoutReason::RollCall => self.on_roll_call_due(now),
                TimeoutReason::Datagrams => self.fallback.pass(&mut cx),
                TimeoutReason::Gossip => self.on_gossip_due(now),
                TimeoutReason::Sync => {
                    if self.sync.pass(&mut cx) {
                        self.join.tried(now.mono);
                    }
                }
                TimeoutReason::Join => self.join.pass(&mut cx, &mut self.sync),
                TimeoutReason::Reconnect => self.reconnect.pass(&mut cx),
                TimeoutReason::Leave => self.leave.pass(&mut cx),
                TimeoutReason::Tombstone => self.on_tombstone_due(now),
            }
            next = self.next_timeout();
        }
    }

    /// §4.4: a node whose own timers are this late was asleep. What it waited for may lie unread in
    /// its sockets, so it passes no verdict for the time it slept.
    fn excuse_pause(&mut self, now: Now, late: Duration) {
        self.out.stats.pauses += 1;
        self.prober.awareness.worse();
        self.claims.extend_suspicions(late);
        // Relayed pings that are overdue get no nack.
        self.pings.retain(|ping| ping.due().is_none_or(|due| due > now.mono));
        self.checks.extend_all(late);
        self.crashes.refusals.forget_cases();
        self.roll_call.abandon();
        self.fallback.abandon();
        self.fitness.excuse();
        self.contact.extend(late);
        if !self.has_left() {
            self.prober.probe.abandon(now.mono + self.config.probe_timeout_min);
        }
    }

    /// How late the node's own timers are, if it was asleep.
    pub(super) fn lateness(&self, now: Now) -> Option<Duration> {
        self.lateness_of(self.poll_timeout()?, now)
    }

    fn lateness_of(&self, due: Instant, now: Now) -> Option<Duration> {
        let late = now.mono.since(due);
        (self.config.pause_guard && late > self.config.probe_timeout_max).then_some(late)
    }

    fn on_gossip_due(&mut self, now: Now) {
        if !self.forward_broadcasts() && !self.claims.has_news() {
            return self.gossip.rest();
        }
        let (table, fanout) = (self.claims.table(), self.gossip.tick(now.mono, &self.config));
        for slot in table.draw_live(&mut self.rng, fanout, LOCAL) {
            self.out.send(Intent::to_member(table, slot, Plane::Datagram, Body::Gossip));
        }
        // With nobody to gossip to, what waits is kept for whoever comes first, without ticking.
        if !self.is_joined() {
            self.gossip.rest();
        }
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

    pub(super) fn on_checks_due(&mut self, now: Now) {
        while let Some(at) = {
            let wait = self.prober.answer_wait(&self.config);
            self.checks.pass(now.mono, wait, &mut self.out)
        } {
            self.resolve(now, at);
        }
    }

    pub(super) fn on_suspicion_due(&mut self, now: Now) {
        loop {
            let mut inputs =
                ClaimInputs { now: now.mono, config: &self.config, rng: &mut self.rng };
            let Some(changed) = self.claims.expire(&mut inputs) else { return };
            self.carry_out(now, changed);
        }
    }

    pub(super) fn on_tombstone_due(&mut self, now: Now) {
        while let Some(id) = self.claims.forget_due(now.mono, &self.config) {
            self.carry_out_one(now, Effect::Forgot(id));
        }
        self.carry_out_one(now, Effect::Reconnect);
    }

    fn on_probe_due(&mut self, now: Now) {
        let next = match self.prober.probe.round() {
            None => self.prober.next(now, &self.config, &mut self.claims, &mut self.rng),
            Some(_) => None,
        };
        let mut cx = context!(self, now);
        // §4.16.3: in quarantine the fault is the node's own.
        let may_accuse = !self.fitness.is_in_quarantine();
        match self.prober.pass(&mut cx, next) {
            Some(ProbeStep::AskedHelpers { target, ends }) if may_accuse => {
                self.roll_call.sample(&mut cx, target, ends);
            }
            Some(ProbeStep::Heard(run)) => {
                self.roll_call.probe_answered();
                self.fallback.doubt(&cx, run);
            }
            Some(ProbeStep::Failed { slot, began, witnesses }) => {
                self.fitness.probe_missed(&cx, began);
                if self.roll_call.probe_failed(now.mono) {
                    // All members that this node knows may have been replaced.
                    self.join.hurry(now.mono);
                }
                if may_accuse {
                    self.accuse(now, slot, &witnesses);
                }
            }
            Some(ProbeStep::AskedHelpers { .. }) | None => {}
        }
    }

    fn on_roll_call_due(&mut self, now: Now) {
        let wait = self.prober.healthy_wait(&self.config);
        for (id, witnesses) in self.roll_call.pass(&mut context!(self, now), wait) {
            if let Some(slot) = self.claims.table().find(id) {
                self.accuse(now, slot, &witnesses);
                self.roll_call.accused(&context!(self, now), slot);
            }
        }
    }

    pub(super) fn on_quarantine_due(&mut self, now: Now) {
        match self.fitness.next(FitnessInputs::of(now.mono, &self.config, &self.claims)) {
            Some(Step::Ping) => {
                let mut cx = context!(self, now);
                let Some(&slot) = cx.table.draw_live(cx.rng, 1, LOCAL).first() else { return };
                // Later than the end of its check.
                let ends = cx.now + cx.config.suspicion_min() + cx.config.probe_timeout_max;
                let seq = cx.expect_ack(cx.table.run(slot), Purpose::Link, ends);
                cx.out.ping(cx.table, slot, seq, Plane::Datagram);
            }
            Some(Step::Withdraw(cause)) => {
                self.withdraw(now, self.claims.table().local().rank(), cause);
            }
            Some(Step::ComeBack) => self.come_back(now),
            None => {}
        }
    }
}
