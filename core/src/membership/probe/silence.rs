//! [`Silence`]: gives up on all members of a small cluster when none of them is heard
//! (`docs/protocol.md` §4.18.5).
//!
//! ```text
//! listening ──no payload──> call the roll ──no payload──> suspect all ──no payload──> all die
//!     ^                          │                             │
//!     └──────────────────────────┴── a live member's payload ──┘
//! ```
//!
//! The last survivor of a cluster has no witness, so each of its suspicions would last the maximum
//! time, and each failed probe would slow the next. This timer depends on neither. The node cannot
//! tell dead peers from its own isolation, so a node that is cut off empties its view too.
//!
//! Rejected alternative: suspicions of the minimum length. After a short cut, one lost refutation
//! would then kill a member, although the node hears the others again.

use core::time::Duration;

use crate::membership::Config;
use crate::time::Instant;

/// The next action of a node that goes on hearing no member.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[cfg_attr(not(feature = "fuzzing"), expect(unreachable_pub, reason = "fuzzers see it"))]
pub enum SilenceStep {
    /// Ping all members.
    #[default]
    CallRoll,
    /// Suspect all members.
    Suspect,
    /// Declare all suspects dead.
    DeclareDead,
}

/// A timer that runs while no payload arrives from any live member. In three steps, it makes the
/// node ping all members, suspect them, and declare them dead.
#[derive(Debug, Default)]
pub(crate) struct Silence {
    step: SilenceStep,
    due: Instant,
}

impl Silence {
    pub(crate) const fn step(&self) -> SilenceStep {
        self.step
    }

    /// Returns the time of the next step. It has a meaning only while another member is live.
    #[inline]
    pub(crate) const fn due(&self) -> Instant {
        self.due
    }

    /// Restarts the timer, for example because a member's payload has arrived. In a healthy cluster
    /// the timer never expires, because some member probes this node in each `probe_interval`.
    #[inline]
    pub(crate) fn restart(&mut self, now: Instant, config: &Config) {
        self.step = SilenceStep::CallRoll;
        self.due = now + (config.probe_interval + config.probe_timeout_max);
    }

    /// Records that all members are being pinged. They have as long to answer as a probe's target.
    pub(crate) fn handle_roll_call(&mut self, now: Instant, config: &Config) {
        if self.step == SilenceStep::CallRoll {
            self.step = SilenceStep::Suspect;
            self.due = now + config.verdict_after();
        }
    }

    /// Records that all members are suspected. They have `suspicion_min` to refute before they are
    /// declared dead.
    pub(crate) fn handle_suspected(&mut self, now: Instant, config: &Config) {
        self.step = SilenceStep::DeclareDead;
        self.due = now + config.suspicion_min();
    }

    /// Postpones the next step by `by`, the time for which the local node was paused (§4.4.1).
    pub(crate) fn extend(&mut self, by: Duration) {
        self.due = self.due + by;
    }
}
