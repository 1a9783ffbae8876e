//! [`Publisher`]: each member's subscribed topics, and its queue of unsent messages.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use chinwag::View;
use chinwag::protocol::id::fnv1a;
use chinwag::protocol::time::Instant;

use super::Messages;
use super::backlog::{Backlog, Message};
use super::wire::{Record, Request, Update};
use crate::limits::{BACKLOG_LEN_MAX, TOPIC_LEN_MAX, TOPICS_MAX};
use crate::mesh::protocol::{Bell, Effects, Refusal, Run, Source};

/// The size of a member's send queue, in bytes, above which its subscription requests are refused.
/// Confirmations are queued even if the queue is full, so they need this separate bound. The
/// confirmations for the maximum number of topics are far smaller.
const CONFIRMED_LEN_MAX: usize = 8 * BACKLOG_LEN_MAX;

/// The sending side of the topics: each member's subscribed topics and queue of unsent messages.
#[derive(Default)]
pub(crate) struct Publisher {
    readers: BTreeMap<Run, Reader>,
    by_topic: BTreeMap<Arc<str>, Vec<Run>>,
    published: TopicFilter,
    /// Wakes the first waiting `publish` call when a full send queue may have space, or is removed.
    pub(super) room: Bell,
}

#[derive(Default)]
struct Reader {
    bell: Bell,
    topics: BTreeSet<Arc<str>>,
    has_named_all: bool,
    backlog: Backlog,
    /// The time at which a `publish` call first found the send queue full. It is cleared when a
    /// chunk is taken from the queue.
    stalled_at: Option<Instant>,
}

impl Publisher {
    /// Returns whether `reader` has an open stream, and has sent its complete list of topics.
    pub(super) fn knows(&self, reader: Run) -> bool {
        self.readers.get(&reader).is_some_and(|reader| reader.has_named_all)
    }

    /// Queues `message` for all members that subscribe to its topic. Returns `false`, and queues
    /// nothing, if the queue of any such member is full.
    pub(super) fn push(&mut self, message: Message<'_>, effects: &mut Effects) -> bool {
        let runs = self.by_topic.get(message.topic).map_or(&[][..], Vec::as_slice);
        if runs.iter().filter_map(|run| self.readers.get(run)).any(Reader::is_full) {
            return false;
        }
        for run in runs {
            let Some(reader) = self.readers.get_mut(run) else { continue };
            if reader.backlog.len() == 0 {
                effects.ring(&reader.bell);
            }
            reader.backlog.push_message(message);
        }
        self.published.insert(message.topic);
        true
    }

    /// Returns the subscribers of `topic` whose send queues are full, each with the time at which
    /// it began to block publishing. Records `now` as that time if there is none yet.
    pub(super) fn stalled(&mut self, topic: &str, now: Instant) -> Vec<(Run, Instant)> {
        let stalled = self.by_topic.get(topic).into_iter().flatten().filter_map(|run| {
            let reader = self.readers.get_mut(run).filter(|reader| reader.is_full())?;
            Some((*run, *reader.stalled_at.get_or_insert(now)))
        });
        stalled.collect()
    }

    fn forget(by_topic: &mut BTreeMap<Arc<str>, Vec<Run>>, topic: &str, reader: Run) {
        let Some(runs) = by_topic.get_mut(topic) else { return };
        runs.retain(|run| *run != reader);
        if runs.is_empty() {
            by_topic.remove(topic);
        }
    }
}

impl Reader {
    fn is_full(&self) -> bool {
        self.backlog.len() >= BACKLOG_LEN_MAX
    }
}

impl Source<Messages> for Publisher {
    fn attach(&mut self, reader: Run, bell: Bell) {
        self.readers.insert(reader, Reader { bell, ..Reader::default() });
    }

    fn handle_request(
        &mut self,
        run: Run,
        request: &View<Request>,
        effects: &mut Effects,
    ) -> Result<(), Refusal> {
        let Some(reader) = self.readers.get_mut(&run) else { return Ok(()) };
        if reader.backlog.len() > CONFIRMED_LEN_MAX {
            return Err(Refusal("the reader subscribes, and reads no confirmations".into()));
        }
        for topic in request.dropped.iter() {
            reader.topics.remove(topic.as_str());
            Self::forget(&mut self.by_topic, topic, run);
        }
        let (mut number, mut published) = (0, Vec::new());
        for added in request.added.iter() {
            if added.topic.len() > TOPIC_LEN_MAX || reader.topics.len() >= TOPICS_MAX {
                let why = format!("the limit is {TOPICS_MAX} topics of {TOPIC_LEN_MAX} bytes");
                return Err(Refusal(why));
            }
            let known = self.by_topic.get_key_value(added.topic.as_str());
            let topic = known.map_or_else(|| added.topic.as_str().into(), |(it, _)| it.clone());
            number = added.number.to_native();
            published.extend(self.published.may_have(&topic).then_some(number));
            if reader.topics.insert(topic.clone()) {
                self.by_topic.entry(topic).or_insert_with(|| Vec::with_capacity(1)).push(run);
            }
        }
        reader.has_named_all |= request.is_complete;
        reader.backlog.push(Record::Confirmed { number, published });
        effects.ring(&reader.bell);
        effects.ring(&self.room);
        effects.note_progress();
        Ok(())
    }

    fn poll_update(&mut self, reader: Run, effects: &mut Effects) -> Option<Update> {
        let reader = self.readers.get_mut(&reader)?;
        if reader.stalled_at.take().is_some() {
            effects.ring(&self.room);
        }
        reader.backlog.pop_chunk()
    }

    fn detach(&mut self, run: Run, effects: &mut Effects) {
        let Some(reader) = self.readers.remove(&run) else { return };
        reader.topics.iter().for_each(|topic| Self::forget(&mut self.by_topic, topic, run));
        effects.ring(&self.room);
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
