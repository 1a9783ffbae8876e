//! Each oracle against a broken stream of observations, which it must catch, and a sound one beside
//! it, which it must not.

use chinwag_core::clock::Timestamp;
use chinwag_core::id::{Epoch, Incarnation};
use chinwag_core::membership::{Cause, Config, Death, Event, Member, Plane, State, Stats};
use chinwag_core::time::{Instant, WallTime};
use chinwag_sim::__internals::base::host::HostId;
use chinwag_sim::__internals::checker::views::id;
use chinwag_sim::__internals::checker::{Check, Violation};

use super::clocks::{Clocks, Receipt};
use super::machine::{Machines, POLLS_MAX};
use super::suspicions::Suspicions;

fn member(node: u32, epoch: u64, incarnation: u32, state: State) -> Member {
    let addr = crate::protocol::host::first_addr(HostId::new(node));
    let mut member = Member::new(id(HostId::new(node)), Epoch::new(epoch), addr);
    member.incarnation = Incarnation::new(incarnation);
    member.state = state;
    member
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

#[test]
fn deaths_without_a_long_enough_suspicion_are_caught() {
    let config = Config::lan();
    let least = 7_250_000_000;
    assert_eq!(u128::from(least), config.suspicion_min().as_nanos());
    let suspected = |epoch| Event::Suspected(member(1, epoch, 0, State::Suspect));
    let after = |events: &[(u64, Event)]| {
        let mut suspicions = Suspicions::new(&config, false);
        caught(events.iter().try_for_each(|(at, event)| {
            suspicions.event(HostId::new(0), Instant::from_nanos(*at), event)
        }))
    };
    let recovered = Event::Recovered(member(1, 5, 1, State::Alive));
    let learnt = Event::Joined(member(1, 5, 0, State::Suspect));
    for (events, expected) in [
        (vec![(0, suspected(5)), (least, died(0))], "nothing"),
        (vec![(0, learnt), (least, died(0))], "nothing"),
        (vec![(1, suspected(5)), (least, died(0))], "suspicion_time"),
        (vec![(0, suspected(4)), (least, died(0))], "suspicion_time"),
        (vec![(0, suspected(5)), (1, recovered), (least, died(1))], "suspicion_time"),
        (vec![(0, joined(0)), (least, died(0))], "suspicion_time"),
    ] {
        assert_eq!(after(&events), expected, "{events:?}");
    }
}

/// A member that announces its own quarantine may be declared dead without a suspicion, but only if
/// quarantine is enabled.
#[test]
fn quarantine_is_caught_where_it_is_off() {
    let mut dead = member(1, 5, 0, State::Dead);
    dead.death = Some(Death::new(Cause::Lossy, [id(HostId::new(1))]).into());
    let check = |quarantine, event: &Event| {
        let config = Config { quarantine, ..Config::lan() };
        caught(Suspicions::new(&config, false).event(HostId::new(0), Instant::from_nanos(1), event))
    };
    let begins = Event::Quarantined { cause: Cause::Lossy };
    let is_heard = Event::Died(dead);
    assert_eq!((check(true, &begins), check(false, &begins)), ("nothing", "self_is_alive"));
    assert_eq!((check(true, &is_heard), check(false, &is_heard)), ("nothing", "suspicion_time"));
}

#[test]
fn clocks_that_run_back_ignore_causes_or_run_away_are_caught() {
    let at = |micros: u64| Timestamp::from_raw(micros << 12);
    let wall = |micros: u64| WallTime::from_nanos(micros * 1_000);
    let mut clocks = Clocks::new(2, 500_000);
    assert_eq!(caught(clocks.sent(HostId::new(0), wall(1_000_000), at(1_000_000))), "nothing");
    assert_eq!(caught(clocks.sent(HostId::new(0), wall(1_000_001), at(1_000_000))), "hlc_rises");
    assert_eq!(caught(clocks.sent(HostId::new(0), wall(1_000_002), at(1_600_000))), "hlc_bound");
    clocks.started(HostId::new(1), false);
    let receipt = |stamp, after, was_refused| Receipt {
        stamp: at(stamp),
        wall: wall(1_000_000),
        after: at(after),
        was_refused,
        was_dropped: false,
    };
    assert_eq!(
        caught(clocks.received(HostId::new(1), &receipt(1_200_000, 1_200_000, false))),
        "nothing"
    );
    assert_eq!(
        caught(clocks.received(HostId::new(1), &receipt(1_300_000, 1_200_000, false))),
        "hlc_causality"
    );
    assert_eq!(
        caught(clocks.received(HostId::new(1), &receipt(1_300_000, 1_200_000, true))),
        "hlc_bound"
    );
    assert_eq!(
        caught(clocks.received(HostId::new(1), &receipt(1_600_000, 1_200_000, true))),
        "nothing"
    );
    assert_eq!(
        caught(clocks.received(HostId::new(1), &receipt(1_600_000, 1_600_000, false))),
        "hlc_bound"
    );
}

#[test]
fn machines_that_never_rest_talk_too_long_or_shed_are_caught() {
    let now = Instant::from_nanos(5_000_000_000);
    let later = Instant::from_nanos(5_000_000_001);
    let mut machines = Machines::new(1, 1_400);
    assert_eq!(caught(machines.fired(HostId::new(0), now, Some(later))), "nothing");
    let busy = (0..20).try_for_each(|_| machines.fired(HostId::new(0), now, Some(now)));
    assert_eq!(caught(busy), "poll_contract");
    let mut machines = Machines::new(1, 1_400);
    let often = (0..10_000)
        .try_for_each(|nanos| machines.fired(HostId::new(0), Instant::from_nanos(nanos), None));
    assert_eq!(caught(often), "poll_contract");
    assert_eq!(
        caught(machines.fired_early(HostId::new(0), (Some(later), 1), (Some(later), 1), 0)),
        "nothing"
    );
    assert_eq!(
        caught(machines.fired_early(HostId::new(0), (Some(later), 1), (Some(now), 1), 0)),
        "poll_contract"
    );
    assert_eq!(
        caught(machines.fired_early(HostId::new(0), (Some(later), 1), (Some(later), 2), 0)),
        "poll_contract"
    );
    assert_eq!(
        caught(machines.fired_early(HostId::new(0), (Some(later), 1), (Some(later), 1), 1)),
        "poll_contract"
    );
    assert_eq!(caught(machines.drained(HostId::new(0), POLLS_MAX + 1)), "poll_contract");
    assert_eq!(caught(machines.sent(HostId::new(0), now, Plane::Datagram, 1_400)), "nothing");
    assert_eq!(caught(machines.sent(HostId::new(0), now, Plane::Datagram, 1_401)), "mtu");
    assert_eq!(caught(machines.sent(HostId::new(0), now, Plane::Stream, 32_769)), "mtu");
    let flood =
        (0..10_000).try_for_each(|_| machines.sent(HostId::new(0), now, Plane::Datagram, 100));
    assert_eq!(caught(flood), "resources");
    assert_eq!(
        (
            caught(machines.is_aware(HostId::new(0), 8, 8)),
            caught(machines.is_aware(HostId::new(0), 9, 8))
        ),
        ("nothing", "awareness")
    );
    assert_eq!(caught(machines.counted(HostId::new(0), &Stats::default())), "nothing");
    let mut shed = Stats::default();
    shed.events_shed = 1;
    assert_eq!(caught(machines.counted(HostId::new(0), &shed)), "resources");
}
