//! The receipts of one connection: [`Owed`] to the peer, and [`Heard`] from it (`docs/protocol.md`
//! §5.6.3).
//!
//! A connection keeps no numbered message. It only stays open until the messages that it has
//! carried are confirmed, so that a node which leaves can confirm them.

use alloc::collections::{BTreeMap, VecDeque};
use alloc::vec::Vec;

use crate::rpc::types::config::COPY_LEN_MAX;
use crate::rpc::wire::numbered::{Label, MailboxId, Origin, Receipt, Record, Token};
use crate::wire::Reader;

/// Receipts in one frame. The frame's body stays below [`COPY_LEN_MAX`].
const RECEIPTS_OF_FRAME_MAX: usize = COPY_LEN_MAX / Receipt::LEN - 1;

/// One channel, as far as it has used this connection.
#[derive(Debug, Default)]
struct Carried {
    receipt: Receipt,
    /// The number after that of the last message. A drop resets it, because the messages after a
    /// drop are not taken.
    end: u64,
    /// Whether the sender's channel keeps a message, sent or not.
    has_backlog: bool,
}

impl Carried {
    fn is_unsettled(&self) -> bool {
        self.receipt.settled < self.end
    }

    fn merge(&mut self, receipt: Receipt) {
        self.receipt.merge(receipt);
        if receipt.is_dropped {
            self.end = 0;
        }
    }
}

/// The receiver's half.
#[derive(Debug, Default)]
pub(crate) struct Owed {
    pub(crate) origin: Option<Origin>,
    /// The labels of the `OneWay` events that the driver has not taken, if both sides number.
    pub(crate) labels: VecDeque<Option<Label>>,
    token: Option<Token>,
    is_due: bool,
    /// Each channel, and whether its receipt has changed since it was sent.
    channels: BTreeMap<MailboxId, (Carried, bool)>,
}

impl Owed {
    pub(crate) fn name_record(&mut self, token: Token) {
        self.is_due |= self.token.is_none();
        self.token.get_or_insert(token);
    }

    /// Notes a message that the driver gets. Returns `false` if the peer uses too many channels.
    pub(crate) fn arrive(&mut self, label: Label, channels_max: u16) -> bool {
        let Some((carried, _)) = self.channel(label.mailbox, channels_max) else { return false };
        carried.end = carried.end.max(label.number.saturating_add(1));
        true
    }

    /// Queues a receipt, unless it has no news. Returns whether it settles a further message.
    pub(crate) fn add(&mut self, mailbox: MailboxId, receipt: Receipt, channels_max: u16) -> bool {
        let has_token = self.token.is_some();
        let Some((carried, is_due)) = self.channel(mailbox, channels_max) else { return false };
        let before = carried.receipt;
        carried.merge(receipt);
        *is_due |= carried.receipt != before;
        self.is_due |= *is_due && has_token;
        receipt.settled > before.settled
    }

    fn channel(&mut self, mailbox: MailboxId, channels_max: u16) -> Option<&mut (Carried, bool)> {
        if self.channels.len() < usize::from(channels_max) {
            Some(self.channels.entry(mailbox).or_default())
        } else {
            self.channels.get_mut(&mailbox)
        }
    }

    /// Whether the peer waits for a receipt of this channel on this connection.
    pub(crate) fn is_awaited(&self, mailbox: MailboxId) -> bool {
        self.channels.get(&mailbox).is_some_and(|(carried, _)| carried.is_unsettled())
    }

    /// Whether a receipt is still to be sent, now or later.
    #[inline]
    pub(crate) fn is_busy(&self) -> bool {
        !self.channels.is_empty()
            && (self.is_due || self.channels.values().any(|(carried, _)| carried.is_unsettled()))
    }

    #[inline]
    pub(crate) const fn is_due(&self) -> bool {
        self.is_due
    }

    /// Appends the token and the receipts that are due to the body of a `Room` frame.
    pub(crate) fn encode(&mut self, out: &mut Vec<u8>) {
        let Some(token) = self.token.filter(|_| self.is_due) else { return };
        out.extend_from_slice(&token.0.to_le_bytes());
        let mut due = self.channels.iter_mut().filter(|(_, (_, is_due))| *is_due);
        for (&mailbox, (carried, is_due)) in due.by_ref().take(RECEIPTS_OF_FRAME_MAX) {
            carried.receipt.take().encode(mailbox, out);
            *is_due = false;
        }
        self.is_due = due.next().is_some();
    }
}

/// The room that a blocked channel waits for.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Need {
    /// Bytes of large bodies.
    pub(crate) large: usize,
    /// Bytes of the window.
    pub(crate) window: usize,
}

/// The sender's half.
#[derive(Debug, Default)]
pub(crate) struct Heard {
    /// `None` until the peer has named its record, or has shown that it keeps none.
    pub(crate) record: Option<Record>,
    pub(crate) has_news: bool,
    pub(crate) needs: BTreeMap<MailboxId, Need>,
    channels: BTreeMap<MailboxId, Carried>,
    /// The unsettled messages to a peer that only counts, each with its number in the connection.
    counted: VecDeque<(u64, Label)>,
}

impl Heard {
    /// Makes room for the receipts of this channel. Those of others are ignored.
    pub(crate) fn watch(&mut self, mailbox: MailboxId) {
        self.channels.entry(mailbox).or_default();
    }

    pub(crate) fn sent(&mut self, label: Label) {
        self.channels.entry(label.mailbox).or_default().end = label.number + 1;
    }

    pub(crate) fn set_backlog(&mut self, mailbox: MailboxId, has_backlog: bool) {
        if let Some(carried) = self.channels.get_mut(&mailbox) {
            carried.has_backlog = has_backlog;
        }
    }

    /// Whether any channel may still have to send, or to repeat, an accepted message.
    pub(crate) fn has_backlog(&self) -> bool {
        self.channels.values().any(|carried| carried.has_backlog)
    }

    /// Whether a message of this channel is sent and not settled.
    pub(crate) fn is_unsettled(&self, mailbox: MailboxId) -> bool {
        self.channels.get(&mailbox).is_some_and(Carried::is_unsettled)
    }

    #[inline]
    pub(crate) fn is_busy(&self) -> bool {
        !self.channels.is_empty() && self.channels.values().any(Carried::is_unsettled)
    }

    pub(crate) fn take(&mut self, mailbox: MailboxId) -> Receipt {
        self.channels.get_mut(&mailbox).map_or_else(Receipt::default, |it| it.receipt.take())
    }

    /// Reads the end of a `Room` frame. Returns whether it settles a further message, or the rule
    /// that it breaks.
    pub(crate) fn hear(&mut self, bytes: &[u8]) -> Result<bool, &'static str> {
        let mut rest = Reader::new(bytes);
        let Some(record) = rest.u64().map(|token| Record::Named(Token(token))) else {
            return Ok(false);
        };
        if *self.record.get_or_insert(record) != record {
            return Err("the token of a connection does not change");
        }
        self.has_news = true;
        let mut has_moved = false;
        while let Some((mailbox, receipt)) = Receipt::decode(&mut rest) {
            if let Some(carried) = self.channels.get_mut(&mailbox) {
                has_moved |= carried.is_unsettled() && receipt.settled > carried.receipt.settled;
                carried.merge(receipt);
            }
        }
        Ok(has_moved)
    }

    /// Notes that a message has gone to a peer without channels, as the connection's `number`.
    pub(crate) fn count(&mut self, number: u64, label: Label) {
        self.counted.push_back((number, label));
    }

    /// Makes receipts of such a peer's counts. It does not say which messages it has dropped, so
    /// each channel that has one among the settled ones takes them for its own.
    pub(crate) fn settle_counted(&mut self, settled: u64, dropped: u64) {
        let count = self.counted.partition_point(|&(number, _)| number < settled);
        let mut blamed = BTreeMap::<MailboxId, u64>::new();
        for (_, Label { mailbox, number, .. }) in self.counted.drain(..count) {
            let receipt = &mut self.channels.entry(mailbox).or_default().receipt;
            receipt.settled = number + 1;
            if dropped > blamed.get(&mailbox).copied().unwrap_or(0) {
                *blamed.entry(mailbox).or_default() += 1;
                receipt.refused_end = number + 1;
                receipt.refused_count += 1;
            }
        }
        // All channels share such a peer's one mailbox.
        self.channels.values_mut().for_each(|carried| carried.receipt.is_moving = true);
        self.has_news |= !self.channels.is_empty();
    }
}
