//! Members that are heard from another address than they advertise (`docs/protocol.md` §4.9.6): a
//! second address of the host, or a translator on the way.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use core::net::SocketAddr;
use core::time::Duration;

use crate::id::{Epoch, NodeId};
use crate::membership::admission::Checks;
use crate::membership::gossip::rumors::Broadcast;
use crate::membership::shared::context::Context;
use crate::membership::shared::outbox::{Body, Destination, Intent, Plane};
use crate::membership::shared::pings::{Ping, Purpose, Question};
use crate::membership::shared::speaker::Speaker;
use crate::membership::table::Table;
use crate::membership::table::ring::Slot;
use crate::membership::{ADDRESSES_ASKED_MAX, Event};
use crate::wire::datagram::{Header, PING_LEN, Run};

/// The addresses that have answered: one for each member.
#[derive(Debug, Default)]
pub(crate) struct Addresses {
    proven: BTreeMap<NodeId, (Epoch, SocketAddr)>,
    /// Bytes with which the payload that is being read may be answered at an address that is not
    /// known to be its sender's: as many as it has, and none once it was answered (§4.6).
    pub(crate) answer_len_max: usize,
}

impl Addresses {
    /// Whether `run` has answered at `addr`.
    pub(crate) fn is_proven(&self, run: Run, addr: SocketAddr) -> bool {
        self.proven.get(&run.id) == Some(&(run.epoch, addr))
    }

    /// Whether the speaker may be answered now with `len` bytes: at an address that is known to be
    /// its own always, at another one once for each payload, and with no more than the payload has
    /// (§4.6).
    pub(crate) fn take_answer(&mut self, speaker: &Speaker, len: usize) -> bool {
        speaker.is_proven || len <= core::mem::take(&mut self.answer_len_max)
    }

    /// Who has sent a payload with this header. `guess` is where its record may be.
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

    /// Asks the address that a live member speaks from, if it is not known to be the member's.
    #[inline]
    pub(crate) fn ask_unproven(
        &mut self,
        cx: &mut Context<'_>,
        wait: Duration,
        checks: &Checks,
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

    /// Asks the address that a live member speaks from, unless it is being asked already or too
    /// many are. The ping is the answer to the payload.
    pub(crate) fn ask(&mut self, cx: &mut Context<'_>, wait: Duration, speaker: &Speaker) {
        let (seq, target, addr) = (cx.out.next_seq(), speaker.run, speaker.reply.addr);
        cx.pings.retain(|ping| !matches!(ping.purpose, Purpose::Address(_)) || ping.ends > cx.now);
        let is_known = cx.pings.addresses().any(|asked| asked == addr);
        if is_known || cx.pings.addresses().count() >= ADDRESSES_ASKED_MAX {
            return;
        }
        let (messages, broadcasts) = (Vec::new(), Vec::new());
        let question = Question { addr, messages, broadcasts, is_accuser: false };
        let purpose = Purpose::Address(question.into());
        cx.pings.insert(Ping { seq, target, purpose, sent: cx.now, ends: cx.now + wait });
        self.answer_len_max = 0;
        cx.out.answer(speaker.reply, speaker.plane, Body::Ping { seq, target });
    }

    /// An address has answered for `subject`. What the member has said from there counts from now
    /// on, and the broadcasts among that are returned.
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
        // A member that was forgotten while its address was asked is forgotten here, too.
        if let Some(slot) = cx.table.find(subject.id) {
            self.proven.insert(subject.id, (subject.epoch, addr));
            if is_accuser {
                let gossip = Intent::to_member(cx.table, slot, Plane::Datagram, Body::Gossip);
                cx.out.send(Intent { has_own_claim: true, ..gossip });
            }
        }
        broadcasts
    }

    /// The member is not remembered any more.
    pub(crate) fn forget(&mut self, id: NodeId) {
        self.proven.remove(&id);
    }
}
