//! The user's commands to the machine, such as join, leave and broadcast.

use core::net::SocketAddr;

use bytes::Bytes;

use super::versions;
use crate::address::Address;
use crate::id::NodeId;
use crate::membership::admission::certified::Certified;
use crate::membership::claims::ClaimInputs;
use crate::membership::gossip::rumors::Broadcast;
use crate::membership::leave::EvictError;
use crate::membership::shared::context::context;
use crate::membership::shared::outbox::{Body, Destination, Intent, Plane};
use crate::membership::shared::speaker::Speaker;
use crate::membership::table::LOCAL;
use crate::membership::table::ring::Slot;
use crate::membership::types::local::is_reachable;
use crate::membership::{
    AdvertiseError, BROADCAST_LEN_MAX, BROADCASTS_MAX, BroadcastError, MESSAGE_LEN_MAX, Membership,
    Metadata, MetadataError, SendError,
};
use crate::time::{Instant, Now};
use crate::wire::Reader;
use crate::wire::datagram::{HEADER_LEN, Header, MESSAGE_HEADER_LEN_MAX, RUN_LEN, Run};

impl Membership {
    /// Replaces the metadata as a whole and notifies the cluster.
    ///
    /// # Errors
    /// [`MetadataError::HasLeft`] after [`leave`](Self::leave); nothing changes.
    pub fn set_metadata(&mut self, now: Now, metadata: Metadata) -> Result<(), MetadataError> {
        self.notice_pause(now);
        if self.has_left() {
            return Err(MetadataError::HasLeft);
        }
        let metadata = self.out.streams.announce(metadata);
        if self.claims.table().local().metadata == metadata {
            return Ok(());
        }
        self.out.stats.metadata_changes += 1;
        self.change_claims(now, |claims, inputs| claims.set_metadata(inputs, metadata));
        // The new metadata may name another data centre, which changes the observers.
        let cx = context!(self, now);
        self.crashes.arm_walk(&cx);
        Ok(())
    }

    /// Changes the advertised address to `addr`, and notifies the cluster. Use it when the host's
    /// address changes while the process runs (§4.9.7).
    ///
    /// `is_own_host` says whether `addr` belongs to this host, and not to a proxy or NAT. Only then
    /// does a refused connection there show that this process has ended (§4.15.7).
    ///
    /// # Errors
    /// [`AdvertiseError`]; nothing changes.
    pub fn set_addr(
        &mut self,
        now: Now,
        addr: impl Into<Address>,
        is_own_host: bool,
    ) -> Result<(), AdvertiseError> {
        self.notice_pause(now);
        let addr = SocketAddr::from(addr.into());
        if self.has_left() {
            return Err(AdvertiseError::HasLeft);
        }
        if !is_reachable(addr) {
            return Err(AdvertiseError::NoAddress(addr));
        }

        if self.claims.table().addr(LOCAL) != addr {
            let versions = versions(is_own_host && self.config.counts_refusals());
            self.change_claims(now, |claims, inputs| claims.relocate(inputs, addr, versions));
            self.gossip_certified(now, self.local_id());
        }
        Ok(())
    }

    /// Gossips `payload` to every member, each of which delivers it at most once. Members that join
    /// later do not get it, nor do members that are partitioned away until the gossip ends.
    ///
    /// # Errors
    /// [`BroadcastError`]; nothing is sent.
    pub fn broadcast(&mut self, now: Now, payload: &[u8]) -> Result<(), BroadcastError> {
        self.notice_pause(now);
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
            // The broadcast has no recipient, because members that join later do not get it.
            return Ok(());
        }

        self.broadcasts.sent += 1;
        let origin = self.claims.table().run(LOCAL);
        let seq = self.broadcasts.sent;
        let stamp = self.clock.tick(now.wall);
        let payload = Bytes::copy_from_slice(payload);
        self.spread(now, Broadcast { origin, seq, stamp, payload });
        Ok(())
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

    /// Sets which members prove their identity with certificates; by default none do. With
    /// [`Certified::All`], a claim in a datagram cannot end or replace a member's run
    /// (`docs/protocol.md` §4.9.12).
    pub fn set_certified(&mut self, certified: Certified) {
        self.out.certified = certified;
    }

    /// Starts looking for a cluster through the seeds: `poll_lookup` asks for their addresses, now
    /// and periodically. Without this call, the node waits for others to contact it. A further call
    /// starts the next round at once.
    pub fn join(&mut self, now: Now) {
        self.notice_pause(now);
        if !self.has_left() {
            self.join.begin_now(now.mono, &self.config);
        }
    }

    /// Fetches a member's table now, and not at the next regular exchange.
    pub(crate) fn fetch_table(&mut self, now: Now) {
        self.notice_pause(now);
        self.sync.hurry(now.mono);
    }

    /// Starts leaving the cluster.
    /// [`Event::LeaveCompleted`](crate::membership::Event::LeaveCompleted) follows when enough
    /// members know. A second call changes nothing.
    pub fn leave(&mut self, now: Now) {
        self.notice_pause(now);
        if self.has_left() {
            return;
        }
        let mut inputs = ClaimInputs { now: now.mono, config: &self.config, rng: &mut self.rng };
        self.claims.depart(&mut inputs);
        self.claims.queue(LOCAL);
        self.prober.probe.abandon(Instant::FAR_FUTURE);
        let mut cx = context!(self, now);
        self.reconnect.arm(&mut cx);
        self.leave.begin(&mut cx, &mut self.sync, self.contact.is_cut_off());
        self.arm_gossip(now);
    }

    /// Declares the current run of the member `id` permanently dead, even if it is running. The
    /// member cannot refute this, and can return only by restarting.
    ///
    /// # Errors
    /// [`EvictError`]; nothing changes.
    pub fn evict(&mut self, now: Now, id: NodeId) -> Result<(), EvictError> {
        self.notice_pause(now);
        if self.has_left() {
            return Err(EvictError::HasLeft);
        }
        let slot = self.claims.table().find(id).filter(|&slot| slot != LOCAL);
        let slot = slot.ok_or(EvictError::UnknownMember(id))?;
        self.change_claims(now, |claims, inputs| claims.evict(inputs, slot));
        self.contact.evicted(&context!(self, now), id);

        // Notify the evicted member directly, without relying on gossip. Its record may already be
        // removed, if many members went at the same moment.
        let table = self.claims.table();
        if let Some(slot) = table.find(id) {
            let seq = self.out.next_seq();
            let plane = self.out.certified.plane();
            self.out.ping(table, slot, seq, plane);
        }
        self.gossip_certified(now, id);
        Ok(())
    }

    /// Pings the live member named as the sender of `bytes`, a datagram that may be a replay,
    /// unless such a ping is open. Its ack proves that the session is current (`docs/protocol.md`
    /// §2.9). Call this when [`Membership::handle_unproven`] has returned `false`.
    pub fn ask_for_proof(&mut self, now: Now, bytes: &[u8]) {
        self.notice_pause(now);
        let Ok(header) = Header::decode(&mut Reader::new(bytes)) else { return };
        let run = Run { id: header.sender, epoch: header.epoch };
        let table = self.claims.table();
        let Some(slot) = table.find_live(run).filter(|&slot| slot != LOCAL && !self.is_done())
        else {
            return;
        };
        // Ping the advertised address, because a replaying attacker chooses the source address.
        let reply = Destination::new(table.addr(slot), Some(run.id));
        let member =
            Speaker { run, reply, plane: Plane::Datagram, slot: Some(slot), is_proven: true };
        let wait = self.prober.answer_wait(&self.config);
        self.addresses.ask(&mut context!(self, now), wait, &member);
    }
}
