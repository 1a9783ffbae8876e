//! The limits and defaults of leases.

use std::ops::RangeInclusive;
use std::time::Duration;

/// The default [term](crate::LeasesExtension::term), which is how long a lease lasts without a
/// renewal. A killed holder's slots stay vacant for 1.2 times as long.
pub const TERM_DEFAULT: Duration = Duration::from_secs(4);

/// The allowed lengths of a term (the time for which a lease lasts). A round trip to a
/// majority of the voters must take less than an eighth of the term.
pub const TERM_RANGE: RangeInclusive<Duration> =
    Duration::from_millis(100)..=Duration::from_mins(10);

/// The maximum number of voters. Every node calls each voter twice per term, and a lease holder
/// eight times more.
pub const VOTERS_MAX: usize = 15;

/// The maximum number of slots under one lease name. A holder renews all of its slots in one
/// message.
pub const SLOTS_MAX: u32 = 4_096;

/// The maximum length of a lease name, in bytes.
pub const NAME_LEN_MAX: usize = 128;

/// The maximum number of lease names that one node competes for. Each name takes 8 of the 512 bytes
/// of the node's metadata, and an election 16. The node's settings take 17 more, if they fit.
pub const NAMES_MAX: usize = 32;

/// The maximum number of lease names with unexpired grants at one voter. It bounds the voter's
/// memory.
pub const VOTER_NAMES_MAX: usize = 1_024;

/// The most bytes of state that are under way to one heir. A larger state travels alone.
pub const OFFERS_LEN_MAX: u32 = 4_000_000;
