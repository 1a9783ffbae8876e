//! [`Reassembly`]: reassembles up to four fragmented messages at once, each in a slot called a
//! *lane* (`docs/protocol.md` §5.10).

use super::pool::Pool;
use super::receive::Large;
use crate::rpc::types::config::ALIGN;
use crate::rpc::types::errors::CloseReason::{self, Protocol};
use crate::rpc::types::sizes::LANES;
use crate::rpc::wire::frame::FrameHeader;

#[derive(Debug, Default)]
enum Lane {
    #[default]
    Idle,
    Taking(Large),
    /// The lane's message was refused, and `rest` more bytes of it have to be discarded.
    Skipping {
        rest: usize,
    },
}

#[derive(Debug, Default)]
pub(crate) struct Reassembly {
    lanes: [Lane; LANES as usize],
    /// The fragment being read: the lane of its message, and its remaining bytes.
    piece: Option<(usize, usize)>,
    /// The lane whose message is complete and not taken yet.
    whole: Option<usize>,
}

impl Reassembly {
    /// Returns the bytes allocated for partly received messages.
    pub(crate) fn held_len(&self) -> usize {
        let held =
            |lane: &Lane| if let Lane::Taking(large) = lane { large.buffer.len() } else { 0 };
        self.lanes.iter().map(held).sum()
    }

    pub(crate) fn is_busy(&self, header: FrameHeader) -> bool {
        !matches!(self.lanes[header.lane()], Lane::Idle)
    }

    /// Returns the header of the message that is being received on the lane of `fragment`.
    pub(crate) fn message_of(&self, fragment: FrameHeader) -> Option<FrameHeader> {
        match &self.lanes[fragment.lane()] {
            Lane::Taking(large) => Some(large.header),
            Lane::Idle | Lane::Skipping { .. } => None,
        }
    }

    pub(crate) fn begin(&mut self, large: Large) {
        let lane = large.header.lane();
        self.lanes[lane] = Lane::Taking(large);
    }

    pub(crate) fn begin_skipping(&mut self, header: FrameHeader) {
        self.lanes[header.lane()] = Lane::Skipping { rest: header.body_len as usize };
    }

    /// Returns whether a fragment is partly read, so that the next input bytes belong to it.
    pub(crate) fn is_reading(&self) -> bool {
        self.piece.is_some()
    }

    /// Returns the message that the current fragment belongs to, and the fragment's remaining
    /// bytes.
    pub(crate) fn reading(&mut self) -> Option<(&mut Large, usize)> {
        let (lane, rest) = self.piece?;
        match &mut self.lanes[lane] {
            Lane::Taking(large) => Some((large, rest)),
            _ => None,
        }
    }

    /// Validates the header of a fragment. Returns `true` and starts reading it if its message is
    /// wanted, or `false` if its bytes must be skipped.
    pub(crate) fn admit(&mut self, header: FrameHeader) -> Result<bool, CloseReason> {
        let lane = header.lane();
        let len = header.body_len as usize;
        let rest = match &self.lanes[lane] {
            Lane::Idle => return Err(Protocol("a fragment has a message")),
            Lane::Taking(large) => large.header.body_len as usize - large.filled,
            Lane::Skipping { rest } => *rest,
        };

        // These rules also hold for a message that is being skipped (§5.10.2).
        if header.extension_len != 0 || len == 0 {
            return Err(Protocol("a fragment has a body and nothing else"));
        }
        if len > rest {
            return Err(Protocol("fragments end where their message ends"));
        }
        // Padding would otherwise end up in the middle of the reassembled body.
        if len < rest && !len.is_multiple_of(ALIGN) {
            return Err(Protocol("a fragment before the last is a multiple of 16 long"));
        }

        match &mut self.lanes[lane] {
            Lane::Skipping { rest } => {
                *rest -= len;
                if *rest == 0 {
                    self.lanes[lane] = Lane::Idle;
                }
                Ok(false)
            }
            _ => {
                self.piece = Some((lane, header.body_padded()));
                Ok(true)
            }
        }
    }

    /// Copies `bytes`, which were already read from the socket, into the current fragment's
    /// message.
    pub(crate) fn fill(&mut self, mut bytes: &[u8], pool: &mut Pool) {
        while !bytes.is_empty()
            && let Some((large, rest)) = self.reading()
        {
            let room = large.room(rest);
            let len = room.len().min(bytes.len());
            room[..len].copy_from_slice(&bytes[..len]);
            bytes = &bytes[len..];
            self.filled(len, pool);
        }
    }

    /// Records that `len` bytes of the current fragment were written into its message's buffer.
    /// Returns `len`, capped at the space that was offered.
    pub(crate) fn filled(&mut self, len: usize, pool: &mut Pool) -> usize {
        let Some((large, rest)) = self.reading() else {
            return 0;
        };
        let len = len.min(large.room(rest).len());
        large.fill(len, pool);
        let is_whole = large.filled == large.target;
        if let Some((lane, rest)) = &mut self.piece {
            *rest -= len;
            if is_whole {
                self.whole = Some(*lane);
            }
            if *rest == 0 {
                self.piece = None;
            }
        }
        len
    }

    /// Takes the message whose last fragment has arrived, if any, and frees its lane.
    pub(crate) fn finished(&mut self) -> Option<Large> {
        match core::mem::take(&mut self.lanes[self.whole.take()?]) {
            Lane::Taking(large) => Some(large),
            _ => None,
        }
    }

    /// Discards the partly received message on the lane that `header` names. Returns that message's
    /// header, or `None` if it was being skipped. Fails if the lane is idle.
    pub(crate) fn abort(
        &mut self,
        header: FrameHeader,
    ) -> Result<Option<FrameHeader>, CloseReason> {
        match core::mem::take(&mut self.lanes[header.lane()]) {
            Lane::Idle => Err(Protocol("a fragment has a message")),
            Lane::Taking(large) => Ok(Some(large.header)),
            Lane::Skipping { .. } => Ok(None),
        }
    }
}
