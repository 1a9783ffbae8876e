//! Frame headers and extensions (`docs/protocol.md` §5.2, §5.3).

use alloc::vec::Vec;
use core::time::Duration;

use bytes::Bytes;

use crate::clock::Timestamp;
use crate::rpc::types::config::{ALIGN, ATTACHMENTS_MAX};
use crate::rpc::types::headers::Headers;
use crate::rpc::types::priority::Priority;
use crate::rpc::types::request::Shape;
use crate::rpc::types::sizes::{LANES, padded};
use crate::rpc::types::status::{Code, Status};
use crate::wire::Reader;

/// Bytes of the fixed fields (timestamp and timeout) in the extension, the metadata between a
/// frame's header and body. They fill one 16-byte unit, so an extension without headers needs no
/// padding.
pub(crate) const EXTENSION_FIXED_LEN: usize = 16;

/// Bytes of the extension of a `Data` or `Cancel` frame that has a stamp and no attachments
/// (§5.3.6).
pub(crate) const EXTENSION_STAMP_LEN: u16 = 1 + 8;

/// The stamp of a `Data` or `Cancel` frame that is sent without one. No clock issues it (§3.1).
pub(crate) const NO_STAMP: Timestamp = Timestamp::from_raw(0);

/// The value of the timeout field that means "no deadline".
pub(crate) const NO_TIMEOUT: u64 = u64::MAX;

/// The type of a frame (§5.2.2).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Kind {
    Request,
    OneWay,
    Response,
    Cancel,
    Intern,
    Gossip,
    Ping,
    Pong,
    GoAway,
    Data,
    Fragment,
    Credit,
    Room,
    Unknown(u8),
}

impl Kind {
    pub(crate) const fn get(self) -> u8 {
        match self {
            Self::Request => 1,
            Self::OneWay => 2,
            Self::Response => 3,
            Self::Cancel => 4,
            Self::Intern => 5,
            Self::Gossip => 6,
            Self::Ping => 7,
            Self::Pong => 8,
            Self::GoAway => 9,
            Self::Data => 16,
            Self::Fragment => 17,
            Self::Credit => 18,
            Self::Room => 19,
            Self::Unknown(raw) => raw,
        }
    }

    const fn from_raw(raw: u8) -> Self {
        match raw {
            1 => Self::Request,
            2 => Self::OneWay,
            3 => Self::Response,
            4 => Self::Cancel,
            5 => Self::Intern,
            6 => Self::Gossip,
            7 => Self::Ping,
            8 => Self::Pong,
            9 => Self::GoAway,
            16 => Self::Data,
            17 => Self::Fragment,
            18 => Self::Credit,
            19 => Self::Room,
            other => Self::Unknown(other),
        }
    }

    /// Returns whether frames of this kind carry a message, and so have an extension: metadata
    /// between the header and the body (§5.3).
    pub(crate) const fn has_extension(self) -> bool {
        matches!(self, Self::Request | Self::OneWay | Self::Response | Self::Data)
    }
}

/// The `Response` flag that says that no handler has run or will run (§5.2.4).
pub(crate) const FLAG_NEVER_RAN: u8 = 0x01;
/// The `Request` flag that says that the caller will send chunks.
pub(crate) const FLAG_STREAMS_IN: u8 = 0x01;
/// The `Request` flag that says that the handler may send chunks.
pub(crate) const FLAG_STREAMS_OUT: u8 = 0x02;
/// The `Request` flag of a background call (§5.16.1).
pub(crate) const FLAG_BACKGROUND: u8 = 0x04;
/// The `Data` flag that ends the sender's half of the stream.
pub(crate) const FLAG_END: u8 = 0x01;
/// The `Data` or `Credit` flag that says that the frame's receiver made the call.
pub(crate) const FLAG_FROM_CALLEE: u8 = 0x02;
/// The `Fragment` flag that tells the receiver to discard the partly sent message.
pub(crate) const FLAG_ABORT: u8 = 0x01;
/// The message flag that says that the body follows in `Fragment` frames (§5.10).
pub(crate) const FLAG_MORE: u8 = 0x10;
/// The flag that makes a receiver close the connection, instead of skipping the frame, if it does
/// not know the kind (§5.2.3).
pub(crate) const FLAG_ESSENTIAL: u8 = 0x80;

impl Shape {
    /// Returns the flags that encode, in a `Request` frame, the directions in which the call
    /// streams (`docs/protocol.md` §5.2.4).
    pub(crate) const fn flags(self) -> u8 {
        (if self.streams_in { FLAG_STREAMS_IN } else { 0 })
            | if self.streams_out { FLAG_STREAMS_OUT } else { 0 }
    }

    pub(crate) const fn of(flags: u8) -> Self {
        Self {
            streams_in: flags & FLAG_STREAMS_IN != 0,
            streams_out: flags & FLAG_STREAMS_OUT != 0,
        }
    }
}

impl Priority {
    /// Returns the flags that encode this priority in a `Request` frame.
    pub(crate) const fn flags(self) -> u8 {
        match self {
            Self::Normal => 0,
            Self::Background => FLAG_BACKGROUND,
        }
    }

    /// Returns the priority of a `Request` frame with these `flags`.
    pub(crate) const fn of(flags: u8) -> Self {
        if flags & FLAG_BACKGROUND == 0 { Self::Normal } else { Self::Background }
    }
}

const LANE_SHIFT: u32 = 5;

/// Returns the frame flag bits that encode `lane`, the slot that tells interleaved fragmented
/// messages apart.
pub(crate) const fn lane_flags(lane: u8) -> u8 {
    lane << LANE_SHIFT
}

/// The 16-byte header that starts every frame (§5.2.1).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct FrameHeader {
    pub(crate) body_len: u32,
    pub(crate) call: u32,
    pub(crate) kind: Kind,
    pub(crate) flags: u8,
    pub(crate) method: u16,
    pub(crate) extension_len: u16,
    pub(crate) code: u16,
}

impl FrameHeader {
    pub(crate) const LEN: usize = 16;

    /// Returns a header with this kind and call id, and all other fields zero.
    pub(crate) const fn new(kind: Kind, call: u32) -> Self {
        Self { body_len: 0, call, kind, flags: 0, method: 0, extension_len: 0, code: 0 }
    }

    pub(crate) fn encode(self) -> [u8; Self::LEN] {
        let [front, back] = self.words();
        let mut out = [0; Self::LEN];
        out[..8].copy_from_slice(&front.to_le_bytes());
        out[8..].copy_from_slice(&back.to_le_bytes());
        out
    }

    /// Returns the encoded header as two little-endian words. They are built in registers, because
    /// storing single bytes and then copying them as a block stalls the processor.
    #[inline(always)]
    pub(crate) fn words(self) -> [u64; 2] {
        let front = u64::from(self.body_len) | u64::from(self.call) << 32;
        let kinds =
            u64::from(self.kind.get()) | u64::from(self.flags) << 8 | u64::from(self.method) << 16;
        [front, kinds | u64::from(self.extension_len) << 32 | u64::from(self.code) << 48]
    }

    /// Decodes a header. This cannot fail: any 16 bytes are a header.
    pub(crate) const fn decode(b: &[u8; Self::LEN]) -> Self {
        Self {
            body_len: u32::from_le_bytes([b[0], b[1], b[2], b[3]]),
            call: u32::from_le_bytes([b[4], b[5], b[6], b[7]]),
            kind: Kind::from_raw(b[8]),
            flags: b[9],
            method: u16::from_le_bytes([b[10], b[11]]),
            extension_len: u16::from_le_bytes([b[12], b[13]]),
            code: u16::from_le_bytes([b[14], b[15]]),
        }
    }

    /// Returns the frame's kind if it qualifies for the fast path: a request or a successful
    /// response, without flags and with no metadata but timestamp and timeout. One masked
    /// comparison per kind tests all of that.
    #[inline(always)]
    pub(crate) fn plain_kind(encoded: &[u8; Self::LEN]) -> Option<Kind> {
        let back = u64::from_le_bytes(*encoded.last_chunk()?);
        let extension_len = u16::try_from(EXTENSION_FIXED_LEN).ok()?;
        let is = |kind, any_code| {
            let any = Self { method: u16::MAX, code: any_code, ..Self::new(Kind::Unknown(0), 0) };
            back & !any.words()[1] == Self { extension_len, ..Self::new(kind, 0) }.words()[1]
        };
        // A request's code field holds its nesting depth, so any value is accepted.
        if is(Kind::Request, u16::MAX) {
            Some(Kind::Request)
        } else {
            is(Kind::Response, 0).then_some(Kind::Response)
        }
    }

    /// Returns whether this frame opens a message whose body follows in fragments.
    pub(crate) const fn is_fragmented(self) -> bool {
        self.flags & FLAG_MORE != 0
            && matches!(self.kind, Kind::Request | Kind::OneWay | Kind::Response | Kind::Data)
    }

    /// Returns the lane (reassembly slot), 0 to 3, of a fragment or a fragmented message.
    pub(crate) const fn lane(self) -> usize {
        (self.flags >> LANE_SHIFT) as usize % LANES as usize
    }

    /// Returns the bytes of the extension (the metadata between header and body), including
    /// padding.
    pub(crate) const fn extension_padded(self) -> usize {
        padded(self.extension_len as usize)
    }

    /// Returns the body's length in bytes, including padding. On 32-bit hosts, lengths near 4 GiB
    /// saturate instead of wrapping, and are then refused as too long to skip.
    pub(crate) const fn body_padded(self) -> usize {
        match (self.body_len as usize).checked_next_multiple_of(ALIGN) {
            Some(len) => len,
            None => usize::MAX & !(ALIGN - 1),
        }
    }
}

/// The decoded metadata between a message frame's header and its body (§5.3.1).
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Extension {
    pub(crate) stamp: Timestamp,
    /// Microseconds until the deadline.
    pub(crate) timeout: Option<u64>,
    pub(crate) headers: Headers,
    /// The byte lengths of the message body and of each attachment; empty without attachments.
    pub(crate) parts: Vec<u32>,
    /// The largest chunk that a streaming request declares, in bytes; 0 if absent.
    pub(crate) chunk_len_max: u32,
    /// The sequence number of a one-way message in its channel; 0 if absent.
    pub(crate) number: u64,
}

impl Extension {
    /// Decodes the metadata between a frame's header and body. Returns `None` if its header block
    /// or attachment table is malformed. Missing fields get their defaults, and trailing bytes are
    /// ignored.
    #[inline]
    pub(crate) fn decode(bytes: &[u8]) -> Option<Self> {
        let mut rest = Reader::new(bytes);
        let stamp = Timestamp::from_raw(rest.u64().unwrap_or(0));
        let timeout = rest.u64().filter(|&micros| micros != NO_TIMEOUT);
        let headers = match rest.u16() {
            Some(0) | None => Headers::new(),
            Some(len) => Headers::decode(rest.take(usize::from(len))?)?,
        };
        let parts = decode_parts(&mut rest)?;
        let chunk_len_max = rest.u32().unwrap_or(0);
        let number = rest.u64().unwrap_or(0);
        Some(Self { stamp, timeout, headers, parts, chunk_len_max, number })
    }

    /// Decodes the metadata of a `Data` or `Cancel` frame: a table of attachment lengths, and then
    /// the stamp, which is 0 if absent (§5.3.6).
    pub(crate) fn decode_data(bytes: &[u8]) -> Option<Self> {
        let mut rest = Reader::new(bytes);
        let parts = decode_parts(&mut rest)?;
        let stamp = Timestamp::from_raw(rest.u64().unwrap_or(0));
        Some(Self { stamp, parts, ..Self::default() })
    }

    /// Returns the unpadded bytes of a frame's metadata made of timestamp, timeout and `headers`.
    pub(crate) fn len_with(headers: &Headers) -> usize {
        if headers.is_empty() {
            EXTENSION_FIXED_LEN
        } else {
            EXTENSION_FIXED_LEN + 2 + headers.encoded_len()
        }
    }
}

/// Reads an attachment table, and returns the lengths of the body and of each attachment. Returns
/// `None` if it is truncated or lists too many attachments (§5.3.5).
fn decode_parts(rest: &mut Reader<'_>) -> Option<Vec<u32>> {
    let count = usize::from(rest.u8().unwrap_or(0));
    if count == 0 {
        return Some(Vec::new());
    }
    if count > ATTACHMENTS_MAX {
        return None;
    }
    (0..=count).map(|_| rest.u32()).collect()
}

/// Splits a frame's body into the message body and its attachments, whose lengths are `parts`.
/// Returns `None` if those lengths and the padding between the parts do not add up to `body`.
pub(crate) fn split(body: Bytes, parts: &[u32]) -> Option<(Bytes, Vec<Bytes>)> {
    if parts.is_empty() {
        return Some((body, Vec::new()));
    }
    let mut rest = body;
    let mut pieces = Vec::with_capacity(parts.len());
    for (at, &len) in parts.iter().enumerate() {
        let len = usize::try_from(len).ok()?;
        let step = if at + 1 == parts.len() { len } else { len.checked_next_multiple_of(ALIGN)? };
        if step > rest.len() {
            return None;
        }
        let mut piece = rest.split_to(step);
        piece.truncate(len);
        pieces.push(piece);
    }
    let attachments = pieces.split_off(1);
    rest.is_empty().then(|| (pieces.remove(0), attachments))
}

/// Returns the bytes of key/value headers in a frame's encoded metadata, so that the limit can be
/// checked before decoding.
pub(crate) fn headers_len(extension: &[u8]) -> usize {
    match extension.get(EXTENSION_FIXED_LEN..EXTENSION_FIXED_LEN + 2) {
        Some(len) => usize::from(u16::from_le_bytes([len[0], len[1]])),
        None => 0,
    }
}

/// Returns the header of the `Response` frame that fails `call` with `status`.
pub(crate) fn failed(call: u32, status: &Status) -> FrameHeader {
    // On the wire 0 means success, so a failure with code 0 is sent as `Internal`.
    let code = if status.code.get() == 0 { Code::Internal.get() } else { status.code.get() };
    let flags = if status.may_have_run() { 0 } else { FLAG_NEVER_RAN };
    FrameHeader { code, flags, ..FrameHeader::new(Kind::Response, call) }
}

/// Converts a timeout to its wire form: microseconds, rounded down so that it never grows (§5.3.4).
/// The result saturates just below `NO_TIMEOUT`.
pub(crate) fn micros(timeout: Duration) -> u64 {
    let whole = timeout.as_secs().saturating_mul(1_000_000);
    whole.saturating_add(timeout.subsec_micros().into()).min(u64::MAX - 1)
}
