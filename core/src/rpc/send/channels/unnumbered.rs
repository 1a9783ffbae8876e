//! Receipts for channels to an older peer, which does not support numbered messages and
//! acknowledges only by count (`docs/protocol.md` §5.6).

use alloc::collections::BTreeMap;

use super::OutboundChannels;
use crate::rpc::wire::numbered::{Label, MailboxId};

impl OutboundChannels {
    /// Records that the message `label` was sent as the connection's one-way message `number`, to
    /// an older peer that acknowledges only by count.
    pub(crate) fn count(&mut self, number: u64, label: Label) {
        self.counted.push_back((number, label));
    }

    /// Converts an older peer's acknowledgement by count into one per mailbox. `settled` is the
    /// number of all one-way messages that it has started or dropped, and `dropped` counts the new
    /// drops.
    ///
    /// The peer does not say which messages it dropped. So every mailbox counts up to `dropped` of
    /// its newly acknowledged messages as dropped.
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
