//! [`MailboxTask`]: starts the handlers of a mailbox's queued one-way messages, and acknowledges
//! them to the sender.

use std::sync::Arc;

use chinwag_core::__driver::rpc::channel::Receipt;
use chinwag_core::time::Instant;

use super::mailbox::{Mailbox, Mailboxes, Queued};
use super::starter::{HandlerStarter, Pause};
use crate::base::limits::RECEIPT_INTERVAL;
use crate::base::proof::Proof;
use crate::life::owned_task::OwnedTask;
use crate::life::unfinished::Work;
use crate::shared::SharedRef;

/// The task that starts a mailbox's queued one-way messages in order, and ends when the mailbox is
/// empty. No link starts messages of that mailbox meanwhile.
pub(super) struct MailboxTask {
    shared: SharedRef,
    mailbox: Arc<Mailbox>,
    /// The credentials of the mailbox's sender.
    proof: Proof,
    /// The earliest time for the next receipt while only short handlers run.
    report_at: Instant,
    has_emptied: bool,
    _work: Work,
}

impl MailboxTask {
    /// Spawns the task for `mailbox`. The caller must hold the claim (the right to start the
    /// mailbox's messages), which passes to the task.
    pub(super) fn spawn(shared: &SharedRef, mailbox: Arc<Mailbox>, proof: Proof) {
        let task = Self {
            shared: shared.clone(),
            mailbox,
            proof,
            report_at: Instant::ZERO,
            has_emptied: false,
            _work: shared.node.one_ways_in.begin(),
        };
        OwnedTask::spawn(&shared.node, Box::pin(task.run()));
    }

    /// Starts the queued messages until the mailbox is empty, and sends receipts for them.
    async fn run(mut self) {
        let mut starter =
            HandlerStarter::new(&self.shared, self.mailbox.handlers.clone(), self.proof);

        // The result of each message is recorded by the next `pop`, under the same lock.
        let mut last = None;
        while let Some(queued) = self.mailboxes().pop(&self.mailbox, last.take()) {
            let Queued { method, received, number, .. } = queued;

            if starter.should_yield() {
                // Each receipt lets the sender send more. After short handlers they are rationed,
                // so that the mailbox can empty (`RECEIPT_INTERVAL`).
                if starter.was_long || self.shared.node.runtime.now().mono >= self.report_at {
                    self.report(Pause::Begins);
                }
                starter.pace().await;
            }

            let refusal = starter.start(method.name(), received, |pause| self.report(pause)).await;
            last = Some((number, refusal));
        }

        // The last `pop` has released the claim, so `drop` must not discard later messages.
        self.has_emptied = true;
        self.report(Pause::Begins);
    }

    fn mailboxes(&self) -> &Mailboxes {
        self.shared.mailboxes_of(self.proof)
    }

    /// Tells the sender which messages have started or were refused. With `Pause::Moving`, the
    /// receipt also says that the next message waits behind other senders that make progress.
    fn report(&mut self, pause: Pause) {
        let now = self.shared.node.runtime.now();
        self.report_at = now.mono + RECEIPT_INTERVAL;
        let is_moving = pause == Pause::Moving;
        let adapt = |receipt: Receipt, _| if is_moving { receipt.moving() } else { receipt };
        self.mailbox.report(now, None, adapt);
    }
}

/// Discards the queued messages if the task is dropped early, which happens when its node ends.
impl Drop for MailboxTask {
    fn drop(&mut self) {
        while !self.has_emptied && self.mailboxes().pop(&self.mailbox, None).is_some() {}
    }
}
