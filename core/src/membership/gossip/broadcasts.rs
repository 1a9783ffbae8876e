//! User broadcasts: their numbering, the detection of duplicates, and their errors
//! (`docs/protocol.md` §4.10).

use alloc::collections::{BTreeMap, VecDeque};
use alloc::vec::Vec;

use crate::id::{Epoch, NodeId};
use crate::membership::gossip::rumors::Broadcast;
use crate::membership::{
    BROADCAST_LEN_MAX, BROADCAST_WINDOW, BROADCASTS_MAX, MESSAGE_LEN_MAX, RELAYED_BROADCASTS_MAX,
};
use crate::seal::replay_window::{ReplayWindow, WINDOW};
use crate::wire::datagram::{MESSAGE_HEADER_LEN_MAX, RUN_LEN, Run};

/// The reason why a broadcast was rejected. Nothing was sent.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum BroadcastError {
    /// The payload is longer than [`BROADCAST_LEN_MAX`].
    #[error("a broadcast of {len} bytes is longer than {BROADCAST_LEN_MAX}")]
    TooLong {
        /// The length of the payload, in bytes.
        len: usize,
    },
    /// [`BROADCASTS_MAX`] of this node's broadcasts are already queued. Try again later.
    #[error("{BROADCASTS_MAX} broadcasts wait already")]
    Full,
    /// The node has left the cluster, or has ended.
    #[error("this node has left the cluster or has ended")]
    HasLeft,
}

/// The reason why a direct message was rejected. Nothing was sent.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum SendError {
    /// The payload is longer than [`MESSAGE_LEN_MAX`].
    #[error("a message of {len} bytes is longer than {MESSAGE_LEN_MAX}")]
    TooLong {
        /// The length of the payload, in bytes.
        len: usize,
    },
    /// No live member has this id.
    #[error("no live member has the id {0}")]
    UnknownMember(NodeId),
    /// The node has left the cluster, or has ended.
    #[error("this node has left the cluster or has ended")]
    HasLeft,
}

const _: () = assert!(BROADCAST_WINDOW as u64 == WINDOW, "one type remembers both");
const _: () = assert!(
    BROADCAST_WINDOW as usize >= 4 * BROADCASTS_MAX,
    "a receiver tells apart more numbers than an origin can have on the way at once"
);

/// The broadcast numbers already received from one sending process, namely the highest and those
/// within [`BROADCAST_WINDOW`] of it.
#[derive(Debug)]
pub(crate) struct DuplicateFilter {
    epoch: Epoch,
    numbers: ReplayWindow,
}

/// The result of checking a received broadcast for being a duplicate.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Novelty {
    /// The broadcast has not been received before.
    New,
    /// The broadcast is a duplicate.
    Seen,
    /// The broadcast's number is older than those remembered, so it may or may not be a duplicate.
    Unknown,
}

impl DuplicateFilter {
    fn new(epoch: Epoch) -> Self {
        Self { epoch, numbers: ReplayWindow::new() }
    }

    /// Returns whether `number` is new, a duplicate or too old, and marks a new one as received.
    /// Numbers begin at 1.
    fn admit(&mut self, number: u32) -> Novelty {
        if self.numbers.is_new(number.into()) {
            self.numbers.take(number.into());
            Novelty::New
        } else if self.numbers.covers(number.into()) {
            Novelty::Seen
        } else {
            Novelty::Unknown
        }
    }
}

/// The state of user broadcasts: the number sent, a duplicate filter per original sender, and the
/// queue for the next member in hash order. Filters exist only for members in the table, which
/// bounds their number.
#[derive(Debug, Default)]
pub(crate) struct Broadcasts {
    pub(crate) sent: u32,
    pub(crate) filters: BTreeMap<NodeId, DuplicateFilter>,
    /// The broadcasts not yet sent to the next member in hash order, oldest first. Each node
    /// forwards to its successor, so that random gossip misses no member.
    for_successor: VecDeque<Broadcast>,
}

/// The maximum number of bytes that encoding adds to a broadcast's payload: origin, sequence
/// number, timestamp and length.
const OVERHEAD_MAX: usize = MESSAGE_HEADER_LEN_MAX + RUN_LEN + 4 + 8 + 2;

impl Broadcasts {
    /// Queues `broadcast` for the next member in hash order, so that random gossip misses no
    /// member. Drops it if that queue is full.
    pub(crate) fn forward(&mut self, broadcast: Broadcast) {
        if self.for_successor.len() < BROADCASTS_MAX + RELAYED_BROADCASTS_MAX {
            self.for_successor.push_back(broadcast);
        }
    }

    /// Removes and returns the oldest broadcasts queued for the next member in hash order, as many
    /// as fit into `room` encoded bytes.
    pub(crate) fn take_forwarded(&mut self, room: usize) -> Vec<Broadcast> {
        let mut len = 0;
        let fitting = self.for_successor.iter().take_while(|broadcast| {
            len += OVERHEAD_MAX + broadcast.payload.len();
            len <= room
        });
        let count = fitting.count();
        self.for_successor.drain(..count).collect()
    }

    /// Returns the number of members whose broadcast numbers are tracked to detect duplicates.
    pub(crate) fn origins_len(&self) -> usize {
        self.filters.len()
    }

    pub(crate) fn forget(&mut self, origin: NodeId) {
        self.filters.remove(&origin);
    }

    /// Returns whether broadcast `number` of `origin` is new, a duplicate or too old, and marks a
    /// new one as received. A restart of the origin resets its duplicate filter.
    pub(crate) fn admit(&mut self, origin: Run, number: u32) -> Novelty {
        let fresh = || DuplicateFilter::new(origin.epoch);
        let filter = self.filters.entry(origin.id).or_insert_with(fresh);
        if filter.epoch != origin.epoch {
            *filter = fresh();
        }
        filter.admit(number)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// §4.10: each number within the window is admitted once, in any order.
    #[test]
    fn a_window_admits_each_number_once_and_no_number_it_cannot_tell() {
        let mut filter = DuplicateFilter::new(Epoch::new(1));
        let mut admit = |number| filter.admit(number);
        assert_eq!(admit(3), Novelty::New);
        assert_eq!(admit(3), Novelty::Seen);
        assert_eq!(admit(1), Novelty::New);
        assert_eq!(admit(1_100), Novelty::New);
        assert_eq!(admit(76), Novelty::Unknown);
        assert_eq!(admit(77), Novelty::New);
        assert_eq!(admit(77), Novelty::Seen);
        assert_eq!(admit(1_027), Novelty::New, "the place of number 3 is free again");
        assert_eq!(admit(u32::MAX), Novelty::New);
        assert_eq!(admit(u32::MAX), Novelty::Seen);
        assert_eq!(admit(1_100), Novelty::Unknown);
    }

    /// §4.10: the filter agrees with a set of all numbers that were ever admitted.
    #[test]
    fn a_window_is_a_set_of_the_last_numbers() {
        let mut rng = crate::rng::Rng::new(11);
        let mut filter = DuplicateFilter::new(Epoch::new(1));
        let mut all = alloc::collections::BTreeSet::new();
        let mut newest = 0u32;
        for _ in 0..20_000 {
            let number = (newest + 40).saturating_sub(u32::try_from(rng.below_u64(1_200)).unwrap());
            let expected = if number == 0 || newest.saturating_sub(number) >= BROADCAST_WINDOW {
                Novelty::Unknown
            } else if all.insert(number) {
                Novelty::New
            } else {
                Novelty::Seen
            };
            if number > 0 {
                assert_eq!(filter.admit(number), expected, "{number} of {newest}");
                newest = newest.max(number);
            }
        }
    }
}
