//! The verbs of the machine: the commands of its user.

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
        if self.has_left() {
            return Err(MetadataError::HasLeft);
        }
        let metadata = self.out.streams.announce(metadata);
        if self.claims.table().local().metadata == metadata {
            return Ok(());
        }
        self.out.stats.metadata_changes += 1;
        self.change_claims(now, |claims, inputs| claims.set_metadata(inputs, metadata));
        // It may be in another data centre now.
        let cx = context!(self, now);
        self.crashes.arm_walk(&cx);
        Ok(())
    }

    /// Says that others reach this node at `addr` from now on, and notifies the cluster: for a host
    /// whose address changes under a running process (§4.9.7). `is_own_host` says whether `addr`
    /// is an address of this host, and not of a proxy or a translator: else a connection that is
    /// refused there says nothing about this process (§4.15.7).
    ///
    /// # Errors
    /// [`AdvertiseError`]; nothing changes.
    pub fn set_addr(
        &mut self,
        now: Now,
        addr: impl Into<Address>,
        is_own_host: bool,
    ) -> Result<(), AdvertiseError> {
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

    /// Says which members prove over their connections who they are: nobody does before the first
    /// call. While it is [`Certified::All`], a datagram ends no run, and puts no other one in its
    /// place (`docs/protocol.md` §4.9.12).
    pub fn set_certified(&mut self, certified: Certified) {
        self.out.certified = certified;
    }

    /// Starts looking for a cluster through seeds: `poll_lookup` will ask for their addresses, now
    /// and again later. Without this the node waits to be found. A further call begins the next
    /// round at once.
    pub fn join(&mut self, now: Now) {
        if !self.has_left() {
            self.join.begin_now(now.mono, &self.config);
        }
    }

    /// Leaves the cluster. [`Event::LeaveCompleted`](crate::membership::Event::LeaveCompleted) says
    /// when enough members know; a second call changes nothing.
    pub fn leave(&mut self, now: Now) {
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

    /// Declares the present run of a member dead for good, whether it lives or not: it cannot
    /// refute that, and comes back as a later run only, which is a process that was started anew.
    ///
    /// # Errors
    /// [`EvictError`]; nothing changes.
    pub fn evict(&mut self, now: Now, id: NodeId) -> Result<(), EvictError> {
        if self.has_left() {
            return Err(EvictError::HasLeft);
        }
        let slot = self.claims.table().find(id).filter(|&slot| slot != LOCAL);
        let slot = slot.ok_or(EvictError::UnknownMember(id))?;
        self.change_claims(now, |claims, inputs| claims.evict(inputs, slot));
        // It hears of it at once, and not only if a rumour gets there. Its record may be forgotten
        // already, if many members have gone at the same moment.
        let table = self.claims.table();
        if let Some(slot) = table.find(id) {
            let (seq, plane) = (self.out.next_seq(), self.out.certified.plane());
            self.out.warn(table, slot, seq, plane);
        }
        self.gossip_certified(now, id);
        Ok(())
    }

    /// Pings the live member that sealed a datagram which may be a replay, unless a ping is under
    /// way: its ack proves the session (`docs/protocol.md` §2.9). To be called when
    /// [`Membership::handle_unproven`] has returned false.
    pub fn ask_for_proof(&mut self, now: Now, bytes: &[u8]) {
        let Ok(header) = Header::decode(&mut Reader::new(bytes)) else { return };
        let (run, table) = (Run { id: header.sender, epoch: header.epoch }, self.claims.table());
        let Some(slot) = table.find_live(run).filter(|&slot| slot != LOCAL && !self.is_done())
        else {
            return;
        };
        // At the member's own address, since whoever replays chooses the source.
        let reply = Destination::new(table.addr(slot), Some(run.id));
        let member =
            Speaker { run, reply, plane: Plane::Datagram, slot: Some(slot), is_proven: true };
        let wait = self.prober.answer_wait(&self.config);
        self.addresses.ask(&mut context!(self, now), wait, &member);
    }
}
