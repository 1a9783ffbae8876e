//! Members with bad links go out and stay out until these are good (`docs/protocol.md` §4.16).

use alloc::vec::Vec;

use crate::membership::quarantine::{FitnessInputs, Step};
use crate::membership::tests::forge::Forge;
use crate::membership::tests::net::{Net, addr, id, secs};
use crate::membership::{Cause, Config, Death, Event, State};

const COUNT: usize = 6;
/// The member whose link is bad.
const BAD: usize = 5;

fn config() -> Config {
    Config { quarantine: true, ..Config::lan() }
}

/// What is between the bad member and the others.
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

#[test]
fn s4_16_a_link_that_works_one_way_keeps_its_member_out_until_it_works_both_ways() {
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
        // Nobody else has died.
        assert_eq!(net.count_emitted("died"), BAD, "{link:?}");
    }
}

/// Two members have to accuse a node. What it said of itself in an earlier quarantine does not
/// count.
#[test]
fn s4_16_1_the_word_of_a_node_itself_is_no_accusation() {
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
        // No ping of the check is answered, but others are heard.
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

#[test]
fn s4_16_2_a_member_that_is_cut_off_again_and_again_stays_out() {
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

/// Whoever is cut off together with others is not held down, however often; nor is anybody if all
/// are cut off from each other.
#[test]
#[ignore = "slow"]
fn s4_16_2_partitions_heal_at_once() {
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

#[test]
fn s4_16_3_a_process_that_is_started_anew_is_no_longer_in_quarantine() {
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

#[test]
fn s4_16_4_quarantine_can_be_switched_off() {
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
