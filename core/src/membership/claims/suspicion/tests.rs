//! How long a suspicion lasts (`docs/protocol.md` §4.5), against the formulas in floating point.

extern crate std;

use std::vec::Vec;

use super::*;
use crate::rng::Rng;

const SUBJECT: NodeId = NodeId::new(1_000);
const LIFE: (Epoch, Incarnation) = (Epoch::new(7), Incarnation::new(3));
const BEGAN: Instant = Instant::from_nanos(5_000_000_000);
const MS: Duration = Duration::from_millis(1);

fn secs(secs: u64) -> Duration {
    Duration::from_secs(secs)
}

fn ids(ids: impl IntoIterator<Item = u64>) -> Vec<NodeId> {
    ids.into_iter().map(NodeId::new).collect()
}

/// Suspicions of 8 to 48 s, with three confirmations expected.
fn eight() -> Config {
    let lan = Config { confirmations: 3, ..Config::lan() };
    Config { pause_forgiven: secs(8) + lan.pause_forgiven - lan.suspicion_min(), ..lan }
}

fn suspicion(config: &Config, members: usize, accusers: &[NodeId]) -> Suspicion {
    Suspicion::new(LIFE, SUBJECT, accusers, members, config, BEGAN)
}

fn is_near(got: Duration, wanted: Duration) -> bool {
    got.abs_diff(wanted) <= MS
}

/// One suspicion in slot 4, and how long it lasts from its beginning.
struct One(Suspicions);

impl One {
    fn new(config: &Config, members: usize, accusers: &[NodeId]) -> Self {
        let mut running = Suspicions::default();
        running.start(4, suspicion(config, members, accusers));
        Self(running)
    }

    fn confirm(&mut self, accusers: &[NodeId]) -> bool {
        self.0.confirm(4, SUBJECT, accusers)
    }

    fn lasts(&self) -> Duration {
        let deadline = self.0.next_deadline().unwrap();
        assert_eq!(self.0.expired(deadline - Duration::from_nanos(1)), None);
        assert_eq!(self.0.expired(deadline), Some(4));
        deadline.since(BEGAN)
    }

    fn accusers(&self) -> Vec<NodeId> {
        self.0.get(4).unwrap().accusers.to_vec()
    }
}

/// The distance to the true logarithm in units of the last place; never negative, since the
/// function truncates.
fn log2_error(x: u32) -> f64 {
    f64::from(x).log2() * 65_536.0 - f64::from(log2_fixed(x))
}

#[test]
fn log2_is_exact_for_powers_of_two() {
    assert_eq!(log2_fixed(0), 0);
    for power in 0..32 {
        assert_eq!(log2_fixed(1 << power), power << 16);
    }
}

#[test]
fn log2_is_the_logarithm_truncated() {
    let mut rng = Rng::new(1);
    let randoms =
        (0..100_000).map(|_| u32::try_from(rng.next_u64() >> (32 + rng.below(31))).unwrap().max(1));
    for x in (1..5_000).chain(randoms).chain((0..32).map(|by| u32::MAX >> by)) {
        let error = log2_error(x);
        // The squarings truncate too, which costs at most another unit.
        assert!((-1e-6..2.0).contains(&error), "log2({x}) is off by {error} units");
    }
}

#[test]
fn log2_never_falls() {
    let mut rng = Rng::new(2);
    for _ in 0..100_000 {
        let x = u32::try_from(rng.next_u64() >> (32 + rng.below(31))).unwrap().max(1);
        assert!(log2_fixed(x - 1) <= log2_fixed(x), "at {x}");
    }
}

/// At any cluster size, the shortest time from the first lost ping to the death is `pause_forgiven`
/// plus half of `probe_timeout_max`.
#[test]
fn the_minimum_is_what_the_verdict_leaves_of_the_pause() {
    for config in [Config::local(), Config::fast(), Config::lan(), Config::wan()] {
        let silent = 2 * config.probe_timeout_max + config.suspicion_min();
        assert_eq!(silent, config.pause_forgiven + config.probe_timeout_max / 2);
        for members in [2, 3, 10, 1_000, 60_000] {
            let accusers = ids(1..=2);
            assert_eq!(One::new(&config, members, &accusers).lasts(), config.suspicion_min());
        }
    }
}

/// Lifeguard's table for K = 3: min 8 s, max 48 s.
#[test]
fn confirmations_shrink_it_by_the_logarithm() {
    let config = eight();
    let mut one = One::new(&config, 100, &ids([1]));
    let log = |c: f64| (c + 1.0).log2() / 4f64.log2();
    for c in 0u32..=3 {
        if c > 0 {
            assert!(one.confirm(&ids([1 + u64::from(c)])));
        }
        let wanted = Duration::from_secs_f64(48.0 - 40.0 * log(f64::from(c)));
        assert!(is_near(one.lasts(), wanted), "C = {c}: {:?}, not {wanted:?}", one.lasts());
    }
    assert_eq!(one.lasts(), config.suspicion_min());
    // A suspicion that begins with one to four accusers lasts 48, 28, 16.3 and 8 s.
    for (accusers, millis) in [(1, 48_000), (2, 28_000), (3, 16_301), (4, 8_000)] {
        let one = One::new(&config, 100, &ids(1..=accusers));
        assert!(is_near(one.lasts(), millis * MS), "{accusers} at once: {:?}", one.lasts());
    }
    let unaccused = One::new(&config, 100, &[]);
    assert!(is_near(unaccused.lasts(), secs(48)), "nobody's probe: no confirmation");
}

#[test]
fn c5_it_only_shortens_within_its_bounds() {
    let mut rng = Rng::new(3);
    for _ in 0..3_000 {
        let config = Config {
            pause_forgiven: secs(1 + u64::from(rng.below(1_000))),
            suspicion_max_mult: 1 + rng.below(1_000),
            confirmations: rng.index(ACCUSERS_MAX),
            ..eight()
        };
        config.validate().unwrap();
        let members = rng.index(70_000);
        let mut one = One::new(&config, members, &ids([rng.below(10).into()]));
        let min = config.suspicion_min();
        let max = min * config.suspicion_max_mult;
        let mut last = max;
        for _ in 0..20 {
            let accuser = ids([rng.below(10).into()]);
            let is_new = !one.accusers().contains(&accuser[0]);
            let is_wanted =
                one.accusers().len() <= config.confirmations.min(members.saturating_sub(2));
            assert_eq!(one.confirm(&accuser), is_new && is_wanted);
            let lasts = one.lasts();
            assert!((min..=last).contains(&lasts), "{lasts:?} of {min:?} to {last:?}");
            last = lasts;
        }
        if members > 20 {
            assert_eq!(last == min, one.accusers().len() > config.confirmations || min == max);
        }
    }
}

#[test]
fn only_distinct_accusers_other_than_the_subject_count() {
    let mut one = One::new(&eight(), 100, &[SUBJECT, NodeId::new(1), NodeId::new(1), SUBJECT]);
    assert_eq!(one.accusers(), ids([1]));
    assert!(is_near(one.lasts(), secs(48)));
    assert!(!one.confirm(&[]), "a report without accusers is no confirmation (D6)");
    assert!(!one.confirm(&ids([1, 1])), "the same again");
    assert!(!one.confirm(&[SUBJECT]), "nobody accuses themselves");
    assert!(is_near(one.lasts(), secs(48)));
    assert!(one.confirm(&ids([1, 2, 2, 1_000])));
    assert_eq!(one.accusers(), ids([1, 2]));
    assert!(is_near(one.lasts(), secs(28)));
    assert!(!one.0.confirm(5, SUBJECT, &ids([9])), "nobody is suspected in slot 5");
}

#[test]
fn accusers_are_capped_at_those_that_count() {
    let mut one = One::new(&eight(), 100, &ids(1..=200));
    assert_eq!(one.accusers(), ids(1..=4), "K + 1");
    assert!(!one.confirm(&ids([300])), "more say nothing new");
    let config = Config { confirmations: 7, ..eight() };
    let one = One::new(&config, 100, &ids(1..=200));
    assert_eq!(one.accusers().len(), ACCUSERS_MAX);
    assert_eq!(one.lasts(), config.suspicion_min());
}

#[test]
fn those_who_could_confirm_bound_what_is_expected() {
    // The suspect and the first accuser cannot confirm, so K is at most n - 2.
    for (members, wanted) in [(0, 8), (1, 8), (2, 8), (3, 48), (4, 48), (5, 48), (50, 48)] {
        let lasts = One::new(&eight(), members, &ids([1])).lasts();
        assert!(lasts.abs_diff(secs(wanted)) < secs(1), "n = {members}: {lasts:?}");
    }
    let mut three = One::new(&eight(), 3, &ids([1]));
    assert!(three.confirm(&ids([2])), "the only other one");
    assert!(is_near(three.lasts(), secs(8)));
}

#[test]
fn a_multiple_of_one_gives_a_fixed_time() {
    let mut one = One::new(&Config { suspicion_max_mult: 1, ..eight() }, 100, &ids([1]));
    for accuser in 1..10 {
        assert!(is_near(one.lasts(), secs(8)));
        one.confirm(&ids([accuser]));
    }
}

#[test]
fn d5_a_later_life_has_a_timer_of_its_own() {
    let mut running = Suspicions::default();
    let config = eight();
    running.start(4, suspicion(&config, 100, &ids(1..=4)));
    assert_eq!(running.next_deadline(), Some(BEGAN + config.suspicion_min()));
    let began = BEGAN + secs(7);
    let life = (LIFE.0, Incarnation::new(4));
    running.start(4, Suspicion::new(life, SUBJECT, &ids([1]), 100, &config, began));
    assert_eq!(running.get(4).unwrap().life, life);
    let deadline = running.next_deadline().unwrap();
    assert!(is_near(deadline.since(began), secs(48)), "it starts long again");
    assert_eq!(running.expired(BEGAN + secs(20)), None, "the old timer is gone");
    running.cancel(4);
    running.cancel(4);
    assert!(running.get(4).is_none() && running.next_deadline().is_none());
    assert_eq!(running.expired(Instant::FAR_FUTURE), None);
}

#[test]
fn a_second_hand_death_has_the_minimum_to_refute() {
    let config = eight();
    let reported = Suspicion::of_second_hand_death(LIFE, &config, BEGAN);
    assert!(reported.is_of_second_hand_death && reported.accusers.is_empty());
    assert!(!suspicion(&config, 100, &ids([1])).is_of_second_hand_death);
    let mut one = One(Suspicions::default());
    one.0.start(4, reported);
    assert_eq!(one.lasts(), config.suspicion_min());
    one.confirm(&ids(1..9));
    assert_eq!(one.lasts(), config.suspicion_min());
}

#[test]
fn extending_moves_every_deadline_and_keeps_what_is_left_to_shrink() {
    let mut running = Suspicions::default();
    let config = eight();
    for slot in 1..=4 {
        running.start(slot, suspicion(&config, 100, &ids(1..=u64::from(slot))));
    }
    let before: Vec<_> = running.deadlines.iter().map(|&(at, slot)| (at + secs(5), slot)).collect();
    running.extend_all(secs(5));
    assert_eq!(running.deadlines.iter().copied().collect::<Vec<_>>(), before);
    // A later confirmation computes the deadline from the shifted start.
    assert!(running.confirm(1, SUBJECT, &ids([2])));
    let deadline = running.get(1).unwrap().deadline;
    assert!(is_near(deadline.since(BEGAN), secs(5 + 28)));
    for slot in 1..=4 {
        running.cancel(slot);
    }
    assert_eq!(running.next_deadline(), None, "none is left behind");
}

#[test]
fn suspicions_run_out_in_order() {
    let mut rng = Rng::new(4);
    let mut running = Suspicions::default();
    let mut model = Vec::<(Instant, Slot)>::new();
    let config = eight();
    let mut now = BEGAN;
    for step in 0..3_000 {
        now = now + Duration::from_millis(rng.below(2_000).into());
        let slot = rng.below(40);
        model.retain(|&(_, other)| other != slot || rng.below(2) == 0);
        if model.iter().all(|&(_, other)| other != slot) {
            running.cancel(slot);
            running.start(slot, Suspicion::new(LIFE, SUBJECT, &ids([1]), 100, &config, now));
        } else {
            model.retain(|&(_, other)| other != slot);
            running.confirm(slot, SUBJECT, &ids([rng.below(6).into()]));
        }
        model.push((running.get(slot).unwrap().deadline, slot));
        if step % 50 == 0 {
            now = now + secs(1);
            running.extend_all(secs(1));
            model.iter_mut().for_each(|(at, _)| *at = *at + secs(1));
        }
        model.sort_unstable();
        assert_eq!(running.next_deadline(), model.first().map(|&(at, _)| at));
        while let Some(slot) = running.expired(now) {
            assert_eq!(Some(slot), model.first().map(|&(_, slot)| slot));
            running.cancel(slot);
            model.remove(0);
        }
        assert!(model.first().is_none_or(|&(at, _)| at > now), "none is late");
    }
}

#[test]
fn endless_configurations_saturate() {
    let config =
        Config { pause_forgiven: Duration::MAX, suspicion_max_mult: 1_000, ..Config::lan() };
    config.validate().unwrap();
    let mut one = One::new(&config, 65_536, &ids([1]));
    assert!(one.lasts() >= secs(500 * 365 * 86_400));
    one.confirm(&ids([2]));
    assert!(one.lasts() >= secs(500 * 365 * 86_400));
}
