//! [`Backoffs`]: how long a failed dial keeps the next one waiting.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

use chinwag_core::id::NodeId;
use chinwag_core::membership::Destination;
use chinwag_core::rng::Rng;
use chinwag_core::time::{Instant, nanos};

use crate::base::limits::{BACKOFF_MAX, BACKOFF_MIN, BACKOFFS_MAX};

/// The dials that have failed, by address and by who was wanted there: another member may have
/// taken the address.
pub(super) struct Backoffs {
    by_place: BTreeMap<(SocketAddr, Option<NodeId>), Backoff>,
    rng: Rng,
}

pub(super) struct Backoff {
    failures: u32,
    pub(super) until: Instant,
    /// What the last dial came to.
    pub(super) trouble: Option<String>,
}

impl Backoffs {
    pub(super) fn new(seed: u64) -> Self {
        Self { by_place: BTreeMap::new(), rng: Rng::new(seed) }
    }

    pub(super) fn get(&self, to: Destination) -> Option<&Backoff> {
        self.by_place.get(&(to.addr, to.id))
    }

    /// A dial to `to` has failed.
    pub(super) fn add(&mut self, to: Destination, now: Instant, trouble: Option<String>) {
        let place = (to.addr, to.id);
        if self.by_place.len() >= BACKOFFS_MAX && !self.by_place.contains_key(&place) {
            // Those that are over mean nothing more than a higher count of failures.
            self.by_place.retain(|_, backoff| backoff.until > now);
            if self.by_place.len() >= BACKOFFS_MAX {
                return;
            }
        }
        let failures = self.get(to).map_or(0, |backoff| backoff.failures);
        let until = now + wait(failures, &mut self.rng);
        let failures = failures.saturating_add(1);
        self.by_place.insert(place, Backoff { failures, until, trouble });
    }

    /// A dial to `to` has reached it.
    pub(super) fn remove(&mut self, to: Destination) {
        self.by_place.remove(&(to.addr, to.id));
    }

    /// There is news of a member at `addr`.
    pub(super) fn forget(&mut self, addr: SocketAddr) {
        self.by_place.retain(|(at, _), _| *at != addr);
    }
}

/// The wait after `failures` failures and one more: doubled each time up to the longest, less up to
/// half of it.
fn wait(failures: u32, rng: &mut Rng) -> Duration {
    let full = BACKOFF_MIN.saturating_mul(1 << failures.min(16)).min(BACKOFF_MAX);
    full - Duration::from_nanos(rng.below_u64(nanos(full / 2)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn so_many_failed_dials_are_remembered_and_no_more() {
        let mut backoffs = Backoffs::new(1);
        for port in 0..3_000 {
            let addr = SocketAddr::from(([10, 0, 0, 1], port));
            backoffs.add(Destination::new(addr, None), Instant::ZERO, None);
        }
        assert_eq!(backoffs.by_place.len(), BACKOFFS_MAX);
        let to = Destination::new(([10, 0, 0, 2], 1).into(), None);
        backoffs.add(to, Instant::ZERO + BACKOFF_MAX, None);
        assert!(backoffs.get(to).is_some(), "those that are over make room");
        backoffs.remove(to);
        assert!(backoffs.get(to).is_none(), "a success ends the count of failures");
    }

    #[test]
    fn the_wait_doubles_to_its_limit_and_keeps_at_least_half() {
        let mut rng = Rng::new(1);
        let mut full = BACKOFF_MIN;
        for failures in 0..40 {
            let wait = wait(failures, &mut rng);
            assert!(wait <= full && wait >= full / 2, "{failures}: {wait:?} of {full:?}");
            full = (full * 2).min(BACKOFF_MAX);
        }
    }
}
