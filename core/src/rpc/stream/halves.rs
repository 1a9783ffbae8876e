//! [`Stream`]: the two halves of one streaming call, and their windows (`docs/protocol.md` §5.11.3,
//! §5.11.4).

use alloc::boxed::Box;
use alloc::sync::Arc;

use crate::rpc::flow::budget::{ALL_OF_IT, Charge, HALF_OF_IT};
use crate::rpc::flow::credit::{Inflow, Outflow, TakenBack};
use crate::rpc::send::waiting_call::WaitingCall;
use crate::rpc::types::config::{ATTACHMENTS_MAX, RESERVE_LEN_MIN};
use crate::rpc::types::errors::StreamError;
use crate::rpc::types::ids::StreamRef;
use crate::rpc::types::priority::Priority;
use crate::rpc::types::sizes::{charge_of, chunk_len_max};
use crate::rpc::wire::frame::{FLAG_END, FLAG_FROM_CALLEE, FrameHeader, Kind};
use crate::time::Instant;

/// The state of a stream's sending half (§5.11.3). The protocol's fifth state, ended, has no
/// variant: the stream is removed then.
#[derive(Debug)]
pub(super) enum Sending {
    /// This side sends no chunks, because the call does not stream in this direction.
    None,
    /// The call's request is still queued, so no chunk may be sent yet.
    Held {
        /// Whether `finish` was called, so that the end frame follows as soon as the request is
        /// sent.
        finishes: bool,
    },
    /// Chunks may be sent within this credit. The request is sent, or is ahead of them in the
    /// queue.
    Open(Outflow),
    /// The end frame has been queued.
    Finished,
}

/// The receiving half of a stream, with its flow-control window.
#[derive(Debug)]
pub(crate) struct Reader {
    pub(crate) inflow: Inflow,
    pub(super) state: Reading,
    pub(super) window: Arc<WindowCharge>,
    /// Whether the stream is in `Streams::due`, the list of streams that have a credit grant to
    /// send.
    pub(super) is_due: bool,
}

/// The state of a stream's receiving half.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Reading {
    Open,
    /// A fragmented chunk is partly received.
    Arriving,
    Finished,
    /// The peer aborted a fragmented chunk, so the call is about to end.
    Aborted,
}

/// The memory that a receiver has reserved for one stream's flow-control window (§5.12.5, §5.12.6).
/// It is released when the stream has ended and the application has taken all its chunks.
#[derive(Debug)]
pub(crate) struct WindowCharge {
    pub(super) _reserve: Charge,
    /// The memory reserved for the window's growth beyond its initial size, from a budget that the
    /// connection's streams share.
    pub(super) pool: Charge,
    /// The memory reserved from a budget that all connections share, for window growth that did not
    /// fit `pool`. `None` if the connection has no node budget.
    pub(super) overflow: Option<Charge>,
}

impl Reader {
    /// Grows the receive window to `window` bytes, if the connection's budget for window growth
    /// then stays at most half full. Idle streams keep their windows, so the other half is saved
    /// for streams that are read fast.
    pub(super) fn widen_to(&mut self, window: u64) {
        self.widen(window, |charge, more| charge.pool.add(more, HALF_OF_IT));
    }

    /// Grows the receive window of a stream that is read fast to `window` bytes, if there is
    /// memory. It may use the connection's whole budget for window growth, and then half of the
    /// overflow budget that all connections share.
    pub(super) fn speed_up_to(&mut self, window: u64) {
        self.widen(window, |WindowCharge { pool, overflow, .. }, more| {
            pool.add(more, ALL_OF_IT)
                || overflow.as_ref().is_some_and(|overflow| overflow.add(more, HALF_OF_IT))
        });
    }

    fn widen(&mut self, window: u64, try_reserve: impl Fn(&WindowCharge, usize) -> bool) {
        let more = window.saturating_sub(self.inflow.window());
        if more > 0 && usize::try_from(more).is_ok_and(|more| try_reserve(&self.window, more)) {
            self.inflow.widen(window);
        }
    }

    /// Returns `true` if a credit grant has newly become due, and sets `is_due`. The caller must
    /// then add the stream to `Streams::due`.
    pub(super) fn owes_grant(&mut self, now: Instant) -> bool {
        if !self.inflow.is_grant_due() {
            return false;
        }

        self.inflow.handle_grant_due(now);
        !core::mem::replace(&mut self.is_due, true)
    }
}

#[derive(Debug)]
pub(crate) struct Stream {
    pub(super) of: StreamRef,
    pub(super) priority: Priority,
    /// The call's id on the wire; 0 until the call has a slot.
    pub(super) number: u32,
    /// Bytes of the largest chunk allowed in either direction.
    pub(super) chunk_len_max: u32,
    pub(super) sending: Sending,
    pub(super) reader: Option<Reader>,
    /// The memory reserved for the receiving half, until the call begins and `reader` takes it
    /// over.
    pub(super) reserved: Option<Charge>,
    /// A copy of an outbound call's request, for a retry on another connection. It is discarded
    /// once a chunk has been sent or received (§5.9.8).
    pub(super) repeat: Option<Box<WaitingCall>>,
    /// Whether the call streams chunks towards this side.
    pub(super) reads: bool,
    /// Whether `send` returned `Blocked`, and no `Sendable` event has been emitted since.
    pub(super) is_blocked: bool,
    /// Bytes of credit that the last blocked chunk needs.
    blocked_charge: u32,
    /// Whether the stream is in `Streams::blocked`, the queue of streams that wait for the socket.
    pub(super) is_listed: bool,
}

impl Stream {
    /// Returns a stream whose chunks have at most `declared` bytes; 0 selects the default. Its
    /// receiving half opens later, when the call begins.
    pub(super) fn new(
        of: StreamRef,
        priority: Priority,
        declared: u32,
        sending: Sending,
        reads: bool,
    ) -> Self {
        Self {
            of,
            priority,
            number: 0,
            chunk_len_max: chunk_len_max(declared),
            sending,
            reader: None,
            reserved: None,
            repeat: None,
            reads,
            is_blocked: false,
            blocked_charge: 0,
            is_listed: false,
        }
    }

    /// Returns the initial flow-control window of either direction, in bytes (§5.12.5).
    pub(super) fn first_window(&self) -> u32 {
        reserve_of(self.chunk_len_max)
    }

    /// Returns whether this side has called `finish`, and so sends no more chunks.
    pub(in crate::rpc) fn is_finished(&self) -> bool {
        matches!(self.sending, Sending::Finished | Sending::Held { finishes: true })
    }

    /// Returns the header of a frame of `kind` for this stream.
    pub(super) fn header(&self, kind: Kind) -> FrameHeader {
        let is_inbound = matches!(self.of, StreamRef::Inbound(_));
        let flags = if is_inbound { FLAG_FROM_CALLEE } else { 0 };
        FrameHeader { flags, ..FrameHeader::new(kind, self.number) }
    }

    /// Returns the header of the frame that ends the sending half.
    fn end(&self) -> FrameHeader {
        let header = self.header(Kind::Data);
        FrameHeader { flags: header.flags | FLAG_END, ..header }
    }

    /// Uses credit for a chunk of `len` bytes, and returns its frame header (§5.11.3, §5.12.6).
    /// `peer_len_max` is the peer's `message_len_max`, which may be below the limit that the peer's
    /// own call declares. `has_room` says whether the socket's queue accepts a chunk. After the
    /// error `Blocked`, the stream is owed a `Sendable` event.
    pub(super) fn begin_sending(
        &mut self,
        len: usize,
        attachments: usize,
        peer_len_max: u32,
        has_room: bool,
    ) -> Result<FrameHeader, StreamError> {
        let len_max = self.chunk_len_max.min(peer_len_max) as usize;
        match &mut self.sending {
            Sending::None | Sending::Finished | Sending::Held { finishes: true } => {
                return Err(StreamError::Finished);
            }
            _ if len > len_max || attachments > ATTACHMENTS_MAX => {
                return Err(StreamError::TooLarge { len, len_max });
            }
            Sending::Open(outflow) if has_room && outflow.has_room(charge_of(len)) => {
                outflow.begin(charge_of(len));
                return Ok(self.header(Kind::Data));
            }
            // The chunk lacks credit or queue space, or the call's request is not sent yet.
            Sending::Open(_) | Sending::Held { .. } => {}
        }

        // `Sendable` is emitted only once the credit is enough for this chunk (§5.11.5).
        self.is_blocked = true;
        self.blocked_charge = charge_of(len);
        Err(StreamError::Blocked)
    }

    /// Ends the sending half. Returns the header of the end frame to send, or `None` if that must
    /// wait until the request is sent.
    pub(crate) fn finish(&mut self) -> Result<Option<FrameHeader>, StreamError> {
        match &mut self.sending {
            Sending::Held { finishes } if !*finishes => {
                *finishes = true;
                Ok(None)
            }
            Sending::Open(_) => {
                self.sending = Sending::Finished;
                Ok(Some(self.end()))
            }
            _ => Err(StreamError::Finished),
        }
    }

    /// Opens the sending half, once the request has started to go out. If `finish` was called
    /// before, ends it instead and returns the header of the end frame to send.
    pub(crate) fn open_sending(&mut self) -> Option<FrameHeader> {
        match self.sending {
            Sending::Held { finishes: true } => {
                self.sending = Sending::Finished;
                return Some(self.end());
            }
            Sending::Held { finishes: false } => {
                self.sending = Sending::Open(Outflow::new(self.first_window()));
            }
            _ => {}
        }
        None
    }

    /// Raises the cumulative credit for this stream's chunks to the `total` bytes that the peer has
    /// granted. The error names the violated protocol rule.
    pub(crate) fn raise(&mut self, total: u64) -> Result<(), &'static str> {
        match &mut self.sending {
            Sending::Open(outflow) => outflow.raise(total).map_err(|TakenBack| TakenBack::RULE),
            Sending::Finished => Ok(()),
            // The peer cannot grant credit for an unsent request, or for a half that does not
            // exist.
            Sending::None | Sending::Held { .. } => Err(super::ORDER),
        }
    }

    /// Returns whether a blocked sender should retry: its chunk now fits the window, or the sending
    /// half has finished, which the retry will report. Ignores the socket's backlog.
    pub(super) fn is_sendable(&self) -> bool {
        match &self.sending {
            Sending::Open(outflow) => outflow.has_room(self.blocked_charge),
            Sending::Held { .. } => false,
            Sending::Finished | Sending::None => true,
        }
    }
}

/// Returns the bytes that a receiver reserves for one direction of a stream whose chunks have at
/// most `chunk_len_max` bytes (§5.12.5).
pub(crate) fn reserve_of(chunk_len_max: u32) -> u32 {
    charge_of(chunk_len_max as usize).max(RESERVE_LEN_MIN)
}

#[cfg(test)]
mod tests {
    //! The half that sends, without a connection around it.

    use super::*;
    use crate::rpc::types::ids::CallId;

    /// §5.11.3.
    #[test]
    fn the_half_that_sends_does_what_its_table_says() {
        let states: [fn() -> Sending; 5] = [
            || Sending::None,
            || Sending::Held { finishes: false },
            || Sending::Held { finishes: true },
            || Sending::Open(Outflow::new(2_000)),
            || Sending::Finished,
        ];
        let [blocked, finished] = [Err(StreamError::Blocked), Err(StreamError::Finished)];
        let streams = || {
            let of = StreamRef::Call(CallId { slot: 0, serial: 1 });
            states.map(|state| Stream::new(of, Priority::Normal, 1_000, state(), false))
        };

        let sent = streams().map(|mut of| of.begin_sending(1_000, 0, 1_000, true).map(drop));
        assert_eq!(sent, [finished, blocked, finished, Ok(()), finished]);
        // Whether the end is sent at once.
        let is_sent = |end: Option<FrameHeader>| end.is_some_and(|end| end.flags == FLAG_END);
        let ended = streams().map(|mut of| of.finish().map(is_sent));
        let finished = Err(StreamError::Finished);
        assert_eq!(ended, [finished, Ok(false), finished, Ok(true), finished]);
        let begun = streams().map(|mut of| is_sent(of.open_sending()));
        assert_eq!(begun, [false, false, true, false, false]);
        let granted = streams().map(|mut of| of.raise(3_000).is_ok());
        assert_eq!(granted, [false, false, false, true, true]);
    }

    /// §5.11.5.
    #[test]
    fn a_chunk_that_was_refused_may_go_once_it_has_credit() {
        let of = StreamRef::Call(CallId { slot: 0, serial: 1 });
        let mut stream =
            Stream::new(of, Priority::Normal, 1_000, Sending::Open(Outflow::new(1_500)), false);
        let mut send = |has_room| stream.begin_sending(900, 0, 1_000, has_room).is_ok();
        assert_eq!([false, true, true].map(&mut send), [false, true, false]);
        assert!(stream.is_blocked && !stream.is_sendable());
        stream.raise(3_000).expect("it is more than before");
        assert!(stream.is_sendable());
        assert_eq!(stream.raise(2_000), Err(TakenBack::RULE));
    }
}
