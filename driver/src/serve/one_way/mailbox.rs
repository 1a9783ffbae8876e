//! [`Mailbox`]: a queue of one peer's one-way messages whose handlers have not started yet
//! (`docs/protocol.md` §5.6.3).
//!
//! Only the holder of a mailbox's *claim* may start its messages, which keeps them in order. The
//! receiving link holds the claim while each message can start at once. Otherwise a task holds it
//! until the mailbox is empty.

use std::collections::{BTreeMap, VecDeque};
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::sync::{Arc, Mutex, MutexGuard};

use bytes::Bytes;
use chinwag_core::__driver::rpc::channel::{Intake, Origin, Receipt, Records, Token};
use chinwag_core::rpc::config::COPY_LEN_MAX;
use chinwag_core::rpc::{Code, MailboxId};
use chinwag_core::time::Now;
use rkyv::util::AlignedVec;

use super::handlers::{AllHandlers, Handlers};
use super::starter::ReceivedRequest;
use crate::base::limits::{LETTER_HELD, MAILBOX_HELD, MAILBOX_LEN_MAX};
use crate::base::sync::lock;
use crate::base::warned::Warned;
use crate::life::state::NodeState;
use crate::link::handle::Link;
use crate::link::handle::PeerMethod;

/// All mailboxes (receive queues for one-way messages) of a node, grouped by sender. Lock `records`
/// before any mailbox.
pub(crate) struct Mailboxes {
    records: Mutex<Records<Arc<Mailbox>>>,
    /// The bytes queued in all mailboxes. Above `len_max`, further messages are dropped.
    len: AtomicUsize,
    len_max: usize,
    pub(super) handlers: Arc<AllHandlers>,
    /// The rate limiter for warnings about failed handlers, and services that delay a mailbox.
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
    /// The open links that have brought messages to this mailbox. Every receipt is sent on all of
    /// them.
    links: Arc<[Arc<Link>]>,
}

/// A one-way message queued in a mailbox. It names its method, and the service is looked up only
/// when the message starts.
pub(super) struct Queued {
    pub(super) method: Arc<PeerMethod>,
    pub(super) received: ReceivedRequest,
    /// The number of the message in its channel.
    pub(super) number: u64,
    /// The bytes charged to the mailbox for this message, including overhead.
    len: usize,
}

/// The result of starting a one-way message: its number, and the error code if it was refused.
pub(super) type Outcome = (u64, Option<Code>);

impl Mailboxes {
    /// Creates mailboxes that may use one in `divisor` of the node's limits.
    pub(crate) fn new(node: &NodeState, seed: u64, divisor: usize) -> Self {
        Self {
            records: Mutex::new(Records::new(&node.rpc, seed)),
            len: AtomicUsize::new(0),
            len_max: (node.budget.max() / divisor).max(MAILBOX_LEN_MAX),
            handlers: AllHandlers::new(node, divisor),
            warned: Mutex::default(),
        }
    }

    /// Returns the methods whose handlers the node's end has dropped, each with their number.
    pub(crate) fn dropped_handlers(&self) -> BTreeMap<String, usize> {
        self.handlers.dropped()
    }

    pub(super) fn connect(&self, origin: Origin) -> Token {
        lock(&self.records).connect(origin)
    }

    pub(super) fn disconnect(&self, origin: Origin) {
        lock(&self.records).disconnect(origin, |mailbox| lock(&mailbox.queue).is_claimed);
    }

    /// Returns the mailbox `id` of the connected sender `origin`, creating it if necessary. Returns
    /// `None` if the sender has too many mailboxes.
    pub(super) fn of(&self, origin: Origin, id: MailboxId) -> Option<Arc<Mailbox>> {
        let make = || {
            let handlers = Handlers::new(&self.handlers, false);
            Arc::new(Mailbox { id, queue: Mutex::default(), handlers })
        };
        lock(&self.records).channel(origin, id, make).cloned()
    }

    /// Queues a message. Returns `false`, and drops the message, if this mailbox would exceed
    /// `MAILBOX_LEN_MAX` bytes or all mailboxes together exceed the node's limit (`held_max`).
    pub(super) fn push(
        &self,
        queue: &mut Queue,
        method: &Arc<PeerMethod>,
        mut received: ReceivedRequest,
        number: u64,
    ) -> bool {
        // Only a small body is charged to the mailbox. A large body has a buffer of its own, which
        // is charged to the connection's request budget.
        let is_small = received.len() <= COPY_LEN_MAX;
        let name = method.name();
        let mut len = LETTER_HELD + name.service.len() + name.method.len();
        len += received.request.headers.encoded_len();
        if is_small {
            len += received.len();
        }

        // The first message also pays for the mailbox's task, and for what remains of its link if
        // that closes.
        if queue.entries.is_empty() {
            len += MAILBOX_HELD;
        }

        if self.len.load(Relaxed) > self.len_max || queue.len + len > MAILBOX_LEN_MAX {
            return false;
        }

        if is_small {
            copy_out(&mut received);
        }
        self.len.fetch_add(len, Relaxed);
        queue.len += len;
        queue.entries.push_back(Queued { method: method.clone(), received, number, len });
        true
    }

    /// Records the result `last` of the previous message, and removes and returns the next message.
    /// If there is none, releases the claim (the right to start this mailbox's messages).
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
    /// Locks the queue, and records `last`, the result of the message started last, for the next
    /// receipt.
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

    /// Queues the mailbox's receipt on every attached link, and wakes their tasks. `here` is the
    /// link whose task is calling, and is not woken. `adapt` may change the receipt for each link;
    /// its flag says whether that link is `here`.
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
                link.task_waker.wake();
            }
        }
    }
}

impl Queue {
    pub(super) fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    /// Frees the spare capacity of an empty queue. Keeps room for four entries if a link is
    /// attached.
    fn shrink(&mut self) {
        if self.entries.is_empty() {
            self.entries.shrink_to(if self.links.is_empty() { 0 } else { 4 });
        }
    }
}

/// Copies the body and attachments of a small message into buffers of their own. Otherwise the
/// queued message would keep alive the read buffer that it shares with other messages.
fn copy_out(received: &mut ReceivedRequest) {
    for part in std::iter::once(&mut received.body).chain(&mut *received.request.attachments) {
        let mut copy = AlignedVec::<16>::with_capacity(part.len().max(1));
        copy.extend_from_slice(part);
        *part = Bytes::from_owner(copy);
    }
}
