//! [`Focus`]: the few points or kinds on which some draws concentrate.
//!
//! The points of a program share the faults that wait for one, and a crash at one point can keep
//! the program from ever reaching another. Likewise, a change of a view often repairs the damage of
//! a broken connection, and a later write that of a failed one.

use super::Planner;
use crate::base::choices::Odds;
use crate::base::time::SimTime;
use crate::fault::FaultKind::{
    self, BadConnections, CrashAfterError, CutInSend, FaultAtPoint, Kill, PowerOff, StartOrder,
};

/// The kinds that break connections, but change no view.
const MILD: [FaultKind; 2] = [BadConnections, CutInSend];
/// The most points in a focus.
const POINTS_MAX: u32 = 3;
/// The family numbers of a focus's choices. They leave the other choices of a seed as they are.
const SIZE_FAMILY: u32 = 300;
const TIME_FAMILY: u32 = 301;

pub(super) enum Focus {
    None,
    /// Only mild kinds come.
    MildKinds,
    /// Operations of the disks keep failing, and a crash follows each failure.
    DiskErrors,
    /// Only a few points are cues: at most `count` of those that are first reached after `from`.
    Points {
        count: usize,
        from: SimTime,
        /// The ways in which the host that reaches such a point may crash.
        crashes: Vec<FaultKind>,
    },
}

impl Focus {
    /// Returns whether the faults of `kind` come more often than usual.
    pub(super) const fn includes(&self, kind: FaultKind) -> bool {
        match self {
            Self::None => false,
            Self::MildKinds => matches!(kind, CutInSend),
            Self::DiskErrors => matches!(kind, CrashAfterError),
            Self::Points { .. } => matches!(kind, FaultAtPoint),
        }
    }
}

impl Planner<'_> {
    /// Allows only the mild kinds, if the story allows any.
    pub(super) fn focus_on_mild_kinds(&mut self) {
        let has_mild_kind = MILD.iter().any(|kind| self.allowed.contains(kind));
        if !has_mild_kind {
            return;
        }

        self.allowed.retain(|kind| MILD.contains(kind) || *kind == StartOrder);
        self.focus = Focus::MildKinds;
    }

    /// Makes crashes after errors of a disk frequent. The other kinds are drawn as usual.
    pub(super) fn focus_on_disk_errors(&mut self) {
        self.focus = Focus::DiskErrors;
    }

    /// Aims crashes at a few points, if the story allows that. They come even if this draw goes on
    /// to forbid all other crashes.
    pub(super) fn focus_on_points(&mut self) {
        let crashes = self.allowed_of(&[Kill, PowerOff]);
        let is_allowed = self.allowed.contains(&FaultAtPoint) && !crashes.is_empty();
        if !is_allowed {
            return;
        }

        let count = 1 + self.choose(SIZE_FAMILY, Odds::up_to(POINTS_MAX - 1)) as usize;
        // The moment lies in the first half, so that the program has time to reach new points.
        let percent = self.choose(TIME_FAMILY, Odds::up_to(50));
        let from = SimTime::after(self.span / 100 * percent);
        self.focus = Focus::Points { count, from, crashes };
    }
}
