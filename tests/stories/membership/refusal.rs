//! The shipping driver on simulated kernels (`docs/protocol.md` §4.15): who was killed is known at
//! once, and whoever runs is not declared dead because something on the way refuses or resets.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use chinwag::{Cause, Event, Node, Watch};
use chinwag_sim::check::{World, check};
use chinwag_sim::fault::{Fault, Quality};

/// Long enough for lifelines, and for datagrams from whom a node observes.
const SETTLED: Duration = Duration::from_secs(3);
/// How soon the killed are known to all.
const AT_ONCE: Duration = Duration::from_millis(100);
/// Below the shortest suspicion of the `lan` preset.
const BEFORE_SILENCE: Duration = Duration::from_secs(3);

async fn cluster(world: &World, count: usize) -> Vec<Watch> {
    let nodes = world.cluster(count, |_: &Node| Ok::<_, std::fmt::Error>(())).await;
    world.run_for(SETTLED).await;
    nodes.iter().map(Node::watch).collect()
}

/// Why the deaths were that came since, each at one node.
fn causes(watches: &mut [Watch]) -> Vec<Cause> {
    let mut causes = Vec::new();
    for watch in watches {
        while let Some(event) = watch.try_next() {
            if let Event::Died(member) = event {
                causes.push(member.death.as_ref().expect("every death has a cause").cause);
            }
        }
    }
    causes
}

#[test]
#[ignore = "slow"]
fn a_killed_process_is_known_at_once() {
    static KNOWN: AtomicUsize = AtomicUsize::new(0);
    const SEEDS: u64 = 20;
    check(0..SEEDS, |world| async move {
        let mut watches = cluster(&world, 5).await;
        world.now_goes_wrong().crash(4);
        world.run_for(AT_ONCE).await;
        let causes = causes(&mut watches[..4]);
        // Some die with their whole host, which nobody hears of.
        assert!(causes.is_empty() || causes == [Cause::Refused; 4], "{causes:?}");
        KNOWN.fetch_add(usize::from(!causes.is_empty()), Ordering::SeqCst);
    });
    let known = KNOWN.load(Ordering::SeqCst);
    assert!(known >= 10, "{known} of {SEEDS}");
}

/// Whatever refuses or resets on the way, while datagrams pass: nobody dies of it.
#[test]
#[ignore = "slow"]
fn firewalls_translators_and_proxies_kill_nobody() {
    let resets = Quality { reset: 200_000, ..Quality::default() };
    for quality in [
        resets,
        Quality { opens_refused: true, ..resets },
        Quality { opens_lost: true, ..resets },
        Quality { proxy: true, ..resets },
    ] {
        check(0..6, |world| async move {
            let mut watches = cluster(&world, 5).await;
            world.now_goes_wrong().links(quality);
            world.run_for(Duration::from_secs(60)).await;
            assert_eq!(causes(&mut watches), [], "{quality:?}");
        });
    }
}

/// A proxy accepts connections for who is down, so its death comes by silence.
#[test]
#[ignore = "slow"]
fn behind_a_proxy_the_killed_are_silent() {
    check(0..6, |world| async move {
        let mut watches = cluster(&world, 5).await;
        world.now_goes_wrong().links(Quality { proxy: true, ..Quality::default() });
        world.now_goes_wrong().crash(4);
        world.run_for(BEFORE_SILENCE).await;
        assert_eq!(causes(&mut watches[..4]), []);
    });
}

/// §4.15.9: a node that ends in good order, with a leave or without, has said goodbye on all of its
/// connections before its host refuses new ones.
#[test]
#[ignore = "slow"]
fn s4_15_9_whoever_ends_in_good_order_is_not_refused() {
    check(0..6, |world| async move {
        let mut watches = cluster(&world, 5).await;
        world.now_goes_wrong().leave(3);
        world.shut_down(4).await;
        world.run_for(BEFORE_SILENCE).await;
        assert_eq!(causes(&mut watches[..3]), []);
    });
}

/// A process that stands still has a kernel that accepts.
#[test]
#[ignore = "slow"]
fn the_stopped_are_not_dead() {
    check(0..6, |world| async move {
        let mut watches = cluster(&world, 5).await;
        world.now_goes_wrong().lasting(Duration::from_secs(2)).pause(4);
        world.now_goes_wrong().links(Quality { reset: 200_000, ..Quality::default() });
        world.run_for(Duration::from_secs(20)).await;
        assert_eq!(causes(&mut watches[..4]), []);
    });
}

/// §4.15.2: neither an observer's own error nor a connection that nobody accepts is evidence.
#[test]
#[ignore = "slow"]
fn exhausted_descriptors_kill_nobody() {
    check(0..6, |world| async move {
        let mut watches = cluster(&world, 5).await;
        let minute = Duration::from_secs(60);
        world.now_goes_wrong().lasting(minute).fault(Fault::NoDescriptors(4));
        world
            .now_goes_wrong()
            .lasting(minute)
            .links(Quality { reset: 500_000, ..Quality::default() });
        world.run_for(minute).await;
        let stats = world.node(4).expect("it runs").stats();
        let tries_max = minute.as_millis() / chinwag::limits::ACCEPT_PAUSE.as_millis();
        assert!((1..=tries_max).contains(&stats.accepts_failed.into()), "{stats:?}");
        assert!(stats.dials_failed > 0);
        world.calm().converges_within(minute).await;
        assert_eq!(causes(&mut watches), []);
    });
}
