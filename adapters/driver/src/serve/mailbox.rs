//! [`Mailbox`]: the one-way messages of one channel of a peer that have arrived and not begun
//! (`docs/protocol.md` §5.6.3).
//!
//! Only the holder of a mailbox's *claim* begins its messages. That is the link which brings them,
//! for as long as each can begin at once, and then a task until the mailbox is empty.

use std::collections::VecDeque;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::sync::{Arc, Mutex, MutexGuard, Weak};

use bytes::Bytes;
use chinwag_core::rpc::Code;
use chinwag_core::rpc::channel::{Intake, MailboxId, Origin, Receipt, Records, Token};
use chinwag_core::rpc::config::COPY_LEN_MAX;
use chinwag_core::time::Now;
use rkyv::util::AlignedVec;

use super::handlers::{AllHandlers, Handlers};
use super::one_way::Parcel;
use crate::base::limits::{LETTER_HELD, MAILBOX_HELD, MAILBOX_LEN_MAX};
use crate::base::state::NodeState;
use crate::base::sync::lock;
use crate::base::warned::Warned;
use crate::link::handle::Link;
use crate::link::handle::PeerMethod;

/// The mailboxes of a node. Its records are locked before a mailbox.
pub(crate) struct Mailboxes {
    records: Mutex<Records<Arc<Mailbox>>>,
    /// Bytes that wait in all mailboxes, and that may.
    len: AtomicUsize,
    len_max: usize,
    pub(super) handlers: Arc<AllHandlers>,
    /// Slow services of which the log has warned.
    pub(super) warned: Mutex<Warned>,
}

pub(super) struct Mailbox {
    id: MailboxId,
    queue: Mutex<Queue>,
    pub(super) handlers: Arc<Handlers>,
}

#[derive(Default)]
pub(super) struct Queue {
    pub(super) intake: Intake,
    pub(super) is_claimed: bool,
    entries: VecDeque<Queued>,
    len: usize,
    /// The open links that have brought numbered messages. Each gets every receipt.
    links: Arc<[Arc<Link>]>,
}

/// A message in its mailbox. It holds no service: that is looked up when the message begins.
pub(super) struct Queued {
    pub(super) method: Arc<PeerMethod>,
    pub(super) parcel: Parcel,
    pub(super) confirm: Confirm,
    /// Bytes that it counts.
    len: usize,
}

/// The way in which the sender learns that a message is settled.
pub(super) enum Confirm {
    /// By a receipt that covers this number.
    Number(u64),
    /// By the counts of the link that brought it: the sender has no channels.
    Count(Weak<Link>),
}

/// A numbered message that has begun, or was refused with a code.
pub(super) type Outcome = (u64, Option<Code>);

impl Mailboxes {
    pub(super) fn new(node: &NodeState, seed: u64) -> Self {
        Self {
            records: Mutex::new(Records::new(&node.rpc, seed)),
            len: AtomicUsize::new(0),
            len_max: node.budget.max().max(MAILBOX_LEN_MAX),
            handlers: AllHandlers::new(node),
            warned: Mutex::default(),
        }
    }

    pub(super) fn connect(&self, origin: Origin) -> Token {
        lock(&self.records).connect(origin)
    }

    pub(super) fn disconnect(&self, origin: Origin) {
        lock(&self.records).disconnect(origin, |mailbox| lock(&mailbox.queue).is_claimed);
    }

    /// Returns a mailbox of a connected sender; `None` if it has too many.
    pub(super) fn of(&self, origin: Origin, id: MailboxId) -> Option<Arc<Mailbox>> {
        let make = || {
            let handlers = Handlers::new(&self.handlers, false);
            Arc::new(Mailbox { id, queue: Mutex::default(), handlers })
        };
        lock(&self.records).channel(origin, id, make).cloned()
    }

    /// Queues a message. Returns `false` if its sender is far beyond its window, or if the messages
    /// of all peers have `held_max` bytes.
    pub(super) fn push(
        &self,
        queue: &mut Queue,
        method: &Arc<PeerMethod>,
        mut parcel: Parcel,
        confirm: Confirm,
    ) -> bool {
        // A large body has a buffer of its own, and is charged to the request budget.
        let is_small = parcel.len() <= COPY_LEN_MAX;
        let name = method.name();
        let mut len = LETTER_HELD + name.service.len() + name.method.len();
        len += parcel.request.headers.encoded_len() + if is_small { parcel.len() } else { 0 };
        if queue.entries.back().is_none_or(|last| !last.confirm.is_like(&confirm)) {
            len += MAILBOX_HELD;
        }
        if self.len.load(Relaxed) > self.len_max || queue.len + len > MAILBOX_LEN_MAX {
            return false;
        }
        if is_small {
            copy_out(&mut parcel);
        }
        self.len.fetch_add(len, Relaxed);
        queue.len += len;
        queue.entries.push_back(Queued { method: method.clone(), parcel, confirm, len });
        true
    }

    /// Settles the last message of the claim's holder, and takes out the next one. After `None` the
    /// claim is free.
    pub(super) fn pop(&self, mailbox: &Mailbox, last: Option<Outcome>) -> Option<Queued> {
        let mut queue = mailbox.lock(last);
        let Some(next) = queue.entries.pop_front() else {
            queue.is_claimed = false;
            queue.shrink();
            return None;
        };
        queue.len -= next.len;
        self.len.fetch_sub(next.len, Relaxed);
        Some(next)
    }
}

impl Mailbox {
    /// Locks the queue, and settles the last message of the claim's holder.
    #[inline]
    pub(super) fn lock(&self, last: Option<Outcome>) -> MutexGuard<'_, Queue> {
        let mut queue = lock(&self.queue);
        if let Some((number, refusal)) = last {
            queue.intake.settle(number, refusal);
        }
        queue
    }

    pub(super) fn attach(&self, link: &Arc<Link>) {
        let mut queue = lock(&self.queue);
        queue.links = queue.links.iter().chain([link]).cloned().collect();
    }

    pub(super) fn detach(&self, link: &Link) {
        let mut queue = lock(&self.queue);
        queue.links = queue.links.iter().filter(|other| other.key != link.key).cloned().collect();
        queue.shrink();
    }

    /// Sends the receipt, as `adapt` makes it for each link. It wakes the tasks of all links but
    /// `here`, whose task this is.
    pub(super) fn report(
        &self,
        now: Now,
        here: Option<&Link>,
        adapt: impl Fn(Receipt, bool) -> Receipt,
    ) {
        let (receipt, links) = {
            let queue = lock(&self.queue);
            (queue.intake.receipt(), queue.links.clone())
        };
        for link in &*links {
            let is_here = here.is_some_and(|here| here.key == link.key);
            link.send_receipt(now, self.id, adapt(receipt, is_here));
            if !is_here {
                link.bell.ring();
            }
        }
    }
}

impl Queue {
    pub(super) fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    /// Gives back the memory of a burst; all of it if the sender has no connection.
    fn shrink(&mut self) {
        if self.entries.is_empty() {
            self.entries.shrink_to(if self.links.is_empty() { 0 } else { 4 });
        }
    }
}

impl Confirm {
    /// Whether a message confirmed by `other` keeps no further link alive.
    fn is_like(&self, other: &Self) -> bool {
        match (self, other) {
            (Self::Count(one), Self::Count(other)) => one.ptr_eq(other),
            (_, other) => matches!(other, Self::Number(_)),
        }
    }
}

/// A small body shares its memory with those that came beside it. Copied, it keeps none of them
/// alive while it waits.
fn copy_out(parcel: &mut Parcel) {
    for part in std::iter::once(&mut parcel.body).chain(&mut *parcel.request.attachments) {
        let mut copy = AlignedVec::<16>::with_capacity(part.len().max(1));
        copy.extend_from_slice(part);
        *part = Bytes::from_owner(copy);
    }
}
