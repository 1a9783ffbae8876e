//! `cargo bench -p chinwag-benches --bench secure [-- --quick] [--json FILE]`: the cost of
//! encryption for datagrams, and for starting and keeping connections. The bench `rpc` has
//! encrypted calls.

use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::hint::black_box;
use std::io::{self, IoSlice};
use std::net::SocketAddr;
use std::path::Path;
use std::process::Command;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll, Waker};

use chinwag::fuzzing::{self, Encryption};
use chinwag::runtime::Stream;
use chinwag::security::SecurityMode;
use chinwag::{NodeId, Secret};
use chinwag_core::clock::Timestamp;
use chinwag_core::id::{Epoch, Fence};
use chinwag_core::seal::OVERHEAD;
use chinwag_core::time::{Instant, Now, WallTime};
use ring::aead::{AES_256_GCM, Aad, LessSafeKey, Nonce, UnboundKey};

use crate::harness::{Entrant, Harness, prepared};
use crate::table::{Better, Role, Table};

/// Bytes of a datagram before it is sealed.
pub const DATAGRAM: usize = 512;
/// The nodes between which datagrams go.
const FROM: NodeId = NodeId::new(1);
const TO: NodeId = NodeId::new(2);

/// The names of the table rows.
mod names {
    pub(super) const RING: &str = "baseline: ring";
    pub(super) const BLOCKS: &str = "ring, whole blocks alone";
    pub(super) const CHINWAG: &str = "chinwag";
}

/// Another project's encryption of a datagram of [`DATAGRAM`] bytes.
pub struct Peer {
    /// Returns the row that seals datagrams.
    pub sealing: fn() -> Entrant<'static>,
    /// Returns the row that opens datagrams.
    pub opening: fn() -> Entrant<'static>,
}

/// Runs the bench as the command line says. The program `child` must call
/// [`rpc::child::main`](crate::rpc::child::main).
pub fn main(peers: &[Peer], child: &Path) {
    let (common, mut harness) = Harness::from_args();
    common.report(vec![
        datagrams(&mut harness, peers),
        refusals(&mut harness),
        handshakes(&mut harness),
        memory(child),
    ]);
}

fn secret() -> Secret {
    Secret::from_bytes([7; 32])
}

/// Bytes that a sealed datagram has in clear before the sealed part.
const HEAD: usize = 9;

/// The baseline: only the calls to `ring` that seal and open a datagram.
struct Bare {
    key: LessSafeKey,
    count: Cell<u64>,
    /// Where the sealed part begins, and how many bytes are authenticated beside it.
    head: usize,
}

impl Bare {
    fn new(head: usize) -> Self {
        let key = UnboundKey::new(&AES_256_GCM, &[7; 32]).expect("a key has 32 bytes");
        Self { key: LessSafeKey::new(key), count: Cell::new(0), head }
    }

    fn nonce(number: u64) -> Nonce {
        let mut bytes = [0; 12];
        bytes[..8].copy_from_slice(&number.to_le_bytes());
        Nonce::assume_unique_for_key(bytes)
    }

    /// Seals `datagram`, and returns the counter used for its nonce.
    fn seal(&self, datagram: &mut Vec<u8>) -> u64 {
        self.count.set(self.count.get() + 1);
        let (nonce, beside) = (Self::nonce(self.count.get()), Aad::from(&[1; HEAD][..self.head]));
        let body = &mut datagram[self.head..];
        let tag = self.key.seal_in_place_separate_tag(nonce, beside, body);
        datagram.extend_from_slice(tag.expect("it is short enough").as_ref());
        self.count.get()
    }

    fn open(&self, number: u64, datagram: &mut [u8]) {
        let (nonce, beside) = (Self::nonce(number), Aad::from(&[1; HEAD][..self.head]));
        let opened = self.key.open_in_place(nonce, beside, &mut datagram[self.head..]);
        black_box(opened.expect("it is good"));
    }

    fn sealing<'a>(&'a self, name: &str, plain: &'a [u8]) -> Entrant<'a> {
        let mut datagram = Vec::with_capacity(DATAGRAM + OVERHEAD);
        Entrant::new(Role::Floor, name, move || {
            datagram.clear();
            datagram.extend_from_slice(black_box(plain));
            black_box(self.seal(&mut datagram));
        })
    }

    fn opening<'a>(&'a self, name: &str, plain: &'a [u8]) -> Entrant<'a> {
        Entrant::timed(Role::Floor, name, move |count| {
            let prepare = || {
                let mut datagram = plain.to_vec();
                (self.seal(&mut datagram), RefCell::new(datagram))
            };
            prepared(count, prepare, |(number, datagram)| {
                self.open(*number, &mut datagram.borrow_mut());
            })
        })
    }
}

/// A datagram in clear: a header (`docs/protocol.md` §2.3), and zeros.
fn plain(wall: WallTime) -> Vec<u8> {
    let mut bytes = vec![1];
    bytes.extend(Fence::of("demo").get().to_le_bytes());
    bytes.extend(FROM.get().to_le_bytes());
    bytes.extend([0; 6]);
    bytes.extend(Timestamp::at(wall).get().to_le_bytes());
    bytes.resize(DATAGRAM, 0);
    bytes
}

/// A datagram sealed and opened, beside the bare algorithm.
fn datagrams(harness: &mut Harness, peers: &[Peer]) -> Table {
    let about = format!(
        "Nanoseconds to seal a datagram of {DATAGRAM} bytes, and to open it: what the crate `ring` \
         takes for AES-256-GCM over the same bytes, and chinwag, which also counts, looks for the \
         session and refuses replays. Sealing adds {OVERHEAD} bytes. Whole blocks alone, with \
         nothing in clear beside them, are what is fastest for `ring`. kinship uses \
         XChaCha20-Poly1305, and refuses no replays here."
    );
    let mut table = Table::new("secure-datagram", "A datagram", "ns", Better::Lower);
    table = table.about(&about).base(names::RING);
    let wall = WallTime::from_nanos(1_800_000_000_000_000_000);
    let now = Now { mono: Instant::ZERO, wall };
    let started = Timestamp::at(WallTime::from_nanos(wall.as_nanos() - 1_000_000_000));
    let plain = plain(wall);
    let sealing = || {
        let mut seal = fuzzing::seal(FROM, &secret(), started);
        seal.handle_random(now, Epoch::new(0), &[0; 32]);
        seal
    };
    let (bare, blocks) = (Bare::new(HEAD), Bare::new(0));
    let (mut seal, mut out) = (sealing(), Vec::with_capacity(DATAGRAM + OVERHEAD));
    let mut entrants = vec![
        bare.sealing(names::RING, &plain),
        blocks.sealing(names::BLOCKS, &plain),
        Entrant::new(Role::Main, names::CHINWAG, || {
            out.clear();
            out.extend_from_slice(black_box(&plain));
            assert!(seal.seal(TO, &mut out), "it has a session");
        }),
    ];
    entrants.extend(peers.iter().map(|peer| (peer.sealing)()));
    harness.measure(&mut table, "sealed", entrants, 1.0);
    let (mut seal, mut open) = (sealing(), fuzzing::seal(TO, &secret(), started));
    let mut entrants = vec![
        bare.opening(names::RING, &plain),
        blocks.opening(names::BLOCKS, &plain),
        Entrant::timed(Role::Main, names::CHINWAG, |count| {
            let prepare = || {
                let mut datagram = plain.clone();
                assert!(seal.seal(TO, &mut datagram), "it has a session");
                RefCell::new(datagram)
            };
            prepared(count, prepare, |datagram| {
                let opened = open.open(now, &mut datagram.borrow_mut());
                assert!(opened.expect("it is good").is_proven(), "it is new");
            })
        }),
    ];
    entrants.extend(peers.iter().map(|peer| (peer.opening)()));
    harness.measure(&mut table, "opened", entrants, 1.0);
    table
}

/// Measures what a flood from somebody without the secret costs its receiver.
fn refusals(harness: &mut Harness) -> Table {
    let mut table =
        Table::new("secure-refusal", "A datagram that is refused", "ns a byte", Better::Lower);
    table = table.about(
        "What a receiver spends on each byte of a flood, without its socket. The worst case is a \
         short forgery with a known key id and a new salt: a key has to be derived for it.",
    );
    let now = Now { mono: Instant::ZERO, wall: WallTime::from_nanos(1_800_000_000_000_000_000) };
    for len in [64, DATAGRAM] {
        let mut sender = fuzzing::seal(FROM, &secret(), Timestamp::default());
        sender.handle_random(now, Epoch::new(0), &[0; 32]);
        let mut sealed = plain(now.wall)[..len - OVERHEAD].to_vec();
        assert!(sender.seal(TO, &mut sealed), "it has a session");
        let flood = |name, at: usize, flipped: u8| {
            let mut receiver = fuzzing::seal(TO, &secret(), Timestamp::default());
            let (mut sent, mut received) = (sealed.clone(), sealed.clone());
            receiver.open(now, &mut received).expect("it is good");
            sent[at] ^= flipped;
            Entrant::new(Role::Chinwag, name, move || {
                received.copy_from_slice(black_box(&sent));
                assert!(receiver.open(now, &mut received).is_err(), "it is refused");
            })
        };
        let entrants = vec![
            flood("not sealed", 0, 0x80),
            flood("another key", 1, 1),
            flood("replayed", 0, 0),
            flood("forged, with a new salt", len - 1, 1),
        ];
        harness.measure(&mut table, &format!("{len} B"), entrants, len as f64);
    }
    table
}

/// Measures the handshakes per second on one core.
fn handshakes(harness: &mut Harness) -> Table {
    let encryption = encryption();
    let mut table = Table::new("secure-handshakes", "Handshakes", "a second", Better::Higher);
    table = table.about(
        "How many encrypted connections one core begins, the work of both ends together, without \
         sockets: TLS 1.3 with keys that follow from the secret.",
    );
    let entrant = Entrant::new(Role::Main, names::CHINWAG, || {
        black_box(connect(&encryption));
    });
    harness.measure(&mut table, "both ends", vec![entrant], 1.0);
    for nanos in table.contenders.iter_mut().flat_map(|row| row.rounds.iter_mut().flatten()) {
        *nanos = 1e9 / *nanos;
    }
    table
}

/// Measures the memory that encryption adds to a connection, by running the program `child`.
///
/// # Panics
/// The child fails.
fn memory(child: &Path) -> Table {
    let mut table = Table::new(
        "secure-memory",
        "Memory of an encrypted connection",
        "kB at each end",
        Better::Lower,
    );
    table = table.about(
        "What encryption keeps for a connection on which nothing is under way, beside what the \
         connection has without it. Counted in a process of its own.",
    );
    let output = Command::new(child).args(["encryption", "100"]).output();
    let output = output.expect("cargo has built it");
    let bytes: Result<f64, _> = String::from_utf8_lossy(&output.stdout).trim().parse();
    let bytes = bytes.unwrap_or_else(|_| panic!("{}", String::from_utf8_lossy(&output.stderr)));
    table.add(Role::Main, names::CHINWAG, "idle", vec![bytes / 1e3]);
    table
}

/// Returns the stream encryption of a node with a secret.
pub(crate) fn encryption() -> Encryption {
    let runtime = Arc::new(chinwag_smol::Smol::new());
    Encryption::new(runtime, secret(), SecurityMode::Required).expect("the algorithms are there")
}

/// Returns both ends of an encrypted connection. They have exchanged one byte in each direction, so
/// both have completed the handshake.
///
/// # Panics
/// The handshake fails.
pub(crate) fn connect(encryption: &Encryption) -> [Box<dyn Stream>; 2] {
    let ways = Arc::<Mutex<Ways>>::default();
    let [near, far] = [0, 1].map(|at| Box::new(End { ways: ways.clone(), at }));
    let mut ends = [encryption.dial(near).expect("set up"), encryption.accept(far)];
    let cx = &mut Context::from_waker(Waker::noop());
    let (mut has_said, mut has_heard) = ([false; 2], [false; 2]);
    while has_heard != [true; 2] {
        for (at, end) in ends.iter_mut().enumerate() {
            if !has_said[at]
                && let Poll::Ready(said) = end.poll_write_vectored(cx, &[IoSlice::new(b"!")])
            {
                has_said[at] = said.expect("both have the secret") == 1;
            }
            if let Poll::Ready(heard) = end.poll_read(cx, &mut [0; 8]) {
                has_heard[at] = heard.expect("both have the secret") == 1;
            }
        }
    }
    ends
}

/// The unread bytes in each direction.
type Ways = [VecDeque<u8>; 2];

/// One end of a connection in memory.
struct End {
    ways: Arc<Mutex<Ways>>,
    at: usize,
}

impl End {
    fn ways(&self) -> MutexGuard<'_, Ways> {
        self.ways.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Stream for End {
    fn poll_read(&mut self, _: &mut Context<'_>, buf: &mut [u8]) -> Poll<io::Result<usize>> {
        let way = &mut self.ways()[1 - self.at];
        if way.is_empty() {
            return Poll::Pending;
        }
        let len = way.len().min(buf.len());
        buf.iter_mut().zip(way.drain(..len)).for_each(|(place, byte)| *place = byte);
        if way.is_empty() {
            // Free the buffer, because a real socket's buffers are not on the heap.
            *way = VecDeque::new();
        }
        Poll::Ready(Ok(len))
    }

    fn poll_write_vectored(
        &mut self,
        _: &mut Context<'_>,
        bufs: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let way = &mut self.ways()[self.at];
        bufs.iter().for_each(|buf| way.extend(buf.iter()));
        Poll::Ready(Ok(bufs.iter().map(|buf| buf.len()).sum()))
    }

    fn poll_close(&mut self, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn peer_addr(&self) -> io::Result<SocketAddr> {
        Ok(([127, 0, 0, 1], 1).into())
    }
}
