//! [`Opening`]: an accepted stream whose first bytes decide how it is protected (`docs/protocol.md`
//! §2.10.3, §5.14.5).

use std::io::{self, IoSlice};
use std::net::SocketAddr;
use std::task::{Context, Poll, ready};

use chinwag_core::id::NodeId;
use rustls::server::{Acceptor, CertificateType, ClientHello};

use crate::base::runtime::Stream;

/// The first byte of a TLS handshake (RFC 8446, §5.1).
const HANDSHAKE: u8 = 0x16;

/// The maximum number of bytes buffered while waiting for a complete TLS ClientHello. A few hundred
/// are usual.
const HELLO_LEN_MAX: usize = 16 << 10;

/// The way in which a connection is authenticated and encrypted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Basis {
    /// TLS with the node's preferred credentials: its certificate, or the secret if it has none.
    Own,
    /// TLS with the secret, although the node has a certificate.
    Secret,
    /// Plaintext, without authentication.
    Plain,
}

/// A function that wraps an accepted stream in the protection that its first bytes have selected.
type Open = Box<dyn FnOnce(Basis, Box<dyn Stream>) -> Box<dyn Stream> + Send>;

/// An accepted stream that detects from the peer's first bytes whether to use plaintext, the secret
/// or a certificate. Writes wait for those bytes, which is safe because the dialler sends first.
pub(super) struct Opening(State);

enum State {
    /// The protection is not known yet. Holds `None` only during the change to `Decided`.
    Undecided(Option<Box<Undecided>>),
    Decided(Box<dyn Stream>),
}

struct Undecided {
    inner: Box<dyn Stream>,
    /// The bytes read so far, which are replayed to the wrapped stream.
    seen: Vec<u8>,
    hello: Acceptor,
    takes_plain: bool,
    takes_secret: bool,
    open: Open,
}

impl Undecided {
    fn poll_basis(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<Basis>> {
        loop {
            let mut new = [0; 512];
            let len = ready!(self.inner.poll_read(cx, &mut new))?;
            if len == 0 {
                return Poll::Ready(Err(io::ErrorKind::UnexpectedEof.into()));
            }
            self.seen.extend_from_slice(&new[..len]);
            if let Some(basis) = self.look(&new[..len]) {
                return Poll::Ready(Ok(basis));
            }
        }
    }

    /// Examines the `new` bytes, and returns the protection that the peer wants, or `None` if more
    /// bytes are needed. Unacceptable input gives `Basis::Own`, so that TLS reports the error.
    fn look(&mut self, mut new: &[u8]) -> Option<Basis> {
        if self.seen[0] != HANDSHAKE {
            return Some(if self.takes_plain { Basis::Plain } else { Basis::Own });
        }
        if !self.takes_secret {
            return Some(Basis::Own);
        }
        while !new.is_empty() {
            match self.hello.read_tls(&mut new).map(|_| self.hello.accept()) {
                // The ClientHello is not complete yet.
                Ok(Ok(None)) if self.seen.len() < HELLO_LEN_MAX => {}
                Ok(Ok(Some(accepted))) => return Some(wanted(&accepted.client_hello())),
                _ => return Some(Basis::Own),
            }
        }
        None
    }
}

/// Returns `Basis::Secret` if the ClientHello offers only a raw public key, as a peer without a
/// certificate does. Otherwise returns `Basis::Own`.
fn wanted(hello: &ClientHello<'_>) -> Basis {
    match hello.client_cert_types() {
        Some([CertificateType::RawPublicKey]) => Basis::Secret,
        _ => Basis::Own,
    }
}

impl Opening {
    /// Wraps the accepted stream `inner`. `takes_plain` and `takes_secret` allow plaintext and the
    /// secret as fallbacks. `open` builds the final stream once the protection is known.
    pub(super) fn new(
        inner: Box<dyn Stream>,
        takes_plain: bool,
        takes_secret: bool,
        open: Open,
    ) -> Self {
        let seen = Vec::new();
        let hello = Acceptor::default();
        let undecided = Undecided { inner, seen, hello, takes_plain, takes_secret, open };
        Self(State::Undecided(Some(Box::new(undecided))))
    }

    fn poll_decided(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<&mut dyn Stream>> {
        if let State::Undecided(undecided) = &mut self.0 {
            let ended = || io::Error::from(io::ErrorKind::UnexpectedEof);
            let basis = ready!(undecided.as_mut().ok_or_else(ended)?.poll_basis(cx))?;
            let Undecided { inner, seen, open, .. } = *undecided.take().ok_or_else(ended)?;
            self.0 = State::Decided(open(basis, Box::new(Again { seen, given: 0, inner })));
        }
        match &mut self.0 {
            State::Decided(stream) => Poll::Ready(Ok(&mut **stream)),
            State::Undecided(_) => Poll::Pending,
        }
    }

    fn current(&self) -> Option<&dyn Stream> {
        match &self.0 {
            State::Decided(stream) => Some(&**stream),
            State::Undecided(undecided) => undecided.as_ref().map(|undecided| &*undecided.inner),
        }
    }
}

impl Stream for Opening {
    fn poll_read(&mut self, cx: &mut Context<'_>, buf: &mut [u8]) -> Poll<io::Result<usize>> {
        ready!(self.poll_decided(cx))?.poll_read(cx, buf)
    }

    fn poll_write_vectored(
        &mut self,
        cx: &mut Context<'_>,
        bufs: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        ready!(self.poll_decided(cx))?.poll_write_vectored(cx, bufs)
    }

    fn poll_flush(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        match &mut self.0 {
            State::Decided(stream) => stream.poll_flush(cx),
            State::Undecided(_) => Poll::Ready(Ok(())),
        }
    }

    fn poll_close(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        match &mut self.0 {
            State::Decided(stream) => stream.poll_close(cx),
            State::Undecided(Some(undecided)) => undecided.inner.poll_close(cx),
            State::Undecided(None) => Poll::Ready(Ok(())),
        }
    }

    fn forget_readiness(&mut self) {
        if let State::Decided(stream) = &mut self.0 {
            stream.forget_readiness();
        }
    }

    fn raise_receive_buffer(&self) -> io::Result<()> {
        self.current().map_or(Ok(()), Stream::raise_receive_buffer)
    }

    fn has_partial_record(&self) -> bool {
        self.current().is_some_and(Stream::has_partial_record)
    }

    fn peer_addr(&self) -> io::Result<SocketAddr> {
        self.current().map_or(Err(io::ErrorKind::NotConnected.into()), Stream::peer_addr)
    }

    fn may_be(&self, peer: NodeId) -> bool {
        self.current().is_none_or(|stream| stream.may_be(peer))
    }

    fn peer_credentials(&self) -> Vec<&[u8]> {
        self.current().map(Stream::peer_credentials).unwrap_or_default()
    }
}

/// A stream that first replays the bytes already read from `inner`, and then reads from `inner`.
struct Again {
    seen: Vec<u8>,
    given: usize,
    inner: Box<dyn Stream>,
}

impl Stream for Again {
    fn poll_read(&mut self, cx: &mut Context<'_>, buf: &mut [u8]) -> Poll<io::Result<usize>> {
        let left = &self.seen[self.given..];
        if left.is_empty() {
            return self.inner.poll_read(cx, buf);
        }
        let len = left.len().min(buf.len());
        buf[..len].copy_from_slice(&left[..len]);
        self.given += len;
        if self.given == self.seen.len() {
            self.seen = Vec::new();
            self.given = 0;
        }
        Poll::Ready(Ok(len))
    }

    fn poll_write_vectored(
        &mut self,
        cx: &mut Context<'_>,
        bufs: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.inner.poll_write_vectored(cx, bufs)
    }

    fn poll_flush(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.inner.poll_flush(cx)
    }

    fn poll_close(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.inner.poll_close(cx)
    }

    fn forget_readiness(&mut self) {
        self.inner.forget_readiness();
    }

    fn raise_receive_buffer(&self) -> io::Result<()> {
        self.inner.raise_receive_buffer()
    }

    fn peer_addr(&self) -> io::Result<SocketAddr> {
        self.inner.peer_addr()
    }

    fn may_be(&self, peer: NodeId) -> bool {
        self.inner.may_be(peer)
    }
}
