//! The gossip queue, whose entries are called *rumours* (`docs/protocol.md` §4.6).
//!
//! It has one entry per user broadcast, and at most one per member. A member's entry is sent as its
//! current record, so the newest claim always replaces older ones.
//!
//! Entries are in one linked list per send count, over a single slab, so every operation takes
//! constant time. When a large cluster starts, each node has a rumour about every member. So
//! entries are small, and the slab is freed when the queue is empty.

use alloc::vec::Vec;

use bytes::Bytes;

use crate::clock::Timestamp;
use crate::membership::table::ring::Slot;
use crate::slots::Slots;
use crate::wire::datagram::Run;

const NIL: u32 = u32::MAX;

/// The capacity, in entries, that an empty queue may keep allocated.
const ENTRIES_KEPT: usize = 64;

/// An item in the gossip queue.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Rumor {
    /// The current record of the member in this slot.
    Member(Slot),
    /// A user broadcast.
    Broadcast(Broadcast),
}

/// A user's broadcast payload, with its origin, sequence number and timestamp.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Broadcast {
    pub(crate) origin: Run,
    pub(crate) seq: u32,
    pub(crate) stamp: Timestamp,
    pub(crate) payload: Bytes,
}

/// The compact form of a `Rumor` in a queue entry. Broadcast payloads are stored separately.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum RumorKey {
    /// The entry is unused, and on the free list, which is linked through `next`.
    Free,
    Member(Slot),
    /// The index of a broadcast in `Rumors::broadcasts`.
    Broadcast(u32),
}

#[derive(Debug)]
struct Entry {
    key: RumorKey,
    sent_count: u32,
    previous: u32,
    next: u32,
}

const _: () = assert!(size_of::<Entry>() <= 20, "a burst of joins has an entry for every member");

#[derive(Clone, Copy, Debug)]
struct List {
    first: u32,
    last: u32,
}

/// The gossip queue, ordered by send count (lowest first), and then first in, first out.
#[derive(Debug)]
pub(crate) struct Rumors {
    entries: Vec<Entry>,
    /// The index of the first entry on the free list, or `NIL`.
    free: u32,
    /// One linked list of entries per send count, indexed by that count.
    tiers: Vec<List>,
    len: usize,
    broadcasts: Slots<Broadcast>,
}

impl Default for Rumors {
    fn default() -> Self {
        Self {
            entries: Vec::new(),
            free: NIL,
            tiers: Vec::new(),
            len: 0,
            broadcasts: Slots::default(),
        }
    }
}

impl Rumors {
    pub(crate) fn is_empty(&self) -> bool {
        self.len == 0
    }

    pub(crate) fn len(&self) -> usize {
        self.len
    }

    /// Adds `rumor` with a send count of zero. Returns its entry's index, which stays valid until
    /// the entry is removed.
    pub(crate) fn push(&mut self, rumor: Rumor) -> u32 {
        self.len += 1;
        let key = match rumor {
            Rumor::Member(slot) => RumorKey::Member(slot),
            Rumor::Broadcast(broadcast) => RumorKey::Broadcast(self.broadcasts.insert(broadcast)),
        };
        let entry = Entry { key, sent_count: 0, previous: NIL, next: NIL };

        // Reuse a free entry if there is one. An empty free list is `NIL`, which is out of bounds.
        let at = self.free;
        let at = if let Some(free) = self.entries.get_mut(at as usize) {
            self.free = core::mem::replace(free, entry).next;
            at
        } else {
            // Grow by an eighth instead of doubling, to save memory.
            if self.entries.len() == self.entries.capacity() {
                self.entries.reserve_exact(self.entries.len() / 8 + 16);
            }
            self.entries.push(entry);
            u32::try_from(self.entries.len() - 1).expect("bounded by MEMBERS_MAX + BROADCASTS_MAX")
        };

        self.append(at);
        at
    }

    /// Resets the send count of the entry `at` to zero, because its member's record has changed.
    pub(crate) fn renew(&mut self, at: u32) {
        self.unlink(at);
        self.entries[at as usize].sent_count = 0;
        self.append(at);
    }

    pub(crate) fn remove(&mut self, at: u32) {
        self.take(at);
    }

    /// Removes the entry `at`, and returns its rumour.
    fn take(&mut self, at: u32) -> Option<Rumor> {
        self.unlink(at);
        let entry = &mut self.entries[at as usize];
        let key = core::mem::replace(&mut entry.key, RumorKey::Free);
        entry.next = core::mem::replace(&mut self.free, at);
        self.len -= 1;
        if self.len == 0 && self.entries.capacity() > ENTRIES_KEPT {
            self.entries = Vec::new();
            self.free = NIL;
        }
        match key {
            RumorKey::Free => None,
            RumorKey::Member(slot) => Some(Rumor::Member(slot)),
            RumorKey::Broadcast(index) => {
                self.broadcasts.remove_if(index, |_| true).map(Rumor::Broadcast)
            }
        }
    }

    /// Returns the table slot of the entry `at`, if it is a rumour about a member.
    pub(crate) fn member(&self, at: u32) -> Option<Slot> {
        match self.entries.get(at as usize)?.key {
            RumorKey::Member(slot) => Some(slot),
            RumorKey::Free | RumorKey::Broadcast(_) => None,
        }
    }

    /// Returns the broadcast in the entry `at`, if it holds one.
    pub(crate) fn broadcast(&self, at: u32) -> Option<&Broadcast> {
        match self.entries.get(at as usize)?.key {
            RumorKey::Broadcast(index) => self.broadcasts.get(index as usize),
            RumorKey::Free | RumorKey::Member(_) => None,
        }
    }

    /// Counts one transmission of the entry `at`. Removes and returns the rumour once it has been
    /// sent `limit` times.
    pub(crate) fn sent(&mut self, at: u32, limit: u32) -> Option<Rumor> {
        if self.entries[at as usize].sent_count + 1 >= limit {
            return self.take(at);
        }
        self.unlink(at);
        self.entries[at as usize].sent_count += 1;
        self.append(at);
        None
    }

    /// Returns the broadcasts that have not been sent yet, the oldest first.
    pub(crate) fn unsent_broadcasts(&self) -> impl Iterator<Item = &Broadcast> {
        core::iter::successors(self.first(), |&at| self.after(at))
            .take_while(|&at| self.entries[at as usize].sent_count == 0)
            .filter_map(|at| self.broadcast(at))
    }

    /// Returns the index of the next entry to send: the oldest with the lowest send count.
    pub(crate) fn first(&self) -> Option<u32> {
        self.first_from(0)
    }

    /// Returns the index of the entry that follows `at` in sending order.
    pub(crate) fn after(&self, at: u32) -> Option<u32> {
        let entry = &self.entries[at as usize];
        if entry.next != NIL {
            Some(entry.next)
        } else {
            self.first_from(entry.sent_count as usize + 1)
        }
    }

    /// Returns the index of the first entry that has been sent at least `tier` times.
    pub(crate) fn first_from(&self, tier: usize) -> Option<u32> {
        let waiting = self.tiers.get(tier..)?;
        waiting.iter().map(|list| list.first).find(|&first| first != NIL)
    }

    #[inline]
    fn append(&mut self, at: u32) {
        let tier = self.entries[at as usize].sent_count as usize;
        while self.tiers.len() <= tier {
            self.tiers.push(List { first: NIL, last: NIL });
        }
        let last = core::mem::replace(&mut self.tiers[tier].last, at);
        self.entries[at as usize].previous = last;
        self.entries[at as usize].next = NIL;
        match self.entries.get_mut(last as usize) {
            Some(entry) => entry.next = at,
            None => self.tiers[tier].first = at,
        }
    }

    #[inline]
    fn unlink(&mut self, at: u32) {
        let Entry { previous, next, sent_count, .. } = self.entries[at as usize];
        let tier = sent_count as usize;
        match self.entries.get_mut(previous as usize) {
            Some(entry) => entry.next = next,
            None => self.tiers[tier].first = next,
        }
        match self.entries.get_mut(next as usize) {
            Some(entry) => entry.previous = previous,
            None => self.tiers[tier].last = previous,
        }
    }
}

#[cfg(test)]
mod tests;
