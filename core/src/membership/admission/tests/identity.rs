//! Node identity (`docs/protocol.md` §4.9): two nodes of one id, restarts, and addresses that
//! change.

use crate::id::{Epoch, Incarnation};
use crate::membership::tests::forge::Forge;
use crate::membership::tests::net::{Net, addr, id, millis, secs};
use crate::membership::{Config, State, StreamPeer};
use crate::time::Instant;
use crate::wire::datagram::{BUCKETS, Digest, encode};
use crate::wire::update::{Accusers, Details, Update};

/// Starts host `host` as node 2, at another address than node 2's own.
fn start_twin(net: &mut Net, host: usize, epoch: Epoch, seeds: &[usize]) {
    net.start_as(host, id(2), addr(40 + host), epoch, seeds);
}

fn now(net: &Net) -> Epoch {
    Epoch::at(net.clock().wall)
}

/// Returns the address that `observer` has for node 2.
fn home_of_2(net: &Net, observer: usize) -> core::net::SocketAddr {
    net.hosts[observer].machine.get(id(2)).unwrap().addr
}

/// Whether all hosts in `observers` know node 2 live at `at`.
fn know_2_at(net: &Net, observers: &[usize], at: core::net::SocketAddr) -> bool {
    observers.iter().all(|&observer| {
        let known = net.hosts[observer].machine.get(id(2));
        known.is_some_and(|member| member.state == State::Alive && member.addr == at)
    })
}

fn conflicts(net: &Net, host: usize) -> usize {
    net.emitted(host, 2).iter().filter(|&&emitted| emitted == "conflict").count()
}

/// §4.9.2: the run that holds an id (the incumbent) keeps it while it answers. It and the second
/// run (the claimant) each report the conflict once. The claimant is admitted when the incumbent is
/// gone.
#[test]
fn a_live_incumbent_keeps_its_id() {
    let mut net = Net::converged(13, Config::lan(), 4);
    let incumbent = net.hosts[2].machine.local();
    net.run_for(millis(50));
    let epoch = now(&net);
    start_twin(&mut net, 4, epoch, &[0]);
    for _ in 0..120 {
        net.run_for(millis(500));
        assert!(know_2_at(&net, &[0, 1, 3], incumbent.addr));
    }
    for host in [0, 2, 4] {
        assert_eq!(conflicts(&net, host), 1, "{host} is notified once");
    }
    assert!(!net.hosts[4].machine.is_joined());
    assert_eq!(net.hosts[2].machine.local().epoch, incumbent.epoch);
    net.crash(2);
    assert!(net.run_until(secs(40), |net| know_2_at(net, &[0, 1, 3], addr(44))));
}

/// Pauses node 2 for 7.5 s in a cluster of the given `age`, and starts a twin of it as host 4. Host
/// `reporter` tells host 0 that the twin is alive. Returns whether host 0 gives the twin the id.
fn twin_displaces_paused(age: u64, reporter: usize) -> bool {
    let mut net = Net::converged(15, Config::lan(), 4);
    net.run_for(secs(age) + millis(1));
    assert_eq!(net.hosts[0].machine.get(id(2)).unwrap().rtt.is_some(), age > 0);
    net.stall(2, millis(7_500));
    let epoch = now(&net);
    start_twin(&mut net, 4, epoch, &[0]);
    let bytes = Forge::of(&net, reporter).alive(id(2), epoch, Incarnation::ZERO, addr(44));
    net.inject(0, net.hosts[reporter].addr, &bytes);
    net.run_until(secs(20), |net| home_of_2(net, 0) == addr(44))
}

/// §4.9.2.
#[test]
fn only_a_members_report_ends_the_wait_for_a_run_that_never_answered() {
    assert!(twin_displaces_paused(0, 1));
    assert!(!twin_displaces_paused(0, 4), "the twin's own report does not count");
    assert!(!twin_displaces_paused(15, 1), "node 2 has answered a probe");
}

/// §4.9: a claimant's gossip about itself is checked like any other claim.
#[test]
fn gossip_of_a_claimant_displaces_nobody() {
    let mut net = Net::converged(14, Config::lan(), 4);
    let incumbent = net.hosts[2].machine.local();
    net.run_for(millis(50));
    let epoch = now(&net);
    start_twin(&mut net, 4, epoch, &[0]);
    net.run_for(millis(50));
    for host in [0, 1, 3] {
        let mut forge = Forge::of(&net, 4);
        let bytes = forge.alive(id(2), epoch, Incarnation::ZERO, addr(44));
        net.inject(host, addr(44), &bytes);
    }
    net.run_for(secs(20));
    assert!(know_2_at(&net, &[0, 1, 3], incumbent.addr));
}

/// §4.9.1: the old run's host refuses connections, so the new run replaces it in every view within
/// a second. No death is reported.
#[test]
fn a_restart_at_a_new_address_takes_over() {
    for seed in 0..20 {
        let mut net = Net::converged(seed, Config::lan(), 4);
        net.crash(2);
        net.run_for(millis(50));
        let epoch = now(&net);
        start_twin(&mut net, 4, epoch, &[0]);
        assert!(net.run_until(millis(100), |net| know_2_at(net, &[0], addr(44))), "{seed}");
        assert!(net.run_until(secs(1), |net| know_2_at(net, &[0, 1, 3], addr(44))), "{seed}");
        assert_eq!((net.count_emitted("died"), net.count_emitted("conflict")), (0, 0), "{seed}");
    }
}

/// §4.9: a node that restarts at the same address rejoins within two round trips, or within four if
/// its clock is behind.
#[test]
fn a_restart_at_the_same_address_takes_milliseconds() {
    for seed in 0..20 {
        for is_behind in [false, true] {
            let mut net = Net::converged(seed, Config::lan(), 4);
            let old = net.hosts[2].machine.local().epoch;
            net.crash(2);
            net.run_for(millis(50));
            let epoch = if is_behind { Epoch::new(old.get() - 5_000) } else { now(&net) };
            net.start_as(2, id(2), addr(2), epoch, &[0]);
            // A payload takes 1 to 4 ms each way in this network.
            let is_in = |net: &Net| {
                let known = net.hosts[0].machine.get(id(2)).unwrap();
                known.state == State::Alive && known.epoch > old
            };
            let limit = if is_behind { 1_000 } else { 40 };
            assert!(net.run_until(millis(limit), is_in), "{seed}, {is_behind}");
            assert!(net.run_until(secs(2), Net::is_converged), "{seed}, {is_behind}");
            assert_eq!((net.count_emitted("died"), net.count_emitted("conflict")), (0, 0));
        }
    }
}

/// §4.9.2: the restarted node learns its previous epoch at once, and takes a higher one.
#[test]
fn a_restart_elsewhere_with_a_clock_behind_is_no_conflict() {
    for seed in 0..20 {
        let mut net = Net::converged(seed, Config::lan(), 4);
        let old = net.hosts[2].machine.local().epoch;
        net.crash(2);
        net.run_for(millis(50));
        start_twin(&mut net, 4, Epoch::new(old.get() - 60_000), &[0, 1]);
        assert!(net.run_until(secs(1), |net| know_2_at(net, &[0, 1, 3], addr(44))), "{seed}");
        assert_eq!((net.count_emitted("died"), net.count_emitted("conflict")), (0, 0), "{seed}");
        assert!(net.hosts[4].machine.local().epoch > old);
    }
}

/// §4.9.2: a vanished host does not refuse connections. The claimant reports that it waits, and all
/// members admit it when the old run is declared dead.
#[test]
fn a_silent_incumbent_is_waited_for() {
    for seed in 0..10 {
        for is_behind in [false, true] {
            let mut net = Net::converged(seed, Config::lan(), 5);
            let old = net.hosts[2].machine.local();
            net.silent.insert(old.addr);
            net.crash(2);
            net.run_for(millis(50));
            let epoch = if is_behind { Epoch::new(old.epoch.get() - 60_000) } else { now(&net) };
            start_twin(&mut net, 5, epoch, &[0]);
            net.run_for(secs(3));
            assert_ne!(home_of_2(&net, 0), addr(45), "{seed}: what the profile forgives is longer");
            let events = &net.hosts[5].events;
            let waits = events.iter().filter(|(_, event)| event.name() == "waiting").count();
            assert_eq!(waits, 1, "{seed}, {is_behind}");
            let died = |net: &Net| net.emitted(0, 2).contains(&"died");
            assert!(net.run_until(secs(30), died), "{seed}, {is_behind}");
            let observers = [0, 1, 3, 4];
            let is_in = |net: &Net| know_2_at(net, &observers, addr(45));
            assert!(net.run_until(secs(12), is_in), "{seed}, {is_behind}");
            assert_eq!(net.count_emitted("conflict"), 0, "{seed}, {is_behind}");
        }
    }
}

/// §4.9.2: an incumbent that was only paused refutes its suspicion, and keeps its id.
#[test]
fn an_incumbent_that_was_held_up_keeps_its_id() {
    let mut net = Net::converged(3, Config::lan(), 5);
    let incumbent = net.hosts[2].machine.local();
    net.run_for(millis(50));
    let epoch = now(&net);
    net.stall(2, secs(3));
    start_twin(&mut net, 5, epoch, &[0]);
    net.run_for(secs(40));
    assert!(know_2_at(&net, &[0, 1, 3, 4], incumbent.addr));
    assert_eq!(net.count_emitted("died"), 0);
    assert!(conflicts(&net, 0) == 1 && conflicts(&net, 5) == 1);
}

/// §4.9.1: if the claimed run does not answer at its address, the claim is dropped without an
/// event.
#[test]
fn a_claim_without_a_claimant_changes_nothing() {
    let mut net = Net::converged(15, Config::lan(), 3);
    let subject = net.hosts[2].machine.local();
    let later = subject.epoch.next().unwrap();
    for (epoch, incarnation, at) in
        [(subject.epoch, 5, addr(66)), (later, 0, addr(66)), (later, 0, subject.addr)]
    {
        let mut forge = Forge::of(&net, 1);
        let bytes = forge.alive(subject.id, epoch, Incarnation::new(incarnation), at);
        net.inject(0, addr(1), &bytes);
        net.run_for(secs(2));
        let known = net.hosts[0].machine.get(subject.id).unwrap();
        assert_eq!((known.addr, known.epoch), (subject.addr, subject.epoch));
        assert_eq!(net.hosts[0].machine.sizes().checks, 0);
    }
    assert_eq!((net.count_emitted("conflict"), net.count_emitted("died")), (0, 0));
}

/// §4.9: the leave of a rejected claimant does not remove the incumbent.
#[test]
fn a_claimant_that_leaves_takes_nobody_along() {
    let mut net = Net::converged(16, Config::lan(), 3);
    let incumbent = net.hosts[2].machine.local();
    let later = incumbent.epoch.next().unwrap();
    let bytes =
        Forge::of(&net, 1).claim(id(2), later, Incarnation::ZERO, State::Left, Some(addr(66)));
    net.inject(0, addr(1), &bytes);
    net.run_for(secs(5));
    assert!(know_2_at(&net, &[0, 1], incumbent.addr));
    assert!(!net.emitted(0, 2).contains(&"left"));
}

/// §4.9.3: a node that learns of its id at another address pings that address. If a rival answers,
/// both report the conflict once, and the node's own record stays unchanged.
#[test]
fn a_rival_is_reported_and_notified() {
    let mut net = Net::converged(17, Config::lan(), 3);
    let own = net.hosts[2].machine.local();
    let later = Epoch::new(own.epoch.get() + 60_000);
    // The rival has no seeds, so it forms its own cluster.
    start_twin(&mut net, 3, later, &[]);
    for state in [State::Alive, State::Suspect] {
        let bytes =
            Forge::of(&net, 1).claim(id(2), later, Incarnation::ZERO, state, Some(addr(43)));
        net.inject(2, addr(1), &bytes);
        net.run_for(secs(1));
    }
    assert_eq!((conflicts(&net, 2), conflicts(&net, 3)), (1, 1));
    assert_eq!(net.hosts[2].machine.local(), own);
}

/// §4.9.3: a node learns of a higher epoch of its id that is dead or does not answer. It assumes a
/// previous run whose clock was ahead, and takes a still higher epoch.
#[test]
fn a_later_run_of_its_own_that_is_over_is_passed() {
    for state in [State::Alive, State::Dead] {
        let mut net = Net::converged(18, Config::lan(), 3);
        let own = net.hosts[2].machine.local().epoch;
        let later = Epoch::new(own.get() + 60_000);
        let bytes =
            Forge::of(&net, 1).claim(id(2), later, Incarnation::ZERO, state, Some(addr(66)));
        net.inject(2, addr(1), &bytes);
        net.run_for(secs(1));
        assert_eq!(Some(net.hosts[2].machine.local().epoch), later.passed_by(own));
        assert_eq!(conflicts(&net, 2), 0);
        assert!(net.run_until(secs(5), Net::is_converged));
    }
}

/// §4.2: a node restarts twice with its clock behind, and must exceed the same old epoch each time.
/// The new epochs must differ, or claims about the first run would apply to the second.
#[test]
fn two_runs_that_move_past_one_epoch_get_two() {
    let mut net = Net::converged(22, Config::lan(), 3);
    let own = net.hosts[2].machine.local().epoch;
    let later = Epoch::new(own.get() + 60_000);
    let moved = [0, 1].map(|count| {
        net.crash(2);
        net.start_as(2, id(2), addr(2), Epoch::new(own.get() - 5_000 + count), &[]);
        let bytes = Forge::of(&net, 1).claim(id(2), later, Incarnation::ZERO, State::Dead, None);
        net.inject(2, addr(1), &bytes);
        net.hosts[2].machine.local().epoch
    });
    assert!(moved.iter().all(|&moved| moved > later), "{moved:?}, past {later:?}");
    assert_ne!(moved[0], moved[1]);
}

/// §4.9.2: a departed run with a higher epoch does not displace a live run. The live run is
/// notified and takes a still higher epoch, because members with that tombstone would reject it
/// otherwise.
#[test]
fn a_live_run_moves_past_a_later_one_that_others_say_is_over() {
    for state in [State::Dead, State::Left] {
        let mut net = Net::converged(20, Config::lan(), 4);
        let own = net.hosts[2].machine.local().epoch;
        let later = Epoch::new(own.get() + 60_000);
        let bytes =
            Forge::of(&net, 1).claim(id(2), later, Incarnation::ZERO, state, Some(addr(66)));
        net.inject(0, addr(1), &bytes);
        net.run_for(secs(1));
        assert_eq!(Some(net.hosts[2].machine.local().epoch), later.passed_by(own));
        assert_eq!(conflicts(&net, 0) + conflicts(&net, 2), 0);
        assert!(net.run_until(secs(5), Net::is_converged));
    }
}

/// §4.9.1: a claimed run must answer before it is admitted, even if the incumbent has ended
/// meanwhile. The claim may be stale.
#[test]
fn a_run_that_has_not_answered_does_not_follow_one_that_has_ended() {
    let mut net = Net::converged(21, Config::lan(), 4);
    let old = net.hosts[2].machine.local();
    let later = Epoch::new(old.epoch.get() + 60_000);
    net.crash(2);
    let bytes = Forge::of(&net, 1).alive(id(2), later, Incarnation::ZERO, addr(66));
    net.inject(0, addr(1), &bytes);
    net.with(0, |machine, now| machine.evict(now, id(2)).unwrap());
    let is_taken =
        |net: &Net| net.hosts[0].machine.get(id(2)).is_some_and(|member| member.epoch == later);
    assert!(!net.run_until(secs(30), is_taken));
}

/// §4.9: if two sides of a partition have different runs of one id, the earlier run keeps the id
/// after they merge. The later run is notified.
#[test]
#[ignore = "slow"]
fn the_earliest_of_two_runs_holds_after_a_partition() {
    for seed in 0..5 {
        let mut net = Net::converged(seed, Config::lan(), 6);
        let first = net.hosts[2].machine.local();
        net.partition(&[0, 1, 2], &[3, 4, 5, 6]);
        let is_dead = |net: &Net| {
            net.hosts[3].machine.get(id(2)).is_some_and(|member| member.state == State::Dead)
        };
        assert!(net.run_until(secs(60), is_dead));
        let epoch = now(&net);
        net.partition(&[0, 1, 2], &[6]);
        start_twin(&mut net, 6, epoch, &[3]);
        assert!(net.run_until(secs(20), |net| know_2_at(net, &[3, 4, 5], addr(46))), "{seed}");
        net.cut.clear();
        let holds = |net: &Net| know_2_at(net, &[0, 1, 3, 4, 5], first.addr);
        assert!(net.run_until(secs(300), holds), "{seed}");
        net.run_for(secs(120));
        assert!(holds(&net), "{seed}");
        assert!(conflicts(&net, 6) > 0, "{seed}: the later run is notified");
        assert_eq!(net.hosts[2].machine.local().epoch, first.epoch, "{seed}");
    }
}

/// §4.9.2: a conflict that lasts is reported again after ten minutes, and not before.
#[test]
fn a_lasting_conflict_is_reported_again() {
    let mut net = Net::converged(19, Config::lan(), 3);
    net.run_for(millis(50));
    let epoch = now(&net);
    start_twin(&mut net, 3, epoch, &[0]);
    let since = net.now;
    net.run_for(secs(1_300));
    let emitted: alloc::vec::Vec<Instant> = net.hosts[0]
        .events
        .iter()
        .filter(|(_, event)| event.name() == "conflict")
        .map(|&(at, _)| at)
        .collect();
    assert_eq!(emitted.len(), 3, "{since:?} {emitted:?}");
}

/// §4.9.3: a table request with the node's own id is a conflict, unless it comes from the node's
/// own address.
#[test]
fn a_rival_that_asks_for_the_table_is_reported() {
    let mut net = Net::converged(18, Config::lan(), 3);
    let own = net.hosts[2].machine.local();
    let epoch = own.epoch.next().unwrap();
    for (at, reported) in [(own.addr, 0), (addr(43), 1)] {
        let mut forge = Forge::of(&net, 2);
        forge.header.epoch = epoch;
        let details =
            Details { incarnation: Incarnation::ZERO, versions: 0x11, addr: at, metadata: b"" };
        let claim = Update {
            id: own.id,
            epoch,
            incarnation: Incarnation::ZERO,
            state: State::Alive,
            accusers: Accusers::new(),
            cause: None,
            age: None,
            details: Some(details),
        };
        let ask = forge.payload(|bytes| {
            encode::sync_request(bytes, 1, true, Digest::Buckets(&[[0; 8]; BUCKETS]), &claim);
        });
        let peer = StreamPeer { id: own.id, epoch, addr: at };
        net.with(2, |machine, now| machine.handle_stream(now, peer, &ask));
        assert_eq!(conflicts(&net, 2), reported, "from {at}");
    }
}
