//! One end of a connection, and an independent encoder of frames (`docs/protocol.md` §5.1 to §5.3).

use std::cell::Cell;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use chinwag_core::__driver::ConnectionExt;
use chinwag_core::__driver::rpc::archive_format;
use chinwag_core::__driver::rpc::channel::Records;
use chinwag_core::clock::SharedHlc;
use chinwag_core::id::{Epoch, Fence, NodeId};
use chinwag_core::rpc::{
    Config, Connection, Event, Hello, PeerHello, Receiver, SLICES_MAX, Side, Transmit,
};
use chinwag_core::time::{Instant, Now};

use crate::forge::{CLUSTER, WALL_START, home};
use crate::packet::Run;

/// Frame kinds (§5.2.2).
pub const KINDS: [u8; 12] = [1, 2, 3, 4, 5, 6, 7, 8, 9, 16, 17, 18];
/// The timeout that means none (§5.3.1).
pub const NO_TIMEOUT: u64 = u64::MAX;
/// The flag that marks a fragmented message (§5.2.4).
pub const FLAG_MORE: u8 = 0x10;

thread_local! {
    /// Whether this thread is inside a call to a `Connection`.
    static IS_IN_MACHINE: Cell<bool> = const { Cell::new(false) };
}

/// Wraps `bytes` in an owner that panics if a `Connection` drops it. The driver locks the
/// connection, and a user's `Drop` must not run under that lock.
pub fn owned(bytes: Vec<u8>) -> Bytes {
    struct Owner(Vec<u8>);

    impl AsRef<[u8]> for Owner {
        fn as_ref(&self) -> &[u8] {
            &self.0
        }
    }

    impl Drop for Owner {
        fn drop(&mut self) {
            // A second panic would abort the process before the failing input is saved.
            let is_allowed = !IS_IN_MACHINE.get() || std::thread::panicking();
            assert!(is_allowed, "a machine drops nothing of a user's");
        }
    }

    Bytes::from_owner(Owner(bytes))
}

/// A `Connection` with its receive buffer.
pub struct End {
    /// The state machine of the connection.
    pub machine: Connection,
    /// `None` while the machine reads from it.
    receiver: Option<Receiver>,
    was_open: bool,
}

impl End {
    /// Creates the end of node `id`: 1 is the dialler, and 2 the acceptor.
    pub fn new(id: u64, config: Config) -> Self {
        let side = if id == 1 { Side::Dialer } else { Side::Acceptor };
        let clock = Arc::new(SharedHlc::new(Duration::from_millis(500)));
        let hello = Hello {
            cluster: CLUSTER.into(),
            id: NodeId::new(id),
            epoch: Epoch::new(7),
            addr: home(id),
            is_guest: false,
        };
        let (mut machine, receiver) =
            Connection::new(side, Arc::new(config), hello, clock, start());
        machine.carry_channels(NONCE);
        Self { machine, receiver: Some(receiver), was_open: false }
    }

    /// Sends the token that the peer's one-way messages wait for. Call it on `Event::Connected`.
    pub fn name_record(&mut self) {
        let Some(origin) = self.machine.origin() else { return };
        let token = Records::<()>::new(&Config::default(), 0).connect(origin);
        self.machine.name_record(token);
    }

    /// Runs `act` on the connection, and then drops its discarded buffers. Panics if `act` itself
    /// drops a buffer from [`owned`].
    pub fn act<T>(&mut self, act: impl FnOnce(&mut Connection) -> T) -> T {
        IS_IN_MACHINE.set(true);
        let result = act(&mut self.machine);
        IS_IN_MACHINE.set(false);
        drop(self.machine.take_trash());
        result
    }

    /// Feeds `bytes` to the connection, at most `chunk` at a time.
    pub fn receive(&mut self, now: Now, mut bytes: &[u8], chunk: usize) {
        while !bytes.is_empty() {
            let buffer = self.receiver.as_mut().expect("it is put back").buffer();
            let len = buffer.len().min(bytes.len()).min(chunk.max(1));
            assert!(len > 0, "a receive buffer is never empty");
            buffer[..len].copy_from_slice(&bytes[..len]);
            bytes = &bytes[len..];
            let mut receiver = std::mem::take(&mut self.receiver).expect("it is put back");
            self.act(|machine| machine.handle_received(now, &mut receiver, len));
            self.receiver = Some(receiver);
            self.was_open |= self.machine.peer().is_some();
        }
    }

    /// Appends the bytes of one write to `out`, and returns their number.
    pub fn transmit(&mut self, now: Now, out: &mut Vec<u8>) -> usize {
        let (mut transmit, was_closed) = (Transmit::new(), self.machine.is_closed());
        let added = self.act(|machine| machine.poll_transmit(now, &mut transmit));
        assert!(
            added == 0 || !was_closed || !self.was_open,
            "§5: closed, it says nothing: that would stand behind half a frame"
        );
        assert_eq!(added, transmit.len(), "what is added is what is there");
        let before = out.len();
        while !transmit.is_empty() {
            let from = out.len();
            transmit.slices().for_each(|slice| out.extend_from_slice(slice));
            assert!(
                out.len() > from && transmit.slices().count() <= SLICES_MAX,
                "some slices, and not too many"
            );
            transmit.advance(out.len() - from);
        }
        assert_eq!(out.len() - before, added, "all of it is in the slices");
        added
    }

    /// Returns all bytes that the connection has to write.
    pub fn drain(&mut self, now: Now) -> Vec<u8> {
        let mut out = Vec::new();
        while self.transmit(now, &mut out) > 0 {}
        out
    }

    /// Returns the next event, after checking the alignment of its body.
    pub fn event(&mut self) -> Option<Event> {
        let event = self.machine.poll_event()?;
        let body = match &event {
            Event::Request { body, .. }
            | Event::OneWay { body, .. }
            | Event::Chunk { body, .. } => Some(body),
            Event::Gossip(body) | Event::Response { result: Ok(body), .. } => Some(body),
            _ => None,
        };
        let is_aligned = body.is_none_or(|body| body.as_ptr().addr().is_multiple_of(16));
        assert!(is_aligned, "§5.2.1: a body begins at a multiple of 16: {event:?}");
        Some(event)
    }

    /// Handles timeouts, and checks that no deadline stays in the past.
    pub fn handle_time(&mut self, now: Now) {
        self.act(|machine| machine.handle_timeout(now));
        let due = self.machine.poll_timeout();
        assert!(
            due.is_none_or(|due| due > now.mono),
            "§5.8: what was due at {due:?} is done at {:?}",
            now.mono
        );
    }
}

/// Returns the time at which every story begins.
pub const fn start() -> Now {
    Now { mono: Instant::ZERO, wall: WALL_START }
}

/// Returns `now` with both clocks advanced by `by`.
pub fn later(now: Now, by: Duration) -> Now {
    Now { mono: now.mono + by, wall: now.wall + by }
}

/// The nonce in the hello of every node.
const NONCE: u64 = 7;

/// The flags without which a hello is refused (§5.1.4).
const REQUIRED_FLAGS: u32 = 2 | 4 | 8;

/// The fields of a hello that an input can vary (§5.1.2).
#[derive(Clone, Copy, Debug)]
pub struct Greeting {
    /// Lowest and highest version.
    pub versions: [u8; 2],
    /// The archive format.
    pub format: u8,
    /// The sender's limits: methods, calls, message length and headers length, the window of
    /// responses and the budget of requests. Then come its flags, and its reserve for streams.
    pub limits: [u32; 8],
}

impl Default for Greeting {
    fn default() -> Self {
        let limits = [100, 64, 1 << 20, 8_192, 1 << 18, 1 << 20, REQUIRED_FLAGS, 1 << 20];
        Self { versions: [1, 1], format: archive_format(), limits }
    }
}

/// Encodes a hello of node 2.
pub fn hello(greeting: &Greeting) -> Vec<u8> {
    hello_of(Run { id: 2, epoch: 7 }, greeting)
}

/// Encodes a hello of `sender`, with the address of node 2.
pub fn hello_of(sender: Run, greeting: &Greeting) -> Vec<u8> {
    let [methods, calls, message_len, headers_len, window, budget, flags, reserve] =
        greeting.limits;
    let mut payload = vec![greeting.versions[0], greeting.versions[1], greeting.format];
    payload.push(u8::try_from(CLUSTER.len()).expect("a short name"));
    payload.extend_from_slice(&methods.to_le_bytes()[..2]);
    payload.extend_from_slice(&home(2).port().to_le_bytes());
    for id in [Fence::of(CLUSTER).get(), sender.id, sender.epoch] {
        payload.extend_from_slice(&id.to_le_bytes());
    }
    payload.extend_from_slice(&[0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 255, 255, 10, 0, 0, 2]);
    for limit in [calls, message_len, headers_len, window, budget, flags, 0, reserve] {
        payload.extend_from_slice(&limit.to_le_bytes());
    }
    payload.extend_from_slice(CLUSTER.as_bytes());
    payload.extend_from_slice(&NONCE.to_le_bytes());
    let mut out = b"\xc7hinwag\n".to_vec();
    out.extend_from_slice(&u32::try_from(payload.len()).expect("a short hello").to_le_bytes());
    out.extend_from_slice(&[0; 4]);
    out.extend_from_slice(&payload);
    pad(&mut out);
    out
}

/// Returns the hello of some peer, as a connection has accepted it.
pub fn any_peer_hello() -> PeerHello {
    let [mut one, mut other] = [1, 2].map(|id| End::new(id, Config::default()));
    one.receive(start(), &other.drain(start()), usize::MAX);
    one.machine.peer().expect("the hello is accepted").clone()
}

/// A frame's header (§5.2.1), without the lengths.
#[derive(Clone, Copy, Debug, Default)]
pub struct Head {
    /// The kind of the frame.
    pub kind: u8,
    /// The flags of the frame.
    pub flags: u8,
    /// The id of the call.
    pub call: u32,
    /// The number of the method.
    pub method: u16,
    /// Status, or number of a window.
    pub code: u16,
}

/// Encodes a 16-byte frame header.
pub fn header(head: Head, extension_len: u16, body_len: u32) -> Vec<u8> {
    let mut out = body_len.to_le_bytes().to_vec();
    out.extend_from_slice(&head.call.to_le_bytes());
    out.extend_from_slice(&[head.kind, head.flags]);
    for field in [head.method, extension_len, head.code] {
        out.extend_from_slice(&field.to_le_bytes());
    }
    out
}

/// Encodes a whole frame, with its padding.
pub fn frame(head: Head, extension: &[u8], body: &[u8]) -> Vec<u8> {
    let extension = &extension[..extension.len().min(usize::from(u16::MAX))];
    let extension_len = u16::try_from(extension.len()).unwrap_or(u16::MAX);
    let mut out = header(head, extension_len, u32::try_from(body.len()).unwrap_or(u32::MAX));
    for part in [extension, body] {
        out.extend_from_slice(part);
        pad(&mut out);
    }
    out
}

/// Pads `out` with zeros to a multiple of 16 bytes.
pub fn pad(out: &mut Vec<u8>) {
    out.resize(out.len().next_multiple_of(16), 0);
}

/// Encodes a frame extension with a timestamp and a timeout (§5.3.1).
pub fn extension(stamp: u64, timeout: u64) -> Vec<u8> {
    [stamp.to_le_bytes(), timeout.to_le_bytes()].concat()
}

/// Encodes the `Intern` frame that gives a method the number `id` (§5.2.5).
pub fn intern(id: u16, service: &str, method: &str) -> Vec<u8> {
    intern_with(id, service, method, 9)
}

/// Encodes like [`intern`], with the method's `fingerprint`.
pub fn intern_with(id: u16, service: &str, method: &str, fingerprint: u64) -> Vec<u8> {
    let mut body = fingerprint.to_le_bytes().to_vec();
    for name in [service, method] {
        body.push(u8::try_from(name.len()).unwrap_or(u8::MAX));
        body.extend_from_slice(name.as_bytes());
    }
    frame(Head { kind: 5, method: id, ..Head::default() }, &[], &body)
}
