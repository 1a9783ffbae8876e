//! The write path of a [`LinkTask`]: when to take output from the state machine, and how much to
//! write at once.

use std::io::IoSlice;
use std::task::{Context, Poll};

use chinwag_core::__driver::ConnectionExt;
use chinwag_core::__driver::rpc::Flush;
use chinwag_core::rpc::{SLICES_MAX, Transmit};
use chinwag_core::time::Now;

use super::gathering::Gathering;
use super::{FlushTurn, Io, LinkTask, SendHalf};
use crate::base::runtime::Stream;

/// The result of asking the state machine for output to write.
enum Fill {
    Nothing,
    /// The task must yield first, so that other tasks can add to the write.
    Later,
    /// Output was taken, and can be written.
    Some,
    /// The state machine has events that must be handled first.
    EventsFirst,
}

/// The maximum number of consecutive writes before the task reads again. It matters when callers
/// queue output as fast as it is written.
const WRITES_MAX: usize = 4;

/// The size in bytes from which a write counts as large. After one, the task reads before it writes
/// again.
const WRITE_LEN_MUCH: usize = 16 * 1024;

impl LinkTask {
    /// Writes queued output to the socket. Stops after a large or partial write, or after
    /// `WRITES_MAX` writes, so that reading is not delayed. Returns whether there may be more work.
    pub(super) fn write(&mut self, cx: &mut Context<'_>, now: Now) -> bool {
        if !matches!(self.io, Io::Open(_)) {
            return false;
        }

        for _ in 0..WRITES_MAX {
            if self.out.is_empty() {
                match self.fill(now) {
                    Fill::Nothing => return self.flush(cx, now),
                    Fill::Later => {
                        cx.waker().wake_by_ref();
                        return false;
                    }
                    Fill::EventsFirst => {
                        self.may_have_events = true;
                        return true;
                    }
                    Fill::Some => {}
                }
            }

            let is_large = self.out.len() >= WRITE_LEN_MUCH;
            if !self.write_once(cx, now) {
                return self.may_have_events;
            }
            if is_large || !self.out.is_empty() {
                break;
            }
        }
        true
    }

    /// Flushes the socket if it was written to since the last flush. Returns `true` if the flush
    /// has failed, which disconnects.
    fn flush(&mut self, cx: &mut Context<'_>, now: Now) -> bool {
        let Io::Open(stream) = &mut self.io else { return false };
        if self.send_half != SendHalf::Unflushed {
            return false;
        }
        match stream.poll_flush(cx) {
            Poll::Pending => false,
            Poll::Ready(Ok(())) => {
                self.send_half = SendHalf::Flushed;
                false
            }
            Poll::Ready(Err(error)) => {
                self.fail_stream(now, &error);
                true
            }
        }
    }

    /// Moves the state machine's output into `self.out`, unless there is none, events must be
    /// handled first, or the write is to wait for a yield. The result says which.
    fn fill(&mut self, now: Now) -> Fill {
        let mut state = self.link.state.lock();
        if state.machine.has_events() {
            return Fill::EventsFirst;
        }

        state.has_unwritten = false;
        match state.machine.flush() {
            // Output is queued, but must not be written before the peer's hello.
            Flush::Nothing if state.machine.queued_len() > 0 => return Fill::Nothing,
            Flush::Nothing => {
                self.turn = FlushTurn::Idle;
                state.is_gossip_unflushed = false;
                return Fill::Nothing;
            }
            Flush::AfterTurn => match self.turn {
                FlushTurn::Idle => {
                    self.gathering = Gathering::new(now.mono, state.machine.queued_len());
                    self.turn = FlushTurn::Asked;
                    return Fill::Later;
                }
                // The task has woken itself already, and writes at its next poll.
                FlushTurn::Asked => return Fill::Nothing,
                FlushTurn::Done => {
                    if self.may_gather
                        && self.gathering.handle_turn(now.mono, state.machine.queued_len())
                    {
                        self.turn = FlushTurn::Asked;
                        return Fill::Later;
                    }
                    self.turn = FlushTurn::Idle;
                }
            },
            Flush::Now => self.turn = FlushTurn::Idle,
        }

        if state.machine.poll_transmit(now, &mut self.out) == 0 {
            return if state.machine.has_events() { Fill::EventsFirst } else { Fill::Nothing };
        }
        state.has_unwritten = true;

        // Taking output frees queue capacity. Blocked senders must learn of that even if the
        // socket accepts nothing.
        self.may_have_events |= state.machine.has_events()
            || state.machine.has_blocked_channels()
            || self.link.gates.is_any_closed();
        Fill::Some
    }

    /// Writes to the socket once. Returns whether it took bytes or failed, which disconnects.
    fn write_once(&mut self, cx: &mut Context<'_>, now: Now) -> bool {
        let Io::Open(stream) = &mut self.io else { return false };
        match write(&mut **stream, cx, &self.out) {
            Poll::Pending => false,
            Poll::Ready(Ok(len)) if len > 0 => {
                self.out.advance(len);
                self.send_half = SendHalf::Unflushed;
                true
            }
            Poll::Ready(Ok(_)) => {
                self.fail(now, &"it takes no more bytes");
                true
            }
            Poll::Ready(Err(error)) => {
                self.fail_stream(now, &error);
                true
            }
        }
    }
}

/// Makes one vectored write of `out`, and returns the number of bytes that the stream accepted.
pub(super) fn write(
    stream: &mut dyn Stream,
    cx: &mut Context<'_>,
    out: &Transmit,
) -> Poll<std::io::Result<usize>> {
    // Small messages share one slice, so skip initializing the large array of slices.
    if let Some(all) = out.slices().next().filter(|first| first.len() == out.len()) {
        return stream.poll_write_vectored(cx, &[IoSlice::new(all)]);
    }
    let mut slices = [IoSlice::new(&[]); SLICES_MAX];
    let mut count = 0;
    for (slice, bytes) in slices.iter_mut().zip(out.slices()) {
        *slice = IoSlice::new(bytes);
        count += 1;
    }
    stream.poll_write_vectored(cx, &slices[..count])
}
