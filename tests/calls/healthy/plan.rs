//! [`Plan`]: the link and the load that a seed draws, and the time that a burst should take.

use std::time::Duration;

use chinwag::protocol::rng::Rng;
use chinwag::protocol::rpc::Priority;
use chinwag_store::limits::VALUE_LEN_MAX;

use crate::worker::{KIB, MIB};

/// The bytes a second of one Mbit/s.
pub(super) const MBIT: usize = 125_000;

/// The most bytes that TCP has in flight, and the largest window of a stream.
const WINDOW_MAX: usize = 4 * MIB;

/// The round trips in which TCP's window and a stream's window open.
const RAMP_ROUND_TRIPS: u32 = 12;

/// The most requests of one caller in a burst, if it waits for each answer. More would only repeat
/// the same round trip.
const ROUNDS_MAX: usize = 50;

/// The longest wait of Raft's new entries for the answer to the previous batch.
const BATCH_INTERVAL: Duration = Duration::from_millis(10);

/// Raft sends an entry of over 1 MiB on a stream of its own. An entry is longer than its command.
const STREAMED_ENTRY_LEN_MIN: usize = MIB - 64;

/// The round trips in which a new stream's window grows to 256 KiB, and then doubles four times.
const STREAM_ROUND_TRIPS: u32 = 5;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Work {
    Calls,
    Messages,
    Upload,
    Download,
    Topic,
    Puts,
    Writes,
    Snapshot,
}

/// The use that a handler makes of a body.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Handling {
    Read,
    Keep,
    /// The reader of a stream takes all chunks that have arrived, and then syncs its disk.
    Batch,
    /// The handler sends the body on to node 3, and that node keeps it.
    Forward,
    /// The handler passes the body to a task that outlives it.
    Spawn,
    /// The handler of an upload passes its whole stream to a task, and returns.
    SpawnStream,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Plan {
    pub(super) work: Work,
    pub(super) handling: Handling,
    /// The bytes of each request, chunk, value or command.
    pub(super) len: usize,
    pub(super) callers: usize,
    /// The bytes a second of each link.
    pub(super) rate: usize,
    pub(super) round_trip: Duration,
    /// The idle time before each burst.
    pub(super) gap: Duration,
    pub(super) bursts: u32,
    /// The class of calls and streams. Either class alone must fill the link.
    pub(super) priority: Priority,
    /// Whether the store's replicas compare their documents while the bursts run.
    pub(super) has_exchanges: bool,
}

impl Work {
    fn len_max(self) -> usize {
        match self {
            Self::Calls | Self::Messages => 16 * MIB,
            Self::Upload | Self::Download | Self::Snapshot => MIB,
            Self::Topic => 60 * KIB,
            Self::Puts => VALUE_LEN_MAX,
            Self::Writes => 15 * MIB,
        }
    }

    fn handlings(self) -> &'static [Handling] {
        use Handling::{Batch, Forward, Keep, Read, Spawn, SpawnStream};
        match self {
            Self::Calls | Self::Messages => &[Read, Keep, Forward, Spawn],
            Self::Upload => &[Read, Keep, Forward, Spawn, SpawnStream, Batch],
            Self::Download => &[Read, Keep, Batch],
            Self::Topic => &[Read, Keep],
            Self::Puts | Self::Writes | Self::Snapshot => &[Keep],
        }
    }

    /// Returns whether each caller waits for an answer before it sends its next request.
    fn waits_for_answers(self) -> bool {
        matches!(self, Self::Calls | Self::Puts | Self::Writes)
    }
}

impl Plan {
    pub(super) fn draw(work: Work, seed: u64) -> Self {
        let rng = &mut Rng::new(seed ^ (work as u64) << 32);
        let handlings = work.handlings();
        let len = draw_len(rng, work.len_max());
        let plan = Self {
            work,
            handling: handlings[rng.index(handlings.len())],
            len,
            callers: 1,
            rate: logarithmic(rng, 20, 1_000) * MBIT,
            round_trip: Duration::from_millis(logarithmic(rng, 1, 200) as u64),
            gap: Duration::from_millis(logarithmic(rng, 10, 20_000) as u64),
            bursts: 3,
            priority: Priority::Normal,
            has_exchanges: false,
        };

        let callers_max = if work.waits_for_answers() { 256 } else { 16 };
        let callers = logarithmic(rng, 1, callers_max).min(plan.burst_len() / len).max(1);
        let priority = if rng.index(3) == 0 { Priority::Background } else { Priority::Normal };
        let has_exchanges = work == Work::Puts && rng.index(4) == 0;
        Self { callers, priority, has_exchanges, ..plan }
    }

    /// Returns the bytes that the link carries in 3 s, or 24 MB if that is less.
    fn burst_len(&self) -> usize {
        (3 * self.rate).min(24_000_000)
    }

    /// Returns the number of messages that each caller sends in a burst.
    pub(super) fn rounds(&self) -> usize {
        let rounds = (self.burst_len() / self.len / self.callers).max(1);
        if self.work.waits_for_answers() { rounds.min(ROUNDS_MAX) } else { rounds }
    }

    /// Returns the number of messages in a burst.
    pub(super) fn count(&self) -> usize {
        self.rounds() * self.callers
    }

    /// Returns the time of a sync for [`Handling::Batch`].
    pub(super) fn sync_time(&self) -> Duration {
        self.round_trip * 3 / 2
    }

    /// Returns the time of a burst if only the links and the callers' own waits limit it.
    pub(super) fn ideal(&self) -> Duration {
        self.time_on_the_link().max(self.time_of_waits()) + RAMP_ROUND_TRIPS * self.window_time()
    }

    /// Returns the shortest time in which the receiver can get a whole window.
    fn window_time(&self) -> Duration {
        if self.handling == Handling::Batch { self.sync_time() } else { self.round_trip }
    }

    fn time_on_the_link(&self) -> Duration {
        // The store's exchanges copy the values that a replica lacks, also those queued for it.
        let may_be_copied_twice = self.has_exchanges && self.callers > 1;
        let copies = if may_be_copied_twice { 2 } else { 1 };

        // A relay passes a message on only when it has all of it.
        let relaying = (self.hops() - 1) * self.transfer(self.len);
        copies * self.transfer(self.count() * self.len) + relaying
    }

    /// Returns the time of the longest chain of messages that each wait for the previous answer.
    fn time_of_waits(&self) -> Duration {
        let times = |count: usize| u32::try_from(count).expect("a burst has 24 MB at most");
        let call = self.hops() * (self.round_trip + self.transfer(self.len));
        match self.work {
            // Raft streams such entries one after the other, whoever has written them.
            Work::Writes if self.len > STREAMED_ENTRY_LEN_MIN => {
                times(self.count()) * (call + STREAM_ROUND_TRIPS * self.round_trip)
            }
            Work::Writes if self.callers > 1 => times(self.rounds()) * (call + BATCH_INTERVAL),
            Work::Calls | Work::Puts | Work::Writes => times(self.rounds()) * call,
            _ => Duration::ZERO,
        }
    }

    fn hops(&self) -> u32 {
        if self.handling == Handling::Forward { 2 } else { 1 }
    }

    /// Returns the time of `len` bytes at the link's rate, or at the rate that the window allows.
    fn transfer(&self, len: usize) -> Duration {
        let by_rate = Duration::from_secs_f64(len as f64 / self.rate as f64);
        let by_window = self.window_time().mul_f64(len as f64 / WINDOW_MAX as f64);
        by_rate.max(by_window)
    }
}

/// Draws a length of at least 100 bytes. Half of all are a power of two, or just beside one.
fn draw_len(rng: &mut Rng, len_max: usize) -> usize {
    let len = logarithmic(rng, 100, len_max);
    let beside_a_power = len.next_power_of_two() + [0, 1, 1, 1, 2][rng.index(5)] - 1;
    [len, beside_a_power][rng.index(2)].min(len_max)
}

/// Draws a number from `min` to `max`, with about the same odds for each power of two.
fn logarithmic(rng: &mut Rng, min: usize, max: usize) -> usize {
    let doublings = (max / min).ilog2() as usize;
    let low = min << rng.index(doublings + 1);
    (low + rng.index(low)).min(max)
}
