//! [`Kept`]: the send buffer of a channel, which stores each message until it is acknowledged or
//! lost.
//!
//! A message is *awaited* if its sender checked or waited for capacity, and *queued* if it was
//! accepted regardless of capacity. Its *load* is its size for flow control.
//!
//! ```text
//!   first          cursor            sent
//!     | in flight    | to be repeated  | never sent |
//! ```

use alloc::collections::VecDeque;
use alloc::vec::Vec;

use super::message::{Load, Message, StoredName};
use super::send_window::SendWindow;

/// The queue capacity, in entries, above which an idle channel frees its queue.
const RESTING_CAPACITY: usize = 16;

/// Whether a one-way message entered the send buffer within the flow-control window, or regardless
/// of it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Entry {
    /// The message was accepted within the flow-control window. Its sender waited for capacity if
    /// necessary.
    Awaited,
    /// The message was queued at once, even if the flow-control window was full.
    Queued,
}

#[derive(Debug)]
pub(super) struct Item<N> {
    /// The message, or `None` once a receiver on this node has taken it.
    pub(super) message: Option<Message<N>>,
    pub(super) load: Load,
    pub(super) entry: Entry,
}

#[derive(Debug)]
pub(super) struct Kept<N> {
    items: VecDeque<Item<N>>,
    /// The sequence number of the first item.
    first: u64,
    /// The count of items sent over the current connection. `in_flight` is their total size.
    cursor: usize,
    in_flight: Load,
    /// The count of items sent at least once, over any connection.
    sent: usize,
    /// Bytes of the items that were never sent.
    unsent_len: u64,
    /// The total size of the stored messages whose senders checked or waited for capacity.
    awaited: Load,
    /// The total size of all messages ever queued without waiting for capacity. `queued_out` is the
    /// part that has been removed since.
    queued_in: Load,
    queued_out: Load,
    /// Messages that are acknowledged or lost. The driver drops them outside its locks, because
    /// that may run user code.
    pub(super) finished: Vec<Message<N>>,
}

impl<N: StoredName> Kept<N> {
    pub(super) fn starting_at(first: u64) -> Self {
        Self {
            items: VecDeque::new(),
            first,
            cursor: 0,
            in_flight: Load::default(),
            sent: 0,
            unsent_len: 0,
            awaited: Load::default(),
            queued_in: Load::default(),
            queued_out: Load::default(),
            finished: Vec::new(),
        }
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

    /// Returns whether every stored message has been sent over the current connection.
    pub(super) fn is_in_flight(&self) -> bool {
        self.cursor == self.items.len()
    }

    pub(super) const fn in_flight(&self) -> Load {
        self.in_flight
    }

    pub(super) const fn unsent_len(&self) -> u64 {
        self.unsent_len
    }

    /// Returns the total size of all messages ever queued without waiting for capacity. A sender
    /// that begins to wait keeps it for [`Kept::load_before`], which ignores later such messages.
    pub(super) const fn mark(&self) -> Load {
        self.queued_in
    }

    /// Returns the size of the stored messages ahead of a sender that began to wait at `mark`.
    /// Messages queued without waiting since then do not count, so that they cannot starve the
    /// sender.
    pub(super) fn load_before(&self, mark: Load) -> Load {
        self.awaited + (mark - self.queued_out)
    }

    pub(super) fn push(&mut self, message: Message<N>, entry: Entry) {
        let load = message.load();
        match entry {
            Entry::Awaited => self.awaited += load,
            Entry::Queued => self.queued_in += load,
        }
        self.unsent_len += load.held_len();
        self.items.push_back(Item { message: Some(message), load, entry });
    }

    /// Returns the next item to send, with its sequence number and whether it was sent before.
    /// Returns `None` if there is none, or the window is full.
    pub(super) fn next(&mut self, window: &SendWindow) -> Option<(u64, bool, &mut Item<N>)> {
        let item = self.items.get_mut(self.cursor)?;
        // With nothing in flight, a message of any size may be sent.
        let has_room = self.in_flight.has_room_for(item.load, window) || self.cursor == 0;

        let number = self.first + self.cursor as u64;
        let was_sent = self.cursor < self.sent;
        has_room.then_some((number, was_sent, item))
    }

    /// Marks the [next](Kept::next) item as sent.
    pub(super) fn advance(&mut self) {
        let load = self.items[self.cursor].load;
        self.in_flight += load;
        self.cursor += 1;
        if self.cursor > self.sent {
            self.sent = self.cursor;
            self.unsent_len -= load.held_len();
        }
    }

    /// Moves the cursor back to the oldest item, so that all items are sent again.
    pub(super) fn rewind(&mut self) {
        self.cursor = 0;
        self.in_flight = Load::default();
    }

    /// Removes the `count` oldest messages, which are acknowledged or lost, and moves them to
    /// `finished` for the driver to drop.
    pub(super) fn remove(&mut self, count: usize) {
        self.finished.reserve(count);
        for (at, item) in self.items.range_mut(..count).enumerate() {
            let load = item.load;
            match item.entry {
                Entry::Awaited => self.awaited -= load,
                // Queued load is counted as two rising totals, in and out, for `load_before`.
                Entry::Queued => self.queued_out += load,
            }

            // An item that waits to be repeated is in neither `in_flight` nor `unsent_len`.
            if at < self.cursor {
                self.in_flight -= load;
            } else if at >= self.sent {
                self.unsent_len -= load.held_len();
            }
            // The message is absent if a receiver on this node has taken it.
            if let Some(message) = item.message.take() {
                self.finished.push(message);
            }
        }

        self.items.drain(..count);
        self.first += count as u64;
        self.cursor = self.cursor.saturating_sub(count);
        self.sent = self.sent.saturating_sub(count);
    }

    /// Returns whether the queue is empty but still holds the memory that a burst allocated.
    pub(super) fn can_shrink(&self) -> bool {
        self.items.is_empty() && self.items.capacity() > RESTING_CAPACITY
    }

    pub(super) fn shrink(&mut self) {
        self.items = VecDeque::new();
    }
}
