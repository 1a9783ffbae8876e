//! The fields by which one-way messages are numbered and confirmed (`docs/protocol.md` §5.6).

use alloc::vec::Vec;

use crate::id::{Epoch, NodeId, fnv1a};
use crate::rpc::types::status::Code;
use crate::wire::Reader;

/// Of a `OneWay`: it has a number, and its call id names a mailbox.
pub(crate) const FLAG_NUMBERED: u8 = 0x01;
/// Of a `OneWay`: its sender keeps no earlier message of the channel.
pub(crate) const FLAG_OLDEST: u8 = 0x02;

const RECEIPT_DROPPED: u16 = 0x01;
const RECEIPT_MOVING: u16 = 0x02;

/// The name of a mailbox on the wire. The sender chooses it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct MailboxId(pub(crate) u32);

impl MailboxId {
    /// The mailbox of all services that have none of their own.
    pub const SHARED: Self = Self(0);

    /// Returns the service's own mailbox. Two names in two billion share one, which loses nothing.
    pub const fn of_service(name: &str) -> Self {
        Self((fnv1a(name.as_bytes()) >> 32) as u32 | 1)
    }
}

/// The place of a message in its channel.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Label {
    /// The mailbox that the message is for.
    pub mailbox: MailboxId,
    /// The number of the message. Those of a channel rise by one.
    pub number: u64,
    /// Whether the sender keeps no earlier message.
    pub is_oldest: bool,
}

/// The identity of a sender, by which its receiver finds its record.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Origin {
    pub(crate) id: NodeId,
    /// The random number of its hello, or its epoch if it has sent none.
    pub(crate) nonce: u64,
    /// The run of the receiver that it addresses. Its channels to two runs share no numbers.
    pub(crate) to: Epoch,
}

/// The name of one record at a receiver. A record that is made again has another token.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Token(pub(crate) u64);

/// The memory that a receiver has of the messages of one connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Record {
    Named(Token),
    /// The receiver runs a release without channels, and cannot recognise a copy.
    Absent,
}

/// A receiver's report on one channel. The default reports nothing.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Receipt {
    /// All messages below this number have begun or were refused.
    pub(crate) settled: u64,
    /// The number after that of the last refused message.
    pub(crate) refused_end: u64,
    /// All messages of the channel that were refused.
    pub(crate) refused_count: u64,
    /// The reason for the last refusal, if the receiver has given one.
    pub(crate) code: Option<Code>,
    pub(crate) is_dropped: bool,
    pub(crate) is_moving: bool,
}

impl Receipt {
    pub(crate) const LEN: usize = 32;

    /// Adds that a message was not kept, and has to be sent again.
    #[must_use]
    pub const fn dropped(self) -> Self {
        Self { is_dropped: true, ..self }
    }

    /// Adds that the next message waits behind other senders, whose handlers make progress.
    #[must_use]
    pub const fn moving(self) -> Self {
        Self { is_moving: true, ..self }
    }

    /// Keeps the later totals of the two, and the flags of both.
    pub(crate) fn merge(&mut self, other: Self) {
        let is_dropped = self.is_dropped || other.is_dropped;
        let is_moving = self.is_moving || other.is_moving;
        let later = if other.settled > self.settled { other } else { *self };
        *self = Self { is_dropped, is_moving, ..later };
    }

    /// Returns the receipt, and clears its flags.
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

    /// Reads the next receipt, if a whole one is left.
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
