//! Clusters with certificates, where connections authenticate their sender and datagrams do not
//! (`docs/protocol.md` §4.9.12).

use core::net::SocketAddr;

use crate::id::{Epoch, Incarnation};
use crate::membership::tests::forge::Forge;
use crate::membership::tests::net::{Net, addr, id, millis, secs};
use crate::membership::{Cause, Certified, Config, Death, Event, State};

/// A forged claim: the offset from the member's epoch, the incarnation, the state and the address.
type Forgery = (u64, u32, State, Option<SocketAddr>);

/// Whether a claim that `by` makes about node 2 in a datagram, to node 0 and to node 2 itself, has
/// ended its run or had it reported gone.
fn is_hit(forgery: Forgery, by: usize, certified: Certified) -> bool {
    let (later, incarnation, state, at) = forgery;
    let mut net = Net::converged(71, Config::lan(), 4);
    net.set_certified(certified);
    let before = net.hosts[2].machine.local().epoch;
    let epoch = Epoch::new(before.get() + later);
    let incarnation = Incarnation::new(incarnation);
    let bytes = Forge::of(&net, by).claim(id(2), epoch, incarnation, state, at);
    for host in [0, 2] {
        net.inject(host, addr(by), &bytes);
    }
    net.run_for(secs(20));
    let is_gone = ["left", "died", "superseded"].iter().any(|name| net.count_emitted(name) > 0);
    is_gone || net.hosts[2].machine.local().epoch != before || !net.is_converged()
}

/// §4.9.12. Claims that end a run or put another one in its place, in the name of another member
/// and in the name of node 2 itself.
#[test]
fn a_datagram_ends_no_run_where_members_have_certificates() {
    use State::{Dead, Left, Suspect};
    // No node has this address, so the claimed run does not answer.
    let elsewhere = Some(addr(66));
    let forgeries = [
        (0, 0, Left, None),
        (0, u32::MAX, Dead, None),
        (0, u32::MAX - 1, Suspect, None),
        (60_000, 0, Left, Some(addr(2))),
        (60_000, 0, Dead, Some(addr(2))),
        (60_000, 0, Dead, elsewhere),
        (60_000, 0, Left, elsewhere),
    ];
    for forgery in forgeries {
        for by in [1, 2] {
            assert!(is_hit(forgery, by, Certified::Nobody), "it would end one: {forgery:?} {by}");
            assert!(!is_hit(forgery, by, Certified::All), "{forgery:?} by {by}");
        }
    }
}

/// §4.9.12. A member's announcement of its own quarantine applies at once (§4.16), so it must be
/// authenticated.
#[test]
fn a_datagram_puts_nobody_into_quarantine_where_members_have_certificates() {
    for (certified, is_believed) in [(Certified::Nobody, true), (Certified::All, false)] {
        let mut net = Net::converged(72, Config::lan(), 4);
        net.set_certified(certified);
        let own = net.hosts[2].machine.local();
        let death = Death::new(Cause::Lossy, [own.id]);
        let bytes = Forge::of(&net, 1).death(own.id, own.epoch, own.incarnation, &death);
        net.inject(0, addr(1), &bytes);
        net.run_for(secs(1));
        assert_eq!(net.count_emitted("died") > 0, is_believed, "{certified:?}");
    }
}

/// §4.9.12. Real changes still spread quickly. A leaver is not declared dead, and a member that
/// restarts, moves or is evicted is not suspected. Some members may still lack a certificate
/// (§5.14.5).
#[test]
fn what_ends_a_run_is_sent_over_connections() {
    for seed in 0..6 {
        let certified = if seed % 2 == 0 { Certified::All } else { Certified::Partly };
        let mut net = Net::new(seed, Config::lan());
        net.set_certified(certified);
        for host in 0..8 {
            net.start(host, &[0]);
        }
        assert!(net.run_until(secs(10), Net::is_converged), "{seed}: they meet");
        // Let each node work out which members it observes.
        net.run_for(secs(1));
        // With `Certified::Partly`, only the other four nodes still trust datagrams.
        for host in &mut net.hosts[..4] {
            host.machine.set_certified(Certified::All);
        }
        net.with(3, |machine, now| machine.leave(now));
        assert!(net.run_until(millis(50), |net| net.hosts[3].machine.is_done()), "{seed}");
        net.crash(3);
        assert!(
            net.run_until(millis(50), |net| net.count_emitted("left") == 7),
            "{seed}: it has left"
        );
        net.start(3, &[5]);
        assert!(net.run_until(millis(100), Net::is_converged), "{seed}: it is back");
        net.crash(4);
        net.run_for(millis(500));
        net.start(4, &[6]);
        assert!(
            net.run_until(millis(100), Net::is_converged),
            "{seed}: one was killed, and is back"
        );
        net.relocate(5, addr(55), false);
        net.with(5, |machine, now| machine.set_addr(now, addr(55), true)).unwrap();
        let knows = |net: &Net, host: usize| net.hosts[host].machine.get(id(5)).unwrap().addr;
        let is_known = |net: &Net| (0..8).all(|host| knows(net, host) == addr(55));
        assert!(net.run_until(secs(2), is_known), "{seed}: one has moved");
        let wrong = ["died", "conflict", "suspected"].map(|name| net.count_emitted(name));
        assert_eq!(wrong, [0, 0, 0], "{seed}");
        net.with(1, |machine, now| machine.evict(now, id(2))).unwrap();
        let is_reported = |net: &Net| {
            let events = &net.hosts[2].events;
            events.iter().any(|(_, event)| *event == Event::Evicted)
                && net.count_emitted("died") == 7
        };
        assert!(net.run_until(millis(50), is_reported), "{seed}: one is evicted");
    }
}

/// §4.9.12. A datagram that claims a new address for a member does not even start a check of that
/// address.
#[test]
fn a_datagram_moves_nobody() {
    for (certified, asked) in [(Certified::Nobody, 1), (Certified::All, 0)] {
        let mut net = Net::converged(73, Config::lan(), 4);
        net.run_for(secs(5));
        net.set_certified(certified);
        let own = net.hosts[2].machine.local();
        let later = Incarnation::new(own.incarnation.get() + 1);
        let bytes = Forge::of(&net, 1).alive(own.id, own.epoch, later, addr(66));
        net.inject(0, addr(1), &bytes);
        assert_eq!(net.hosts[0].machine.sizes().checks, asked, "{certified:?}");
    }
}
