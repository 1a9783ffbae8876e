//! The part of a [`LinkTask`] that dials, reads, and handles the failures of its socket.

use std::fmt::Display;
use std::task::{Context, Poll};

use chinwag_core::__driver::drain::Phase;
use chinwag_core::time::{Instant, Now};

use super::{Break, Io, LinkTask};

impl LinkTask {
    /// Starts the dial once its backoff is over, or polls the dial in progress. Returns whether the
    /// dial has started or ended. The state machine's hello timeout limits both steps.
    pub(super) fn establish(&mut self, cx: &mut Context<'_>, now: Now) -> bool {
        match &mut self.io {
            Io::Waiting(until) if *until <= now.mono => {
                let Some(target) = self.link.target else { return false };
                self.links.counters.dialed.add(1);
                self.io = Io::Dialing(self.node.connect(target.addr, target.id));
                true
            }
            Io::Waiting(_) | Io::Open(_) => false,
            Io::Dialing(connecting) => match connecting.as_mut().poll(cx) {
                Poll::Pending => false,
                // A peer that gets our hello may send calls, which this node can no longer answer.
                Poll::Ready(Ok(_)) if self.node.life.leave.has_reached(Phase::Left) => {
                    self.fail(now, &"this node has left");
                    true
                }
                Poll::Ready(Ok(stream)) => {
                    self.node.configure(&*stream);
                    self.io = Io::Open(stream);
                    self.link.state.lock().has_stream = true;
                    true
                }
                Poll::Ready(Err(error)) => {
                    // A refusal shows that no process listens at the address.
                    let is_refused = error.kind() == std::io::ErrorKind::ConnectionRefused;
                    self.link.state.lock().was_refused = is_refused;
                    self.fail_stream(now, &error);
                    true
                }
            },
        }
    }

    /// Records `error` as the cause, drops the socket, and tells the state machine that it is
    /// closed.
    pub(super) fn fail(&mut self, now: Now, error: &dyn Display) {
        self.note_failure(error);
        self.disconnect(now);
    }

    /// Does the same as [`fail`](Self::fail), for an error of the stream. Only TLS, and no socket,
    /// reports `InvalidData`.
    pub(super) fn fail_stream(&mut self, now: Now, error: &std::io::Error) {
        self.has_tls_failed = error.kind() == std::io::ErrorKind::InvalidData;
        self.fail(now, error);
    }

    /// Does the same as [`fail`](Self::fail), for a stream that has ended in an orderly way.
    fn end_stream(&mut self, now: Now, cause: &dyn Display) {
        self.fail(now, cause);
        if let Some(broken) = &mut self.broken {
            *broken = Break::EndOfStream;
        }
    }

    pub(super) fn note_failure(&mut self, error: &dyn Display) {
        let is_unexpected = self.link.peer().is_some() && !self.link.is_leaving();
        self.broken = is_unexpected.then_some(Break::Error);
        // Formatting and logging the error can run user code, so both happen with no lock held.
        let error = error.to_string();
        let why = self.link.state.lock().note_trouble(&error).to_owned();
        if self.link.peer().is_none() && self.dial_error.is_none() {
            self.dial_error = Some(error);
        }
        tracing::debug!(target: "chinwag::link", link = self.link.key, why, "the stream failed");
    }

    pub(super) fn reject_peer(&mut self, now: Now) {
        self.link.state.lock().machine.handle_wrong_peer(now);
        self.disconnect(now);
    }

    fn disconnect(&mut self, now: Now) {
        self.may_have_events = true;
        self.io = Io::Waiting(Instant::FAR_FUTURE);
        self.link.state.lock().machine.handle_closed(now);
    }

    /// Reads from the socket once, and returns the number of bytes read. Returns 0 if none are
    /// available. An error or the end of the stream also disconnects.
    pub(super) fn read(&mut self, cx: &mut Context<'_>, now: Now) -> usize {
        let Io::Open(stream) = &mut self.io else { return 0 };
        if self.ended.is_some() {
            return 0;
        }

        match stream.poll_read(cx, self.receiver.buffer()) {
            Poll::Pending => 0,
            Poll::Ready(Ok(len)) if len > 0 => {
                match self.receive_buffer.handle_read(&**stream, len) {
                    Ok(()) => len,
                    Err(error) => {
                        self.fail(now, &error);
                        0
                    }
                }
            }
            Poll::Ready(Ok(_)) => {
                self.end_stream(now, &"the peer closed it");
                0
            }
            // A killed process closes its stream, but not the TLS session in it.
            Poll::Ready(Err(error)) if error.kind() == std::io::ErrorKind::UnexpectedEof => {
                self.end_stream(now, &error);
                0
            }
            Poll::Ready(Err(error)) => {
                self.fail_stream(now, &error);
                0
            }
        }
    }
}
