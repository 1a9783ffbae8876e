//! Each oracle against a broken stream of observations, which it must catch, and a sound one beside
//! it, which it must not.

use std::time::Duration;

use chinwag_core::clock::Timestamp;
use chinwag_core::id::{Epoch, Incarnation};
use chinwag_core::membership::{Cause, Death, Event, Member, Metadata, State};

use super::deaths::{Deaths, Truth};
use super::views::{OwnState, Views, id};
use super::{Check, Violation};
use crate::base::host::HostId;
use crate::base::time::SimTime;
use crate::fault::{Fault, Quality, Timed};
use crate::network::{FIRST_PORT, addr};

fn member(node: u32, epoch: u64, incarnation: u32, state: State) -> Member {
    let addr = addr(HostId::new(node), FIRST_PORT);
    let mut member = Member::new(id(HostId::new(node)), Epoch::new(epoch), addr);
    member.incarnation = Incarnation::new(incarnation);
    member.state = state;
    member
}

fn with_dc(mut member: Member) -> Member {
    member.metadata = dc();
    member
}

/// Returns the oracle for three nodes. Node 1 has reached incarnation 3 in epoch 5, and has then
/// begun epoch 6. The tests use node 0 as the observer.
fn views() -> Views {
    let mut views = Views::new(3, false);
    for (refutations, (epoch, incarnation)) in (0..).zip([(5, 0), (5, 3), (6, 0)]) {
        let own = member(1, epoch, incarnation, State::Alive);
        let word = OwnState { has_left: false, refutations, metadata_changes: 0 };
        views
            .local(HostId::new(1), &own, false)
            .and_then(|()| views.life(HostId::new(1), &own, word))
            .expect("its own word");
    }
    views
}

fn check_events(events: &[Event]) -> Check {
    let mut views = views();
    events.iter().try_for_each(|event| views.event(HostId::new(0), event))
}

fn caught(check: Check) -> &'static str {
    check.map_or_else(|Violation { oracle, .. }| oracle.name(), |()| "nothing")
}

fn joined(incarnation: u32) -> Event {
    Event::Joined(member(1, 5, incarnation, State::Alive))
}

fn died(incarnation: u32) -> Event {
    Event::Died(member(1, 5, incarnation, State::Dead))
}

fn dc() -> Metadata {
    Metadata::new().with("dc", "eu").expect("short enough")
}

#[test]
fn a_sound_life_is_let_pass() {
    let life = [
        joined(0),
        Event::Suspected(member(1, 5, 0, State::Suspect)),
        Event::Recovered(member(1, 5, 1, State::Alive)),
        Event::Updated(member(1, 5, 2, State::Alive)),
        Event::Suspected(member(1, 5, 2, State::Suspect)),
        died(2),
        joined(3),
        Event::Joined(member(1, 6, 0, State::Alive)),
        Event::Left(member(1, 6, 0, State::Left)),
    ];
    assert_eq!(check_events(&life), Ok(()));
}

#[test]
fn views_that_go_back_are_caught() {
    let suspected = Event::Suspected(member(1, 5, 0, State::Suspect));
    let cases = [
        ("incarnation_lattice", vec![joined(1), Event::Updated(member(1, 5, 0, State::Alive))]),
        (
            "incarnation_lattice",
            vec![joined(0), suspected.clone(), Event::Recovered(member(1, 5, 0, State::Alive))],
        ),
        ("incarnation_lattice", vec![Event::Joined(member(1, 6, 0, State::Alive)), died(3)]),
        ("no_resurrection", vec![joined(1), died(1), joined(1)]),
        ("no_resurrection", vec![joined(1), died(1), joined(0)]),
        ("no_forged_incarnation", vec![joined(4)]),
        ("no_forged_incarnation", vec![Event::Joined(member(1, 7, 0, State::Alive))]),
        ("no_forged_incarnation", vec![Event::Joined(member(9, 5, 0, State::Alive))]),
        ("event_order", vec![suspected.clone()]),
        ("event_order", vec![died(0)]),
        ("event_order", vec![joined(0), joined(1)]),
        ("event_order", vec![joined(0), suspected, Event::Updated(member(1, 5, 1, State::Alive))]),
        ("event_order", vec![Event::Joined(member(0, 5, 0, State::Alive))]),
        (
            "owners_word",
            vec![Event::Joined({
                let mut moved = member(1, 5, 0, State::Alive);
                moved.addr = addr(HostId::new(2), FIRST_PORT);
                moved
            })],
        ),
        ("owners_word", vec![Event::Joined(with_dc(member(1, 5, 0, State::Alive)))]),
        ("resources", vec![Event::Lost(1)]),
    ];
    for (oracle, events) in cases {
        assert_eq!(caught(check_events(&events)), oracle, "{events:?}");
    }
}

#[test]
fn a_node_that_thinks_ill_of_itself_or_goes_back_is_caught() {
    let check = |node, has_left| caught(views().local(HostId::new(1), &node, has_left));
    assert_eq!(check(member(1, 6, 1, State::Alive), false), "nothing");
    assert_eq!(check(member(1, 6, 1, State::Left), true), "nothing");
    assert_eq!(check(member(1, 6, 1, State::Suspect), false), "self_is_alive");
    assert_eq!(check(member(1, 6, 1, State::Alive), true), "self_is_alive");
    assert_eq!(check(member(1, 5, 9, State::Alive), false), "self_is_alive");
    let mut dead = member(1, 6, 1, State::Dead);
    assert_eq!(check(dead.clone(), false), "self_is_alive");
    dead.death = Some(Death::new(Cause::Lossy, [id(HostId::new(1))]).into());
    assert_eq!(check(dead, false), "nothing", "it is in quarantine");
}

#[test]
fn a_life_raised_for_nothing_or_after_the_end_is_caught() {
    let raised = member(1, 6, 1, State::Alive);
    let check = |node: Member, refutations| {
        caught(views().life(
            HostId::new(1),
            &node,
            OwnState { has_left: false, refutations, metadata_changes: 0 },
        ))
    };
    assert_eq!(check(member(1, 6, 0, State::Alive), 2), "nothing");
    assert_eq!(check(raised.clone(), 3), "nothing", "it has refuted once more");
    assert_eq!(check(raised.clone(), 2), "own_life");
    assert_eq!(check(with_dc(raised.clone()), 2), "nothing");
    assert_eq!(check(member(1, 6, 1, State::Left), 2), "own_life");
    assert_eq!(check(member(1, 6, 1, State::Dead), 2), "nothing", "it goes into quarantine");
    let undone = OwnState { has_left: false, refutations: 2, metadata_changes: 2 };
    assert_eq!(
        caught(views().life(HostId::new(1), &raised, undone)),
        "nothing",
        "a change, and back"
    );
    let mut views = views();
    let gone = OwnState { has_left: true, refutations: 2, metadata_changes: 0 };
    assert_eq!(caught(views.life(HostId::new(1), &member(1, 6, 0, State::Left), gone)), "nothing");
    assert_eq!(
        caught(views.life(HostId::new(1), &raised, OwnState { refutations: 3, ..gone })),
        "own_life"
    );
}

#[test]
fn a_snapshot_or_a_getter_that_differs_from_the_events_is_caught() {
    let mut views = views();
    views.event(HostId::new(0), &joined(1)).expect("sound");
    let seen = member(1, 5, 1, State::Alive);
    let snapshot =
        |members: &[Member], count| caught(views.snapshot(HostId::new(0), members, count));
    assert_eq!(snapshot(std::slice::from_ref(&seen), 1), "nothing");
    assert_eq!(snapshot(std::slice::from_ref(&seen), 2), "events_fold");
    assert_eq!(snapshot(&[], 0), "events_fold");
    assert_eq!(snapshot(&[member(1, 5, 2, State::Alive)], 1), "events_fold");
    assert_eq!(snapshot(&[member(2, 5, 1, State::Alive)], 1), "events_fold");
    let got = |got| caught(views.check_lookup(HostId::new(0), HostId::new(1), got));
    assert_eq!(got(Some(&seen)), "nothing");
    assert_eq!(got(None), "events_fold");
    assert_eq!(got(Some(&member(1, 5, 1, State::Dead))), "events_fold");
}

#[test]
fn a_broadcast_given_twice_or_made_up_is_caught() {
    let mut views = views();
    let event = |payload: &'static [u8]| {
        let from = id(HostId::new(1));
        let stamp = Timestamp::default();
        Event::Broadcast { from, number: 1, stamp, payload: payload.to_vec().into() }
    };
    views.broadcast(b"one");
    assert_eq!(caught(views.event(HostId::new(0), &event(b"one"))), "nothing");
    assert_eq!(caught(views.event(HostId::new(0), &event(b"one"))), "broadcast_once");
    assert_eq!(caught(views.event(HostId::new(2), &event(b"two"))), "broadcast_once");
    views.started(HostId::new(0));
    assert_eq!(
        caught(views.event(HostId::new(0), &event(b"one"))),
        "nothing",
        "another run of the node"
    );
}

fn lasting(fault: &Fault) -> Timed {
    Timed { at: SimTime::ZERO, until: SimTime::NEVER, fault: fault.clone() }
}

#[test]
fn deaths_of_the_living_are_caught_unless_a_fault_excuses_them() {
    let with = |faults: &[Fault]| {
        let mut deaths = Deaths::new(4);
        for node in 0..4 {
            deaths.set_truth(HostId::new(node), Truth::Up);
            deaths.epoch(HostId::new(node), 5);
        }
        faults.iter().for_each(|fault| deaths.fault(&lasting(fault), false));
        deaths
    };
    let loss = |loss| Fault::Link {
        from: vec![],
        to: vec![],
        quality: Quality { loss, ..Quality::default() },
    };
    let edge = Fault::Cut { from: vec![0], to: vec![1], one_way: true };
    for (faults, expected) in [
        (vec![], "accuracy"),
        (vec![loss(50_000)], "accuracy"),
        (vec![loss(200_000)], "nothing"),
        (vec![edge], "accuracy"),
        (vec![Fault::IoBlock(3)], "accuracy"),
        (vec![Fault::IoBlock(0)], "nothing"),
        (vec![Fault::FullPause(1)], "nothing"),
        (vec![Fault::Cut { from: vec![0, 1], to: vec![2, 3], one_way: false }], "nothing"),
    ] {
        assert_eq!(
            caught(with(&faults).died(SimTime::from_nanos(9), HostId::new(0), HostId::new(1), 5)),
            expected,
            "{faults:?}"
        );
    }
    assert_eq!(
        caught(with(&[]).suspected(SimTime::from_nanos(9), HostId::new(0), HostId::new(1), 5)),
        "accuracy",
        "nothing has gone wrong"
    );
    assert_eq!(
        caught(with(&[loss(1)]).suspected(
            SimTime::from_nanos(9),
            HostId::new(0),
            HostId::new(1),
            5
        )),
        "nothing"
    );
    assert_eq!(
        caught(with(&[]).died(SimTime::from_nanos(9), HostId::new(0), HostId::new(1), 4)),
        "nothing",
        "an earlier run"
    );
    let mut deaths = with(&[]);
    deaths.fault(&lasting(&Fault::FullPause(1)), true);
    assert_eq!(
        caught(deaths.died(SimTime::from_nanos(9), HostId::new(0), HostId::new(1), 5)),
        "accuracy",
        "a mild plan excuses nothing"
    );
    let mut deaths = with(&[Fault::IoBlock(0)]);
    assert_eq!(
        caught(deaths.died(SimTime::from_nanos(9), HostId::new(0), HostId::new(1), 5)),
        "nothing"
    );
    assert_eq!(deaths.excused.into_iter().collect::<Vec<_>>(), [("io_block", 1)]);
    let mut deaths = with(&[]);
    deaths.set_truth(HostId::new(1), Truth::Left);
    assert_eq!(
        caught(deaths.died(SimTime::from_nanos(9), HostId::new(0), HostId::new(1), 5)),
        "accuracy",
        "leaving is no death"
    );
    deaths.set_truth(HostId::new(1), Truth::Down(SimTime::from_nanos(4)));
    assert_eq!(
        caught(deaths.died(SimTime::from_nanos(9), HostId::new(0), HostId::new(1), 5)),
        "nothing"
    );
    assert_eq!(
        deaths.detections().next().and_then(|detection| detection.first),
        Some(Duration::from_nanos(5))
    );
}

/// One cut link does not justify a false death while two other nodes can relay probes. It does once
/// one of those nodes is gone, whether that happens before or after the cut.
#[test]
fn accuracy_excuses_a_blocked_link_where_there_is_nobody_to_ask() {
    let edge = Fault::Cut { from: vec![0], to: vec![1], one_way: true };
    for gone in [Truth::Left, Truth::Down(SimTime::from_nanos(2))] {
        for goes_first in [true, false] {
            let mut deaths = Deaths::new(4);
            (0..4).for_each(|node| deaths.set_truth(HostId::new(node), Truth::Up));
            (0..4).for_each(|node| deaths.epoch(HostId::new(node), 1));
            if goes_first {
                deaths.set_truth(HostId::new(2), gone);
            }
            deaths.fault(&lasting(&edge), false);
            assert_eq!(
                deaths.died(SimTime::from_nanos(3), HostId::new(0), HostId::new(1), 1).is_ok(),
                goes_first
            );
            deaths.set_truth(HostId::new(2), gone);
            assert!(deaths.died(SimTime::from_nanos(4), HostId::new(0), HostId::new(1), 1).is_ok());
        }
    }
}

#[test]
fn accuracy_excuses_blocked_links_only_when_no_healthy_relay_is_left() {
    let cut = |to| Fault::Cut { from: vec![0], to: vec![to], one_way: true };
    let slow = Fault::SlowReader { node: 3, every: std::time::Duration::from_secs(1) };
    for mut faults in [[cut(1), cut(2), slow], [cut(1), cut(2), cut(3)]] {
        for _ in 0..faults.len() {
            let mut deaths = Deaths::new(4);
            (0..4).for_each(|node| deaths.set_truth(HostId::new(node), Truth::Up));
            faults.rotate_left(1);
            let excused = faults.each_ref().map(|fault| {
                deaths.fault(&lasting(fault), false);
                deaths.died(SimTime::from_nanos(3), HostId::new(1), HostId::new(0), 0).is_ok()
            });
            assert_eq!(excused, [false, false, true], "{faults:?}");
        }
    }
}

/// A running member must not be declared dead for refusing connections. `Deaths::refused` lists the
/// exceptions.
#[test]
fn whoever_runs_does_not_die_by_refusal() {
    let refused = |truth, epoch, faults: &[Fault]| {
        let mut deaths = Deaths::new(4);
        (0..4).for_each(|node| deaths.set_truth(HostId::new(node), Truth::Up));
        (0..4).for_each(|node| deaths.epoch(HostId::new(node), epoch));
        deaths.set_truth(HostId::new(1), truth);
        for (number, fault) in (0..).zip(faults) {
            // Each fault overlaps the next fault by a second, and ends long before the one after
            // that begins.
            let at = SimTime::after(Duration::from_secs(number * 60));
            let timed = Timed { at, until: at + Duration::from_secs(61), fault: fault.clone() };
            deaths.fault(&timed, false);
        }
        let mut dead = member(1, 5, 0, State::Dead);
        dead.death = Some(Death::new(Cause::Refused, [id(HostId::new(2))]).into());
        caught(deaths.event(
            SimTime::from_nanos(9),
            HostId::new(0),
            &Event::Died(dead),
            (HostId::new(1), 5),
            false,
        ))
    };
    let pause = [Fault::FullPause(1)];
    assert_eq!(refused(Truth::Up, 5, &pause), "refusal");
    assert_eq!(refused(Truth::Left, 5, &[]), "refusal");
    assert_eq!(refused(Truth::Left, 5, &[Fault::FullPause(0)]), "nothing", "it missed the leave");
    assert_eq!(refused(Truth::Left, 5, &[Fault::IoBlock(1)]), "nothing", "no leave was sent");
    assert_eq!(refused(Truth::Left, 5, &[Fault::IoBlock(2)]), "refusal");
    assert_eq!(refused(Truth::Up, 5, &[Fault::IoBlock(1)]), "refusal");
    assert_eq!(refused(Truth::Down(SimTime::from_nanos(4)), 5, &pause), "nothing");
    assert_eq!(refused(Truth::Up, 6, &pause), "nothing", "an earlier run");
    let quality = crate::fault::Quality { opens_refused: true, ..Default::default() };
    let firewall = |to| Fault::Link { from: Vec::new(), to: vec![to], quality };
    assert_eq!(refused(Truth::Up, 5, &[firewall(1)]), "refusal", "it answers pings");
    assert_eq!(refused(Truth::Up, 5, &[firewall(2), Fault::FullPause(1)]), "refusal");
    assert_eq!(refused(Truth::Up, 5, &[firewall(1), Fault::FullPause(1)]), "nothing");
    let apart = [firewall(1), firewall(2), Fault::FullPause(1)];
    assert_eq!(refused(Truth::Up, 5, &apart), "refusal", "one fault after the other");
}
