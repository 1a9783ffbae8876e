//! [`Backoffs`]: the delays before redialling destinations whose dials have failed.

use alloc::collections::BTreeMap;
use alloc::string::String;
use core::net::SocketAddr;
use core::time::Duration;

use super::limits::{BACKOFF_MAX, BACKOFF_MIN, BACKOFFS_MAX, EARLY_ENDS_FREE};
use crate::id::NodeId;
use crate::membership::Destination;
use crate::rng::Rng;
use crate::time::{Instant, nanos};

/// How reachable a member is for calls, ordered from best to worst.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Reach {
    /// A connection is established.
    Connected,
    /// There is no connection, and no failed or slow dial is on record.
    Untried,
    /// The dial has taken longer than a call was willing to wait.
    Slow,
    /// The last dial failed.
    Failed,
}

/// The backoff state of each destination. The key is the address and the expected node id, because
/// another member may have taken over the address.
#[derive(Debug)]
pub(super) struct Backoffs {
    by_place: Places,
    rng: Rng,
}

type Places = BTreeMap<(SocketAddr, Option<NodeId>), Backoff>;

#[derive(Debug)]
pub(super) struct Backoff {
    failures: u32,
    /// The number of consecutive connections that ended early: without a successful call, and
    /// within `WORKED_AFTER` of the hello.
    early_ends: u32,
    /// Whether a call has given up waiting for a dial since the last successful dial.
    is_slow: bool,
    pub(super) until: Instant,
    /// The error of the last failed dial.
    pub(super) trouble: Option<String>,
}

impl Backoff {
    const NONE: Self =
        Self { failures: 0, early_ends: 0, is_slow: false, until: Instant::ZERO, trouble: None };
}

impl Backoffs {
    pub(super) fn new(seed: u64) -> Self {
        Self { by_place: BTreeMap::new(), rng: Rng::new(seed) }
    }

    pub(super) fn get(&self, to: Destination) -> Option<&Backoff> {
        self.by_place.get(&(to.addr, to.id))
    }

    /// Records a failed dial to `to`, with its error `trouble`, and doubles the delay before the
    /// next dial.
    pub(super) fn add(&mut self, to: Destination, now: Instant, trouble: Option<String>) {
        let Some(backoff) = entry(&mut self.by_place, to, now) else { return };
        backoff.until = now + wait(backoff.failures, &mut self.rng);
        backoff.failures = backoff.failures.saturating_add(1);
        backoff.trouble = trouble;
    }

    /// Records that a call has given up waiting for the dial to `to`.
    pub(super) fn slow(&mut self, to: Destination, now: Instant) {
        if let Some(backoff) = entry(&mut self.by_place, to, now) {
            backoff.is_slow = true;
        }
    }

    /// Returns whether dials to `to` have recently failed, have been slow, or neither.
    pub(super) fn reach(&self, to: Destination, now: Instant) -> Reach {
        match self.get(to) {
            Some(backoff) if backoff.failures > 0 || backoff.until > now => Reach::Failed,
            Some(backoff) if backoff.is_slow => Reach::Slow,
            _ => Reach::Untried,
        }
    }

    /// Clears the backoff of `to` after a successful dial. Keeps the count of connections that
    /// ended soon after their hello, because the new one may do so too.
    pub(super) fn reached(&mut self, to: Destination) {
        if let Some(backoff) = self.by_place.get_mut(&(to.addr, to.id)) {
            *backoff = Backoff { early_ends: backoff.early_ends, ..Backoff::NONE };
        }
    }

    /// Resets the count of connections to `to` that ended soon after their hello, because one has
    /// now lasted or carried a successful call.
    pub(super) fn worked(&mut self, to: Destination) {
        if let Some(backoff) = self.by_place.get_mut(&(to.addr, to.id)) {
            backoff.early_ends = 0;
        }
    }

    /// Records that a connection to `to` ended soon after its hello, without a successful call.
    /// After `EARLY_ENDS_FREE` such ends in a row, delays the next dial (docs/protocol.md §5.9.7).
    pub(super) fn ended_early(&mut self, to: Destination, now: Instant) {
        let Some(backoff) = entry(&mut self.by_place, to, now) else { return };
        if let Some(failures) = backoff.early_ends.checked_sub(EARLY_ENDS_FREE) {
            backoff.until = backoff.until.max(now + wait(failures, &mut self.rng));
        }
        backoff.early_ends = backoff.early_ends.saturating_add(1);
    }

    /// Removes all backoffs for `addr`, because a member has joined at that address.
    pub(super) fn forget(&mut self, addr: SocketAddr) {
        self.by_place.retain(|(at, _), _| *at != addr);
    }
}

/// Returns the entry for `to`, and creates it if needed. Returns `None` if the map is full of
/// backoffs that have not expired.
fn entry(places: &mut Places, to: Destination, now: Instant) -> Option<&mut Backoff> {
    let place = (to.addr, to.id);
    if places.len() >= BACKOFFS_MAX && !places.contains_key(&place) {
        // Drop expired backoffs. This only loses their failure counts.
        places.retain(|_, backoff| backoff.until > now);
        if places.len() >= BACKOFFS_MAX {
            return None;
        }
    }
    Some(places.entry(place).or_insert(Backoff::NONE))
}

/// Returns the delay after a failed dial that follows `failures` earlier ones. The delay doubles
/// with each failure up to `BACKOFF_MAX`, and up to half of it is subtracted as jitter.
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
        backoffs.reached(to);
        assert_eq!(backoffs.get(to).map(|it| it.failures), Some(0), "a success ends the count");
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
