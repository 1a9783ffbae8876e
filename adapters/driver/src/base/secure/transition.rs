//! [`Opening`]: a stream that a peer dialled, whose first bytes say what it rests on
//! (`docs/protocol.md` §2.10.3, §5.14.5).

use std::io::{self, IoSlice};
use std::net::SocketAddr;
use std::task::{Context, Poll, ready};

use chinwag_core::id::NodeId;
use rustls::server::{Acceptor, CertificateType, ClientHello};

use crate::base::runtime::Stream;

/// The first byte of a TLS handshake (RFC 8446, §5.1).
const HANDSHAKE: u8 = 0x16;

/// Bytes in which a peer has to say what it wants; a few hundred are usual.
const HELLO_LEN_MAX: usize = 16 << 10;

/// What a connection rests on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Basis {
    /// What all connections of the node are to rest on in the end: its certificate, or the secret
    /// if it has none.
    Own,
    /// The secret, although the node has a certificate.
    Secret,
    /// Nothing: it is not encrypted.
    Plain,
}

/// Makes of a stream what is read from it.
type Open = Box<dyn FnOnce(Basis, Box<dyn Stream>) -> Box<dyn Stream> + Send>;

/// A stream whose first bytes say what it rests on. Whoever dials speaks first, so nothing is
/// written before these bytes have come.
pub(super) struct Opening(State);

enum State {
    /// `None` while it is being decided.
    Undecided(Option<Box<Undecided>>),
    Decided(Box<dyn Stream>),
}

struct Undecided {
    inner: Box<dyn Stream>,
    /// What has come.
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

    /// What the peer wants, once `new` says it. Of what is neither, the node's own TLS says what is
    /// wrong with it.
    fn look(&mut self, mut new: &[u8]) -> Option<Basis> {
        if self.seen[0] != HANDSHAKE {
            return Some(if self.takes_plain { Basis::Plain } else { Basis::Own });
        }
        if !self.takes_secret {
            return Some(Basis::Own);
        }
        while !new.is_empty() {
            match self.hello.read_tls(&mut new).map(|_| self.hello.accept()) {
                Ok(Ok(None)) if self.seen.len() < HELLO_LEN_MAX => {}
                Ok(Ok(Some(accepted))) => return Some(wanted(&accepted.client_hello())),
                _ => return Some(Basis::Own),
            }
        }
        None
    }
}

/// Who has the secret alone shows a raw public key, and nothing else.
fn wanted(hello: &ClientHello<'_>) -> Basis {
    match hello.client_cert_types() {
        Some([CertificateType::RawPublicKey]) => Basis::Secret,
        _ => Basis::Own,
    }
}

impl Opening {
    /// `open` makes the stream that is read from, once it is known what that rests on.
    pub(super) fn new(
        inner: Box<dyn Stream>,
        takes_plain: bool,
        takes_secret: bool,
        open: Open,
    ) -> Self {
        let (seen, hello) = (Vec::new(), Acceptor::default());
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

/// A stream of which something was read, which is given out again.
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
            (self.seen, self.given) = (Vec::new(), 0);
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

    fn peer_addr(&self) -> io::Result<SocketAddr> {
        self.inner.peer_addr()
    }

    fn may_be(&self, peer: NodeId) -> bool {
        self.inner.may_be(peer)
    }
}
