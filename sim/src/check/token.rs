//! Replay tokens. A token identifies one run of a test by its seed, the faults that shrinking has
//! kept, and the sources of randomness that it has switched off.

use std::time::Duration;

use crate::base::choices::{Choices, Key, Odds, Site};
use crate::base::clock::nanos;
use crate::base::time::SimTime;
use crate::fault::{Scheduled, weaker};

/// The duration at or below which shrinking does not shorten a fault.
const SHORTEST: Duration = Duration::from_millis(20);

/// A fault that shrinking has kept: its number in the order of scheduling, and the steps that
/// shorten and weaken it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct KeptFault {
    pub(super) number: usize,
    /// The number of times that the fault's duration is halved.
    pub(super) halvings: u32,
    /// The weakening steps, in order. Each is an index into the variants that `weaker` returns for
    /// the result of the previous step.
    pub(super) weaker: Vec<usize>,
}

impl KeptFault {
    pub(super) fn all_of(number: usize) -> Self {
        Self { number, ..Self::default() }
    }

    /// Returns `fault` after applying the halvings and the weakening steps.
    pub(super) fn applied(&self, mut fault: Scheduled) -> Scheduled {
        let timed = &mut fault.timed;
        if timed.until != SimTime::NEVER {
            let lasts = nanos(timed.until.since(timed.at));
            timed.until =
                timed.at + Duration::from_nanos(lasts.checked_shr(self.halvings).unwrap_or(0));
        }

        for &which in &self.weaker {
            if let Some(weaker) = weaker(&timed.fault).into_iter().nth(which) {
                timed.fault = weaker;
            }
        }
        fault
    }

    /// Returns the candidates that shorten or weaken this fault by one more step. `applied` is the
    /// fault after the steps so far.
    pub(super) fn less(&self, applied: &Scheduled) -> Vec<Self> {
        let applied = &applied.timed;
        let mut less = Vec::new();

        let lasts = applied.until.since(applied.at);
        if applied.until != SimTime::NEVER && lasts > SHORTEST {
            less.push(Self { halvings: self.halvings + 1, ..self.clone() });
        }

        for (which, fault) in weaker(&applied.fault).into_iter().enumerate() {
            if fault != applied.fault {
                let mut weaker = self.clone();
                weaker.weaker.push(which);
                less.push(weaker);
            }
        }
        less
    }

    fn text(&self) -> String {
        let mut text = self.number.to_string();
        if self.halvings > 0 {
            text += &format!("h{}", self.halvings);
        }
        for which in &self.weaker {
            text += &format!("w{which}");
        }
        text
    }

    fn parse(text: &str) -> Option<Self> {
        let mut words = text.split('w');
        let first = words.next()?;
        let (number, halvings) = first.split_once('h').unwrap_or((first, "0"));
        let weaker = words.map(|which| which.parse().ok()).collect::<Option<_>>()?;
        Some(Self { number: number.parse().ok()?, halvings: halvings.parse().ok()?, weaker })
    }
}

/// A source of randomness that shrinking can switch off, so that all its choices are 0.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Chance {
    /// The network's treatment of payloads: jitter, and the random effects of link faults.
    Network,
    /// The order in which woken tasks run.
    Tasks,
    /// The number of bytes that each read or write transfers.
    Splits,
    /// Random events on a host: early wake-ups, the order of reads and timers after a pause,
    /// whether a crash is a power cut, and the data that a disk loses.
    Nodes,
    /// The test's own calls of `World::choose`.
    Story,
}

impl Chance {
    pub(super) const ALL: [Self; 5] =
        [Self::Network, Self::Tasks, Self::Splits, Self::Nodes, Self::Story];

    pub(super) const fn name(self) -> &'static str {
        match self {
            Self::Network => "network",
            Self::Tasks => "tasks",
            Self::Splits => "splits",
            Self::Nodes => "nodes",
            Self::Story => "story",
        }
    }

    /// Returns the source of randomness that `site` belongs to. Returns `None` for the sites that
    /// draw the fault plan, because shrinking drops those faults one by one.
    const fn of(site: Site) -> Option<Self> {
        match site {
            Site::Family | Site::Plan | Site::Order => None,
            Site::Schedule => Some(Self::Tasks),
            Site::Split => Some(Self::Splits),
            Site::EarlyWake | Site::ReadFirst | Site::PowerCut | Site::Disk => Some(Self::Nodes),
            Site::Call => Some(Self::Story),
            _ => Some(Self::Network),
        }
    }
}

/// A source of choices that answers 0 for the kinds of randomness in `calm`, and otherwise forwards
/// to `source`.
pub(super) struct Without<C> {
    pub(super) source: C,
    pub(super) calm: Vec<Chance>,
}

impl<C: Choices> Choices for Without<C> {
    fn choose(&mut self, key: Key, odds: Odds) -> u32 {
        let is_calm = Chance::of(key.site).is_some_and(|kind| self.calm.contains(&kind));
        if is_calm { 0 } else { self.source.choose(key, odds) }
    }
}

/// The inputs that determine one run of a test. A failing run prints them, so that `SIM_REPLAY` can
/// repeat it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Token {
    pub(super) seed: u64,
    /// The scheduled faults that the run keeps, or `None` for all of them.
    pub(super) kept: Option<Vec<KeptFault>>,
    /// The sources of randomness that are switched off.
    pub(super) calm: Vec<Chance>,
}

/// The reason why a text is no [`Token`]. Its message follows that text.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum TokenError {
    #[error("is no token: 17, 17.0-3.v4 or 17.0h2-3.calm-tasks.v4")]
    Malformed,
    #[error(
        "is a shrunk token without the suffix `.v4`, so it is cut short or has rules that this \
         simulator does not have. Run the whole seed with SIM_REPLAY={seed}"
    )]
    NoSuffix { seed: u64 },
}

impl Token {
    /// Returns the token of the whole run of `seed`.
    pub(super) const fn of(seed: u64) -> Self {
        Self { seed, kept: None, calm: Vec::new() }
    }

    const fn is_shrunk(&self) -> bool {
        self.kept.is_some() || !self.calm.is_empty()
    }

    /// Formats the token as `SEED`, `SEED.FAULTS.v4` or `SEED.FAULTS.calm-KINDS.v4`.
    pub(super) fn text(&self) -> String {
        let mut text = self.seed.to_string();
        if !self.is_shrunk() {
            return text;
        }

        let kept =
            self.kept.as_ref().map(|kept| kept.iter().map(KeptFault::text).collect::<Vec<_>>());
        match kept {
            None => text += ".all",
            Some(kept) if kept.is_empty() => text += ".none",
            Some(kept) => text += &format!(".{}", kept.join("-")),
        }

        if !self.calm.is_empty() {
            text += ".calm";
            for kind in &self.calm {
                text += &format!("-{}", kind.name());
            }
        }

        text + ".v4"
    }

    pub(super) fn parse(text: &str) -> Result<Self, TokenError> {
        let run = text.strip_suffix(".v4");
        let token = Self::parse_run(run.unwrap_or(text)).ok_or(TokenError::Malformed)?;

        if run.is_none() && token.is_shrunk() {
            return Err(TokenError::NoSuffix { seed: token.seed });
        }
        Ok(token)
    }

    /// Parses the part of a token before its suffix.
    fn parse_run(text: &str) -> Option<Self> {
        let mut parts = text.split('.');
        let seed = parts.next()?.parse().ok()?;
        let kept = match parts.next() {
            None | Some("all") => None,
            Some("none") => Some(Vec::new()),
            Some(list) => Some(list.split('-').map(KeptFault::parse).collect::<Option<_>>()?),
        };

        let named = |name| Chance::ALL.into_iter().find(|kind| kind.name() == name);
        let calm = match parts.next() {
            None => Vec::new(),
            Some(list) => {
                list.strip_prefix("calm-")?.split('-').map(named).collect::<Option<_>>()?
            }
        };

        if parts.next().is_some() {
            return None;
        }
        Some(Self { seed, kept, calm })
    }
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use super::*;
    use crate::base::choices::Seeded;
    use crate::fault::{Fault, Quality, Timed};

    #[test]
    fn a_token_is_read_as_it_was_written() {
        let half = KeptFault { number: 3, halvings: 2, weaker: vec![0, 12] };
        let texts = [
            ("42", None, vec![]),
            ("42.none.v4", Some(vec![]), vec![]),
            ("42.4.v4", Some(vec![KeptFault::all_of(4)]), vec![]),
            ("42.0-3h2w0w12.v4", Some(vec![KeptFault::all_of(0), half]), vec![]),
            ("42.all.calm-tasks.v4", None, vec![Chance::Tasks]),
            ("42.none.calm-network-story.v4", Some(vec![]), vec![Chance::Network, Chance::Story]),
        ];
        for (text, kept, calm) in texts {
            let token = Token { seed: 42, kept, calm };
            assert_eq!(token.text(), text);
            assert_eq!(Token::parse(text), Ok(token));
        }
        assert_eq!(Token::parse("42.v4"), Ok(Token::of(42)));

        for wrong in [
            "",
            "x",
            "1.",
            "1.x",
            "1.2-",
            ".3",
            "1.2h",
            "1.2w",
            "1.none.x",
            "1.v5",
            "1.none.calm-x",
            "1.2.calm-tasks.4",
        ] {
            assert_eq!(Token::parse(wrong), Err(TokenError::Malformed), "{wrong}");
        }
    }

    #[test]
    fn less_of_a_fault_is_less_and_comes_to_an_end() {
        let quality = Quality { loss: 400_000, ..Quality::default() };
        let fault = Fault::Link { from: vec![0, 1], to: vec![2], quality };
        let timed = Scheduled::from(Timed {
            at: SimTime::from_nanos(5),
            until: SimTime::from_nanos(8_000_000_005),
            fault,
        });
        let mut kept = KeptFault::all_of(7);
        let mut steps = 0;
        while let Some(less) = kept.less(&kept.applied(timed.clone())).pop() {
            kept = less;
            steps += 1;
            assert!(steps < 100, "{kept:?}");
        }
        let left = kept.applied(timed.clone()).timed;
        assert!(left.until.since(left.at) <= SHORTEST && left.until > left.at, "{left:?}");
        assert_matches!(left.fault, Fault::Link { quality, .. } if quality.loss <= 2_000,
            "{left:?}");
        assert_eq!(KeptFault::all_of(7).applied(timed.clone()), timed);
    }

    #[test]
    fn what_is_calm_is_0_and_nothing_else_changes() {
        let mut all = Seeded::new(3);
        let mut some = Without { source: Seeded::new(3), calm: vec![Chance::Tasks] };
        for nth in 0..100 {
            for site in Site::ALL {
                let key = Key { site, who: 1, whom: 0, nth };
                let expected =
                    if site == Site::Schedule { 0 } else { all.choose(key, Odds::up_to(9)) };
                assert_eq!(some.choose(key, Odds::up_to(9)), expected);
            }
        }
    }
}
