//! [`Coverage`]: what the seeds of a passing test have tested.

use std::collections::BTreeMap;
use std::fmt;

use super::outcome::StoryOutcome;
use crate::fault::FaultKind;
use crate::node::Terminations;

/// The number of terminations of a host from which it is suspicious that none was clean.
const TERMINATIONS_TO_WARN: u64 = 3;

/// The faults of chaos and the terminations in all seeds of a test.
#[derive(Default)]
pub(super) struct Coverage {
    /// The count of each kind that some seed has allowed.
    kinds: BTreeMap<FaultKind, Count>,
    /// The terminations of each host.
    terminations: BTreeMap<usize, Terminations>,
    is_strict: bool,
}

#[derive(Default)]
struct Count {
    faults: u64,
    seeds: u64,
}

impl Coverage {
    pub(super) fn add(&mut self, outcome: &StoryOutcome) {
        self.is_strict |= outcome.is_strict;
        for (&kind, &faults) in &outcome.begun {
            let count = self.kinds.entry(kind).or_default();
            count.faults += faults;
            count.seeds += u64::from(faults > 0);
        }
        for (host, terminations) in outcome.terminations.iter().enumerate() {
            *self.terminations.entry(host).or_default() += *terminations;
        }
    }

    pub(super) fn has_chaos(&self) -> bool {
        !self.kinds.is_empty()
    }

    /// Describes a host whose shutdown has never worked, if there is one. A single run cannot show
    /// that, because its faults may be the cause.
    pub(super) fn describe_broken_shutdown(&self) -> Option<String> {
        let is_broken =
            |it: &Terminations| it.clean == 0 && it.failed + it.killed >= TERMINATIONS_TO_WARN;
        let (host, it) = self.terminations.iter().find(|(_, it)| is_broken(it))?;
        Some(format!("the program on host {host} never terminates cleanly: {}", describe(it)))
    }
}

impl fmt::Display for Coverage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "  {:<16}{:>8}{:>8}", "kind", "faults", "seeds")?;
        for kind in FaultKind::all() {
            write!(f, "\n  {:<16}", format!("{kind:?}"))?;
            match self.kinds.get(&kind) {
                None if kind.needs_strict() && !self.is_strict => {
                    f.write_str("  not tested: needs `World::strict`")?;
                }
                None => f.write_str("  not tested: left out")?,
                Some(Count { faults: 0, .. }) => f.write_str("  not tested: never happened")?,
                Some(Count { faults, seeds }) => write!(f, "{faults:>8}{seeds:>8}")?,
            }
        }
        let mut all = Terminations::default();
        self.terminations.values().for_each(|of_host| all += *of_host);
        write!(f, "\n  programs asked to terminate: {}", describe(&all))
    }
}

fn describe(Terminations { clean, failed, killed }: &Terminations) -> String {
    format!("{clean} exited cleanly, {failed} with an error, {killed} killed as too slow")
}
