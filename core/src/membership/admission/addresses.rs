//! Verifies the source address of a member that sends from another address than it advertises, as
//! with a second interface or NAT (`docs/protocol.md` §4.9.6).

use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use core::net::SocketAddr;
use core::time::Duration;

use crate::id::{Epoch, NodeId};
use crate::membership::admission::AddressChecks;
use crate::membership::gossip::rumors::Broadcast;
use crate::membership::shared::context::Context;
use crate::membership::shared::outbox::{Body, Destination, Intent, Plane};
use crate::membership::shared::pings::{Ping, Purpose, Question};
use crate::membership::shared::speaker::Speaker;
use crate::membership::table::Table;
use crate::membership::table::ring::Slot;
use crate::membership::{ADDRESSES_ASKED_MAX, Event};
use crate::wire::datagram::{Header, PING_LEN, Run};

/// The source addresses that members have verified by acking a ping, one per member, and the byte
/// limit on replies to unverified ones.
#[derive(Debug, Default)]
pub(crate) struct Addresses {
    proven: BTreeMap<NodeId, (Epoch, SocketAddr)>,
    /// The maximum length in bytes of a reply to the payload being read, if its source address is
    /// unverified and so may be forged. Starts at the payload's length, and is 0 after the first
    /// reply (§4.6).
    pub(crate) answer_len_max: usize,
}

impl Addresses {
    /// Returns whether `addr` is the address at which `run` last answered a verifying ping.
    pub(crate) fn is_proven(&self, run: Run, addr: SocketAddr) -> bool {
        self.proven.get(&run.id) == Some(&(run.epoch, addr))
    }

    /// Returns whether a reply of `len` bytes may be sent to `speaker`, and uses up the allowance.
    /// A verified address is always answered. Any other gets one reply per payload, no longer than
    /// that payload (§4.6).
    pub(crate) fn take_answer(&mut self, speaker: &Speaker, len: usize) -> bool {
        speaker.is_proven || len <= core::mem::take(&mut self.answer_len_max)
    }

    /// Identifies the sender of the payload with `header`, and whether its source address is
    /// verified. `guess` is the table slot to try first.
    #[inline]
    pub(crate) fn speaker(
        &self,
        table: &Table,
        guess: Option<Slot>,
        header: &Header,
        reply: Destination,
        plane: Plane,
    ) -> Speaker {
        let slot = table.find_from(guess, header.sender);
        let is_at_home = slot.is_some_and(|slot| table.addr(slot) == reply.addr);
        let run = Run { id: header.sender, epoch: header.epoch };
        let is_proven = is_at_home || plane == Plane::Stream || self.is_proven(run, reply.addr);
        Speaker { run, reply: Destination { id: Some(run.id), ..reply }, plane, slot, is_proven }
    }

    /// Pings the source address of `speaker` to verify it, if a live member has sent a datagram
    /// from an unverified address and the reply limit allows a ping.
    #[inline]
    pub(crate) fn ask_unproven(
        &mut self,
        cx: &mut Context<'_>,
        wait: Duration,
        checks: &AddressChecks,
        speaker: &Speaker,
    ) {
        if !speaker.is_proven
            && speaker.plane == Plane::Datagram
            && self.answer_len_max >= PING_LEN
            && !checks.is_asking(speaker.run, speaker.reply.addr)
            && cx.table.find_run(speaker.run).is_some_and(|slot| cx.table.get(slot).state.is_live())
        {
            self.ask(cx, wait, speaker);
        }
    }

    /// Pings the reply address of `speaker` to verify it, unless that address is already being
    /// verified or `ADDRESSES_ASKED_MAX` are. The ping uses up the one reply to the current
    /// payload.
    pub(crate) fn ask(&mut self, cx: &mut Context<'_>, wait: Duration, speaker: &Speaker) {
        let seq = cx.out.next_seq();
        let target = speaker.run;
        let addr = speaker.reply.addr;

        cx.pings.retain(|ping| !matches!(ping.purpose, Purpose::Address(_)) || ping.ends > cx.now);
        let is_known = cx.pings.addresses().any(|asked| asked == addr);
        if is_known || cx.pings.addresses().count() >= ADDRESSES_ASKED_MAX {
            return;
        }

        let messages = Vec::new();
        let broadcasts = Vec::new();
        let question = Question { addr, messages, broadcasts, is_accuser: false };
        let purpose = Purpose::Address(question.into());
        cx.pings.insert(Ping { seq, target, purpose, sent: cx.now, ends: cx.now + wait });

        self.answer_len_max = 0;
        cx.out.answer(speaker.reply, speaker.plane, Body::Ping { seq, target });
    }

    /// Records the address in `question` as verified, after `subject` acked a ping there. Emits the
    /// user messages buffered from there, answers a buffered accusation, and returns the buffered
    /// broadcasts.
    pub(crate) fn acked(
        &mut self,
        cx: &mut Context<'_>,
        subject: Run,
        question: Question,
    ) -> Vec<Broadcast> {
        let Question { addr, messages, broadcasts, is_accuser } = question;
        for payload in messages {
            cx.out.emit(Event::Message { from: subject.id, payload });
        }

        // Store nothing for a member that the table has forgotten since the ping was sent.
        if let Some(slot) = cx.table.find(subject.id) {
            self.proven.insert(subject.id, (subject.epoch, addr));
            if is_accuser {
                let gossip = Intent::to_member(cx.table, slot, Plane::Datagram, Body::Gossip);
                cx.out.send(Intent { has_own_claim: true, ..gossip });
            }
        }
        broadcasts
    }

    /// Removes the verified address of the member `id`.
    pub(crate) fn forget(&mut self, id: NodeId) {
        self.proven.remove(&id);
    }
}
