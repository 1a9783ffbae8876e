//! Decodes arbitrary bytes as a membership payload (a header and its messages) and encodes them
//! again. `fuzz/` compares the result with that of an independent implementation of the codec
//! (`docs/protocol.md` §2.1, §2.3).

use alloc::vec::Vec;

use super::Reader;
use super::datagram::{Header, Message, Next, encode, next};

/// The result of decoding a payload and encoding it again.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Reread {
    /// The header and the decoded messages, encoded again by this build.
    pub bytes: Vec<u8>,
    /// The number of messages decoded.
    pub messages: usize,
    /// The number of messages skipped because their kind is unknown.
    pub unknown: usize,
    /// Whether decoding stopped at a malformed message.
    pub is_cut: bool,
}

/// Decodes `payload` and encodes it again. Returns `None` if its header cannot be decoded.
pub fn reread(payload: &[u8]) -> Option<Reread> {
    let mut reader = Reader::new(payload);
    let mut all = Reread::default();
    Header::decode(&mut reader).ok()?.encode(&mut all.bytes);
    loop {
        match next(&mut reader) {
            Next::Message(message) => {
                write(&mut all.bytes, &message);
                all.messages += 1;
            }
            Next::UnknownKind => all.unknown += 1,
            Next::Malformed => {
                all.is_cut = true;
                return Some(all);
            }
            Next::End => return Some(all),
        }
    }
}

/// Appends the encoding of `message` to `out`. [`Message`] describes each kind.
fn write(out: &mut Vec<u8>, message: &Message<'_>) {
    match *message {
        Message::Ping { seq, target } => encode::ping(out, seq, target),
        Message::PingReq { seq, target, budget_ms } => {
            encode::ping_req(out, seq, target, budget_ms);
        }
        Message::Ack { seq, incarnation } => encode::ack(out, seq, incarnation),
        Message::AckFor { seq, subject } => encode::ack_for(out, seq, subject),
        Message::Nack { seq, subject } => encode::nack(out, seq, subject),
        Message::Update(ref update) => encode::update(out, update),
        Message::Broadcast { origin, seq, stamp, payload } => {
            encode::broadcast(out, origin, seq, stamp, payload);
        }
        Message::Payload { target, payload } => encode::payload(out, target, payload),
        Message::SyncRequest { exchange, is_joining, digest, ref own } => {
            encode::sync_request(out, exchange, is_joining, digest, own);
        }
        Message::SyncChunk { exchange, is_reply, is_last, mask } => {
            encode::sync_chunk(out, exchange, is_reply, is_last, mask);
        }
        Message::SyncBusy { exchange } => encode::sync_busy(out, exchange),
        Message::Leave { seq } => encode::leave(out, seq),
        Message::Finer(parts) => encode::finer(out, parts),
        Message::Conflict { rival, addr, is_awaited } => {
            encode::conflict(out, rival, addr, is_awaited);
        }
        Message::Unreached { addr } => encode::unreached(out, addr),
        Message::Vote { subject, vote } => encode::vote(out, subject, vote),
    }
}
