//! [`Subscribers`]: this node's subscriptions, and which of them each publisher has confirmed.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use chinwag::monitoring::Gauge;
use chinwag::{Bytes, NodeId, View};

use super::Messages;
use super::backlog::Message;
use super::inbox::{Batch, Inbox, Terms};
use super::item::GapReason;
use super::wire::{ALIGN, Added, ArchivedRecord, OVERHEAD_LEN, Request, Update};
use crate::error::SubscribeError;
use crate::limits::TOPICS_MAX;
use crate::mesh::protocol::{Bell, Detached, Effects, Refusal, Run, Sink};

/// The size in bytes at which a subscription request is full. Further topic names go into the next
/// request.
const REQUEST_LEN: usize = 48 * 1024;

/// The receiving side of the topics. It tells each publisher this node's topics, and queues the
/// incoming messages for the local subscriptions.
pub(crate) struct Subscribers {
    numbers: BTreeMap<Arc<str>, u64>,
    /// The subscribed topics by their sequence numbers, which rise in the order of subscribing.
    topics: BTreeMap<u64, Topic>,
    last_number: u64,
    streams: BTreeMap<Run, Stream>,
    /// The publishers that missed a confirmation deadline or whose stream broke. `subscribe` does
    /// not wait for them until they have confirmed all topics.
    late: BTreeSet<Run>,
    terms: Arc<Terms>,
    topic_count: Gauge,
}

/// The key of one subscription: the number of its topic, and the number of its queue.
#[derive(Clone, Copy)]
pub(super) struct InboxId {
    topic: u64,
    inbox: u64,
}

struct Topic {
    name: Arc<str>,
    inboxes: BTreeMap<u64, Inbox>,
}

/// The state of the stream from one publisher: which topics were sent to it, and which it
/// confirmed.
#[derive(Default)]
struct Stream {
    bell: Bell,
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
    pub(super) fn new(terms: Terms, topic_count: Gauge) -> Self {
        let (numbers, topics, streams, late) = Default::default();
        Self { numbers, topics, last_number: 0, streams, late, terms: terms.into(), topic_count }
    }

    pub(super) fn add(
        &mut self,
        name: Arc<str>,
        layout: u64,
        bell: Bell,
        effects: &mut Effects,
    ) -> Result<InboxId, SubscribeError> {
        if !self.numbers.contains_key(&name) {
            if self.topics.len() >= TOPICS_MAX {
                return Err(SubscribeError::TooManyTopics);
            }
            self.streams.values().for_each(|stream| effects.ring(&stream.bell));
        }
        self.last_number += 1;
        let topic = *self.numbers.entry(name.clone()).or_insert(self.last_number);
        let inbox = Inbox::new(name.clone(), layout, bell, self.terms.clone());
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
            for stream in self.streams.values_mut().filter(|it| it.sent >= Some(id.topic)) {
                stream.dropped.push(topic.name.clone());
                effects.ring(&stream.bell);
            }
            self.numbers.remove(&topic.name);
            self.topics.remove(&id.topic);
            self.topic_count.set(self.topics.len() as u64);
        }
        inbox
    }

    pub(super) fn inbox(&mut self, id: InboxId) -> Option<&mut Inbox> {
        self.topics.get_mut(&id.topic)?.inboxes.get_mut(&id.inbox)
    }

    /// Returns whether `subscribe` can stop waiting for `publisher`: it has confirmed the topic of
    /// `id`, or is marked as late because it missed an earlier deadline or its stream broke.
    pub(super) fn is_settled(&self, id: InboxId, publisher: Run) -> bool {
        self.confirmed(publisher) >= Some(id.topic) || self.late.contains(&publisher)
    }

    /// Returns whether `publisher` has confirmed all topics that this node subscribes to.
    pub(super) fn is_current(&self, publisher: Run) -> bool {
        self.confirmed(publisher) >= Some(self.topics.last_key_value().map_or(0, |(last, _)| *last))
    }

    fn confirmed(&self, publisher: Run) -> Option<u64> {
        self.streams.get(&publisher)?.confirmed
    }

    /// Marks `publisher` as late, unless it has confirmed the subscription `id`. Later calls of
    /// `subscribe` do not wait for a late publisher.
    pub(super) fn give_up(&mut self, id: InboxId, publisher: Run) {
        if !self.is_settled(id, publisher) {
            self.late.insert(publisher);
        }
    }

    /// Marks the subscription `id` as established. Queues a `Late` gap (a notice that messages may
    /// be missing) for each publisher that is marked as late and has not confirmed the topic.
    pub(super) fn open(&mut self, id: InboxId, effects: &mut Effects) {
        let late = self.late.iter().filter(|run| self.confirmed(**run) < Some(id.topic));
        let late: Vec<_> = late.map(|run| run.id).collect();
        let Some(inbox) = self.inbox(id) else { return };
        inbox.is_open = true;
        late.into_iter().for_each(|from| inbox.push_gap(from, GapReason::Late, effects));
    }

    /// Queues a message that this node has published for the local subscriptions to its topic.
    pub(super) fn deliver_own(
        &mut self,
        from: NodeId,
        message: Message<'_>,
        effects: &mut Effects,
    ) {
        let number = self.numbers.get(message.topic);
        let Some(topic) = number.and_then(|number| self.topics.get_mut(number)) else { return };
        let (lens, bytes) = (vec![message.len()], Bytes::copy_from_slice(message.bytes));
        topic.deliver(Batch { from, layout: message.layout, lens, bytes }, effects);
    }
}

impl Topic {
    fn deliver(&mut self, batch: Batch, effects: &mut Effects) {
        let batch = Arc::new(batch);
        self.inboxes.values_mut().for_each(|inbox| inbox.push(&batch, effects));
    }

    /// Queues a `Late` gap (a notice that messages may be missing) for each established
    /// subscription, because `from` may have published to the topic before it learned that this
    /// node subscribes.
    fn report_late(&mut self, from: NodeId, effects: &mut Effects) {
        let open = self.inboxes.values_mut().filter(|inbox| inbox.is_open);
        open.for_each(|inbox| inbox.push_gap(from, GapReason::Late, effects));
    }
}

impl Sink<Messages> for Subscribers {
    fn attach(&mut self, source: Run, bell: Bell) {
        self.streams.insert(source, Stream { bell, ..Stream::default() });
    }

    fn handle_update(
        &mut self,
        source: Run,
        update: &View<Update>,
        effects: &mut Effects,
    ) -> Result<(), Refusal> {
        let Some(stream) = self.streams.get_mut(&source) else { return Ok(()) };
        for record in update.records.iter() {
            match record {
                ArchivedRecord::Messages { topic, layout, lens, bytes } => {
                    // Skip messages that arrive before the topic is confirmed. They belong to an
                    // earlier subscription to the same name.
                    let number = self.numbers.get(topic.as_str());
                    let number = number.filter(|number| Some(**number) <= stream.confirmed);
                    let Some(topic) = number.and_then(|it| self.topics.get_mut(it)) else {
                        continue;
                    };
                    let lens: Vec<_> = lens.iter().map(|len| len.to_native()).collect();
                    check_lens(&lens, bytes.len())?;
                    // Copy the bytes, because a slice would keep the whole chunk in memory.
                    let (layout, bytes) = (layout.to_native(), Bytes::copy_from_slice(bytes));
                    topic.deliver(Batch { from: source.id, layout, lens, bytes }, effects);
                }
                ArchivedRecord::Confirmed { number, published } => {
                    for number in published.iter() {
                        let topic = self.topics.get_mut(&number.to_native());
                        topic.into_iter().for_each(|topic| topic.report_late(source.id, effects));
                    }
                    stream.confirmed = stream.confirmed.max(Some(number.to_native()));
                    if stream.is_complete && stream.confirmed >= stream.sent {
                        self.late.remove(&source);
                    }
                    effects.note_progress();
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
        let (mut dropped, mut added, mut len) = (Vec::new(), Vec::new(), 0);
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
        stream.sent = stream.sent.max(Some(added.last().map_or(0, |last| last.number)));
        stream.is_complete = unsent.peek().is_none();
        Some(Request { dropped, added, is_complete: stream.is_complete })
    }

    fn detach(&mut self, source: Run, how: Detached, effects: &mut Effects) {
        let confirmed = self.streams.remove(&source).and_then(|stream| stream.confirmed);
        if how == Detached::Broken {
            self.late.insert(source);
        } else {
            self.late.remove(&source);
        }
        if how == Detached::Finished {
            let unconfirmed = self.topics.iter_mut().filter(|(at, _)| Some(**at) > confirmed);
            return unconfirmed.for_each(|(_, topic)| topic.report_late(source.id, effects));
        }
        for inbox in self.topics.values_mut().flat_map(|topic| topic.inboxes.values_mut()) {
            inbox.push_gap(source.id, GapReason::Disconnected, effects);
        }
    }

    fn close(&mut self, effects: &mut Effects) {
        let inboxes = self.topics.values().flat_map(|topic| topic.inboxes.values());
        inboxes.for_each(|inbox| effects.ring(&inbox.bell));
    }
}

/// Checks that messages of the lengths `lens`, with alignment padding, fill exactly `len` bytes.
fn check_lens(lens: &[u32], len: usize) -> Result<(), Refusal> {
    let end =
        lens.iter().fold(0, |end: u64, &it| end.next_multiple_of(ALIGN as u64) + u64::from(it));
    if end == len as u64 {
        return Ok(());
    }
    Err(Refusal(format!("messages of {end} bytes have come in a record of {len}")))
}
