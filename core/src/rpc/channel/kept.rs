//! [`Kept`]: the accepted messages of a channel, until they are settled or lost.
//!
//! ```text
//!   first          cursor            sent
//!     | in flight    | to be repeated  | never sent |
//! ```

use alloc::collections::VecDeque;
use alloc::vec::Vec;

use super::message::{Load, Message};

/// Entries for which a channel at rest keeps memory.
const RESTING_CAPACITY: usize = 16;

/// The way in which a message was accepted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Entry {
    /// Its sender has waited for room.
    Awaited,
    /// It was queued without regard to the window.
    Queued,
}

#[derive(Debug)]
pub(super) struct Item {
    /// `None` once a local reader has taken it.
    pub(super) message: Option<Message>,
    pub(super) load: Load,
    pub(super) entry: Entry,
}

#[derive(Debug, Default)]
pub(super) struct Kept {
    items: VecDeque<Item>,
    /// The number of the first item.
    first: u64,
    /// Items that have gone over the current connection, and their load.
    cursor: usize,
    in_flight: Load,
    /// Items that have gone over any connection.
    sent: usize,
    /// Bytes of the items that were never sent.
    unsent_len: u64,
    /// The load of the awaited items.
    awaited: Load,
    /// The load of all items that were ever queued, and of those of them that are gone.
    queued_in: Load,
    queued_out: Load,
    /// Messages that are gone. Their drop may run user code, so the driver does it.
    pub(super) finished: Vec<Message>,
}

impl Kept {
    pub(super) fn starting_at(first: u64) -> Self {
        Self { first, ..Self::default() }
    }

    pub(super) fn len(&self) -> usize {
        self.items.len()
    }

    pub(super) const fn first(&self) -> u64 {
        self.first
    }

    pub(super) fn end(&self) -> u64 {
        self.first + self.items.len() as u64
    }

    pub(super) const fn sent(&self) -> usize {
        self.sent
    }

    /// Whether every item has gone over the current connection.
    pub(super) fn is_in_flight(&self) -> bool {
        self.cursor == self.items.len()
    }

    pub(super) const fn unsent_len(&self) -> u64 {
        self.unsent_len
    }

    pub(super) fn front(&self) -> Option<&Item> {
        self.items.front()
    }

    /// Returns a mark for [`Kept::load_before`].
    pub(super) const fn mark(&self) -> Load {
        self.queued_in
    }

    /// The load that a sender waits behind, which has begun to wait at `mark`. Messages queued
    /// since then do not count, so that they cannot keep it out for ever.
    pub(super) fn load_before(&self, mark: Load) -> Load {
        self.awaited + (mark - self.queued_out)
    }

    pub(super) fn push(&mut self, message: Message, entry: Entry) {
        let load = message.load();
        match entry {
            Entry::Awaited => self.awaited += load,
            Entry::Queued => self.queued_in += load,
        }
        self.unsent_len += load.held_len();
        self.items.push_back(Item { message: Some(message), load, entry });
    }

    /// Returns the item that is sent next, if the window has room for it; with its number, and
    /// whether it was sent before.
    pub(super) fn next(&mut self) -> Option<(u64, bool, &mut Item)> {
        let item = self.items.get_mut(self.cursor)?;
        let has_room = self.in_flight.has_room_for(item.load) || self.cursor == 0;
        has_room.then_some((self.first + self.cursor as u64, self.cursor < self.sent, item))
    }

    /// The [next](Kept::next) item is sent.
    pub(super) fn advance(&mut self) {
        let load = self.items[self.cursor].load;
        self.in_flight += load;
        self.cursor += 1;
        if self.cursor > self.sent {
            self.sent = self.cursor;
            self.unsent_len -= load.held_len();
        }
    }

    /// All items are to be sent again.
    pub(super) fn rewind(&mut self) {
        self.cursor = 0;
        self.in_flight = Load::default();
    }

    /// Removes the `count` oldest items.
    pub(super) fn remove(&mut self, count: usize) {
        self.finished.reserve(count);
        for (at, Item { message, load, entry }) in self.items.drain(..count).enumerate() {
            match entry {
                Entry::Awaited => self.awaited -= load,
                Entry::Queued => self.queued_out += load,
            }
            if at < self.cursor {
                self.in_flight -= load;
            } else if at >= self.sent {
                self.unsent_len -= load.held_len();
            }
            self.finished.extend(message);
        }
        self.first += count as u64;
        self.cursor = self.cursor.saturating_sub(count);
        self.sent = self.sent.saturating_sub(count);
    }

    /// Whether it is empty, and still has the memory of a burst.
    pub(super) fn can_shrink(&self) -> bool {
        self.items.is_empty() && self.items.capacity() > RESTING_CAPACITY
    }

    pub(super) fn shrink(&mut self) {
        self.items = VecDeque::new();
    }
}
