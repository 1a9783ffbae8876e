//! [`TlsStream`]: TLS 1.3 as a stream over a stream (`docs/protocol.md` §5.13).

use std::io::{self, ErrorKind, IoSlice, Read, Write};
use std::net::SocketAddr;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use chinwag_core::id::NodeId;
use rustls::{AlertDescription, Connection, Error};

use super::certificates::Checks;
use super::read_ahead::ReadAhead;
use super::refusal::{MAGIC_FIRST, RefusalReason, Refusals};
use super::transition::Basis;
use crate::base::runtime::Stream;

/// A stream whose bytes are TLS records on another one. The handshake goes on in whichever of its
/// methods is polled.
pub(crate) struct TlsStream {
    inner: Box<dyn Stream>,
    /// Where the other end is: a connection that was reset does not know it any more.
    peer: Option<SocketAddr>,
    tls: Connection,
    ahead: ReadAhead,
    refusals: Arc<Refusals>,
    /// The verifier that finds which node a certificate names, where there are certificates.
    checks: Option<Arc<Checks>>,
    /// The first byte that came.
    first: Option<u8>,
    /// What is tried next if the peer wants it: then that is no reason for a warning.
    others: &'static [Basis],
    /// The peer shows and accepts another kind of certificate.
    is_other_kind: bool,
    is_closing: bool,
    /// The peer has said something inside. Until then it may still refuse this end's certificate:
    /// in TLS 1.3 it looks at it after the dialler's handshake is done.
    has_heard: bool,
}

impl TlsStream {
    pub(crate) fn new(
        inner: Box<dyn Stream>,
        tls: impl Into<Connection>,
        refusals: Arc<Refusals>,
        checks: Option<Arc<Checks>>,
    ) -> Self {
        let (peer, tls) = (inner.peer_addr().ok(), tls.into());
        Self {
            inner,
            peer,
            tls,
            ahead: ReadAhead::default(),
            refusals,
            checks,
            first: None,
            others: &[],
            is_other_kind: false,
            is_closing: false,
            has_heard: false,
        }
    }

    /// As it is; but one of `others` is tried next if the peer wants it.
    pub(super) fn before(self, others: &'static [Basis]) -> Self {
        Self { others, ..self }
    }

    /// What the peer wants the connection to rest on, where the handshake failed because of that.
    pub(super) fn wanted(&self) -> Option<Basis> {
        if self.first == Some(MAGIC_FIRST) {
            return Some(Basis::Plain);
        }
        self.is_other_kind.then_some(Basis::Secret)
    }

    pub(super) fn poll_handshake(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        while self.tls.is_handshaking() {
            let _sent_later = self.poll_send(cx)?;
            if !self.tls.is_handshaking() {
                break;
            }
            if ready!(self.poll_fill(cx))? == 0 {
                let error = "the peer closed the connection before it was encrypted";
                return Poll::Ready(Err(io::Error::new(ErrorKind::UnexpectedEof, error)));
            }
        }
        Poll::Ready(Ok(()))
    }

    /// Takes in what has come, and says how many bytes; zero is the end. The reader is empty, so
    /// there is room.
    fn poll_fill(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<usize>> {
        // A peer gets no buffer before it has proved who it is.
        let ahead = self.has_heard.then_some(&mut self.ahead);
        let mut io = Io { stream: &mut *self.inner, cx, first: &mut self.first, ahead };
        let len = match self.tls.read_tls(&mut io) {
            Err(error) if error.kind() == ErrorKind::WouldBlock => return Poll::Pending,
            read => read?,
        };
        let is_beginning = self.tls.is_handshaking() || !self.has_heard;
        if let Err(error) = self.tls.process_new_packets() {
            // The alert that says why.
            let _sent_or_not = self.poll_send(cx);
            let reason = RefusalReason::of(&error, self.first, self.checks.is_some());
            // TLS has one alert for a certificate that has expired and one that is not valid yet.
            let why = match &self.checks {
                Some(checks)
                    if reason == RefusalReason::OwnExpired
                        && checks.own.contains(checks.now().as_secs()) =>
                {
                    "the peer refuses this node's certificate as expired or not valid yet, although \
                     it is valid by this host's clock: the clocks differ"
                        .into()
                }
                _ => reason.explain(&error),
            };
            // So a node with a secret alone answers who shows no key that follows from it.
            self.is_other_kind = matches!(
                error,
                Error::AlertReceived(
                    AlertDescription::AccessDenied | AlertDescription::HandshakeFailure
                )
            );
            let is_tried = self.wanted().is_some_and(|wanted| self.others.contains(&wanted));
            if is_beginning && !is_tried {
                self.refusals.note(self.peer, reason, &why);
            }
            return Poll::Ready(Err(io::Error::new(ErrorKind::InvalidData, why)));
        }
        Poll::Ready(Ok(len))
    }

    /// Hands on what is encrypted. Ready once all of it is.
    fn poll_send(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        while self.tls.wants_write() {
            let mut io = Io { stream: &mut *self.inner, cx, first: &mut self.first, ahead: None };
            match self.tls.write_tls(&mut io) {
                Err(error) if error.kind() == ErrorKind::WouldBlock => return Poll::Pending,
                Ok(0) => return Poll::Ready(Err(ErrorKind::WriteZero.into())),
                written => written.map(|_| ())?,
            }
        }
        Poll::Ready(Ok(()))
    }
}

impl Stream for TlsStream {
    fn poll_read(&mut self, cx: &mut Context<'_>, buf: &mut [u8]) -> Poll<io::Result<usize>> {
        ready!(self.poll_handshake(cx))?;
        loop {
            match self.tls.reader().read(buf) {
                Err(error) if error.kind() == ErrorKind::WouldBlock => {}
                // docs/protocol.md §5.13.4
                Err(error) if error.kind() == ErrorKind::UnexpectedEof => {
                    let why = "the connection was cut off: its end was not authenticated";
                    return Poll::Ready(Err(io::Error::new(ErrorKind::UnexpectedEof, why)));
                }
                read => {
                    self.has_heard |= read.is_ok();
                    return Poll::Ready(read);
                }
            }
            // A change of keys that the peer has asked for is answered.
            let _sent_later = self.poll_send(cx)?;
            ready!(self.poll_fill(cx))?;
        }
    }

    fn poll_write_vectored(
        &mut self,
        cx: &mut Context<'_>,
        bufs: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        ready!(self.poll_handshake(cx))?;
        // So what one write has encrypted is all that is held.
        ready!(self.poll_send(cx))?;
        let len = self.tls.writer().write_vectored(bufs)?;
        let _sent_later = self.poll_send(cx)?;
        Poll::Ready(Ok(len))
    }

    fn poll_flush(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        ready!(self.poll_send(cx))?;
        self.inner.poll_flush(cx)
    }

    fn poll_close(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        // Before the handshake is done there is nothing that could be cut off.
        if !std::mem::replace(&mut self.is_closing, true) && !self.tls.is_handshaking() {
            self.tls.send_close_notify();
        }
        ready!(self.poll_send(cx))?;
        self.inner.poll_close(cx)
    }

    fn peer_addr(&self) -> io::Result<SocketAddr> {
        self.inner.peer_addr()
    }

    fn peer_credentials(&self) -> Vec<&[u8]> {
        self.tls.peer_certificates().unwrap_or_default().iter().map(AsRef::as_ref).collect()
    }

    fn may_be(&self, peer: NodeId) -> bool {
        let Some(checks) = &self.checks else { return true };
        let shown = self.tls.peer_certificates().and_then(|chain| chain.first());
        shown.and_then(|certificate| checks.node_of(certificate)) == Some(peer)
    }
}

/// A stream as rustls wants it, for as long as one poll takes: what is pending would block, and the
/// waker is registered.
struct Io<'a, 'b, 'c> {
    stream: &'a mut dyn Stream,
    cx: &'b mut Context<'c>,
    first: &'a mut Option<u8>,
    ahead: Option<&'a mut ReadAhead>,
}

fn or_block<T>(poll: Poll<io::Result<T>>) -> io::Result<T> {
    match poll {
        Poll::Ready(result) => result,
        Poll::Pending => Err(ErrorKind::WouldBlock.into()),
    }
}

impl Read for Io<'_, '_, '_> {
    fn read(&mut self, buf: &mut [u8]) -> io::Result<usize> {
        if let Some(ahead) = &mut self.ahead {
            return ahead.read(buf, |buf| or_block(self.stream.poll_read(self.cx, buf)));
        }
        let len = or_block(self.stream.poll_read(self.cx, buf))?;
        if self.first.is_none() {
            *self.first = buf[..len].first().copied();
        }
        Ok(len)
    }
}

impl Write for Io<'_, '_, '_> {
    fn write(&mut self, buf: &[u8]) -> io::Result<usize> {
        self.write_vectored(&[IoSlice::new(buf)])
    }

    fn write_vectored(&mut self, bufs: &[IoSlice<'_>]) -> io::Result<usize> {
        or_block(self.stream.poll_write_vectored(self.cx, bufs))
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
