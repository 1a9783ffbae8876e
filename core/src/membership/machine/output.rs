//! The outputs of the machine: events, deadlines, dials and payloads. A payload is encoded at the
//! moment it is sent (`docs/protocol.md` §2.3, §4.6).

use alloc::vec::Vec;
use core::net::SocketAddr;

use crate::clock::SharedHlc;
#[cfg(feature = "fuzzing")]
use crate::id::Incarnation;
use crate::id::{Epoch, Fence, NodeId};
#[cfg(feature = "fuzzing")]
use crate::membership::SilenceStep;
use crate::membership::claims::Claims;
use crate::membership::gossip::rumors::Broadcast;
use crate::membership::leave;
use crate::membership::shared::context::context;
use crate::membership::shared::outbox::{Body, Destination, Intent, Plane, Transmit};
use crate::membership::sync::AntiEntropy;
use crate::membership::table::LOCAL;
use crate::membership::table::ring::Slot;
use crate::membership::types::due::First;
use crate::membership::{Config, Event, Membership, STREAM_LEN_MAX, State, TimeoutReason};
use crate::rng::Rng;
use crate::time::{Instant, Now};
use crate::wire::datagram::{Digest, Header, encode};

/// The number of other members suggested to a peer when this node is too busy to send it the member
/// table.
const ALTERNATIVES: usize = 8;

/// The minimum encoded length, in bytes, of a claim that a member has left.
const DEPARTURE_LEN_MIN: usize = 22;

impl Membership {
    /// Returns the next event, if there is one.
    #[inline]
    pub fn poll_event(&mut self) -> Option<Event> {
        self.out.next_event()
    }

    /// Returns the time at which [`handle_timeout`](Self::handle_timeout) must next be called;
    /// `None` if no timer is armed. Any input or command can change it.
    pub fn poll_timeout(&self) -> Option<Instant> {
        self.next_timeout().map(|(at, _)| at)
    }

    /// Returns the reason for the next timeout, if there is one.
    pub fn timeout_reason(&self) -> Option<TimeoutReason> {
        self.next_timeout().map(|(_, reason)| reason)
    }

    /// Returns the earliest deadline and its reason. [`TimeoutReason`] describes each timer.
    // Inlining lets `poll_timeout` skip tracking the reason.
    #[inline(always)]
    pub(super) fn next_timeout(&self) -> Option<(Instant, TimeoutReason)> {
        let has_left = self.has_left();
        let farewell = self.leave.due();
        // A node whose leave is complete, or that was evicted, has no timers.
        if has_left && farewell.is_none() {
            return None;
        }

        // Of equal deadlines, the one offered first is handled first. The initial value means that
        // there is no deadline, and its reason is never returned.
        let mut first =
            First { at: Instant::from_nanos(u64::MAX), reason: TimeoutReason::Tombstone };
        if self.is_joined() && !has_left {
            first.offer(Some(self.prober.probe.due()), TimeoutReason::Probe);
            first.offer(Some(self.silence.due()), TimeoutReason::Silence);
        }
        // After a pause, `handle_timeout` is due at once, even if the node has not joined. It ends
        // the interrupted probes and link tests without a verdict (§4.4.1).
        first.offer(self.woke_at, TimeoutReason::Probe);

        first.offer(self.claims.suspicions().next_deadline(), TimeoutReason::Suspicion);
        first.offer(self.pings.due(), TimeoutReason::Relay);
        first.offer(self.checks.due(), TimeoutReason::Check);
        first.offer(self.crashes.due(), TimeoutReason::Refusal);
        if !has_left {
            first.offer(self.fitness.due(), TimeoutReason::Quarantine);
            first.offer(self.contact.due(), TimeoutReason::Contact);
            first.offer(self.roll_call.due(), TimeoutReason::RollCall);
            first.offer(self.fallback.due(), TimeoutReason::Datagrams);
        }
        first.offer(self.gossip.due(), TimeoutReason::Gossip);
        first.offer(self.sync.due(), TimeoutReason::Sync);
        first.offer(self.join.due(), TimeoutReason::Join);
        first.offer(self.reconnect.due(), TimeoutReason::Reconnect);
        first.offer(farewell, TimeoutReason::Leave);

        let tombstone = self.claims.table().oldest_tombstone();
        first.offer(
            tombstone.map(|(since, _)| since.plus(self.config.tombstone_lifetime)),
            TimeoutReason::Tombstone,
        );

        (first.at < Instant::from_nanos(u64::MAX)).then_some((first.at, first.reason))
    }

    /// Replaces the contents of `buf` with the next payload, and returns its recipient and
    /// transport. Returns `None` if there is nothing to send.
    ///
    /// A datagram is at most `datagram_len_max` bytes long, and a stream payload at most
    /// 32,768.
    #[inline]
    pub fn poll_transmit(&mut self, now: Now, buf: &mut Vec<u8>) -> Option<Transmit> {
        // Most calls find nothing, and need no encoder.
        if self.out.lens().0 == 0 && self.sync.transfers_len() == 0 {
            buf.clear();
            return None;
        }
        self.write_next(now, buf)
    }

    fn write_next(&mut self, now: Now, buf: &mut Vec<u8>) -> Option<Transmit> {
        let Self { config, fence, clock, rng, claims, sync, .. } = self;
        let mut encoder = Encoder { now, config, fence: *fence, clock, rng, claims, sync };
        while let Some(intent) = self.out.next() {
            buf.clear();
            if encoder.write(&intent, buf) {
                self.out.stats.count_out(intent.plane, buf.len());
                let redials = matches!(intent.body, Body::Redial { .. });
                return Some(Transmit { to: intent.to, plane: intent.plane, redials });
            }
        }
        buf.clear();
        let to = encoder.sync.next_receiver()?;
        encoder.write_header(encoder.claims.table().version_of(to.id, None), buf);
        let cx = context!(self, now);
        self.sync.write_chunk(&cx, buf);
        self.out.stats.count_out(Plane::Stream, buf.len());
        Some(Transmit::new(to, Plane::Stream))
    }

    /// Returns the next address to dial as a test for a crash. Dial it, drop any resulting
    /// connection, and report the outcome to [`handle_dialed`](Self::handle_dialed).
    ///
    /// Report a dial as failed after 1.5 s, which leaves time to resend a lost first packet.
    /// Wait 2.5 s on Windows, which reports a refusal only after 2 s.
    #[inline]
    pub fn poll_dial(&mut self) -> Option<SocketAddr> {
        self.crashes.dials.pop()
    }

    /// Returns `true` once for each round of joining. The caller must then resolve the seeds' names
    /// again, and call [`handle_seeds`](Self::handle_seeds).
    #[inline]
    pub fn poll_lookup(&mut self) -> bool {
        self.join.poll_lookup()
    }

    /// Returns the members to which the driver must keep a connection open, even when idle. A
    /// closed connection is the first sign that the member has crashed.
    ///
    /// Dial each one that has no connection. Other idle connections may be closed.
    pub fn lifelines(&self) -> &[Destination] {
        &self.crashes.lifelines
    }

    /// Returns a counter that rises whenever [`lifelines`](Self::lifelines) changes.
    pub(crate) const fn lifelines_version(&self) -> u64 {
        self.crashes.version
    }

    /// Returns the id and epoch of the member being probed, and the probe's start time. If any
    /// connection has received bytes from it since then, call [`handle_heard`](Self::handle_heard)
    /// before the next [`handle_timeout`](Self::handle_timeout).
    pub fn on_trial(&self) -> Option<(NodeId, Epoch, Instant)> {
        let round = self.prober.probe.round()?;
        Some((round.target.id, round.target.epoch, round.began))
    }

    /// Returns the id, epoch and incarnation of the member being probed, and the probe's deadline.
    #[cfg(feature = "fuzzing")]
    pub fn probed(&self) -> Option<(NodeId, (Epoch, Incarnation), Instant)> {
        let round = self.prober.probe.round()?;
        Some((round.target.id, round.life, round.ends))
    }

    /// Returns the next step of a node that hears no member, and its time (§4.18.5).
    #[cfg(feature = "fuzzing")]
    pub const fn silence(&self) -> (SilenceStep, Instant) {
        (self.silence.step(), self.silence.due())
    }

    /// Returns whether the last probe has failed without an accusation (§4.4.2).
    #[cfg(feature = "fuzzing")]
    pub const fn has_delayed_accusation(&self) -> bool {
        self.prober.starvation.has_delayed()
    }
}

/// Encodes queued messages with the node's current records, rumours and clock.
struct Encoder<'a> {
    now: Now,
    config: &'a Config,
    fence: Fence,
    clock: &'a SharedHlc,
    rng: &'a mut Rng,
    claims: &'a mut Claims,
    sync: &'a AntiEntropy,
}

impl Encoder<'_> {
    /// Encodes `intent` into `buf`: the header, the body, and the attached records and rumours.
    /// Returns `false` if the payload has only a header, and should not be sent.
    #[inline(always)]
    fn write(&mut self, intent: &Intent, buf: &mut Vec<u8>) -> bool {
        let version = self.claims.table().version_of(intent.to.id, intent.peer);
        self.write_header(version, buf);
        let header_len = buf.len();
        self.write_body(intent, buf);

        // A user message may leave no space for attached records. A later payload carries them.
        let limit = match intent.plane {
            Plane::Datagram => self.config.datagram_len_max,
            Plane::Stream => STREAM_LEN_MAX,
        };
        let mut write_fitting = |slot, with_details| {
            let len = buf.len();
            self.claims.write_record(slot, self.now.mono, with_details, buf);
            if buf.len() > limit {
                buf.truncate(len);
            }
        };

        // Attach the recipient's record if it is not alive (`docs/protocol.md` §4.5.2).
        if let Some(slot) = self.accused_recipient(intent) {
            write_fitting(slot, false);
        }
        if intent.has_own_claim {
            write_fitting(LOCAL, true);
        }
        // §4.11.6: attach recent departures, because the members that acknowledged them may be
        // leaving too.
        if matches!(intent.body, Body::Leave { .. } | Body::LeaveAck { .. }) {
            let table = self.claims.table();
            let departed = leave::departures(table, self.now.mono, self.config);
            let others = departed.filter(|&slot| Some(table.get(slot).id) != intent.to.id);
            others.take(limit / DEPARTURE_LEN_MIN).for_each(|slot| write_fitting(slot, false));
        }

        if intent.carries_rumors {
            // A stream payload takes no more rumours than a datagram. The rest go to other members.
            let limit = limit.min(self.config.datagram_len_max);
            self.claims.write_rumors(self.now.mono, self.config, intent.plane, limit, buf);
        }

        debug_assert!(buf.len() <= limit, "a payload fits its datagram or gossip frame");
        buf.len() > header_len
    }

    /// Returns the slot of the recipient of `intent`, if its record is to be attached so that it
    /// can refute it: the record is not alive (§4.5.2).
    #[inline(always)]
    fn accused_recipient(&self, intent: &Intent) -> Option<Slot> {
        // The slot may have been freed or reused since the message was queued.
        let slot = intent.peer?;
        let record = self.claims.table().try_get(slot)?;
        let is_accused = Some(record.id) == intent.to.id && record.state != State::Alive;
        is_accused.then_some(slot)
    }

    fn write_header(&self, version: u8, buf: &mut Vec<u8>) {
        let own = self.claims.table().local();
        let header = Header {
            version,
            fence: self.fence,
            sender: own.id,
            epoch: own.epoch,
            stamp: self.clock.tick(self.now.wall),
        };
        header.encode(buf);
    }

    #[inline(always)]
    fn write_body(&mut self, intent: &Intent, buf: &mut Vec<u8>) {
        match &intent.body {
            Body::Ping { seq, target } | Body::Redial { seq, target } => {
                encode::ping(buf, *seq, *target);
            }
            Body::PingReq { seq, target, budget_ms } => {
                encode::ping_req(buf, *seq, *target, *budget_ms);
            }
            Body::Ack { seq } => {
                encode::ack(buf, *seq, self.claims.table().local().incarnation);
            }
            Body::AckFor { seq, subject } | Body::LeaveAck { seq, subject } => {
                encode::ack_for(buf, *seq, *subject);
            }
            Body::Nack { seq, subject } => encode::nack(buf, *seq, *subject),
            Body::Gossip => {}
            Body::Broadcasts(broadcasts) => {
                for Broadcast { origin, seq, stamp, payload } in broadcasts {
                    encode::broadcast(buf, *origin, *seq, *stamp, payload);
                }
            }
            Body::Claim(id) => {
                if let Some(slot) = self.claims.table().find(*id) {
                    self.claims.write_record(slot, self.now.mono, false, buf);
                }
            }
            Body::Over { run, incarnation } => encode::over(buf, *run, *incarnation),
            Body::Vote { subject, vote } => encode::vote(buf, *subject, *vote),
            Body::Payload { target, payload } => encode::payload(buf, *target, payload),
            Body::SyncRequest { exchange, is_joining } => {
                // §4.7.1: a joiner gets the whole table, so finer hashes would save nothing.
                if !is_joining
                    && let Some(finer) = self.sync.finer_digest(self.config, self.claims.table())
                {
                    encode::finer(buf, &finer);
                }

                let buckets = self.sync.digest(self.claims.table(), *is_joining);
                let buckets = buckets.map(u64::to_le_bytes);
                let digest = Digest::Buckets(&buckets);
                self.write_sync_request(*exchange, *is_joining, digest, buf);
            }
            Body::ShortSyncRequest { exchange } => {
                let digest = Digest::short(self.claims.table().digest());
                self.write_sync_request(*exchange, false, digest, buf);
            }
            Body::SyncBusy { exchange } => {
                encode::sync_busy(buf, *exchange);

                // §4.7: name other members that the requester can ask instead.
                let table = self.claims.table();
                let asker = intent.to.id.and_then(|id| table.find(id)).unwrap_or(LOCAL);
                let others = table.draw_live(self.rng, ALTERNATIVES, asker);
                for slot in core::iter::once(LOCAL).chain(others) {
                    self.claims.write_record(slot, self.now.mono, true, buf);
                }
            }
            Body::Leave { seq } => encode::leave(buf, *seq),
            Body::Conflict { rival, addr, is_awaited } => {
                encode::conflict(buf, *rival, *addr, *is_awaited);
            }
            Body::Unreached { addr } => encode::unreached(buf, *addr),
        }
    }

    fn write_sync_request(
        &self,
        exchange: u32,
        is_joining: bool,
        digest: Digest<'_>,
        buf: &mut Vec<u8>,
    ) {
        if let Some(own) = self.claims.update_of(LOCAL, self.now.mono, true) {
            encode::sync_request(buf, exchange, is_joining, digest, &own);
        }
    }
}
