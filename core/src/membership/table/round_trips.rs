//! The smoothed round-trip time to each member, measured by probes (`docs/protocol.md` §4.3.5).

use alloc::vec::Vec;
use core::time::Duration;

use crate::membership::table::ring::Slot;
use crate::time::Instant;

/// The margin for noise, in microseconds: a round-trip time counts as changed only if it moves by a
/// quarter of its value plus this. A busy host delays its acks by this much.
const NOISE_MICROS: u32 = 500;

/// Limits how often the member list is published only because round-trip times have changed. The
/// minimum interval is this time multiplied by the number of members: ten seconds for 10,000
/// members, and almost nothing for three.
const QUIET_PER_MEMBER: Duration = Duration::from_millis(1);

/// The smoothed round-trip times to all members, indexed by slot, at eight bytes per member.
#[derive(Debug, Default)]
pub(crate) struct RoundTrips {
    by_slot: Vec<RoundTrip>,
    /// Whether a round-trip time has changed noticeably since the member list was last published
    /// for such a change.
    has_news: bool,
    /// The earliest time at which changed round-trip times may cause the member list to be
    /// published again.
    quiet_until: Option<Instant>,
}

/// One member's round-trip time, in microseconds; 0 until there is a sample.
#[derive(Clone, Copy, Debug, Default)]
struct RoundTrip {
    smoothed: u32,
    /// The smoothed round-trip time, in microseconds, at its last noticeable change. Later changes
    /// are measured against it.
    reported: u32,
}

impl RoundTrips {
    /// Returns the smoothed round-trip time to the member in `slot`, if it has answered a probe.
    pub(crate) fn get(&self, slot: Slot) -> Option<Duration> {
        let smoothed = self.by_slot.get(slot as usize)?.smoothed;
        (smoothed > 0).then(|| Duration::from_micros(smoothed.into()))
    }

    /// Records a round-trip `sample` for `slot`. Returns whether to publish a new member list: some
    /// member's round-trip time has changed noticeably, and the rate limit allows it. That limit is
    /// stricter with more `members`.
    pub(crate) fn observe(
        &mut self,
        slot: Slot,
        sample: Duration,
        now: Instant,
        members: usize,
    ) -> bool {
        let at = slot as usize;
        if self.by_slot.len() <= at {
            // Grow by an eighth instead of doubling, to save memory.
            self.by_slot.reserve_exact(at + at / 8 + 16 - self.by_slot.len());
            self.by_slot.resize(at + 1, RoundTrip::default());
        }

        // A change that comes too soon is remembered, and published with a later sample.
        self.has_news |= self.by_slot[at].observe(sample);
        if !self.has_news || self.quiet_until.is_some_and(|until| now < until) {
            return false;
        }

        self.has_news = false;
        let members = u32::try_from(members).unwrap_or(u32::MAX);
        self.quiet_until = Some(now + QUIET_PER_MEMBER.saturating_mul(members));
        true
    }

    /// Clears the round-trip time in `slot`, after its member was removed or changed its address.
    pub(crate) fn forget(&mut self, slot: Slot) {
        if let Some(known) = self.by_slot.get_mut(slot as usize) {
            *known = RoundTrip::default();
        }
    }
}

impl RoundTrip {
    /// Adds `sample` to the average, and returns whether that now differs noticeably from the value
    /// last reported. A sample weighs a quarter, not an eighth as in TCP, because samples are rare:
    /// one per n probe intervals in a cluster of n members.
    fn observe(&mut self, sample: Duration) -> bool {
        let sample = u32::try_from(sample.as_micros()).unwrap_or(u32::MAX).max(1);
        self.smoothed = match self.smoothed {
            0 => sample,
            known => (known - known / 4 + sample / 4).max(1),
        };
        let is_news = self.reported == 0
            || self.smoothed.abs_diff(self.reported)
                > (self.reported / 4).saturating_add(NOISE_MICROS);
        if is_news {
            self.reported = self.smoothed;
        }
        is_news
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MS: Duration = Duration::from_millis(1);

    /// §4.3.5: small changes, and changes that come too soon, make no new view.
    #[test]
    fn only_what_is_noticeable_and_not_too_soon_makes_a_view() {
        let mut trips = RoundTrips::default();
        let at = |ms: u64| Instant::from_nanos(ms * 1_000_000);
        assert_eq!(trips.get(3), None);
        assert!(trips.observe(3, 10 * MS, at(0), 100), "the first sample of a member is news");
        assert_eq!(trips.get(3), Some(10 * MS));
        assert!(!trips.observe(3, 60 * MS, at(50), 100), "so is 22.5 ms, but it is too soon");
        assert!(trips.observe(3, 22 * MS, at(100), 100), "100 members, 100 ms");
        assert!(!trips.observe(3, 26 * MS, at(400), 100), "23 ms is about as much as 22.5 ms");
        assert!(!trips.observe(3, 40 * MS, at(500), 100), "27 ms too");
        assert!(trips.observe(3, 40 * MS, at(600), 100), "30 ms is not");
        trips.forget(3);
        assert_eq!((trips.get(3), trips.get(4)), (None, None));
    }
}
