//! [`Schedule`]: the indices at which a replica takes snapshots, and the entries that it keeps.
//!
//! A snapshot costs as much as the state is large, so by default it is due when enough bytes of
//! entries have passed. But replicas can compare only snapshots of the same index, and a plain
//! count of bytes would never bring two replicas back in step. So the log is cut into blocks of 1,
//! 5, 25, 125, 625, 1,250, 2,500, 5,000, 10,000, ... entries, each made of whole smaller blocks. A
//! snapshot is due at the end of a block that has enough bytes.

/// The interval of a small state. Replicas compare snapshots by index, so all must share it.
const USUAL_INTERVAL: u64 = 5_000;
/// The bytes that a shorter block must have, however small the state is.
const SHORT_BLOCK_LEN_MIN: u64 = 4 << 20;
/// The number of block sizes. The largest block has over 10^11 entries.
const LEVELS: usize = 33;

/// The bytes of entries that stay behind a snapshot, however small the state is.
const KEPT_LEN_MIN: usize = 1 << 20;
/// With a fixed interval, a fifth of its entries stay behind a snapshot, up to this number.
const KEPT_ENTRIES_MAX: u64 = 1_000;

/// The rule by which snapshots become due.
pub(crate) enum Schedule {
    /// At the multiples of this index.
    Every(u64),
    /// By bytes. For each block size, this holds the bytes of the finished smaller blocks within
    /// the current block, since the last snapshot. After entry 32, the first three numbers are the
    /// bytes of the entries 31 to 32, 26 to 30, and 1 to 25.
    ByBytes(Box<[u64; LEVELS]>),
}

/// The least that stays in the log behind a snapshot.
pub(crate) struct Retention {
    pub(crate) entries: u64,
    pub(crate) len: usize,
}

impl Schedule {
    pub(crate) fn new(every: Option<u64>) -> Self {
        match every {
            Some(every) => Self::Every(every),
            None => Self::ByBytes(Box::new([0; LEVELS])),
        }
    }

    /// Counts the entry at `index`, which has `len` bytes, and returns whether a snapshot is due
    /// after it. The latest snapshot has `snapshot_len` bytes.
    pub(crate) fn count(&mut self, index: u64, len: usize, snapshot_len: usize) -> bool {
        if index == 0 {
            return false;
        }
        let lens = match self {
            Self::Every(every) => return index.is_multiple_of(*every),
            Self::ByBytes(lens) => lens,
        };

        // Find the largest block that ends here, and add its bytes to the block around it.
        let mut entries = 1;
        let mut block_len = len as u64;
        for outer_len in lens.iter_mut() {
            let growth = if entries < 625 { 5 } else { 2 };
            let outer_entries = entries * growth;
            *outer_len += block_len;
            if !index.is_multiple_of(outer_entries) {
                break;
            }
            entries = outer_entries;
            block_len = std::mem::take(outer_len);
        }

        let is_worth_its_cost = block_len >= snapshot_len as u64 / 2;
        let is_large = entries >= USUAL_INTERVAL || block_len >= SHORT_BLOCK_LEN_MIN;
        let is_due = is_worth_its_cost && is_large;
        if is_due {
            self.restart();
        }
        is_due
    }

    /// Forgets the counted entries, because a snapshot covers them.
    pub(crate) fn restart(&mut self) {
        if let Self::ByBytes(lens) = self {
            lens.fill(0);
        }
    }

    /// Returns what stays behind a snapshot of `snapshot_len` bytes. It is at least as many bytes.
    /// So a follower that receives an earlier snapshot still finds the entries after it, if its
    /// link is faster than the writes.
    pub(crate) fn kept(&self, snapshot_len: usize) -> Retention {
        match self {
            Self::Every(every) => {
                Retention { entries: KEPT_ENTRIES_MAX.min(every / 5), len: snapshot_len }
            }
            Self::ByBytes(_) => Retention { entries: 0, len: snapshot_len.max(KEPT_LEN_MIN) },
        }
    }
}

#[cfg(test)]
mod tests {
    use super::Schedule;

    /// Returns the first two due indices after `start`, for entries of `len` bytes.
    fn due(every: Option<u64>, start: u64, len: usize, snapshot_len: usize) -> Vec<u64> {
        let mut schedule = Schedule::new(every);
        (start + 1..).filter(|&index| schedule.count(index, len, snapshot_len)).take(2).collect()
    }

    #[test]
    fn the_interval_follows_the_bytes_unless_it_is_set() {
        assert_eq!(due(None, 0, 200, 1_000), [5_000, 10_000]);
        assert_eq!(due(None, 0, 200, 30_000_000), [80_000, 160_000]);
        assert_eq!(due(None, 0, 200_000, 200_000), [25, 50]);
        assert_eq!(due(None, 0, 200_000, 200_000_000), [625, 1_250]);
        assert_eq!(due(None, 0, 10_000_000, 0), [1, 2]);
        assert_eq!(due(Some(7), 0, 10_000_000, 0), [7, 14]);
        assert_eq!(due(Some(7), 0, 200, 30_000_000), [7, 14]);
    }

    #[test]
    fn a_replica_that_starts_from_any_snapshot_falls_into_step() {
        for start in [1, 4_999, 5_000, 19_999] {
            let due = due(None, start, 200, 6_000_000);
            assert!(due == [20_000, 40_000] || due == [40_000, 60_000], "{start}: {due:?}");
        }
    }
}
