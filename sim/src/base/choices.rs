//! The source of all randomness in a simulated run. Every random choice goes through [`Choices`],
//! and **the answer 0 always means that nothing goes wrong**.
//!
//! A [`Key`] identifies a choice by its purpose ([`Site`]), the nodes involved, and a sequence
//! number. The answer depends on nothing else, so removing one fault from a run leaves all other
//! choices unchanged. Each site belongs to a [`Domain`] with its own seed, so reseeding the
//! workload does not change the network's choices.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::str::FromStr;

use chinwag_core::rng::mix;

/// The part of the simulation that makes a choice.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Domain {
    /// The actions of users and operators: the fault plan, leaves, metadata changes.
    Workload,
    /// The network's treatment of each payload.
    Network,
    /// Random events on one host: wake-ups, power cuts and disk damage.
    Node,
    /// The order in which woken tasks run, and the number of bytes that a read or a write
    /// transfers.
    Executor,
}

const DOMAINS: usize = 4;

/// The purpose of a choice.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[repr(u8)]
#[non_exhaustive]
pub enum Site {
    /// Whether the plan contains a fault family, and how many faults of that family.
    Family,
    /// One parameter of a fault in the plan, such as its node or its start time.
    Plan,
    /// Whether a payload is lost, independently of other payloads.
    Loss,
    /// Whether a link enters a burst of losses.
    BurstEnter,
    /// Whether a link leaves a burst of losses.
    BurstLeave,
    /// Whether a payload is lost during a burst.
    BurstLoss,
    /// The extra latency of a payload, in 256ths of the link's jitter.
    Jitter,
    /// Whether a datagram arrives twice, and the copy's delay in milliseconds.
    Duplicate,
    /// Whether a datagram is delayed so that later ones overtake it, and by how many milliseconds.
    Reorder,
    /// Whether a bit of a datagram is flipped, and which bit.
    Corrupt,
    /// Whether a datagram is truncated, and by how many bytes.
    Truncate,
    /// The number of times that a stream segment is retransmitted.
    Retransmit,
    /// Whether a node's timer fires before its deadline.
    EarlyWake,
    /// Whether a node that resumes from a pause reads its input before it handles its timers.
    ReadFirst,
    /// Whether a stream becomes half-open: its data vanishes without an error.
    HalfOpen,
    /// Whether a stream is reset.
    Reset,
    /// The number of earlier woken tasks that the next task to run overtakes.
    Schedule,
    /// The number of bytes by which a read or a write is shorter than it could be.
    Split,
    /// Whether a crash is a power cut, after which the host sends no resets to its peers.
    PowerCut,
    /// The next action of the simulated workload, or a test's own call of `World::choose`.
    Call,
    /// The next step of the exhaustive search, which orders events without a common clock.
    Order,
    /// The damage that a power cut does to a file, or the bytes that a full disk still accepts.
    Disk,
}

impl Site {
    /// The list of all sites.
    pub const ALL: [Self; 22] = [
        Self::Family,
        Self::Plan,
        Self::Loss,
        Self::BurstEnter,
        Self::BurstLeave,
        Self::BurstLoss,
        Self::Jitter,
        Self::Duplicate,
        Self::Reorder,
        Self::Corrupt,
        Self::Truncate,
        Self::Retransmit,
        Self::EarlyWake,
        Self::ReadFirst,
        Self::HalfOpen,
        Self::Reset,
        Self::Schedule,
        Self::Split,
        Self::PowerCut,
        Self::Call,
        Self::Order,
        Self::Disk,
    ];

    /// Returns the domain that this site belongs to.
    pub const fn domain(self) -> Domain {
        match self {
            Self::Family | Self::Plan | Self::Call => Domain::Workload,
            Self::EarlyWake | Self::ReadFirst | Self::PowerCut | Self::Disk => Domain::Node,
            Self::Schedule | Self::Split | Self::Order => Domain::Executor,
            _ => Domain::Network,
        }
    }
}

/// The identity of one random choice within a simulated run.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Key {
    /// The purpose of the choice.
    pub site: Site,
    /// The number of the choice's subject: the sending node, the affected node, or the fault
    /// family.
    pub who: u32,
    /// The index of the receiving node, or 0 if the choice involves none.
    pub whom: u32,
    /// The sequence number among the choices with the same `site`, `who` and `whom`.
    pub nth: u32,
}

/// The distribution of a random choice: the probability of an answer other than 0, and the largest
/// answer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Odds {
    /// The probability of an answer other than 0, in millionths.
    pub per_million: u32,
    /// The greatest answer; answers other than 0 are uniform in `1..=most`.
    pub most: u32,
}

impl Odds {
    /// Returns odds that give 1 with a probability of `per_million` millionths, and otherwise 0.
    pub const fn chance(per_million: u32) -> Self {
        Self { per_million, most: 1 }
    }

    /// Returns odds whose answer is uniform in `0..=most`, with a precision of one millionth.
    pub fn up_to(most: u32) -> Self {
        let nonzero = u64::from(most) * 1_000_000 / (u64::from(most) + 1);
        Self { per_million: u32::try_from(nonzero).unwrap_or(1_000_000), most }
    }
}

/// A source of random choices. The answer 0 always means no fault, no delay and no reordering.
pub trait Choices: Send {
    /// Returns the answer to the choice `key`, in `0..=odds.most`.
    fn choose(&mut self, key: Key, odds: Odds) -> u32;

    /// Takes the answers other than 0 that were given so far. Returns `None` if this source does
    /// not record them.
    fn take_tape(&mut self) -> Option<Tape> {
        None
    }
}

/// A source of choices that computes each answer as a hash of the seed and the key, so the order of
/// the questions does not matter.
#[derive(Clone, Debug)]
pub struct Seeded {
    seeds: [u64; DOMAINS],
}

impl Seeded {
    /// Creates a source that derives the seeds of all domains from `seed`.
    pub fn new(seed: u64) -> Self {
        let of = |domain: u64| mix(mix(seed).wrapping_add(mix(domain + 1)));
        Self { seeds: [of(0), of(1), of(2), of(3)] }
    }

    /// Derives the seed of `domain` from `seed` instead, and leaves the other domains unchanged.
    #[must_use]
    pub fn with_domain(mut self, domain: Domain, seed: u64) -> Self {
        self.seeds[domain as usize] = Self::new(seed).seeds[domain as usize];
        self
    }
}

impl Choices for Seeded {
    fn choose(&mut self, key: Key, odds: Odds) -> u32 {
        if odds.per_million == 0 || odds.most == 0 {
            return 0;
        }

        let pair = u64::from(key.who) << 32 | u64::from(key.whom);
        let place = u64::from(key.nth) << 8 | key.site as u64;
        let hash = mix(mix(self.seeds[key.site.domain() as usize] ^ place).wrapping_add(pair));

        // A multiplication and a shift scale the upper 32 bits of a hash to the wanted range.
        let millionths = ((hash >> 32) * 1_000_000) >> 32;
        if millionths >= u64::from(odds.per_million) {
            return 0;
        }

        let value = ((mix(hash) >> 32) * u64::from(odds.most)) >> 32;
        1 + u32::try_from(value).expect("a product of 32 bits by 32 bits, shifted by 32")
    }
}

/// A source of choices that reads its answers in order from a fuzzer's input. After the end of the
/// input, every answer is 0 (no fault).
#[derive(Clone, Debug, Default)]
pub struct Bytes {
    bytes: Vec<u8>,
    at: usize,
}

impl Bytes {
    /// Creates a source that reads its answers from `bytes`.
    pub fn new(bytes: &[u8]) -> Self {
        Self { bytes: bytes.to_vec(), at: 0 }
    }

    fn next(&mut self) -> u32 {
        let byte = self.bytes.get(self.at).copied().unwrap_or(0);
        self.at += 1;
        u32::from(byte)
    }
}

impl Choices for Bytes {
    /// Reads the answer from the next byte; a zero byte gives 0. If `odds.most` exceeds 255, any
    /// other byte selects one of 255 subranges, and a second byte selects within that subrange.
    fn choose(&mut self, _: Key, odds: Odds) -> u32 {
        if odds.per_million == 0 || odds.most == 0 {
            return 0;
        }

        match (self.next(), odds.most) {
            (0, _) => 0,
            (byte, most @ 1..=255) => 1 + (byte - 1) % most,
            (byte, most) => {
                // The first byte is not 0, so `fine` is at most 0xfeff.
                let fine = u64::from((byte - 1) << 8 | self.next());
                1 + u32::try_from(fine * u64::from(most - 1) / 0xfeff).expect("at most `most - 1`")
            }
        }
    }
}

/// A recording of a run's random choices whose answer was not 0. As a source of choices, it replays
/// those answers, and answers 0 (no fault) to all others.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Tape {
    chosen: BTreeMap<Key, u32>,
}

impl Tape {
    /// Returns the number of recorded choices.
    pub fn len(&self) -> usize {
        self.chosen.len()
    }

    /// Returns whether no choice is recorded, so that a replay has no faults.
    pub fn is_empty(&self) -> bool {
        self.chosen.is_empty()
    }

    /// Keeps only the choices for which `is_kept` returns true.
    pub fn retain(&mut self, mut is_kept: impl FnMut(&Key) -> bool) {
        self.chosen.retain(|key, _| is_kept(key));
    }

    /// Returns the tape as text, with one choice per line: site, who, whom, nth, answer.
    pub fn to_text(&self) -> String {
        let mut text = String::new();
        for (key, value) in &self.chosen {
            let Key { site, who, whom, nth } = key;
            writeln!(text, "{} {who} {whom} {nth} {value}", *site as u8).expect("strings take all");
        }
        text
    }
}

impl Choices for Tape {
    fn choose(&mut self, key: Key, odds: Odds) -> u32 {
        self.chosen.get(&key).map_or(0, |&value| value.min(odds.most))
    }
}

/// The error for text that cannot be parsed as a tape.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("line {line} of the tape is not `site who whom nth answer`")]
pub struct TapeError {
    /// The number of the first invalid line, counted from 1.
    pub line: usize,
}

impl FromStr for Tape {
    type Err = TapeError;

    fn from_str(text: &str) -> Result<Self, TapeError> {
        let mut chosen = BTreeMap::new();
        for (at, line) in text.lines().enumerate() {
            let (key, value) = parse_choice(line).ok_or(TapeError { line: at + 1 })?;
            chosen.insert(key, value);
        }
        Ok(Self { chosen })
    }
}

/// Parses one line of [`Tape::to_text`] into a key and its answer.
fn parse_choice(line: &str) -> Option<(Key, u32)> {
    let numbers: Result<Vec<u32>, _> = line.split_whitespace().map(str::parse).collect();
    let Ok(&[site, who, whom, nth, value]) = numbers.as_deref() else { return None };
    let site = Site::ALL.into_iter().find(|&known| known as u32 == site)?;
    Some((Key { site, who, whom, nth }, value))
}

/// A source of choices that forwards to another source, and records its answers on a tape.
#[derive(Clone, Debug)]
pub struct Recorder<C> {
    source: C,
    tape: Tape,
}

impl<C: Choices> Recorder<C> {
    /// Creates a recorder of the answers of `source`, with an empty tape.
    pub fn new(source: C) -> Self {
        Self { source, tape: Tape::default() }
    }
}

impl<C: Choices> Choices for Recorder<C> {
    fn choose(&mut self, key: Key, odds: Odds) -> u32 {
        let value = self.source.choose(key, odds);
        if value != 0 {
            self.tape.chosen.insert(key, value);
        }
        value
    }

    fn take_tape(&mut self) -> Option<Tape> {
        Some(std::mem::take(&mut self.tape))
    }
}

#[cfg(test)]
mod tests;
