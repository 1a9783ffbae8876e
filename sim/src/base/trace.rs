//! The traces of a simulated run: a rolling hash of all events, the last lines of its log, and the
//! files for inspecting it.

pub mod frames;
pub mod record;
pub mod timeline;

use std::collections::{BTreeMap, VecDeque};
use std::io::{self, BufWriter};
use std::path::Path;
use std::{fmt, fs};

use chinwag_core::membership::Member;
use chinwag_core::rng::mix;

use self::record::{Record, write_lines};
use self::timeline::{Heading, page};
use crate::base::host::HostId;
use crate::base::time::SimTime;

/// A rolling 128-bit hash of every event of a run, in order. Two runs with the same hash had the
/// same events.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct TraceHash {
    lanes: [u64; 2],
    count: u64,
}

impl TraceHash {
    /// Adds one event to the hash. `at` is its time, `what` encodes its kind and node, and
    /// `contents` is a digest of its data.
    pub fn add(&mut self, at: SimTime, what: u64, contents: u64) {
        let word = mix(at.as_nanos() ^ mix(what)).wrapping_add(contents);
        self.lanes[0] = mix(self.lanes[0] ^ word);
        self.lanes[1] = (self.lanes[1].rotate_left(23) ^ word).wrapping_mul(0x9e37_79b9_7f4a_7c15);
        self.count += 1;
    }

    /// Adds to the hash that the view of `node` now holds the record `member`.
    pub fn add_view(&mut self, at: SimTime, node: HostId, member: &Member) {
        let life = mix(member.epoch.get() << 2 | member.state as u64);
        let claim = life ^ u64::from(member.incarnation.get()) ^ mix(member.id.get());
        self.add(at, 8 << 32 | u64::from(node), claim);
    }

    /// Returns the number of events added to the hash.
    pub const fn count(&self) -> u64 {
        self.count
    }
}

impl fmt::Display for TraceHash {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}{:016x}", self.lanes[0], mix(self.lanes[1] ^ self.count))
    }
}

/// Returns a 64-bit hash of `bytes`, read eight at a time. It is the same on every platform, and is
/// not cryptographic.
pub fn digest(bytes: &[u8]) -> u64 {
    const fn add(hash: u64, word: &[u8; 8]) -> u64 {
        (hash ^ u64::from_le_bytes(*word)).wrapping_mul(0x9e37_79b9_7f4a_7c15).rotate_left(29)
    }

    let (words, rest) = bytes.as_chunks::<8>();
    let (rows, words) = words.as_chunks::<4>();

    // Four independent lanes let the CPU overlap the multiplications.
    let mut lanes = [1, 2, 3, 4];
    for row in rows {
        lanes = core::array::from_fn(|at| add(lanes[at], &row[at]));
    }

    let hash = lanes.iter().fold(mix(bytes.len() as u64), |hash, lane| mix(hash ^ lane));
    let hash = words.iter().fold(hash, add);

    let mut last = [0; 8];
    last[..rest.len()].copy_from_slice(rest);
    mix(hash ^ u64::from_le_bytes(last))
}

/// Returns the low 32 bits of [`digest`].
pub(crate) fn short_digest(bytes: &[u8]) -> u32 {
    let [a, b, c, d, ..] = digest(bytes).to_le_bytes();
    u32::from_le_bytes([a, b, c, d])
}

/// The number of lines with one message that a full [`Story`] keeps in preference to older lines.
const REPEATS_KEPT: usize = 3;
/// The number of lines that a [`Story`] keeps about each topic but the cluster.
const ACTIVITY_LINES_MAX: usize = 10;

/// The subject of a line in a [`Story`]. Each has its own limit, so that a hot point does not push
/// the faults out of a report.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Topic {
    /// Faults, processes and views.
    Cluster,
    Point,
    Stall,
    Note,
    FailedCall,
}

/// A bounded buffer of the last log lines of a run, which a failure report shows. A line is a time,
/// a space and a message.
#[derive(Debug, Default)]
pub struct Story {
    lines: VecDeque<StoryLine>,
    lines_max: usize,
}

#[derive(Debug)]
struct StoryLine {
    topic: Topic,
    text: String,
    /// The number of lines with the same message that were dropped.
    repeats: u64,
}

impl StoryLine {
    fn message(&self) -> &str {
        self.text.trim_start().split_once(' ').map_or(&self.text, |(_, message)| message)
    }

    /// Returns the part of a failed call's line that its retries share: the call, and its error
    /// without numbers such as times and counts.
    fn failure(&self) -> (&str, String) {
        let (call, error) = self.message().split_once(": ").unwrap_or((self.message(), ""));
        (call, error.replace(|letter: char| letter.is_ascii_digit() || letter == '.', ""))
    }
}

impl Story {
    /// Creates a buffer that keeps the last `lines_max` lines. With 0, recording costs nothing.
    pub const fn of_last(lines_max: usize) -> Self {
        Self { lines: VecDeque::new(), lines_max }
    }

    /// Adds a line. A full buffer drops a repeat of a frequent message, or else its oldest line.
    /// Calls `line` only if lines are kept.
    pub fn record(&mut self, line: impl FnOnce() -> String) {
        if self.lines_max > 0 {
            self.record_about(Topic::Cluster, line());
        }
    }

    /// Adds a line like [`Story::record`], but it can replace only a line about the same `topic`.
    pub(crate) fn record_about(&mut self, topic: Topic, text: String) {
        let mut line = StoryLine { topic, text, repeats: 0 };
        if topic == Topic::FailedCall {
            line.repeats = self.remove_earlier_failure(&line);
        }
        self.lines.push_back(line);

        let lines_max = if topic == Topic::Cluster { self.lines_max } else { ACTIVITY_LINES_MAX };
        let is_about_topic = |line: &StoryLine| line.topic == topic;
        let count = self.lines.iter().filter(|line| is_about_topic(line)).count();
        if count <= lines_max {
            return;
        }

        let has_dropped_repeat = self.drop_repeat(is_about_topic);
        if !has_dropped_repeat && let Some(oldest) = self.lines.iter().position(is_about_topic) {
            self.lines.remove(oldest);
        }
    }

    /// Removes the line about a failed call that `line` repeats. Returns the number of calls that
    /// it stood for, or 0 if there is none.
    fn remove_earlier_failure(&mut self, line: &StoryLine) -> u64 {
        let failure = line.failure();
        let is_alike =
            |earlier: &StoryLine| earlier.topic == line.topic && earlier.failure() == failure;
        let position = self.lines.iter().position(is_alike);
        let earlier = position.and_then(|position| self.lines.remove(position));
        earlier.map_or(0, |earlier| earlier.repeats + 1)
    }

    /// Drops the second line of a frequent message, and counts it in the first. It looks only at
    /// the lines that `may_drop` accepts. Returns whether there is such a message.
    fn drop_repeat(&mut self, may_drop: impl Fn(&StoryLine) -> bool) -> bool {
        let mut positions = BTreeMap::<_, Vec<_>>::new();
        for (position, line) in self.lines.iter().enumerate().filter(|(_, line)| may_drop(line)) {
            positions.entry(line.message()).or_default().push(position);
        }

        let Some(equal) = positions.into_values().find(|equal| equal.len() > REPEATS_KEPT) else {
            return false;
        };
        self.lines[equal[0]].repeats += 1;
        self.lines.remove(equal[1]);
        true
    }

    /// Returns the kept lines, oldest first.
    pub fn into_lines(mut self) -> Vec<String> {
        while self.drop_repeat(|_| true) {}
        let texts = self.lines.into_iter().map(|StoryLine { text, repeats, .. }| match repeats {
            0 => text,
            _ => format!("{text} (repeats not shown: {repeats})"),
        });
        texts.collect()
    }
}

/// Writes `records` to the file `path`, as one JSON object per line.
///
/// # Errors
/// The I/O error if the file cannot be created or written.
pub fn write_trace(records: &[Record], path: &Path) -> io::Result<()> {
    write_lines(records, &mut BufWriter::new(fs::File::create(path)?))
}

/// Writes `records` to the file `path`, as an HTML timeline.
///
/// # Errors
/// The I/O error if the file cannot be created or written.
pub fn write_timeline(heading: &Heading, records: &[Record], path: &Path) -> io::Result<()> {
    fs::write(path, page(heading, records))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn order_and_contents_show() {
        let of = |events: &[(u64, u64, u64)]| {
            let mut hash = TraceHash::default();
            events.iter().for_each(|&(at, what, contents)| {
                hash.add(SimTime::from_nanos(at), what, contents);
            });
            hash.to_string()
        };
        let base = of(&[(1, 2, 3), (4, 5, 6)]);
        assert_eq!(base, of(&[(1, 2, 3), (4, 5, 6)]));
        assert_eq!(base.len(), 32);
        for other in [
            &[(4, 5, 6), (1, 2, 3)][..],
            &[(1, 2, 3)],
            &[(1, 2, 3), (4, 5, 7)],
            &[(1, 2, 3), (4, 5, 6), (0, 0, 0)],
        ] {
            assert_ne!(base, of(other));
        }
    }

    #[test]
    fn a_digest_sees_every_byte_and_the_length() {
        let bytes: Vec<u8> = (0..101).collect();
        for at in 0..bytes.len() {
            let mut other = bytes.clone();
            other[at] ^= 1;
            assert_ne!(digest(&bytes), digest(&other), "byte {at}");
        }
        assert_ne!(digest(&[0; 8]), digest(&[0; 9]));
        assert_ne!(digest(&[]), digest(&[0]));
    }

    #[test]
    fn a_story_keeps_its_end() {
        let mut story = Story::of_last(2);
        (0..5).for_each(|line| story.record(|| format!("{line}")));
        assert_eq!(story.into_lines(), ["3", "4"]);
        let mut none = Story::of_last(0);
        none.record(|| unreachable!("not written"));
        assert!(none.into_lines().is_empty());
    }
}
