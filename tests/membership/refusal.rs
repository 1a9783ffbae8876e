//! The real driver on simulated kernels (`docs/protocol.md` §4.15). A killed process is detected at
//! once. Refusals and resets by the network do not get a running member declared dead.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use chinwag::cluster::Cause;
use chinwag::{Event, Node, Watch};
use chinwag_sim::check::{World, check};
use chinwag_sim::fault::{Fault, Quality};

/// The time in which every node opens its lifelines and hears from the members that it observes.
const SETTLED: Duration = Duration::from_secs(3);
/// The time within which all nodes must detect a killed process.
const AT_ONCE: Duration = Duration::from_millis(100);
/// Below the shortest suspicion of the `lan` preset.
const BEFORE_SILENCE: Duration = Duration::from_secs(3);

async fn cluster(world: &World, count: usize) -> Vec<Watch> {
    let nodes = world.cluster(count, |_: &Node| Ok::<_, std::fmt::Error>(())).await;
    world.run_for(SETTLED).await;
    nodes.iter().map(Node::watch).collect()
}

/// Returns the cause of each death that each watch has seen since the last call.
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
        // With some seeds the whole host vanishes, so no connection is refused.
        assert!(causes.is_empty() || causes == [Cause::Refused; 4], "{causes:?}");
        KNOWN.fetch_add(usize::from(!causes.is_empty()), Ordering::SeqCst);
    });
    let known = KNOWN.load(Ordering::SeqCst);
    assert!(known >= 10, "{known} of {SEEDS}");
}

/// Refused and reset connections cause no death while datagrams still pass.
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
            world.run_for(Duration::from_mins(1)).await;
            assert_eq!(causes(&mut watches), [], "{quality:?}");
        });
    }
}

/// A proxy accepts connections for a killed node, so only failed probes detect the death.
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

/// §4.15.9: in an orderly shutdown, with or without a leave, a node sends a go-away on every
/// connection before its host refuses new ones.
#[test]
#[ignore = "slow"]
fn whoever_ends_in_good_order_is_not_refused() {
    check(0..6, |world| async move {
        let mut watches = cluster(&world, 5).await;
        world.now_goes_wrong().leave(3);
        world.shut_down(4).await;
        world.run_for(BEFORE_SILENCE).await;
        assert_eq!(causes(&mut watches[..3]), []);
    });
}

/// The kernel of a stopped process still accepts connections.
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
        let minute = Duration::from_mins(1);
        world.now_goes_wrong().lasting(minute).fault(Fault::NoDescriptors(4));
        world
            .now_goes_wrong()
            .lasting(minute)
            .links(Quality { reset: 500_000, ..Quality::default() });
        world.run_for(minute).await;
        let stats = world.node(4).expect("it runs").stats();
        // A node pauses for 100 ms after a failed accept.
        let tries_max = minute.as_millis() / 100;
        assert!((1..=tries_max).contains(&stats.accepts_failed.into()), "{stats:?}");
        assert!(stats.dials_failed > 0);
        world.calm().converges_within(minute).await;
        assert_eq!(causes(&mut watches), []);
    });
}
