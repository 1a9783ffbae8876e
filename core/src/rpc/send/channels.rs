//! [`OutboundChannels`]: one connection's state for the channels that send over it
//! (`docs/protocol.md` §5.6).

use alloc::collections::BTreeMap;

use super::capacity::Capacity;
use crate::rpc::flow::receipts::Carried;
use crate::rpc::wire::numbered::{Label, MailboxId, Receipt, Token};
use crate::wire::Reader;

/// The acknowledgements (receipts) received for this side's channels, and the capacity that the
/// blocked channels wait for. The messages themselves stay in their channels.
#[derive(Debug, Default)]
pub(crate) struct OutboundChannels {
    /// The identity of the record in which the peer tracks this node's message numbers. `None`
    /// until the peer has sent it.
    record: Option<Token>,
    /// Whether a token, a receipt or capacity has arrived since the last `take_news`.
    has_news: bool,
    /// The blocked channels, each with the bytes of large bodies that it waits to send.
    needs: BTreeMap<MailboxId, usize>,
    channels: BTreeMap<MailboxId, Carried>,
}

impl OutboundChannels {
    /// Returns the peer's record of this node's message numbers; `None` while it is unknown.
    pub(crate) const fn record(&self) -> Option<Token> {
        self.record
    }

    /// Returns whether a token, a receipt or capacity has arrived since the last call.
    #[inline]
    pub(crate) fn take_news(&mut self) -> bool {
        core::mem::take(&mut self.has_news)
    }

    /// Returns whether there is capacity now for messages to `mailbox`, whose large bodies have
    /// `large` bytes. If not, records that its channel is blocked.
    #[inline]
    pub(crate) fn ask_room(
        &mut self,
        capacity: Capacity<'_>,
        mailbox: MailboxId,
        large: usize,
    ) -> bool {
        let has_room = self.fits(capacity, mailbox, large);
        if !has_room {
            self.needs.insert(mailbox, large);
        }
        has_room
    }

    /// Like [`ask_room`](Self::ask_room), but ignores the socket's backlog if `is_promised`: the
    /// channel has asked for capacity before it accepted the message.
    #[inline]
    pub(crate) fn may_send(
        &mut self,
        capacity: Capacity<'_>,
        mailbox: MailboxId,
        large: usize,
        is_promised: bool,
    ) -> bool {
        if is_promised && self.fits_peer(capacity, mailbox, large) {
            return true;
        }
        self.ask_room(capacity, mailbox, large)
    }

    /// Returns whether both the socket and the peer have capacity for messages to `mailbox`.
    #[inline]
    fn fits(&self, capacity: Capacity<'_>, mailbox: MailboxId, large: usize) -> bool {
        capacity.fits_socket(mailbox) && self.fits_peer(capacity, mailbox, large)
    }

    /// Returns whether the peer's request budget has capacity for `large` bytes.
    #[inline]
    fn fits_peer(&self, capacity: Capacity<'_>, mailbox: MailboxId, large: usize) -> bool {
        capacity.fits_budget(large, !self.is_unsettled(mailbox))
    }

    /// Unblocks the channels that have capacity now. Unblocks all unless `is_sending`, so that they
    /// look for another connection.
    pub(crate) fn unblock(&mut self, capacity: Capacity<'_>, is_sending: bool) {
        let mut needs = core::mem::take(&mut self.needs);
        let count = needs.len();
        needs.retain(|&mailbox, &mut large| is_sending && !self.fits(capacity, mailbox, large));
        self.has_news |= needs.len() < count;
        self.needs = needs;
    }

    /// Returns whether any channel waits for capacity.
    #[inline]
    pub(crate) fn has_blocked(&self) -> bool {
        !self.needs.is_empty()
    }

    /// Returns whether any channel waits to send a body that needs the peer's request budget.
    pub(crate) fn lacks_budget(&self) -> bool {
        self.needs.values().any(|&large| large > 0)
    }

    /// Starts tracking the peer's acknowledgements for `mailbox`. Those for untracked mailboxes are
    /// ignored.
    pub(crate) fn watch(&mut self, mailbox: MailboxId) {
        self.channels.entry(mailbox).or_default();
    }

    pub(crate) fn sent(&mut self, label: Label) {
        self.channels.entry(label.mailbox).or_default().end = label.number + 1;
    }

    /// Returns the number after that of the last message sent to `mailbox`.
    #[cfg(any(test, feature = "fuzzing"))]
    pub(crate) fn end_of(&self, mailbox: MailboxId) -> u64 {
        self.channels.get(&mailbox).map_or(0, |carried| carried.end)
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
    fn is_unsettled(&self, mailbox: MailboxId) -> bool {
        self.channels.get(&mailbox).is_some_and(Carried::is_unsettled)
    }

    #[inline]
    pub(crate) fn is_busy(&self) -> bool {
        !self.channels.is_empty() && self.channels.values().any(Carried::is_unsettled)
    }

    pub(crate) fn take_receipt(&mut self, mailbox: MailboxId) -> Receipt {
        self.channels
            .get_mut(&mailbox)
            .map_or_else(Receipt::default, |carried| carried.receipt.take())
    }

    /// Applies the end of a capacity report (`Room` frame): the id of the peer's record of this
    /// sender, and acknowledgements of one-way messages. Returns whether they acknowledge at least
    /// one more message. The error names the violated protocol rule.
    pub(crate) fn hear(&mut self, bytes: &[u8]) -> Result<bool, &'static str> {
        let mut rest = Reader::new(bytes);
        let Some(record) = rest.u64().map(Token) else {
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
}
