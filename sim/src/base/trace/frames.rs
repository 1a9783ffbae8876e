//! A decoder of the RPC frames on a connection, for the trace (`docs/protocol.md` §5.1 to §5.3). It
//! reads the sent bytes in pieces of any size, and does not affect the run.

use std::collections::BTreeMap;
use std::fmt;

use chinwag_core::__driver::rpc::MAGIC;
use chinwag_core::__driver::wire::Reader;
use chinwag_core::rpc::Code;
use serde::Serialize;

use crate::base::host::HostId;

/// The length of a frame header and of a hello's prefix, in bytes. All parts of a frame are padded
/// to a multiple of it.
const UNIT: usize = 16;
/// The most bytes that are buffered after the header of a frame that names a method. Further bytes
/// are skipped.
const NAMING_LEN_MAX: usize = 1_024;
/// The header flag of a message whose body follows in fragments on a lane (§5.2.4).
const MORE: u8 = 0x10;
/// The mask that extracts the slot number from a call id (§5.4.1).
const SLOT: u32 = 0x3fff;
/// The header flag of a `Data` or `Credit` frame that goes from the handler to the caller (§5.2.4).
const FROM_CALLEE: u8 = 0x02;

/// The kind of a frame.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Kind {
    /// The first message that each side sends on a connection.
    Hello,
    /// A call's request.
    Request,
    /// A one-way message, which gets no answer.
    OneWay,
    /// A call's answer.
    Answer,
    /// The caller's cancellation of a call.
    Cancel,
    /// The definition of a method's id (`Intern`), sent before the method's first use.
    Name,
    /// Membership messages.
    Gossip,
    /// A keepalive request.
    Ping,
    /// The reply to a keepalive request.
    Pong,
    /// The notice that the sender starts no more calls on this connection.
    GoAway,
    /// A chunk of a streaming call, or the end of one direction of the stream.
    Chunk,
    /// A piece of a long message.
    Fragment,
    /// Flow-control credit, which lets the peer send more bytes.
    Credit,
    /// A report of how much of the peer's requests the sender holds, and of which one-way messages
    /// it has begun to handle.
    Room,
    /// A kind that this decoder does not know, as from a later version.
    Unknown,
    /// Further bytes of a frame whose header came in an earlier payload.
    Rest,
}

/// A summary of one RPC frame. The trace lists it with the payload in which its header ends.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Frame {
    /// The kind of the frame.
    pub frame: Kind,
    /// The method of the frame's call or message, as `SERVICE.METHOD`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub method: Option<String>,
    /// The id that the caller gave the frame's call on this connection.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub call: Option<u32>,
    /// The index of the node that made the call.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub caller: Option<HostId>,
    /// The number of the connection, unique within the simulated run.
    pub connection: u64,
    /// The status code if the frame is an error answer, and otherwise `None`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
    /// The length of the body, in bytes.
    pub len: u32,
}

impl fmt::Display for Frame {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.frame {
            Kind::OneWay => f.write_str("one-way message")?,
            Kind::GoAway => f.write_str("go-away")?,
            Kind::Unknown => f.write_str("unknown frame")?,
            word => f.write_str(&format!("{word:?}").to_lowercase())?,
        }

        if let Some(method) = &self.method {
            write!(f, " {method}")?;
        }
        if let (Some(call), Some(caller)) = (self.call, self.caller) {
            write!(f, " call {call} of node {caller}")?;
        }
        if let Some(error) = &self.error {
            write!(f, ": {error}")?;
        }
        Ok(())
    }
}

/// Formats `frames` as a comma-separated list, for a line of a trace.
pub fn words(frames: &[Frame]) -> String {
    frames.iter().map(ToString::to_string).collect::<Vec<_>>().join(", ")
}

/// A decoder of the RPC frames in both directions of one connection.
#[derive(Debug)]
pub struct Frames {
    connection: u64,
    sides: [Side; 2],
    /// The id and method of the latest call in each slot, keyed by the caller's side and the slot.
    /// Calls reuse slots, so the map is no larger than the number of calls that the sides accept.
    calls: BTreeMap<(usize, u32), (u32, String)>,
}

/// The decoder's state for the bytes that one side of a connection sends.
#[derive(Debug)]
struct Side {
    host: HostId,
    at: At,
    /// The buffered bytes of an incomplete header.
    kept: Vec<u8>,
    methods: Vec<String>,
    lanes: [Option<Frame>; 4],
}

#[derive(Debug)]
enum At {
    Hello,
    /// The next bytes are a frame header.
    Frame,
    /// The decoder is inside this frame, and this number of its bytes remains.
    Within(usize, Box<Frame>),
    /// The bytes cannot be decoded, because they are encrypted or of another protocol.
    Lost,
}

impl Frames {
    /// Creates a decoder for the connection number `connection`, which the host `dialler` opened to
    /// the host `listener`.
    pub fn new(connection: u64, dialler: HostId, listener: HostId) -> Self {
        let side = |host| Side {
            host,
            at: At::Hello,
            kept: Vec::new(),
            methods: Vec::new(),
            lanes: [const { None }; 4],
        };
        Self { connection, sides: [side(dialler), side(listener)], calls: BTreeMap::new() }
    }

    /// Decodes the next `bytes` that `side` sends, and returns the frames in them. Side 0 is the
    /// dialler, and side 1 the listener.
    pub fn read(&mut self, side: usize, bytes: &[u8]) -> Vec<Frame> {
        let mut found = Vec::new();
        let mut bytes = bytes;
        if let At::Within(_, frame) = &self.sides[side].at {
            found.push(Frame { frame: Kind::Rest, ..(**frame).clone() });
        }

        loop {
            let sender = &mut self.sides[side];
            match &mut sender.at {
                At::Lost => return found,
                At::Within(left, _) => {
                    let skipped = bytes.len().min(*left);
                    *left -= skipped;
                    bytes = &bytes[skipped..];
                    if *left > 0 {
                        return found;
                    }
                    sender.at = At::Frame;
                }
                At::Hello | At::Frame => {
                    let taken = bytes.len().min(sender.wanted() - sender.kept.len());
                    sender.kept.extend_from_slice(&bytes[..taken]);
                    bytes = &bytes[taken..];

                    // `wanted` grows once the header shows that the frame names a method.
                    if sender.kept.len() == sender.wanted() {
                        let whole = std::mem::take(&mut sender.kept);
                        found.extend(self.header(side, &whole));
                    } else if taken == 0 {
                        return found;
                    }
                }
            }
        }
    }

    /// Decodes `whole`, the complete bytes that [`Side::wanted`] asks for, and prepares to skip the
    /// rest of the frame. Returns `None` if the hello is not chinwag's.
    fn header(&mut self, side: usize, whole: &[u8]) -> Option<Frame> {
        let header: [u8; UNIT] = *whole.first_chunk()?;
        if matches!(self.sides[side].at, At::Hello) {
            return self.hello(side, &header);
        }

        let kind = kind_of(header[8]);
        let flags = header[9];
        let frame = self.describe(side, kind, whole, &header);

        // A fragment names only its lane, so the decoder remembers the message of each lane.
        let is_message = matches!(kind, Kind::Request | Kind::OneWay | Kind::Answer | Kind::Chunk);
        let is_in_fragments = is_message && flags & MORE != 0;
        if is_in_fragments {
            self.sides[side].lanes[lane_of(flags)] = Some(frame.clone());
        }

        let body = if is_in_fragments { 0 } else { padded(u32_at(&header, 0)) };
        let rest = padded(u32::from(u16_at(&header, 12))) + body;
        // For a frame that names a method, `whole` already includes the body.
        let left = (UNIT + rest).saturating_sub(whole.len());
        self.sides[side].at =
            if left == 0 { At::Frame } else { At::Within(left, Box::new(frame.clone())) };
        Some(frame)
    }

    fn hello(&mut self, side: usize, prefix: &[u8; UNIT]) -> Option<Frame> {
        if prefix[..MAGIC.len()] != MAGIC {
            self.sides[side].at = At::Lost;
            return None;
        }

        // The hello's length follows the magic bytes.
        let frame = self.frame(Kind::Hello, u32_at(prefix, MAGIC.len()));
        self.sides[side].at = At::Within(padded(frame.len), Box::new(frame.clone()));
        Some(frame)
    }

    /// Builds the summary of a frame, with its method and call. Remembers new methods and requests
    /// for later frames.
    fn describe(&mut self, side: usize, kind: Kind, whole: &[u8], header: &[u8; UNIT]) -> Frame {
        let len = u32_at(header, 0);
        let call = u32_at(header, 4);
        let flags = header[9];
        let method = self.sides[side].methods.get(usize::from(u16_at(header, 10))).cloned();
        let frame = self.frame(kind, len);

        // An answer does not name its method, so the decoder looks up the request of its call.
        let is_from_callee = kind == Kind::Answer
            || (matches!(kind, Kind::Chunk | Kind::Credit) && flags & FROM_CALLEE != 0);
        let caller_side = if is_from_callee { 1 - side } else { side };
        let slot = (caller_side, call & SLOT);
        let known = match self.calls.get(&slot) {
            Some((latest, method)) if *latest == call => Some(method.clone()),
            _ => None,
        };
        let caller = Some(self.sides[caller_side].host);

        match kind {
            Kind::Request => {
                if let Some(method) = &method {
                    self.calls.insert(slot, (call, method.clone()));
                }
                Frame { method, call: Some(call), caller, ..frame }
            }
            Kind::Answer => {
                let code = u16_at(header, 14);
                let error = match code {
                    0 => None,
                    _ => Some(format!("{:?}", Code::from_raw(code))),
                };
                Frame { method: known, call: Some(call), caller, error, ..frame }
            }
            Kind::Credit if call == 0 => frame,
            Kind::Cancel | Kind::Chunk | Kind::Credit => {
                Frame { method: known, call: Some(call), caller, ..frame }
            }
            Kind::OneWay => Frame { method, caller, ..frame },
            Kind::Fragment => match &self.sides[side].lanes[lane_of(flags)] {
                Some(message) => Frame { frame: kind, len, ..message.clone() },
                None => frame,
            },
            Kind::Name => {
                let name = named(whole);
                self.sides[side].methods.extend(name.clone());
                Frame { method: name, ..frame }
            }
            _ => frame,
        }
    }

    const fn frame(&self, frame: Kind, len: u32) -> Frame {
        let connection = self.connection;
        Frame { frame, method: None, call: None, caller: None, connection, error: None, len }
    }
}

impl Side {
    /// Returns the number of bytes to buffer before decoding: a header, plus the body if the frame
    /// names a method.
    fn wanted(&self) -> usize {
        match (&self.at, self.kept.first_chunk::<UNIT>()) {
            (At::Frame, Some(header)) if kind_of(header[8]) == Kind::Name => {
                let rest = padded(u32::from(u16_at(header, 12))) + padded(u32_at(header, 0));
                UNIT + rest.min(NAMING_LEN_MAX)
            }
            _ => UNIT,
        }
    }
}

/// Returns the `SERVICE.METHOD` that an `Intern` frame defines (§5.2.2), or `None` if the frame is
/// malformed.
fn named(whole: &[u8]) -> Option<String> {
    let extension = padded(u32::from(u16_at(whole.first_chunk()?, 12)));
    let mut body = Reader::new(whole.get(UNIT + extension..)?);
    body.u64()?;

    let mut name = || {
        let len = body.u8()?;
        std::str::from_utf8(body.take(usize::from(len))?).ok()
    };
    Some(format!("{}.{}", name()?, name()?))
}

const fn lane_of(flags: u8) -> usize {
    (flags >> 5 & 3) as usize
}

const fn kind_of(raw: u8) -> Kind {
    match raw {
        1 => Kind::Request,
        2 => Kind::OneWay,
        3 => Kind::Answer,
        4 => Kind::Cancel,
        5 => Kind::Name,
        6 => Kind::Gossip,
        7 => Kind::Ping,
        8 => Kind::Pong,
        9 => Kind::GoAway,
        16 => Kind::Chunk,
        17 => Kind::Fragment,
        18 => Kind::Credit,
        19 => Kind::Room,
        _ => Kind::Unknown,
    }
}

const fn padded(len: u32) -> usize {
    (len as usize).next_multiple_of(UNIT)
}

const fn u32_at(header: &[u8; UNIT], at: usize) -> u32 {
    u32::from_le_bytes([header[at], header[at + 1], header[at + 2], header[at + 3]])
}

const fn u16_at(header: &[u8; UNIT], at: usize) -> u16 {
    u16::from_le_bytes([header[at], header[at + 1]])
}

#[cfg(test)]
mod tests;
