//! How a [`LinkTask`] closes its socket: gracefully after a drain, and at once otherwise
//! (`docs/protocol.md` §5.9.4).

use std::io::{self, ErrorKind};
use std::task::{Context, Poll, Waker};

use chinwag_core::time::Now;

use super::writing::write;
use super::{Io, LinkTask, SendHalf};
use crate::base::limits::TURNS_MAX;

/// The size in bytes of the buffer into which input is read and discarded while closing.
const DISCARDED_LEN: usize = 4 * 1024;

impl LinkTask {
    /// Closes gracefully after a drain: writes the remaining output, closes the sending half, and
    /// discards input until the peer closes or time runs out. Returns `Ready` once the socket may
    /// be dropped, which is at once if the connection did not drain.
    pub(super) fn close_in_order(&mut self, cx: &mut Context<'_>, now: Now) -> Poll<()> {
        self.wakers.drain(..).for_each(Waker::wake);
        let mut has_moved = false;
        for _ in 0..TURNS_MAX {
            let until = { self.link.state.lock().machine.poll_closing(now, has_moved) };
            if until.is_none() {
                return Poll::Ready(());
            }
            match self.exchange_last_bytes(cx) {
                Ok(true) => has_moved = true,
                Ok(false) => return self.alarm.poll_at(cx, now.mono, until),
                Err(_ended) => return Poll::Ready(()),
            }
        }
        cx.waker().wake_by_ref();
        Poll::Pending
    }

    /// Writes once, or closes the sending half if no output remains. Then reads once and discards
    /// the input. Returns whether any bytes were written or read, or an error at the end of the
    /// stream.
    fn exchange_last_bytes(&mut self, cx: &mut Context<'_>) -> io::Result<bool> {
        let Io::Open(stream) = &mut self.io else { return Err(ErrorKind::NotConnected.into()) };

        let mut written = 0;
        if !self.out.is_empty() {
            written = len_moved(write(&mut **stream, cx, &self.out)?)?;
            self.out.advance(written);
        } else if self.send_half != SendHalf::Closed
            && stream.poll_flush(cx)?.is_ready()
            && stream.poll_close(cx)?.is_ready()
        {
            self.send_half = SendHalf::Closed;
            self.link.state.lock().is_gossip_unflushed = false;
        }

        // Unread input would reset the connection, and destroy answers that are on their way.
        let discarded = len_moved(stream.poll_read(cx, &mut [0; DISCARDED_LEN])?)?;
        Ok(written + discarded > 0)
    }

    /// Writes the last output as far as possible without waiting, and closes the socket. That
    /// output is a `GoAway` at shutdown, or the hello that shows the peer a mismatch
    /// (`docs/protocol.md` §5.1.5). Does nothing if the node ends abruptly, or the sending half is
    /// already closed.
    pub(super) fn farewell(&mut self, cx: &mut Context<'_>, now: Now) {
        if self.node.life.ends_abruptly() || self.send_half == SendHalf::Closed {
            return;
        }
        if self.ended.is_none() {
            self.link.state.lock().machine.go_away(now);
        }

        let Io::Open(stream) = &mut self.io else { return };
        loop {
            if self.out.is_empty()
                && self.link.state.lock().machine.poll_transmit(now, &mut self.out) == 0
            {
                break;
            }
            match write(&mut **stream, cx, &self.out) {
                Poll::Ready(Ok(len)) if len > 0 => self.out.advance(len),
                // The socket is full or has failed, so the rest of the output is dropped.
                _ => break,
            }
        }

        let _closed_or_not = stream.poll_close(cx);
    }
}

/// Returns the number of bytes that a read or write has moved, which is 0 if it is pending. Fails
/// at the end of the stream.
fn len_moved(polled: Poll<usize>) -> io::Result<usize> {
    match polled {
        Poll::Ready(0) => Err(io::Error::from(ErrorKind::UnexpectedEof)),
        Poll::Ready(len) => Ok(len),
        Poll::Pending => Ok(0),
    }
}
