//! A second codec for the payloads of `docs/protocol.md` §2, which shares no code with the
//! product's. `wire_roundtrip` compares the two, and other targets forge datagrams with this one.

mod read;

use std::net::{IpAddr, SocketAddr};
use std::ops::RangeInclusive;

use chinwag_core::rng::mix;
pub use read::{decode, head, mended};

/// Bytes of the header (§2.3).
pub const HEADER_LEN: usize = 31;
/// The message kinds of this protocol version (§2.4).
pub const KINDS: RangeInclusive<u8> = 1..=17;
/// The most accusers in one claim (§2.5).
const ACCUSERS_MAX: usize = 8;
/// The longest metadata, in bytes (§2.5).
const METADATA_LEN_MAX: usize = 512;
/// The exclusive upper bound of epochs (§1.2).
pub const EPOCH_END: u64 = 1 << 47;

/// The header of a payload (§2.3).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Head {
    /// The protocol version of the payload.
    pub version: u8,
    /// The fence of the cluster.
    pub fence: u64,
    /// The run that sends the packet.
    pub sender: Run,
    /// The sender's hybrid clock timestamp.
    pub stamp: u64,
}

/// An id and an epoch (§2.4).
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Run {
    /// The id of the member.
    pub id: u64,
    /// The epoch of the member's run.
    pub epoch: u64,
}

impl Run {
    /// Returns the six-byte form in which a ping names this run (§2.4).
    pub fn mark(self) -> Mark {
        let (id, epoch) = (mix(self.id).to_le_bytes(), self.epoch.to_le_bytes());
        [id[0], id[1], id[2], id[3], epoch[0], epoch[1]]
    }
}

/// The short form of a run: four bytes of its mixed id, and two of its epoch (§2.4).
pub type Mark = [u8; 6];

/// One message (§2.4).
#[derive(Clone, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "the table of §2.4 has them")]
pub enum Message {
    Ping { seq: u32, target: Mark },
    PingReq { seq: u32, target: Run, budget: u32 },
    Ack { seq: u32, incarnation: u32 },
    AckFor { seq: u32, subject: Run },
    Nack { seq: u32, subject: Run },
    Update(Claim),
    Broadcast { origin: Run, number: u32, stamp: u64, payload: Vec<u8> },
    Payload { target: Run, payload: Vec<u8> },
    SyncRequest { exchange: u32, is_joining: bool, digest: Vec<u64>, own: Claim },
    SyncChunk { exchange: u32, is_reply: bool, is_last: bool, mask: u64 },
    SyncBusy { exchange: u32 },
    Leave { seq: u32 },
    Conflict { rival: Run, addr: SocketAddr, is_awaited: bool },
    Unreached { addr: SocketAddr },
    Vote { subject: Run, vote: u8 },
    Finer(Vec<u8>),
}

/// A claim about one member (§2.5).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Claim {
    /// The run that the claim is about.
    pub about: Run,
    /// The incarnation of the member.
    pub incarnation: u32,
    /// 0 alive, 1 suspect, 2 dead, 3 left.
    pub state: u8,
    /// The ids of the nodes that accuse the member, or observed its death.
    pub accusers: Vec<u64>,
    /// The cause of a death: 0 silence, 1 refused, 2 superseded, 3 evicted, 4 to 6 quarantine.
    pub cause: Option<u8>,
    /// Seconds since its death or departure.
    pub age: Option<u32>,
    /// The details that the member announced, if the claim carries them.
    pub details: Option<Details>,
}

/// The address, versions and metadata that a member announces about itself (§2.5).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Details {
    /// The incarnation in which the member announced them.
    pub incarnation: u32,
    /// The lowest and highest protocol version of the member, four bits each.
    pub versions: u8,
    /// The address of the member.
    pub addr: SocketAddr,
    /// The encoded metadata.
    pub metadata: Vec<u8>,
}

/// A decoded payload.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Packet {
    /// The header of the packet.
    pub head: Head,
    /// Its messages, up to the first that cannot be read.
    pub messages: Vec<Message>,
    /// The number of messages of unknown kinds that were skipped.
    pub unknown: usize,
    /// Whether decoding stopped at an unreadable message.
    pub is_cut: bool,
}

/// Returns the checksum of an encoded claim (§2.5.1).
fn check(claim: &[u8]) -> u32 {
    let mut claim = claim.to_vec();
    claim.resize(claim.len() - claim.len() % 8 + 8, 0);
    let mut sum = 0;
    for word in claim.chunks(8) {
        sum = mix(sum ^ word.iter().rev().fold(0, |value, &byte| value << 8 | u64::from(byte)));
    }
    u32::try_from(sum % (1 << 32)).expect("32 bits")
}

/// Writes a header and these messages.
pub fn encode(head: &Head, messages: &[Message]) -> Vec<u8> {
    encode_with(head, messages, |_| &[])
}

/// Encodes like [`encode`], but appends `tail(n)` to the n-th message, as a later version may add
/// fields.
pub fn encode_with<'a>(
    head: &Head,
    messages: &[Message],
    tail: impl Fn(usize) -> &'a [u8],
) -> Vec<u8> {
    let mut out = vec![head.version];
    out.extend_from_slice(&head.fence.to_le_bytes());
    put_run(&mut out, head.sender);
    out.extend_from_slice(&head.stamp.to_le_bytes());
    for (number, message) in messages.iter().enumerate() {
        put_message(&mut out, message, tail(number));
    }
    out
}

fn put_message(out: &mut Vec<u8>, message: &Message, tail: &[u8]) {
    let mut body = Vec::new();
    let kind = match message {
        Message::Ping { .. }
        | Message::PingReq { .. }
        | Message::Ack { .. }
        | Message::AckFor { .. }
        | Message::Nack { .. } => put_probe(&mut body, message),
        Message::Update(claim) => {
            put_claim(&mut body, claim);
            5
        }
        Message::Broadcast { origin, number, stamp, payload } => {
            put_run(&mut body, *origin);
            body.extend_from_slice(&[&number.to_le_bytes()[..], &stamp.to_le_bytes()].concat());
            put_slice(&mut body, payload);
            6
        }
        Message::Payload { target, payload } => {
            put_run(&mut body, *target);
            put_slice(&mut body, payload);
            7
        }
        Message::SyncRequest { exchange, is_joining, digest, own } => {
            body.extend_from_slice(&exchange.to_le_bytes());
            body.push(u8::from(*is_joining));
            digest.iter().for_each(|bucket| body.extend_from_slice(&bucket.to_le_bytes()));
            put_claim(&mut body, own);
            if digest.len() == 1 { 17 } else { 8 }
        }
        Message::SyncChunk { exchange, is_reply, is_last, mask } => {
            body.extend_from_slice(&exchange.to_le_bytes());
            body.push(u8::from(*is_reply) | u8::from(*is_last) << 1);
            body.extend_from_slice(&mask.to_le_bytes());
            9
        }
        Message::SyncBusy { exchange } => {
            body.extend_from_slice(&exchange.to_le_bytes());
            10
        }
        Message::Leave { seq } => {
            body.extend_from_slice(&seq.to_le_bytes());
            11
        }
        Message::Conflict { rival, addr, is_awaited } => {
            put_run(&mut body, *rival);
            put_addr(&mut body, *addr);
            body.push(u8::from(*is_awaited));
            12
        }
        Message::Unreached { addr } => {
            put_addr(&mut body, *addr);
            14
        }
        Message::Vote { subject, vote } => {
            put_run(&mut body, *subject);
            body.push(*vote);
            13
        }
        Message::Finer(parts) => {
            put_slice(&mut body, parts);
            15
        }
    };
    body.extend_from_slice(tail);
    put_raw(out, kind, &body);
}

/// Appends the body of a ping, ping request, ack or nack, and returns its kind.
fn put_probe(body: &mut Vec<u8>, message: &Message) -> u8 {
    match message {
        Message::Ping { seq, target } => {
            body.extend_from_slice(&seq.to_le_bytes());
            body.extend_from_slice(target);
            1
        }
        Message::PingReq { seq, target, budget } => {
            put_seq_and_run(body, 2, *seq, *target);
            put_varint(body, *budget);
            2
        }
        Message::Ack { seq, incarnation } => {
            body.extend_from_slice(&seq.to_le_bytes());
            put_varint(body, *incarnation);
            3
        }
        Message::AckFor { seq, subject } => put_seq_and_run(body, 16, *seq, *subject),
        Message::Nack { seq, subject } => put_seq_and_run(body, 4, *seq, *subject),
        other => unreachable!("no ping and no answer to one: {other:?}"),
    }
}

/// Appends a message with any kind and body.
pub fn put_raw(out: &mut Vec<u8>, kind: u8, body: &[u8]) {
    out.push(kind);
    put_slice(out, body);
}

fn put_seq_and_run(body: &mut Vec<u8>, kind: u8, seq: u32, run: Run) -> u8 {
    body.extend_from_slice(&seq.to_le_bytes());
    put_run(body, run);
    kind
}

fn put_claim(body: &mut Vec<u8>, claim: &Claim) {
    let older = claim.details.as_ref().filter(|details| details.incarnation != claim.incarnation);
    let flag = |is_set: bool, bit: u8| if is_set { 1 << bit } else { 0 };
    let has_details = flag(claim.details.is_some(), 2);
    let cause = claim.cause.filter(|_| claim.state == 2);
    let has_more = flag(claim.age.is_some(), 4) | flag(cause.is_some(), 5);
    let begin = body.len();
    body.push(claim.state | has_details | flag(older.is_some(), 3) | has_more);
    put_run(body, claim.about);
    put_varint(body, claim.incarnation);
    if claim.state == 1 {
        put_ids(body, &claim.accusers);
    }
    if let Some(age) = claim.age {
        put_varint(body, age);
    }
    if let Some(details) = &claim.details {
        if older.is_some() {
            put_varint(body, details.incarnation);
        }
        body.push(details.versions);
        put_addr(body, details.addr);
        put_slice(body, &details.metadata);
    }
    if let Some(cause) = cause {
        body.push(cause);
        put_ids(body, &claim.accusers);
    }
    let check = check(&body[begin..]);
    body.extend_from_slice(&check.to_le_bytes());
}

fn put_ids(body: &mut Vec<u8>, ids: &[u64]) {
    let ids = &ids[..ids.len().min(ACCUSERS_MAX)];
    body.push(u8::try_from(ids.len()).unwrap_or(u8::MAX));
    ids.iter().for_each(|id| body.extend_from_slice(&id.to_le_bytes()));
}

fn put_run(out: &mut Vec<u8>, run: Run) {
    out.extend_from_slice(&run.id.to_le_bytes());
    out.extend_from_slice(&run.epoch.to_le_bytes()[..6]);
}

fn put_varint(out: &mut Vec<u8>, mut value: u32) {
    loop {
        let low = value.to_le_bytes()[0] & 127;
        value >>= 7;
        if value == 0 {
            return out.push(low);
        }
        out.push(low | 128);
    }
}

fn put_slice(out: &mut Vec<u8>, bytes: &[u8]) {
    put_varint(out, u32::try_from(bytes.len()).unwrap_or(u32::MAX));
    out.extend_from_slice(bytes);
}

fn put_addr(out: &mut Vec<u8>, addr: SocketAddr) {
    match addr.ip().to_canonical() {
        IpAddr::V4(ip) => {
            out.push(4);
            out.extend_from_slice(&ip.octets());
        }
        IpAddr::V6(ip) => {
            out.push(6);
            out.extend_from_slice(&ip.octets());
        }
    }
    out.extend_from_slice(&addr.port().to_le_bytes());
}
