//! The parts of a node's configuration that change what a claim or a passing second does to the
//! table.

use super::{Nanos, SECOND};

/// Names as in §4.5 and §4.12 of the protocol.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Config {
    /// §4.5: of the shortest suspicion.
    pub pause_forgiven: Nanos,
    /// §4.5: the longest suspicion as a multiple of the shortest.
    pub suspicion_max_mult: u32,
    /// §4.3 and §4.5; here also as the bound past which a late timer means a pause (§4.4.1).
    pub probe_timeout_max: Nanos,
    /// §4.5: how many confirmations make a suspicion as short as it gets.
    pub confirmations: usize,
    /// §4.5.1: off means that a gossiped death counts at once.
    pub second_hand_deaths_doubted: bool,
    /// Whether refused connections count as evidence of a death (§4.15.7).
    pub refusals: bool,
    /// Whether the pause guard is on (§4.4.1).
    pub pause_guard: bool,
    /// The time for which a tombstone is kept, in nanoseconds (§4.1).
    pub tombstone_lifetime: Nanos,
    /// The largest number of tombstones kept (§4.1).
    pub tombstones_max: usize,
    /// How far from the formula of §4.5 a deadline may lie: the text does not say how it is
    /// rounded.
    pub tolerance: Nanos,
}

impl Config {
    /// The preset of §4.12. What the text gives no number for (lifetime and number of tombstones,
    /// confirmations) is this model's choice; copy the tested node's values.
    pub fn lan() -> Config {
        Config {
            pause_forgiven: 8 * SECOND,
            suspicion_max_mult: 6,
            probe_timeout_max: SECOND / 2,
            confirmations: 1,
            second_hand_deaths_doubted: true,
            refusals: true,
            pause_guard: true,
            tombstone_lifetime: 86_400 * SECOND,
            tombstones_max: 1_024,
            tolerance: 1_000_000,
        }
    }
}
