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
use crate::rpc::types::sizes::{charge_of, chunk_len_max};
use crate::rpc::wire::frame::{FLAG_END, FLAG_FROM_CALLEE, FrameHeader, Kind};

/// The half that sends, as the table of §5.11.3 has it. Its fifth state, ended, is that the call
/// has no entry any more.
#[derive(Debug)]
pub(super) enum Sending {
    /// The call's shape has no such half.
    None,
    /// The request waits.
    Held {
        /// The end is to be sent when the request begins.
        finishes: bool,
    },
    /// The request has begun: it is with the peer, or before the chunks in the queue.
    Open(Outflow),
    /// The end has been queued.
    Finished,
}

/// The half that receives.
#[derive(Debug)]
pub(crate) struct Reader {
    pub(crate) inflow: Inflow,
    pub(super) state: Reading,
    pub(super) window: Arc<WindowCharge>,
    /// It is in the list of those whose grant is due.
    pub(super) is_due: bool,
}

/// Where the half that receives stands.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Reading {
    Open,
    /// A long chunk comes in.
    Arriving,
    Finished,
    /// A long chunk was aborted: the call is about to end.
    Aborted,
}

/// What the window of a direction is charged, by its receiver (§5.12.5, §5.12.6). It is given back
/// when the direction has ended and no chunk of it is held.
#[derive(Debug)]
pub(crate) struct WindowCharge {
    pub(super) _reserve: Charge,
    /// What the window is beyond the reserve.
    pub(super) pool: Charge,
    /// The part of that for which the pool had no room, if there is a node.
    pub(super) overflow: Option<Charge>,
}

impl Reader {
    /// Widens the window to so many bytes, if the first half of the pool has room for it. Streams
    /// that fall idle keep what they have, and so leave the other half to those that are fast.
    pub(super) fn widen_to(&mut self, window: u64) {
        self.widen(window, |charge, more| charge.pool.add(more, HALF_OF_IT));
    }

    /// The same for a stream that is read fast: it may use all of the pool, and after that half
    /// of the node's overflow.
    pub(super) fn speed_up_to(&mut self, window: u64) {
        self.widen(window, |WindowCharge { pool, overflow, .. }, more| {
            pool.add(more, ALL_OF_IT)
                || overflow.as_ref().is_some_and(|it| it.add(more, HALF_OF_IT))
        });
    }

    fn widen(&mut self, window: u64, draw: impl Fn(&WindowCharge, usize) -> bool) {
        let more = window.saturating_sub(self.inflow.window());
        if more > 0 && usize::try_from(more).is_ok_and(|more| draw(&self.window, more)) {
            self.inflow.widen(window);
        }
    }

    /// Whether a grant is worth a frame, and was not before.
    pub(super) fn owes_grant(&mut self) -> bool {
        self.inflow.is_grant_due() && !core::mem::replace(&mut self.is_due, true)
    }
}

#[derive(Debug)]
pub(crate) struct Stream {
    pub(super) of: StreamRef,
    /// The number of its call on the wire; 0 until that has one.
    pub(super) number: u32,
    /// Bytes of the largest chunk, either way.
    pub(super) chunk_len_max: u32,
    pub(super) sending: Sending,
    pub(super) reader: Option<Reader>,
    /// What the receiving half of a call of ours will have when its request begins.
    pub(super) reserved: Option<Charge>,
    /// The request of a call of ours that has begun, until a chunk has passed either way (§5.9.8).
    pub(super) repeat: Option<Box<WaitingCall>>,
    /// Whether a receiving half is wanted.
    pub(super) reads: bool,
    /// `send` was refused, and nobody has said yet that it may try again.
    pub(super) is_blocked: bool,
    /// The chunk that was refused needs so much of the stream's window.
    blocked_charge: u32,
    /// It is in the list of those who wait.
    pub(super) is_listed: bool,
}

impl Stream {
    /// A stream that declares this largest chunk. Its receiving half opens when the request begins.
    pub(super) fn new(of: StreamRef, declared: u32, sending: Sending, reads: bool) -> Self {
        Self {
            of,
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

    /// The first window of either direction (§5.12.5).
    pub(super) fn first_window(&self) -> u32 {
        reserve_of(self.chunk_len_max)
    }

    /// Whether this side has said that it sends no more chunks.
    pub(in crate::rpc) fn is_finished(&self) -> bool {
        matches!(self.sending, Sending::Finished | Sending::Held { finishes: true })
    }

    /// The header of a frame about it.
    pub(super) fn header(&self, kind: Kind) -> FrameHeader {
        let is_inbound = matches!(self.of, StreamRef::Inbound(_));
        let flags = if is_inbound { FLAG_FROM_CALLEE } else { 0 };
        FrameHeader { flags, ..FrameHeader::new(kind, self.number) }
    }

    /// The header of the frame that ends the sending half.
    fn end(&self) -> FrameHeader {
        let header = self.header(Kind::Data);
        FrameHeader { flags: header.flags | FLAG_END, ..header }
    }

    /// Takes what a chunk of `len` bytes is charged out of the window, if it may be sent now
    /// (§5.11.3, §5.12.6). `has_room` is whether the socket lets it. After `Blocked` the stream
    /// waits to be notified.
    pub(super) fn begin_sending(
        &mut self,
        len: usize,
        attachments: usize,
        has_room: bool,
    ) -> Result<FrameHeader, StreamError> {
        let len_max = self.chunk_len_max as usize;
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
            Sending::Open(_) | Sending::Held { .. } => {}
        }
        (self.is_blocked, self.blocked_charge) = (true, charge_of(len));
        Err(StreamError::Blocked)
    }

    /// Sends no more chunks: the header of the frame that says so, if the request has begun.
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

    /// The request has begun, and chunks may go; or the end, whose header this returns.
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

    /// The peer takes this many bytes of chunks in all.
    pub(crate) fn raise(&mut self, total: u64) -> Result<(), &'static str> {
        match &mut self.sending {
            Sending::Open(outflow) => outflow.raise(total).map_err(|TakenBack| TakenBack::RULE),
            Sending::Finished => Ok(()),
            // Nobody grants for a call whose request has not begun.
            Sending::None | Sending::Held { .. } => Err(super::ORDER),
        }
    }

    /// Whether the chunk that was refused may go, as far as the stream's own window is concerned;
    /// or nothing more may, which its sender is to find out.
    pub(super) fn is_sendable(&self) -> bool {
        match &self.sending {
            Sending::Open(outflow) => outflow.has_room(self.blocked_charge),
            Sending::Held { .. } => false,
            Sending::Finished | Sending::None => true,
        }
    }
}

/// What a direction is promised whose chunks have at most this many bytes (§5.12.5).
pub(crate) fn reserve_of(chunk_len_max: u32) -> u32 {
    charge_of(chunk_len_max as usize).max(RESERVE_LEN_MIN)
}

#[cfg(test)]
mod tests;
