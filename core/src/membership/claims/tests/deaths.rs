//! Why members are dead, and who saw it (`docs/protocol.md` §4.14).

use alloc::vec::Vec;

use crate::id::{Epoch, Incarnation, NodeId};
use crate::membership::tests::forge::Forge;
use crate::membership::tests::net::{Net, addr, id, millis, secs};
use crate::membership::{Cause, Config, Death, Event, State};

/// What `observer` emitted about the death of `subject`, the last time.
fn death(net: &Net, observer: usize, subject: usize) -> Option<Death> {
    let mut events = net.hosts[observer].events.iter().rev();
    events.find_map(|(_, event)| match event {
        Event::Died(member) if member.id == id(subject) => member.death.as_deref().cloned(),
        _ => None,
    })
}

#[test]
fn s4_14_a_silent_death_names_those_who_accused() {
    let mut net = Net::converged(1, Config::lan(), 6);
    net.crash(5);
    assert!(net.run_until(secs(60), Net::is_converged));
    for observer in 0..5 {
        let death = death(&net, observer, 5).expect("its death was reported");
        assert_eq!(death.cause, Cause::Silence);
        let others: Vec<NodeId> = (0..5).map(id).collect();
        let are_known = death.observers.iter().all(|seen_by| others.contains(seen_by));
        assert!(!death.observers.is_empty() && are_known, "{death}");
        let record = net.hosts[observer].machine.get(id(5)).expect("it is remembered");
        assert_eq!(record.death.as_deref(), Some(&death), "the record says it, too");
    }
}

#[test]
fn s4_14_a_run_that_is_replaced_ends_before_the_next_joins() {
    let mut net = Net::converged(2, Config::lan(), 4);
    let old = net.hosts[2].machine.local().epoch;
    net.crash(2);
    net.run_for(millis(50));
    net.start(2, &[0]);
    let is_back =
        |net: &Net| net.hosts[1].machine.get(id(2)).is_some_and(|member| member.epoch != old);
    assert!(net.run_until(secs(3), is_back));
    assert_eq!(net.emitted(1, 2), ["joined", "superseded", "joined"]);
    let ended = net.hosts[1].events.iter().find_map(|(_, event)| match event {
        Event::Died(member) => Some((member.epoch, member.state)),
        _ => None,
    });
    assert_eq!(ended, Some((old, State::Dead)));
    assert_eq!(death(&net, 1, 2), Some(Death::new(Cause::Superseded, [])));
}

/// A death is recorded as it is reported, also when the suspicion that it begins has to run out.
#[test]
fn s4_14_a_second_hand_death_keeps_its_cause() {
    let mut net = Net::converged(3, Config::lan(), 3);
    let subject = net.hosts[2].machine.local();
    let evicted = Death::new(Cause::Evicted, [id(1)]);
    let emitted = Forge::of(&net, 1).death(id(2), subject.epoch, subject.incarnation, &evicted);
    net.crash(2);
    net.inject(0, addr(1), &emitted);
    assert_eq!(net.hosts[0].machine.get(id(2)).expect("it is known").state, State::Suspect);
    assert!(net.run_until(secs(60), |net| death(net, 0, 2).is_some()));
    assert_eq!(death(&net, 0, 2), Some(evicted));
}

/// §4.9.10: who says that a run of the far future is dead or has left keeps nobody out.
#[test]
fn a_run_of_the_future_has_not_ended() {
    for state in [State::Dead, State::Left] {
        let mut net = Net::converged(4, Config::lan(), 5);
        let mut forge = Forge::of(&net, 1);
        for host in 0..5 {
            let bytes = forge.claim(id(3), Epoch::MAX, Incarnation::new(7), state, Some(addr(3)));
            net.inject(host, addr(1), &bytes);
        }
        net.run_for(secs(30));
        assert!(net.is_converged(), "{state:?}");
        assert_eq!((net.count_emitted("died"), net.count_emitted("left")), (0, 0));
        net.crash(3);
        net.run_for(secs(20));
        net.start(3, &[0]);
        assert!(net.run_until(secs(10), Net::is_converged), "it may come back");
    }
}
