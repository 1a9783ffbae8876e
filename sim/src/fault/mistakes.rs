//! Faults that cannot happen as they are written. A test with one passes without testing anything,
//! so each gets a warning.

use std::fmt;
use std::time::Duration;

use super::{Fault, Plan, Quality};
use crate::base::time::SimTime;

/// The subject of a warning. A test prints one warning for each, however many seeds cause it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Concern {
    Fault(Mistake),
    /// A host has lost power after it has used the real disk.
    RealDisk,
    /// A swarm was replaced by another before it began.
    ReplacedSwarm,
    /// `calm` has ended a chaos before it began.
    CalmedChaos,
    /// `calm` has ended a swarm before it began.
    CalmedSwarm,
    /// The story has ended before its call of the method with this name took effect.
    LateCall(&'static str),
    /// A process was killed after its grace period, although no fault hindered it.
    GracePeriod,
    /// A program has exited with an error before any fault.
    UnexplainedExit,
    /// A host has blocked its thread, which takes no simulated time.
    Sleep,
    /// The method of a program's builder that has no effect.
    IgnoredSetting(&'static str),
}

/// The reason why a fault cannot happen as it is written.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Mistake {
    AfterTheEnd,
    AfterTheCalm,
    InThePast,
    Probability,
    OnBothSides,
    UnknownHost,
    NeedsBuilder,
}

impl Mistake {
    /// Returns the mistake in `fault` itself, whatever its time, in a world of `hosts` hosts.
    pub(crate) fn of(fault: &Fault, hosts: usize) -> Option<Self> {
        let (from, to) = fault.sides();
        if from.iter().chain(&to).any(|host| *host as usize >= hosts) {
            return Some(Self::UnknownHost);
        }

        match fault {
            Fault::Cut { .. } | Fault::Flap { .. } if from.iter().any(|host| to.contains(host)) => {
                Some(Self::OnBothSides)
            }
            Fault::Link { quality, .. } if has_impossible_odds(quality) => Some(Self::Probability),
            _ => None,
        }
    }

    /// Returns the warning for `fault`, which is due at the time `at`.
    pub(crate) fn warning(self, fault: impl fmt::Display, at: SimTime) -> String {
        let what = match self {
            Self::AfterTheEnd => "never begins, because the run ends first",
            Self::AfterTheCalm => "never begins, because `calm` ends all faults first",
            Self::InThePast => {
                "is in the past when it is added: `at` counts from the world's start"
            }
            Self::Probability => "has a probability outside of 0 to 1",
            Self::NeedsBuilder => "cannot choose the id, cluster, port or clock floor of a program",
            Self::OnBothSides => "has a host on both sides",
            Self::UnknownHost => "names a host that does not exist: hosts are numbered from 0",
        };
        format!("the fault `{fault}` at {at:?} {what}")
    }
}

/// Returns whether a probability in `quality` is more than 1.
fn has_impossible_odds(quality: &Quality) -> bool {
    let Quality { loss, duplicate, reorder, corrupt, truncate, half_open, reset, .. } = *quality;
    let of_payloads = [loss, duplicate, reorder, corrupt, truncate, half_open, reset];
    let of_bursts = quality.burst.into_iter().flatten();
    of_payloads.into_iter().chain(of_bursts).any(|millionths| millionths > 1_000_000)
}

impl Plan {
    /// Returns a warning for each fault that cannot happen as it is written, in a run of `hosts`
    /// hosts that lasts for `span`.
    pub fn warnings(&self, hosts: usize, span: Duration) -> impl Iterator<Item = String> {
        self.faults.iter().filter_map(move |timed| {
            let mistake = match Mistake::of(&timed.fault, hosts) {
                Some(mistake) => mistake,
                None if timed.at >= SimTime::after(span) => Mistake::AfterTheEnd,
                None => return None,
            };
            Some(mistake.warning(&timed.fault, timed.at))
        })
    }
}
