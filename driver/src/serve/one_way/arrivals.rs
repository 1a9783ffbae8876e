//! [`Arrivals`]: delivers the one-way messages that arrive on one link to the mailboxes (receive
//! queues) kept for its peer (`docs/protocol.md` §5.6.3).
//!
//! A message's *label* has its mailbox and its number. Only the holder of a mailbox's *claim* may
//! start its messages, which keeps them in order. A *visit* is a series of consecutive messages of
//! one batch to the same mailbox.
//!
//! A *receipt* acknowledges all messages of a mailbox up to a number, and has a flag that asks the
//! peer to send dropped ones again.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use chinwag_core::__driver::rpc::channel::{Arrival, Label, Origin, Receipt};
use chinwag_core::rpc::MailboxId;
use chinwag_core::time::Now;

use super::mailbox::{Mailbox, Outcome};
use super::mailbox_task::MailboxTask;
use super::starter::{ReceivedRequest, start};
use crate::link::handle::Link;
use crate::link::handle::PeerMethod;
use crate::serve::registry::RegisteredMethod;
use crate::shared::SharedRef;

pub(in crate::serve) struct Arrivals {
    shared: SharedRef,
    link: Arc<Link>,
    /// The key of the record that holds the peer's mailboxes. It is set from the peer's hello until
    /// the link closes.
    origin: Option<Origin>,
    /// The labels of the messages that are still to be delivered, in the order of their arrival.
    labels: VecDeque<Label>,
    /// The mailboxes to which this link has brought messages. They send their receipts over it.
    mailboxes: BTreeMap<MailboxId, Arc<Mailbox>>,
    /// A cache of method names, indexed by the number that the peer has given each method.
    methods: Vec<Option<Arc<PeerMethod>>>,
    visit: Option<Visit>,
}

/// The delivery state for consecutive messages of one batch to the same mailbox. One receipt
/// acknowledges them all.
struct Visit {
    id: MailboxId,
    mailbox: Arc<Mailbox>,
    /// Whether this link holds the mailbox's claim.
    has_claim: bool,
    /// Whether a message was dropped, so that the receipt must make the peer send it again.
    has_dropped: bool,
    /// The number and result of the last message that was started inline. It is recorded for the
    /// receipt when the mailbox is next locked.
    last: Option<Outcome>,
}

/// The result of delivering a received one-way message.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(in crate::serve) enum Delivery {
    /// The handler was polled inline, in the link's task.
    InPlace,
    Queued,
    /// The message was a duplicate, or was dropped.
    NotTaken,
}

impl Arrivals {
    pub(in crate::serve) fn new(shared: SharedRef, link: Arc<Link>) -> Self {
        Self {
            shared,
            link,
            origin: None,
            labels: VecDeque::new(),
            mailboxes: BTreeMap::new(),
            methods: Vec::new(),
            visit: None,
        }
    }

    /// Finds or creates the record of the peer's mailboxes, and sends the peer that record's id,
    /// which its one-way messages wait for. Call it once the peer's hello is accepted.
    #[cold]
    pub(in crate::serve) fn connect(&mut self) {
        self.origin = self
            .link
            .name_record(|origin| self.shared.mailboxes_of(self.link.proof()).connect(origin));
    }

    /// Starts a one-way message's handler inline, or queues the message in its mailbox. Discards a
    /// message that is a duplicate, is out of order, or does not fit. `short` is the message's
    /// method, if its handler may run in the link's task.
    pub(in crate::serve) fn deliver(
        &mut self,
        now: Now,
        method_id: u16,
        short: Option<&Arc<dyn RegisteredMethod>>,
        received: ReceivedRequest,
    ) -> Delivery {
        if self.labels.is_empty() {
            self.link.take_labels(&mut self.labels);
        }
        let Some(label) = self.labels.pop_front() else { return Delivery::NotTaken };

        let id = label.mailbox;
        if self.visit.as_ref().is_none_or(|visit| visit.id != id) {
            self.end_visit(now);
            self.visit = self.begin_visit(id);
        }

        // Drop the message if the peer has too many mailboxes, or has not announced the method.
        let method = method_of(&mut self.methods, &self.link, method_id);
        let (Some(visit), Some(method)) = (&mut self.visit, method) else {
            self.link.send_receipt(now, id, Receipt::default().dropped());
            return Delivery::NotTaken;
        };

        // Take only the next number. The receipt answers a duplicate, and reports a message that
        // has skipped a number as dropped. Locking also records the previous message's result.
        let mut queue = visit.mailbox.lock(visit.last.take());
        let arrival = queue.intake.judge(label);
        if arrival != Arrival::Next {
            visit.has_dropped |= arrival == Arrival::Early;
            return Delivery::NotTaken;
        }

        if !queue.is_claimed {
            queue.is_claimed = true;
            visit.has_claim = true;
        }

        // A short handler starts here if it overtakes no other message.
        let handlers = &visit.mailbox.handlers;
        let may_begin = visit.has_claim && queue.is_empty() && handlers.have_room();
        if may_begin && let Some(registered) = short {
            queue.intake.take(label);
            // The handler is user code, so it runs with the mailbox unlocked.
            drop(queue);
            // A handler that starts inline holds neither a serial permit nor one of `handlers_max`.
            let refusal = start(&self.shared, handlers, registered, received, None, None);
            visit.last = Some((label.number, refusal));
            return Delivery::InPlace;
        }

        if self.shared.mailboxes_of(self.link.proof()).push(
            &mut queue,
            method,
            received,
            label.number,
        ) {
            queue.intake.take(label);
            return Delivery::Queued;
        }

        // There is no memory for the message, so the peer has to repeat it.
        visit.has_dropped = true;
        Delivery::NotTaken
    }

    /// Looks up the peer's mailbox `id` to deliver consecutive messages to it. Returns `None` if
    /// the peer has too many mailboxes.
    fn begin_visit(&mut self, id: MailboxId) -> Option<Visit> {
        let mailbox = match self.mailboxes.get(&id) {
            Some(mailbox) => mailbox.clone(),
            None => {
                let mailbox = self.shared.mailboxes_of(self.link.proof()).of(self.origin?, id)?;
                mailbox.attach(&self.link);
                self.mailboxes.insert(id, mailbox.clone());
                mailbox
            }
        };
        Some(Visit { id, mailbox, has_claim: false, has_dropped: false, last: None })
    }

    /// Finishes delivering to the current mailbox, and sends its receipt. If this link holds the
    /// claim (the right to start the mailbox's messages), it releases the claim, or passes it to a
    /// new task if messages are queued.
    fn end_visit(&mut self, now: Now) {
        let Some(Visit { mailbox, has_claim, has_dropped, last, .. }) = self.visit.take() else {
            return;
        };

        let needs_task = {
            let mut queue = mailbox.lock(last);
            if has_claim && queue.is_empty() {
                queue.is_claimed = false;
            }
            has_claim && !queue.is_empty()
        };
        if needs_task {
            MailboxTask::spawn(&self.shared, mailbox.clone(), self.link.proof());
        }

        // The receipt goes to all of the mailbox's links, but a drop concerns only this one.
        mailbox.report(now, Some(&self.link), |receipt, is_here| {
            if is_here && has_dropped { receipt.dropped() } else { receipt }
        });
    }

    /// Queues the acknowledgements for the batch's messages. It need not wake the link's task,
    /// which writes next.
    #[inline]
    pub(in crate::serve) fn end_batch(&mut self, now: Now) {
        if self.visit.is_some() {
            self.end_visit(now);
        }
    }

    /// Detaches the closed link from the peer's mailboxes. Queued messages are still handled.
    pub(in crate::serve) fn finish(&mut self) {
        self.end_visit(self.shared.node.runtime.now());
        for mailbox in std::mem::take(&mut self.mailboxes).into_values() {
            mailbox.detach(&self.link);
        }
        if let Some(origin) = self.origin.take() {
            self.shared.mailboxes_of(self.link.proof()).disconnect(origin);
        }
    }
}

/// Returns the names of the method that the peer has numbered `id`, and caches them in `methods`.
/// Returns `None` if the peer has not announced that number.
#[inline]
fn method_of<'a>(
    methods: &'a mut Vec<Option<Arc<PeerMethod>>>,
    link: &Link,
    id: u16,
) -> Option<&'a Arc<PeerMethod>> {
    let place = usize::from(id);
    if methods.len() <= place {
        methods.resize(place + 1, None);
    }
    if methods[place].is_none() {
        methods[place] = link.method(id).map(Arc::new);
    }
    methods[place].as_ref()
}
