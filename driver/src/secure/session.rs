//! [`Session`]: one end of TLS 1.3, with bytes in and bytes out (`docs/protocol.md` §5.13).

use std::borrow::BorrowMut;
use std::fmt;
use std::io::{self, ErrorKind, IoSlice, Read, Write};
use std::sync::Arc;

use chinwag_core::id::NodeId;
use chinwag_core::rpc;
use rustls::pki_types::CertificateDer;
use rustls::{AlertDescription, Connection, Error};

use super::certificates::Checks;
use super::read_ahead::ReadAhead;
use super::refusal::{MAGIC_FIRST, RefusalReason};
use super::transition::Basis;

/// One end of an encrypted stream, made by [`Tls`](super::Tls). It has no socket.
///
/// | direction | in | out |
/// |---|---|---|
/// | from the peer | [`read_tls`](Self::read_tls) | [`read`](Self::read) |
/// | to the peer | [`write`](Self::write) | [`write_tls`](Self::write_tls) |
///
/// [`over`](Self::over) makes these calls in the right order on a socket.
pub struct Session {
    tls: Connection,
    ahead: ReadAhead,
    /// The certificate verifier, used to find the node id in the peer's certificate. `None` if the
    /// session authenticates by the secret.
    checks: Option<Arc<Checks>>,
    /// The first byte received from the peer, which shows whether it speaks TLS.
    first: Option<u8>,
    /// The error message, once TLS has failed.
    failure: Option<String>,
    refusal: Option<RefusalReason>,
    /// Whether the peer has sent an alert that suggests that it has only the secret and no
    /// certificate.
    is_other_kind: bool,
    is_closing: bool,
    /// Whether decrypted data has arrived from the peer. Until then the peer may still refuse this
    /// end's certificate, because in TLS 1.3 it checks that after the dialler's handshake is done.
    has_heard: bool,
    /// Whether the latest bytes from the peer have completed no record of data.
    pub(super) has_partial_record: bool,
}

impl Session {
    pub(super) fn new(mut tls: Connection, checks: Option<Arc<Checks>>) -> Self {
        // With this limit, one batch from a connection takes one system call, as without
        // encryption.
        tls.set_buffer_limit(Some(rpc::Config::default().transmit_len_max));
        Self {
            tls,
            ahead: ReadAhead::default(),
            checks,
            first: None,
            failure: None,
            refusal: None,
            is_other_kind: false,
            is_closing: false,
            has_heard: false,
            has_partial_record: false,
        }
    }

    /// Reads encrypted bytes from `input`, once, and returns their number. A read of 0 bytes means
    /// that `input` has ended. Call this only after [`read`](Self::read) has returned `WouldBlock`.
    ///
    /// # Errors
    /// The errors of `input`, or `InvalidData` if TLS has failed permanently. After that,
    /// [`write_tls`](Self::write_tls) writes the alert that gives the peer the reason.
    pub fn read_tls(&mut self, input: &mut dyn Read) -> io::Result<usize> {
        self.check()?;
        // Allocate no read-ahead buffer for a peer that has not authenticated yet.
        let ahead = self.has_heard.then_some(&mut self.ahead);
        let mut input = Input { input, first: &mut self.first, ahead, taken: 0 };
        self.tls.read_tls(&mut input)?;
        let taken = input.taken;
        let is_beginning = self.tls.is_handshaking() || !self.has_heard;
        match self.tls.process_new_packets() {
            Ok(state) => self.has_partial_record = state.plaintext_bytes_to_read() == 0,
            Err(error) => self.fail(&error, is_beginning),
        }
        if self.is_closing {
            self.close();
        }
        self.check().map(|()| taken)
    }

    fn check(&self) -> io::Result<()> {
        let Some(why) = &self.failure else { return Ok(()) };
        Err(io::Error::new(ErrorKind::InvalidData, why.as_str()))
    }

    /// Records that TLS has failed permanently. The failure counts as a refusal only if
    /// `is_beginning`: the handshake is not complete, or no data has come from the peer yet.
    fn fail(&mut self, error: &Error, is_beginning: bool) {
        let reason = RefusalReason::of(error, self.first, self.checks.is_some());
        self.refusal = is_beginning.then_some(reason);

        // TLS has one alert for a certificate that has expired and one that is not valid yet.
        self.failure = Some(match &self.checks {
            Some(checks)
                if reason == RefusalReason::OwnExpired
                    && checks.own.contains(checks.now().as_secs()) =>
            {
                "the peer refuses this node's certificate as expired or not valid yet, although \
                 it is valid by this host's clock: the clocks differ"
                    .into()
            }
            _ => reason.explain(error),
        });

        // A node with only the secret sends these alerts to a peer that presents no key derived
        // from it.
        self.is_other_kind = matches!(
            error,
            Error::AlertReceived(
                AlertDescription::AccessDenied | AlertDescription::HandshakeFailure
            )
        );
    }

    /// Decrypts as much received data as fits into `buf`, and returns the number of bytes. Returns
    /// 0 once the peer has closed the session.
    ///
    /// # Errors
    /// `WouldBlock` if [`read_tls`](Self::read_tls) has to take in more. `UnexpectedEof` if the
    /// stream has ended and the peer has not closed the session. `InvalidData` as for `read_tls`.
    pub fn read(&mut self, buf: &mut [u8]) -> io::Result<usize> {
        let mut filled = 0;
        while filled < buf.len() {
            match self.read_record(&mut buf[filled..]) {
                Ok(len @ 1..) => filled += len,
                Err(error) if filled == 0 => return Err(error),
                // Return the bytes read so far. The next call of `read` gets the same end of stream
                // or the same error again.
                _ => break,
            }
        }
        Ok(filled)
    }

    /// Reads decrypted bytes into `buf`. If there are none, first decrypts the bytes read ahead.
    fn read_record(&mut self, buf: &mut [u8]) -> io::Result<usize> {
        self.check()?;

        loop {
            match self.tls.reader().read(buf) {
                Err(error) if error.kind() == ErrorKind::WouldBlock && self.ahead.has_unread() => {
                    // Buffered bytes are consumed first, so the empty input is never read.
                    self.read_tls(&mut io::empty())?;
                }
                // Without `close_notify`, an attacker may have cut the stream short
                // (docs/protocol.md §5.13.4).
                Err(error) if error.kind() == ErrorKind::UnexpectedEof => {
                    let why = "the connection was cut off: its end was not authenticated";
                    return Err(io::Error::new(ErrorKind::UnexpectedEof, why));
                }
                read => {
                    self.has_heard |= read.is_ok();
                    return read;
                }
            }
        }
    }

    /// Buffers plaintext for encryption, and returns the number of bytes taken. The buffer holds
    /// the default of [`rpc::Config::transmit_len_max`]. When it is full, no bytes are taken until
    /// [`write_tls`](Self::write_tls) has drained it. Nothing is sent before the handshake ends.
    ///
    /// # Errors
    /// `InvalidData` if TLS has failed.
    pub fn write(&mut self, bufs: &[IoSlice<'_>]) -> io::Result<usize> {
        self.check()?;
        self.tls.writer().write_vectored(bufs)
    }

    /// Writes all encrypted bytes to `output`. Call it after each of [`write`](Self::write),
    /// [`close`](Self::close), [`read_tls`](Self::read_tls) and [`read`](Self::read), and first of
    /// all on the end that has dialled.
    ///
    /// # Errors
    /// The errors of `output`. After `WouldBlock`, the next call writes the rest.
    pub fn write_tls(&mut self, output: &mut dyn Write) -> io::Result<()> {
        while self.tls.wants_write() {
            if self.tls.write_tls(output)? == 0 {
                return Err(ErrorKind::WriteZero.into());
            }
        }
        Ok(())
    }

    /// Closes the sending direction with `close_notify`, so that the peer knows that nothing was
    /// cut off. Like written data, the close waits for the handshake.
    pub fn close(&mut self) {
        self.is_closing = true;
        if !self.tls.is_handshaking() {
            self.tls.send_close_notify();
        }
    }

    /// Combines a session, owned or borrowed, with `socket` into a stream that reads and writes
    /// plaintext. The socket may be blocking or not. One write stays buffered until the socket
    /// takes it, so call `flush` until it succeeds.
    pub fn over(session: impl BorrowMut<Self>, socket: impl Read + Write) -> impl Read + Write {
        Over { session, socket }
    }

    /// Returns whether the handshake is still in progress.
    pub fn is_handshaking(&self) -> bool {
        self.tls.is_handshaking()
    }

    /// Returns whether the peer may claim to be node `id`. With certificates it may use only the id
    /// that its certificate names, so check the id in its hello. With a secret it may use any.
    pub fn may_be(&self, id: NodeId) -> bool {
        let Some(checks) = &self.checks else { return true };
        let name = self.peer_certificates().first().and_then(|shown| checks.name_of(shown));
        name.is_some_and(|name| name.id() == id)
    }

    /// Returns, once, the reason why one end has refused the other. Failures after the session was
    /// established are not refusals.
    pub fn poll_refusal(&mut self) -> Option<RefusalReason> {
        self.refusal.take()
    }

    pub(super) fn is_dialled(&self) -> bool {
        matches!(self.tls, Connection::Client(_))
    }

    pub(super) fn peer_certificates(&self) -> &[CertificateDer<'static>] {
        self.tls.peer_certificates().unwrap_or_default()
    }

    /// Returns the protection (plaintext or the secret) that the peer appears to need after a
    /// failed handshake, or `None` if the failure suggests neither.
    pub(super) fn wanted(&self) -> Option<Basis> {
        if self.first == Some(MAGIC_FIRST) {
            return Some(Basis::Plain);
        }
        self.is_other_kind.then_some(Basis::Secret)
    }
}

impl fmt::Debug for Session {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Session").field("failure", &self.failure).finish_non_exhaustive()
    }
}

/// The reader for one [`Session::read_tls`]. It records the first byte, counts bytes, and
/// optionally reads ahead.
struct Input<'a> {
    input: &'a mut dyn Read,
    first: &'a mut Option<u8>,
    ahead: Option<&'a mut ReadAhead>,
    /// The number of bytes read from `input`. With `ahead`, this can exceed what rustls asked for.
    taken: usize,
}

impl Read for Input<'_> {
    fn read(&mut self, buf: &mut [u8]) -> io::Result<usize> {
        let mut read = |buf: &mut [u8]| self.input.read(buf).inspect(|len| self.taken += len);
        if let Some(ahead) = &mut self.ahead {
            return ahead.read(buf, read);
        }
        let len = read(buf)?;
        if self.first.is_none() {
            *self.first = buf[..len].first().copied();
        }
        Ok(len)
    }
}

/// A TLS session combined with a socket, as a plaintext stream. Both reads and writes drive the
/// handshake.
pub(super) struct Over<T, S> {
    pub(super) session: T,
    pub(super) socket: S,
}

impl<T: BorrowMut<Session>, S: Read + Write> Over<T, S> {
    pub(super) fn handshake(&mut self) -> io::Result<()> {
        while self.session.borrow_mut().is_handshaking() {
            if self.exchange()? == 0 {
                let error = "the peer closed the connection before it was encrypted";
                return Err(io::Error::new(ErrorKind::UnexpectedEof, error));
            }
        }
        Ok(())
    }

    /// Sends pending TLS output that the peer may be waiting for, such as the answer to a key
    /// update. Then reads from the socket once, and returns the number of bytes read.
    fn exchange(&mut self) -> io::Result<usize> {
        self.send_some()?;
        self.session.borrow_mut().read_tls(&mut self.socket).inspect_err(|_| self.send_alert())
    }

    fn send_some(&mut self) -> io::Result<()> {
        match self.session.borrow_mut().write_tls(&mut self.socket) {
            Err(error) if error.kind() == ErrorKind::WouldBlock => Ok(()),
            sent => sent,
        }
    }

    fn send_alert(&mut self) {
        if self.session.borrow_mut().failure.is_some() {
            let _sent_or_not = self.send_some();
        }
    }
}

impl<T: BorrowMut<Session>, S: Read + Write> Read for Over<T, S> {
    fn read(&mut self, buf: &mut [u8]) -> io::Result<usize> {
        self.handshake()?;
        loop {
            match self.session.borrow_mut().read(buf) {
                Err(error) if error.kind() == ErrorKind::WouldBlock => self.exchange()?,
                read => return read.inspect_err(|_| self.send_alert()),
            };
        }
    }
}

impl<T: BorrowMut<Session>, S: Read + Write> Write for Over<T, S> {
    fn write(&mut self, buf: &[u8]) -> io::Result<usize> {
        self.write_vectored(&[IoSlice::new(buf)])
    }

    fn write_vectored(&mut self, bufs: &[IoSlice<'_>]) -> io::Result<usize> {
        self.handshake()?;
        // Send earlier output first, so that at most one write stays buffered.
        self.session.borrow_mut().write_tls(&mut self.socket)?;
        let len = self.session.borrow_mut().write(bufs)?;
        self.send_some().map(|()| len)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.session.borrow_mut().write_tls(&mut self.socket)?;
        self.socket.flush()
    }
}
