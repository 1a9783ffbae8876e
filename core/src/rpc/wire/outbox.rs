//! [`Outbox`]: what waits to be written, in order (`docs/protocol.md` §5.7.4, §5.7.5).
//!
//! Small frames are encoded back to back into one buffer, so that many leave with one write. A body
//! above [`COPY_LEN_MAX`](crate::rpc::config::COPY_LEN_MAX) is written from where it lies.

use super::content::{Content, TABLE_LEN_MAX};
use super::frame::{
    EXTENSION_FIXED_LEN, Extension, FrameHeader, Kind, NO_TIMEOUT, failed, lane_flags, micros,
};
use super::message::Message;
use super::numbered::FLAG_NUMBERED;
use super::transmit::Transmit;
use crate::clock::Timestamp;
use crate::rpc::types::body::Body;
use crate::rpc::types::config::OWED_LEN_MAX;
use crate::rpc::types::errors::CloseReason;
use crate::rpc::types::headers::Headers;
use crate::rpc::types::sizes::padded;
use crate::rpc::types::status::Status;
use crate::rpc::types::trash::Trash;
use crate::time::Instant;

#[derive(Debug, Default)]
pub(crate) struct Outbox {
    queue: Transmit,
    /// What users gave and has been copied, or will not be sent.
    pub(crate) trash: Trash,
    /// Bytes ever queued and bytes that have left, as positions in the stream.
    queued: u64,
    left: u64,
    frames: u64,
    /// Frames queued since it was last empty.
    batch: u32,
    /// Answers that the machine itself owes, and where in the stream the last pong begins.
    owed: Unsent,
    pong_at: Option<u64>,
    gossip: Unsent,
    /// Nothing but keepalives has passed for a while: large buffers are given back as they come.
    is_resting: bool,
}

/// Bytes of some class that have not left, to within a factor of two and without a list of them:
/// those queued before `mark` count until the stream has passed `mark`.
#[derive(Debug, Default)]
struct Unsent {
    older: usize,
    newer: usize,
    mark: u64,
    /// Where the last of them end.
    end: u64,
}

impl Unsent {
    /// `len` bytes were queued, the last of which is before `queued`.
    fn add(&mut self, len: usize, queued: u64, left: u64) {
        self.len(queued, left);
        self.newer += len;
        self.end = queued;
    }

    /// Bytes that have not left of a stream of which `left` of `queued` bytes have.
    fn len(&mut self, queued: u64, left: u64) -> usize {
        if left >= self.end {
            (self.older, self.newer, self.mark) = (0, 0, queued);
        } else if left >= self.mark {
            (self.older, self.newer, self.mark) = (self.newer, 0, queued);
        }
        self.older + self.newer
    }
}

impl Outbox {
    /// Raw bytes, a multiple of 16: the hello.
    pub(crate) fn raw(&mut self, bytes: &[u8]) {
        self.queue.encode(&[bytes]);
        self.queued += bytes.len() as u64;
    }

    /// A frame without extension. Its body is copied.
    pub(crate) fn plain(&mut self, mut header: FrameHeader, body: &[u8]) {
        header.body_len =
            u32::try_from(body.len()).expect("bodies are checked against limits below 4 GiB");
        self.queue.encode(&[&header.encode(), body]);
        self.count(FrameHeader::LEN + padded(body.len()));
    }

    /// A small message: a frame that opens or answers a call (§5.3.1). Its body is copied, its
    /// headers have been checked against their limit.
    pub(crate) fn message(
        &mut self,
        mut header: FrameHeader,
        stamp: Timestamp,
        timeout: Option<u64>,
        headers: &Headers,
        body: Body<'_>,
    ) {
        let timeout = timeout.unwrap_or(NO_TIMEOUT);
        if headers.is_empty() {
            self.bare_message(header, stamp, timeout, &body);
        } else {
            let extension_len = Extension::len_with(headers);
            header.body_len =
                u32::try_from(body.len()).expect("bodies are checked against limits below 4 GiB");
            header.extension_len =
                u16::try_from(extension_len).expect("header blocks have at most 32 KiB");
            let len =
                u16::try_from(headers.encoded_len()).expect("header blocks have at most 32 KiB");
            let (stamp, timeout) = (stamp.get().to_le_bytes(), timeout.to_le_bytes());
            let (header, len) = (header.encode(), len.to_le_bytes());
            self.queue.encode(&[&header, &stamp, &timeout, &len, headers.as_bytes()]);
            self.queue.encode(&[&body]);
            self.count(FrameHeader::LEN + padded(extension_len) + padded(body.len()));
            self.is_resting = false;
        }
        self.trash.put_body(body);
    }

    /// A small message without headers, as nearly all are.
    #[inline(always)]
    pub(crate) fn bare_message(
        &mut self,
        mut header: FrameHeader,
        stamp: Timestamp,
        timeout: u64,
        body: &[u8],
    ) {
        header.body_len =
            u32::try_from(body.len()).expect("bodies are checked against limits below 4 GiB");
        header.extension_len = u16::try_from(EXTENSION_FIXED_LEN).expect("it is short");
        let [front, back] = header.words();
        let len = self.queue.frame([front, back, stamp.get(), timeout], body);
        self.count(len);
        self.is_resting = false;
    }

    /// A small one-way message of a channel, without headers.
    pub(crate) fn numbered(
        &mut self,
        mut header: FrameHeader,
        stamp: Timestamp,
        timeout: u64,
        number: u64,
        body: &[u8],
    ) {
        header.body_len = u32::try_from(body.len()).expect("the body is small");
        // No headers (2 bytes), no attachments (1) and no chunks (4) come before the number.
        header.extension_len = u16::try_from(EXTENSION_FIXED_LEN + 7 + 8).expect("it is short");
        let [front, back] = header.words();
        let head = [front, back, stamp.get(), timeout, number << 56, number >> 8];
        let len = self.queue.frame(head, body);
        self.count(len);
        self.is_resting = false;
    }

    /// A message, whole, whose content is taken. Headers and content have been checked against
    /// their limits.
    pub(crate) fn whole(&mut self, now: Instant, message: &mut Message) {
        let len = padded(message.content.len());
        self.head(now, message);
        message.content.take(len, &mut self.queue, &mut self.trash);
        self.queued += len as u64;
    }

    /// The first frame of a message that comes in fragments, or a frame whose body is yet to be
    /// added.
    pub(crate) fn head(&mut self, now: Instant, message: &Message) {
        let Message { header, stamp, deadline, headers, content, chunk_len_max, number } = message;
        let mut table = [0; TABLE_LEN_MAX];
        let table = content.encode_table(&mut table);
        let timeout = deadline.map_or(NO_TIMEOUT, |at| micros(at.since(now))).to_le_bytes();
        let (stamp, headers_len) = (stamp.get().to_le_bytes(), headers.encoded_len());
        let headers_len =
            u16::try_from(headers_len).expect("header blocks have at most 32 KiB").to_le_bytes();
        let chunk_len = chunk_len_max.to_le_bytes();
        let mut numbered = [0; 4 + 8];
        numbered[4..].copy_from_slice(&number.to_le_bytes());
        let counted_table = if table.is_empty() { &[0][..] } else { table };
        let parts: [&[u8]; 6] = match header.kind {
            Kind::OneWay if header.flags & FLAG_NUMBERED != 0 => {
                [&stamp, &timeout, &headers_len, headers.as_bytes(), counted_table, &numbered]
            }
            Kind::Data => [table, &[], &[], &[], &[], &[]],
            _ if *chunk_len_max > 0 => {
                [&stamp, &timeout, &headers_len, headers.as_bytes(), counted_table, &chunk_len]
            }
            _ if headers.is_empty() && table.is_empty() => [&stamp, &timeout, &[], &[], &[], &[]],
            _ => [&stamp, &timeout, &headers_len, headers.as_bytes(), table, &[]],
        };
        let extension_len = parts.iter().map(|part| part.len()).sum();
        let header = FrameHeader {
            body_len: u32::try_from(content.len())
                .expect("bodies are checked against limits below 4 GiB"),
            extension_len: u16::try_from(extension_len).expect("header blocks have at most 32 KiB"),
            ..*header
        };
        self.queue.encode(&[&header.encode()]);
        self.queue.encode(&parts);
        self.is_resting = false;
        self.count(FrameHeader::LEN + padded(extension_len));
    }

    /// The next `len` bytes of a message that comes in fragments: a multiple of 16, or all that is
    /// left.
    pub(crate) fn fragment(&mut self, lane: u8, len: usize, content: &mut Content) {
        let body_len = u32::try_from(len).expect("bodies are checked against limits below 4 GiB");
        let header = FrameHeader {
            body_len,
            flags: lane_flags(lane),
            ..FrameHeader::new(Kind::Fragment, 0)
        };
        self.queue.encode(&[&header.encode()]);
        content.take(padded(len), &mut self.queue, &mut self.trash);
        self.count(FrameHeader::LEN + padded(len));
    }

    /// A gossip frame.
    pub(crate) fn gossip(&mut self, payload: &[u8]) {
        let at = self.queued;
        self.plain(FrameHeader::new(Kind::Gossip, 0), payload);
        self.gossip.add(self.len_since(at), self.queued, self.left);
    }

    /// Answers a ping, unless another answer waits: so pings cannot fill the queue of a peer that
    /// does not read (§5.7.5). Returns whether it did.
    pub(crate) fn pong(&mut self, number: u32) -> Result<bool, CloseReason> {
        if self.pong_at.is_some_and(|at| !self.has_left(at)) {
            return Ok(false);
        }
        let at = self.queued;
        self.pong_at = Some(at);
        self.plain(FrameHeader::new(Kind::Pong, number), &[]);
        self.owe_since(at).map(|()| true)
    }

    /// Queues the answer to a request that no handler sees.
    pub(crate) fn refuse(
        &mut self,
        call: u32,
        stamp: Timestamp,
        status: &Status,
    ) -> Result<(), CloseReason> {
        let (at, message) = (self.queued, status.wire_message());
        self.message(failed(call, status), stamp, None, &Headers::new(), message.as_bytes().into());
        self.owe_since(at)
    }

    /// Counts what was queued since `position` among the answers that the machine owes (§5.7.5).
    fn owe_since(&mut self, position: u64) -> Result<(), CloseReason> {
        self.owed.add(self.len_since(position), self.queued, self.left);
        let owed = self.owed.len(self.queued, self.left);
        if owed > OWED_LEN_MAX { Err(CloseReason::Overrun) } else { Ok(()) }
    }

    fn len_since(&self, position: u64) -> usize {
        usize::try_from(self.queued - position).unwrap_or(usize::MAX)
    }

    /// Bytes of gossip that have not left.
    pub(crate) fn gossip_len(&mut self) -> usize {
        self.gossip.len(self.queued, self.left)
    }

    /// Moves at most `len_max` bytes to the end of `out`, and says how many.
    pub(crate) fn transmit(&mut self, out: &mut Transmit, len_max: usize) -> usize {
        let moved = out.take(&mut self.queue, len_max);
        self.left += moved as u64;
        if self.left == self.queued {
            self.batch = 0;
            if self.is_resting {
                self.queue = Transmit::new();
            }
        }
        moved
    }

    /// There is little to do: gives back what busier times needed.
    pub(crate) fn rest(&mut self) {
        self.is_resting = true;
        if self.queue.is_empty() {
            self.queue = Transmit::new();
        }
    }

    /// Bytes that wait.
    pub(crate) fn len(&self) -> usize {
        self.len_since(self.left)
    }

    /// Where in the stream the next frame will begin.
    pub(crate) fn position(&self) -> u64 {
        self.queued
    }

    /// Whether the byte at `position` has left.
    pub(crate) fn has_left(&self, position: u64) -> bool {
        position < self.left
    }

    /// Frames queued since it was last empty.
    pub(crate) fn batch(&self) -> u32 {
        self.batch
    }

    /// Frames ever queued.
    pub(crate) fn frames(&self) -> u64 {
        self.frames
    }

    /// Bytes that have left.
    pub(crate) fn bytes_left(&self) -> u64 {
        self.left
    }

    /// Nothing more is to leave.
    pub(crate) fn clear(&mut self) {
        let mut trash = core::mem::take(&mut self.trash);
        core::mem::take(&mut self.queue).discard(&mut trash);
        let (left, frames) = (self.left, self.frames);
        *self = Self { queued: left, left, frames, trash, ..Self::default() };
    }

    fn count(&mut self, len: usize) {
        self.queued += len as u64;
        self.frames += 1;
        self.batch = self.batch.saturating_add(1);
    }
}
