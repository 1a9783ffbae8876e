//! [`Receiver`]: buffers the bytes read from the socket, and parses them into frames
//! (`docs/protocol.md` §5.2, §5.7.3).
//!
//! ```text
//!   stream --> slab --> small bodies, copied into the arena
//!        |        \--> medium bodies, each copied into its own buffer from the pool
//!        \--> longer bodies, each read into its own buffer from the pool
//! ```
//!
//! The *slab* is the main read buffer. One read can put many frames into it, and it grows when
//! reads fill it. A body above [`COPY_LEN_MAX`] is *large*, and gets its own buffer. Above
//! [`BATCHED_LEN_MAX`], the rest of the body is read directly into that. The buffer's size follows
//! the bytes received of this and recent bodies, not the announced length.
//!
//! A frame's *extension* is the metadata between its header and its body. A *lane* is a slot in
//! which one fragmented message is reassembled.

use alloc::vec;
use alloc::vec::Vec;
use core::fmt;

use bytes::{Buf, Bytes, BytesMut};

use super::arena::Arena;
use super::plain::{HEAD_LEN, Plain};
use super::pool::Pool;
use super::reassembly::Reassembly;
use crate::rpc::types::config::{COPY_LEN_MAX, Config};
use crate::rpc::types::errors::CloseReason;
use crate::rpc::types::sizes::padded;
use crate::rpc::wire::frame::{Extension, FrameHeader, Kind};
use crate::time::Instant;

/// Bytes that a frame's extension may have beyond `headers_len_max`, for its fixed fields and for
/// fields of later versions.
const EXTENSION_SLACK: usize = 1_024;
/// The initial size of the read buffer, in bytes: enough for a hello and a few small frames.
const SLAB_LEN_MIN: usize = 2_048;
/// The factor by which the read buffer and a large body's buffer grow. With 4, growing copies a
/// third of a body in total. With 2, it would copy the whole body once.
const GROWTH: usize = 4;
/// The longest body, in bytes, that is read through the main read buffer. One read then brings
/// several requests, and their answers share a write. That saves more than the copy costs.
const BATCHED_LEN_MAX: usize = 32 * 1_024;
/// The byte limit on the read that follows a directly read frame. It covers the next header, but
/// little of its body, which would have to be copied out. If small frames follow instead, that
/// costs one more read.
const AFTER_LARGE_LEN: usize = 4 * 1_024;
/// Spare bytes at the end of a large body's buffer. Bytes read into them are moved back to the main
/// read buffer.
///
/// They save a system call: a runtime takes a short read to mean that the socket is empty, but
/// reads again after a full one.
const OVER_LEN: usize = 64;
/// The largest initial size of a large body's buffer, in bytes, unless large bodies arrived
/// recently.
const LARGE_FIRST_LEN: usize = 64 * 1024;
const _: () = assert!(BATCHED_LEN_MAX <= LARGE_FIRST_LEN, "a batched body's buffer never grows");
/// The most bytes of consecutive small (fast-path) frames that are copied out of the read buffer at
/// once, unless the first frame is longer. If one of them leaves the fast path, the rest are copied
/// again.
const RUN_LEN_MAX: usize = 2_048;

/// A completely received frame, or a message reassembled from its fragments.
#[derive(Debug)]
pub(crate) struct Frame {
    pub(crate) header: FrameHeader,
    pub(crate) extension: Extension,
    pub(crate) body: Bytes,
    /// The time at which the frame's header was read. Its timeout counts from then.
    pub(crate) since: Instant,
}

/// The close reason for a frame with a malformed header block or attachment table (§5.3.3).
const BAD_EXTENSION: CloseReason =
    CloseReason::Protocol("a header block holds whole pairs, and attachments are few");

/// A partly received message whose body has its own buffer.
pub(crate) struct Large {
    pub(crate) header: FrameHeader,
    extension: Extension,
    since: Instant,
    /// The body's buffer, which grows as bytes arrive. Its first `filled` bytes have been received,
    /// and may include a few bytes of the next frame.
    pub(crate) buffer: BytesMut,
    pub(crate) filled: usize,
    /// The expected bytes of the body, including padding.
    pub(crate) target: usize,
}

/// The receive buffers of a connection: bytes that have arrived and are not handled yet. The task
/// that reads the socket owns it, separately from the [`Connection`](crate::rpc::Connection), so
/// that reading needs no lock.
pub struct Receiver {
    slab: Vec<u8>,
    /// The size in bytes to which the read buffer may grow once the peer's hello has arrived.
    slab_len_max: usize,
    has_greeted: bool,
    /// Whether the read buffer is too short: the last read filled it to its end, so it should grow.
    is_short: bool,
    /// Whether the last frame was read directly. The next read is then kept short, because another
    /// such body would have to be copied out of the read buffer.
    is_after_large: bool,
    /// The start of the unparsed bytes, which are `slab[start..end]`.
    start: usize,
    end: usize,
    large: Option<Large>,
    reassembly: Reassembly,
    /// The number of incoming bytes that are still to be discarded.
    skip: usize,
    extension_len_max: usize,
    arena: Arena,
    pool: Pool,
}

impl Receiver {
    pub(crate) fn new(config: &Config) -> Self {
        let extension_len_max = config.headers_len_max as usize + EXTENSION_SLACK;
        // The slab must hold the largest small frame with space to spare, so that parsing a full
        // slab always makes progress.
        let frame_len_max = FrameHeader::LEN + padded(extension_len_max) + padded(COPY_LEN_MAX);

        Self {
            slab: Vec::new(),
            slab_len_max: config.recv_len.max(frame_len_max + COPY_LEN_MAX),
            has_greeted: false,
            is_short: false,
            is_after_large: false,
            start: 0,
            end: 0,
            large: None,
            reassembly: Reassembly::default(),
            skip: 0,
            extension_len_max,
            arena: Arena::default(),
            pool: Pool::default(),
        }
    }

    /// Returns the buffer into which to read the next bytes from the socket. It is never empty.
    pub fn buffer(&mut self) -> &mut [u8] {
        if !self.large.as_ref().is_some_and(Large::is_direct) && !self.reassembly.is_reading() {
            self.make_room();
        }
        let room = self.room();
        match (&mut self.large, self.reassembly.reading()) {
            (Some(large), _) if large.is_direct() => large.room(usize::MAX),
            (_, Some((large, rest))) => large.room(rest),
            (_, None) => &mut self.slab[self.end..self.end + room],
        }
    }

    /// Returns how many bytes the next read may put into the main read buffer: its free space, but
    /// at most `AFTER_LARGE_LEN` right after a directly read frame.
    fn room(&self) -> usize {
        let room = self.slab.len() - self.end;
        if self.is_after_large && self.end == 0 { room.min(AFTER_LARGE_LEN) } else { room }
    }

    /// Returns the bytes of allocated memory, including pooled buffers that the application still
    /// reads.
    pub fn held_len(&self) -> usize {
        let large = self.large.as_ref().map_or(0, |large| large.buffer.len());
        self.slab.len()
            + self.arena.held_len()
            + self.pool.held_len()
            + large
            + self.reassembly.held_len()
    }

    /// Returns whether a message has begun to arrive, and is not complete yet.
    pub fn has_partial_message(&self) -> bool {
        self.start < self.end || self.large.is_some() || self.reassembly.held_len() > 0
    }

    /// Lets the read buffer grow. Called once the peer's hello is accepted.
    pub(crate) fn open(&mut self) {
        self.has_greeted = true;
    }

    /// Discards all input and frees the buffers, after the connection has ended. `buffer` still
    /// works, for bytes that will be ignored.
    pub(crate) fn close(&mut self) {
        self.start = 0;
        self.end = 0;
        self.skip = 0;
        self.large = None;
        self.has_greeted = false;
        self.is_short = false;
        self.reassembly = Reassembly::default();
        self.rest();
    }

    /// Frees the buffers of an idle connection. Keeps the main read buffer if it holds unparsed
    /// bytes, or a large body is arriving.
    pub(crate) fn rest(&mut self) {
        if self.start == self.end && self.large.is_none() {
            self.start = 0;
            self.end = 0;
            self.slab = Vec::new();
        }
        self.arena.clear();
        self.pool.clear();
    }

    /// Grows or compacts the read buffer as needed, so that at least one byte is free for the next
    /// read.
    fn make_room(&mut self) {
        if self.start == self.end {
            self.start = 0;
            self.end = 0;
        }

        // The buffer grows if the last read filled it, or if unparsed bytes take half of it. It
        // stays small until the peer's hello is accepted, so an unknown peer costs little memory.
        let waiting = self.end - self.start;
        let len_max = if self.has_greeted { self.slab_len_max } else { SLAB_LEN_MIN };
        let is_growing = self.is_short || 2 * waiting >= self.slab.len();
        if is_growing && self.slab.len() < len_max {
            let len = (GROWTH * self.slab.len()).clamp(SLAB_LEN_MIN, len_max);
            let mut slab = vec![0; len];
            slab[..waiting].copy_from_slice(&self.slab[self.start..self.end]);
            self.slab = slab;
            self.start = 0;
            self.end = waiting;
        } else if self.slab.len() - self.end < COPY_LEN_MAX.min(self.slab.len() / 2) {
            // Only part of one frame is left unparsed, so this copies less than a frame.
            self.slab.copy_within(self.start..self.end, 0);
            self.start = 0;
            self.end = waiting;
        }

        self.is_short = false;
        debug_assert!(self.end < self.slab.len(), "a frame in the slab is smaller than the slab");
    }

    /// Records that `len` bytes were read into [`Receiver::buffer`]. Returns `len`, capped at the
    /// length of that buffer.
    pub(crate) fn filled(&mut self, len: usize) -> usize {
        // The bytes are where `buffer` has pointed: in a long body's own buffer, in the message of
        // the current fragment, or otherwise in the slab.
        if let Some(large) = &mut self.large
            && large.is_direct()
        {
            let len = len.min(large.room(usize::MAX).len());
            large.fill(len, &mut self.pool);
            return len;
        }
        if self.reassembly.is_reading() {
            return self.reassembly.filled(len, &mut self.pool);
        }

        let room = self.room();
        let len = len.min(room);
        self.is_short = len == self.slab.len() - self.end;
        self.end += len;

        // A medium body arrives through the slab, and is copied to its own buffer.
        if let Some(large) = &mut self.large {
            self.start += large.copy_from(&self.slab[self.start..self.end]);
        }
        self.discard();
        len
    }

    /// Returns the unparsed bytes in the read buffer.
    pub(crate) fn waiting(&self) -> &[u8] {
        &self.slab[self.start..self.end]
    }

    /// Discards the next `len` bytes of input, including bytes that have not arrived yet.
    pub(crate) fn skip(&mut self, len: usize) {
        self.skip = self.skip.saturating_add(len);
        self.discard();
    }

    fn discard(&mut self) {
        let here = self.skip.min(self.end - self.start);
        self.start += here;
        self.skip -= here;
    }

    /// Returns the next frame's header without consuming it. Returns `None` if it is incomplete,
    /// while bytes are being skipped, and while a large body or a fragment is arriving.
    pub(crate) fn header(&self) -> Option<FrameHeader> {
        if self.skip > 0 || self.large.is_some() || self.reassembly.is_reading() {
            return None;
        }
        self.waiting().first_chunk().map(FrameHeader::decode)
    }

    /// Returns the start of the next frame without consuming it, if that frame is complete and
    /// plain: a small request or response without headers or attachments.
    #[inline(always)]
    pub(crate) fn plain(&self) -> Option<Plain> {
        if self.skip > 0 || self.large.is_some() || self.reassembly.is_reading() {
            return None;
        }
        let (head, rest) = self.waiting().split_first_chunk()?;
        Plain::decode(head).filter(|plain| plain.padded_len() <= rest.len())
    }

    /// Consumes the frame that [`Receiver::plain`] returned, and returns its body.
    ///
    /// `run` caches one copy of several consecutive frames. Pass it empty, or as the call for the
    /// previous frame left it.
    #[inline(always)]
    pub(crate) fn take_plain(&mut self, plain: Plain, run: &mut Bytes) -> Bytes {
        let len = plain.body_len();
        let padded = plain.padded_len();
        self.is_after_large = false;
        let at = self.start + HEAD_LEN;
        self.start = at + padded;
        if run.is_empty() {
            *run = self.copy_run(at);
        } else {
            run.advance(HEAD_LEN);
        }
        let mut body = run.split_to(padded);
        body.truncate(len);
        body
    }

    /// Returns a copy of the read buffer from offset `at`, where the current frame's body starts,
    /// through the complete fast-path frames that follow within `RUN_LEN_MAX` bytes. One copy then
    /// serves all their bodies.
    fn copy_run(&mut self, at: usize) -> Bytes {
        let mut rest = &self.slab[self.start..self.end.min(at + RUN_LEN_MAX).max(self.start)];
        let limit = self.start + rest.len();
        while let Some((head, after)) = rest.split_first_chunk()
            && let Some(plain) = Plain::decode(head)
            && let Some(after) = after.get(plain.padded_len()..)
        {
            rest = after;
        }
        self.arena.copy(&self.slab[at..limit - rest.len()])
    }

    /// Returns whether the frame's extension is within the length limit.
    pub(crate) fn is_extension_fitting(&self, header: FrameHeader) -> bool {
        usize::from(header.extension_len) <= self.extension_len_max
    }

    /// Returns the next frame's extension, or `None` if it has not fully arrived.
    pub(crate) fn extension(&self, header: FrameHeader) -> Option<&[u8]> {
        let padded = self.waiting().get(FrameHeader::LEN..)?.get(..header.extension_padded())?;
        padded.get(..usize::from(header.extension_len))
    }

    /// Consumes the opening frame of a fragmented message, and sets up its buffer. That frame must
    /// be complete, the length must be acceptable, and the lane must be free.
    pub(crate) fn begin(&mut self, header: FrameHeader, now: Instant) -> Result<(), CloseReason> {
        let extension = self.decode_extension(header)?;
        self.start += FrameHeader::LEN + header.extension_padded();
        let target = header.body_padded();
        let first = target.min(self.first_len_max());
        let buffer = self.pool.take(target).unwrap_or_else(|| Pool::fresh(first));
        self.reassembly.begin(Large { header, extension, since: now, buffer, filled: 0, target });
        Ok(())
    }

    /// Discards the next frame. If it opens a fragmented message, its lane must be free, and its
    /// fragments will be discarded too (§5.10.4).
    pub(crate) fn pass_over(&mut self, header: FrameHeader) {
        let head_len = FrameHeader::LEN + header.extension_padded();
        if header.is_fragmented() {
            self.skip(head_len);
            self.reassembly.begin_skipping(header);
        } else {
            self.skip(head_len + header.body_padded());
        }
    }

    /// Checks that a fragmented message has a body and a free lane (§5.10.2). Other frames always
    /// pass.
    pub(crate) fn check_fragmented(&self, header: FrameHeader) -> Result<(), &'static str> {
        if !header.is_fragmented() {
            Ok(())
        } else if header.body_len == 0 {
            Err("a message in fragments has a body")
        } else if self.reassembly.is_busy(header) {
            Err("a lane carries one message at a time")
        } else {
            Ok(())
        }
    }

    /// Returns the header of the message that `fragment` continues, unless that is discarded.
    pub(crate) fn message_of(&self, fragment: FrameHeader) -> Option<FrameHeader> {
        self.reassembly.message_of(fragment)
    }

    /// Consumes the `Fragment` frame at the front, as far as it has arrived. Returns the
    /// reassembled message if this completes it.
    pub(crate) fn piece(&mut self, header: FrameHeader) -> Result<Option<Frame>, CloseReason> {
        let len = header.body_padded();
        self.is_after_large = true;
        if !self.reassembly.admit(header)? {
            self.skip(FrameHeader::LEN + len);
            return Ok(None);
        }
        self.start += FrameHeader::LEN;
        let here = len.min(self.end - self.start);
        let bytes = &self.slab[self.start..self.start + here];
        self.reassembly.fill(bytes, &mut self.pool);
        self.start += here;
        Ok(self.finished())
    }

    /// Returns whether no fragment is partly read, so that the read buffer may hold another frame.
    pub(crate) fn has_more(&self) -> bool {
        !self.reassembly.is_reading()
    }

    /// Consumes a `Fragment` frame with the abort flag, and discards the partial message. Returns
    /// that message's header, or `None` if its fragments were already being discarded on arrival.
    pub(crate) fn abort(
        &mut self,
        header: FrameHeader,
    ) -> Result<Option<FrameHeader>, CloseReason> {
        let aborted = self.reassembly.abort(header)?;
        // §5.7.3: empty the pool, because its size raises the limit on a body's initial buffer.
        // Otherwise a peer could cause one large allocation after another by sending only headers
        // and aborts.
        self.pool.clear();
        self.pass_over(header);
        Ok(aborted)
    }

    /// Consumes and returns the next frame, or returns `None` while bytes are missing. `header` is
    /// its header, whose lengths must have been checked. A large frame moves to its own buffer as
    /// soon as its extension has arrived.
    pub(crate) fn take(
        &mut self,
        header: FrameHeader,
        now: Instant,
    ) -> Result<Option<Frame>, CloseReason> {
        let body_at = FrameHeader::LEN + header.extension_padded();
        let body_len = header.body_len as usize;
        // Nothing is consumed until the whole extension has arrived.
        let Some(after) = self.slab[self.start..self.end].get(body_at..) else {
            return Ok(None);
        };

        // A small frame stays in the slab until it is complete, and its body is then copied out.
        if body_len <= COPY_LEN_MAX {
            let Some(body) = after.get(..header.body_padded()) else {
                return Ok(None);
            };
            self.is_after_large = false;
            let body = match header.kind {
                // The application may keep a chunk for long, so it must not pin memory that it
                // shares with other bodies.
                Kind::Data => Arena::copy_alone(&body[..body_len]),
                _ => self.arena.copy(&body[..body_len]),
            };

            let extension = self.decode_extension(header)?;
            self.start += body_at + header.body_padded();
            return Ok(Some(Frame { header, extension, body, since: now }));
        }

        let extension = self.decode_extension(header)?;
        self.start += body_at;

        // A new buffer's size follows the bytes that have arrived, and not the announced length. So
        // a header alone cannot force a large allocation (§5.7.3).
        let target = header.body_padded();
        let arrived_len = (self.end - self.start).min(target);
        let first_len = len_of_buffer(target, self.first_len_max().max(arrived_len));
        let buffer = self.pool.take(target + OVER_LEN).unwrap_or_else(|| Pool::fresh(first_len));

        let mut large = Large { header, extension, since: now, buffer, filled: 0, target };
        self.start += large.copy_from(self.waiting());
        large.grow(&mut self.pool);
        self.is_after_large = large.is_direct();
        self.large = Some(large);
        Ok(self.finished())
    }

    /// Returns the most bytes to allocate for a body before it has arrived (§5.7.3). The limit is
    /// higher after recent large bodies, because each growth step clears and copies memory.
    fn first_len_max(&self) -> usize {
        LARGE_FIRST_LEN.max(self.pool.held_len())
    }

    fn decode_extension(&self, header: FrameHeader) -> Result<Extension, CloseReason> {
        if !header.kind.has_extension() {
            return Ok(Extension::default());
        }
        let bytes = self.extension(header).ok_or(BAD_EXTENSION)?;
        let decoded = if header.kind == Kind::Data {
            Extension::decode_data(bytes)
        } else {
            Extension::decode(bytes)
        };
        decoded.ok_or(BAD_EXTENSION)
    }

    /// Takes the large frame or fragmented message that was arriving, if it is now complete.
    #[inline]
    pub(crate) fn finished(&mut self) -> Option<Frame> {
        let large = self.large.take_if(|large| large.filled >= large.target);
        if let Some(Large { buffer, filled, target, .. }) = &large
            && filled > target
        {
            // Move the surplus bytes to the slab, which was empty while the body was read.
            self.start = 0;
            self.end = filled - target;
            self.slab[..self.end].copy_from_slice(&buffer[*target..*filled]);
        }
        let Large { header, extension, since, buffer, .. } =
            large.or_else(|| self.reassembly.finished())?;
        let body = self.pool.share(buffer, header.body_len as usize);
        Some(Frame { header, extension, body, since })
    }
}

impl Large {
    /// Returns whether an unfragmented body is read from the socket directly into its own buffer.
    fn is_direct(&self) -> bool {
        self.target > BATCHED_LEN_MAX
    }

    /// Appends the front of `bytes`, up to the body's end, and returns the number of bytes taken.
    fn copy_from(&mut self, bytes: &[u8]) -> usize {
        let len = bytes.len().min(self.target - self.filled);
        self.buffer[self.filled..][..len].copy_from_slice(&bytes[..len]);
        self.filled += len;
        len
    }

    /// Returns the part of the buffer for the next read, at most `len_max` bytes. For an
    /// unfragmented body it may reach a little past the body's end.
    pub(crate) fn room(&mut self, len_max: usize) -> &mut [u8] {
        let end = (self.target + OVER_LEN)
            .min(self.buffer.len())
            .min(self.filled.saturating_add(len_max));
        &mut self.buffer[self.filled..end]
    }

    /// Records that `len` bytes were read into `room`, and grows the buffer if it is full.
    pub(crate) fn fill(&mut self, len: usize, pool: &mut Pool) {
        self.filled += len;
        self.grow(pool);
    }

    /// Moves an incomplete body to a larger buffer if its buffer is full. The new one has at most
    /// [`GROWTH`] times the bytes received.
    fn grow(&mut self, pool: &mut Pool) {
        if self.filled == self.buffer.len() && self.filled < self.target {
            let len = len_of_buffer(self.target, self.filled * GROWTH);
            let mut buffer = pool.take(len).unwrap_or_else(|| Pool::fresh(len));
            buffer[..self.filled].copy_from_slice(&self.buffer);
            self.buffer = buffer;
        }
    }
}

/// Prints only the received bytes. The rest of a reused buffer holds an earlier body.
impl fmt::Debug for Large {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { header, extension, since, buffer, filled, target } = self;
        let arrived = Bytes::copy_from_slice(&buffer[..*filled]);
        (header, extension, since, arrived, buffer.len().min(*target)).fmt(f)
    }
}

/// Returns the buffer size for a body of `target` bytes: the whole body plus `OVER_LEN` spare bytes
/// if `target` is at most `len_max`, otherwise `len_max`.
fn len_of_buffer(target: usize, len_max: usize) -> usize {
    if target <= len_max { target + OVER_LEN } else { len_max }
}

/// Support for the state-space search that tests connections.
#[cfg(feature = "fuzzing")]
impl Receiver {
    /// Returns the state that can affect later behaviour, for comparing states.
    ///
    /// The arena and the pool are left out. They change the size of reads only for bodies above 64
    /// KiB, which the search does not use.
    pub fn state(&self) -> impl fmt::Debug {
        #[rustfmt::skip]
        let Self {
            slab, slab_len_max: _, has_greeted, is_short, is_after_large, start, end, large,
            reassembly, skip, extension_len_max: _, arena: _, pool: _,
        } = self;
        let slab = (slab.len(), *start, &slab[*start..*end]);
        (slab, has_greeted, is_short, is_after_large, large, reassembly, skip)
    }
}

impl fmt::Debug for Receiver {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Receiver")
            .field("waiting", &(self.end - self.start))
            .field("large", &self.large.as_ref().map(|large| (large.filled, large.target)))
            .field("held_len", &self.held_len())
            .finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests;
