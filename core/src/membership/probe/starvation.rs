//! [`Starvation`]: delays the accusations of a node that is short of CPU (`docs/protocol.md`
//! §4.4.2).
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

/// A node is starved if a timer is late by `probe_timeout_max` divided by this number.
const LATENESS_DIVISOR: u32 = 5;

/// The most other members among which a node never counts as starved. Their suspicions cost little,
/// and few others would accuse a silent member in its place.
const FEW: usize = 16;

/// The local node's recent lateness, and the accusation that it has delayed.
#[derive(Debug, Default)]
pub(crate) struct Starvation {
    /// The time until which the node counts as starved.
    until: Instant,
    /// The member whose accusation is delayed, and the start of its first failed probe.
    silent: Option<(Run, Instant)>,
}

impl Starvation {
    /// Records that a timer has run this `late` on a node that has so many `others` as members.
    #[inline]
    pub(crate) fn handle_timer(
        &mut self,
        now: Instant,
        late: Duration,
        others: usize,
        config: &Config,
    ) {
        let applies = others > FEW && config.pause_guard && !config.probes_as_published;
        if applies && late > config.probe_timeout_max / LATENESS_DIVISOR {
            self.until = now + config.pause_forgiven;
        }
    }

    /// Records that the probe of `run`, which `began` then, has failed. Returns whether to accuse.
    pub(crate) fn handle_failed(
        &mut self,
        now: Instant,
        run: Run,
        began: Instant,
        config: &Config,
    ) -> bool {
        self.silent.get_or_insert((run, began));
        let is_delayed = self.delays(now, config);
        self.silent.take_if(|_| !is_delayed);
        !is_delayed
    }

    /// Records that `run` is alive.
    #[inline]
    pub(crate) fn handle_heard(&mut self, run: Run) {
        self.silent.take_if(|(silent, _)| *silent == run);
    }

    /// Returns whether a probe that fails `at` this time accuses no member yet.
    pub(crate) fn delays(&self, at: Instant, config: &Config) -> bool {
        at < self.until && self.silent.is_none_or(|(_, since)| at < since + config.pause_forgiven)
    }

    /// Returns the member to probe again, in place of the next one. Forgets it if it is gone.
    pub(crate) fn probe_again(&mut self, table: &Table) -> Option<Slot> {
        let slot = table.find_live(self.silent?.0);
        self.silent.take_if(|_| slot.is_none());
        slot
    }
}
