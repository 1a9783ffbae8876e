//! Receipts, which acknowledge numbered one-way messages: those [`Owed`] to the peer, and those
//! [`Heard`] from it (`docs/protocol.md` §5.6.3).
//!
//! A connection does not store numbered messages; their channel does. The connection only stays
//! open until the messages that it carried are acknowledged, so that a leaving node can acknowledge
//! them.

use alloc::collections::{BTreeMap, VecDeque};
use alloc::vec::Vec;

use crate::rpc::types::config::COPY_LEN_MAX;
use crate::rpc::wire::numbered::{Label, MailboxId, Origin, Receipt, Record, Token};
use crate::wire::Reader;

/// The maximum number of receipts (acknowledgements of one-way messages) in one frame, chosen to
/// keep its body below [`COPY_LEN_MAX`].
const RECEIPTS_OF_FRAME_MAX: usize = COPY_LEN_MAX / Receipt::LEN - 1;

/// The acknowledgement state of the one-way messages that this connection carried to one mailbox.
#[derive(Debug, Default)]
struct Carried {
    receipt: Receipt,
    /// One past the number of the last message carried. Reset to 0 when the receiver drops a
    /// message, because it then ignores the later ones too.
    end: u64,
    /// Whether the sending channel still stores any message, sent or unsent.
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

/// The receiver's state: the acknowledgements (receipts) to send for the peer's one-way messages.
#[derive(Debug, Default)]
pub(crate) struct Owed {
    pub(crate) origin: Option<Origin>,
    /// The label (mailbox and number) of each `OneWay` event, until the driver takes it. Filled
    /// only if both sides support numbered messages.
    pub(crate) labels: VecDeque<Option<Label>>,
    token: Option<Token>,
    is_due: bool,
    /// The acknowledgement state for each mailbox, and whether it has changed since it was last
    /// sent.
    channels: BTreeMap<MailboxId, (Carried, bool)>,
}

impl Owed {
    pub(crate) fn name_record(&mut self, token: Token) {
        self.is_due |= self.token.is_none();
        self.token.get_or_insert(token);
    }

    /// Records that a one-way message is passed to the driver and must be acknowledged. Returns
    /// `false` if the peer would use more than `channels_max` mailboxes.
    pub(crate) fn arrive(&mut self, label: Label, channels_max: u16) -> bool {
        let Some((carried, _)) = self.channel(label.mailbox, channels_max) else { return false };
        carried.end = carried.end.max(label.number.saturating_add(1));
        true
    }

    /// Queues `receipt`, an acknowledgement of messages to `mailbox`, unless it adds nothing to the
    /// previous one. Returns whether it acknowledges at least one more message.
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

    /// Returns whether a message to `mailbox` arrived on this connection and is not acknowledged
    /// yet.
    pub(crate) fn is_awaited(&self, mailbox: MailboxId) -> bool {
        self.channels.get(&mailbox).is_some_and(|(carried, _)| carried.is_unsettled())
    }

    /// Returns whether an acknowledgement is due now, or will be once a received one-way message is
    /// started or refused.
    #[inline]
    pub(crate) fn is_busy(&self) -> bool {
        !self.channels.is_empty()
            && (self.is_due || self.channels.values().any(|(carried, _)| carried.is_unsettled()))
    }

    #[inline]
    pub(crate) const fn is_due(&self) -> bool {
        self.is_due
    }

    /// Appends the due acknowledgements of one-way messages to a capacity report (`Room` frame),
    /// after the token that identifies this side's record of the sender.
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

/// The capacity that a blocked sender of one-way messages needs before it can continue.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Need {
    /// Bytes of bodies over 8 KiB, which need the peer's request budget.
    pub(crate) large: usize,
    /// Bytes of the flow-control window for one-way messages.
    pub(crate) window: usize,
}

/// The sender's state: the acknowledgements (receipts) received for this side's one-way messages.
#[derive(Debug, Default)]
pub(crate) struct Heard {
    /// The identity of the record in which the peer tracks this node's message numbers. `None`
    /// until the peer has sent its token, or its hello shows that it keeps no records.
    pub(crate) record: Option<Record>,
    pub(crate) has_news: bool,
    pub(crate) needs: BTreeMap<MailboxId, Need>,
    channels: BTreeMap<MailboxId, Carried>,
    /// Unacknowledged messages to an older peer, which acknowledges only by count. Each has its
    /// sequence number on this connection.
    counted: VecDeque<(u64, Label)>,
}

impl Heard {
    /// Starts tracking the peer's acknowledgements for `mailbox`. Those for untracked mailboxes are
    /// ignored.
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

    /// Returns whether any channel stores a message that it may still have to send or resend.
    pub(crate) fn has_backlog(&self) -> bool {
        self.channels.values().any(|carried| carried.has_backlog)
    }

    /// Returns whether a message to `mailbox` was sent and is not acknowledged yet.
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

    /// Applies the end of a capacity report (`Room` frame): the id of the peer's record of this
    /// sender, and acknowledgements of one-way messages. Returns whether they acknowledge at least
    /// one more message. The error names the violated protocol rule.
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

    /// Records that the message `label` was sent as the connection's one-way message `number`, to
    /// an older peer that acknowledges only by count.
    pub(crate) fn count(&mut self, number: u64, label: Label) {
        self.counted.push_back((number, label));
    }

    /// Converts an older peer's acknowledgement by count into one per mailbox. `settled` is the
    /// number of all one-way messages that it has started or dropped, and `dropped` counts the new
    /// drops.
    ///
    /// The peer does not say which messages it dropped. So every mailbox with newly acknowledged
    /// messages assumes that up to `dropped` of them were.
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
        // This peer has one mailbox for all channels, so any progress counts for each of them.
        self.channels.values_mut().for_each(|carried| carried.receipt.is_moving = true);
        self.has_news |= !self.channels.is_empty();
    }
}
