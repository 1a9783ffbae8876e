//! The inputs of the machine: payloads, outcomes of connections, and time.

use core::net::SocketAddr;

use crate::address::Address;
use crate::id::{Epoch, NodeId};
use crate::membership::claims::{ClaimInputs, Effect};
use crate::membership::probe::{ProbeStep, relay};
use crate::membership::quarantine::{FitnessInputs, Step};
use crate::membership::shared::context::context;
use crate::membership::shared::outbox::{Body, Destination, Intent, Plane};
use crate::membership::shared::pings::Purpose;
use crate::membership::table::LOCAL;
use crate::membership::{Dialed, Membership, StreamEnd, StreamPeer, TimeoutReason};
use crate::time::Now;
use crate::wire::Reader;
use crate::wire::datagram::{self, HEADER_LEN, Header, Message, Next, Run};

impl Membership {
    /// Handles a datagram received from `from`. One with a malformed header, an unknown version or
    /// another cluster's fence is only counted or reported. A malformed message ends the reading,
    /// and the messages before it still count.
    pub fn handle_datagram(&mut self, now: Now, from: impl Into<Address>, bytes: &[u8]) {
        self.notice_pause(now);
        self.out.stats.datagrams_in += 1;
        self.out.stats.datagram_bytes_in += bytes.len() as u64;
        let reply = Destination::new(from.into().into(), None);
        self.receive(now, reply, Plane::Datagram, bytes);
    }

    /// Handles a decrypted datagram from `from` that may be a replay (`docs/protocol.md` §2.9).
    /// Answers its ping, and ignores the rest.
    ///
    /// Returns `true` if it contains an ack that the machine awaits. It is then no replay, and the
    /// caller passes it to [`Membership::handle_datagram`].
    pub fn handle_unproven(&mut self, from: impl Into<Address>, bytes: &[u8]) -> bool {
        let mut reader = Reader::new(bytes);
        let Ok(header) = Header::decode(&mut reader) else { return false };
        let reply = Destination::new(from.into().into(), Some(header.sender));
        let table = self.claims.table();
        let mut speaker = self.addresses.speaker(table, None, &header, reply, Plane::Datagram);
        if self.out.certified.shuts_out(table, &speaker) {
            return false;
        }

        // A replay proves nothing about its sender, so any reply is limited as for a stranger
        // (§4.6).
        speaker.slot = None;
        speaker.is_proven = false;

        let sender = speaker.run;
        let mut pinged = None;
        // Only the ack of the node's own ping counts, not that of a relayed ping.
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

        if !self.is_done()
            && let Some((seq, target)) = pinged
        {
            self.out.stats.datagrams_in += 1;
            self.out.stats.datagram_bytes_in += bytes.len() as u64;
            self.addresses.answer_len_max = bytes.len();
            self.on_ping(&speaker, seq, target);
        }
        false
    }

    /// Handles a gossip frame received over a connection from `peer`. Drops a payload whose header
    /// names another sender.
    pub fn handle_stream(&mut self, now: Now, peer: StreamPeer, bytes: &[u8]) {
        self.notice_pause(now);
        self.out.stats.streams_in += 1;
        self.out.stats.stream_bytes_in += bytes.len() as u64;
        let reply = Destination { addr: peer.addr, id: Some(peer.id), epoch: Some(peer.epoch) };
        self.receive(now, reply, Plane::Stream, bytes);
    }

    /// Reports that the hello of the peer at `from` named another cluster, `cluster`. The caller
    /// has already closed the connection.
    pub fn handle_foreign_hello(&mut self, now: Now, from: SocketAddr, cluster: &str) {
        self.notice_pause(now);
        self.foreign.hear(&mut context!(self, now), from, Some(cluster));
    }

    /// Handles a connection to `addr` that was refused (ECONNREFUSED), so no process listens there.
    /// Do not report other dial failures here, because they are no evidence.
    pub fn handle_refused(&mut self, now: Now, addr: impl Into<Address>) {
        self.notice_pause(now);
        let addr = SocketAddr::from(addr.into());
        self.contact.refused(self.claims.table(), addr);
        self.checks.refused(addr, now.mono + self.prober.round_trip.refusal_wait(&self.config));
        self.leave.refused(&mut context!(self, now), addr);
    }

    /// Handles a connection to `peer` that has ended unexpectedly, which may mean a crash. Do not
    /// call it if either side sent a go-away, or if this side gave up on the connection.
    pub fn handle_closed(&mut self, now: Now, peer: StreamPeer, end: StreamEnd) {
        self.notice_pause(now);
        let run = Run { id: peer.id, epoch: peer.epoch };
        let ping_wait = self.prober.round_trip.refusal_wait(&self.config);
        let cx = context!(self, now);

        if end == StreamEnd::Orderly
            && let Some(slot) = cx.table.find_live(run)
        {
            self.crashes.outage.handle_closed(&cx, cx.table.addr(slot).ip());
        }
        self.crashes.lost(&cx, ping_wait, run);
        self.carry_out_refusals(now);
    }

    /// Handles the outcome of a dial that [`poll_dial`](Self::poll_dial) requested.
    pub fn handle_dialed(&mut self, now: Now, addr: SocketAddr, dialed: Dialed) {
        self.notice_pause(now);
        if self.is_done() {
            return;
        }
        if dialed == Dialed::Refused {
            self.handle_refused(now, addr);
        }
        let ping_wait = self.prober.round_trip.refusal_wait(&self.config);
        let cx = context!(self, now);
        self.crashes.dialed(&cx, ping_wait, addr, dialed);
        self.carry_out_refusals(now);
    }

    /// Replaces the addresses of the seeds, and starts trying them. Call it after each finished
    /// lookup with the addresses of all seeds, keeping the previous ones of a name whose lookup
    /// failed.
    ///
    /// Of more than [`SEEDS_MAX`](crate::membership::SEEDS_MAX) addresses, each round takes the
    /// next batch.
    pub fn handle_seeds(&mut self, now: Now, addrs: &[SocketAddr]) {
        self.notice_pause(now);
        if !self.has_left() {
            let mut cx = context!(self, now);
            self.join.set_seeds(&mut cx, addrs);
            self.join.try_seeds(&mut cx, &mut self.sync);
        }
    }

    /// Reports that the run being probed has sent any bytes, such as a call, reply or keepalive,
    /// since the time that [`on_trial`](Self::on_trial) returns. The probe then ends without an
    /// accusation (`docs/protocol.md` §4.3.6).
    pub fn handle_heard(&mut self, id: NodeId, epoch: Epoch) {
        self.prober.probe.heard(Run { id, epoch });
        self.prober.starvation.handle_heard(Run { id, epoch });
    }

    /// Handles a stream to `to` that could not be opened, or broke before a frame was sent. Table
    /// exchanges and transfers with `to` fail at once.
    pub fn handle_stream_failed(&mut self, now: Now, to: Destination) {
        self.notice_pause(now);
        let mut cx = context!(self, now);
        if self.sync.stream_failed(&mut cx, to) {
            self.join.tried(now.mono);
        }
    }

    /// Runs all timers that are due. An early call does nothing, and a late one runs each timer
    /// once.
    pub fn handle_timeout(&mut self, now: Now) {
        let mut next = self.next_timeout();
        let Some((due, _)) = next else { return };
        self.note_lateness(now, now.mono.since(due));
        if self.is_waking() {
            self.finish_waking(now);
            next = self.next_timeout();
        }

        // Every handler moves its deadline past `now` or cancels it, so the loop ends. Each reason
        // needs one pass, although many suspicions and tombstones may be due.
        while let Some((_, reason)) = next.filter(|&(at, _)| at <= now.mono) {
            let mut cx = context!(self, now);
            match reason {
                TimeoutReason::Probe => self.on_probe_due(now),
                TimeoutReason::Suspicion => self.on_suspicion_due(now),
                TimeoutReason::Relay => relay::pass(&mut cx),
                TimeoutReason::Check => self.on_checks_due(now),
                TimeoutReason::Refusal => {
                    self.crashes.pass(&cx, self.prober.round_trip.refusal_wait(&self.config));
                    self.carry_out_refusals(now);
                }
                TimeoutReason::Quarantine => self.on_quarantine_due(now),
                TimeoutReason::Contact => self.contact.pass(&mut cx),
                TimeoutReason::RollCall => self.on_roll_call_due(now),
                TimeoutReason::Silence => self.on_silence_due(now),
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

    fn on_gossip_due(&mut self, now: Now) {
        if !self.forward_broadcasts() && !self.claims.has_news() {
            return self.gossip.rest();
        }
        let table = self.claims.table();
        let fanout = self.gossip.tick(now.mono, &self.config);
        for slot in table.draw_live(&mut self.rng, fanout, LOCAL) {
            self.out.send(Intent::to_member(table, slot, Plane::Datagram, Body::Gossip));
        }
        // Without other members, stop the timer. The rumours stay queued for the first member.
        if !self.is_joined() {
            self.gossip.rest();
        }
    }

    /// Sends one datagram of pending broadcasts to the next member in hash order, so that random
    /// gossip misses no member (§4.10). Returns whether any were pending.
    pub(super) fn forward_broadcasts(&mut self) -> bool {
        let batch = self.broadcasts.take_forwarded(self.config.datagram_len_max - HEADER_LEN);
        let has_any = !batch.is_empty();
        // In turn 0 a node probes its successor.
        if has_any && let Some(successor) = self.claims.probed(0) {
            let to = self.claims.table().destination(successor);
            self.out.answer(to, Plane::Datagram, Body::Broadcasts(batch));
        }
        has_any
    }

    pub(super) fn on_checks_due(&mut self, now: Now) {
        loop {
            let wait = self.prober.answer_wait(&self.config);
            let Some(at) = self.checks.pass(now.mono, wait, &mut self.out) else { return };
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

    /// Begins or advances the probe, and passes its result to the other parts of the machine.
    fn on_probe_due(&mut self, now: Now) {
        let next = match self.prober.probe.round() {
            None => self.prober.next(now, &self.config, &mut self.claims),
            Some(_) => None,
        };

        let mut cx = context!(self, now);
        // §4.16.3: a node in quarantine blames its own link, and accuses no member.
        let may_accuse = !self.fitness.is_in_quarantine();
        match self.prober.pass(&mut cx, next) {
            // More members may be silent (§4.18.1). A node that could not accuse them does not look
            // for them.
            Some(ProbeStep::AskedHelpers { target, ends })
                if may_accuse && !self.prober.starvation.delays(ends, cx.config) =>
            {
                self.roll_call.sample(&mut cx, target, ends);
            }
            // The target lives but has acked no ping, so datagrams may be blocked (§4.19.1).
            Some(ProbeStep::Heard(run)) => {
                self.roll_call.probe_answered();
                self.fallback.doubt(&cx, run);
            }
            Some(ProbeStep::Failed { slot, began, witnesses }) => {
                self.fitness.probe_missed(&cx, began);
                if self.roll_call.probe_failed(now.mono) {
                    // Try the seeds: all members that this node knows may have been replaced.
                    self.join.hurry(now.mono);
                }

                // §4.4.2: a node that is short of CPU delays its accusation.
                let starvation = &mut self.prober.starvation;
                let run = cx.table.run(slot);
                if starvation.handle_failed(now.mono, run, began, cx.config) && may_accuse {
                    self.accuse(now, slot, &witnesses);
                }
            }
            Some(ProbeStep::AskedHelpers { .. }) | None => {}
        }
    }

    pub(super) fn on_quarantine_due(&mut self, now: Now) {
        match self.fitness.next(FitnessInputs::of(now.mono, &self.config, &self.claims)) {
            Some(Step::Ping) => {
                let mut cx = context!(self, now);
                let Some(&slot) = cx.table.draw_live(cx.rng, 1, LOCAL).first() else { return };
                // The ping must stay open until after the link check has ended.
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
