//! [`Floor`]: calls as one would write them by hand on tokio, multiplexed and coalesced, and
//! nothing more. chinwag's figures are ratios to it.
//!
//! ```text
//!   caller -> channel -> writer task -> [u32 length][u32 id][body].. -> reader task
//!                                                                           | channel
//!   caller <- oneshot <- reader task <- [u32 length][u32 id][body].. <- writer task
//! ```
//!
//! A writer takes whatever has been queued and writes it at once with vectored writes. Before that
//! it lets the run queue turn once when more calls are in flight than are queued: their callers are
//! about to queue the next ones, and a writer that does not wait for them writes batches of one. No
//! deadlines, no limits, no types, no cancellation.
//!
//! The floor gives every body a slice of its own, as one does at first; [`FloorCopy`] copies small
//! ones behind their headers, which is cheaper. It is there to see, and no aim is set against it.
//! The other floors copy too, and carry the typed messages of chinwag's rows.

mod wire;
mod work;

use std::collections::VecDeque;
use std::io::{self, IoSlice};
use std::marker::PhantomData;
use std::net::Ipv4Addr;
use std::ops::Range;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use bytes::{Buf, Bytes, BytesMut};
use chinwag::Runtime;
use tokio::io::{AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{mpsc, oneshot};
use tokio::task::yield_now;

use self::wire::{Plain, Tls, Wire};
pub(super) use self::work::Echoed;
use self::work::{RkyvBytes, RkyvVec, Work};
use super::contender::{Caller, Setup};

const HEADER_LEN: usize = 8;
/// Bytes of a new receive buffer, unless one message is longer.
const READ_LEN: usize = 64 * 1_024;
/// Room in it below which there is a new one.
const READ_LEN_MIN: usize = 4 * 1_024;
/// Room behind a long message: a read that does not fill what it is given tells tokio that there is
/// no more.
const READ_LEN_OVER: usize = 64;
/// Messages, and then slices, that one write takes.
const BATCH: usize = 64;

/// Bytes of a body up to which it is copied, by the floors that copy.
const COPY_LEN_MAX: usize = 4 * 1_024;

pub(super) type Floor = FloorWith<0, Bytes, Plain>;
pub(super) type FloorCopy = FloorWith<COPY_LEN_MAX, Bytes, Plain>;
pub(super) type FloorRkyv = FloorWith<COPY_LEN_MAX, RkyvBytes, Plain>;
pub(super) type FloorVec = FloorWith<COPY_LEN_MAX, RkyvVec, Plain>;
pub(super) type FloorTls = FloorWith<COPY_LEN_MAX, RkyvBytes, Tls>;

/// Bodies up to `COPY` bytes are copied behind their headers.
pub(super) struct FloorWith<const COPY: usize, M, W> {
    runtime: Arc<dyn Runtime>,
    connections: Vec<mpsc::UnboundedSender<Request>>,
    kind: PhantomData<(M, W)>,
}

struct Request {
    body: Bytes,
    answer: oneshot::Sender<Bytes>,
}

impl<const COPY: usize, M: Work, W: Wire> Setup for FloorWith<COPY, M, W> {
    type Caller = FloorCaller<M>;

    async fn start(runtime: Arc<dyn Runtime>, connections: usize) -> Self {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await.expect("a free port");
        let (addr, wire) = (listener.local_addr().expect("bound"), W::new(&*runtime));
        let mut floor = Self { runtime, connections: Vec::new(), kind: PhantomData };
        for _ in 0..connections {
            let dialled = TcpStream::connect(addr).await.expect("it listens");
            let (accepted, _) = listener.accept().await.expect("it was dialled");
            dialled.set_nodelay(true).and(accepted.set_nodelay(true)).expect("sockets");
            let [dialled, accepted] = wire.open(dialled, accepted).await;
            serve::<COPY, M, W>(accepted);
            floor.connections.push(connect::<COPY, W>(dialled));
        }
        floor
    }

    fn caller(&self, connection: usize, size: usize) -> FloorCaller<M> {
        let queue = self.connections[connection].clone();
        FloorCaller { queue, message: M::new(&self.runtime, size) }
    }
}

#[derive(Clone)]
pub(super) struct FloorCaller<M> {
    queue: mpsc::UnboundedSender<Request>,
    message: M,
}

impl<M: Work> Caller for FloorCaller<M> {
    async fn call(&mut self) {
        let (answer, answered) = oneshot::channel();
        let request = Request { body: self.message.request(), answer };
        assert!(self.queue.send(request).is_ok(), "the connection is open");
        self.message.check(&answered.await.expect("the connection is open"));
    }
}

/// Calls that are in flight, by id.
#[derive(Default)]
struct Calls {
    slots: Vec<Option<oneshot::Sender<Bytes>>>,
    free: Vec<u32>,
}

impl Calls {
    fn begin(&mut self, answer: oneshot::Sender<Bytes>) -> u32 {
        let id = self.free.pop().unwrap_or_else(|| {
            self.slots.push(None);
            u32::try_from(self.slots.len() - 1).expect("few calls")
        });
        self.slots[id as usize] = Some(answer);
        id
    }

    fn end(&mut self, id: u32, body: Bytes) {
        let answer = self.slots[id as usize].take().expect("answered once");
        self.free.push(id);
        // A caller that is gone does not want it.
        let _ = answer.send(body);
    }

    fn in_flight(&self) -> usize {
        self.slots.len() - self.free.len()
    }
}

fn lock(calls: &Mutex<Calls>) -> MutexGuard<'_, Calls> {
    calls.lock().unwrap_or_else(PoisonError::into_inner)
}

fn connect<const COPY: usize, W: Wire>(
    (reader, mut writer): (W::Read, W::Write),
) -> mpsc::UnboundedSender<Request> {
    let (queue, mut queued) = mpsc::unbounded_channel::<Request>();
    let calls = Arc::new(Mutex::new(Calls::default()));
    let of_reader = calls.clone();
    tokio::spawn(async move {
        let mut reader = Reader::<W>::new(reader);
        while reader.fill().await.is_ok_and(|len| len > 0) {
            let mut calls = lock(&of_reader);
            while let Some((id, body)) = reader.next() {
                calls.end(id, body);
            }
        }
    });
    tokio::spawn(async move {
        let mut batch = Vec::with_capacity(BATCH);
        let mut out = Out::<COPY>::default();
        while queued.recv_many(&mut batch, BATCH).await > 0 {
            if lock(&calls).in_flight() > 0 {
                yield_now().await;
                while batch.len() < BATCH {
                    let Ok(request) = queued.try_recv() else { break };
                    batch.push(request);
                }
            }
            {
                let mut calls = lock(&calls);
                for Request { body, answer } in batch.drain(..) {
                    out.push(calls.begin(answer), body);
                }
            }
            if out.write(&mut writer).await.is_err() {
                break;
            }
        }
    });
    queue
}

fn serve<const COPY: usize, M: Work, W: Wire>((reader, mut writer): (W::Read, W::Write)) {
    let (queue, mut queued) = mpsc::unbounded_channel::<(u32, Bytes)>();
    tokio::spawn(async move {
        let mut reader = Reader::<W>::new(reader);
        while reader.fill().await.is_ok_and(|len| len > 0) {
            while let Some((id, request)) = reader.next() {
                if queue.send((id, M::handle(request))).is_err() {
                    return;
                }
            }
        }
    });
    tokio::spawn(async move {
        let mut batch = Vec::with_capacity(BATCH);
        let mut out = Out::<COPY>::default();
        // Everything in flight here is queued, so there is nobody to wait for.
        while queued.recv_many(&mut batch, BATCH).await > 0 {
            for (id, body) in batch.drain(..) {
                out.push(id, body);
            }
            if out.write(&mut writer).await.is_err() {
                break;
            }
        }
    });
}

struct Reader<W: Wire> {
    stream: W::Read,
    buf: BytesMut,
    /// Bytes that the message at the front still needs, if its header is there.
    missing: usize,
}

impl<W: Wire> Reader<W> {
    fn new(stream: W::Read) -> Self {
        Self { stream, buf: BytesMut::new(), missing: 0 }
    }

    async fn fill(&mut self) -> io::Result<usize> {
        let spare = self.buf.capacity() - self.buf.len();
        if spare < self.missing.max(READ_LEN_MIN) {
            // By the time there is more to read, earlier bodies may be gone, and their memory can
            // be used again.
            W::readable(&self.stream).await?;
            self.buf.reserve(self.missing.max(READ_LEN) + READ_LEN_OVER);
        }
        self.stream.read_buf(&mut self.buf).await
    }

    fn next(&mut self) -> Option<(u32, Bytes)> {
        let mut header = self.buf.get(..HEADER_LEN)?;
        let (len, id) = (header.get_u32_le() as usize, header.get_u32_le());
        if self.buf.len() < HEADER_LEN + len {
            self.missing = HEADER_LEN + len - self.buf.len();
            return None;
        }
        self.missing = 0;
        self.buf.advance(HEADER_LEN);
        Some((id, self.buf.split_to(len).freeze()))
    }
}

/// Messages on their way into one write, or a few.
#[derive(Default)]
struct Out<const COPY: usize> {
    segments: VecDeque<Segment>,
    small: Vec<u8>,
}

enum Segment {
    Small(Range<usize>),
    Body(Bytes),
}

impl<const COPY: usize> Out<COPY> {
    fn push(&mut self, id: u32, body: Bytes) {
        let begin = self.small.len();
        let len = u32::try_from(body.len()).expect("a message of less than 4 GiB");
        self.small.extend_from_slice(&len.to_le_bytes());
        self.small.extend_from_slice(&id.to_le_bytes());
        if body.len() <= COPY {
            self.small.extend_from_slice(&body);
        }
        match self.segments.back_mut() {
            Some(Segment::Small(range)) => range.end = self.small.len(),
            _ => self.segments.push_back(Segment::Small(begin..self.small.len())),
        }
        if body.len() > COPY {
            self.segments.push_back(Segment::Body(body));
        }
    }

    async fn write(&mut self, stream: &mut (impl AsyncWrite + Unpin)) -> io::Result<()> {
        while !self.segments.is_empty() {
            let mut slices = [IoSlice::new(&[]); BATCH];
            for (slice, segment) in slices.iter_mut().zip(&self.segments) {
                *slice = IoSlice::new(match segment {
                    Segment::Small(range) => &self.small[range.clone()],
                    Segment::Body(body) => body,
                });
            }
            let count = self.segments.len().min(BATCH);
            let written = stream.write_vectored(&slices[..count]).await?;
            self.advance(written);
        }
        self.small.clear();
        stream.flush().await
    }

    fn advance(&mut self, mut written: usize) {
        while let Some(segment) = self.segments.front_mut() {
            let len = match segment {
                Segment::Small(range) => range.len(),
                Segment::Body(body) => body.len(),
            };
            if written < len {
                match segment {
                    Segment::Small(range) => range.start += written,
                    Segment::Body(body) => body.advance(written),
                }
                return;
            }
            written -= len;
            self.segments.pop_front();
        }
    }
}
