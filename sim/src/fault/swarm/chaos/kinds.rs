//! The choice of the kinds that one chaos enables.

use std::time::Duration;

use super::{FAMILY_FIRST, Planner, family_of};
use crate::base::choices::Odds;
use crate::fault::FaultKind::{self, *};

/// The probabilities that a kind is enabled, in millionths. Each draw uses one of them.
const SHARES: [u32; 4] = [100_000, 300_000, 500_000, 700_000];
/// The kinds whose probability is higher by up to [`FAVOUR`]. They need many tries, or come only
/// once or twice in a run.
const FAVOURED: [FaultKind; 8] = [
    PowerOffInWrite,
    LostHost,
    CutInSend,
    CrashInSend,
    SecondFault,
    DiskError,
    DamagedByte,
    CrashAfterError,
];
const FAVOUR: u32 = 200_000;
/// The probability that a background kind is enabled, whatever the other kinds are.
const BACKGROUND_SHARE: u32 = 500_000;
/// The time from which a chaos is meant to test long outages.
const LONG_SPAN_MIN: Duration = Duration::from_mins(3);

/// The kinds that restart processes.
const RESTARTS: [FaultKind; 6] =
    [Kill, PowerOff, PowerOffInWrite, MassCrash, RollingRestart, CrashInSend];
/// The kinds at which many programs exit.
const ERRORS: [FaultKind; 4] = [FullDisk, FailingDisk, DiskError, AcceptError];

impl Planner<'_> {
    /// Removes the background kinds from the allowed ones, and returns those that are enabled.
    pub(super) fn take_background_kinds(&mut self) -> Vec<FaultKind> {
        let mut kinds = Vec::from_iter(self.allowed.iter().copied());
        self.allowed.retain(|kind| !kind.is_background());

        let odds = Odds::chance(BACKGROUND_SHARE);
        kinds.retain(|kind| kind.is_background() && self.choose(family_of(*kind), odds) > 0);
        kinds
    }

    /// Returns the enabled kinds, apart from those of the background.
    pub(super) fn choose_kinds(&mut self) -> Vec<FaultKind> {
        let is_long = self.span >= LONG_SPAN_MIN && self.allowed.contains(&LongSilence);
        if is_long && self.draw.one_in(2) {
            self.add_long_outage();
            return Vec::new();
        }

        match self.index(10) {
            5 => self.focus_on_disk_errors(),
            // A restart repairs damaged state before a story can notice it.
            6 => {
                self.focus_on_points();
                self.forbid(&RESTARTS);
            }
            7 => {
                self.focus_on_points();
                self.forbid(&RESTARTS);
                self.forbid(&ERRORS);
            }
            8 => {
                self.focus_on_mild_kinds();
                self.forbid(&RESTARTS);
                self.forbid(&ERRORS);
            }
            // Any other fault would excuse a shutdown that fails.
            9 if self.allowed.contains(&RollingRestart) => return vec![RollingRestart],
            _ => {}
        }

        let share = self.pick(&SHARES);
        let favoured = share + share.min(FAVOUR);
        self.enable(|kind| if FAVOURED.contains(&kind) { favoured } else { share })
    }

    /// Removes `kinds` from the allowed ones, unless no recurring kind would be left.
    fn forbid(&mut self, kinds: &[FaultKind]) {
        if self.allowed.iter().any(|kind| recurs(*kind) && !kinds.contains(kind)) {
            self.allowed.retain(|kind| !kinds.contains(kind));
        }
    }

    /// Enables each allowed kind with its probability, and at least one that recurs.
    fn enable(&mut self, share_of: impl Fn(FaultKind) -> u32) -> Vec<FaultKind> {
        let mut enabled = Vec::new();
        for kind in self.allowed.clone() {
            let share = match kind {
                _ if self.focus.includes(kind) => 1_000_000,
                // The order of the starts hides no other bug.
                StartOrder => 900_000,
                // A program reaches the most points in the seeds that have few other kinds.
                FaultAtPoint => 700_000,
                _ => share_of(kind),
            };
            if self.choose(family_of(kind), Odds::chance(share)) > 0 {
                enabled.push(kind);
            }
        }

        if !enabled.iter().copied().any(recurs) {
            enabled.extend(self.pick_recurring_kind());
        }
        enabled
    }

    /// Draws one of the allowed kinds that recur.
    fn pick_recurring_kind(&mut self) -> Option<FaultKind> {
        let allowed = Vec::from_iter(self.allowed.iter().copied().filter(|kind| recurs(*kind)));
        let most = u32::try_from(allowed.len()).unwrap_or(0);
        let answer = self.choose(FAMILY_FIRST, Odds { per_million: 1_000_000, most });

        // Only a fuzzer's input can answer 0 here, which must mean no fault.
        let index = answer.checked_sub(1)?;
        Some(allowed[index as usize])
    }
}

/// Returns whether faults of `kind` keep coming without the help of another kind.
const fn recurs(kind: FaultKind) -> bool {
    !matches!(kind, StartOrder | SecondFault | FaultAtPoint | CrashAfterError)
}
