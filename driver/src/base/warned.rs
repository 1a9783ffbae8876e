//! [`Warned`]: limits the rate of repeated warnings without hiding them.

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use chinwag_core::time::Instant;

/// The minimum time between two warnings for the same reason.
const INTERVAL: Duration = Duration::from_mins(1);

/// The maximum number of reasons that are rate-limited separately. Peers can create reasons, so all
/// further ones share one limit.
const REASONS_MAX: usize = 64;

/// A rate limiter for warnings. It allows one warning a minute for each reason, starting with the
/// first, and counts the suppressed ones.
#[derive(Debug, Default)]
pub(crate) struct Warned {
    reasons: BTreeMap<String, Reason>,
    others: Reason,
}

#[derive(Debug, Default)]
struct Reason {
    quiet_until: Option<Instant>,
    left_out: u64,
}

/// The number of similar warnings suppressed since the last one. It displays as a suffix for the
/// warning's text, or as nothing if it is 0.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Repeats(u64);

impl Warned {
    /// Counts one occurrence of `reason`. If a warning is due, returns the number of occurrences
    /// suppressed since the last one. Returns `None` if this one is suppressed.
    pub(crate) fn admit(&mut self, now: Instant, reason: &str) -> Option<Repeats> {
        if !self.reasons.contains_key(reason) {
            if self.reasons.len() >= REASONS_MAX {
                self.reasons.retain(|_, reason| reason.is_quiet(now));
            }
            if self.reasons.len() < REASONS_MAX {
                self.reasons.insert(reason.to_owned(), Reason::default());
            }
        }
        let reason = self.reasons.get_mut(reason).unwrap_or(&mut self.others);
        if reason.is_quiet(now) {
            reason.left_out += 1;
            return None;
        }
        reason.quiet_until = Some(now + INTERVAL);
        Some(Repeats(std::mem::take(&mut reason.left_out)))
    }
}

impl Reason {
    fn is_quiet(&self, now: Instant) -> bool {
        self.quiet_until.is_some_and(|until| now < until)
    }
}

impl fmt::Display for Repeats {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.0 {
            0 => Ok(()),
            count => write!(f, " ({count} more since the last warning)"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(secs: u64) -> Instant {
        Instant::ZERO + Duration::from_secs(secs)
    }

    #[test]
    fn a_reason_warns_at_once_and_then_once_a_minute_with_a_count() {
        let mut warned = Warned::default();
        let due = (0..150).filter_map(|secs| Some((secs, warned.admit(at(secs), "why")?.0)));
        assert_eq!(due.collect::<Vec<_>>(), [(0, 0), (60, 59), (120, 59)]);
        assert_eq!(warned.admit(at(150), "another"), Some(Repeats(0)));
        assert_eq!(Repeats(59).to_string(), " (59 more since the last warning)");
    }

    #[test]
    fn endless_reasons_fill_neither_memory_nor_the_log_and_silence_nothing_for_good() {
        let mut warned = Warned::default();
        let due = (0..1_000).filter_map(|reason| warned.admit(at(0), &reason.to_string()));
        assert_eq!((due.count(), warned.reasons.len()), (REASONS_MAX + 1, REASONS_MAX));
        assert_eq!(warned.admit(at(60), "new"), Some(Repeats(0)));
    }
}
