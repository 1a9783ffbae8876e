//! How a floor reads and writes its frames: `[u32 length][u32 id][body]`.

use std::collections::VecDeque;
use std::io::{self, IoSlice};
use std::ops::Range;
use std::pin::{Pin, pin};
use std::task::{Context, Poll, ready};

use bytes::{Buf, Bytes, BytesMut};
use tokio::io::{AsyncReadExt, AsyncWrite};

use super::wire::Wire;

const HEADER_LEN: usize = 8;
/// Bytes of a new receive buffer, unless one message is longer.
const READ_LEN: usize = 64 * 1_024;
/// The buffer gets more capacity when fewer than this many bytes are free.
const READ_LEN_MIN: usize = 4 * 1_024;
/// Extra bytes reserved after a long message. A read that leaves space in the buffer tells tokio
/// that the socket is drained.
const READ_LEN_OVER: usize = 64;
/// The maximum number of slices per write.
const SLICES_MAX: usize = 64;

/// Bodies up to this many bytes are copied into the same buffer as their header.
pub(super) const COPY_LEN_MAX: usize = 4 * 1_024;

/// A body that is to be sent.
pub(in crate::rpc) enum Body<'a> {
    Borrowed(&'a [u8]),
    Owned(Bytes),
}

/// Bytes that have arrived, and are not parsed yet.
#[derive(Default)]
pub(super) struct Reader {
    buf: BytesMut,
    /// Bytes that the message at the front still needs, if its header is there.
    missing: usize,
}

impl Reader {
    /// Reads once. The end of the stream is an error.
    pub(super) fn poll_fill<W: Wire>(
        &mut self,
        cx: &mut Context<'_>,
        stream: &mut W::Stream,
    ) -> Poll<io::Result<()>> {
        let spare = self.buf.capacity() - self.buf.len();
        if spare < self.missing.max(READ_LEN_MIN) {
            // By the time there is more to read, earlier bodies may be gone, and their memory can
            // be used again.
            ready!(W::poll_readable(stream, cx))?;
            self.buf.reserve(self.missing.max(READ_LEN) + READ_LEN_OVER);
        }
        let len = ready!(pin!(stream.read_buf(&mut self.buf)).poll(cx))?;
        Poll::Ready(if len > 0 { Ok(()) } else { Err(io::ErrorKind::UnexpectedEof.into()) })
    }

    pub(super) fn next(&mut self) -> Option<(u32, Bytes)> {
        let mut header = self.buf.get(..HEADER_LEN)?;
        let (len, id) = (header.get_u32_le() as usize, header.get_u32_le());
        if self.buf.len() < HEADER_LEN + len {
            self.missing = HEADER_LEN + len - self.buf.len();
            return None;
        }
        self.missing = 0;
        self.buf.advance(HEADER_LEN);
        Some((id, self.buf.split_to(len).freeze()))
    }
}

/// Messages queued for a vectored write.
#[derive(Default)]
pub(super) struct Out {
    segments: VecDeque<Segment>,
    small: Vec<u8>,
}

enum Segment {
    Small(Range<usize>),
    Body(Bytes),
}

impl Out {
    pub(super) fn push(&mut self, id: u32, body: Body<'_>) {
        let bytes = match &body {
            Body::Borrowed(bytes) => bytes,
            Body::Owned(bytes) => &bytes[..],
        };
        let begin = self.small.len();
        let len = u32::try_from(bytes.len()).expect("a message of less than 4 GiB");
        self.small.extend_from_slice(&(u64::from(len) | u64::from(id) << 32).to_le_bytes());
        let long = match body {
            Body::Owned(bytes) if bytes.len() > COPY_LEN_MAX => Some(bytes),
            _ => {
                self.small.extend_from_slice(bytes);
                None
            }
        };
        match self.segments.back_mut() {
            Some(Segment::Small(range)) => range.end = self.small.len(),
            _ => self.segments.push_back(Segment::Small(begin..self.small.len())),
        }
        self.segments.extend(long.map(Segment::Body));
    }

    /// Ready once everything is written.
    pub(super) fn poll_write(
        &mut self,
        cx: &mut Context<'_>,
        stream: &mut (impl AsyncWrite + Unpin),
    ) -> Poll<io::Result<()>> {
        while !self.segments.is_empty() {
            let mut slices = [IoSlice::new(&[]); SLICES_MAX];
            for (slice, segment) in slices.iter_mut().zip(&self.segments) {
                *slice = IoSlice::new(match segment {
                    Segment::Small(range) => &self.small[range.clone()],
                    Segment::Body(body) => body,
                });
            }
            let slices = &slices[..self.segments.len().min(SLICES_MAX)];
            let written = ready!(Pin::new(&mut *stream).poll_write_vectored(cx, slices))?;
            self.advance(written);
        }
        self.small.clear();
        Pin::new(stream).poll_flush(cx)
    }

    fn advance(&mut self, mut written: usize) {
        while let Some(segment) = self.segments.front_mut() {
            let len = match segment {
                Segment::Small(range) => range.len(),
                Segment::Body(body) => body.len(),
            };
            if written < len {
                match segment {
                    Segment::Small(range) => range.start += written,
                    Segment::Body(body) => body.advance(written),
                }
                return;
            }
            written -= len;
            self.segments.pop_front();
        }
    }
}
