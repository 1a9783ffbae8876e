//! The settings that affect how claims and time change the member table.

use super::{Nanos, SECOND};

/// The settings of the model, named as in §4.5 and §4.12 of the protocol.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Config {
    /// §4.5: the longest pause that causes no death. It sets the length of the shortest suspicion.
    pub pause_forgiven: Nanos,
    /// §4.5: the longest suspicion as a multiple of the shortest.
    pub suspicion_max_mult: u32,
    /// §4.3, §4.5: the longest probe timeout. A timer that is later than this means a pause
    /// (§4.4.1).
    pub probe_timeout_max: Nanos,
    /// §4.5: the number of confirmations at which a suspicion has its minimum length.
    pub confirmations: usize,
    /// Whether refused connections count as evidence of a death (§4.15.7).
    pub refusals: bool,
    /// The time for which a tombstone is kept, in nanoseconds (§4.1).
    pub tombstone_lifetime: Nanos,
    /// The largest number of tombstones kept (§4.1).
    pub tombstones_max: usize,
    /// The nanoseconds by which a deadline may differ from the formula of §4.5, which leaves
    /// rounding open.
    pub tolerance: Nanos,
}

impl Config {
    /// Returns the preset `lan` of §4.12. The protocol gives no numbers for tombstones and
    /// confirmations, so copy those from the tested node.
    pub fn lan() -> Config {
        Config {
            pause_forgiven: 8 * SECOND,
            suspicion_max_mult: 6,
            probe_timeout_max: SECOND / 2,
            confirmations: 1,
            refusals: true,
            tombstone_lifetime: 86_400 * SECOND,
            tombstones_max: 1_024,
            tolerance: 1_000_000,
        }
    }
}
