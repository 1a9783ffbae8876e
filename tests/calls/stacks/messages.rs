//! The methods that both kinds of host call and serve, and the random choice among them.

use std::time::Duration;

use chinwag::protocol::rng::Rng;
use chinwag::{Raw, message};
use chinwag_sim::{millis, secs};

pub(super) const SERVICE: &str = "mixed";
pub(super) const TIMEOUT: Duration = secs(20);

/// The number of chunks in each stream. Together they exceed its first window.
pub(super) const CHUNKS: u8 = 12;
const CHUNK_LEN: usize = 30_000;

/// A call. It and the two streams carry the number of their work, and are answered with it.
#[message(name = "ask", reply = u64)]
pub(super) struct Ask {
    pub(super) work: u64,
    pub(super) padding: Vec<u128>,
}

#[message(name = "download", reply = u64, outgoing = Raw)]
pub(super) struct Download(pub(super) u64);

#[message(name = "upload", reply = u64, incoming = Raw)]
pub(super) struct Upload(pub(super) u64);

/// A one-way message.
#[message(name = "note")]
pub(super) struct Note {
    pub(super) number: u64,
    pub(super) padding: Vec<u128>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Kind {
    Ask,
    Download,
    Upload,
    /// Some notes, and a flush.
    Notes,
}

impl Kind {
    pub(super) const ALL: [Self; 4] = [Self::Ask, Self::Download, Self::Upload, Self::Notes];

    pub(super) fn draw(rng: &mut Rng) -> Self {
        match rng.below(10) {
            0 => Self::Download,
            1 => Self::Upload,
            2..5 => Self::Ask,
            _ => Self::Notes,
        }
    }
}

/// Returns the time between two pieces of work, or for which a handler or a reader waits.
pub(super) fn draw_wait(rng: &mut Rng) -> Duration {
    millis([0, 2, 100, 500][rng.index(4)])
}

/// Returns the padding of a small message, or of one that needs the request budget.
pub(super) fn draw_padding(rng: &mut Rng) -> Vec<u128> {
    vec![0; [0, 0, 0, 600][rng.index(4)]]
}

pub(super) fn chunk(number: u8) -> Raw {
    Raw(vec![number; CHUNK_LEN].into())
}

/// Panics unless `bytes` are the chunk with the number `count`, and counts it.
pub(super) fn check_chunk(count: &mut u8, bytes: &[u8]) {
    assert!(chunk(*count).0 == bytes, "chunk {count} is damaged or out of order");
    *count += 1;
}
