//! A node that nobody answers, and runs whose address another node has taken.

use alloc::vec::Vec;

use crate::id::Epoch;
use crate::membership::tests::net::{Net, addr, id, millis, secs};
use crate::membership::{Certified, Config};

fn is_cut_off(net: &Net) -> bool {
    net.hosts[0].machine.is_cut_off()
}

/// §4.17.
#[test]
#[ignore = "slow"]
fn a_node_knows_within_twice_the_forgiven_pause_that_it_is_cut_off() {
    for config in [Config::local(), Config::fast(), Config::lan(), Config::wan()] {
        for (count, sends, hears) in [(2, false, false), (5, true, false), (12, false, true)] {
            let mut net = Net::converged(1, config.clone(), count);
            net.run_for(secs(10));
            net.cut.extend((1..count).filter(|_| !sends).map(|other| (0, other)));
            net.cut.extend((1..count).filter(|_| !hears).map(|other| (other, 0)));
            let pause = config.pause_forgiven;
            assert!(net.run_until(2 * pause, is_cut_off), "{count} members, {pause:?}");
            net.run_for(10 * pause);
            assert_eq!((net.count_emitted("reconnected"), is_cut_off(&net)), (0, true));
            net.cut.clear();
            assert!(net.run_until(3 * pause, |net| !is_cut_off(net)), "{count}, {pause:?}");
        }
    }
}

/// §4.17.
#[test]
#[ignore = "slow"]
fn a_node_that_some_member_answers_is_not_cut_off() {
    type Story = fn(&mut Net);
    let stories: [(&str, Story); 6] = [
        ("its own pause", |net| net.stall(0, secs(60))),
        ("a forgiven pause of all others", |net| (1..12).for_each(|it| net.stall(it, secs(7)))),
        ("heavy loss", |net| net.loss_percent = 40),
        ("no datagrams", |net| net.no_datagrams = true),
        ("the small part of a split", |net| net.partition(&[0, 1], &Vec::from_iter(2..12))),
        ("the others leave", |net| {
            for other in 1..12 {
                net.with(other, |machine, now| machine.leave(now));
                net.run_for(secs(1));
            }
        }),
    ];
    for (name, story) in stories {
        let mut net = Net::converged(2, Config::lan(), 12);
        net.run_for(secs(30));
        story(&mut net);
        // A split may briefly cause `cut_off`, if a node's last ack came from the other side.
        net.run_for(secs(30));
        let is_split = !net.cut.is_empty();
        let before = if is_split { net.count_emitted("cut_off") } else { 0 };
        net.run_for(secs(90));
        assert_eq!((net.count_emitted("cut_off"), is_cut_off(&net)), (before, false), "{name}");
    }
}

/// §4.17.
#[test]
fn the_last_node_stays_cut_off_unless_the_hosts_of_the_others_refuse() {
    for is_silent in [false, true] {
        let mut net = Net::converged(4, Config::lan(), 3);
        net.run_for(secs(5));
        net.silent.extend([addr(1), addr(2)].into_iter().filter(|_| is_silent));
        net.crash(1);
        net.crash(2);
        // Address 9 stands for a seed that is not a member. Its refusal must not affect whether the
        // node counts as cut off.
        net.run_for(secs(5));
        net.with(0, |machine, now| machine.handle_refused(now, addr(9)));
        assert!(net.run_until(secs(120), |net| !net.hosts[0].machine.is_joined()));
        net.run_for(secs(20));
        assert_eq!(is_cut_off(&net), is_silent);
    }
}

/// §4.17. The node would accept its eviction only over a connection, and a revoked certificate
/// allows none.
#[test]
fn an_evicted_run_that_has_only_datagrams_is_cut_off() {
    let mut net = Net::converged(3, Config::lan(), 3);
    net.set_certified(Certified::All);
    net.without_streams.insert(0);
    net.with(1, |machine, now| machine.evict(now, id(0))).unwrap();
    assert!(net.run_until(secs(16), is_cut_off));
    assert!(!net.hosts[0].machine.is_evicted());
}

/// §4.9.1.
#[test]
fn nodes_that_restart_with_each_others_address_are_let_in_at_once() {
    let without_refusals = Config { refusals: false, ..Config::lan() };
    for (seed, config) in (0..8).zip([Config::lan(), without_refusals].into_iter().cycle()) {
        let mut net = Net::converged(seed, config, 6);
        net.run_for(secs(5));
        net.silent.extend([addr(4), addr(5)]);
        net.crash(4);
        net.crash(5);
        net.run_for(millis(200));
        // The two hosts restart with each other's ids, and join through different seeds.
        net.start_as(4, id(5), addr(4), Epoch::at(net.clock().wall), &[0]);
        net.run_for(millis(400 * seed));
        net.start_as(5, id(4), addr(5), Epoch::at(net.clock().wall), &[1]);
        let are_in_place = |net: &Net| {
            let is_at = |host: usize, who, at| {
                let member = net.hosts[host].machine.get(id(who));
                member.is_some_and(|it| it.state.is_live() && it.addr == addr(at))
            };
            (0..6).all(|host| is_at(host, 5, 4) && is_at(host, 4, 5))
        };
        assert!(net.run_until(secs(2), are_in_place), "seed {seed}");
    }
}
