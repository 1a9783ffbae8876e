//! [`FrameBuffer`]: the ordered queue of encoded frames that wait to be written (`docs/protocol.md`
//! §5.7.4, §5.7.5).
//!
//! Small frames are encoded back to back into one buffer, so that one write sends many. A body
//! above [`COPY_LEN_MAX`](crate::rpc::config::COPY_LEN_MAX) is written from its own buffer, without
//! a copy.
//!
//! The *trash* holds user buffers that are no longer needed. Dropping them can run user code, so
//! the driver drops them later, when it holds no lock.

use super::content::{Content, TABLE_LEN_MAX};
use super::frame::{
    EXTENSION_FIXED_LEN, EXTENSION_STAMP_LEN, Extension, FrameHeader, Kind, NO_STAMP, NO_TIMEOUT,
    failed, lane_flags, micros,
};
use super::message::Message;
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
pub(crate) struct FrameBuffer {
    queue: Transmit,
    /// User buffers that were copied or will not be sent. The driver drops them outside its locks.
    pub(crate) trash: Trash,
    /// The total bytes ever queued. `left` is the total handed to the driver for writing. Both are
    /// offsets in the outgoing byte stream.
    queued: u64,
    left: u64,
    frames: u64,
    /// The number of frames queued since the frame buffer was last empty.
    batch: u32,
    /// The unsent bytes of automatic replies (refusals and pongs).
    owed: Unsent,
    /// The offset of the last pong in the outgoing byte stream.
    pong_at: Option<u64>,
    gossip: Unsent,
    /// Whether only keepalives have passed lately. The queue's buffer is then freed whenever it
    /// drains.
    is_resting: bool,
}

/// An estimate, within a factor of two, of the unsent bytes of one class of frames, such as gossip.
///
/// Two counters replace a list of frames. `older` counts the bytes queued before the stream offset
/// `mark`, and `newer` counts those queued after it. Once the stream has been sent up to `mark`,
/// `newer` replaces `older`, and `mark` moves to the end of the queue.
#[derive(Debug, Default)]
struct Unsent {
    older: usize,
    newer: usize,
    mark: u64,
    /// The stream offset at which the last frame of this class ends.
    end: u64,
}

impl Unsent {
    /// Counts `len` newly queued bytes that end at the stream offset `queued`. `left` is the offset
    /// sent so far.
    fn add(&mut self, len: usize, queued: u64, left: u64) {
        self.len(queued, left);
        self.newer += len;
        self.end = queued;
    }

    /// Returns the estimated unsent bytes of this class, given that `left` of the stream's `queued`
    /// bytes have been sent.
    fn len(&mut self, queued: u64, left: u64) -> usize {
        if left >= self.end {
            self.older = 0;
            self.newer = 0;
            self.mark = queued;
        } else if left >= self.mark {
            self.older = self.newer;
            self.newer = 0;
            self.mark = queued;
        }
        self.older + self.newer
    }
}

impl FrameBuffer {
    /// Queues `bytes` without a frame header. Used for the hello. The length must be a multiple
    /// of 16.
    pub(crate) fn raw(&mut self, bytes: &[u8]) {
        self.queue.encode(&[bytes]);
        self.queued += bytes.len() as u64;
    }

    /// Queues a frame that has only a header and a copy of `body`, with no metadata between them.
    pub(crate) fn plain(&mut self, mut header: FrameHeader, body: &[u8]) {
        header.body_len =
            u32::try_from(body.len()).expect("bodies are checked against limits below 4 GiB");
        self.queue.encode(&[&header.encode(), body]);
        self.count(FrameHeader::LEN + padded(body.len()));
    }

    /// Queues a small `Data` frame without attachments, or a `Cancel` frame (§5.3.6). A `stamp` of
    /// [`NO_STAMP`] is left out.
    #[inline]
    pub(crate) fn stamped(&mut self, mut header: FrameHeader, stamp: Timestamp, body: &[u8]) {
        if stamp == NO_STAMP {
            return self.plain(header, body);
        }

        header.body_len = u32::try_from(body.len()).expect("the body is small");
        header.extension_len = EXTENSION_STAMP_LEN;
        let [front, back] = header.words();
        // The count of attachments, which is one zero byte, comes before the stamp.
        let len = self.queue.frame([front, back, stamp.get() << 8, stamp.get() >> 56], body);
        self.count(len);
    }

    /// Queues a small request, one-way message or response (§5.3.1), and copies `body` into it.
    /// `headers` must be within the peer's limit.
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
            let headers_len =
                u16::try_from(headers.encoded_len()).expect("header blocks have at most 32 KiB");

            // Extension and body are appended separately, because each is padded (§5.2.1).
            let stamp = stamp.get().to_le_bytes();
            let timeout = timeout.to_le_bytes();
            let header = header.encode();
            let headers_len = headers_len.to_le_bytes();
            self.queue.encode(&[&header, &stamp, &timeout, &headers_len, headers.as_bytes()]);
            self.queue.encode(&[&body]);
            self.count(FrameHeader::LEN + padded(extension_len) + padded(body.len()));
            self.is_resting = false;
        }

        self.trash.put_body(body);
    }

    /// Queues a small message without headers, which is the common case. `timeout` is in
    /// microseconds.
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

    /// Queues a small one-way message without headers. `number` is its sequence number in its
    /// channel.
    pub(crate) fn numbered(
        &mut self,
        mut header: FrameHeader,
        stamp: Timestamp,
        number: u64,
        body: &[u8],
    ) {
        header.body_len = u32::try_from(body.len()).expect("the body is small");
        // No headers (2 bytes), no attachments (1) and no chunks (4) come before the number.
        header.extension_len = u16::try_from(EXTENSION_FIXED_LEN + 7 + 8).expect("it is short");
        let [front, back] = header.words();
        let head = [front, back, stamp.get(), NO_TIMEOUT, number << 56, number >> 8];
        let len = self.queue.frame(head, body);
        self.count(len);
        self.is_resting = false;
    }

    /// Queues `message` as a single frame, and moves its content out. Headers and content must be
    /// within the peer's limits.
    pub(crate) fn whole(&mut self, now: Instant, message: &mut Message) {
        let len = padded(message.content.len());
        self.head(now, message);
        message.content.take(len, &mut self.queue, &mut self.trash);
        self.queued += len as u64;
    }

    /// Queues only the frame header and the metadata of `message`. Its body must follow, directly
    /// or in fragments.
    pub(crate) fn head(&mut self, now: Instant, message: &Message) {
        let Message { header, stamp, deadline, headers, content, chunk_len_max, number } = message;

        // Encode each field that the extension may have. The timeout is the time that is left now,
        // after the message's wait in its queue.
        let mut table = [0; TABLE_LEN_MAX];
        let table = content.encode_table(&mut table);
        let timeout = deadline.map_or(NO_TIMEOUT, |at| micros(at.since(now))).to_le_bytes();
        let stamp = stamp.get().to_le_bytes();
        let headers_len = headers.encoded_len();
        let headers_len =
            u16::try_from(headers_len).expect("header blocks have at most 32 KiB").to_le_bytes();
        let chunk_len = chunk_len_max.to_le_bytes();
        // The sequence number follows the field for the largest chunk, which is zero here.
        let mut numbered = [0; 4 + 8];
        numbered[4..].copy_from_slice(&number.to_le_bytes());

        // Unused fields at the end are left out (§5.3.1, §5.3.6). If a field follows the table of
        // attachments, an empty table has to be written as a count of zero.
        let counted_table = if table.is_empty() { &[0][..] } else { table };
        let parts: [&[u8]; 6] = match header.kind {
            Kind::OneWay => {
                [&stamp, &timeout, &headers_len, headers.as_bytes(), counted_table, &numbered]
            }
            Kind::Data if message.stamp == NO_STAMP => [table, &[], &[], &[], &[], &[]],
            Kind::Data => [counted_table, &stamp, &[], &[], &[], &[]],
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

    /// Queues a `Fragment` frame with the next `len` bytes of `content`. `len` is a multiple of 16,
    /// or all that is left.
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

    /// Queues a gossip frame, and counts it in `gossip_len`.
    pub(crate) fn gossip(&mut self, payload: &[u8]) {
        let at = self.queued;
        self.plain(FrameHeader::new(Kind::Gossip, 0), payload);
        self.gossip.add(self.len_since(at), self.queued, self.left);
    }

    /// Queues a pong for the ping `number`, and returns `true`. Returns `false` if an earlier pong
    /// is still unsent, so that a peer that does not read cannot fill the queue with pings
    /// (§5.7.5).
    pub(crate) fn pong(&mut self, number: u32) -> Result<bool, CloseReason> {
        if self.pong_at.is_some_and(|at| !self.has_left(at)) {
            return Ok(false);
        }
        let at = self.queued;
        self.pong_at = Some(at);
        self.plain(FrameHeader::new(Kind::Pong, number), &[]);
        self.owe_since(at).map(|()| true)
    }

    /// Queues a failure response for a request that no handler will see. Fails if too many
    /// automatic replies are unsent.
    pub(crate) fn refuse(
        &mut self,
        call: u32,
        stamp: Timestamp,
        status: &Status,
    ) -> Result<(), CloseReason> {
        let at = self.queued;
        let message = status.wire_message();
        self.message(failed(call, status), stamp, None, &Headers::new(), message.as_bytes().into());
        self.owe_since(at)
    }

    /// Counts the bytes queued since `position` as automatic replies (refusals and pongs). Fails if
    /// the unsent ones exceed `OWED_LEN_MAX` (§5.7.5).
    fn owe_since(&mut self, position: u64) -> Result<(), CloseReason> {
        self.owed.add(self.len_since(position), self.queued, self.left);
        let owed = self.owed.len(self.queued, self.left);
        if owed > OWED_LEN_MAX { Err(CloseReason::Overrun) } else { Ok(()) }
    }

    fn len_since(&self, position: u64) -> usize {
        usize::try_from(self.queued - position).unwrap_or(usize::MAX)
    }

    /// Returns an estimate of the unsent bytes of gossip, which may be up to twice too high.
    pub(crate) fn gossip_len(&mut self) -> usize {
        self.gossip.len(self.queued, self.left)
    }

    /// Moves at most `len_max` queued bytes to the end of `out`, and returns how many.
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

    /// Marks the connection as idle, so that the queue's buffer is freed once it is empty.
    pub(crate) fn rest(&mut self) {
        self.is_resting = true;
        if self.queue.is_empty() {
            self.queue = Transmit::new();
        }
    }

    /// Returns the number of queued bytes.
    pub(crate) fn len(&self) -> usize {
        self.len_since(self.left)
    }

    /// Returns the offset in the outgoing byte stream at which the next frame will begin.
    pub(crate) fn position(&self) -> u64 {
        self.queued
    }

    /// Returns whether the byte at the stream offset `position` has been handed to the driver.
    pub(crate) fn has_left(&self, position: u64) -> bool {
        position < self.left
    }

    /// Returns the number of frames queued since the frame buffer was last empty.
    pub(crate) fn batch(&self) -> u32 {
        self.batch
    }

    /// Returns the total number of frames ever queued.
    pub(crate) fn frames(&self) -> u64 {
        self.frames
    }

    /// Returns the total bytes handed to the driver for writing (not the bytes that remain).
    pub(crate) fn bytes_left(&self) -> u64 {
        self.left
    }

    /// Discards all queued bytes, but keeps the counts of bytes sent and of frames ever queued.
    /// Queued user buffers join those in `trash`, which the driver drops outside its locks.
    pub(crate) fn clear(&mut self) {
        let mut trash = core::mem::take(&mut self.trash);
        core::mem::take(&mut self.queue).discard(&mut trash);
        let left = self.left;
        let frames = self.frames;
        *self = Self { queued: left, left, frames, trash, ..Self::default() };
    }

    fn count(&mut self, len: usize) {
        self.queued += len as u64;
        self.frames += 1;
        self.batch = self.batch.saturating_add(1);
    }
}
