//! Single reads and writes on three processes, beside Valkey with two replicas.

mod chinwag;
pub mod durable;
mod keys;
mod valkey;

use std::process::Child;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use chinwag_core::rng::Rng;
use tokio::task::JoinSet;
use tokio::time::Instant;

pub use self::chinwag::serve_if_replica;
use self::keys::{Chooser, Keys};
use super::{Fault, Plan};
use crate::table::{Better, Role, Table};

const VALUE: [u8; 100] = [b'v'; 100];
const TASKS_MAX: usize = 64;

const ABOUT: &str = "Three processes on loopback hold 100,000 keys of 16 bytes and values of 100. \
    Each task reads or overwrites one random key at a time. chinwag's tasks run in the first \
    replica, at `Quorum`. Valkey's run in a fourth process, with a connection each and no \
    pipelining. Its reads ask only the primary, and its writes `WAIT` for one of two replicas; \
    durable ones also use `appendfsync always` and `WAITAOF`. Contended puts go to ten keys, which \
    the second replica keeps writing too. First gets read keys that were never read, and repeated \
    gets read those keys again.";
const NO_VALKEY: &str = "Valkey was not measured: there is no `valkey-server` on `PATH`.";

#[derive(Clone, Copy, PartialEq, Eq)]
enum Medium {
    Memory,
    Disk,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Operation {
    Put,
    FirstGet,
    RepeatedGet,
}

/// The heading of each column, its operation and its number of tasks.
const COLUMNS: [(&str, Operation, usize); 6] = [
    ("puts, 64 tasks", Operation::Put, TASKS_MAX),
    ("puts, one task", Operation::Put, 1),
    ("first gets, 64 tasks", Operation::FirstGet, TASKS_MAX),
    ("repeated gets, 64 tasks", Operation::RepeatedGet, TASKS_MAX),
    ("first gets, one task", Operation::FirstGet, 1),
    ("repeated gets, one task", Operation::RepeatedGet, 1),
];
const CONTENDED_KEYS: u64 = 10;

/// One task's access to a store.
trait Client: Send + 'static {
    /// Fails unless a put has two copies, or a get finds [`VALUE`].
    fn run(
        &mut self,
        operation: Operation,
        key: &str,
    ) -> impl Future<Output = Result<(), Fault>> + Send;
}

/// A child process that is killed when it is dropped.
struct Process(Child);

impl Drop for Process {
    fn drop(&mut self) {
        let _has_ended = self.0.kill().and_then(|()| self.0.wait());
    }
}

/// Runs the measurements of `plan` and returns their table. The program must begin with
/// [`serve_if_replica`], because it is started again for the other replicas.
///
/// # Errors
/// When a contender does not start, or one of its operations fails.
pub fn run(plan: &Plan) -> Result<Table, Fault> {
    tokio::runtime::Runtime::new()?.block_on(measure(plan))
}

#[expect(clippy::print_stderr, reason = "the printed table has no notes")]
async fn measure(plan: &Plan) -> Result<Table, Fault> {
    let (keys, millis) = if plan.is_quick { (1_000, 50) } else { (100_000, 1_000) };
    let (time, version) = (Duration::from_millis(millis), valkey::version());
    let mut table = Table::new(
        "store-single",
        "Reads and writes on three processes",
        "operations a second",
        Better::Higher,
    )
    .about(ABOUT)
    .base("chinwag, in memory");
    if version.is_none() {
        eprintln!("{NO_VALKEY}");
        table = table.about(&format!("{ABOUT} {NO_VALKEY}"));
    }
    for (medium, role, label) in
        [(Medium::Memory, Role::Main, "in memory"), (Medium::Disk, Role::Chinwag, "durable")]
    {
        let (mut ours, name) =
            (chinwag::Cluster::start(medium, keys).await?, format!("chinwag, {label}"));
        let theirs = match &version {
            Some(version) => Some((
                valkey::Cluster::start(medium, keys).await?,
                format!("Valkey {version}, {label}"),
            )),
            None => None,
        };
        let mut chooser = Chooser::new(keys, plan.rounds);
        // The contenders alternate, so that a slowdown of the host affects both.
        for (column, operation, tasks) in COLUMNS.repeat(plan.rounds) {
            let keys = &chooser.choose(operation);
            table
                .cell(role, &name, column)
                .push(load(ours.clients(tasks), operation, keys, time).await?.rate);
            if let Some((theirs, name)) = &theirs {
                let rate = load(theirs.clients(tasks).await?, operation, keys, time).await?.rate;
                table.cell(Role::Peer, name, column).push(rate);
            }
        }
        ours.contend()?;
        let contended = Keys::all(CONTENDED_KEYS);
        for _ in 0..plan.rounds {
            let rate = load(ours.clients(TASKS_MAX), Operation::Put, &contended, time).await?.rate;
            table.cell(role, &name, "contended puts").push(rate);
        }
        ours.stop().await;
    }
    Ok(table)
}

/// The result of one measurement.
struct Load {
    /// Operations a second.
    rate: f64,
    slowest: Duration,
}

/// Runs a task for each client for `time`, or for first gets until each key was read.
async fn load(
    clients: Vec<impl Client>,
    operation: Operation,
    keys: &Keys,
    time: Duration,
) -> Result<Load, Fault> {
    /// Each task has new keys. Otherwise reads would find theirs among the latest writes.
    static SEED: AtomicU64 = AtomicU64::new(0);
    let begun = Instant::now();
    let mut tasks = JoinSet::<Result<_, Fault>>::new();
    let task_count = clients.len();
    for (index, mut client) in clients.into_iter().enumerate() {
        let rng = Rng::new(SEED.fetch_add(1, Ordering::Relaxed));
        let keys = keys.of_task(operation, index, task_count, rng);
        tasks.spawn(async move {
            let mut count = 0_u64;
            let mut slowest = Duration::ZERO;
            let mut elapsed = begun.elapsed();
            for key in keys {
                client.run(operation, &key).await?;
                let before = std::mem::replace(&mut elapsed, begun.elapsed());
                slowest = slowest.max(elapsed - before);
                count += 1;
                if elapsed >= time && operation != Operation::FirstGet {
                    break;
                }
            }
            Ok((count, slowest))
        });
    }
    let results = tasks.join_all().await.into_iter().collect::<Result<Vec<_>, _>>()?;
    let count: u64 = results.iter().map(|(count, _)| count).sum();
    let slowest = results.iter().map(|(_, slowest)| *slowest).max().unwrap_or_default();
    Ok(Load { rate: count as f64 / begun.elapsed().as_secs_f64(), slowest })
}

fn key(number: u64) -> String {
    format!("key:{number:012}")
}
