//! [`Trial`]: one run of a case at one size, and the [`Meter`] of its cost.

use std::error::Error;
use std::net::Ipv4Addr;
use std::path::PathBuf;
use std::sync::Mutex;
use std::time::Duration;

use chinwag_benches::harness::process_cpu_time;
use chinwag_core::rng::{Rng, mix};
use chinwag_sim::{World, check};
use chinwag_tokio::{Config, Node};
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use peak_alloc::PeakAlloc;
use serde::{Deserialize, Serialize};

#[global_allocator]
static HEAP: PeakAlloc = PeakAlloc;

/// The limit of every wait in real time.
pub(crate) const PATIENCE: Duration = Duration::from_mins(5);

/// The number of operations that [`each`] keeps in flight.
const CLIENTS: usize = 64;

pub(crate) type Outcome<T = Cost> = Result<T, Box<dyn Error + Send + Sync>>;

/// The inputs of one run of a case.
pub(crate) struct Trial {
    /// The N in the case's name.
    pub(crate) size: usize,
    pub(crate) seed: u64,
    /// The path of the program `chinwag`.
    pub(crate) tool: Option<PathBuf>,
}

impl Trial {
    pub(crate) fn rng(&self) -> Rng {
        Rng::new(self.seed)
    }

    /// Returns `count` different random numbers. Each call begins with the same ones.
    pub(crate) fn numbers(&self, count: usize) -> Vec<u64> {
        let first = mix(self.seed);
        (0..).take(count).map(|index| mix(first.wrapping_add(index))).collect()
    }

    /// Returns [`Trial::numbers`] as keys of 16 bytes, so that none is a prefix of another.
    pub(crate) fn keys(&self, count: usize) -> Vec<String> {
        self.numbers(count).iter().map(|number| format!("{number:016x}")).collect()
    }

    /// Runs `case` on one thread of tokio.
    pub(crate) fn on_tokio(&self, case: impl AsyncFnOnce(&Self) -> Outcome) -> Outcome {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        runtime.block_on(async { tokio::time::timeout(PATIENCE, case(self)).await? })
    }

    /// Runs `case` in the simulator, which runs it twice. Returns the cost of the second run.
    pub(crate) fn simulated(&self, case: impl AsyncFn(&Self, &World) -> Outcome + Sync) -> Outcome {
        let last = Mutex::new(None);
        check(self.seed..self.seed + 1, |world| {
            let last = &last;
            let case = &case;
            async move {
                let cost = case(self, &world).await.expect("the case succeeds");
                *last.lock().expect("no panic") = Some(cost);
            }
        });
        Ok(last.into_inner()?.ok_or("the story has not run")?)
    }
}

/// The cost of the measured part of a trial.
#[derive(Clone, Copy, Serialize, Deserialize)]
pub(crate) struct Cost {
    pub(crate) cpu_ms: f64,
    pub(crate) memory_kb: f64,
}

/// A measurement of the whole process. A case starts it after its set-up.
pub(crate) struct Meter {
    cpu_time: Duration,
    heap_len: usize,
}

impl Meter {
    pub(crate) fn start() -> Self {
        HEAP.reset_peak_usage();
        Self { heap_len: HEAP.current_usage(), cpu_time: process_cpu_time() }
    }

    pub(crate) fn stop(self) -> Cost {
        let cpu_time = process_cpu_time() - self.cpu_time;
        let heap_len = HEAP.peak_usage().saturating_sub(self.heap_len);
        Cost { cpu_ms: cpu_time.as_secs_f64() * 1e3, memory_kb: heap_len as f64 / 1e3 }
    }
}

/// Starts nodes with the ids 1 to `count` on loopback, and waits until all see all.
pub(crate) async fn cluster(count: usize) -> Outcome<Vec<Node>> {
    let mut nodes = Vec::new();
    for id in (1..).take(count) {
        nodes.push(start_node(id, nodes.first()).await?);
    }
    for node in &nodes {
        node.wait_for(|view| view.live() == count, PATIENCE).await?;
    }
    Ok(nodes)
}

/// Starts a node on loopback, which joins `seed`.
pub(crate) async fn start_node(id: u64, seed: Option<&Node>) -> Outcome<Node> {
    // The bench's load must not get a slow node declared dead.
    let config = Config { pause_forgiven: PATIENCE, ..Config::local() };
    let builder = Node::builder(id, (Ipv4Addr::LOCALHOST, 0).into()).config(config);
    Ok(builder.seeds(seed.map(|node| node.local_addr().to_string())).start().await?)
}

/// Runs `operation` for each of `items`, as [`CLIENTS`] clients would.
pub(crate) async fn each<I, T, E, F>(
    items: impl IntoIterator<Item = I>,
    operation: impl FnMut(I) -> F,
) -> Result<(), E>
where
    F: Future<Output = Result<T, E>>,
{
    let results = stream::iter(items).map(operation).buffer_unordered(CLIENTS);
    results.try_for_each(async |_| Ok(())).await
}

/// Runs each of `tasks` in a task of its own.
pub(crate) async fn spawn_all<T: Send + 'static>(
    tasks: impl Iterator<Item: Future<Output = Outcome<T>> + Send + 'static>,
) -> Outcome<Vec<T>> {
    let mut outputs = Vec::new();
    for task in Vec::from_iter(tasks.map(tokio::spawn)) {
        outputs.push(task.await??);
    }
    Ok(outputs)
}

/// Waits in real time until `is_done`.
pub(crate) async fn until(is_done: impl Fn() -> bool) {
    while !is_done() {
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
}

/// Lets `world` run until `is_done`.
pub(crate) async fn run_until(world: &World, is_done: impl Fn() -> bool) {
    let deadline = world.now() + PATIENCE;
    while !is_done() {
        assert!(world.now() < deadline, "the case is stuck");
        world.run_for(Duration::from_millis(100)).await;
    }
}
