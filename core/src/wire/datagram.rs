//! The payloads of membership: a header that identifies the sender, followed by messages
//! (`docs/protocol.md` §2.3, §2.4).
//!
//! The same payload travels as a UDP datagram and as the body of a gossip frame on a stream.

use alloc::vec::Vec;
use core::net::SocketAddr;
use core::ops::Range;

use crate::clock::Timestamp;
use crate::id::{Epoch, Fence, Incarnation, NodeId};
use crate::rng::mix;
use crate::wire::update::{Update, decode_epoch};
use crate::wire::{Reader, VERSION_MAX, VERSION_MIN, put};

/// The length of a payload's header, in bytes.
pub const HEADER_LEN: usize = 31;
/// The byte range of the sender's timestamp within the header.
pub const STAMP_AT: Range<usize> = HEADER_LEN - 8..HEADER_LEN;
/// The number of buckets in the digest (hash summary) of a member table (§4.7).
pub(crate) const BUCKETS: usize = 64;
/// The maximum number of bytes before a message's body: its kind, and a length below 2 MiB.
pub(crate) const MESSAGE_HEADER_LEN_MAX: usize = 4;
/// The length in bytes of a datagram payload that contains only a ping.
pub(crate) const PING_LEN: usize = HEADER_LEN + 2 + 4 + MARK_LEN;
/// The maximum length in bytes of a payload that contains only an ack.
pub(crate) const ACK_LEN_MAX: usize = HEADER_LEN + 2 + 4 + 5;
/// The length in bytes of a payload that contains only a `Nack` or an `AckFor` (a relayed ack, or
/// the ack of a leave).
pub(crate) const NACK_LEN: usize = HEADER_LEN + 2 + 4 + RUN_LEN;

const _: () = assert!(ACK_LEN_MAX <= PING_LEN, "an answer is no longer than its question (§4.6)");

/// The header of a payload: the protocol version, the cluster's hash, and the sender's identity and
/// timestamp.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Header {
    pub(crate) version: u8,
    pub(crate) fence: Fence,
    pub(crate) sender: NodeId,
    pub(crate) epoch: Epoch,
    pub(crate) stamp: Timestamp,
}

/// The reason why a header could not be decoded.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum HeaderError {
    Malformed,
    ForeignVersion,
}

impl Header {
    pub(crate) fn encode(&self, out: &mut Vec<u8>) {
        out.push(self.version);
        put::u64(out, self.fence.get());
        put::u64(out, self.sender.get());
        put::u48(out, self.epoch.get());
        put::u64(out, self.stamp.get());
    }

    pub(crate) fn decode(reader: &mut Reader<'_>) -> Result<Self, HeaderError> {
        let version = reader.u8().ok_or(HeaderError::Malformed)?;
        if !(VERSION_MIN..=VERSION_MAX).contains(&version) {
            return Err(HeaderError::ForeignVersion);
        }
        Self::decode_fields(version, reader).ok_or(HeaderError::Malformed)
    }

    fn decode_fields(version: u8, reader: &mut Reader<'_>) -> Option<Self> {
        Some(Self {
            version,
            fence: Fence::from_raw(reader.u64()?),
            sender: NodeId::new(reader.u64()?),
            epoch: decode_epoch(reader)?,
            stamp: Timestamp::from_raw(reader.u64()?),
        })
    }
}

/// The encoded length of a [`Run`], in bytes.
pub(crate) const RUN_LEN: usize = 14;

/// The identity of one run (process lifetime) of a node: its id and its start time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Run {
    pub(crate) id: NodeId,
    pub(crate) epoch: Epoch,
}

/// The encoded length of a [`Mark`], in bytes.
const MARK_LEN: usize = 6;

/// A six-byte abbreviation of a node's id and epoch. A ping carries it so that the receiver can
/// check that it is the intended target (§2.4).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Mark {
    /// The low four bytes of the node id's hash.
    pub(crate) id: [u8; 4],
    /// The low two bytes of the node's epoch (start time).
    pub(crate) epoch: [u8; 2],
}

impl From<Run> for Mark {
    fn from(run: Run) -> Self {
        let [a, b, c, d, ..] = mix(run.id.get()).to_le_bytes();
        let [low, high, ..] = run.epoch.get().to_le_bytes();
        Self { id: [a, b, c, d], epoch: [low, high] }
    }
}

/// A decoded membership message. Its byte slices borrow from the datagram.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Message<'a> {
    /// A request that `target` answer with an `Ack`.
    Ping { seq: u32, target: Mark },
    /// A request to ping `target` on behalf of the sender (§4.3).
    PingReq { seq: u32, target: Run, budget_ms: u32 },
    /// The answer to a ping, with the sender's own incarnation.
    Ack { seq: u32, incarnation: Incarnation },
    /// A relayed ack of `subject` (§4.3), or the ack of a `Leave` (§4.11). It has no incarnation.
    AckFor { seq: u32, subject: Run },
    /// A report that `subject` has not answered the ping that a `PingReq` asked for.
    Nack { seq: u32, subject: Run },
    /// A claim about the state of one member.
    Update(Update<'a>),
    /// A user's message to all members.
    Broadcast { origin: Run, seq: u32, stamp: Timestamp, payload: &'a [u8] },
    /// A user's message to one member.
    Payload { target: Run, payload: &'a [u8] },
    /// A request for the member records that differ from `digest` (§4.7).
    SyncRequest { exchange: u32, is_joining: bool, digest: Digest<'a>, own: Update<'a> },
    /// The start of one chunk of a table transfer. The records follow as updates.
    SyncChunk { exchange: u32, is_reply: bool, is_last: bool, mask: u64 },
    /// A refusal of a `SyncRequest`. The updates that follow name other members to ask.
    SyncBusy { exchange: u32 },
    /// A request to acknowledge that the sender leaves (§4.11).
    Leave { seq: u32 },
    /// A report that `rival`, at `addr`, has the receiver's id (§4.9.2). `is_awaited` means that
    /// the rival is silent, and the receiver should wait until it is declared dead.
    Conflict { rival: Run, addr: SocketAddr, is_awaited: bool },
    /// A report to a joiner that its advertised address `addr` does not answer (§4.8.5).
    Unreached { addr: SocketAddr },
    /// The sender's vote on whether `subject` has crashed (§4.15.3).
    Vote { subject: Run, vote: Vote },
    /// A more detailed digest or mask for the next `SyncRequest` or `SyncChunk` (§4.7.1).
    Finer(&'a [u8]),
}

/// One member's verdict on another member whose host reportedly refuses connections (§4.15.3).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Vote {
    /// The subject's process has ended.
    Dead,
    /// The voter has since heard from the subject, or something listens at the subject's address.
    Alive,
    /// The voter has not heard from the subject, and has no other evidence.
    Unknown,
}

impl Vote {
    /// Decodes a vote. Codes from later versions become `Unknown`.
    pub(crate) const fn from_code(code: u8) -> Self {
        match code {
            0 => Self::Dead,
            1 => Self::Alive,
            _ => Self::Unknown,
        }
    }
}

/// A hash summary of a member table, which two nodes compare to find differences.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Digest<'a> {
    /// One little-endian hash for each bucket of the table.
    Buckets(&'a [[u8; 8]; BUCKETS]),
    /// The XOR of all bucket hashes (§4.7.3).
    Short(u64),
}

impl<'a> Digest<'a> {
    /// Borrows `bytes` as a digest. Returns `None` unless they hold [`BUCKETS`] 8-byte hashes.
    pub(crate) fn of_bytes(bytes: &'a [u8]) -> Option<Self> {
        bytes.as_chunks().0.try_into().ok().map(Self::Buckets)
    }

    /// Returns the short digest (hash summary) of a member table: the XOR of its bucket hashes.
    pub(crate) fn short(buckets: &[u64; BUCKETS]) -> Self {
        Self::Short(buckets.iter().fold(0, |all, bucket| all ^ bucket))
    }

    /// Returns a bit mask of the member table's buckets in which this digest and the local hashes
    /// `own` may differ. A short digest (one hash for all buckets) that differs sets all bits.
    pub(crate) fn differing(self, own: &[u64; BUCKETS]) -> u64 {
        match self {
            Self::Short(_) if self == Self::short(own) => 0,
            Self::Short(_) => u64::MAX,
            Self::Buckets(theirs) => {
                theirs.iter().zip(own).enumerate().fold(0, |mask, (at, (theirs, own))| {
                    mask | (u64::from(*theirs != own.to_le_bytes()) << at)
                })
            }
        }
    }
}

/// Message kinds on the wire. Numbers are never reused; an unknown one is skipped.
mod kind {
    pub(super) const PING: u8 = 1;
    pub(super) const PING_REQ: u8 = 2;
    pub(super) const ACK: u8 = 3;
    pub(super) const NACK: u8 = 4;
    pub(super) const UPDATE: u8 = 5;
    pub(super) const BROADCAST: u8 = 6;
    pub(super) const PAYLOAD: u8 = 7;
    pub(super) const SYNC_REQUEST: u8 = 8;
    pub(super) const SYNC_CHUNK: u8 = 9;
    pub(super) const SYNC_BUSY: u8 = 10;
    pub(super) const LEAVE: u8 = 11;
    pub(super) const CONFLICT: u8 = 12;
    pub(super) const VOTE: u8 = 13;
    pub(super) const UNREACHED: u8 = 14;
    pub(super) const FINER: u8 = 15;
    pub(super) const ACK_FOR: u8 = 16;
    pub(super) const SHORT_SYNC_REQUEST: u8 = 17;
}

const IS_REPLY: u8 = 1;
const IS_LAST: u8 = 2;
/// The flag of a `Conflict` message that says that the rival (another process with the same id) is
/// silent, so the receiver should wait for it to be declared dead.
const IS_AWAITED: u8 = 1;
const IS_JOINING: u8 = 1;

/// The result of reading the next message of a payload.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Next<'a> {
    Message(Message<'a>),
    /// A message of a kind from a later version, which has been skipped.
    UnknownKind,
    /// The rest of the payload cannot be read.
    Malformed,
    End,
}

/// Decodes the next message and advances `reader` past it.
#[inline]
pub(crate) fn next<'a>(reader: &mut Reader<'a>) -> Next<'a> {
    if reader.is_empty() {
        return Next::End;
    }
    let Some((kind, body)) = split(reader) else { return Next::Malformed };
    if !(kind::PING..=kind::SHORT_SYNC_REQUEST).contains(&kind) {
        return Next::UnknownKind;
    }
    decode(kind, &mut Reader::new(body)).map_or(Next::Malformed, Next::Message)
}

/// Returns the member ids of the consecutive updates at the front of `reader`, without decoding or
/// validating the rest of each update.
pub(crate) fn update_ids(mut reader: Reader<'_>) -> impl Iterator<Item = NodeId> {
    core::iter::from_fn(move || match split(&mut reader)? {
        (kind::UPDATE, [_flags, rest @ ..]) => Reader::new(rest).u64().map(NodeId::new),
        _ => None,
    })
}

/// Decodes the next message if it is a valid update, and otherwise leaves `reader` unchanged. This
/// is a fast path: nearly all messages are updates, and [`Message`] and [`Next`] would copy each
/// one twice.
#[inline]
pub(crate) fn next_update<'a>(reader: &mut Reader<'a>) -> Option<Update<'a>> {
    if reader.rest().first() != Some(&kind::UPDATE) {
        return None;
    }
    let mut ahead = *reader;
    let (_, body) = split(&mut ahead)?;
    let update = Update::decode(&mut Reader::new(body))?;
    *reader = ahead;
    Some(update)
}

#[inline]
fn split<'a>(reader: &mut Reader<'a>) -> Option<(u8, &'a [u8])> {
    Some((reader.u8()?, reader.slice()?))
}

/// Decodes any update, like `Update::decode`, for the rare callers that bypass [`next_update`]. It
/// is not inlined, because that would slow down the decoding of every other message.
#[inline(never)]
fn rare_update<'a>(body: &mut Reader<'a>) -> Option<Update<'a>> {
    Update::decode(body)
}

/// Decodes the body of a message of a known `kind`, or returns `None` if it is malformed. Ignores
/// trailing bytes, which later versions may add.
#[inline]
fn decode<'a>(kind: u8, body: &mut Reader<'a>) -> Option<Message<'a>> {
    Some(match kind {
        kind::PING => Message::Ping {
            seq: body.u32()?,
            target: Mark { id: body.array()?, epoch: body.array()? },
        },
        kind::PING_REQ => {
            Message::PingReq { seq: body.u32()?, target: run(body)?, budget_ms: body.varint()? }
        }
        kind::ACK => {
            Message::Ack { seq: body.u32()?, incarnation: Incarnation::new(body.varint()?) }
        }
        kind::ACK_FOR => Message::AckFor { seq: body.u32()?, subject: run(body)? },
        kind::NACK => Message::Nack { seq: body.u32()?, subject: run(body)? },
        kind::UPDATE => Message::Update(rare_update(body)?),
        kind::BROADCAST => Message::Broadcast {
            origin: run(body)?,
            seq: body.u32()?,
            stamp: Timestamp::from_raw(body.u64()?),
            payload: body.slice()?,
        },
        kind::PAYLOAD => Message::Payload { target: run(body)?, payload: body.slice()? },
        kind::SYNC_REQUEST | kind::SHORT_SYNC_REQUEST => Message::SyncRequest {
            exchange: body.u32()?,
            is_joining: body.u8()? & IS_JOINING != 0,
            digest: match kind {
                kind::SYNC_REQUEST => Digest::of_bytes(body.take(BUCKETS * 8)?)?,
                _ => Digest::Short(body.u64()?),
            },
            own: rare_update(body)?,
        },
        kind::SYNC_CHUNK => {
            let exchange = body.u32()?;
            let flags = body.u8()?;
            let mask = body.u64()?;
            let is_reply = flags & IS_REPLY != 0;
            let is_last = flags & IS_LAST != 0;
            Message::SyncChunk { exchange, is_reply, is_last, mask }
        }
        kind::SYNC_BUSY => Message::SyncBusy { exchange: body.u32()? },
        kind::LEAVE => Message::Leave { seq: body.u32()? },
        kind::CONFLICT => {
            let rival = run(body)?;
            let addr = body.addr()?;
            let flags = body.u8()?;
            Message::Conflict { rival, addr, is_awaited: flags & IS_AWAITED != 0 }
        }
        kind::VOTE => Message::Vote { subject: run(body)?, vote: Vote::from_code(body.u8()?) },
        kind::UNREACHED => Message::Unreached { addr: body.addr()? },
        kind::FINER => Message::Finer(body.slice()?),
        _ => return None,
    })
}

fn run(body: &mut Reader<'_>) -> Option<Run> {
    Some(Run { id: NodeId::new(body.u64()?), epoch: decode_epoch(body)? })
}

fn put_run(out: &mut Vec<u8>, run: Run) {
    put::u64(out, run.id.get());
    put::u48(out, run.epoch.get());
}

/// Appends one message of `kind` whose body `fill` writes.
#[inline]
fn put_message(out: &mut Vec<u8>, kind: u8, fill: impl FnOnce(&mut Vec<u8>)) {
    out.extend_from_slice(&[kind, 0]);
    let at = out.len();
    fill(out);
    // The length precedes the body but is known only now. It nearly always fits the one byte
    // reserved for it.
    if let Ok(len @ 0..0x80) = u8::try_from(out.len() - at) {
        out[at - 1] = len;
        return;
    }

    // Append the longer length, rotate it in front of the body, and remove the reserved byte.
    let body_end = out.len();
    let len = u32::try_from(body_end - at).expect("every message's limit is below 64 KiB");
    put::varint(out, len);
    let len_len = out.len() - body_end;
    out[at..].rotate_right(len_len);
    out.remove(at - 1);
}

/// One encoder for each kind of message. Each appends its message to `out`.
pub(crate) mod encode {
    use super::{
        Digest, IS_AWAITED, IS_JOINING, IS_LAST, IS_REPLY, Mark, Run, Timestamp, Update, Vote,
        kind, put, put_message, put_run,
    };
    use alloc::vec::Vec;
    use core::net::SocketAddr;

    use crate::id::Incarnation;
    use crate::wire::update::{Accusers, State};

    pub(crate) fn ping(out: &mut Vec<u8>, seq: u32, target: impl Into<Mark>) {
        let Mark { id, epoch } = target.into();
        put_message(out, kind::PING, |out| {
            put::u32(out, seq);
            out.extend_from_slice(&id);
            out.extend_from_slice(&epoch);
        });
    }

    pub(crate) fn ping_req(out: &mut Vec<u8>, seq: u32, target: Run, budget_ms: u32) {
        put_message(out, kind::PING_REQ, |out| {
            put::u32(out, seq);
            put_run(out, target);
            put::varint(out, budget_ms);
        });
    }

    pub(crate) fn ack(out: &mut Vec<u8>, seq: u32, incarnation: Incarnation) {
        put_message(out, kind::ACK, |out| {
            put::u32(out, seq);
            put::varint(out, incarnation.get());
        });
    }

    pub(crate) fn ack_for(out: &mut Vec<u8>, seq: u32, subject: Run) {
        seq_and_run(out, kind::ACK_FOR, seq, subject);
    }

    pub(crate) fn nack(out: &mut Vec<u8>, seq: u32, subject: Run) {
        seq_and_run(out, kind::NACK, seq, subject);
    }

    fn seq_and_run(out: &mut Vec<u8>, kind: u8, seq: u32, run: Run) {
        put_message(out, kind, |out| {
            put::u32(out, seq);
            put_run(out, run);
        });
    }

    pub(crate) fn update(out: &mut Vec<u8>, update: &Update<'_>) {
        put_message(out, kind::UPDATE, |out| update.encode(out));
    }

    /// Appends an update that declares `run` (one process lifetime of a node) dead, without a
    /// cause. `run` has the receiver's own id, so the update makes the receiver move to a later
    /// epoch (`docs/protocol.md` §4.9.2).
    pub(crate) fn over(out: &mut Vec<u8>, run: Run, incarnation: Incarnation) {
        let Run { id, epoch } = run;
        let state = State::Dead;
        let accusers = Accusers::new();
        let cause = None;
        let age = None;
        let details = None;
        update(out, &Update { id, epoch, incarnation, state, accusers, cause, age, details });
    }

    pub(crate) fn broadcast(
        out: &mut Vec<u8>,
        origin: Run,
        seq: u32,
        stamp: Timestamp,
        payload: &[u8],
    ) {
        put_message(out, kind::BROADCAST, |out| {
            put_run(out, origin);
            put::u32(out, seq);
            put::u64(out, stamp.get());
            put::slice(out, payload);
        });
    }

    pub(crate) fn payload(out: &mut Vec<u8>, target: Run, payload: &[u8]) {
        put_message(out, kind::PAYLOAD, |out| {
            put_run(out, target);
            put::slice(out, payload);
        });
    }

    pub(crate) fn sync_request(
        out: &mut Vec<u8>,
        exchange: u32,
        is_joining: bool,
        digest: Digest<'_>,
        own: &Update<'_>,
    ) {
        let kind = match digest {
            Digest::Buckets(_) => kind::SYNC_REQUEST,
            Digest::Short(_) => kind::SHORT_SYNC_REQUEST,
        };

        put_message(out, kind, |out| {
            put::u32(out, exchange);
            out.push(if is_joining { IS_JOINING } else { 0 });
            match digest {
                Digest::Buckets(buckets) => out.extend_from_slice(buckets.as_flattened()),
                Digest::Short(all) => put::u64(out, all),
            }
            own.encode(out);
        });
    }

    pub(crate) fn sync_chunk(
        out: &mut Vec<u8>,
        exchange: u32,
        is_reply: bool,
        is_last: bool,
        mask: u64,
    ) {
        put_message(out, kind::SYNC_CHUNK, |out| {
            put::u32(out, exchange);
            out.push(if is_reply { IS_REPLY } else { 0 } | if is_last { IS_LAST } else { 0 });
            put::u64(out, mask);
        });
    }

    pub(crate) fn sync_busy(out: &mut Vec<u8>, exchange: u32) {
        put_message(out, kind::SYNC_BUSY, |out| put::u32(out, exchange));
    }

    pub(crate) fn leave(out: &mut Vec<u8>, seq: u32) {
        put_message(out, kind::LEAVE, |out| put::u32(out, seq));
    }

    pub(crate) fn conflict(out: &mut Vec<u8>, rival: Run, addr: SocketAddr, is_awaited: bool) {
        put_message(out, kind::CONFLICT, |out| {
            put_run(out, rival);
            put::addr(out, addr);
            out.push(if is_awaited { IS_AWAITED } else { 0 });
        });
    }

    pub(crate) fn unreached(out: &mut Vec<u8>, addr: SocketAddr) {
        put_message(out, kind::UNREACHED, |out| put::addr(out, addr));
    }

    pub(crate) fn vote(out: &mut Vec<u8>, subject: Run, vote: Vote) {
        put_message(out, kind::VOTE, |out| {
            put_run(out, subject);
            out.push(vote as u8);
        });
    }

    pub(crate) fn finer(out: &mut Vec<u8>, parts: &[u8]) {
        put_message(out, kind::FINER, |out| put::slice(out, parts));
    }
}

#[cfg(test)]
mod tests;
