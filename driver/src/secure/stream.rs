//! [`TlsStream`]: a [`Session`] on a stream of the runtime.

use std::io::{self, ErrorKind, IoSlice, Read, Write};
use std::net::SocketAddr;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use chinwag_core::id::NodeId;

use super::refusal::{RefusalReason, Refusals};
use super::session::{Over, Session};
use super::transition::Basis;
use crate::base::runtime::Stream;

/// A stream that encrypts an inner stream with TLS. It counts and logs refused handshakes.
pub(crate) struct TlsStream {
    inner: Box<dyn Stream>,
    /// The peer's address, saved at creation because a connection that was reset no longer has it.
    peer: Option<SocketAddr>,
    pub(super) session: Session,
    refusals: Arc<Refusals>,
    /// The fallback kinds of protection that the dialler will try next. A handshake that fails
    /// because the peer needs one of them is not counted or logged.
    others: &'static [Basis],
}

impl TlsStream {
    pub(crate) fn new(inner: Box<dyn Stream>, session: Session, refusals: Arc<Refusals>) -> Self {
        Self { peer: inner.peer_addr().ok(), inner, session, refusals, others: &[] }
    }

    /// Sets the fallbacks that the dialler will try next, so that a handshake that fails because
    /// the peer needs one of them is not logged.
    pub(super) fn before(self, others: &'static [Basis]) -> Self {
        Self { others, ..self }
    }

    pub(super) fn poll_handshake(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.poll(cx, |over| over.handshake())
    }

    fn poll<T>(
        &mut self,
        cx: &mut Context<'_>,
        work: impl FnOnce(&mut Over<&mut Session, Io<'_, '_>>) -> io::Result<T>,
    ) -> Poll<io::Result<T>> {
        let socket = Io { stream: &mut *self.inner, cx };

        match work(&mut Over { session: &mut self.session, socket }) {
            Err(error) if error.kind() == ErrorKind::WouldBlock => Poll::Pending,
            Err(error) => {
                // A failure that the dialler answers with a fallback is not counted as a refusal.
                let will_redial =
                    self.session.wanted().is_some_and(|basis| self.others.contains(&basis));
                if let Some(reason) = self.session.poll_refusal()
                    && !will_redial
                {
                    self.refusals.note(self.peer, reason, &error.to_string());
                    // Anybody can connect and send that alert, so only a server's counts.
                    if reason == RefusalReason::OwnRevoked && self.session.is_dialled() {
                        self.refusals.note_revoked_by_server();
                    }
                }
                Poll::Ready(Err(error))
            }
            done => Poll::Ready(done),
        }
    }
}

impl Stream for TlsStream {
    fn poll_read(&mut self, cx: &mut Context<'_>, buf: &mut [u8]) -> Poll<io::Result<usize>> {
        self.poll(cx, |over| over.read(buf))
    }

    fn poll_write_vectored(
        &mut self,
        cx: &mut Context<'_>,
        bufs: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.poll(cx, |over| over.write_vectored(bufs))
    }

    fn poll_flush(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.poll(cx, |over| over.flush())
    }

    fn poll_close(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.session.close();
        ready!(self.poll(cx, |over| over.session.write_tls(&mut over.socket)))?;
        self.inner.poll_close(cx)
    }

    fn forget_readiness(&mut self) {
        self.inner.forget_readiness();
    }

    fn lift_unsent_limit(&self) {
        self.inner.lift_unsent_limit();
    }

    fn raise_receive_buffer(&self) -> io::Result<()> {
        self.inner.raise_receive_buffer()
    }

    fn has_partial_record(&self) -> bool {
        self.session.has_partial_record
    }

    fn peer_addr(&self) -> io::Result<SocketAddr> {
        self.inner.peer_addr()
    }

    fn peer_credentials(&self) -> Vec<&[u8]> {
        self.session.peer_certificates().iter().map(AsRef::as_ref).collect()
    }

    fn may_be(&self, peer: NodeId) -> bool {
        self.session.may_be(peer)
    }
}

/// An adapter that presents a polled stream as non-blocking `Read` and `Write` during one poll.
/// `Pending` becomes `WouldBlock`, with the waker registered.
struct Io<'a, 'b> {
    stream: &'a mut dyn Stream,
    cx: &'a mut Context<'b>,
}

fn or_block<T>(poll: Poll<io::Result<T>>) -> io::Result<T> {
    match poll {
        Poll::Ready(result) => result,
        Poll::Pending => Err(ErrorKind::WouldBlock.into()),
    }
}

impl Read for Io<'_, '_> {
    fn read(&mut self, buf: &mut [u8]) -> io::Result<usize> {
        or_block(self.stream.poll_read(self.cx, buf))
    }
}

impl Write for Io<'_, '_> {
    fn write(&mut self, buf: &[u8]) -> io::Result<usize> {
        self.write_vectored(&[IoSlice::new(buf)])
    }

    fn write_vectored(&mut self, bufs: &[IoSlice<'_>]) -> io::Result<usize> {
        or_block(self.stream.poll_write_vectored(self.cx, bufs))
    }

    fn flush(&mut self) -> io::Result<()> {
        or_block(self.stream.poll_flush(self.cx))
    }
}
