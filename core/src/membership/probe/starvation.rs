//! [`Starvation`]: delays the accusations of a node that is *starved*, or short of CPU
//! (`docs/protocol.md` §4.4.2).
//!
//! Members that share a host, or a limit on their CPU, run late together. A false suspicion then
//! makes every member gossip and rebuild its view, and so does the refutation. That load delays
//! more acks, and the cluster never recovers.
//!
//! Rejected alternative: gossiping less while starved. That alone makes it worse, because the
//! suspicions still arise, and their refutations spread more slowly.

use core::time::Duration;

use crate::membership::Config;
use crate::membership::table::Table;
use crate::membership::table::ring::Slot;
use crate::time::Instant;
use crate::wire::datagram::Run;

/// A node counts as starved if a timer is late by more than `probe_timeout_max` divided by this
/// number.
const LATENESS_DIVISOR: u32 = 5;

/// A node with at most this many other members never delays accusations for lack of CPU. In so
/// small a cluster, false suspicions cost little, and few other nodes could make the accusation
/// instead.
const FEW: usize = 16;

/// Tracks whether the local node is starved, and which accusation it has delayed for that reason.
#[derive(Debug, Default)]
pub(crate) struct Starvation {
    /// The time until which the node counts as starved.
    until: Instant,
    /// The member whose accusation is delayed, and the start of its first failed probe.
    silent: Option<(Run, Instant)>,
}

impl Starvation {
    /// Marks the node as starved if a timer fired too late. `late` is the timer's delay, and
    /// `others` is the number of other members.
    #[inline]
    pub(crate) fn handle_timer(
        &mut self,
        now: Instant,
        late: Duration,
        others: usize,
        config: &Config,
    ) {
        if others > FEW && late > config.probe_timeout_max / LATENESS_DIVISOR {
            self.until = now + config.pause_forgiven;
        }
    }

    /// Records a failed probe of `run` that started at `began`. Returns `true` if the member should
    /// be accused now, and `false` if the accusation is delayed.
    pub(crate) fn handle_failed(
        &mut self,
        now: Instant,
        run: Run,
        began: Instant,
        config: &Config,
    ) -> bool {
        self.silent.get_or_insert((run, began));
        let is_delayed = self.delays(now, config);
        if !is_delayed {
            self.silent = None;
        }
        !is_delayed
    }

    /// Records that `run` is alive.
    #[inline]
    pub(crate) fn handle_heard(&mut self, run: Run) {
        self.silent.take_if(|(silent, _)| *silent == run);
    }

    /// Returns whether the accusation is delayed if a probe fails at the time `at`. It is delayed
    /// while this node is short of CPU, for at most `pause_forgiven`.
    pub(crate) fn delays(&self, at: Instant, config: &Config) -> bool {
        at < self.until && self.silent.is_none_or(|(_, since)| at < since + config.pause_forgiven)
    }

    #[cfg(feature = "fuzzing")]
    pub(crate) const fn has_delayed(&self) -> bool {
        self.silent.is_some()
    }

    /// Returns the member whose accusation is delayed, to be probed again instead of the next
    /// regular target. Drops the accusation if that member is no longer live.
    pub(crate) fn probe_again(&mut self, table: &Table) -> Option<Slot> {
        let (run, _) = self.silent?;
        let slot = table.find_live(run);
        if slot.is_none() {
            self.silent = None;
        }
        slot
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::membership::tests::bench::Bench;

    /// §4.4.2.
    #[test]
    fn a_late_node_of_a_large_cluster_accuses_only_after_a_long_silence() {
        let bench = Bench::new(1);
        let config = Config::lan();
        let table = bench.claims.table();
        let at = |secs| Instant::ZERO + Duration::from_secs(secs);
        for (late_ms, others, heard_at, accused_at) in
            [(100, 17, 0, 1), (101, 16, 0, 1), (101, 17, 0, 8), (101, 17, 3, 11)]
        {
            let mut starvation = Starvation::default();
            let late = Duration::from_millis(late_ms);
            for second in 1..=accused_at {
                starvation.handle_timer(at(second), late, others, &config);
                let accuses =
                    starvation.handle_failed(at(second), table.run(1), at(second - 1), &config);
                assert_eq!(accuses, second == accused_at);
                assert_eq!(starvation.probe_again(table), (!accuses).then_some(1));
                if second == heard_at {
                    starvation.handle_heard(table.run(1));
                }
            }
            assert!(!starvation.delays(at(accused_at + 8), &config), "it is no longer starved");
        }
    }
}
