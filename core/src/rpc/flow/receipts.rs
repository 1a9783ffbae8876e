//! Receipts, which acknowledge numbered one-way messages: those [`Owed`] to the peer, and the state
//! that both sides keep for each mailbox (`docs/protocol.md` §5.6.3).
//!
//! A connection does not store numbered messages; their channel does. The connection only stays
//! open until the messages that it carried are acknowledged, so that a leaving node can acknowledge
//! them.

use alloc::collections::{BTreeMap, VecDeque};
use alloc::vec::Vec;

use crate::rpc::types::config::COPY_LEN_MAX;
use crate::rpc::types::headers::Headers;
use crate::rpc::types::sizes::MESSAGE_CHARGE;
use crate::rpc::wire::numbered::{Label, MailboxId, Origin, Receipt, Token};

/// The maximum number of receipts (acknowledgements of one-way messages) in one frame, chosen to
/// keep its body below [`COPY_LEN_MAX`].
const RECEIPTS_OF_FRAME_MAX: usize = COPY_LEN_MAX / Receipt::LEN - 1;

/// The acknowledgement state of the one-way messages that this connection carried to one mailbox.
#[derive(Debug, Default)]
pub(crate) struct Carried {
    pub(crate) receipt: Receipt,
    /// One past the number of the last message carried. Reset to 0 when the receiver drops a
    /// message, because it then ignores the later ones too.
    pub(crate) end: u64,
    /// Whether the sending channel still stores any message, sent or unsent.
    pub(crate) has_backlog: bool,
}

impl Carried {
    pub(crate) fn is_unsettled(&self) -> bool {
        self.receipt.settled < self.end
    }

    pub(crate) fn merge(&mut self, receipt: Receipt) {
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
    /// The label (mailbox and number) of each `OneWay` event, until the driver takes it.
    pub(crate) labels: VecDeque<Label>,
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
        if !self.is_due {
            return;
        }
        let Some(token) = self.token else { return };
        out.extend_from_slice(&token.0.to_le_bytes());

        // Receipts that do not fit this frame stay due for the next one.
        let mut due = self.channels.iter_mut().filter(|(_, (_, is_due))| *is_due);
        for (&mailbox, (carried, is_due)) in due.by_ref().take(RECEIPTS_OF_FRAME_MAX) {
            carried.receipt.take().encode(mailbox, out);
            *is_due = false;
        }
        self.is_due = due.next().is_some();
    }
}

/// Returns the bytes of the one-way window that a message of `len` bytes uses. Its body counts only
/// up to 8 KiB, because the request budget limits larger ones.
pub(crate) fn part_of_window(len: usize, headers: &Headers) -> usize {
    headers.encoded_len() + len.min(COPY_LEN_MAX) + MESSAGE_CHARGE
}
