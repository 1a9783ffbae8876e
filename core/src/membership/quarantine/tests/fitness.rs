use alloc::vec::Vec;

use super::super::*;
use crate::membership::quarantine::link::{ANSWERS_GOOD, PINGS};

fn at(secs: u64) -> Instant {
    Instant::from_nanos(1_000_000_000_000) + Duration::from_secs(secs)
}

fn inputs(secs: u64, members: usize) -> FitnessInputs {
    FitnessInputs {
        now: at(secs),
        members,
        probe_interval: Duration::from_secs(1),
        suspicion_min: Duration::from_millis(7_250),
        probe_timeout_min: Duration::from_millis(100),
        pause_forgiven: Duration::from_secs(8),
    }
}

fn ids(ids: &[u64]) -> Vec<NodeId> {
    ids.iter().copied().map(NodeId::new).collect()
}

/// Goes through the check that is under way, with an answer to each of the first pings. Returns
/// what is to be done after it.
fn pass(fitness: &mut Fitness, inputs: FitnessInputs, answers: u32) -> Option<Step> {
    for seq in 0..PINGS {
        fitness.due()?;
        assert_eq!(fitness.next(inputs), Some(Step::Ping));
        fitness.heard(inputs.now, true, true, inputs.pause_forgiven);
        if seq < answers {
            fitness.acked(inputs.now);
        }
    }
    fitness.next(inputs)
}

#[test]
fn s4_16_1_a_node_checks_its_link_when_it_is_accused() {
    let mut fitness = Fitness::default();
    let two = ids(&[1, 2]);
    fitness.accused(inputs(0, 5), false, &two);
    assert_eq!(fitness.due(), None, "it has refuted that");
    fitness.accused(inputs(0, 2), true, &two);
    assert_eq!(fitness.due(), None, "nobody can say whose link it is");
    fitness.accused(inputs(0, 5), true, &two);
    assert_eq!(pass(&mut fitness, inputs(0, 5), ANSWERS_GOOD), None);
    assert_eq!(fitness.due(), None, "the link is good");

    fitness.accused(inputs(0, 5), true, &two[..1]);
    assert_eq!(pass(&mut fitness, inputs(0, 5), 0), None, "one accuses it");
    fitness.accused(inputs(0, 5), true, &two);
    assert_eq!(pass(&mut fitness, inputs(0, 5), 0), Some(Step::Withdraw(Cause::OneWay)));
}

#[test]
fn s4_16_1_a_node_checks_its_link_when_nobody_answers_it_although_it_hears_others() {
    for (heard, begins) in [(None, false), (Some(2), false), (Some(3), true)] {
        let mut fitness = Fitness::default();
        if let Some(heard) = heard {
            fitness.heard(at(heard), true, true, inputs(0, 0).pause_forgiven);
        }
        fitness.missed(inputs(4, 5), at(2));
        assert_eq!(fitness.due().is_some(), begins, "{heard:?}");
        // Accusations that it has refuted before count, too.
        fitness.accused(inputs(4, 5), false, &ids(&[1, 2]));
        let step = begins.then_some(Step::Withdraw(Cause::Lossy));
        assert_eq!(pass(&mut fitness, inputs(4, 5), 1), step);
    }
}

#[test]
fn s4_16_1_a_check_ends_when_nobody_is_left_to_be_asked_and_after_a_pause() {
    let mut fitness = Fitness::default();
    fitness.accused(inputs(0, 5), true, &ids(&[1, 2]));
    assert_eq!(fitness.next(inputs(0, 2)), None);
    assert_eq!(fitness.due(), None);
    fitness.accused(inputs(0, 5), true, &ids(&[1, 2]));
    fitness.excuse();
    assert_eq!(fitness.due(), None);
}

/// §4.16.2: what a death means that comes after silence.
#[test]
fn s4_16_2_whoever_dies_in_silence_again_is_flapping() {
    let (two, one) = (ids(&[1, 2]), ids(&[1]));
    let (silence, one_way) = (Some(Cause::Silence), Some(Cause::OneWay));
    for (deaths, expected) in [
        (&[(20, 20, silence, &two)][..], None),
        (&[(20, 20, one_way, &two)][..], one_way),
        (&[(20, 2, one_way, &two)][..], None),
        (&[(20, 20, one_way, &one)][..], None),
        (&[(20, 20, silence, &two), (60, 20, silence, &two)][..], Some(Cause::Flapping)),
        (&[(20, 20, silence, &two), (60, 2, silence, &two)][..], None),
        (&[(20, 20, silence, &one), (60, 20, silence, &one)][..], None),
        (&[(20, 20, silence, &two), (320, 20, silence, &two)][..], None),
    ] {
        let mut fitness = Fitness::default();
        let mut judged = None;
        for &(secs, silent, cause, observers) in deaths {
            fitness.heard(at(secs - silent), true, true, inputs(0, 0).pause_forgiven);
            judged = fitness.judge_death(inputs(secs, 9), cause, observers);
        }
        assert_eq!(judged, expected, "{deaths:?}");
    }
}

/// §4.16.2: the node may hear of others before it hears of itself, and a pause is no silence.
#[test]
fn s4_16_2_the_silence_may_have_ended_a_moment_ago() {
    for (heard_again, is_paused, expected) in
        [(20, false, Some(Cause::OneWay)), (19, false, None), (20, true, None)]
    {
        let mut fitness = Fitness::default();
        for secs in [0, heard_again] {
            fitness.heard(at(secs), true, true, inputs(0, 0).pause_forgiven);
        }
        if is_paused {
            fitness.excuse();
        }
        let judged = fitness.judge_death(inputs(20, 9), Some(Cause::OneWay), &ids(&[1, 2]));
        assert_eq!(judged, expected, "{heard_again}, {is_paused}");
    }
}

/// §4.16.3: the hold-down.
#[test]
fn s4_16_3_each_quarantine_takes_twice_as_long() {
    let mut fitness = Fitness::default();
    let mut now = 0;
    let mut lasts = |fitness: &mut Fitness, pause: u64| {
        now += pause;
        fitness.begin(inputs(now, 9));
        assert!(fitness.is_in_quarantine());
        fitness.accused(inputs(now, 9), true, &ids(&[1, 2]));
        assert!(fitness.check.is_none(), "it knows that its link is bad");
        assert!(!fitness.answered());
        fitness.missed(inputs(now, 9), at(now));
        let probes = (1..).find(|_| fitness.answered()).expect("it ends");
        fitness.end(at(now));
        probes
    };
    let spans: Vec<u32> = (0..7).map(|_| lasts(&mut fitness, 100)).collect();
    assert_eq!(spans, [30, 60, 120, 240, 480, 960, 960]);
    assert_eq!(lasts(&mut fitness, 3_600), 30, "after an hour all is forgiven");
    assert!(!fitness.is_in_quarantine() && !fitness.answered());
}

/// §4.16.3: a node does not stay out for ever because those who could answer are gone.
#[test]
fn s4_16_3_whoever_has_no_cluster_left_comes_back() {
    // Members that are held to be alive, whether a dead one is heard, and when it comes back.
    for (members, is_heard, back) in [(1, false, 30), (3, true, 30), (3, false, 960)] {
        let mut fitness = Fitness::default();
        assert_eq!(fitness.due(), None, "it is not in quarantine");
        fitness.heard(at(0), true, true, inputs(0, 0).pause_forgiven);
        fitness.begin(inputs(0, 3));
        if is_heard {
            fitness.heard(at(10), false, true, inputs(0, 0).pause_forgiven);
        }
        let seen = |secs: &u64| {
            let is_due = fitness.due().is_some_and(|due| due <= at(*secs));
            is_due && fitness.next(inputs(*secs, members)) == Some(Step::ComeBack)
        };
        assert_eq!((0..2_000).find(seen), Some(back), "{members}, {is_heard}");
    }
    let mut fitness = Fitness::default();
    fitness.begin(inputs(0, 3));
    for secs in (0..2_000).step_by(20) {
        fitness.heard(at(secs), true, true, inputs(0, 0).pause_forgiven);
        assert_eq!(fitness.next(inputs(secs, 3)), None, "a live member is heard");
    }
}

/// §4.16.3: the time in which a node was asleep is no silence of the others.
#[test]
fn s4_16_3_a_node_that_was_asleep_listens_before_it_comes_back() {
    let mut fitness = Fitness::default();
    fitness.heard(at(0), true, true, inputs(0, 0).pause_forgiven);
    fitness.begin(inputs(0, 3));
    fitness.excuse();
    assert_eq!(fitness.next(inputs(1_000, 1)), None);
    assert_eq!(fitness.next(inputs(1_029, 1)), None);
    assert_eq!(fitness.next(inputs(1_030, 1)), Some(Step::ComeBack));
}

#[test]
fn s4_16_3_a_quarantine_ends_the_check_that_is_under_way() {
    let mut fitness = Fitness::default();
    fitness.accused(inputs(0, 5), true, &ids(&[1, 2]));
    fitness.begin(inputs(0, 5));
    assert_eq!(fitness.next(inputs(0, 5)), None);
}
