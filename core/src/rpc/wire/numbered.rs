//! The wire types that number and acknowledge one-way messages (`docs/protocol.md` §5.6).

use alloc::vec::Vec;

use super::frame::FrameHeader;
use crate::id::{Epoch, NodeId, fnv1a};
use crate::rpc::types::status::Code;
use crate::wire::Reader;

/// The flag of every `OneWay` frame: the message has a sequence number, and its call id field holds
/// a mailbox id.
pub(crate) const FLAG_NUMBERED: u8 = 0x01;
/// The `OneWay` flag that says that the sender stores no earlier message of the channel, so the
/// receiver may skip ahead to this one.
pub(crate) const FLAG_OLDEST: u8 = 0x02;

const RECEIPT_DROPPED: u16 = 0x01;
const RECEIPT_MOVING: u16 = 0x02;

/// The wire id of a mailbox, the receiver's queue for one-way messages. The sender chooses it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct MailboxId(pub(crate) u32);

impl MailboxId {
    /// The mailbox of all services that have none of their own.
    pub const SHARED: Self = Self(0);

    /// Returns the id of the service's own mailbox, a hash of `name`. Two names collide with a
    /// chance of one in two billion. They then share a mailbox, and no message is lost.
    pub const fn of_service(name: &str) -> Self {
        Self((fnv1a(name.as_bytes()) >> 32) as u32 | 1)
    }
}

/// The mailbox and sequence number that identify a one-way message in its channel.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Label {
    /// The mailbox that the message is for.
    pub mailbox: MailboxId,
    /// The message's sequence number, which rises by one with each message of the channel.
    pub number: u64,
    /// Whether this is the oldest message that the sender still stores.
    pub is_oldest: bool,
}

impl Label {
    /// Returns the label of a received `OneWay` frame whose extension holds `number`.
    #[inline]
    pub(crate) const fn of(header: FrameHeader, number: u64) -> Self {
        Self { mailbox: MailboxId(header.call), number, is_oldest: header.flags & FLAG_OLDEST != 0 }
    }
}

/// The key under which a receiver stores its record of one sender's message numbers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Origin {
    pub(crate) id: NodeId,
    /// The random number in the sender's hello. It tells processes with the same node id apart.
    pub(crate) nonce: u64,
    /// The epoch of the receiver's run (process lifetime). Channels to different runs are numbered
    /// independently.
    pub(crate) to: Epoch,
}

/// The id of a receiver's record of one sender. It changes when the receiver has forgotten which
/// messages it took from that sender.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Token(pub(crate) u64);

/// A receiver's cumulative acknowledgement for one channel. The default acknowledges nothing.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Receipt {
    /// The number below which every message has started its handler or was refused.
    pub(crate) settled: u64,
    /// One past the number of the last refused message.
    pub(crate) refused_end: u64,
    /// The total count of the channel's refused messages.
    pub(crate) refused_count: u64,
    /// The reason for the last refusal, if the receiver has given one.
    pub(crate) code: Option<Code>,
    pub(crate) is_dropped: bool,
    pub(crate) is_moving: bool,
}

impl Receipt {
    pub(crate) const LEN: usize = 32;

    /// Returns the receipt that refuses the message `number`, and all before it, with `code`.
    pub(crate) fn refusing(number: u64, code: Code) -> Self {
        let end = number.saturating_add(1);
        Self {
            settled: end,
            refused_end: end,
            refused_count: end,
            code: Some(code),
            ..Self::default()
        }
    }

    /// Returns the receipt with the flag that says that a message was dropped, and has to be
    /// resent.
    #[must_use]
    pub const fn dropped(self) -> Self {
        Self { is_dropped: true, ..self }
    }

    /// Returns the receipt with the flag that says that the receiver makes progress, although this
    /// channel's next message still waits behind other senders.
    #[must_use]
    pub const fn moving(self) -> Self {
        Self { is_moving: true, ..self }
    }

    /// Merges `other` into this receipt. Keeps the message numbers and refusals of the receipt that
    /// acknowledges more messages, and the flags of both.
    pub(crate) fn merge(&mut self, other: Self) {
        let is_dropped = self.is_dropped || other.is_dropped;
        let is_moving = self.is_moving || other.is_moving;
        let later = if other.settled > self.settled { other } else { *self };
        *self = Self { is_dropped, is_moving, ..later };
    }

    /// Returns a copy of the receipt, and clears only the dropped and moving flags in `self`, so
    /// that each is reported once.
    pub(crate) fn take(&mut self) -> Self {
        core::mem::replace(self, Self { is_dropped: false, is_moving: false, ..*self })
    }

    pub(crate) fn encode(self, mailbox: MailboxId, out: &mut Vec<u8>) {
        let dropped = if self.is_dropped { RECEIPT_DROPPED } else { 0 };
        let moving = if self.is_moving { RECEIPT_MOVING } else { 0 };
        out.extend_from_slice(&mailbox.0.to_le_bytes());
        out.extend_from_slice(&(dropped | moving).to_le_bytes());
        out.extend_from_slice(&self.code.map_or(0, Code::get).to_le_bytes());
        for total in [self.settled, self.refused_end, self.refused_count] {
            out.extend_from_slice(&total.to_le_bytes());
        }
    }

    /// Reads the next receipt (an acknowledgement of one-way messages) and its mailbox, if a whole
    /// one is left.
    pub(crate) fn decode(rest: &mut Reader<'_>) -> Option<(MailboxId, Self)> {
        let mailbox = MailboxId(rest.u32()?);
        let flags = rest.u16()?;
        let code = rest.u16()?;
        let receipt = Self {
            settled: rest.u64()?,
            refused_end: rest.u64()?,
            refused_count: rest.u64()?,
            code: (code != 0).then(|| Code::from_raw(code)),
            is_dropped: flags & RECEIPT_DROPPED != 0,
            is_moving: flags & RECEIPT_MOVING != 0,
        };
        Some((mailbox, receipt))
    }
}
