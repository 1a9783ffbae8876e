//! Target `tls_stream`: both ends of an encrypted stream, with an attacker between them. The
//! attacker delays, changes, removes, repeats and forges bytes, including those of the handshake.
//!
//! What must hold (`docs/protocol.md` §5.13):
//!
//! - no panic, and no more memory than one write, one read and one handshake need;
//! - each end reads a prefix of the bytes that the other end has written;
//! - a clean end of stream is reported only after the other end has closed and all its bytes were
//!   read, and any other end is an error;
//! - without an attack, all bytes arrive;
//! - after an attack, no end keeps waiting once the socket has ended.

use std::collections::VecDeque;
use std::io::{self, IoSlice};
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll, Waker};

use chinwag::Secret;
use chinwag::fuzzing::Encryption;
use chinwag::runtime::Stream;
use chinwag::security::SecurityMode;
use chinwag_sim::__internals::base::choices::Bytes;
use chinwag_sim::__internals::base::host::HostId;
use chinwag_sim::__internals::node::Engine;

use crate::input::Input;

/// The most steps that one input runs.
const STEPS_MAX: usize = 300;
/// The size of the socket buffer in each direction, in bytes.
const ROOM: usize = 8 << 10;
/// The most bytes of one write or read.
const PIECE_MAX: usize = 20_000;
/// The most times that the attacker replays a piece in one step.
const REPEATS_MAX: usize = 40;
/// The most bytes that both ends may hold together. It allows each end one write and its TLS
/// records, one partly received record, and the state of a handshake.
const HOLDS_MAX: usize = 512 << 10;
/// The first byte of a TLS handshake.
const HANDSHAKE: u8 = 0x16;
/// The most rounds that the two ends may take to become idle.
const ROUNDS_MAX: usize = 1_000;

/// One direction between the ends.
#[derive(Default)]
struct Way {
    /// Bytes that one end has written, and that the attacker has not forwarded yet.
    said: VecDeque<u8>,
    /// Bytes that the attacker has forwarded, and that the other end has not read yet.
    handed: VecDeque<u8>,
    /// Whether the reader gets the end of the stream after `handed`.
    has_ended: bool,
    /// The first byte that was forwarded.
    first: Option<u8>,
    /// The last piece that was forwarded.
    last: Vec<u8>,
    /// The sum of all bytes written, forwarded and read. A rise shows progress.
    moved: usize,
}

type Ways = Arc<Mutex<[Way; 2]>>;

fn lock(ways: &Ways) -> MutexGuard<'_, [Way; 2]> {
    ways.lock().unwrap_or_else(PoisonError::into_inner)
}

/// The fake socket below one end's encryption. End 0, the dialler, writes way 0 and reads way 1.
struct Socket {
    ways: Ways,
    at: usize,
}

impl Stream for Socket {
    fn poll_read(&mut self, _: &mut Context<'_>, buf: &mut [u8]) -> Poll<io::Result<usize>> {
        let way = &mut lock(&self.ways)[1 - self.at];
        if way.handed.is_empty() && !way.has_ended {
            return Poll::Pending;
        }
        let len = way.handed.len().min(buf.len());
        way.moved += len;
        buf.iter_mut().zip(way.handed.drain(..len)).for_each(|(place, byte)| *place = byte);
        Poll::Ready(Ok(len))
    }

    fn poll_write_vectored(
        &mut self,
        _: &mut Context<'_>,
        bufs: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let way = &mut lock(&self.ways)[self.at];
        let len = bufs.iter().map(|buf| buf.len()).sum::<usize>().min(ROOM - way.said.len());
        if len == 0 {
            return Poll::Pending;
        }
        way.moved += len;
        way.said.extend(bufs.iter().flat_map(|buf| buf.iter().copied()).take(len));
        Poll::Ready(Ok(len))
    }

    fn poll_close(&mut self, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn peer_addr(&self) -> io::Result<SocketAddr> {
        Ok(([10, 0, 0, 9], 7_000).into())
    }
}

/// One encrypted end, with the numbers of plaintext bytes that it has written and read.
struct End {
    stream: Box<dyn Stream>,
    written: usize,
    read: usize,
    is_closing: bool,
    /// How reading has ended: `true` for a clean end of stream, `false` for an error.
    over: Option<bool>,
}

/// The progress that a story made.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Reached {
    /// Bytes that were read at both ends.
    pub read: usize,
    /// Whether the attacker has interfered, or the ends have different secrets.
    pub is_changed: bool,
    /// The peak memory of both ends together, in bytes.
    pub held: usize,
}

struct Story {
    ways: Ways,
    ends: [End; 2],
    /// Whether the ends have different secrets.
    are_strangers: bool,
    /// Whether end 1 also accepts unencrypted peers.
    is_transitional: bool,
    is_changed: bool,
    allocated: fn() -> usize,
    before: usize,
    held: usize,
}

/// Runs the actions of both ends and the attacker that `data` encodes. `allocated` returns the heap
/// usage of the process in bytes.
///
/// # Panics
/// If an invariant does not hold.
pub fn run(data: &[u8], allocated: fn() -> usize) -> Reached {
    let mut input = Input::new(data);
    let kind = input.below(8);
    let engine = Engine::new(1, 7, Box::new(Bytes::default()));
    let encryption = |secret: u8, mode| {
        let secret = Secret::from_bytes([secret; 32]);
        Encryption::new(engine.runtime(HostId::new(0)), secret, mode)
            .expect("the algorithms are there")
    };
    let are_strangers = kind == 0;
    let mode = if kind == 1 { SecurityMode::Transitional } else { SecurityMode::Required };
    let dialler = encryption(1, SecurityMode::Required);
    let acceptor = encryption(if are_strangers { 2 } else { 1 }, mode);
    let before = allocated();
    let ways = Ways::default();
    let socket = |at| Box::new(Socket { ways: ways.clone(), at });
    let end = |stream| End { stream, written: 0, read: 0, is_closing: false, over: None };
    let dialled = dialler.dial(socket(0)).expect("set up");
    let ends = [end(dialled), end(acceptor.accept(socket(1)))];
    let mut story = Story {
        ways,
        ends,
        are_strangers,
        is_transitional: kind == 1,
        is_changed: false,
        allocated,
        before,
        held: 0,
    };
    // A handshake takes three rounds, so the steps begin before, during or after it.
    for _ in 0..input.below(6) {
        story.round();
    }
    for _ in 0..STEPS_MAX {
        if input.is_empty() {
            break;
        }
        story.step(&mut input);
        story.check();
    }
    story.end()
}

/// Returns the byte that end `of` writes at offset `at`.
fn byte(of: usize, at: usize) -> u8 {
    u8::try_from((at * 7 + of * 100) % 251).unwrap_or_default()
}

impl Story {
    fn step(&mut self, input: &mut Input<'_>) {
        let at = input.below(2);
        match input.below(32) {
            0..=7 => self.write(at, usize::from(input.u16()) % PIECE_MAX),
            8..=15 => self.read(at, usize::from(input.u16()) % PIECE_MAX),
            16..=21 => self.hand_on(at, usize::MAX),
            22 | 23 => self.hand_on(at, usize::from(input.u8())),
            24 => {
                let (place, flipped) = (usize::from(input.u16()), input.u8().max(1));
                let said = &mut lock(&self.ways)[at].said;
                let len = said.len();
                let Some(byte) = said.get_mut(place % len.max(1)) else { return };
                *byte ^= flipped;
                self.is_changed = true;
            }
            25 => {
                let (place, len) = (usize::from(input.u16()), usize::from(input.u8()));
                let said = &mut lock(&self.ways)[at].said;
                let place = place % (said.len() + 1);
                let end = (place + len).min(said.len());
                self.is_changed |= said.drain(place..end).count() > 0;
            }
            26 => self.invent(at, input.slice()),
            27 => {
                let last = lock(&self.ways)[at].last.clone();
                for _ in 0..=usize::from(input.u8()) % REPEATS_MAX {
                    self.invent(at, &last);
                    self.read(1 - at, PIECE_MAX);
                    self.check();
                }
            }
            28 => {
                lock(&self.ways)[at].has_ended = true;
                self.is_changed = true;
            }
            29 => self.close(at),
            _ => _ = self.round(),
        }
    }

    fn write(&mut self, at: usize, len: usize) {
        let end = &mut self.ends[at];
        if end.is_closing || len == 0 {
            return;
        }
        let bytes: Vec<u8> =
            (end.written..end.written + len).map(|place| byte(at, place)).collect();
        let cx = &mut Context::from_waker(Waker::noop());
        let (one, two) = bytes.split_at(len / 3);
        let bufs = [IoSlice::new(one), IoSlice::new(two)];
        if let Poll::Ready(Ok(taken)) = end.stream.poll_write_vectored(cx, &bufs) {
            assert!((1..=len).contains(&taken), "{taken} of {len} bytes are taken");
            end.written += taken;
        }
    }

    fn read(&mut self, at: usize, len: usize) {
        let (written, is_closing) = (self.ends[1 - at].written, self.ends[1 - at].is_closing);
        // §2.10.3: a transitional acceptor passes on unchanged a stream that does not begin as TLS.
        let first = lock(&self.ways)[0].first;
        let is_open = self.is_transitional && at == 1 && first != Some(HANDSHAKE);
        let end = &mut self.ends[at];
        // A node reads nothing after it has closed. Damaged bytes would then make rustls send an
        // alert after its `close_notify`, which fails one of its debug assertions.
        if end.over.is_some() || (end.is_closing && self.is_changed) {
            return;
        }
        let mut buf = vec![0; len.max(1)];
        let cx = &mut Context::from_waker(Waker::noop());
        match end.stream.poll_read(cx, &mut buf) {
            Poll::Pending => {}
            Poll::Ready(Err(error)) => {
                assert!(self.is_changed || self.are_strangers, "end {at}: {error}");
                end.over = Some(false);
            }
            Poll::Ready(Ok(0)) => {
                assert!(is_open || (is_closing && end.read == written), "§5.13.4: end {at}");
                end.over = Some(true);
            }
            Poll::Ready(Ok(_)) if is_open => {}
            Poll::Ready(Ok(len)) => {
                assert!(!self.are_strangers, "the secrets are different ones");
                let is_true =
                    (end.read..).zip(&buf[..len]).all(|(place, &it)| it == byte(1 - at, place));
                end.read += len;
                assert!(is_true && end.read <= written, "end {at} reads what was not written");
            }
        }
    }

    /// Closes the sending half of end `at`, unless no plaintext has passed there yet: the handshake
    /// may be unfinished.
    fn close(&mut self, at: usize) {
        let end = &mut self.ends[at];
        if end.written + end.read > 0 {
            end.is_closing = true;
            let cx = &mut Context::from_waker(Waker::noop());
            let _closed_or_later = end.stream.poll_close(cx);
        }
    }

    /// Forwards up to `len` bytes to the reader of way `at`.
    fn hand_on(&mut self, at: usize, len: usize) {
        let way = &mut lock(&self.ways)[at];
        let len = len.min(way.said.len());
        let piece: Vec<u8> = way.said.drain(..len).collect();
        way.hand(&piece);
        if !piece.is_empty() {
            way.last = piece;
        }
    }

    /// Injects forged or replayed `bytes` for the reader of way `at`.
    fn invent(&mut self, at: usize, bytes: &[u8]) {
        lock(&self.ways)[at].hand(bytes);
        self.is_changed |= !bytes.is_empty();
    }

    /// Lets both ends read and flush, and forwards all bytes. Returns whether there was progress.
    fn round(&mut self) -> bool {
        let before = self.moved();
        for at in [0, 1] {
            let cx = &mut Context::from_waker(Waker::noop());
            self.read(at, PIECE_MAX);
            let _sent_or_later = self.ends[at].stream.poll_flush(cx);
            if self.ends[at].is_closing {
                self.close(at);
            }
            self.hand_on(at, usize::MAX);
        }
        self.moved() != before
    }

    /// Returns a value that changes with any progress. It includes reads, because an end may read
    /// bytes that it decrypted earlier while its socket is idle.
    fn moved(&self) -> (usize, [(usize, Option<bool>); 2]) {
        let moved = lock(&self.ways).iter().map(|way| way.moved).sum();
        (moved, self.ends.each_ref().map(|end| (end.read, end.over)))
    }

    fn check(&mut self) {
        let below: usize = lock(&self.ways).iter().map(Way::allocated).sum();
        let held = (self.allocated)().saturating_sub(self.before + below);
        self.held = self.held.max(held);
        assert!(held <= HOLDS_MAX, "both ends hold {held} bytes");
    }

    /// Delivers all bytes, and checks how the stream ends. Without an attack both ends close;
    /// otherwise the socket ends.
    fn end(mut self) -> Reached {
        self.settle();
        let read = self.ends.iter().map(|end| end.read).sum();
        let is_changed = self.is_changed || self.are_strangers;
        if is_changed {
            self.is_changed = true;
            lock(&self.ways).iter_mut().for_each(|way| way.has_ended = true);
            self.settle();
            let is_over = |end: &End| end.over.is_some() || end.is_closing;
            assert!(self.ends.iter().all(is_over), "nobody waits for ever");
        } else {
            let [one, two] = &self.ends;
            assert_eq!([one.read, two.read], [two.written, one.written], "everything arrives");
            (0..2).for_each(|at| self.close(at));
            self.settle();
            for at in [0, 1] {
                let is_reported = self.ends[at].over == Some(true);
                assert_eq!(is_reported, self.ends[1 - at].is_closing, "end {at} hears of the end");
            }
        }
        self.check();
        Reached { read, is_changed, held: self.held }
    }

    fn settle(&mut self) {
        let rounds = (0..ROUNDS_MAX).take_while(|_| self.round()).count();
        assert!(rounds < ROUNDS_MAX, "the ends come to rest");
    }
}

impl Way {
    fn hand(&mut self, bytes: &[u8]) {
        self.handed.extend(bytes);
        self.moved += bytes.len();
        self.first = self.first.or(bytes.first().copied());
    }

    fn allocated(&self) -> usize {
        self.said.capacity() + self.handed.capacity() + self.last.capacity()
    }
}
