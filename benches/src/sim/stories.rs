//! The CPU time of one story: without tokio, with it, and in the simulators of peers.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use chinwag::{Node, View, message, service};
use chinwag_sim::{World, check, secs};

use crate::harness::process_cpu_time;
use crate::table::{Better, Role, Table};

/// The number of hosts in the story.
pub const HOSTS: u32 = 5;

const ABOUT: &str = "The CPU time of a story with five hosts and one virtual minute. Each host \
    sleeps, calls the next one with eight bytes, and repeats that. With tokio, the callers are \
    tokio tasks on tokio's timers. chinwag also runs its membership, RPC and oracles. turmoil \
    echoes the bytes on bare TCP streams, with the same latency and its default tick of 1 ms.";

/// The work of each host.
#[derive(Clone, Copy)]
pub struct Work {
    /// The number of calls.
    pub calls: u32,
    /// The sleep before each call.
    pub pause: Duration,
    /// The virtual time of the story, in which the calls must end.
    pub lasts: Duration,
}

/// Another project's simulator.
pub struct Simulator {
    /// Its name in tables.
    pub name: &'static str,
    /// Runs the story, and returns the number of its runs.
    pub run: fn(Work) -> u32,
}

pub(super) fn measure(peers: &[Simulator], rounds: usize, seconds: u32) -> Table {
    let table = Table::new("sim-tokio", "A story with tokio", "ms of CPU", Better::Lower);
    let mut table = table.about(ABOUT).base("chinwag");
    for (group, rate) in [("idle", 0), ("50 calls a second", 10), ("500 calls a second", 100)] {
        // A call and the rounding of timers take up to 3 ms.
        let pause = secs(1) / rate.max(1) - Duration::from_millis(3);
        let work = Work { calls: rate * seconds, pause, lasts: secs(seconds.into()) };
        let mut time = |role, name, run: fn(Work) -> u32| {
            let began = process_cpu_time();
            let runs = run(work);
            table
                .cell(role, name, group)
                .push(((process_cpu_time() - began) / runs).as_secs_f64() * 1e3);
        };
        for _ in 0..rounds {
            time(Role::Chinwag, "chinwag", |work| in_chinwag(work, Tasks::Node));
            time(Role::Main, "chinwag, tokio", |work| in_chinwag(work, Tasks::Tokio));
            for peer in peers {
                time(Role::Peer, peer.name, peer.run);
            }
        }
    }
    table
}

/// The runtime whose tasks and timers the callers use.
#[derive(Clone, Copy, PartialEq)]
enum Tasks {
    Node,
    Tokio,
}

#[message(name = "ping", reply = u64)]
struct Ping(u64);

struct Echo;

#[service(name = "echo")]
impl Echo {
    async fn ping(&self, ping: View<Ping>) -> u64 {
        ping.0.to_native()
    }
}

/// Runs the story, and returns the number of its runs.
fn in_chinwag(work: Work, tasks: Tasks) -> u32 {
    let runs = AtomicU32::new(0);
    check(0..1, async |world: World| {
        runs.fetch_add(1, Ordering::Relaxed);
        if tasks == Tasks::Tokio {
            world.use_tokio().await;
        }
        let done = Arc::new(AtomicU32::new(0));
        for node in world.cluster(HOSTS as usize, |node: &Node| node.add_service(Echo)).await {
            let caller = call_next(node.clone(), work, tasks, done.clone());
            match tasks {
                Tasks::Node => node.spawn(caller),
                Tasks::Tokio => node.spawn(async { drop(tokio::spawn(caller)) }),
            }
        }
        world.run_for(work.lasts).await;
        assert_eq!(done.load(Ordering::Relaxed), HOSTS);
    });
    runs.into_inner()
}

async fn call_next(node: Node, work: Work, tasks: Tasks, done: Arc<AtomicU32>) {
    let next = node.client::<Echo>(node.id().get() % u64::from(HOSTS) + 1);
    for number in 0..work.calls.into() {
        match tasks {
            Tasks::Node => node.sleep(work.pause).await,
            Tasks::Tokio => tokio::time::sleep(work.pause).await,
        }
        assert_eq!(*next.call(&Ping(number)).await.expect("answered"), number);
    }
    done.fetch_add(1, Ordering::Relaxed);
}
