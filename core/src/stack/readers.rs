//! [`Readers`]: the calls whose chunks the user reads, and the events that their pauses hold back.
//!
//! A chunk that is held back keeps its credit. So the stream's window stops the sender, and bounds
//! the memory here (`docs/protocol.md` §5.12.8).

use alloc::collections::{BTreeMap, BTreeSet, VecDeque};

use super::credit::Credit;
use super::ids::Call;
use super::output::Event;

#[derive(Debug, Default)]
pub(super) struct Readers {
    /// The calls that can bring chunks, until the user knows of their end.
    readers: BTreeMap<Call, Reader>,
    /// The calls that still have a backlog, and are no longer paused.
    resumed: BTreeSet<Call>,
}

#[derive(Debug, Default)]
struct Reader {
    is_paused: bool,
    backlog: VecDeque<(Event, Credit)>,
    /// The bytes of credit in `backlog`.
    backlog_len: usize,
}

impl Readers {
    pub(super) fn open(&mut self, call: Call) {
        self.readers.insert(call, Reader::default());
    }

    /// Forgets `call`, and returns its backlog.
    #[inline]
    pub(super) fn close(&mut self, call: Call) -> Option<VecDeque<(Event, Credit)>> {
        let reader = self.readers.remove(&call)?;
        self.resumed.remove(&call);
        Some(reader.backlog)
    }

    pub(super) fn pause(&mut self, call: Call) {
        if let Some(reader) = self.readers.get_mut(&call) {
            reader.is_paused = true;
            self.resumed.remove(&call);
        }
    }

    pub(super) fn resume(&mut self, call: Call) {
        let Some(reader) = self.readers.get_mut(&call) else { return };
        reader.is_paused = false;
        if !reader.backlog.is_empty() {
            self.resumed.insert(call);
        }
    }

    /// Resumes a call that has a backlog. Returns `false` if there is none.
    pub(super) fn resume_any(&mut self) -> bool {
        let mut readers = self.readers.iter();
        let Some((&call, _)) = readers.find(|(_, reader)| !reader.backlog.is_empty()) else {
            return false;
        };
        self.resume(call);
        true
    }

    /// Returns whether `event` must be [held back](Self::hold), and for which call. Ask only when
    /// [`pop_resumed`](Self::pop_resumed) has nothing, because those events are older.
    #[inline]
    pub(super) fn holder_of(&self, event: &Event) -> Option<Call> {
        match *event {
            Event::Chunk { call, .. } => self.readers.get(&call)?.is_paused.then_some(call),
            // The end of a stream waits only for its chunks.
            Event::Finished(call) | Event::Response { call, .. } => {
                let has_backlog = !self.readers.get(&call)?.backlog.is_empty();
                has_backlog.then_some(call)
            }
            _ => None,
        }
    }

    pub(super) fn hold(&mut self, call: Call, event: Event, credit: Credit) {
        let reader = self.readers.entry(call).or_default();
        reader.backlog_len += credit.held_len();
        reader.backlog.push_back((event, credit));
    }

    /// Returns the oldest event of a call that was resumed.
    #[inline]
    pub(super) fn pop_resumed(&mut self) -> Option<(Event, Credit)> {
        let call = *self.resumed.first()?;
        let reader = self.readers.get_mut(&call)?;
        let (event, credit) = reader.backlog.pop_front()?;

        reader.backlog_len -= credit.held_len();
        if reader.backlog.is_empty() {
            self.resumed.remove(&call);
        }
        Some((event, credit))
    }

    /// Returns the bytes of `call` that have arrived, and that a pause holds back.
    pub(super) fn unread_len(&self, call: Call) -> usize {
        self.readers.get(&call).map_or(0, |reader| reader.backlog_len)
    }

    #[cfg(test)]
    pub(super) fn is_empty(&self) -> bool {
        self.readers.is_empty() && self.resumed.is_empty()
    }
}
