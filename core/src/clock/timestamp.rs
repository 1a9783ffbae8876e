//! [`Timestamp`], its total order across nodes [`Stamp`], and a reserved range [`Timestamps`].

use core::fmt;
use core::iter::FusedIterator;
use core::str::FromStr;

use crate::id::{NodeId, read_in_place};
use crate::time::WallTime;

/// Hybrid logical time: 52 bits of microseconds since the UNIX epoch, then 12 bits of counter.
///
/// Later is greater. Two nodes can issue the same timestamp; [`Stamp`] distinguishes them. The
/// default is 0, which is before every timestamp that a clock issues. See `docs/protocol.md` §3.1.
#[derive(
    Clone,
    Copy,
    Default,
    PartialEq,
    Eq,
    PartialOrd,
    Ord,
    Hash,
    rkyv::Archive,
    rkyv::Serialize,
    rkyv::Deserialize,
)]
#[rkyv(derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash))]
pub struct Timestamp(u64);

impl Timestamp {
    /// The number of low bits that hold the counter.
    pub const COUNTER_BITS: u32 = 12;

    /// The greatest timestamp that a clock issues: in the year 2112, 19 hours before the 52 bits
    /// overflow.
    ///
    /// A clock that reaches it stays there. It does not wrap or panic, but its stamps are no longer
    /// unique. The 2^48 values above it leave room for concurrent additions: a `fetch_add` of at
    /// most 2^32 by each of 65,536 threads (docs/protocol.md §3.6).
    pub const MAX: Self = Self(u64::MAX - (1 << 48));

    /// Wraps `raw`, as read from the wire. Every value is a valid timestamp.
    pub const fn from_raw(raw: u64) -> Self {
        Self(raw)
    }

    /// Returns the timestamp for `wall` with a counter of 0, capped at [`Timestamp::MAX`].
    pub const fn at(wall: WallTime) -> Self {
        Self::from_micros(wall.as_micros())
    }

    /// Returns the raw value, as sent on the wire.
    pub const fn get(self) -> u64 {
        self.0
    }

    /// Returns the microseconds since the UNIX epoch, which are below 2^52.
    pub const fn micros(self) -> u64 {
        self.0 >> Self::COUNTER_BITS
    }

    /// Returns the counter, which is below 4,096.
    pub const fn counter(self) -> u16 {
        (self.0 & ((1 << Self::COUNTER_BITS) - 1)) as u16
    }

    /// Returns the timestamp's microseconds as a wall-clock time.
    pub const fn wall(self) -> WallTime {
        // 2^52 µs are 4.5e18 ns, which fits in a `u64`.
        WallTime::from_nanos(self.micros() * 1_000)
    }

    /// Returns the timestamp for `micros` with a counter of 0, capped at [`Timestamp::MAX`].
    pub(super) const fn from_micros(micros: u64) -> Self {
        if micros > Self::MAX.micros() { Self::MAX } else { Self(micros << Self::COUNTER_BITS) }
    }

    /// Adds `raw` to the raw value, saturating at [`Timestamp::MAX`].
    pub(super) fn saturating_add(self, raw: u64) -> Self {
        Self(self.0.saturating_add(raw)).min(Self::MAX)
    }
}

impl fmt::Debug for Timestamp {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Timestamp({self})")
    }
}

/// Serialises the `Display` text, because a float cannot hold the raw value exactly.
#[cfg(feature = "serde")]
impl serde::Serialize for Timestamp {
    fn serialize<S: serde::Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        to.collect_str(self)
    }
}

#[cfg(feature = "serde")]
impl<'de> serde::Deserialize<'de> for Timestamp {
    fn deserialize<D: serde::Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        alloc::string::String::deserialize(from)?.parse().map_err(serde::de::Error::custom)
    }
}

/// Writes `micros.counter`. The counter always has four digits, so the text sorts like the
/// timestamps.
impl fmt::Display for Timestamp {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{:04}", self.micros(), self.counter())
    }
}

/// Parses exactly the format of `Display`: digits, a dot, and a counter of four digits.
///
/// ```
/// use chinwag_core::clock::Timestamp;
/// let stamp = Timestamp::from_raw(0x1234_5678);
/// assert_eq!(stamp.to_string().parse(), Ok(stamp));
/// ```
impl FromStr for Timestamp {
    type Err = ParseTimestampError;

    fn from_str(text: &str) -> Result<Self, ParseTimestampError> {
        let (micros, counter) = text.split_once('.').ok_or(ParseTimestampError)?;
        if counter.len() != 4 || !counter.bytes().all(|byte| byte.is_ascii_digit()) {
            return Err(ParseTimestampError);
        }

        let micros = parse_decimal(micros).ok_or(ParseTimestampError)?;
        let counter: u64 = counter.parse().map_err(|_| ParseTimestampError)?;
        if micros >> (64 - Self::COUNTER_BITS) != 0 || counter >> Self::COUNTER_BITS != 0 {
            return Err(ParseTimestampError);
        }
        Ok(Self(micros << Self::COUNTER_BITS | counter))
    }
}

/// The error for text that is not a [`Timestamp`]: microseconds below 2^52, a dot, and a four-digit
/// counter below 4,096.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("a timestamp is microseconds, a dot, and a counter of four digits below 4,096")]
pub struct ParseTimestampError;

/// A timestamp with the id of the node that issued it. Stamps are totally ordered across nodes, by
/// time and then by id (docs/protocol.md §3.2).
///
/// The id is a separate field and is not packed into the time, so ids keep their 64 bits.
#[derive(
    Clone,
    Copy,
    Debug,
    PartialEq,
    Eq,
    PartialOrd,
    Ord,
    Hash,
    rkyv::Archive,
    rkyv::Serialize,
    rkyv::Deserialize,
)]
#[rkyv(derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash))]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
pub struct Stamp {
    /// The timestamp, from the clock of `node`.
    pub time: Timestamp,
    /// The id of the node whose clock made the timestamp.
    pub node: NodeId,
}

impl Stamp {
    /// Returns 16 bytes that sort as the stamps do, for use as a key: the raw timestamp and then
    /// the node's id, both big-endian.
    ///
    /// ```
    /// use chinwag_core::clock::Stamp;
    /// let nine: Stamp = "1790000000000000.0000@9".parse()?;
    /// let ten: Stamp = "1790000000000000.0000@10".parse()?;
    /// assert!(nine.to_bytes() < ten.to_bytes());
    /// assert_eq!(Stamp::from_bytes(ten.to_bytes()), ten);
    /// # Ok::<(), chinwag_core::clock::ParseStampError>(())
    /// ```
    pub const fn to_bytes(self) -> [u8; 16] {
        (((self.time.get() as u128) << 64) | self.node.get() as u128).to_be_bytes()
    }

    /// Reads the bytes that [`Stamp::to_bytes`] returns. Any 16 bytes are a stamp.
    #[expect(clippy::cast_possible_truncation, reason = "the id is the lower half")]
    pub const fn from_bytes(bytes: [u8; 16]) -> Self {
        let both = u128::from_be_bytes(bytes);
        Self { time: Timestamp::from_raw((both >> 64) as u64), node: NodeId::new(both as u64) }
    }
}

/// Writes `timestamp@id`. The text does not sort like the stamps, because `@10` is before `@9`.
/// For a key, use [`Stamp::to_bytes`].
impl fmt::Display for Stamp {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}@{}", self.time, self.node)
    }
}

/// Parses exactly the format of `Display`: a [`Timestamp`], an `@`, and the node's id in decimal.
impl FromStr for Stamp {
    type Err = ParseStampError;

    fn from_str(text: &str) -> Result<Self, ParseStampError> {
        let (time, node) = text.split_once('@').ok_or(ParseStampError::NoSeparator)?;
        let time = time.parse().map_err(ParseStampError::Time)?;
        let node = parse_decimal(node).ok_or(ParseStampError::Node)?;
        Ok(Self { time, node: NodeId::new(node) })
    }
}

/// Parses a number as `Display` writes it: without a sign or leading zeros.
fn parse_decimal(text: &str) -> Option<u64> {
    let is_canonical = text == "0" || !text.starts_with(['0', '+']);
    if is_canonical { text.parse().ok() } else { None }
}

/// The error for text that is not a [`Stamp`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum ParseStampError {
    /// The text has no `@`.
    #[error("a stamp is a timestamp, an `@` and a node's id, and this text has no `@`")]
    NoSeparator,
    /// The text before the `@` is not a [`Timestamp`].
    #[error("the text before a stamp's `@` is not a timestamp")]
    Time(#[source] ParseTimestampError),
    /// The text after the `@` is not a node's id.
    #[error("a stamp ends with a node's id: a decimal number below 2^64, without leading zeros")]
    Node,
}

read_in_place!(ArchivedTimestamp, Timestamp, |archived| Timestamp(archived.0.to_native()));
read_in_place!(ArchivedStamp, Stamp, |archived| Stamp {
    time: archived.time.to_native(),
    node: archived.node.to_native()
});

/// An iterator over consecutive timestamps that a clock has reserved for the caller.
///
/// Unused timestamps are lost. That is harmless, because each microsecond has 4,096.
#[derive(Clone, Debug)]
pub struct Timestamps {
    next: Timestamp,
    left: u32,
}

impl Timestamps {
    pub(super) const fn new(first: Timestamp, count: u32) -> Self {
        Self { next: first, left: count }
    }
}

impl Iterator for Timestamps {
    type Item = Timestamp;

    fn next(&mut self) -> Option<Timestamp> {
        self.left = self.left.checked_sub(1)?;
        let next = self.next;
        self.next = next.saturating_add(1);
        Some(next)
    }

    fn size_hint(&self) -> (usize, Option<usize>) {
        let left = usize::try_from(self.left).unwrap_or(usize::MAX);
        (left, Some(left))
    }
}

impl ExactSizeIterator for Timestamps {}
impl FusedIterator for Timestamps {}

const _: () = {
    assert!(size_of::<Timestamp>() == 8 && size_of::<Stamp>() == 16);
    // The year 2112 is 142 years of 365.2425 days after 1970.
    assert!(Timestamp::MAX.micros() / 1_000_000 / 31_556_952 == 142);
};
