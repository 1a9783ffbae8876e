//! [`Inbox`]: one subscription's queue of messages and gaps (notices of lost messages).

use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;

use chinwag::monitoring::Counter;
use chinwag::protocol::time::WallTime;
use chinwag::{Bytes, NodeId};

use super::item::GapReason;
use super::wire::OVERHEAD_LEN;
use crate::mesh::protocol::{Effects, TaskWaker};

/// Consecutive encoded messages with the same publisher, topic and type. `lens` has the length of
/// each message in `bytes`.
pub(super) struct MessageBatch {
    pub(super) from: NodeId,
    pub(super) layout: u64,
    pub(super) lens: Vec<u32>,
    pub(super) bytes: Bytes,
}

impl MessageBatch {
    /// Returns the bytes that the batch counts against a queue's capacity, including overhead.
    fn len(&self) -> usize {
        2 * OVERHEAD_LEN + size_of_val(&self.lens[..]) + self.bytes.len()
    }
}

pub(super) enum Queued {
    Batch(Arc<MessageBatch>),
    Gap(NodeId, GapReason),
}

/// The settings that all subscriptions of a node share: the queue capacity, and the metric that
/// counts gaps (losses of messages).
#[derive(Default)]
pub(super) struct Terms {
    /// The capacity of a subscription's queue, in bytes. Above it, new batches are dropped.
    pub(super) len_max: usize,
    pub(super) gaps: Counter,
}

pub(super) struct Inbox {
    pub(super) waker: TaskWaker,
    /// The time at which `subscribe` has returned. Messages missed before then are no loss.
    pub(super) opened_at: Option<WallTime>,
    topic: Arc<str>,
    /// The fingerprint of the subscribed type.
    layout: u64,
    terms: Arc<Terms>,
    queue: VecDeque<Queued>,
    len: usize,
    /// The publishers whose last queued item is a gap (a notice of lost messages). That gap also
    /// covers further losses, so gaps need not count against the queue's capacity.
    gapped: BTreeSet<NodeId>,
    /// The gap reasons already logged for this subscription. Each is logged only once.
    logged: Vec<GapReason>,
}

impl Inbox {
    pub(super) fn new(topic: Arc<str>, layout: u64, waker: TaskWaker, terms: Arc<Terms>) -> Self {
        Self {
            waker,
            opened_at: None,
            topic,
            layout,
            terms,
            queue: VecDeque::new(),
            len: 0,
            gapped: BTreeSet::new(),
            logged: Vec::new(),
        }
    }

    pub(super) fn push(&mut self, batch: &Arc<MessageBatch>, effects: &mut Effects) {
        if batch.layout != self.layout {
            self.push_gap(batch.from, GapReason::OtherLayout, effects);
            return;
        }
        if self.len > self.terms.len_max {
            self.push_gap(batch.from, GapReason::Overflow, effects);
            return;
        }

        self.len += batch.len();
        self.gapped.remove(&batch.from);
        self.enqueue(Queued::Batch(batch.clone()), effects);
    }

    pub(super) fn push_gap(&mut self, from: NodeId, reason: GapReason, effects: &mut Effects) {
        if self.gapped.insert(from) {
            self.note_gap(from, reason, effects);
            self.enqueue(Queued::Gap(from, reason), effects);
        }
    }

    /// Counts a gap (a loss of messages) in the metric. Logs a warning the first time for each
    /// reason that the application causes: overflow, a type mismatch, or a malformed message.
    pub(super) fn note_gap(&mut self, from: NodeId, reason: GapReason, effects: &mut Effects) {
        self.terms.gaps.add(1);

        let is_of_cluster = matches!(reason, GapReason::Disconnected | GapReason::Late);
        if !is_of_cluster && !self.logged.contains(&reason) {
            self.logged.push(reason);
            let topic = &self.topic;
            effects.warn(format!("messages of member {from} to {topic:?} are lost: {reason}"));
        }
    }

    fn enqueue(&mut self, item: Queued, effects: &mut Effects) {
        if self.queue.is_empty() {
            effects.wake(&self.waker);
        }
        self.queue.push_back(item);
    }

    pub(super) fn pop(&mut self) -> Option<Queued> {
        let item = self.queue.pop_front()?;
        match &item {
            Queued::Batch(batch) => self.len -= batch.len(),
            Queued::Gap(from, _) => _ = self.gapped.remove(from),
        }
        Some(item)
    }
}
