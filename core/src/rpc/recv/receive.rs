//! [`Receiver`]: where the stream's bytes land, and frames out of them
//! (`docs/protocol.md` §5.2, §5.7.3).
//!
//! ```text
//!   stream --> slab --> small bodies, copied into the arena
//!        \--> large body's own buffer, from the pool
//! ```
//!
//! Small frames arrive many to a read in one slab. A body above [`COPY_LEN_MAX`] gets a buffer of
//! its own, into which the rest of it is read directly. That buffer grows with what has arrived of
//! this body and of recent ones, not with what was announced. The slab grows when reads fill it.

use alloc::vec;
use alloc::vec::Vec;
use core::fmt;

use bytes::{Buf, Bytes, BytesMut};

use super::arena::Arena;
use super::lanes::Lanes;
use super::plain::{HEAD_LEN, Plain};
use super::pool::Pool;
use crate::rpc::types::config::{COPY_LEN_MAX, Config};
use crate::rpc::types::errors::CloseReason;
use crate::rpc::types::sizes::padded;
use crate::rpc::wire::frame::{Extension, FrameHeader, Kind};
use crate::time::Instant;

/// Bytes of an extension beyond its headers that are read: its fixed fields, and fields of later
/// versions.
const EXTENSION_SLACK: usize = 1_024;
/// The slab at first: a hello fits, and a few small frames.
const SLAB_LEN_MIN: usize = 2_048;
/// How much faster the slab, and a large body's buffer, may grow than bytes arrive. Four copies a
/// third of a body in all; two would copy all of it once.
const GROWTH: usize = 4;
/// What is read into the slab after a large frame: the next one's header, and little of its body. A
/// batch of small frames that comes instead costs one read more.
const AFTER_LARGE_LEN: usize = 4 * 1_024;
/// Room behind a large body: what is read there goes back to the slab. A read that does not fill
/// what it is given tells runtimes that nothing more is there; one that does has them ask the
/// system again.
const OVER_LEN: usize = 64;
/// What a large body's buffer begins with if no large bodies came before it.
const LARGE_FIRST_LEN: usize = 64 * 1024;
/// Bytes of plain frames that are copied into the arena at once, unless the first is longer. An
/// unusual frame among them has the rest copied again.
const RUN_LEN_MAX: usize = 2_048;

/// A frame, whole.
#[derive(Debug)]
pub(crate) struct Frame {
    pub(crate) header: FrameHeader,
    pub(crate) extension: Extension,
    pub(crate) body: Bytes,
    /// When its header was read: timeouts count from here.
    pub(crate) since: Instant,
}

/// The extension's header block cannot be read: the connection ends (§5.3.3).
const BAD_EXTENSION: CloseReason =
    CloseReason::Protocol("a header block holds whole pairs, and attachments are few");

/// A message whose body has a buffer of its own, and is not whole yet.
pub(crate) struct Large {
    pub(crate) header: FrameHeader,
    extension: Extension,
    since: Instant,
    /// Its length is what is initialised so far; `filled` of it have arrived, maybe with a little
    /// of what comes after the body.
    pub(crate) buffer: BytesMut,
    pub(crate) filled: usize,
    /// Body and padding.
    pub(crate) target: usize,
}

/// What has arrived on the stream and is not handled yet. Whoever reads the stream owns it, beside
/// the [`Connection`](crate::rpc::Connection), so that reading needs no lock.
pub struct Receiver {
    slab: Vec<u8>,
    /// What the slab may grow to. Until the peer has said hello, it may not.
    slab_len_max: usize,
    has_greeted: bool,
    /// The last read filled all that was offered: more is there.
    is_short: bool,
    /// The last frame was a large one. The next may be too, and what is read of it into the slab
    /// has to be copied out.
    is_after_large: bool,
    /// Bytes of the slab in `start..end` wait to be parsed.
    start: usize,
    end: usize,
    large: Option<Large>,
    lanes: Lanes,
    /// Bytes of the stream still to be thrown away.
    skip: usize,
    extension_len_max: usize,
    arena: Arena,
    pool: Pool,
}

impl Receiver {
    pub(crate) fn new(config: &Config) -> Self {
        let extension_len_max = config.headers_len_max as usize + EXTENSION_SLACK;
        // A frame that is parsed in the slab must fit with room to read more, so that a full slab
        // always moves on.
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
            lanes: Lanes::default(),
            skip: 0,
            extension_len_max,
            arena: Arena::default(),
            pool: Pool::default(),
        }
    }

    /// Where the next bytes of the stream go. Never empty.
    pub fn buffer(&mut self) -> &mut [u8] {
        if self.large.is_none() && !self.lanes.is_reading() {
            self.make_room();
        }
        let room = self.room();
        match (&mut self.large, self.lanes.reading()) {
            (Some(large), _) => large.room(usize::MAX),
            (None, Some((large, rest))) => large.room(rest),
            (None, None) => &mut self.slab[self.end..self.end + room],
        }
    }

    /// Bytes of the slab that the next read may fill.
    fn room(&self) -> usize {
        let room = self.slab.len() - self.end;
        if self.is_after_large && self.end == 0 { room.min(AFTER_LARGE_LEN) } else { room }
    }

    /// Bytes of memory held, those of large bodies that are still read by others included.
    pub fn held_len(&self) -> usize {
        let large = self.large.as_ref().map_or(0, |large| large.buffer.len());
        self.slab.len()
            + self.arena.held_len()
            + self.pool.held_len()
            + large
            + self.lanes.held_len()
    }

    /// The peer said hello: room for frames.
    pub(crate) fn open(&mut self) {
        self.has_greeted = true;
    }

    /// The connection ended: keep nothing but somewhere for ignored bytes to land.
    pub(crate) fn close(&mut self) {
        (self.start, self.end, self.skip) = (0, 0, 0);
        (self.large, self.has_greeted, self.is_short) = (None, false, false);
        self.lanes = Lanes::default();
        self.rest();
    }

    /// There is little to do: gives back what busier times needed.
    pub(crate) fn rest(&mut self) {
        if self.start == self.end && self.large.is_none() {
            (self.start, self.end) = (0, 0);
            self.slab = Vec::new();
        }
        self.arena.clear();
        self.pool.clear();
    }

    /// Leaves at least one byte of room after `end`.
    fn make_room(&mut self) {
        if self.start == self.end {
            (self.start, self.end) = (0, 0);
        }
        let waiting = self.end - self.start;
        let len_max = if self.has_greeted { self.slab_len_max } else { SLAB_LEN_MIN };
        let is_growing = self.is_short || 2 * waiting >= self.slab.len();
        if is_growing && self.slab.len() < len_max {
            let len = (GROWTH * self.slab.len()).clamp(SLAB_LEN_MIN, len_max);
            let mut slab = vec![0; len];
            slab[..waiting].copy_from_slice(&self.slab[self.start..self.end]);
            self.slab = slab;
            (self.start, self.end) = (0, waiting);
        } else if self.slab.len() - self.end < COPY_LEN_MAX.min(self.slab.len() / 2) {
            // Only a part of one frame is left here, so this moves less than a frame.
            self.slab.copy_within(self.start..self.end, 0);
            (self.start, self.end) = (0, waiting);
        }
        self.is_short = false;
        debug_assert!(self.end < self.slab.len(), "a frame in the slab is smaller than the slab");
    }

    /// `len` bytes were put at the front of [`Receiver::buffer`]. More than it holds counts as all
    /// of it.
    pub(crate) fn filled(&mut self, len: usize) -> usize {
        if let Some(large) = &mut self.large {
            let len = len.min(large.room(usize::MAX).len());
            large.fill(len, &mut self.pool);
            return len;
        }
        if self.lanes.is_reading() {
            return self.lanes.filled(len, &mut self.pool);
        }
        let room = self.room();
        let len = len.min(room);
        self.is_short = len == self.slab.len() - self.end;
        self.end += len;
        self.discard();
        len
    }

    /// What waits in the slab.
    pub(crate) fn waiting(&self) -> &[u8] {
        &self.slab[self.start..self.end]
    }

    /// Throws the next `len` bytes away, those that are here and those that come.
    pub(crate) fn skip(&mut self, len: usize) {
        self.skip = self.skip.saturating_add(len);
        self.discard();
    }

    fn discard(&mut self) {
        let here = self.skip.min(self.end - self.start);
        self.start += here;
        self.skip -= here;
    }

    /// The header of the frame at the front, unless bytes are being skipped or a large body is
    /// coming in.
    pub(crate) fn header(&self) -> Option<FrameHeader> {
        if self.skip > 0 || self.large.is_some() || self.lanes.is_reading() {
            return None;
        }
        self.waiting().first_chunk().map(FrameHeader::decode)
    }

    /// The frame at the front, if it is plain and whole.
    #[inline(always)]
    pub(crate) fn plain(&self) -> Option<Plain> {
        if self.skip > 0 || self.large.is_some() || self.lanes.is_reading() {
            return None;
        }
        let (head, rest) = self.waiting().split_first_chunk()?;
        Plain::decode(head).filter(|plain| plain.body_len().1 <= rest.len())
    }

    /// Takes the body of [`Receiver::plain`], and the frame off the front.
    /// `run` is empty, or is what the call for the frame before has left in it: a copy of this
    /// frame and of the next ones.
    #[inline(always)]
    pub(crate) fn take_plain(&mut self, plain: Plain, run: &mut Bytes) -> Bytes {
        let (len, padded) = plain.body_len();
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

    /// Copies the slab from `at` to the end of the plain frames at the front.
    fn copy_run(&mut self, at: usize) -> Bytes {
        let mut rest = &self.slab[self.start..self.end.min(at + RUN_LEN_MAX).max(self.start)];
        let limit = self.start + rest.len();
        while let Some((head, after)) = rest.split_first_chunk()
            && let Some(after) = Plain::decode(head).and_then(|it| after.get(it.body_len().1..))
        {
            rest = after;
        }
        self.arena.copy(&self.slab[at..limit - rest.len()])
    }

    /// Whether this frame's extension is one that is read at all.
    pub(crate) fn is_extension_fitting(&self, header: FrameHeader) -> bool {
        usize::from(header.extension_len) <= self.extension_len_max
    }

    /// The extension of the frame at the front, once it is here.
    pub(crate) fn extension(&self, header: FrameHeader) -> Option<&[u8]> {
        let padded = self.waiting().get(FrameHeader::LEN..)?.get(..header.extension_padded())?;
        padded.get(..usize::from(header.extension_len))
    }

    /// The first frame of a message that comes in fragments. Its extension is here, its length
    /// acceptable, its lane free.
    pub(crate) fn begin(&mut self, header: FrameHeader, now: Instant) -> Result<(), CloseReason> {
        let extension = self.decode_extension(header)?;
        self.start += FrameHeader::LEN + header.extension_padded();
        let target = header.body_padded();
        let first = target.min(self.first_len_max());
        let buffer = self.pool.take(target).unwrap_or_else(|| Pool::fresh(first));
        self.lanes.begin(Large { header, extension, since: now, buffer, filled: 0, target });
        Ok(())
    }

    /// Throws away the frame at the front. If it begins a message in fragments, its lane is free,
    /// and the fragments are thrown away too (§5.10.4).
    pub(crate) fn pass_over(&mut self, header: FrameHeader) {
        let head_len = FrameHeader::LEN + header.extension_padded();
        if header.is_fragmented() {
            self.skip(head_len);
            self.lanes.begin_skipping(header);
        } else {
            self.skip(head_len + header.body_padded());
        }
    }

    /// Checks that a message may begin that comes in fragments (§5.10.2). Any other may.
    pub(crate) fn check_fragmented(&self, header: FrameHeader) -> Result<(), &'static str> {
        if !header.is_fragmented() {
            Ok(())
        } else if header.body_len == 0 {
            Err("a message in fragments has a body")
        } else if self.lanes.is_busy(header) {
            Err("a lane carries one message at a time")
        } else {
            Ok(())
        }
    }

    /// A `Fragment` is at the front. Gives the message that it completes, if all of it is here.
    pub(crate) fn piece(&mut self, header: FrameHeader) -> Result<Option<Frame>, CloseReason> {
        let len = header.body_padded();
        self.is_after_large = true;
        if !self.lanes.admit(header)? {
            self.skip(FrameHeader::LEN + len);
            return Ok(None);
        }
        self.start += FrameHeader::LEN;
        let here = len.min(self.end - self.start);
        let bytes = &self.slab[self.start..self.start + here];
        self.lanes.fill(bytes, &mut self.pool);
        self.start += here;
        Ok(self.finished())
    }

    /// Whether a next frame may be here: the fragment before it was.
    pub(crate) fn has_more(&self) -> bool {
        !self.lanes.is_reading()
    }

    /// A `Fragment` that aborts is at the front. Gives the message's header, if it was not being
    /// thrown away anyway.
    pub(crate) fn abort(
        &mut self,
        header: FrameHeader,
    ) -> Result<Option<FrameHeader>, CloseReason> {
        let aborted = self.lanes.abort(header)?;
        // §5.7.3: else each header with an abort behind it could cost a large buffer.
        self.pool.clear();
        self.pass_over(header);
        Ok(aborted)
    }

    /// The frame at the front, whose header is `header` and whose lengths have been found
    /// acceptable: `None` while bytes are missing. A large one moves to its own buffer as soon
    /// as its extension is here.
    pub(crate) fn take(
        &mut self,
        header: FrameHeader,
        now: Instant,
    ) -> Result<Option<Frame>, CloseReason> {
        let body_at = FrameHeader::LEN + header.extension_padded();
        let body_len = header.body_len as usize;
        let Some(after) = self.slab[self.start..self.end].get(body_at..) else {
            return Ok(None);
        };
        if body_len <= COPY_LEN_MAX {
            let Some(body) = after.get(..header.body_padded()) else {
                return Ok(None);
            };
            self.is_after_large = false;
            let body = match header.kind {
                // Chunks may be kept for long, beside others' bodies that are not: each keeps
                // itself alive and no more.
                Kind::Data => Arena::copy_alone(&body[..body_len]),
                _ => self.arena.copy(&body[..body_len]),
            };
            let extension = self.decode_extension(header)?;
            self.start += body_at + header.body_padded();
            return Ok(Some(Frame { header, extension, body, since: now }));
        }
        let extension = self.decode_extension(header)?;
        self.start += body_at;
        self.is_after_large = true;
        let target = header.body_padded();
        let here = (self.end - self.start).min(target);
        let first = len_of_buffer(target, self.first_len_max().max(here));
        let mut buffer = self.pool.take(target + OVER_LEN).unwrap_or_else(|| Pool::fresh(first));
        buffer[..here].copy_from_slice(&self.slab[self.start..self.start + here]);
        self.start += here;
        let mut large = Large { header, extension, since: now, buffer, filled: here, target };
        large.grow(&mut self.pool);
        self.large = Some(large);
        Ok(self.finished())
    }

    /// Bytes that a new buffer may have before its body has arrived (§5.7.3). A peer that has just
    /// sent long bodies is believed: a buffer that grows is cleared and copied at each step.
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

    /// The large frame, or the message in fragments, that was coming in, if it is whole.
    pub(crate) fn finished(&mut self) -> Option<Frame> {
        let large = self.large.take_if(|large| large.filled >= large.target);
        if let Some(Large { buffer, filled, target, .. }) = &large
            && filled > target
        {
            // The slab was empty when the rest of the body was read.
            (self.start, self.end) = (0, filled - target);
            self.slab[..self.end].copy_from_slice(&buffer[*target..*filled]);
        }
        let Large { header, extension, since, buffer, .. } =
            large.or_else(|| self.lanes.finished())?;
        let body = self.pool.share(buffer, header.body_len as usize);
        Some(Frame { header, extension, body, since })
    }
}

impl Large {
    /// Where the next bytes go, `len_max` of them at most. Of a body in one frame, a little more
    /// than is missing.
    pub(crate) fn room(&mut self, len_max: usize) -> &mut [u8] {
        let end = (self.target + OVER_LEN)
            .min(self.buffer.len())
            .min(self.filled.saturating_add(len_max));
        &mut self.buffer[self.filled..end]
    }

    /// `len` bytes were put at the front of the room.
    pub(crate) fn fill(&mut self, len: usize, pool: &mut Pool) {
        self.filled += len;
        self.grow(pool);
    }

    /// A larger buffer when this one is full: at most [`GROWTH`] times what has arrived.
    fn grow(&mut self, pool: &mut Pool) {
        if self.filled == self.buffer.len() && self.filled < self.target {
            let len = len_of_buffer(self.target, self.filled * GROWTH);
            let mut buffer = pool.take(len).unwrap_or_else(|| Pool::fresh(len));
            buffer[..self.filled].copy_from_slice(&self.buffer);
            self.buffer = buffer;
        }
    }
}

/// Leaves out what a buffer still holds of an earlier body.
impl fmt::Debug for Large {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { header, extension, since, buffer, filled, target } = self;
        let arrived = Bytes::copy_from_slice(&buffer[..*filled]);
        (header, extension, since, arrived, buffer.len().min(*target)).fmt(f)
    }
}

/// The length of a body's buffer that may have `len_max` bytes and the room behind: no longer than
/// it will need to be.
fn len_of_buffer(target: usize, len_max: usize) -> usize {
    if target <= len_max { target + OVER_LEN } else { len_max }
}

/// For searches over connections.
#[cfg(feature = "fuzzing")]
impl Receiver {
    /// All that waits in it and can matter later: not where the memory of bodies comes from. That
    /// changes the size of reads only for bodies above 64 KiB, which searches do not have.
    #[doc(hidden)]
    pub fn state(&self) -> impl fmt::Debug {
        #[rustfmt::skip]
        let Self {
            slab, slab_len_max: _, has_greeted, is_short, is_after_large, start, end, large,
            lanes, skip, extension_len_max: _, arena: _, pool: _,
        } = self;
        let slab = (slab.len(), *start, &slab[*start..*end]);
        (slab, has_greeted, is_short, is_after_large, large, lanes, skip)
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
