//! [`Publisher`]: each member's subscribed topics, and its queue of unsent messages.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use chinwag::protocol::id::fnv1a;
use chinwag::{Bytes, View};

use super::Messages;
use super::backlog::{Backlog, SharedRecord, WhenFull};
use super::waiters::SpaceWaiters;
use super::wire::{Publication, Record, Request};
use crate::limits::{BACKLOG_LEN_MAX, TOPIC_LEN_MAX, TOPICS_MAX};
use crate::mesh::protocol::{Effects, Refusal, Run, Source, TaskWaker};

/// The size of a member's send queue, in bytes, above which its subscription requests are refused.
/// Confirmations are queued even if the queue is full, so they need this separate bound. The
/// confirmations for the maximum number of topics are far smaller.
const CONFIRMED_LEN_MAX: usize = 8 * BACKLOG_LEN_MAX;

/// The sending side of the topics: each member's subscribed topics and queue of unsent messages.
#[derive(Default)]
pub(crate) struct Publisher {
    readers: BTreeMap<Run, ReaderState>,
    by_topic: BTreeMap<Arc<str>, Vec<Run>>,
    /// The latest messages, which have one topic and are in no send queue yet. Adding a message
    /// here takes the same time for any number of subscribers.
    batch: Option<(Record, WhenFull)>,
    published: TopicFilter,
    /// The capacity of a send queue, in bytes, for messages whose publisher does not wait.
    lag_len_max: usize,
}

/// The publisher's state for one member that has a stream from it.
#[derive(Default)]
struct ReaderState {
    waker: TaskWaker,
    topics: BTreeSet<Arc<str>>,
    has_named_all: bool,
    backlog: Backlog,
    waiters: SpaceWaiters,
}

impl Publisher {
    pub(super) fn new(lag_len_max: usize) -> Self {
        Self { lag_len_max, ..Self::default() }
    }

    /// Queues `message` for all members that subscribe to its topic.
    ///
    /// # Errors
    /// The subscribers whose send queues are full. Nothing is queued then.
    pub(super) fn push(
        &mut self,
        message: Publication<'_>,
        when_full: WhenFull,
        effects: &mut Effects,
    ) -> Result<(), Vec<Run>> {
        if let Some((record, kind)) = &mut self.batch
            && *kind == when_full
            && record.try_append(message)
        {
            return Ok(());
        }
        self.queue_batch();

        let len_max = match when_full {
            WhenFull::Wait => BACKLOG_LEN_MAX,
            WhenFull::Disconnect => self.lag_len_max.max(1),
        };
        let runs = self.by_topic.get(message.topic).map_or(&[][..], Vec::as_slice);
        let readers = || runs.iter().filter_map(|run| self.readers.get_key_value(run));
        let full = readers().filter(|(_, reader)| reader.backlog.len(when_full) >= len_max);
        let full: Vec<_> = full.map(|(run, _)| *run).collect();
        if !full.is_empty() {
            return Err(full);
        }

        // The other streams reach the batch when they have sent their queues.
        let idle = readers().filter(|(_, reader)| reader.backlog.is_empty());
        idle.for_each(|(_, reader)| effects.wake(&reader.waker));

        self.batch = if runs.is_empty() { None } else { Some((message.into(), when_full)) };
        self.published.insert(message.topic);
        Ok(())
    }

    /// Moves the batch of the latest messages into the send queues of its topic's subscribers.
    fn queue_batch(&mut self) {
        let Some((record, when_full)) = self.batch.take() else { return };
        let Some(runs) = record.topic().and_then(|topic| self.by_topic.get(topic)) else { return };

        let record = SharedRecord::new(record, when_full);
        for (run, record) in runs.iter().zip(std::iter::repeat_n(record, runs.len())) {
            if let Some(reader) = self.readers.get_mut(run) {
                reader.backlog.push(record);
            }
        }
    }

    /// Returns the `publish` calls that wait for the send queue of `reader`, if it has a stream.
    pub(super) fn waiters(&mut self, reader: Run) -> Option<&mut SpaceWaiters> {
        self.readers.get_mut(&reader).map(|reader| &mut reader.waiters)
    }

    fn forget(by_topic: &mut BTreeMap<Arc<str>, Vec<Run>>, topic: &str, reader: Run) {
        let Some(runs) = by_topic.get_mut(topic) else { return };
        runs.retain(|run| *run != reader);
        if runs.is_empty() {
            by_topic.remove(topic);
        }
    }
}

impl Source<Messages> for Publisher {
    fn attach(&mut self, reader: Run, waker: TaskWaker) {
        self.readers.insert(reader, ReaderState { waker, ..ReaderState::default() });
    }

    fn has_begun(&self, reader: Run) -> bool {
        self.readers.get(&reader).is_some_and(|reader| reader.has_named_all)
    }

    fn handle_request(
        &mut self,
        run: Run,
        request: &View<Request>,
        effects: &mut Effects,
    ) -> Result<(), Refusal> {
        // The batch belongs to the subscribers that its topic has had until now.
        self.queue_batch();

        let Some(reader) = self.readers.get_mut(&run) else { return Ok(()) };
        if reader.backlog.len(WhenFull::Wait) > CONFIRMED_LEN_MAX {
            return Err(Refusal("the reader subscribes, and reads no confirmations".into()));
        }

        for topic in request.dropped.iter() {
            reader.topics.remove(topic.as_str());
            Self::forget(&mut self.by_topic, topic, run);
        }

        let mut number = 0;
        let mut published = Vec::new();
        for added in request.added.iter() {
            if added.topic.len() > TOPIC_LEN_MAX || reader.topics.len() >= TOPICS_MAX {
                let why = format!("the limit is {TOPICS_MAX} topics of {TOPIC_LEN_MAX} bytes");
                return Err(Refusal(why));
            }

            // All readers of a topic share one copy of its name.
            let topic = match self.by_topic.get_key_value(added.topic.as_str()) {
                Some((topic, _)) => topic.clone(),
                None => Arc::<str>::from(added.topic.as_str()),
            };

            number = added.number.to_native();
            if self.published.may_have(&topic) {
                published.push(number);
            }
            if reader.topics.insert(topic.clone()) {
                self.by_topic.entry(topic).or_insert_with(|| Vec::with_capacity(1)).push(run);
            }
        }
        if request.is_complete && !reader.has_named_all {
            reader.has_named_all = true;
            effects.note_progress();
        }

        let confirmed = Record::Confirmed { number, published };
        reader.backlog.push(SharedRecord::new(confirmed, WhenFull::Wait));
        effects.wake(&reader.waker);

        // A waiting call may publish to a dropped topic, and then no longer needs this queue.
        if !request.dropped.is_empty() {
            reader.waiters.wake(usize::MAX, effects);
        }
        Ok(())
    }

    fn poll_update(&mut self, reader: Run, effects: &mut Effects) -> Option<Bytes> {
        if self.readers.get(&reader)?.backlog.is_empty() {
            self.queue_batch();
        }

        let ReaderState { backlog, waiters, .. } = self.readers.get_mut(&reader)?;
        let chunk = backlog.pop_chunk();
        waiters.reset_stall();

        // A woken call may never be polled, and then uses no space. An empty queue will wake nobody
        // later, so it wakes all calls.
        let space = match backlog.len(WhenFull::Wait) {
            0 => usize::MAX,
            len => BACKLOG_LEN_MAX.saturating_sub(len),
        };
        waiters.wake(space, effects);
        chunk
    }

    fn detach(&mut self, run: Run, effects: &mut Effects) {
        let Some(mut reader) = self.readers.remove(&run) else { return };
        reader.topics.iter().for_each(|topic| Self::forget(&mut self.by_topic, topic, run));
        reader.waiters.wake(usize::MAX, effects);
    }
}

/// A Bloom filter, with one hash, of the topics that this node has published to since it started. A
/// false positive causes one needless gap for a late subscriber.
struct TopicFilter(Vec<u8>);

impl Default for TopicFilter {
    fn default() -> Self {
        Self(vec![0; 1 << 13])
    }
}

impl TopicFilter {
    fn insert(&mut self, topic: &str) {
        let (at, bit) = Self::place(topic);
        self.0[at] |= bit;
    }

    fn may_have(&self, topic: &str) -> bool {
        let (at, bit) = Self::place(topic);
        self.0[at] & bit != 0
    }

    fn place(topic: &str) -> (usize, u8) {
        let [low, high, ..] = fnv1a(topic.as_bytes()).to_le_bytes();
        (usize::from(u16::from_le_bytes([low, high]) >> 3), 1 << (low & 7))
    }
}
