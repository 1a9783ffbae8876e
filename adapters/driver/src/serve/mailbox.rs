//! [`Mailbox`]: the one-way messages of one sender that have arrived and not begun
//! (`docs/protocol.md` §5.6).
//!
//! One task makes the first polls of their handlers, in order. A handler that waits goes on as a
//! task of its own. While there are as many of those as may be, the mailbox pauses, and so in the
//! end does the sender.

use std::collections::{BTreeMap, VecDeque};
use std::net::SocketAddr;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, Weak};

use bytes::Bytes;
use chinwag_core::id::{Epoch, NodeId};
use chinwag_core::rpc::Config;
use chinwag_core::rpc::config::{COPY_LEN_MAX, MAILBOX_WINDOW};
use chinwag_core::time::Instant;
use rkyv::util::AlignedVec;

use super::context::{Caller, InboundRequest};
use super::one_way::{Handlers, Turnstile};
use super::registry::Endpoint;
use crate::base::limits::{LETTER_HELD, MAILBOX_HELD, MAILBOX_LEN_MAX};
use crate::base::milestone::Milestone;
use crate::base::sync::lock;
use crate::link::handle::Link;

/// The mailboxes of a node.
#[derive(Default)]
pub(crate) struct Mailboxes {
    /// That of its messages to itself.
    pub(crate) local: Arc<Mailbox>,
    /// One for each run of a peer, whichever connection brings its messages.
    of_peers: Mutex<BTreeMap<(NodeId, Epoch, SocketAddr), Weak<Mailbox>>>,
    /// Bytes that wait in those of peers.
    len: Arc<AtomicUsize>,
    /// For the serial handlers of each service.
    turnstiles: Mutex<BTreeMap<&'static str, Arc<Turnstile>>>,
}

/// A one-way message that is ready to begin.
pub(crate) struct Letter {
    pub(crate) endpoint: Arc<dyn Endpoint>,
    pub(crate) caller: Caller,
    pub(crate) request: InboundRequest,
    pub(crate) body: Bytes,
}

/// A letter in its mailbox.
pub(super) struct Queued {
    pub(super) letter: Letter,
    /// The connection that brought it; `None` if this node sent it.
    pub(super) link: Option<Weak<Link>>,
    /// Bytes of all earlier letters of the mailbox. It serves as the letter's number.
    offset: u64,
    len: usize,
    /// Whether its sender, on this node, waits until it is within the window.
    is_awaited: bool,
}

#[derive(Default)]
pub(crate) struct Mailbox {
    queue: Mutex<Queue>,
    /// Bytes that wait in all mailboxes of peers; `None` in the local one.
    node_len: Option<Arc<AtomicUsize>>,
    pub(super) handlers: Arc<Handlers>,
    /// The offset below which all letters have begun or were dropped.
    pub(crate) settled: Milestone,
}

#[derive(Default)]
struct Queue {
    letters: VecDeque<Queued>,
    len: usize,
    /// Bytes of those for which no sender waits.
    unawaited_len: usize,
    /// The offset of the next letter.
    end: u64,
    /// The offset of the last letter that was detached.
    detached: Option<u64>,
    has_task: bool,
    moved_at: Instant,
}

/// Where a letter was put.
pub(crate) struct Place {
    pub(crate) offset: u64,
    /// Whether the mailbox has no task, so that one has to be started.
    pub(crate) needs_task: bool,
}

impl Mailboxes {
    /// The mailbox of a peer.
    pub(super) fn of(&self, caller: Caller) -> Arc<Mailbox> {
        let mut of_peers = lock(&self.of_peers);
        let key = (caller.id, caller.epoch, caller.addr);
        of_peers.get(&key).and_then(Weak::upgrade).unwrap_or_else(|| {
            of_peers.retain(|_, mailbox| mailbox.strong_count() > 0);
            let node_len = Some(self.len.clone());
            let mailbox = Arc::new(Mailbox { node_len, ..Mailbox::default() });
            of_peers.insert(key, Arc::downgrade(&mailbox));
            mailbox
        })
    }

    pub(super) fn turnstile(&self, service: &'static str) -> Arc<Turnstile> {
        lock(&self.turnstiles).entry(service).or_default().clone()
    }
}

impl Mailbox {
    /// Whether every letter has begun, so that the next one may begin where it arrives.
    pub(super) fn is_idle(&self) -> bool {
        !lock(&self.queue).has_task
    }

    /// Queues a letter of a peer. `None`: the peer has sent far beyond its window, or the letters
    /// of all peers have `held_max` bytes.
    pub(super) fn push_remote(
        &self,
        now: Instant,
        mut letter: Letter,
        link: &Arc<Link>,
        held_max: usize,
    ) -> Option<Place> {
        // A large body has a buffer of its own, and is charged to the request budget.
        let is_small = letter.len() <= COPY_LEN_MAX;
        let body_len = if is_small { letter.len() } else { 0 };
        let mut len = body_len + letter.request.headers.encoded_len() + LETTER_HELD;
        if is_small {
            letter.copy_out();
        }
        let (link, node_len) = (Arc::downgrade(link), self.node_len.as_ref()?);
        let mut queue = lock(&self.queue);
        let last = queue.letters.back().and_then(|last| last.link.as_ref());
        if last.is_none_or(|last| !last.ptr_eq(&link)) {
            len += MAILBOX_HELD;
        }
        let is_exhausted = node_len.load(Ordering::Relaxed) > held_max.max(MAILBOX_LEN_MAX);
        if is_exhausted || queue.len + len > MAILBOX_LEN_MAX {
            return None;
        }
        node_len.fetch_add(len, Ordering::Relaxed);
        Some(
            queue.push(now, Queued { letter, link: Some(link), offset: 0, len, is_awaited: false }),
        )
    }

    /// Queues a letter of this node, within the limits of a queue to a peer.
    pub(crate) fn push_local(
        &self,
        now: Instant,
        letter: Letter,
        is_awaited: bool,
        limits: &Config,
    ) -> Option<Place> {
        let len = letter.len() + letter.request.headers.encoded_len() + LETTER_HELD;
        let mut queue = lock(&self.queue);
        let has_room = is_awaited || queue.unawaited_len + len <= limits.request_budget as usize;
        if !has_room || queue.len + len > limits.waiting_len_max {
            return None;
        }
        Some(queue.push(now, Queued { letter, link: None, offset: 0, len, is_awaited }))
    }

    /// What [`Mailbox::settled`] has to reach for the letter at `offset` to be within the window.
    pub(crate) fn window_of(offset: u64) -> u64 {
        (offset + 1).saturating_sub(MAILBOX_WINDOW as u64)
    }

    /// The offset of the next letter.
    pub(crate) fn end(&self) -> u64 {
        lock(&self.queue).end
    }

    /// When a letter last left the queue, or came into an idle mailbox.
    pub(crate) fn moved_at(&self) -> Instant {
        lock(&self.queue).moved_at
    }

    /// Takes back a letter of this node. Returns `false` if it is about to begin, or has.
    pub(crate) fn withdraw(&self, offset: u64) -> bool {
        let withdrawn = {
            let mut queue = lock(&self.queue);
            queue.find(offset).and_then(|at| queue.remove(at))
        };
        withdrawn.is_some()
    }

    /// Lets a letter of this node stay without its sender, if the queue has room for that.
    pub(crate) fn detach(&self, offset: u64, limits: &Config) -> bool {
        let mut queue = lock(&self.queue);
        let Some(at) = queue.find(offset) else { return false };
        let unawaited_len = queue.unawaited_len + queue.letters[at].len;
        let has_room = unawaited_len <= limits.request_budget as usize;
        if has_room && std::mem::take(&mut queue.letters[at].is_awaited) {
            (queue.unawaited_len, queue.detached) =
                (unawaited_len, queue.detached.max(Some(offset)));
        }
        has_room
    }

    /// Whether a letter that was detached still waits.
    pub(crate) fn has_detached(&self) -> bool {
        let queue = lock(&self.queue);
        queue.letters.front().is_some_and(|first| Some(first.offset) <= queue.detached)
    }

    /// Takes out the next letter for the mailbox's task, which has begun all earlier ones. After
    /// `None` the task has to end.
    pub(super) fn pop(&self, now: Instant) -> Option<Queued> {
        let (next, settled) = {
            let mut queue = lock(&self.queue);
            let next = queue.remove(0);
            (queue.has_task, queue.moved_at) = (next.is_some(), now);
            if next.is_none() {
                // One burst must not be paid for for ever.
                queue.letters.shrink_to(64);
            }
            let settled = next.as_ref().map_or(queue.end, |next| next.offset);
            (next, settled)
        };
        match (&self.node_len, &next) {
            (Some(len), Some(next)) => _ = len.fetch_sub(next.len, Ordering::Relaxed),
            (Some(_), None) => {}
            (None, _) => self.settled.advance(settled),
        }
        next
    }
}

impl Queue {
    /// Gives `queued` the next offset.
    fn push(&mut self, now: Instant, queued: Queued) -> Place {
        let place = Place { offset: self.end, needs_task: !self.has_task };
        if place.needs_task {
            (self.has_task, self.moved_at) = (true, now);
        }
        (self.len, self.end) = (self.len + queued.len, self.end + queued.len as u64);
        self.unawaited_len += usize::from(!queued.is_awaited) * queued.len;
        self.letters.push_back(Queued { offset: place.offset, ..queued });
        place
    }

    fn remove(&mut self, at: usize) -> Option<Queued> {
        let queued = self.letters.remove(at)?;
        self.len -= queued.len;
        self.unawaited_len -= usize::from(!queued.is_awaited) * queued.len;
        Some(queued)
    }

    fn find(&self, offset: u64) -> Option<usize> {
        self.letters.binary_search_by_key(&offset, |queued| queued.offset).ok()
    }
}

impl Letter {
    /// Bytes of its body and its attachments.
    pub(crate) fn len(&self) -> usize {
        self.body.len() + self.request.attachments.iter().map(Bytes::len).sum::<usize>()
    }

    /// A small body shares its memory with those that came beside it. Copied, it keeps none of
    /// them alive while it waits.
    fn copy_out(&mut self) {
        for part in std::iter::once(&mut self.body).chain(&mut self.request.attachments) {
            let mut copy = AlignedVec::<16>::with_capacity(part.len().max(1));
            copy.extend_from_slice(part);
            *part = Bytes::from_owner(copy);
        }
    }
}
