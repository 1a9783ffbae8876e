//! Tokio tasks belong to a process: they pause and end with it.

use std::future::pending;
use std::io::Write;
use std::sync::atomic::{AtomicU32, Ordering::SeqCst};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use chinwag::{Node, View, message, service};
use chinwag_sim::check::Moment;
use chinwag_sim::{World, millis, secs};
use chinwag_tests::cases::{Case, case};
use chinwag_tests::twice::cases_twice_with_tokio;
use chinwag_tests::twice::twice_with_tokio;
use tokio::sync::oneshot;
use tokio::task::spawn_blocking;
use tokio::time::{sleep, timeout};

use super::on;
use chinwag_tests::reports::nothing;

/// Starts a tokio task that counts every 10 ms. It holds a clone of the counter while it exists.
async fn count_on(node: &Node) -> Arc<AtomicU32> {
    let counter = Arc::new(AtomicU32::new(0));
    let held = counter.clone();
    let count = async move {
        loop {
            sleep(millis(10)).await;
            held.fetch_add(1, SeqCst);
        }
    };
    on(node, async { drop(tokio::spawn(count)) }).await;
    counter
}

/// A value whose destructor spawns a task that must never run.
struct SpawnsInDrop;

impl Drop for SpawnsInDrop {
    fn drop(&mut self) {
        tokio::spawn(async { panic!("a dead process has started a task") });
    }
}

/// A request for the host that runs a task which the handler spawns.
#[message(name = "where", reply = u32)]
struct Where;

struct Spawner;

#[service(name = "spawner")]
impl Spawner {
    async fn locate(&self, _: View<Where>) -> u32 {
        let host = tokio::spawn(async { Moment::current()?.host });
        host.await.expect("it ends").unwrap_or(u32::MAX)
    }
}

#[service(name = "spawns-in-drop")]
impl SpawnsInDrop {
    async fn locate(&self, _: View<Where>) -> u32 {
        0
    }
}

#[test]
fn tasks_pause_with_their_process() {
    twice_with_tokio(0..2, |world| async move {
        let nodes = world.cluster(2, nothing).await;
        let counters = [count_on(&nodes[0]).await, count_on(&nodes[1]).await];
        world.now_goes_wrong().lasting(secs(1)).pause(1);
        sleep(millis(995)).await;
        assert_eq!(counters.each_ref().map(|it| it.load(SeqCst)), [99, 0]);
        sleep(millis(100)).await;
        assert_eq!(counters.each_ref().map(|it| it.load(SeqCst)), [109, 10]);
    });
}

#[test]
fn tasks_end_with_their_process_however_it_ends() {
    #[derive(Clone, Copy, Debug, PartialEq)]
    enum End {
        Kill,
        PowerOff,
        Leave,
        Shutdown,
        Restart,
    }

    #[derive(Clone, Copy)]
    struct Setup {
        end: End,
        has_node: bool,
    }
    let cases = [
        case("a kill", [0], Setup { end: End::Kill, has_node: true }),
        case("a power cut", [1], Setup { end: End::PowerOff, has_node: true }),
        case("a leave", [2], Setup { end: End::Leave, has_node: true }),
        case("a shutdown", [3], Setup { end: End::Shutdown, has_node: true }),
        case("a restart", [4], Setup { end: End::Restart, has_node: true }),
        case("a kill without a node", [5], Setup { end: End::Kill, has_node: false }),
        case("a restart without a node", [6], Setup { end: End::Restart, has_node: false }),
    ];

    cases_twice_with_tokio(0..7, &cases, |world, Setup { end, has_node }| async move {
        let nodes = world.cluster(2, nothing).await;
        let counter = count_on(&nodes[1]).await;
        if !has_node {
            nodes[1].shutdown().await;
            sleep(secs(1)).await;
            assert!(counter.load(SeqCst) >= 99, "a program may go on without its node");
        }
        match end {
            End::Kill => world.now_goes_wrong().kill(1),
            End::PowerOff => world.now_goes_wrong().power_off(1),
            End::Leave => world.now_goes_wrong().leave(1),
            End::Shutdown => world.shut_down(1).await,
            End::Restart => drop(world.restart(1).await),
        }
        sleep(secs(3)).await;
        assert_eq!(Arc::strong_count(&counter), 1, "the task is dropped");

        let counter = count_on(&world.start(1).await).await;
        sleep(millis(105)).await;
        assert_eq!(counter.load(SeqCst), 10, "the next process has a runtime");
    });
}

#[test]
fn a_host_without_a_node_crashes_and_comes_back() {
    twice_with_tokio(0..1, |world| async move {
        world.spare_hosts(1);
        world.cluster(1, nothing).await;
        let crashes = Arc::new(AtomicU32::new(0));
        let counted = crashes.clone();
        world.on_crash(move |_| _ = counted.fetch_add(1, SeqCst));
        for restarts in [false, true] {
            let (sender, receiver) = oneshot::channel::<()>();
            world.runtime(1).spawn(Box::pin(async { drop(tokio::spawn(receiver)) }));
            sleep(secs(1)).await;
            assert!(!sender.is_closed(), "the task runs");
            if restarts {
                world.restart(1).await;
            } else {
                world.now_goes_wrong().lasting(secs(1)).kill(1);
            }
            sleep(secs(2)).await;
            assert!(sender.is_closed() && world.node(1).is_some() == restarts);
        }
        assert_eq!(crashes.load(SeqCst), 2);
    });
}

#[test]
fn a_local_handler_and_the_builder_spawn_in_their_own_process() {
    twice_with_tokio(0..1, |world| async move {
        let hosts = Arc::new(Mutex::new(Vec::new()));
        let seen = hosts.clone();
        let configure = move |builder, _| {
            let seen = seen.clone();
            tokio::spawn(async move { seen.lock().unwrap().push(Moment::current().unwrap().host) });
            builder
        };
        let boot = |node: &Node| node.add_service(Spawner);
        let nodes = world.cluster_with(2, chinwag::Config::lan(), configure, boot).await;
        assert_eq!(*hosts.lock().unwrap(), [Some(0), Some(1)]);
        assert_eq!(*nodes[1].client::<Spawner>(2).call(&Where).await.expect("answered"), 1);
    });
}

#[test]
fn a_task_that_a_dead_process_spawns_neither_panics_nor_runs() {
    twice_with_tokio(0..2, |world| async move {
        let hold = || async {
            let _held = SpawnsInDrop;
            pending::<()>().await;
        };
        let boot = move |node: Node| async move {
            tokio::spawn(hold());
            node.spawn(hold());
            node.add_service(SpawnsInDrop).map(|()| SpawnsInDrop)
        };
        let (nodes, handles) = world.cluster_of(3, boot).await;
        world.now_goes_wrong().kill(1);
        world.restart(2).await;
        drop(nodes);
        sleep(secs(1)).await;
        assert!(handles.take(1).is_none());
    });
}

#[test]
fn a_kill_wakes_the_tasks_of_node_spawn_in_an_order_that_repeats() {
    twice_with_tokio(0..3, |world| async move {
        let nodes = world.cluster(2, nothing).await;
        let order = Arc::new(Mutex::new(Vec::new()));
        for number in 0..21 {
            let ((mut sender, receiver), order) = (oneshot::channel::<()>(), order.clone());
            nodes[1].spawn(async { drop(tokio::spawn(async move { sender.closed().await })) });
            nodes[0].spawn(async move {
                _ = receiver.await;
                order.lock().unwrap().push(number);
            });
        }
        world.restart(1).await;
        sleep(millis(1)).await;
        let order = order.lock().unwrap().clone();
        assert_eq!(order.len(), 21);
        order
    });
}

#[test]
fn a_power_cut_in_a_write_is_no_panic_of_the_task_or_job_that_writes() {
    let cases = [case("a job writes", [0, 2], true), case("a task writes", [1, 3], false)];
    cases_twice_with_tokio(0..4, &cases, |world, is_in_job| async move {
        let nodes = world.cluster(2, nothing).await;
        let disk = world.disk(1);
        let append = move || disk.append("log").unwrap().write_all(b"entry").unwrap();
        let write = async move {
            loop {
                sleep(millis(1)).await;
                if is_in_job { spawn_blocking(append.clone()).await.unwrap() } else { append() }
            }
        };
        on(&nodes[1], async { drop(tokio::spawn(write)) }).await;
        world.now_goes_wrong().power_off_in_write(1);
        sleep(millis(100)).await;
        assert!(world.node(1).is_none());
    });
}

#[test]
#[ignore = "slow"]
fn tasks_that_call_each_other_repeat_under_swarms() {
    type Swarm = fn(&World, Duration);
    let cases: [Case<Swarm>; 2] =
        [case("common faults", [0], World::swarm), case("rare faults", [1], World::odd_swarm)];
    cases_twice_with_tokio(0..12, &cases, |world, swarm| async move {
        let answers = Arc::new(Mutex::new(Vec::new()));
        let noted = answers.clone();
        let boot = move |node: &Node| {
            node.add_service(Spawner).expect("it is the only one");
            for (host, id) in (0..4).zip(1..) {
                let (client, noted) = (node.client::<Spawner>(id), noted.clone());
                tokio::spawn(async move {
                    loop {
                        if let Ok(Ok(answer)) = timeout(secs(1), client.call(&Where)).await {
                            assert_eq!(*answer, host);
                            spawn_blocking(|| ()).await.expect("it ends");
                            noted.lock().unwrap().push(Moment::current());
                        }
                        sleep(millis(300)).await;
                    }
                });
            }
            Ok::<(), !>(())
        };
        world.cluster(4, boot).await;
        swarm(&world, secs(20));
        sleep(secs(20)).await;
        let answers = answers.lock().unwrap().clone();
        assert!(answers.len() > 50);
        answers
    });
}

#[test]
fn a_shutdown_ends_the_process_of_a_node_that_has_left_by_itself() {
    chinwag_sim::check(0..1, |world| async move {
        world.use_tokio().await;
        let nodes = world.cluster(2, nothing).await;
        let (sender, dropped) = oneshot::channel::<()>();
        let hold = async move {
            let _sender = sender;
            pending::<()>().await;
        };
        on(&nodes[1], async { drop(tokio::spawn(hold)) }).await;
        nodes[1].leave().await.expect("it leaves");
        nodes[1].shutdown().await;
        assert!(world.node(1).is_none());
        world.shut_down(1).await;
        assert!(dropped.await.is_err());
    });
}
