//! [`MailboxTask`]: starts the handlers of a mailbox's queued one-way messages, and acknowledges
//! them to the sender.

use std::sync::{Arc, Weak};

use chinwag_core::__driver::rpc::channel::Receipt;
use chinwag_core::rpc::Code;
use chinwag_core::time::{Instant, Now};

use super::mailbox::{Confirm, Mailbox, Queued};
use super::starter::{HandlerStarter, Pause};
use crate::base::limits::RECEIPT_INTERVAL;
use crate::life::owned_task::OwnedTask;
use crate::life::unfinished::Work;
use crate::link::handle::Link;
use crate::shared::SharedRef;

/// The task that starts a mailbox's queued one-way messages in order, and ends when the mailbox is
/// empty. No link starts messages of that mailbox meanwhile.
pub(super) struct MailboxTask {
    shared: SharedRef,
    mailbox: Arc<Mailbox>,
    /// The link that brought the last unnumbered message. `counts` is still to be reported on it.
    link: Weak<Link>,
    counts: Counts,
    /// The earliest time for the next receipt while only short handlers run.
    report_at: Instant,
    has_emptied: bool,
    _work: Work,
}

/// Counts of the one-way messages that have started or were dropped since the last report to their
/// sender. Used for a sender that does not number its messages.
#[derive(Default)]
pub(super) struct Counts {
    begun: u64,
    dropped: u64,
}

impl MailboxTask {
    /// Spawns the task for `mailbox`. The caller must hold the claim (the right to start the
    /// mailbox's messages), which passes to the task.
    pub(super) fn spawn(shared: &SharedRef, mailbox: Arc<Mailbox>) {
        let task = Self {
            shared: shared.clone(),
            mailbox,
            link: Weak::new(),
            counts: Counts::default(),
            report_at: Instant::ZERO,
            has_emptied: false,
            _work: shared.node.one_ways_in.begin(),
        };
        OwnedTask::spawn(&shared.node, Box::pin(task.run()));
    }

    /// Starts the queued messages until the mailbox is empty, and sends receipts for them.
    async fn run(mut self) {
        let mut starter = HandlerStarter::new(&self.shared, self.mailbox.handlers.clone());

        // The result of each numbered message is recorded by the next `pop`, under the same lock.
        let mut last = None;
        while let Some(queued) = self.shared.mailboxes.pop(&self.mailbox, last.take()) {
            let Queued { method, received, confirm, .. } = queued;

            if starter.should_yield() {
                // Each receipt lets the sender send more. After short handlers they are rationed,
                // so that the mailbox can empty (`RECEIPT_INTERVAL`).
                if starter.was_long || self.shared.node.runtime.now().mono >= self.report_at {
                    self.report(Pause::Begins);
                }
                starter.pace().await;
            }

            let refusal = starter.start(method.name(), received, |pause| self.report(pause)).await;
            match confirm {
                Confirm::Number(number) => last = Some((number, refusal)),
                Confirm::Count(link) => self.count(link, refusal),
            }
        }

        // The last `pop` has released the claim, so `drop` must not discard later messages.
        self.has_emptied = true;
        self.report(Pause::Begins);
    }

    /// Counts an unnumbered message from `link`. The counts for another link are reported first.
    fn count(&mut self, link: Weak<Link>, refusal: Option<Code>) {
        if !link.ptr_eq(&self.link) {
            self.report(Pause::Begins);
            self.link = link;
        }
        self.counts.add(refusal);
    }

    /// Tells the sender which messages have started or were refused. With `Pause::Moving`, the
    /// receipt also says that the next message waits behind other senders that make progress.
    fn report(&mut self, pause: Pause) {
        let now = self.shared.node.runtime.now();
        self.report_at = now.mono + RECEIPT_INTERVAL;
        let is_moving = pause == Pause::Moving;
        let adapt = |receipt: Receipt, _| if is_moving { receipt.moving() } else { receipt };
        self.mailbox.report(now, None, adapt);

        let mut counts = std::mem::take(&mut self.counts);
        if let Some(link) = self.link.upgrade()
            && counts.report(&link, now)
        {
            link.task_waker.wake();
        }
    }
}

/// Discards the queued messages if the task is dropped early, which happens when its node ends.
impl Drop for MailboxTask {
    fn drop(&mut self) {
        while !self.has_emptied && self.shared.mailboxes.pop(&self.mailbox, None).is_some() {}
    }
}

impl Counts {
    pub(super) fn add(&mut self, refusal: Option<Code>) {
        match refusal {
            None => self.begun += 1,
            Some(_) => self.dropped += 1,
        }
    }

    /// Queues the counts on `link` as an acknowledgement, and resets them. Returns whether any was
    /// nonzero.
    #[inline]
    pub(super) fn report(&mut self, link: &Link, now: Now) -> bool {
        let Self { begun, dropped } = std::mem::take(self);
        let has_any = begun + dropped > 0;
        if has_any {
            link.settle_one_ways(now, begun, dropped);
        }
        has_any
    }
}
