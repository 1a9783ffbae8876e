//! [`Counted`]: the one-way messages in flight to a peer without channels, which acknowledges them
//! only by count (`docs/protocol.md` §5.6.8).

use alloc::collections::{BTreeMap, VecDeque};

use crate::rpc::flow::receipts::Carried;
use crate::rpc::flow::reports::{Report, TOO_MUCH};
use crate::rpc::types::config::MAILBOX_WINDOW;
use crate::rpc::wire::numbered::{Label, MailboxId};

/// The messages that were sent without their numbers, and are not acknowledged. The channels of a
/// connection share one window for them.
#[derive(Debug, Default)]
pub(super) struct Counted {
    /// The messages in the order of sending, each with the bytes of the window that it uses.
    in_flight: VecDeque<(Label, usize)>,
    in_flight_len: usize,
}

impl Counted {
    /// Returns whether the window has `part` bytes free.
    pub(super) fn has_window(&self, part: usize) -> bool {
        self.in_flight_len + part <= MAILBOX_WINDOW
    }

    pub(super) fn is_empty(&self) -> bool {
        self.in_flight.is_empty()
    }

    /// Records that the message `label` was sent, and uses `part` bytes of the window.
    pub(super) fn push(&mut self, label: Label, part: usize) {
        self.in_flight.push_back((label, part));
        self.in_flight_len += part;
    }

    /// Settles the oldest `more.settled` messages in the receipts of their `channels`. Fails if
    /// fewer are in flight.
    ///
    /// The peer does not say which messages it dropped. So every channel counts up to
    /// `more.dropped` of its newly settled messages as refused.
    pub(super) fn settle(
        &mut self,
        more: Report,
        channels: &mut BTreeMap<MailboxId, Carried>,
    ) -> Result<(), &'static str> {
        let count = usize::try_from(more.settled).map_err(|_| TOO_MUCH)?;
        if count > self.in_flight.len() {
            return Err(TOO_MUCH);
        }

        let mut blamed = BTreeMap::<MailboxId, u64>::new();
        for (Label { mailbox, number, .. }, part) in self.in_flight.drain(..count) {
            self.in_flight_len -= part;
            let receipt = &mut channels.entry(mailbox).or_default().receipt;
            receipt.settled = number + 1;
            if more.dropped > blamed.get(&mailbox).copied().unwrap_or(0) {
                *blamed.entry(mailbox).or_default() += 1;
                receipt.refused_end = number + 1;
                receipt.refused_count += 1;
            }
        }

        // This peer has one mailbox for all channels, so any progress counts for each of them.
        channels.values_mut().for_each(|carried| carried.receipt.is_moving = true);
        Ok(())
    }
}
