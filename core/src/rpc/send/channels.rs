//! [`OutboundChannels`]: one connection's state for the channels that send over it
//! (`docs/protocol.md` §5.6).

mod counted;

use alloc::collections::BTreeMap;

use self::counted::Counted;
use super::capacity::Capacity;
use crate::rpc::flow::receipts::{Carried, Need};
use crate::rpc::flow::reports::Report;
use crate::rpc::wire::numbered::{Label, MailboxId, Receipt, Record, Token};
use crate::wire::Reader;

/// The acknowledgements (receipts) received for this side's channels, and the capacity that the
/// blocked channels wait for. The messages themselves stay in their channels.
#[derive(Debug, Default)]
pub(crate) struct OutboundChannels {
    /// The identity of the record in which the peer tracks this node's message numbers. `None`
    /// until the peer has sent its token, or its hello shows that it keeps no records.
    record: Option<Record>,
    /// Whether a token, a receipt or capacity has arrived since the last `take_news`.
    has_news: bool,
    /// The capacity that each blocked channel waits for.
    needs: BTreeMap<MailboxId, Need>,
    channels: BTreeMap<MailboxId, Carried>,
    /// The unacknowledged messages to a peer without channels. It is empty for any other peer.
    counted: Counted,
}

impl OutboundChannels {
    /// Records whether the peer supports numbered messages, as its hello shows. If it does, its
    /// record stays unknown until its token arrives.
    pub(crate) fn handle_hello(&mut self, has_numbers: bool) {
        self.record = (!has_numbers).then_some(Record::Absent);
    }

    /// Returns the peer's record of this node's message numbers; `None` while it is unknown.
    pub(crate) const fn record(&self) -> Option<Record> {
        self.record
    }

    /// Returns whether a token, a receipt or capacity has arrived since the last call.
    #[inline]
    pub(crate) fn take_news(&mut self) -> bool {
        core::mem::take(&mut self.has_news)
    }

    /// Returns whether there is the capacity `need` for messages to `mailbox` now. If not, records
    /// that its channel is blocked.
    #[inline]
    pub(crate) fn ask_room(
        &mut self,
        capacity: Capacity<'_>,
        mailbox: MailboxId,
        need: Need,
    ) -> bool {
        let has_room = self.fits(capacity, mailbox, need);
        if !has_room {
            self.needs.insert(mailbox, need);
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
        need: Need,
        is_promised: bool,
    ) -> bool {
        if is_promised && self.fits_peer(capacity, mailbox, need) {
            return true;
        }
        self.ask_room(capacity, mailbox, need)
    }

    /// Returns whether both the socket and the peer have the capacity `need` for messages to
    /// `mailbox`.
    #[inline]
    fn fits(&self, capacity: Capacity<'_>, mailbox: MailboxId, need: Need) -> bool {
        capacity.fits_socket(mailbox) && self.fits_peer(capacity, mailbox, need)
    }

    /// Returns whether the peer's window and request budget have the capacity `need`.
    #[inline]
    fn fits_peer(&self, capacity: Capacity<'_>, mailbox: MailboxId, need: Need) -> bool {
        let has_window = capacity.reports.has_channels() || self.counted.has_window(need.window);
        has_window && capacity.fits_budget(need.large, !self.is_unsettled(mailbox))
    }

    /// Unblocks the channels that have capacity now. Unblocks all unless `is_sending`, so that they
    /// look for another connection.
    pub(crate) fn unblock(&mut self, capacity: Capacity<'_>, is_sending: bool) {
        let mut needs = core::mem::take(&mut self.needs);
        let count = needs.len();
        needs.retain(|&mailbox, &mut need| is_sending && !self.fits(capacity, mailbox, need));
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
        self.needs.values().any(|need| need.large > 0)
    }

    /// Starts tracking the peer's acknowledgements for `mailbox`. Those for untracked mailboxes are
    /// ignored.
    pub(crate) fn watch(&mut self, mailbox: MailboxId) {
        self.channels.entry(mailbox).or_default();
    }

    pub(crate) fn sent(&mut self, label: Label) {
        self.channels.entry(label.mailbox).or_default().end = label.number + 1;
    }

    /// Records that the message `label` was sent without its number, and uses `part` bytes of the
    /// connection's window (§5.6.8).
    pub(crate) fn count(&mut self, label: Label, part: usize) {
        self.counted.push(label, part);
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
        !self.channels.is_empty()
            && (!self.counted.is_empty() || self.channels.values().any(Carried::is_unsettled))
    }

    pub(crate) fn take_receipt(&mut self, mailbox: MailboxId) -> Receipt {
        self.channels
            .get_mut(&mailbox)
            .map_or_else(Receipt::default, |carried| carried.receipt.take())
    }

    /// Applies the acknowledgements in a capacity report (`Room` frame). `more` counts the
    /// unnumbered messages that it newly acknowledges, and `receipts` is the rest of its body.
    /// Returns whether it acknowledges another message.
    pub(crate) fn handle_report(
        &mut self,
        more: Report,
        receipts: &[u8],
    ) -> Result<bool, &'static str> {
        let has_counted = more.settled > 0;
        if has_counted {
            self.counted.settle(more, &mut self.channels)?;
            self.has_news = true;
        }

        match self.record {
            Some(Record::Absent) => Ok(has_counted),
            _ => self.hear(receipts),
        }
    }

    /// Applies the end of a capacity report (`Room` frame): the id of the peer's record of this
    /// sender, and acknowledgements of one-way messages. Returns whether they acknowledge at least
    /// one more message. The error names the violated protocol rule.
    fn hear(&mut self, bytes: &[u8]) -> Result<bool, &'static str> {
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
}
