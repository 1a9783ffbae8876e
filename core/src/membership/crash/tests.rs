//! Members whose hosts refuse connections (`docs/protocol.md` §4.15): killed processes are detected
//! at once, and no running member is declared dead.

use alloc::vec;
use alloc::vec::Vec;
use core::assert_matches;

use crate::id::Epoch;
use crate::membership::tests::forge::{Forge, messages};
use crate::membership::tests::net::{Net, addr, id, is_superseded, millis, secs};
use crate::membership::{Cause, Config, Event, Plane, State};
use crate::wire::datagram::{Message, Vote};

mod outages;

/// The time in which every node opens its lifelines and hears from the members that it observes.
const SETTLED: u64 = 5;
/// The milliseconds within which all nodes must detect a killed process.
const AT_ONCE: u64 = 100;

fn settled(seed: u64, config: Config, count: usize) -> Net {
    let mut net = Net::converged(seed, config, count);
    net.run_for(secs(SETTLED));
    net
}

/// Whether every node that is up knows that `subject` is dead.
fn is_known_dead(net: &Net, subject: usize) -> bool {
    let up = net.hosts.iter().enumerate().filter(|(at, host)| host.is_up && *at != subject);
    up.map(|(_, host)| host.machine.get(id(subject)))
        .all(|member| member.is_some_and(|member| member.state == State::Dead))
}

/// Returns the host and cause of each reported death, except for runs that a restart has
/// superseded.
fn deaths(net: &Net) -> Vec<(usize, Cause)> {
    let events = net.hosts.iter().flat_map(|host| &host.events);
    let died = events.filter_map(|(_, event)| match event {
        Event::Died(member) if !is_superseded(member) => {
            Some((usize::try_from(member.id.get() - 1).unwrap(), member.death.as_ref()?.cause))
        }
        _ => None,
    });
    died.collect()
}

fn unreachable_count(net: &Net) -> usize {
    let events = net.hosts.iter().flat_map(|host| &host.events);
    events.filter(|(_, event)| matches!(event, Event::Unreachable(_))).count()
}

/// Whether the tap shows that `host` has sent an accusation to a member's other observers.
fn has_accused(net: &Net, host: usize) -> bool {
    let sent = net.tap.iter().flatten().filter(|(from, ..)| *from == host);
    let mut messages = sent.flat_map(|(_, _, bytes)| messages(bytes));
    messages.any(|message| matches!(message, Message::Vote { vote: Vote::Dead, .. }))
}

/// Asserts that no member was declared dead.
#[track_caller]
fn nobody_died(net: &Net) {
    assert_eq!(deaths(net), []);
}

/// §4.15.
#[test]
#[ignore = "slow"]
fn a_killed_process_is_known_at_once() {
    for (seed, count) in [(1, 2), (2, 3), (3, 4), (4, 5), (5, 16), (6, 50)] {
        for preset in [Config::lan(), Config::local()] {
            let mut net = settled(seed, preset, count);
            net.kill(count - 1);
            let is_known = net.run_until(millis(AT_ONCE), |net| is_known_dead(net, count - 1));
            assert!(is_known, "{count} nodes");
            let died = deaths(&net);
            assert_eq!(died.len(), count - 1, "{count} nodes");
            assert!(died.iter().all(|&died| died == (count - 1, Cause::Refused)));
            for host in &net.hosts[..count - 1] {
                let record = host.machine.get(id(count - 1)).unwrap();
                let seen_by = record.death.as_ref().unwrap().observers.len();
                assert!(seen_by >= 2.min(count - 1), "{count} nodes: {record:?}");
            }
        }
    }
}

/// §4.15.4.
#[test]
#[ignore = "slow"]
fn two_survivors_always_agree_at_once() {
    for seed in 0..1_000 {
        let mut net = settled(seed, Config::lan(), 3);
        net.kill(2);
        net.run_until(millis(AT_ONCE), |net| is_known_dead(net, 2));
        assert_eq!(deaths(&net), [(2, Cause::Refused); 2], "seed {seed}");
    }
}

/// §4.15.1. A new user often starts a few nodes and kills one at once, before its observers are
/// determined.
#[test]
fn a_process_killed_right_after_its_join_is_known_at_once() {
    for (seed, count) in [(2, 3), (3, 4), (4, 5), (5, 16)] {
        for age in [10, 100, 300] {
            let mut net = Net::converged(seed, Config::local(), count);
            net.run_for(millis(age));
            net.kill_connected(count - 1);
            net.run_until(millis(AT_ONCE), |net| is_known_dead(net, count - 1));
            assert_eq!(deaths(&net), vec![(count - 1, Cause::Refused); count - 1], "{age} ms");
        }
    }
}

/// §4.15.1: lifelines are few at any size.
#[test]
#[ignore = "slow"]
fn a_node_observes_about_four() {
    for count in [2, 3, 9, 100] {
        let net = settled(7, Config::lan(), count);
        let lifelines = net.hosts.iter().map(|host| host.machine.lifelines().len());
        let most = lifelines.clone().max().unwrap();
        assert!(most <= 4, "{count} nodes: {most}");
        let sum: usize = lifelines.sum();
        assert!(sum >= count * 4.min(count - 1) / 2, "{count} nodes: {sum}");
    }
}

/// §4.15.1: every member has two observers for any set of ids, because a death needs two accusers.
#[test]
fn everybody_has_two_observers() {
    for (count, seeds) in [(3, 40), (4, 20), (6, 10)] {
        for seed in 0..seeds {
            let mut net = Net::new(seed, Config::lan());
            for host in 0..count {
                // Ids that have nothing to do with each other.
                let id = crate::id::NodeId::new(crate::rng::mix(seed * 100 + host as u64));
                let epoch = crate::id::Epoch::at(net.clock().wall);
                net.start_as(host, id, addr(host), epoch, &[0]);
            }
            assert!(net.run_until(secs(60), Net::is_converged));
            net.run_for(secs(1));
            for host in &net.hosts {
                let own = host.machine.local().id;
                let observes = |other: &&crate::membership::tests::net::Host| {
                    other.machine.lifelines().iter().any(|to| to.id == Some(own))
                };
                assert!(net.hosts.iter().filter(observes).count() >= 2, "{count} nodes, {seed}");
            }
        }
    }
}

/// §4.15.2: a vanished host refuses no connections, so only failed probes detect the death.
#[test]
fn a_host_that_vanishes_is_silent() {
    let mut net = settled(8, Config::lan(), 8);
    net.silent.insert(addr(7));
    net.crash(7);
    net.run_for(secs(2));
    nobody_died(&net);
    assert!(net.run_until(secs(60), |net| is_known_dead(net, 7)));
    assert!(deaths(&net).iter().all(|&(_, cause)| cause == Cause::Silence));
}

/// §4.15.2: after a forged reset or an expired NAT entry, the next dial succeeds.
#[test]
fn lost_connections_alone_are_nothing() {
    let mut net = settled(9, Config::lan(), 8);
    for _ in 0..5 {
        net.break_connections(3, true);
        net.run_for(secs(2));
    }
    nobody_died(&net);
    assert_eq!((net.count_emitted("suspected"), unreachable_count(&net)), (0, 0));
}

/// §4.15.2. An overloaded host delays all acks, and the smoothed round trip stays long for a while
/// after it.
#[test]
fn a_kill_soon_after_an_overload_is_known_within_a_second() {
    for (seed, count) in [(1, 2), (2, 3), (3, 8), (4, 20)] {
        for delay in [100, 300, 450] {
            let mut net = settled(seed, Config::lan(), count);
            net.delay = millis(delay);
            net.run_for(secs(20));
            net.delay = millis(0);
            net.run_for(secs(3));

            net.kill(count - 1);
            net.run_until(secs(1), |net| is_known_dead(net, count - 1));

            let expected = vec![(count - 1, Cause::Refused); count - 1];
            assert_eq!(deaths(&net), expected, "{count} nodes, {delay} ms");
        }
    }
}

/// §4.15.2. A firewall rejects the member, and its acks take longer than the longest refusal wait.
/// The votes are as slow, so an ack still arrives before a verdict.
#[test]
fn a_rejected_member_lives_while_all_acks_are_slow() {
    for (seed, count) in [(1, 3), (2, 5), (3, 8)] {
        let mut net = settled(seed, Config::lan(), count);
        net.delay = millis(450);
        net.run_for(secs(20));

        net.rejected = (1..count).map(|from| (from, 0)).collect();
        net.break_connections(0, false);
        net.run_for(secs(5));

        nobody_died(&net);
        assert_ne!(unreachable_count(&net), 0, "{count} nodes");
    }
}

/// §4.15.8: the member answers pings, but its listener has closed or firewalls reject connections
/// to it.
#[test]
fn whoever_answers_pings_is_unreachable_and_lives() {
    let mut net = settled(10, Config::lan(), 8);
    net.rejected = (0..7).map(|from| (from, 7)).collect();
    for _ in 0..3 {
        net.break_connections(7, false);
        net.run_for(secs(1));
    }
    nobody_died(&net);
    let emitted = unreachable_count(&net);
    assert!((1..=4).contains(&emitted), "once by each of its observers: {emitted}");
}

/// §4.15.4: one host's firewall rejects another and drops its datagrams, and the others reach it.
#[test]
fn one_observer_kills_nobody() {
    let mut net = settled(11, Config::lan(), 8);
    let observed = net.hosts[0].machine.lifelines()[0].id.unwrap();
    let victim = usize::try_from(observed.get() - 1).unwrap();
    net.break_connections(victim, false);
    net.rejected.insert((0, victim));
    net.cut.insert((victim, 0));
    net.tap = Some(Vec::new());
    net.run_for(secs(3));
    assert!(has_accused(&net, 0));
    nobody_died(&net);
}

/// §4.15.4: two observers accuse a member. A third one still reaches it, and vetoes the death.
#[test]
fn whoever_hears_it_has_a_veto() {
    let mut vetoes = 0;
    let mut deaths_without = 0;
    for victim in 0..6 {
        let mut net = settled(12 + victim as u64, Config::lan(), 6);
        let others: Vec<usize> = (0..6).filter(|&other| other != victim).collect();
        let lifelines = net.hosts[others[0]].machine.lifelines();
        let is_observer = lifelines.iter().any(|to| to.id == Some(id(victim)));
        net.break_connections(victim, false);
        // Firewalls reject the connections of all observers but one.
        for &other in &others[1..] {
            net.rejected.insert((other, victim));
            net.cut.insert((victim, other));
        }
        net.run_for(millis(2_500));
        let refused = deaths(&net).iter().filter(|died| died.1 == Cause::Refused).count();
        if is_observer {
            assert_eq!(refused, 0, "{victim}");
            vetoes += 1;
        } else {
            deaths_without += refused;
        }
    }
    assert!(vetoes > 0 && deaths_without > 0, "{vetoes}, {deaths_without}");
}

/// §4.15.1: a firewall blocks a member for another data centre, while its own data centre still
/// reaches it.
#[test]
fn other_data_centres_do_not_judge() {
    let mut net = Net::new(20, Config::lan());
    net.centers = (0..4).map(|host| (host, "us")).collect();
    for host in 0..10 {
        net.start(host, &[0]);
    }
    assert!(net.run_until(secs(60), Net::is_converged));
    net.run_for(secs(SETTLED));
    net.break_connections(9, false);
    for other in 0..4 {
        net.rejected.insert((other, 9));
        net.cut.insert((9, other));
    }
    net.run_for(secs(2));
    nobody_died(&net);
    // Both data centres learn of a real kill.
    net.rejected.clear();
    net.cut.clear();
    net.run_for(secs(20));
    net.kill(9);
    assert!(net.run_until(millis(AT_ONCE), |net| is_known_dead(net, 9)));
}

/// §4.15.2: a proxy, or another process on the same port, can accept connections for a dead member.
#[test]
fn an_accepted_dial_is_silence() {
    let mut net = settled(21, Config::lan(), 8);
    net.proxied.insert(addr(7));
    net.kill(7);
    net.run_for(secs(2));
    nobody_died(&net);
}

/// §4.15.2: a dial that fails for lack of file descriptors is no evidence against the peer.
#[test]
fn own_errors_are_silence() {
    let mut net = settled(22, Config::lan(), 5);
    net.exhausted = (0..5).collect();
    net.kill(4);
    net.run_for(secs(2));
    nobody_died(&net);
}

/// §4.15.2. The kernel of a stopped process still accepts connections.
#[test]
fn a_stopped_process_is_silent() {
    let mut net = settled(23, Config::lan(), 8);
    net.stall(7, secs(3));
    net.break_connections(7, false);
    net.run_for(secs(20));
    nobody_died(&net);
}

/// §4.15.4: an accusation names one run, and does not affect the next run.
#[test]
fn a_restart_at_the_same_port_is_no_victim() {
    for seed in 0..10 {
        let mut net = settled(30 + seed, Config::lan(), 8);
        let old = net.hosts[7].machine.local().epoch;
        net.kill(7);
        net.run_for(millis(20));
        net.start(7, &[0]);
        assert!(net.run_until(secs(3), Net::is_converged), "{seed}");
        net.run_for(secs(20));
        let of_new = net.hosts.iter().flat_map(|host| &host.events).filter(|(_, event)| {
            matches!(event, Event::Died(member) if member.id == id(7) && member.epoch != old)
        });
        assert_eq!(of_new.count(), 0, "{seed}");
    }
}

/// §4.15.6. A reporter that is wrong about many members kills no more than three of them.
#[test]
fn only_some_reported_crashes_are_believed() {
    let mut net = settled(40, Config::lan(), 10);
    let death = crate::membership::Death::new(Cause::Refused, [id(1), id(2)]);
    let reporter = net.peer(1);
    for host in 3..10 {
        let subject = net.hosts[host].machine.local();
        let claim =
            Forge::of(&net, 1).death(subject.id, subject.epoch, subject.incarnation, &death);
        net.with(0, |machine, now| machine.handle_stream(now, reporter, &claim));
    }
    assert_eq!(deaths(&net), [3, 4, 5].map(|host| (host, Cause::Refused)));
    assert!(net.run_until(secs(20), Net::is_converged), "they refute");
    assert!(deaths(&net).iter().all(|&(host, _)| host <= 5));
}

/// §4.15.7: behind a proxy, a refused connection says nothing about the member.
#[test]
fn it_can_be_switched_off() {
    let off = Config { refusals: false, ..Config::lan() };
    let mut net = settled(41, off, 5);
    assert!(net.hosts.iter().all(|host| host.machine.lifelines().is_empty()));
    net.kill(4);
    net.run_for(secs(2));
    nobody_died(&net);
    // A member with `refusals` off is also exempt from the checks of members that have it on.
    let mut net = Net::new(42, Config::lan());
    (0..4).for_each(|host| net.start(host, &[0]));
    net.config.refusals = false;
    net.start(4, &[0]);
    assert!(net.run_until(secs(60), Net::is_converged));
    net.run_for(secs(SETTLED));
    let observes = |host: &crate::membership::tests::net::Host| {
        host.machine.lifelines().iter().any(|to| to.id == Some(id(4)))
    };
    assert!(!net.hosts.iter().any(observes));
}

/// §4.15.3: a vote counts only over the connection of a live member, and an accusation only from
/// one that observes the accused.
#[test]
fn strangers_have_no_vote() {
    use crate::wire::datagram::{Run, Vote, encode};
    let mut net = settled(50, Config::lan(), 30);
    let subject = Run { id: id(9), epoch: net.hosts[9].machine.local().epoch };
    for accuser in (0..30).filter(|&accuser| accuser != 9) {
        let vote = Forge::of(&net, accuser).payload(|out| encode::vote(out, subject, Vote::Dead));
        // The vote arrives in a datagram, which can be forged.
        net.inject(0, addr(accuser), &vote);
    }
    assert_eq!(net.hosts[0].machine.sizes().refusals, 0);
    let mut heard = 0;
    for accuser in (1..30).filter(|&accuser| accuser != 9) {
        let vote = Forge::of(&net, accuser).payload(|out| encode::vote(out, subject, Vote::Dead));
        let peer = net.peer(accuser);
        let before = net.hosts[0].machine.stats().misdirected;
        net.with(0, |machine, now| machine.handle_stream(now, peer, &vote));
        heard += usize::from(net.hosts[0].machine.stats().misdirected == before);
    }
    assert!((1..=8).contains(&heard), "the observers, and one more on each ring: {heard}");
    net.run_for(secs(5));
    nobody_died(&net);
}

/// §4.15.5: a death by refusal is accepted at once over a connection. If it arrives by datagram,
/// the node checks the member itself.
#[test]
fn a_second_hand_refusal_is_believed_or_looked_into() {
    use crate::membership::Death;
    for (is_stream, is_dead) in [(true, true), (false, false), (true, false), (false, true)] {
        let mut net = settled(51, Config::lan(), 5);
        let subject = net.hosts[4].machine.local();
        let death = Death::new(Cause::Refused, [id(1), id(2)]);
        let emitted = Forge::of(&net, 1).death(id(4), subject.epoch, subject.incarnation, &death);
        if is_dead {
            // Unlike `kill`, this reports no lost connection to the observers.
            net.crash(4);
        }
        let before = net.now;
        if is_stream {
            let peer = net.peer(1);
            net.with(0, |machine, now| machine.handle_stream(now, peer, &emitted));
        } else {
            net.inject(0, addr(1), &emitted);
        }
        let is_known = net.run_until(millis(AT_ONCE), |net| {
            net.hosts[0].machine.get(id(4)).unwrap().state == State::Dead
        });
        let what = (is_stream, is_dead);
        assert_eq!(is_known, is_stream || is_dead, "{what:?}, after {:?}", net.now.since(before));
        if !is_dead {
            assert!(net.run_until(secs(20), Net::is_converged), "{what:?}: it refutes");
        }
    }
}

/// §4.9.11: node 4's host has vanished, and another node gets its address.
#[test]
fn who_had_the_address_before_is_dead_at_once() {
    for seed in 0..5 {
        let mut net = settled(seed, Config::lan(), 5);
        net.crash(4);
        net.run_for(millis(50));
        let epoch = Epoch::at(net.clock().wall);
        net.tap = Some(Vec::new());
        net.tap_to = Some(Vec::new());
        net.start_as(5, id(5), addr(4), epoch, &[0]);
        assert!(net.run_until(millis(700), |net| is_known_dead(net, 4)), "{seed}");
        let streams = net.tap.iter().flatten().filter(|(_, plane, _)| *plane == Plane::Stream);
        let to_itself = streams
            .zip(net.tap_to.iter().flatten())
            .filter(|((from, ..), to)| (*from, **to) == (5, addr(4)));
        let mut said = to_itself.flat_map(|((.., bytes), _)| messages(bytes));
        assert!(!said.any(|message| matches!(message, Message::Ping { .. })), "by datagram alone");
        assert_eq!(deaths(&net), [(4, Cause::Refused); 5], "{seed}: and nobody else");
    }
}

/// §4.9.11: a node that wrongly advertises a live member's address does not displace that member.
#[test]
fn whoever_answers_at_its_address_lives() {
    let mut net = settled(41, Config::lan(), 5);
    net.sources.insert(5, addr(45));
    net.start_behind(5, addr(4), &[0]);
    net.relocate(4, addr(4), true);
    net.run_for(secs(3));
    assert!(net.hosts[5].machine.get(id(4)).is_some(), "it has heard of it");
    assert!(!deaths(&net).iter().any(|&(who, _)| who == 4));
}

/// §4.9.11: a member that has just moved away from the address, and says so, lives.
#[test]
fn who_has_moved_away_lives() {
    for seed in 0..5 {
        let mut net = settled(seed, Config::lan(), 5);
        let mut forge = Forge::of(&net, 4);
        net.relocate(4, addr(44), false);
        net.start_as(5, id(5), addr(4), Epoch::at(net.clock().wall), &[0]);
        net.run_for(millis(50));
        net.with(4, |machine, now| machine.set_addr(now, addr(44), true)).unwrap();
        let own = net.hosts[4].machine.local();
        let moved = forge.alive(own.id, own.epoch, own.incarnation, own.addr);
        net.inject(5, addr(44), &moved);
        net.run_for(secs(3));
        assert_eq!(deaths(&net), [], "{seed}");
    }
}

/// §4.9.11: a node that has moved meanwhile declares no member at its old address dead.
#[test]
fn who_has_moved_itself_declares_nobody_dead() {
    let mut net = settled(42, Config::lan(), 5);
    net.stall(4, secs(2));
    net.sources.insert(5, addr(45));
    net.start_behind(5, addr(4), &[0]);
    net.relocate(4, addr(4), true);
    assert!(net.run_until(millis(200), |net| net.hosts[5].machine.get(id(4)).is_some()));
    net.with(5, |machine, now| machine.set_addr(now, addr(45), true)).unwrap();
    net.run_for(secs(1));
    assert!(!deaths(&net).iter().any(|&(who, _)| who == 4));
}

/// §4.11. A node that has left need not report the death itself. It gets its view from another
/// member by then, and that member reports the death (§5.9.5).
#[test]
fn a_dial_that_ends_after_the_leave_declares_no_death() {
    for (seed, wait) in (0..).zip([100, 200, 400, 500]) {
        let mut net = settled(seed, Config::lan(), 3);
        net.slow_diallers.insert(0);
        net.kill(2);
        net.run_for(millis(wait));
        net.with(0, |machine, now| {
            machine.leave(now);
            machine.handle_refused(now, addr(2));
        });
        net.run_for(secs(6));
        let last = net.hosts[0].events.last().map(|(_, event)| event);
        assert_matches!(last, Some(Event::LeaveCompleted { .. }), "{wait} ms: {last:?}");
    }
}
