//! [`Subscribers`]: this node's subscriptions, and which of them each publisher has confirmed.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use chinwag::cluster::Snapshot;
use chinwag::monitoring::Gauge;
use chinwag::protocol::time::{Now, WallTime};
use chinwag::{Bytes, NodeId, View};

use super::Messages;
use super::absent::Absent;
use super::inbox::{Inbox, MessageBatch, Terms};
use super::item::GapReason;
use super::wire::{ALIGN, Added, ArchivedRecord, OVERHEAD_LEN, Publication, Request, Update};
use crate::error::SubscribeError;
use crate::limits::TOPICS_MAX;
use crate::mesh::ANY_VERSION;
use crate::mesh::protocol::{Detached, Effects, Refusal, Run, Sink, TaskWaker};

/// The size in bytes at which a subscription request is full. Further topic names go into the next
/// request.
const REQUEST_LEN: usize = 48 * 1024;

/// The receiving side of the topics. It tells each publisher this node's topics, and queues the
/// incoming messages for the local subscriptions.
#[derive(Default)]
pub(crate) struct Subscribers {
    numbers: BTreeMap<Arc<str>, u64>,
    /// The subscribed topics by their sequence numbers, which rise in the order of subscribing.
    topics: BTreeMap<u64, Topic>,
    last_number: u64,
    streams: BTreeMap<Run, PublisherStream>,
    /// The publishers that missed a confirmation deadline. `subscribe` does not wait for them
    /// until they have confirmed all topics.
    late: BTreeSet<Run>,
    pub(super) absent: Absent,
    terms: Arc<Terms>,
    topic_count: Gauge,
}

/// The key of one subscription: the number of its topic, and the number of its queue.
#[derive(Clone, Copy)]
pub(super) struct InboxId {
    pub(super) topic: u64,
    inbox: u64,
}

struct Topic {
    name: Arc<str>,
    inboxes: BTreeMap<u64, Inbox>,
}

/// The state of the stream from one publisher: which topics were sent to it, and which it
/// confirmed.
#[derive(Default)]
struct PublisherStream {
    waker: TaskWaker,
    /// The highest sequence number of a topic sent to the publisher, or `None` before the first
    /// request.
    sent: Option<u64>,
    /// The topics that this node has unsubscribed from, and that the publisher must still be told
    /// to drop.
    dropped: Vec<Arc<str>>,
    /// Whether the last request completed the list of this node's topics.
    is_complete: bool,
    /// The sequence number up to which the publisher has confirmed this node's subscribed topics,
    /// or `None` before the first confirmation.
    confirmed: Option<u64>,
}

impl Subscribers {
    pub(super) fn new(terms: Terms, absent: Absent, topic_count: Gauge) -> Self {
        Self { absent, terms: Arc::new(terms), topic_count, ..Self::default() }
    }

    pub(super) fn add(
        &mut self,
        name: Arc<str>,
        layout: u64,
        waker: TaskWaker,
        effects: &mut Effects,
    ) -> Result<InboxId, SubscribeError> {
        if !self.numbers.contains_key(&name) {
            if self.topics.len() >= TOPICS_MAX {
                return Err(SubscribeError::TooManyTopics);
            }
            // Every publisher must be told of the new topic.
            self.streams.values().for_each(|stream| effects.wake(&stream.waker));
        }

        // A new topic gets the number of its first subscription.
        self.last_number += 1;
        let topic = *self.numbers.entry(name.clone()).or_insert(self.last_number);
        let inbox = Inbox::new(name.clone(), layout, waker, self.terms.clone());
        let entry = self.topics.entry(topic).or_insert(Topic { name, inboxes: BTreeMap::new() });
        entry.inboxes.insert(self.last_number, inbox);

        self.topic_count.set(self.topics.len() as u64);
        Ok(InboxId { topic, inbox: self.last_number })
    }

    /// Removes the subscription `id`. If it was its topic's last, unsubscribes at the publishers.
    /// Returns the subscription's queue, which the caller drops outside of the lock.
    pub(super) fn remove(&mut self, id: InboxId, effects: &mut Effects) -> Option<Inbox> {
        let topic = self.topics.get_mut(&id.topic)?;
        let inbox = topic.inboxes.remove(&id.inbox);

        if topic.inboxes.is_empty() {
            // Only the publishers that were sent the topic need to drop it.
            for stream in self.streams.values_mut().filter(|stream| stream.sent >= Some(id.topic)) {
                stream.dropped.push(topic.name.clone());
                effects.wake(&stream.waker);
            }

            self.numbers.remove(&topic.name);
            self.topics.remove(&id.topic);
            self.topic_count.set(self.topics.len() as u64);

            // Without its newest topic, this node may have all confirmations that it needs.
            if self.topics.range(id.topic..).next().is_none() {
                self.streams.keys().for_each(|run| effects.note_ack(*run, ANY_VERSION));
            }
        }
        inbox
    }

    pub(super) fn inbox(&mut self, id: InboxId) -> Option<&mut Inbox> {
        self.topics.get_mut(&id.topic)?.inboxes.get_mut(&id.inbox)
    }

    /// Returns whether `subscribe` can stop waiting for `publisher`: it has confirmed the topic of
    /// `id`, or is marked as late because it missed an earlier deadline.
    pub(super) fn is_settled(&self, id: InboxId, publisher: Run) -> bool {
        self.confirmed(publisher) >= Some(id.topic) || self.late.contains(&publisher)
    }

    /// Returns whether `publisher` has confirmed all topics that this node subscribes to.
    pub(super) fn is_current(&self, publisher: Run) -> bool {
        let last_topic = self.topics.last_key_value().map_or(0, |(number, _)| *number);
        self.confirmed(publisher) >= Some(last_topic)
    }

    /// Returns whether the stream from `publisher` works, and the publisher is not late.
    pub(super) fn hears(&self, publisher: Run) -> bool {
        self.confirmed(publisher).is_some() && !self.late.contains(&publisher)
    }

    fn confirmed(&self, publisher: Run) -> Option<u64> {
        self.streams.get(&publisher)?.confirmed
    }

    /// Updates the table of absent publishers, and queues the gaps that are due.
    pub(super) fn review(&mut self, view: &Snapshot, now: Now, effects: &mut Effects) {
        for from in self.absent.review(view, now, |run| self.streams.contains_key(run)) {
            self.report_outage(from, None, effects);
        }
    }

    /// Queues a gap for each subscription that was established before the outage's `end`, if any.
    pub(super) fn report_outage(
        &mut self,
        from: NodeId,
        end: Option<WallTime>,
        effects: &mut Effects,
    ) {
        let inboxes = self.topics.values_mut().flat_map(|topic| topic.inboxes.values_mut());
        for inbox in inboxes {
            let Some(opened_at) = inbox.opened_at else { continue };
            if end.is_none_or(|end| opened_at < end) {
                inbox.push_gap(from, GapReason::Disconnected, effects);
            }
        }
    }

    /// Marks the subscription `id` as established. Queues a `Late` gap (a notice that messages may
    /// be missing) for each publisher that is marked as late and has not confirmed the topic.
    pub(super) fn open(&mut self, id: InboxId, now: Now, effects: &mut Effects) {
        let late = self.late.iter().filter(|run| self.confirmed(**run) < Some(id.topic));
        let late: Vec<_> = late.map(|run| run.id).collect();

        let Some(inbox) = self.inbox(id) else { return };
        inbox.opened_at = Some(now.wall);
        for from in late {
            inbox.push_gap(from, GapReason::Late, effects);
        }
    }

    /// Queues a message that this node has published for the local subscriptions to its topic.
    pub(super) fn deliver_own(
        &mut self,
        from: NodeId,
        message: Publication<'_>,
        effects: &mut Effects,
    ) {
        let number = self.numbers.get(message.topic);
        let Some(topic) = number.and_then(|number| self.topics.get_mut(number)) else { return };

        let lens = vec![message.len()];
        let bytes = Bytes::copy_from_slice(message.bytes);
        topic.deliver(MessageBatch { from, layout: message.layout, lens, bytes }, effects);
    }
}

impl Topic {
    fn deliver(&mut self, batch: MessageBatch, effects: &mut Effects) {
        let batch = Arc::new(batch);
        self.inboxes.values_mut().for_each(|inbox| inbox.push(&batch, effects));
    }

    /// Queues a gap (a notice that messages of `from` may be missing) for each subscription whose
    /// `subscribe` has returned. The others are not owed any message yet.
    fn report_gap(&mut self, from: NodeId, reason: GapReason, effects: &mut Effects) {
        let open = self.inboxes.values_mut().filter(|inbox| inbox.opened_at.is_some());
        open.for_each(|inbox| inbox.push_gap(from, reason, effects));
    }
}

impl Sink<Messages> for Subscribers {
    fn attach(&mut self, source: Run, waker: TaskWaker) {
        self.streams.insert(source, PublisherStream { waker, ..PublisherStream::default() });
    }

    fn handle_update(
        &mut self,
        source: Run,
        update: &View<Update>,
        effects: &mut Effects,
    ) -> Result<(), Refusal> {
        // The gap at the start of an outage does not cover what was published later.
        if self.confirmed(source).is_none() && self.absent.handle_return(source) {
            self.report_outage(source.id, None, effects);
        }

        let Some(stream) = self.streams.get_mut(&source) else { return Ok(()) };
        for record in update.records.iter() {
            match record {
                ArchivedRecord::Messages { topic, layout, lens, bytes } => {
                    // Skip messages that arrive before the topic is confirmed. They belong to an
                    // earlier subscription to the same name.
                    let Some(&number) = self.numbers.get(topic.as_str()) else { continue };
                    if Some(number) > stream.confirmed {
                        continue;
                    }
                    let Some(topic) = self.topics.get_mut(&number) else { continue };

                    let lens: Vec<_> = lens.iter().map(|len| len.to_native()).collect();
                    check_lens(&lens, bytes.len())?;
                    let layout = layout.to_native();

                    // Copy the bytes, because a slice would keep the whole chunk in memory.
                    let bytes = Bytes::copy_from_slice(bytes);
                    topic.deliver(MessageBatch { from: source.id, layout, lens, bytes }, effects);
                }
                ArchivedRecord::Confirmed { number, published } => {
                    // The publisher may have published to these topics before it confirmed them.
                    for number in published.iter() {
                        if let Some(topic) = self.topics.get_mut(&number.to_native()) {
                            topic.report_gap(source.id, GapReason::Late, effects);
                        }
                    }

                    stream.confirmed = stream.confirmed.max(Some(number.to_native()));
                    if stream.is_complete && stream.confirmed >= stream.sent {
                        self.late.remove(&source);
                    }
                    effects.note_ack(source, number.to_native());
                }
            }
        }
        Ok(())
    }

    fn poll_request(&mut self, source: Run) -> Option<Request> {
        let stream = self.streams.get_mut(&source)?;
        let mut unsent = self.topics.range(stream.sent.unwrap_or(0) + 1..).peekable();
        if stream.is_complete && stream.dropped.is_empty() && unsent.peek().is_none() {
            return None;
        }

        // All dropped names go first, because an added topic can have the same name.
        let mut dropped = Vec::new();
        let mut added = Vec::new();
        let mut len = 0;
        while len < REQUEST_LEN {
            if let Some(name) = stream.dropped.pop() {
                len += OVERHEAD_LEN + name.len();
                dropped.push(name.to_string());
            } else if let Some((&number, topic)) = unsent.next() {
                len += OVERHEAD_LEN + topic.name.len();
                added.push(Added { number, topic: topic.name.to_string() });
            } else {
                break;
            }
        }

        let last_added = added.last().map_or(0, |last| last.number);
        stream.sent = stream.sent.max(Some(last_added));
        stream.is_complete = unsent.peek().is_none();
        Some(Request { dropped, added, is_complete: stream.is_complete })
    }

    fn detach(&mut self, source: Run, how: Detached, effects: &mut Effects) {
        let confirmed = self.streams.remove(&source).and_then(|stream| stream.confirmed);
        if how != Detached::Broken {
            self.late.remove(&source);
        }
        self.absent.handle_detached(source, how);

        // A publisher that has finished its stream has sent every message of the confirmed topics.
        let is_clean = how == Detached::Finished;
        let reason = if is_clean { GapReason::Late } else { GapReason::Disconnected };
        for (number, topic) in &mut self.topics {
            if Some(*number) > confirmed {
                topic.report_gap(source.id, reason, effects);
            } else if !is_clean {
                // A `subscribe` that has not returned yet already counts on this publisher.
                let inboxes = topic.inboxes.values_mut();
                inboxes.for_each(|inbox| inbox.push_gap(source.id, reason, effects));
            }
        }
    }

    fn handle_late(&mut self, source: Run, effects: &mut Effects) {
        // The other calls of `subscribe` no longer wait for this publisher either.
        if !self.is_current(source) && self.late.insert(source) {
            effects.note_progress();
        }
    }

    fn close(&mut self, effects: &mut Effects) {
        let inboxes = self.topics.values().flat_map(|topic| topic.inboxes.values());
        inboxes.for_each(|inbox| effects.wake(&inbox.waker));
    }
}

/// Checks that messages of the lengths `lens`, with alignment padding, fill exactly `len` bytes.
fn check_lens(lens: &[u32], len: usize) -> Result<(), Refusal> {
    let mut end: u64 = 0;
    for &part in lens {
        end = end.next_multiple_of(ALIGN as u64) + u64::from(part);
    }

    if end == len as u64 {
        return Ok(());
    }
    Err(Refusal(format!("messages of {end} bytes have come in a record of {len}")))
}
