//! Processes that are dead, are paused, or start late.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};

use chinwag::cluster::Cause;
use chinwag::error::{LeaveError, WaitError};
use chinwag::{Event, Node, NodeRuntime, Watch};
use chinwag_conformance::probe::{Hang, Probe, echo};
use chinwag_sim::{World, check, millis, secs, step_back};

use super::{assert_says, nothing, report};

fn probe(node: &Node) -> Result<(), chinwag::error::AddServiceError> {
    node.add_service(Probe::default())
}

#[test]
fn a_crashed_node_is_dead_also_for_a_test_that_keeps_its_handle() {
    check(0..3, |world| async move {
        let service = Probe::default();
        let nodes = world.cluster(2, nothing).await;
        nodes[1].add_service(service.clone()).expect("added");
        let (mut watch, crashes) = (nodes[1].watch(), Arc::new(Mutex::new(Vec::new())));
        let (noted, held) = (crashes.clone(), Arc::downgrade(&service.begun));
        world.on_crash(move |host| noted.lock().expect("whole").push((host, held.strong_count())));
        world.now_goes_wrong().crash(1);
        world.run_for(millis(1)).await;
        assert_eq!(*crashes.lock().expect("whole"), [(1, 2)], "before the service is dropped");
        assert_eq!(Arc::strong_count(&service.begun), 1, "the service is dropped");
        for peer in [1, 2] {
            let status = echo(&nodes[1], peer).await.expect_err("nothing runs");
            assert_says(&status.to_string(), &["its runtime has ended"]);
        }
        while watch.next().await.is_some() {}
        assert_eq!(nodes[1].wait_for(|_| false, secs(9)).await.err(), Some(WaitError::Closed));
        assert_eq!(nodes[1].leave().await, Err(LeaveError::RuntimeEnded));
    });
}

/// A mock file lock, which clears its flag when it is dropped.
struct Lock(Arc<AtomicBool>);

impl Drop for Lock {
    fn drop(&mut self) {
        self.0.store(false, Ordering::SeqCst);
    }
}

#[test]
fn what_boot_has_returned_is_free_for_the_next_process() {
    check(0..2, |world| async move {
        let locks: [Arc<AtomicBool>; 2] = Default::default();
        let boot = move |node: Node| {
            let lock = locks[usize::from(node.id().get() == 2)].clone();
            let is_taken = lock.swap(true, Ordering::SeqCst);
            async move { if is_taken { Err("it is locked") } else { Ok(Lock(lock)) } }
        };
        let (_nodes, handles) = world.cluster_of(2, boot).await;
        world.restart(1).await;
        world.now_goes_wrong().lasting(secs(1)).leave(1);
        world.run_for(secs(10)).await;
        assert!(handles.take(1).is_some());
    });
}

#[test]
fn a_paused_node_runs_no_handler_until_it_goes_on() {
    check(0..3, |world| async move {
        let service = Probe::default();
        let nodes = world.cluster(2, nothing).await;
        nodes[1].add_service(service.clone()).expect("added");
        let goes_on = world.now() + secs(1);
        world.now_goes_wrong().lasting(secs(1)).pause(1);
        world.run_for(millis(1)).await;
        nodes[1].client::<Probe>(2).one_way(&Hang).expect("queued");
        world.run_for(millis(500)).await;
        assert_eq!(service.begun.count(), 0);
        assert_eq!(echo(&nodes[1], 2).await, Ok((2, 2)));
        assert!(world.now() >= goes_on);
    });
}

async fn cause_of_death(mut watch: Watch) -> Cause {
    loop {
        if let Event::Died(member) = watch.next().await.expect("the watcher runs") {
            return member.death.as_ref().expect("it has died").cause;
        }
    }
}

#[test]
fn a_kill_is_known_at_once_and_a_power_cut_by_silence() {
    for is_kill in [true, false] {
        check(0..5, |world| async move {
            let nodes = world.cluster(3, nothing).await;
            world.run_for(secs(3)).await;
            let (began, watch, at) = (world.now(), nodes[0].watch(), world.now_goes_wrong());
            if is_kill {
                at.kill(2);
            } else {
                at.power_off(2);
            }
            assert_eq!(cause_of_death(watch).await == Cause::Refused, is_kill);
            assert_eq!(world.now() - began < secs(1), is_kill);
        });
    }
}

#[test]
fn an_aborted_node_is_known_to_be_dead_like_a_killed_one() {
    check(0..5, |world| async move {
        let nodes = world.cluster(3, nothing).await;
        world.run_for(secs(3)).await;
        let (began, watch) = (world.now(), nodes[0].watch());
        nodes[2].abort();
        assert_eq!(cause_of_death(watch).await, Cause::Refused);
        assert!(world.now() - began < secs(1));
        world.calm().converges_within(secs(30)).await;
        world.start(2).await;
        world.calm().converges_within(secs(30)).await;
        assert_eq!(nodes[0].members().live(), 3);
    });
}

#[test]
fn spare_hosts_join_later_and_under_faults() {
    check(0..3, |world| async move {
        world.spare_hosts(2);
        assert_eq!(world.cluster(2, probe).await.len(), 2);
        assert!(world.node(2).is_none());
        let third = world.start(2).await;
        world.calm().converges_within(secs(30)).await;
        assert_eq!(echo(&third, 1).await, Ok((3, 1)));
        assert_eq!(world.start(2).await.epoch(), third.epoch(), "it runs already");
        world.swarm(secs(10));
        world.run_for(secs(5)).await;
        assert_eq!(world.start(3).await.id().get(), 4);
        world.calm().converges_within(secs(120)).await;
    });
}

#[test]
#[ignore = "slow"]
fn the_calm_starts_the_hosts_that_a_swarm_has_crashed() {
    let stayed_down = std::sync::Mutex::new(0);
    check(0..12, |world| async {
        let world = world;
        world.cluster(4, probe).await;
        let down = || (0..4).filter(|&host| world.node(host).is_none()).count();
        [World::swarm, World::odd_swarm][world.choose(2) as usize](&world, secs(4));
        world.run_for(secs(5)).await;
        *stayed_down.lock().expect("whole") += down();
        world.calm().lasts(secs(30)).await;
        assert_eq!(down(), 0);
    });
    assert!(stayed_down.into_inner().expect("whole") > 0, "no crash outlasted its swarm");
}

#[test]
#[ignore = "slow"]
fn one_host_restarts_while_other_faults_go_on() {
    check(0..3, |world| async move {
        let nodes = world.cluster(4, probe).await;
        world.now_goes_wrong().partition([0], [1, 2, 3]);
        world.now_goes_wrong().kill(1);
        world.now_goes_wrong().lasting(secs(100)).power_off(2);
        world.run_for(secs(20)).await;
        for host in [1, 2] {
            assert!(world.start(host).await.epoch() > nodes[host as usize].epoch());
        }
        let again = world.restart(3).await;
        assert!(again.epoch() > nodes[3].epoch());
        world.run_for(secs(30)).await;
        assert_eq!(again.members().live(), 3);
        assert!(again.members().get(nodes[0].id()).is_none(), "the partition goes on");
        world.calm().converges_within(secs(120)).await;
    });
}

#[test]
fn a_host_that_is_not_there_is_named() {
    let story = |world: World, starts| async move {
        world.cluster(2, nothing).await;
        match starts {
            true => drop(world.start(2).await),
            false => world.now_goes_wrong().kill(2),
        }
        world.run_for(secs(1)).await;
    };
    for starts in [true, false] {
        let text = report(|| check(0..1, |world| story(world, starts)));
        assert_says(&text, &["there is no host 2 among 2", "spare_hosts"]);
    }
}

#[test]
fn the_randomness_of_a_node_follows_from_the_seed() {
    let drawn = |seed| {
        let drawn = Arc::new(Mutex::new(Vec::new()));
        check(seed..seed + 1, |world| {
            let drawn = drawn.clone();
            async move {
                drawn.lock().expect("whole").clear();
                let boot = move |_: &Node| {
                    drawn.lock().expect("whole").push(NodeRuntime::current().rng().next_u64());
                    Ok::<(), String>(())
                };
                world.cluster(2, boot).await;
            }
        });
        std::mem::take(&mut *drawn.lock().expect("whole"))
    };
    let first = drawn(0);
    assert_ne!(first[0], first[1]);
    assert_eq!(first, drawn(0));
    assert_ne!(first, drawn(1));
}

#[test]
#[ignore = "slow"]
fn a_story_may_broadcast_and_evict() {
    check(0..3, |world| async move {
        let nodes = world.cluster(4, nothing).await;
        let mut watch = nodes[1].watch();
        for _ in 0..2 {
            nodes[0].broadcast(b"the same").expect("sent");
        }
        world.run_for(secs(5)).await;
        let events = std::iter::from_fn(|| watch.try_next());
        assert_eq!(events.filter(|event| matches!(event, Event::Broadcast { .. })).count(), 2);
        nodes[0].evict(4).expect("a member");
        assert_eq!(cause_of_death(watch).await, Cause::Evicted);
        world.run_for(secs(30)).await;
        world.calm().converges_within(secs(30)).await;
        world.restart(3).await;
        world.calm().converges_within(secs(30)).await;
        assert_eq!(nodes[0].members().live(), 4);
    });
}

#[test]
fn a_handle_outlasts_a_new_epoch_or_the_end_of_its_node() {
    check(0..1, |world| async move {
        let (_, handles) =
            world.cluster_of(3, async |node: Node| Ok::<_, String>(node.epoch())).await;
        world.now_goes_wrong().clock(2, step_back(secs(60)));
        world.run_for(secs(1)).await;
        let node = world.restart(2).await;
        world.run_for(secs(10)).await;
        assert!(handles.get(2).expect("it has booted") < node.epoch());
        world.node(1).expect("it runs").abort();
        assert!(handles.take(1).is_some());
    });
}
