//! [`Streams`]: the open streaming calls, and the memory budgets for their windows
//! (`docs/protocol.md` §5.11, §5.12). Unary calls have no entry here.
//!
//! A *lane* is a slot in which one fragmented message is reassembled. A *grant* is a `Credit`
//! frame, which lets the peer send more bytes on a stream.
//!
//! The *trash* holds user buffers that are no longer needed. Dropping them can run user code, so
//! the driver drops them later, when it holds no lock.

use alloc::boxed::Box;
use alloc::collections::VecDeque;
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::time::Duration;

use super::event::Event;
use super::halves::{Reader, Reading, Sending, Stream, WindowCharge, reserve_of};
use super::held::{Held, HeldKind};
use super::window_sizes::WindowSizes;
use crate::rpc::flow::budget::{ALL_OF_IT, Allowance, Budget};
use crate::rpc::flow::credit::{Inflow, Outflow, Overdrawn};
use crate::rpc::flow::receive_budgets::charge_of_message;
use crate::rpc::send::scheduler::SendScheduler;
use crate::rpc::send::waiting_call::WaitingCall;
use crate::rpc::types::config::{Config, STREAM_RESERVE_DEFAULT};
use crate::rpc::types::errors::StreamError;
use crate::rpc::types::ids::{CallId, InboundId, StreamRef};
use crate::rpc::types::priority::Priority;
use crate::rpc::types::request::Shape;
use crate::rpc::types::sizes::{LANES, charge_of};
use crate::rpc::types::trash::Trash;
use crate::rpc::wire::frame::{FrameHeader, Kind};
use crate::rpc::wire::frame_buffer::FrameBuffer;
use crate::slots::Slots;
use crate::time::Instant;

/// The protocol error for a stream frame that is not allowed in the stream's state (§5.11.4).
pub(crate) const ORDER: &str =
    "chunks come one after the other, in a direction that the call has, before its end";

/// The open streams, indexed by call slot: `ours` for outbound calls, `theirs` for the peer's.
#[derive(Debug, Default)]
struct Table {
    ours: Slots<Box<Stream>>,
    theirs: Slots<Box<Stream>>,
}

/// The open streams of a connection.
#[derive(Debug)]
pub(crate) struct Streams {
    table: Table,
    /// Streams whose `send` was blocked by the socket's backlog, oldest first. Some may have ended
    /// or been notified since. Streams that wait only for credit are not listed, so they cost
    /// nothing per write: the grant notifies them.
    pub(crate) blocked: VecDeque<StreamRef>,
    /// Streams that have a credit grant to send. Some may have ended since.
    due: Vec<StreamRef>,
    /// The stream whose fragmented chunk is arriving on each lane. It is stored because the wire id
    /// may belong to another call by the time the chunk is complete.
    arriving: [Option<StreamRef>; LANES as usize],
    /// The budget for the initial receive windows of the peer's calls. `own_reserves` is the same
    /// for outbound calls.
    pub(crate) reserves: Arc<Budget>,
    pub(crate) own_reserves: Allowance,
    /// The budget for growing receive windows beyond their initial size. Fast streams may also use
    /// `overflow`, a budget that all connections of the node share.
    pub(crate) pool: Arc<Budget>,
    overflow: Option<Arc<Budget>>,
    sizes: WindowSizes,
}

impl Table {
    fn get(&mut self, of: StreamRef) -> Option<&mut Stream> {
        let (slots, slot) = self.slots(of);
        slots.get_mut(slot).map(Box::as_mut).filter(|stream| stream.of == of)
    }

    fn slots(&mut self, of: StreamRef) -> (&mut Slots<Box<Stream>>, usize) {
        match of {
            StreamRef::Call(call) => (&mut self.ours, call.slot()),
            StreamRef::Inbound(id) => (&mut self.theirs, id.slot()),
        }
    }

    fn put(&mut self, stream: Stream) {
        let (slots, slot) = self.slots(stream.of);
        slots.put(slot, Box::new(stream));
    }
}

impl Streams {
    pub(crate) fn new(config: &Config, node: Option<&Arc<Budget>>) -> Self {
        let budget = |max: u32| Budget::within(max as usize, node.cloned());
        // A limit that was lowered below its default is strict, so this side's calls then cannot
        // use the node's overflow budget (§5.12.5).
        let beyond = if config.stream_reserve_max >= STREAM_RESERVE_DEFAULT { node } else { None };
        Self {
            table: Table::default(),
            blocked: VecDeque::new(),
            due: Vec::new(),
            arriving: [None; LANES as usize],
            reserves: budget(config.stream_reserve_max),
            own_reserves: Allowance::new(config.stream_reserve_max as usize, beyond),
            pool: budget(config.stream_pool_max),
            overflow: node.and_then(|node| node.overflow().cloned()),
            sizes: WindowSizes::new(config),
        }
    }

    /// Counts `len` bytes that a background call has sent or received, with or without chunks.
    pub(crate) fn handle_background_bytes(&mut self, now: Instant, len: u64) {
        self.sizes.background.handle_bytes(now, len);
    }

    /// Adds the stream of a new outbound call, whose chunks have at most `declared` bytes. Its
    /// halves open when the request is sent.
    pub(crate) fn make(&mut self, call: CallId, shape: Shape, declared: u32, priority: Priority) {
        let sending =
            if shape.streams_in { Sending::Held { finishes: false } } else { Sending::None };
        self.table.put(Stream::new(
            StreamRef::Call(call),
            priority,
            declared,
            sending,
            shape.streams_out,
        ));
    }

    /// Opens the stream of a call from the peer. Returns `false`, and opens nothing, if there is no
    /// memory for its initial receive window.
    pub(crate) fn accept(&mut self, id: InboundId, shape: Shape, declared: u32) -> bool {
        let of = StreamRef::Inbound(id);
        let mut stream = Stream::new(of, id.priority(), declared, Sending::None, shape.streams_in);
        if shape.streams_out {
            stream.sending = Sending::Open(Outflow::new(stream.first_window()));
        }
        self.table.put(stream);
        let is_open = self.reserve(of);
        if is_open {
            self.begin(of, id.call);
        } else {
            self.end(of);
        }
        is_open
    }

    /// Reserves memory for the stream's initial receive window, if it needs one and has none yet.
    /// Returns `false` if the budget is too full.
    pub(crate) fn reserve(&mut self, of: StreamRef) -> bool {
        let Some(stream) = self.table.get(of).filter(|stream| stream.reads) else { return true };
        if stream.reserved.is_none() {
            let amount = reserve_of(stream.chunk_len_max) as usize;
            stream.reserved = match of {
                StreamRef::Call(_) => self.own_reserves.try_reserve(amount),
                StreamRef::Inbound(_) => self.reserves.try_reserve(amount, ALL_OF_IT),
            };
        }
        stream.reserved.is_some()
    }

    /// Records `number` as the call's id on the wire, and opens the receiving half with the memory
    /// from `reserve`.
    pub(crate) fn begin(&mut self, of: StreamRef, number: u32) {
        let Some(stream) = self.table.get(of) else { return };
        stream.number = number;
        let Some(reserve) = stream.reserved.take() else { return };
        let Some(pool) = self.pool.try_reserve(0, ALL_OF_IT) else { return };
        let inflow = Inflow::new(stream.first_window(), charge_of(stream.chunk_len_max as usize));
        let overflow =
            self.overflow.as_ref().and_then(|overflow| overflow.try_reserve(0, ALL_OF_IT));
        let window = Arc::new(WindowCharge { _reserve: reserve, pool, overflow });
        stream.reader = Some(Reader { inflow, state: Reading::Open, window, is_due: false });
    }

    pub(crate) fn get(&mut self, of: StreamRef) -> Option<&mut Stream> {
        self.table.get(of)
    }

    pub(crate) fn reader(&mut self, of: StreamRef) -> Option<&mut Reader> {
        self.table.get(of)?.reader.as_mut()
    }

    /// Returns the field that stores the stream's request for a retry, in case the call never runs.
    pub(in crate::rpc) fn repeat(&mut self, call: CallId) -> Option<&mut Option<Box<WaitingCall>>> {
        Some(&mut self.table.get(StreamRef::Call(call))?.repeat)
    }

    /// Moves the copy of the request that was kept for a retry to `trash`, to be dropped outside
    /// locks. The call can then no longer be retried.
    pub(in crate::rpc) fn discard_repeat(&mut self, of: StreamRef, trash: &mut Trash) {
        if let Some(request) = self.table.get(of).and_then(|stream| stream.repeat.take()) {
            request.discard(trash);
        }
    }

    /// Removes the stream of a call that has ended.
    pub(crate) fn end(&mut self, of: StreamRef) {
        let (slots, slot) = self.table.slots(of);
        slots.take_if(slot, |stream| stream.of == of);
        // Purge ended streams from the lists, which could otherwise grow without bound while the
        // socket is blocked.
        let open = (self.table.ours.count() + self.table.theirs.count()) as usize;
        if self.blocked.len() + self.due.len() > 2 * open + 64 {
            self.blocked.retain(|&of| self.table.get(of).is_some());
            self.due.retain(|&of| self.table.get(of).is_some());
        }
    }

    pub(crate) fn clear(&mut self) {
        self.table = Table::default();
        self.blocked = VecDeque::new();
        self.due = Vec::new();
    }

    // ---- chunks that go out ----

    /// Uses credit for a chunk of `len` bytes, and returns its frame header. `has_room` says
    /// whether the socket's queue accepts a chunk. If not, the stream is queued for a `Sendable`
    /// event.
    pub(crate) fn begin_sending(
        &mut self,
        of: StreamRef,
        len: usize,
        attachments: usize,
        peer_len_max: u32,
        has_room: bool,
    ) -> Result<FrameHeader, StreamError> {
        let stream = self.table.get(of).ok_or(StreamError::Finished)?;
        let sent = stream.begin_sending(len, attachments, peer_len_max, has_room);
        if !has_room && sent == Err(StreamError::Blocked) {
            self.wait_for_socket(of);
        }
        sent
    }

    /// Adds a blocked stream to the queue of streams that wait for the socket, unless it is there
    /// already.
    fn wait_for_socket(&mut self, of: StreamRef) {
        let Some(stream) = self.table.get(of).filter(|stream| stream.is_blocked) else { return };
        if !core::mem::replace(&mut stream.is_listed, true) {
            self.blocked.push_back(of);
        }
    }

    /// Emits `Sendable` for the streams that waited for the socket and may now retry. A stream that
    /// still lacks credit leaves the queue, and is notified when the credit arrives.
    #[inline(always)]
    pub(crate) fn notify_all(
        &mut self,
        scheduler: &SendScheduler,
        frame_buffer: &FrameBuffer,
        events: &mut VecDeque<Event>,
    ) {
        if !self.blocked.is_empty() {
            self.notify_blocked(scheduler, frame_buffer, events);
        }
    }

    fn notify_blocked(
        &mut self,
        scheduler: &SendScheduler,
        frame_buffer: &FrameBuffer,
        events: &mut VecDeque<Event>,
    ) {
        for _ in 0..self.blocked.len() {
            let Some(stream) = self.blocked.pop_front().and_then(|of| self.table.get(of)) else {
                continue;
            };
            stream.is_listed = false;
            if stream.is_blocked && stream.is_sendable() {
                let of = stream.of;
                self.notify(of, scheduler, frame_buffer, events);
            }
        }
    }

    /// Emits `Sendable` for a blocked stream that may now retry (§5.11.5). If the socket is still
    /// backed up, queues the stream for a later notification.
    pub(crate) fn notify(
        &mut self,
        of: StreamRef,
        scheduler: &SendScheduler,
        frame_buffer: &FrameBuffer,
        events: &mut VecDeque<Event>,
    ) {
        let Some(stream) = self.table.get(of) else { return };
        if !scheduler.takes_chunk(of.into(), stream.priority, frame_buffer) {
            self.wait_for_socket(of);
        } else if stream.is_sendable() && core::mem::take(&mut stream.is_blocked) {
            events.push_back(Event::Sendable(of));
        }
    }

    // ---- chunks that come in ----

    /// Counts a chunk that begins to arrive against the stream's credit, which must cover all of
    /// it. Grows the window, if there is memory, once half of the window is in use (§5.12.6). The
    /// error text states the rule that the peer has broken, not what the peer did.
    pub(crate) fn begin_chunk(
        &mut self,
        now: Instant,
        of: StreamRef,
        header: FrameHeader,
    ) -> Result<(), &'static str> {
        let stream = self.table.get(of).ok_or(ORDER)?;
        let priority = stream.priority;
        let is_too_large = header.body_len > stream.chunk_len_max;
        // No chunk may begin after the end, after an abort, or while another is arriving (§5.11.4).
        let reader = stream.reader.as_mut().filter(|reader| reader.state == Reading::Open);
        let reader = reader.ok_or(ORDER)?;
        if is_too_large {
            return Err("a chunk is no longer than its call declares");
        }

        let overdrawn = |_: Overdrawn| "a chunk begins with credit";
        reader.inflow.begin_within(now, charge_of_message(header)).map_err(overdrawn)?;
        if header.is_fragmented() {
            // Fragments carry no call id, so their lane has to identify the stream.
            reader.state = Reading::Arriving;
            self.arriving[header.lane()] = Some(of);
        }

        // Grow a window that is half full. The added space may make a grant due before the
        // application has taken any chunk.
        if 2 * reader.inflow.held() >= reader.inflow.window() {
            self.sizes.grow_half_full(now, reader, priority);
            if reader.owes_grant(now) {
                self.due.push(of);
            }
        }
        Ok(())
    }

    /// Marks the fragmented chunk on `lane` as complete. Returns its stream, or `None` if the call
    /// has ended meanwhile.
    pub(crate) fn end_chunk(&mut self, lane: usize) -> Option<StreamRef> {
        let of = self.arriving[lane].take()?;
        self.reader(of)?.state = Reading::Open;
        Some(of)
    }

    /// Records that the peer aborted the fragmented chunk on `lane`. Its stream accepts no more
    /// chunks.
    pub(crate) fn abort_chunk(&mut self, lane: usize) {
        if let Some(of) = self.arriving[lane].take()
            && let Some(reader) = self.reader(of)
        {
            reader.state = Reading::Aborted;
        }
    }

    /// Closes the receiving half after the peer's end frame. Fails if that half is not open.
    pub(crate) fn end_reading(&mut self, of: StreamRef) -> Result<(), &'static str> {
        let reader = self.reader(of).filter(|reader| reader.state == Reading::Open);
        reader.ok_or(ORDER)?.state = Reading::Finished;
        Ok(())
    }

    /// Records that a chunk has arrived whole. Returns the token through which the application
    /// later releases its `charge` bytes, or `None` if the stream has no receiving half.
    pub(crate) fn hold(&mut self, now: Instant, stream: StreamRef, charge: u32) -> Option<Held> {
        let reader = self.reader(stream)?;
        reader.inflow.complete(now);
        Some(Held(HeldKind::Chunk { stream, charge, _window: reader.window.clone() }))
    }

    /// Frees `charge` bytes of the window after the application has taken a chunk, and schedules a
    /// grant if one is due. Grows a window that limits its stream's speed (§5.12.6).
    pub(crate) fn release(
        &mut self,
        of: StreamRef,
        charge: u32,
        now: Instant,
        round_trip: Option<Duration>,
    ) {
        let Some(stream) = self.table.get(of) else { return };
        let Some(reader) = &mut stream.reader else { return };

        if let Some(delays) = reader.inflow.release(now, charge) {
            self.sizes.grow_if_limiting(now, reader, stream.priority, delays, round_trip);
        }
        if reader.owes_grant(now) {
            self.due.push(of);
        }
    }

    pub(crate) fn is_grant_due(&self) -> bool {
        !self.due.is_empty()
    }

    /// Queues a `Credit` frame for each stream whose grant is due. Returns whether any was due.
    pub(crate) fn send_grants(&mut self, frame_buffer: &mut FrameBuffer) -> bool {
        let was_due = self.is_grant_due();
        while let Some(of) = self.due.pop() {
            if let Some(stream) = self.table.get(of)
                && let Some(reader) = &mut stream.reader
            {
                reader.is_due = false;
                let total = reader.inflow.grant();
                frame_buffer.plain(stream.header(Kind::Credit), &total.to_le_bytes());
            }
        }
        was_due
    }
}

#[cfg(test)]
mod tests {
    //! The streams of a connection, without the connection.

    use super::*;

    /// §5.12.8. A peer that opens streams and cancels them, and reads nothing, must not fill
    /// memory.
    #[test]
    fn grants_that_cannot_be_written_go_with_their_streams() {
        let mut streams = Streams::new(&Config::default(), None);
        let header = FrameHeader { body_len: 40_000, ..FrameHeader::new(Kind::Data, 1) };
        for serial in 0..1_000 {
            let id = InboundId::new(1, serial, Priority::Normal);
            assert!(streams.accept(id, Shape::CLIENT_STREAMING, 0));
            streams
                .begin_chunk(Instant::ZERO, StreamRef::Inbound(id), header)
                .expect("there is credit");
            assert_eq!(streams.due.last(), Some(&StreamRef::Inbound(id)), "its window has grown");
            streams.end(StreamRef::Inbound(id));
        }
        assert!(streams.due.len() <= 64, "{}", streams.due.len());
    }
}
