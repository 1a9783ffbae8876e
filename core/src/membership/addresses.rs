//! Members that are heard from another address than they advertise (`docs/protocol.md` §4.9.6): a
//! second address of the host, or a translator on the way.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use core::net::SocketAddr;

use bytes::Bytes;

use crate::id::{Epoch, NodeId};
use crate::membership::state::context::Context;
use crate::membership::state::outbox::{Body, Destination, Intent, Outbox, Plane};
use crate::membership::state::rumors::Broadcast;
use crate::membership::state::speaker::Speaker;
use crate::membership::state::table::LOCAL;
use crate::membership::{
    ADDRESSES_ASKED_MAX, BROADCASTS_KEPT_MAX, Event, MESSAGES_KEPT_MAX, Membership,
};
use crate::time::{Instant, Now};
use crate::wire::Reader;
use crate::wire::datagram::{Header, PING_LEN, Run};

/// A ping to an address that a member was heard from, and what the member said from there until the
/// address has answered.
#[derive(Debug)]
struct Question {
    seq: u32,
    run: Run,
    addr: SocketAddr,
    ends: Instant,
    /// Its messages for the user.
    messages: Vec<Bytes>,
    broadcasts: Vec<Broadcast>,
    /// It accused the local node.
    is_accuser: bool,
}

/// The addresses that are being asked, and those that have answered: one for each member.
#[derive(Debug, Default)]
pub(crate) struct Addresses {
    open: Vec<Question>,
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

    /// Asks the address that a live member speaks from until `ends`, unless it is being asked
    /// already or too many are. The ping is the answer to the payload.
    pub(crate) fn ask(&mut self, now: Instant, speaker: &Speaker, ends: Instant, out: &mut Outbox) {
        let (seq, run, addr) = (out.next_seq(), speaker.run, speaker.reply.addr);
        self.open.retain(|question| question.ends > now);
        let is_known = self.open.iter().any(|question| question.addr == addr);
        if is_known || self.open.len() >= ADDRESSES_ASKED_MAX {
            return;
        }
        let (messages, broadcasts) = (Vec::new(), Vec::new());
        self.open.push(Question { seq, run, addr, ends, messages, broadcasts, is_accuser: false });
        self.answer_len_max = 0;
        out.answer(speaker.reply, speaker.plane, Body::Ping { seq, target: run });
    }

    /// Whether `run` was sent a ping with this number, wherever.
    pub(crate) fn awaits(&self, seq: u32, run: Run) -> bool {
        self.open.iter().any(|question| question.seq == seq && question.run == run)
    }

    /// The question at the address that the speaker speaks from, if it is open.
    fn question(&mut self, speaker: &Speaker) -> Option<&mut Question> {
        let (run, addr) = (speaker.run, speaker.reply.addr);
        self.open.iter_mut().find(|question| question.run == run && question.addr == addr)
    }

    /// Keeps a message for the user until the address that it came from has answered: the user is
    /// shown who sent it, so it must have come from there, as far as can be known without keys.
    /// Returns whether there was room.
    pub(crate) fn keep(&mut self, speaker: &Speaker, message: &[u8]) -> bool {
        let Some(question) = self.question(speaker) else { return false };
        let has_room = question.messages.len() < MESSAGES_KEPT_MAX;
        if has_room {
            question.messages.push(Bytes::copy_from_slice(message));
        }
        has_room
    }

    /// Does the same with a broadcast.
    pub(crate) fn keep_broadcast(&mut self, speaker: &Speaker, broadcast: Broadcast) -> bool {
        let kept = self.question(speaker).map(|question| &mut question.broadcasts);
        let Some(kept) = kept.filter(|kept| kept.len() < BROADCASTS_KEPT_MAX) else { return false };
        kept.push(broadcast);
        true
    }

    /// The speaker accuses the local node, which answers once the address has.
    pub(crate) fn note_accuser(&mut self, speaker: &Speaker) {
        if let Some(question) = self.question(speaker) {
            question.is_accuser = true;
        }
    }

    /// Takes an ack from `addr`. If it answers a question of [`Self::ask`], what the member has
    /// said from there counts from now on, and the broadcasts among that are returned.
    pub(crate) fn acked(
        &mut self,
        cx: &mut Context<'_>,
        seq: u32,
        subject: Run,
        addr: SocketAddr,
    ) -> Option<Vec<Broadcast>> {
        let is_it = |question: &Question| {
            question.seq == seq && question.run == subject && question.addr == addr
        };
        let at = self.open.iter().position(is_it)?;
        let Question { messages, broadcasts, is_accuser, .. } = self.open.swap_remove(at);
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
        Some(broadcasts)
    }

    /// The member is not remembered any more.
    pub(crate) fn forget(&mut self, id: NodeId) {
        self.proven.remove(&id);
    }

    /// Addresses that are being asked.
    pub(crate) fn len(&self) -> usize {
        self.open.len()
    }
}

impl Membership {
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
        let ends = now.mono + self.prober.answer_wait(&self.config);
        self.addresses.ask(now.mono, &member, ends, &mut self.out);
    }

    /// Asks the address that a live member speaks from, if it is not known to be the member's.
    pub(super) fn ask_address(&mut self, now: Now, speaker: &Speaker) {
        let table = self.claims.table();
        if !speaker.is_proven
            && speaker.plane == Plane::Datagram
            && self.addresses.answer_len_max >= PING_LEN
            && !self.checks.is_asking(speaker.run, speaker.reply.addr)
            && table.find_run(speaker.run).is_some_and(|slot| table.get(slot).state.is_live())
        {
            let ends = now.mono + self.prober.answer_wait(&self.config);
            self.addresses.ask(now.mono, speaker, ends, &mut self.out);
        }
    }
}
