//! Several members that are killed at once, and firewalls that look the same (`docs/protocol.md`
//! §4.15.10).

use crate::membership::StreamEnd;
use core::net::SocketAddr;
use core::ops::Range;

use super::*;
use crate::rng::Rng;
use crate::wire::datagram::encode;

fn are_known_dead(net: &Net, subjects: Range<usize>) -> bool {
    subjects.into_iter().all(|subject| is_known_dead(net, subject))
}

/// Resets all connections between `inside` and `outside`, rejects new ones, and drops datagrams.
fn raise_firewall(net: &mut Net, inside: &[usize], outside: &[usize]) {
    for &one in inside {
        for &other in outside {
            net.rejected.extend([(one, other), (other, one)]);
        }
    }
    net.partition(inside, outside);
    for &one in inside {
        for &other in outside {
            for (host, peer) in [(one, net.peer(other)), (other, net.peer(one))] {
                net.with(host, |machine, now| machine.handle_closed(now, peer, StreamEnd::Broken));
            }
        }
    }
}

fn heal(net: &mut Net) {
    net.rejected.clear();
    net.cut.clear();
}

fn has_declared_death(net: &Net, host: usize, subjects: &[usize]) -> bool {
    subjects.iter().any(|&subject| net.emitted(host, subject).contains(&"died"))
}

/// §4.15.10.
#[test]
fn several_killed_processes_are_known_within_two_seconds() {
    for (seed, (count, left)) in (0..).zip([(3, 1), (5, 3), (5, 2), (5, 1), (7, 1), (17, 1)]) {
        let mut net = settled(seed, Config::lan(), count);
        (left..count).for_each(|host| net.kill(host));
        assert!(
            net.run_until(secs(2), |net| are_known_dead(net, left..count)),
            "{left} of {count}"
        );
        assert!(deaths(&net).iter().all(|&(host, cause)| host >= left && cause == Cause::Refused));
        net.run_for(secs(20));
        assert_eq!(net.count_emitted("cut_off"), 0, "§4.17.4");
    }
}

/// §4.15.10.
#[test]
#[ignore = "slow"]
fn a_third_of_a_large_cluster_is_known_within_two_seconds() {
    for seed in 0..3 {
        let mut net = settled(seed, Config::lan(), 100);
        net.checks_folds = false;
        (67..100).for_each(|host| net.kill(host));
        assert!(net.run_until(secs(2), |net| are_known_dead(net, 67..100)), "seed {seed}");
    }
}

/// §4.15.10. A survivor that observed none of the killed members depends on the verdicts of the
/// others.
#[test]
#[ignore = "slow"]
fn verdicts_reach_every_survivor_when_gossip_does_not() {
    for seed in 0..40 {
        let mut net = settled(seed, Config { retransmit_mult: 1, ..Config::lan() }, 16);
        let mut rng = Rng::new(seed);
        let killed = Vec::from_iter((2..16).filter(|_| rng.below(4) > 0));
        killed.iter().for_each(|&host| net.kill(host));
        net.run_for(secs(2));
        assert!(killed.iter().all(|&host| is_known_dead(&net, host)), "seed {seed}");
    }
}

/// §4.15.10. The members of a large data centre observe each other, and also the members of a small
/// data centre. So a member can be killed with all its observers, while each of those observers
/// still has live observers that detect its death.
#[test]
fn a_member_that_is_killed_with_all_its_observers_is_known_within_two_seconds() {
    for [one, other] in [[1, 3], [1, 4], [1, 5], [3, 4], [3, 5], [4, 5]] {
        let mut net = Net::new(1, Config::lan());
        net.centers = [1, 3, 5].map(|host| (host, "us")).into();
        (0..6).for_each(|host| net.start(host, &[0]));
        net.run_for(secs(SETTLED));
        net.kill(2);
        net.run_for(secs(15));
        let killed = [0, one, other];
        killed.iter().for_each(|&host| net.kill(host));
        let are_known = |net: &Net| killed.iter().all(|&host| is_known_dead(net, host));
        assert!(net.run_until(secs(2), are_known), "{killed:?}");
    }
}

/// §4.15.10. Processes with unread input reset their connections, as a firewall does.
#[test]
fn resets_count_only_if_another_member_answers() {
    for (left, known_after) in [(2, millis(0)..secs(2)), (1, secs(8)..secs(11))] {
        let mut net = settled(1, Config::lan(), 5);
        for host in left..5 {
            net.break_connections(host, false);
            net.crash(host);
        }
        net.run_for(known_after.start);
        nobody_died(&net);
        let span = known_after.end - known_after.start;
        assert!(net.run_until(span, |net| are_known_dead(net, left..5)), "{left} left");
        net.run_for(secs(20));
        assert!(!net.hosts[0].machine.is_cut_off(), "§4.17.4");
    }
}

/// §4.15.10.
#[test]
fn members_on_one_host_do_not_vouch_for_its_firewall() {
    let mut net = Net::new(1, Config::lan());
    for host in 0..7 {
        let at = if host == 1 { SocketAddr::new(addr(0).ip(), 7_001) } else { addr(host) };
        net.start_as(host, id(host), at, Epoch::at(net.clock().wall), &[0]);
    }
    net.run_for(secs(SETTLED));
    let outside = [2, 3, 4, 5, 6];
    raise_firewall(&mut net, &[0, 1], &outside);
    net.run_for(secs(8));
    assert!(!has_declared_death(&net, 0, &outside) && !has_declared_death(&net, 1, &outside));
}

/// §4.15.10.
#[test]
fn an_earlier_kill_does_not_vouch_for_a_firewall() {
    let mut net = settled(1, Config::lan(), 5);
    net.kill(4);
    net.run_for(secs(1));
    raise_firewall(&mut net, &[0], &[1, 2, 3]);
    net.run_for(secs(8));
    assert!(!has_declared_death(&net, 0, &[1, 2, 3]));
}

/// §4.15.10.
#[test]
fn members_on_one_host_vouch_for_each_other() {
    let mut net = Net::new(1, Config::lan());
    for (host, port) in (0..3).zip(addr(0).port()..) {
        let at = SocketAddr::new(addr(0).ip(), port);
        net.start_as(host, id(host), at, Epoch::at(net.clock().wall), &[0]);
    }
    net.run_for(secs(SETTLED));
    (1..3).for_each(|host| net.kill(host));
    assert!(net.run_until(secs(2), |net| are_known_dead(net, 1..3)));
}

/// §4.15.10.
#[test]
fn a_member_that_was_suspected_before_the_search_is_examined_too() {
    let mut net = settled(1, Config::lan(), 3);
    net.stall(2, secs(60));
    assert!(net.run_until(secs(3), |net| net.emitted(0, 2).contains(&"suspected")));
    (1..3).for_each(|host| net.kill(host));
    assert!(net.run_until(secs(2), |net| are_known_dead(net, 1..3)));
}

/// §4.15.10. This firewall resets no connection, so it starts no new search.
#[test]
fn a_finished_search_does_not_vouch_for_a_firewall() {
    let mut net = settled(1, Config::lan(), 7);
    (3..7).for_each(|host| net.kill(host));
    net.run_for(secs(10));
    net.rejected.extend([(0, 1), (0, 2)]);
    net.partition(&[0], &[1, 2]);
    net.run_for(secs(8));
    assert!(!has_declared_death(&net, 0, &[1, 2]));
}

/// §4.15.10.
#[test]
fn an_answer_from_before_a_pause_does_not_vouch_for_a_firewall() {
    let mut net = settled(1, Config::lan(), 5);
    net.stall(2, secs(3));
    assert!(net.run_until(secs(3), |net| net.emitted(0, 2).contains(&"suspected")));
    (3..5).for_each(|host| net.kill(host));
    net.run_for(millis(300));
    net.stall(0, secs(2));
    net.rejected.extend([(0, 1), (0, 2)]);
    net.partition(&[0], &[1, 2]);
    net.run_for(secs(5));
    assert!(!has_declared_death(&net, 0, &[1, 2]));
}

/// §4.15.6.
#[test]
fn an_examination_begins_again_after_one_pause_but_not_after_two() {
    for pauses in [1, 2] {
        let mut net = settled(1, Config::lan(), 3);
        net.kill(2);
        net.run_for(millis(10));
        for _ in 0..pauses {
            (0..2).for_each(|host| net.stall(host, millis(600)));
            net.run_for(millis(610));
        }
        net.run_for(secs(2));
        assert_eq!(is_known_dead(&net, 2), pauses == 1);
    }
}

/// §4.15.6.
#[test]
fn a_close_that_is_read_after_a_pause_does_not_vouch_for_a_firewall() {
    let mut net = settled(1, Config::lan(), 5);
    raise_firewall(&mut net, &[0], &[1, 2, 3, 4]);
    net.run_for(millis(10));
    net.stall(0, millis(600));
    net.run_for(millis(599));
    let peer = net.peer(4);
    net.with(0, |machine, now| machine.handle_closed(now, peer, StreamEnd::Orderly));
    net.run_for(secs(7));
    assert!(!has_declared_death(&net, 0, &[1, 2, 3]));
}

/// §4.15.10.
#[test]
fn an_ack_from_an_unverified_address_does_not_vouch_for_a_firewall() {
    let mut net = settled(1, Config::lan(), 3);
    raise_firewall(&mut net, &[0], &[1, 2]);
    net.run_for(millis(300));
    let incarnation = net.hosts[1].machine.local().incarnation;
    let ack = Forge::of(&net, 1).payload(|bytes| encode::ack(bytes, 0, incarnation));
    net.inject(0, addr(9), &ack);
    net.run_for(millis(7_700));
    assert!(!has_declared_death(&net, 0, &[1, 2]));
}

/// §4.15.10. The firewall rejects the member for all but one node, and a real kill starts the
/// search.
#[test]
fn a_suspect_that_one_member_reaches_refutes_in_time() {
    for seed in 0..10 {
        let mut net = settled(seed, Config::lan(), 7);
        for host in 0..3 {
            net.rejected.insert((host, 4));
        }
        net.partition(&[0, 1, 2], &[4]);
        net.kill(5);
        net.kill(6);
        net.run_for(secs(5));
        assert!(are_known_dead(&net, 5..7), "seed {seed}");
        assert!(deaths(&net).iter().all(|&(host, _)| host >= 5), "seed {seed}");
    }
}

/// §4.15.10.
#[test]
#[ignore = "slow"]
fn after_a_firewall_of_any_length_no_side_loses_its_own_members() {
    for seed in 0..400 {
        let mut rng = Rng::new(seed);
        let count = 3 + rng.index(5);
        let few = 1 + rng.index(count - 1);
        let sides = [Vec::from_iter(0..few), Vec::from_iter(few..count)];
        let longest = [200, 2_000, 12_000][rng.index(3)];
        let lasts = millis(rng.below_u64(longest));
        let mut net = settled(seed, Config::lan(), count);
        net.run_for(millis(rng.below_u64(5_000)));
        raise_firewall(&mut net, &sides[0], &sides[1]);
        net.run_for(lasts.min(secs(8)));
        for (side, other) in [(&sides[0], &sides[1]), (&sides[1], &sides[0])] {
            if let [alone] = side[..] {
                assert!(!has_declared_death(&net, alone, other), "seed {seed}: alone");
            }
        }
        net.run_for(lasts.saturating_sub(secs(8)));
        heal(&mut net);
        net.run_for(secs(30));
        assert!(net.is_converged(), "seed {seed}");
        for side in &sides {
            let loses_one = side.iter().any(|&host| has_declared_death(&net, host, side));
            assert!(!loses_one, "seed {seed}: {few} of {count} for {lasts:?}");
        }
    }
}

/// §4.15.5.
#[test]
fn a_rumour_over_a_connection_omits_the_refusal() {
    let mut net = settled(1, Config::lan(), 3);
    net.kill(1);
    net.kill(2);
    assert!(net.run_until(secs(2), |net| are_known_dead(net, 1..3)));
    for (plane, cause) in [(Plane::Stream, None), (Plane::Datagram, Some(Cause::Refused))] {
        let mut bytes = Forge::of(&net, 0).payload(|_| {});
        net.hosts[0].machine.claims.write_rumors(net.now, &net.config, plane, 1_000, &mut bytes);
        let causes = messages(&bytes).into_iter().filter_map(|message| match message {
            Message::Update(update) if update.state == State::Dead => Some(update.cause),
            _ => None,
        });
        assert_eq!(Vec::from_iter(causes), [cause; 2]);
    }
}
