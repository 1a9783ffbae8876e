//! Replays earlier payloads: unchanged, with bits flipped, or truncated.
//!
//! The result is decoded by [`packet`], which shares no code with the machine. If it fails a check
//! of §2.3, it must have no effect. If it contains one claim, the model gets that claim.

use std::net::SocketAddr;

use chinwag_core::id::{Epoch, Fence, NodeId};
use chinwag_core::membership::StreamPeer;

use super::{Story, beliefs, kind_of};
use crate::forge::CLUSTER;
use crate::input::Input;
use crate::log;
use crate::model::Origin;
use crate::packet::{self, Claim, Message, Packet, Run};

/// The number of recent payloads that can be replayed.
const PAST_MAX: usize = 16;
/// The most bytes that one replay changes.
const FLIPS_MAX: usize = 4;

/// A payload with a claim, and where it came from.
#[derive(Clone, Debug)]
pub(super) struct ClaimPayload {
    pub(super) bytes: Vec<u8>,
    pub(super) sender: Run,
    pub(super) from: SocketAddr,
    pub(super) is_stream: bool,
}

/// Returns the peer of a stream whose hello names `run` and `addr`.
pub(super) fn peer(run: Run, addr: SocketAddr) -> StreamPeer {
    StreamPeer { id: NodeId::new(run.id), epoch: Epoch::new(run.epoch), addr }
}

/// The meaning of a payload for the model.
enum PayloadMeaning {
    /// A check of §2.3 fails.
    Nothing,
    /// The payload is valid and has no claim.
    NoClaim,
    Claim(Claim, Origin),
    /// The payload has content that the model cannot follow: acks, requests, or several claims.
    More,
}

impl Story {
    pub(super) fn keep(&mut self, heard: ClaimPayload) {
        self.past.push(heard);
        self.past.drain(..self.past.len().saturating_sub(PAST_MAX));
    }

    pub(super) fn mutated(&mut self, input: &mut Input<'_>) {
        let (nth, flips) = (usize::from(input.u8()), input.below(FLIPS_MAX + 1));
        let Some(mut heard) = self.past.get(nth % self.past.len().max(1)).cloned() else { return };
        for _ in 0..flips {
            let at = usize::from(input.u16()) % heard.bytes.len();
            heard.bytes[at] ^= input.u8();
        }
        if input.u8() % 4 == 1 {
            heard.bytes.truncate(usize::from(input.u16()) % heard.bytes.len());
        }
        let packet = packet::decode(&heard.bytes);
        let said =
            packet.as_ref().map_or(PayloadMeaning::Nothing, |packet| self.said(&heard, packet));
        if matches!(said, PayloadMeaning::More) {
            return;
        }
        let speaker = packet.as_ref().map_or(0, |packet| packet.head.sender.id);
        let state = beliefs::doubt(&self.machine, speaker);
        for message in packet.iter().flat_map(|packet| &packet.messages) {
            self.reached.meet(state, kind_of(message));
        }
        let now = self.now();
        self.notice_pause();
        if heard.is_stream {
            self.machine.handle_stream(now, peer(heard.sender, heard.from), &heard.bytes);
        } else {
            self.machine.handle_datagram(now, heard.from, &heard.bytes);
        }
        let PayloadMeaning::Claim(claim, origin) = said else {
            self.drain();
            self.look_up();
            return;
        };
        let outcome = self.hear(&claim, origin);
        log(|| format!("{} again, {origin:?} {claim:?}\n  {outcome:?}", self.mono.as_nanos()));
        self.settle(speaker, &claim, outcome);
    }

    fn said(&self, heard: &ClaimPayload, packet: &Packet) -> PayloadMeaning {
        let head = packet.head;
        let is_other = heard.is_stream && head.sender.id != heard.sender.id;
        let is_fenced = head.version != 1 || head.fence != Fence::of(CLUSTER).get();
        if is_fenced || is_other || head.sender == self.model_run() {
            return PayloadMeaning::Nothing;
        }
        // A timestamp would affect the hybrid clock, which the model lacks.
        if head.stamp != 0 {
            return PayloadMeaning::More;
        }
        let gossiped = self.gossip_of(head.sender, heard.is_stream);
        match packet.messages.as_slice() {
            [] => PayloadMeaning::NoClaim,
            [Message::Update(claim)] => PayloadMeaning::Claim(claim.clone(), gossiped),
            [first, rest @ ..] => {
                let origin = match first {
                    Message::SyncChunk { .. } => self.transfer_of(head.sender, heard.is_stream),
                    Message::SyncBusy { .. } => Origin::Transfer,
                    Message::Ping { .. } | Message::Leave { .. } => gossiped,
                    _ => return PayloadMeaning::More,
                };
                match rest {
                    [] => PayloadMeaning::NoClaim,
                    [Message::Update(claim)] => PayloadMeaning::Claim(claim.clone(), origin),
                    _ => PayloadMeaning::More,
                }
            }
        }
    }
}
