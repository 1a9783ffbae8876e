//! [`UnnumberedQueue`]: tracks this side's unnumbered one-way messages, from their acceptance until
//! the peer has started their handlers (`docs/protocol.md` §5.6).
//!
//! ```text
//!   accepted --> waiting --(window, request budget, socket)--> sent --(report)--> settled
//! ```
//!
//! The driver does not queue messages here: it uses [channels](crate::rpc::channel). The queue
//! serves programs that call `Connection::one_way` themselves. Channels use only its window and its
//! count of sent messages, and only for a peer that does not support numbered messages.
//!
//! The *trash* holds user buffers that are no longer needed. Dropping them can run user code, so
//! the driver drops them later, when it holds no lock.

use alloc::collections::VecDeque;

use super::waiting_call::WaitingCall;
use crate::rpc::flow::depth_quotas::CallLimits;
use crate::rpc::flow::receipts::part_of_window;
use crate::rpc::flow::receive_budgets::charge_of_request;
use crate::rpc::flow::reports::{Report, TOO_MUCH};
use crate::rpc::types::config::{Config, MAILBOX_WINDOW};
use crate::rpc::types::loss::Loss;
use crate::rpc::types::trash::Trash;
use crate::time::Instant;

/// The delivery progress of one side's one-way messages. They are numbered from 0, in the order in
/// which they were accepted.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct MailboxProgress {
    /// The number that the next accepted message will get.
    pub accepted: u64,
    /// The number below which no message is still queued. It stops rising once the connection has
    /// ended or shut its peer out.
    pub sent: u64,
    /// The number below which every message has started its handler, is lost, or was withdrawn.
    pub settled: u64,
    /// The count of accepted messages whose handlers may never have started.
    pub lost: u64,
    /// The reason for the most recent loss.
    pub loss: Option<Loss>,
    /// Whether any [detached](crate::rpc::Connection::detach_one_way) message is not settled yet.
    pub has_detached: bool,
    /// The time of the last progress: the peer settled a message, or one was accepted while all
    /// others were settled.
    pub moved_at: Option<Instant>,
}

/// A one-way message that waits for capacity at the peer.
#[derive(Debug)]
struct QueuedMessage {
    number: u64,
    /// Whether the sender still waits for the message to be sent, and so has not been told that it
    /// is accepted.
    is_awaited: bool,
    message: WaitingCall,
}

/// The one-way messages without a sequence number on the wire: those queued, and those sent but not
/// acknowledged.
#[derive(Debug, Default)]
pub(crate) struct UnnumberedQueue {
    waiting: VecDeque<QueuedMessage>,
    waiting_len: usize,
    /// Bytes of the queued messages that no sender waits for.
    unawaited_len: usize,
    /// The messages that are sent and not acknowledged: the number of each, and the bytes of the
    /// window that it uses.
    in_flight: VecDeque<(u64, usize)>,
    in_flight_len: usize,
    pub(crate) accepted: u64,
    lost: u64,
    /// The count of lost messages that were never sent.
    pub(crate) never_sent: u64,
    loss: Option<Loss>,
    /// The number of the first message that was still queued when the connection ended or stopped
    /// trusting its peer.
    unsent: Option<u64>,
    /// One past the highest number of a detached message (one whose sender stopped waiting for it).
    detached_until: u64,
    /// The time of the last progress: a message was acknowledged, or was accepted while no other
    /// was outstanding.
    pub(crate) moved_at: Option<Instant>,
    pub(crate) is_paused: bool,
    /// Whether the first queued message is blocked on the peer's request budget.
    pub(crate) lacks_budget: bool,
}

impl UnnumberedQueue {
    /// Returns the bytes of the queued messages.
    pub(crate) fn len(&self) -> usize {
        self.waiting_len
    }

    #[inline]
    pub(crate) fn has_waiting(&self) -> bool {
        !self.waiting.is_empty()
    }

    pub(crate) fn is_settled(&self) -> bool {
        self.waiting.is_empty() && self.in_flight.is_empty()
    }

    pub(crate) fn progress(&self) -> MailboxProgress {
        let &Self { accepted, lost, loss, moved_at, .. } = self;
        let sent = self.waiting.front().map_or(accepted, |queued| queued.number);
        let settled = self.in_flight.front().map_or(sent, |&(number, _)| number);
        let sent = self.unsent.unwrap_or(sent);
        let has_detached = settled < self.detached_until;
        MailboxProgress { accepted, sent, settled, lost, loss, has_detached, moved_at }
    }

    /// Returns whether a message of `len` bytes, which uses `part` bytes of the window, fits both
    /// the window and the peer's request budget. Updates `lacks_budget`. `limits` is `None` before
    /// the peer's hello, and then nothing fits.
    pub(crate) fn has_room(&mut self, limits: Option<CallLimits>, len: usize, part: usize) -> bool {
        let Some(limits) = limits else { return false };
        let has_window = self.has_window(part);
        let has_budget = limits.fits_one_way(charge_of_request(len), self.in_flight_len == 0);
        self.lacks_budget = has_window && !has_budget;
        has_window && has_budget
    }

    /// Returns whether sending is not paused and the flow-control window for one-way messages has
    /// `part` bytes free.
    pub(crate) fn has_window(&self, part: usize) -> bool {
        !self.is_paused && self.in_flight_len + part <= MAILBOX_WINDOW
    }

    /// Queues a one-way `message` until there is capacity. Returns `false` if the queue would
    /// exceed its byte limits. The message then goes to `trash`, to be dropped outside locks.
    pub(crate) fn keep(
        &mut self,
        message: WaitingCall,
        is_awaited: bool,
        config: &Config,
        trash: &mut Trash,
    ) -> bool {
        let waiting_len = self.waiting_len + message.len();
        let unawaited_len = self.unawaited_len + usize::from(!is_awaited) * message.len();
        if waiting_len > config.waiting_len_max || unawaited_len > config.request_budget as usize {
            message.discard(trash);
            return false;
        }
        self.waiting_len = waiting_len;
        self.unawaited_len = unawaited_len;
        self.waiting.push_back(QueuedMessage { number: self.accepted, is_awaited, message });
        true
    }

    /// Returns the first queued message's number, its content length, and the bytes of the window
    /// that it needs.
    pub(crate) fn first(&self) -> Option<(u64, usize, usize)> {
        let QueuedMessage { number, message, .. } = self.waiting.front()?;
        let len = message.content_len();
        Some((*number, len, part_of_window(len, &message.headers)))
    }

    /// Marks the queued message `number` as no longer awaited by its sender. Returns `false` if it
    /// is not queued, or if unawaited messages would then exceed `len_max` bytes.
    pub(crate) fn detach(&mut self, number: u64, len_max: usize) -> bool {
        let Some(at) = self.find(number) else { return false };
        let QueuedMessage { is_awaited, message, .. } = &mut self.waiting[at];
        if *is_awaited && self.unawaited_len + message.len() <= len_max {
            *is_awaited = false;
            self.unawaited_len += message.len();
            self.detached_until = self.detached_until.max(number + 1);
        }
        !*is_awaited
    }

    fn find(&self, number: u64) -> Option<usize> {
        self.waiting.binary_search_by_key(&number, |queued| queued.number).ok()
    }

    /// Removes and returns the message `number`, if it is still queued.
    pub(crate) fn take(&mut self, number: u64) -> Option<WaitingCall> {
        let queued = self.waiting.remove(self.find(number)?)?;
        self.waiting_len -= queued.message.len();
        self.unawaited_len -= usize::from(!queued.is_awaited) * queued.message.len();
        if self.waiting.is_empty() {
            // Free the queue's memory, which a burst may have grown.
            self.waiting = VecDeque::new();
        }
        Some(queued.message)
    }

    /// Records that the message `number` was sent, and uses `part` bytes of the flow-control
    /// window. Counts it as lost instead if the peer sends no acknowledgements (`is_reported` is
    /// false).
    pub(crate) fn begin(&mut self, number: u64, part: usize, is_reported: bool) {
        if is_reported {
            self.in_flight.push_back((number, part));
            self.in_flight_len += part;
        } else {
            self.lose(1, Loss::Unconfirmed);
        }
    }

    /// Applies an acknowledgement: frees the window bytes of the oldest `more.settled` sent
    /// messages, and counts `more.dropped` as lost. Fails if the peer acknowledges more messages
    /// than are in flight.
    pub(crate) fn settle(&mut self, now: Instant, more: Report) -> Result<(), &'static str> {
        let count =
            usize::try_from(more.settled).ok().filter(|&count| count <= self.in_flight.len());
        let settled = self.in_flight.drain(..count.ok_or(TOO_MUCH)?);
        self.in_flight_len -= settled.map(|(_, part)| part).sum::<usize>();
        self.lose(more.dropped, Loss::Dropped);
        self.moved_at = Some(now);
        Ok(())
    }

    pub(crate) fn lose_unsent(&mut self, count: u64, why: Loss) {
        self.never_sent += count;
        self.lose(count, why);
    }

    fn lose(&mut self, count: u64, why: Loss) {
        if count > 0 {
            self.lost += count;
            self.loss = Some(why);
        }
    }

    /// Moves the queued messages whose senders still wait to `trash`, to be dropped outside locks.
    /// They do not count as lost.
    pub(crate) fn withdraw_awaited(&mut self, trash: &mut Trash) {
        for queued in core::mem::take(&mut self.waiting) {
            if queued.is_awaited {
                self.waiting_len -= queued.message.len();
                queued.message.discard(trash);
            } else {
                self.waiting.push_back(queued);
            }
        }
    }

    /// Moves all queued messages to `trash` (dropped outside locks), because nothing more will be
    /// sent. Those that no sender waits for count as lost.
    pub(crate) fn end_waiting(&mut self, trash: &mut Trash) {
        self.unsent = self.unsent.or(self.waiting.front().map(|queued| queued.number));
        self.withdraw_awaited(trash);
        self.lose_unsent(self.waiting.len() as u64, Loss::Closed);
        for queued in core::mem::take(&mut self.waiting) {
            queued.message.discard(trash);
        }
        self.waiting_len = 0;
        self.unawaited_len = 0;
        self.lacks_budget = false;
    }

    /// Discards all messages when the connection ends, into `trash` (dropped outside locks). Sent
    /// but unacknowledged ones count as lost, as do queued ones that no sender waits for.
    pub(crate) fn close(&mut self, trash: &mut Trash) {
        self.lose(self.in_flight.len() as u64, Loss::Closed);
        self.in_flight = VecDeque::new();
        self.in_flight_len = 0;
        self.end_waiting(trash);
    }
}
