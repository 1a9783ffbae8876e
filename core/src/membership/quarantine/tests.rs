//! Members with bad links are quarantined until their links are good (`docs/protocol.md` §4.16):
//! first in whole clusters, then [`Fitness`] alone.

use alloc::vec::Vec;

use super::*;
use crate::membership::quarantine::link::{ANSWERS_GOOD, PINGS};
use crate::membership::tests::forge::Forge;
use crate::membership::tests::net::{Net, addr, id, secs};
use crate::membership::{Cause, Config, Death, Event, State};

const COUNT: usize = 6;
/// The member whose link is bad.
const BAD: usize = 5;

fn config() -> Config {
    Config { quarantine: true, ..Config::lan() }
}

/// The kind of link between the bad member and the others.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Link {
    HearsNothing,
    IsNotHeard,
    Cut,
}

fn break_link(net: &mut Net, link: Link) {
    for other in 0..BAD {
        if link != Link::HearsNothing {
            net.cut.insert((BAD, other));
        }
        if link != Link::IsNotHeard {
            net.cut.insert((other, BAD));
        }
    }
}

/// Whether any of the others has the member in its view.
fn is_in_view(net: &Net) -> bool {
    let is_live =
        |host: usize| net.hosts[host].machine.get(id(BAD)).is_some_and(|m| m.state.is_live());
    (0..BAD).any(is_live)
}

fn quarantines(net: &Net) -> Vec<Cause> {
    let events = net.hosts.iter().flat_map(|host| &host.events);
    events
        .filter_map(|(_, event)| match event {
            Event::Quarantined { cause } => Some(*cause),
            _ => None,
        })
        .collect()
}

/// §4.16.
#[test]
fn a_link_that_works_one_way_keeps_its_member_out_until_it_works_both_ways() {
    for link in [Link::HearsNothing, Link::IsNotHeard] {
        let mut net = Net::converged(1, config(), COUNT);
        net.run_for(secs(5));
        for _ in 0..3 {
            break_link(&mut net, link);
            assert!(net.run_until(secs(15), |net| !is_in_view(net)), "{link:?}");
            net.run_for(secs(10));
            net.cut.clear();
            assert!(!net.run_until(secs(15), is_in_view), "{link:?}");
        }
        assert_eq!(quarantines(&net), [Cause::OneWay], "{link:?}");
        let local = net.hosts[BAD].machine.local();
        assert_eq!(local.state, State::Dead);
        assert_eq!(net.hosts[0].machine.get(id(BAD)).unwrap().death, local.death, "{link:?}");
        assert!(net.run_until(secs(120), Net::is_converged), "{link:?}");
        assert_eq!(net.hosts[BAD].machine.local().state, State::Alive);
        assert!(net.hosts[BAD].events.iter().any(|(_, event)| *event == Event::Readmitted));
        // Nobody else has died, except once in the view of a node that hears nothing (§4.18.5).
        let views_emptied = usize::from(link == Link::HearsNothing);
        assert_eq!(net.count_emitted("died"), BAD + views_emptied * BAD, "{link:?}");
        assert!((0..BAD).all(|host| net.emitted(host, BAD).contains(&"died")), "{link:?}");
    }
}

/// §4.16.1. Two members have to accuse a node. Its own announcement of an earlier quarantine does
/// not count.
#[test]
fn the_word_of_a_node_itself_is_no_accusation() {
    for (observer, cause) in [(id(2), Some(Cause::OneWay)), (id(BAD), None)] {
        let mut net = Net::converged(6, config(), COUNT);
        net.run_for(secs(5));
        let own = net.hosts[BAD].machine.local();
        let forge = Forge::of(&net, 1);
        let accusation = forge.accusation(own.id, own.epoch, own.incarnation, &[id(1)]);
        let death = Death::new(Cause::Lossy, [observer]);
        let death = forge.death(own.id, own.epoch, own.incarnation, &death);
        net.inject(BAD, addr(1), &accusation);
        net.inject(BAD, addr(1), &death);
        let now = net.clock();
        let machine = &mut net.hosts[BAD].machine;
        let inputs = FitnessInputs::of(now.mono, &machine.config, &machine.claims);
        // Leave every ping of the link check unanswered, while the node still hears other members.
        let step = loop {
            let step = machine.fitness.next(inputs);
            if step != Some(Step::Ping) {
                break step;
            }
            machine.fitness.heard(now.mono, true, true, inputs.pause_forgiven);
        };
        assert_eq!(step, cause.map(Step::Withdraw), "{observer}");
    }
}

/// §4.16.2.
#[test]
fn a_member_that_is_cut_off_again_and_again_stays_out() {
    let mut net = Net::converged(2, config(), COUNT);
    net.run_for(secs(5));
    for is_first in [true, false] {
        break_link(&mut net, Link::Cut);
        assert!(net.run_until(secs(15), |net| !is_in_view(net)));
        net.run_for(secs(5));
        net.cut.clear();
        assert_eq!(net.run_until(secs(15), is_in_view), is_first, "one cut is forgiven");
        net.run_for(secs(20));
    }
    assert_eq!(quarantines(&net), [Cause::Flapping]);
    assert!(net.run_until(secs(120), Net::is_converged));
}

/// §4.16.2. Repeated partitions cause no quarantine if they cut off groups, or every node from
/// every other.
#[test]
#[ignore = "slow"]
fn partitions_heal_at_once() {
    for parts in [
        &[&[0, 1, 2][..], &[3, 4, 5]][..],
        &[&[0, 1, 2, 3], &[4, 5]],
        &[&[0], &[1], &[2], &[3], &[4], &[5]],
    ] {
        let mut net = Net::converged(3, config(), COUNT);
        for _ in 0..4 {
            for (nth, part) in parts.iter().enumerate() {
                parts[nth + 1..].iter().for_each(|other| net.partition(part, other));
            }
            net.run_for(secs(30));
            net.cut.clear();
            let is_whole = net.run_until(secs(60), Net::is_converged);
            assert!(is_whole, "{parts:?}: {:?}", quarantines(&net));
        }
        assert_eq!(quarantines(&net), [], "{parts:?}");
    }
}

/// §4.16.3.
#[test]
fn a_process_that_is_started_anew_is_no_longer_in_quarantine() {
    let mut net = Net::converged(4, config(), COUNT);
    net.run_for(secs(5));
    break_link(&mut net, Link::IsNotHeard);
    net.run_for(secs(20));
    net.cut.clear();
    net.run_for(secs(5));
    assert!(!is_in_view(&net));
    net.crash(BAD);
    net.start(BAD, &[0]);
    assert!(net.run_until(secs(5), Net::is_converged));
}

/// §4.16.3. The member in quarantine accuses nobody, so only the other survivor can tell it who has
/// died.
#[test]
fn it_comes_back_when_only_an_isolated_member_is_left() {
    const MANY: usize = 12;
    for seed in 0..2 {
        let mut net = Net::converged(seed, config(), MANY);
        net.run_for(secs(5));
        net.cut.extend((0..MANY).map(|other| (BAD, other)));
        assert!(net.run_until(secs(30), |net| !quarantines(net).is_empty()), "seed {seed}");
        net.cut.extend((0..MANY).flat_map(|from| (0..MANY).map(move |to| (from, to))));
        assert!(net.run_until(secs(300), |net| net.hosts[0].machine.live_count() == 0));
        assert!(net.hosts[BAD].machine.live_count() > MANY / 2, "its view is out of date");
        net.cut.retain(|link| ![(0, BAD), (BAD, 0)].contains(link));
        assert!(net.run_until(secs(150), is_in_view), "seed {seed}");
    }
}

/// §4.16.4.
#[test]
fn quarantine_can_be_switched_off() {
    let config = Config { quarantine: false, ..Config::lan() };
    let mut net = Net::converged(5, config, COUNT);
    net.run_for(secs(5));
    break_link(&mut net, Link::IsNotHeard);
    net.run_for(secs(15));
    net.cut.clear();
    assert!(net.run_until(secs(5), Net::is_converged));
}

/// §4.16.2: a node that slept has heard nothing, but that says nothing about its link.
#[test]
fn a_death_that_is_read_after_a_pause_is_refuted() {
    let mut net = Net::converged(1, config(), COUNT);
    net.run_for(secs(5));
    let own = net.hosts[BAD].machine.local();
    let death = Death::new(Cause::OneWay, [id(0), id(1), id(2)]);
    let datagram = Forge::of(&net, 0).death(own.id, own.epoch, own.incarnation, &death);
    net.now = net.now + secs(20);
    net.inject(BAD, addr(0), &datagram);
    assert_eq!(quarantines(&net), []);
    assert!(net.hosts[BAD].machine.local().incarnation > own.incarnation);
}

/// §4.16.2: a fresh accusation shows that its accuser can send. An old death shows nothing.
#[test]
fn a_suspect_is_heard_as_an_accuser_and_not_as_the_observer_of_a_death() {
    for is_accusation in [true, false] {
        let mut net = Net::converged(1, config(), COUNT);
        let forge = Forge::of(&net, 1);
        let [bad, other] = [BAD, 2].map(|host| net.hosts[host].machine.local());
        net.inject(0, addr(1), &forge.accusation(bad.id, bad.epoch, bad.incarnation, &[id(1)]));
        let death = Death::new(Cause::Silence, [bad.id]);
        let datagram = match is_accusation {
            true => forge.accusation(other.id, other.epoch, other.incarnation, &[bad.id]),
            false => forge.death(other.id, other.epoch, other.incarnation, &death),
        };
        net.inject(0, addr(1), &datagram);
        let claims = &net.hosts[0].machine.claims;
        let suspicion = claims.suspicions().get(claims.table().find(bad.id).unwrap()).unwrap();
        assert_eq!(suspicion.is_heard, is_accusation);
    }
}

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

/// Runs the current check, and acks its first `answers` pings. Returns the next step.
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

/// §4.16.1.
#[test]
fn a_node_checks_its_link_when_it_is_accused() {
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

/// §4.16.1.
#[test]
fn a_node_checks_its_link_when_nobody_answers_it_although_it_hears_others() {
    for (heard, begins) in [(None, false), (Some(2), false), (Some(3), true)] {
        let mut fitness = Fitness::default();
        if let Some(heard) = heard {
            fitness.heard(at(heard), true, true, inputs(0, 0).pause_forgiven);
        }
        fitness.missed(inputs(4, 5), at(2));
        assert_eq!(fitness.due().is_some(), begins, "{heard:?}");
        // Accusations count towards a quarantine even if the node has already refuted them.
        fitness.accused(inputs(4, 5), false, &ids(&[1, 2]));
        let step = begins.then_some(Step::Withdraw(Cause::Lossy));
        assert_eq!(pass(&mut fitness, inputs(4, 5), 1), step);
    }
}

/// §4.16.1.
#[test]
fn a_check_ends_when_nobody_is_left_to_be_asked_and_after_a_pause() {
    let mut fitness = Fitness::default();
    fitness.accused(inputs(0, 5), true, &ids(&[1, 2]));
    assert_eq!(fitness.next(inputs(0, 2)), None);
    assert_eq!(fitness.due(), None);
    fitness.accused(inputs(0, 5), true, &ids(&[1, 2]));
    fitness.excuse();
    assert_eq!(fitness.due(), None);
}

/// §4.16.2: each death has its time, the seconds of silence before it, its cause and its observers.
#[test]
fn whoever_dies_in_silence_again_is_flapping() {
    let two = ids(&[1, 2]);
    let one = ids(&[1]);
    let silence = Some(Cause::Silence);
    let one_way = Some(Cause::OneWay);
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

/// §4.16.2: other messages may arrive just before a node learns of its own death. A pause does not
/// count as silence.
#[test]
fn the_silence_may_have_ended_a_moment_ago() {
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
fn each_quarantine_takes_twice_as_long() {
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

/// §4.16.3: a quarantine ends even if all members that could answer the node's pings are gone.
#[test]
fn whoever_has_no_cluster_left_comes_back() {
    // Columns: live members, whether a dead member is heard, and the quarantine's length in
    // seconds.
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

/// §4.16.3: a node does not count its own pause as silence of the others.
#[test]
fn a_node_that_was_asleep_listens_before_it_comes_back() {
    let mut fitness = Fitness::default();
    fitness.heard(at(0), true, true, inputs(0, 0).pause_forgiven);
    fitness.begin(inputs(0, 3));
    fitness.excuse();
    assert_eq!(fitness.next(inputs(1_000, 1)), None);
    assert_eq!(fitness.next(inputs(1_029, 1)), None);
    assert_eq!(fitness.next(inputs(1_030, 1)), Some(Step::ComeBack));
}

/// §4.16.3.
#[test]
fn a_quarantine_ends_the_check_that_is_under_way() {
    let mut fitness = Fitness::default();
    fitness.accused(inputs(0, 5), true, &ids(&[1, 2]));
    fitness.begin(inputs(0, 5));
    assert_eq!(fitness.next(inputs(0, 5)), None);
}
