//! The limits and defaults of leases.

use std::ops::RangeInclusive;
use std::time::Duration;

/// The default [term](crate::LeasesExtension::term). A killed holder's slots are vacant this long.
pub const TERM_DEFAULT: Duration = Duration::from_secs(4);

/// The allowed terms. A round trip to a majority of the voters must fit into an eighth of one.
pub const TERM_RANGE: RangeInclusive<Duration> =
    Duration::from_millis(100)..=Duration::from_secs(600);

/// The most voters. Every holder calls each of them eight times per term.
pub const VOTERS_MAX: usize = 15;

/// The most slots under one name. A holder renews all of its slots in one message.
pub const SLOTS_MAX: u32 = 4_096;

/// The longest name, in bytes.
pub const NAME_LEN_MAX: usize = 128;

/// The most names that one node competes for. Each takes 8 of the 512 bytes of its metadata.
pub const NAMES_MAX: usize = 32;

/// The most names with unexpired grants at one voter, which bounds its memory.
pub const VOTER_NAMES_MAX: usize = 1_024;
