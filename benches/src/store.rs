//! Writes to a replicated store on three nodes in one process, over loopback, each acknowledged by
//! all three replicas.
//!
//! Documents have 64 bytes. There are three workloads: batches, many concurrent writers, and one
//! sequential writer. Each replica's documents are counted afterwards, so a contender fails if it
//! acknowledges writes that it has not stored.

mod bench;
pub mod bootstrap;
mod contenders;
pub mod filling;
pub mod processes;
pub mod watches;

use std::error::Error;
use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};

pub use self::bench::main;
use self::contenders::{Durable, Memory};
use crate::table::{Better, Role, Table};

/// The value of every document.
pub const VALUE: [u8; 64] = *b"a small document of sixty-four bytes, as a counter or a session ";
/// The number of documents per batch.
const BATCH: u64 = 1_000;
/// The number of concurrent writers in [`Way::Writers`].
const WRITERS: u64 = 64;
/// The interval for polling replicas until they have all documents or [`PATIENCE`] has passed.
pub const LOOK_EVERY: Duration = Duration::from_millis(5);
/// The longest wait for the replicas.
pub const PATIENCE: Duration = Duration::from_secs(30);

/// An error that ends the bench.
pub type Fault = Box<dyn Error + Send + Sync>;

/// The extent of the measurements.
pub struct Plan {
    /// The number of rounds per cell. The median is reported.
    pub rounds: usize,
    /// Whether to write only a tenth of the documents.
    pub is_quick: bool,
}

/// Three replicas, written to through the first.
pub trait Replicas: Send + Sync + Sized + 'static {
    /// The name of their row.
    const NAME: &'static str;
    /// Whether writes wait for a disk. If so, the sequential workload makes fewer of them.
    const IS_DURABLE: bool;

    /// Starts the replicas, and waits until they know each other.
    fn start() -> impl Future<Output = Result<Self, Fault>> + Send;
    /// Puts these keys in one call, at `All`.
    fn put_many(
        &self,
        keys: std::ops::Range<u64>,
    ) -> impl Future<Output = Result<(), Fault>> + Send;
    /// Puts one key, at `All`.
    fn put(&self, key: u64) -> impl Future<Output = Result<(), Fault>> + Send;
    /// Counts the keys below `keys` that each replica holds locally, and returns the minimum.
    fn held(&self, keys: u64) -> impl Future<Output = Result<u64, Fault>> + Send;
    /// Stops the replicas.
    fn stop(self) -> impl Future<Output = ()> + Send;
}

/// A write workload.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Way {
    Batches,
    Writers,
    OneByOne,
}

impl Way {
    const EVERY: [Self; 3] = [Self::Batches, Self::Writers, Self::OneByOne];

    fn documents(self, is_durable: bool, is_quick: bool) -> u64 {
        let documents = match (self, is_durable) {
            (Self::Batches | Self::Writers, _) => 10_000,
            (Self::OneByOne, false) => 2_000,
            (Self::OneByOne, true) => 200,
        };
        if is_quick { documents / 10 } else { documents }
    }

    /// Returns the column heading.
    fn name(self) -> String {
        match self {
            Self::Batches => format!("in batches of {BATCH}"),
            Self::Writers => format!("by {WRITERS} writers"),
            Self::OneByOne => "one by one".into(),
        }
    }
}

/// One round of a contender. It returns the documents per second of each [`Way`].
type Round = Pin<Box<dyn Future<Output = Result<Vec<f64>, Fault>>>>;

/// A contender in the table of puts.
#[derive(Clone, Copy)]
pub struct Row {
    role: Role,
    name: &'static str,
    /// Starts a round, which is quick if the argument is true.
    round: fn(bool) -> Round,
}

impl Row {
    /// Returns the row of the replicas `R`.
    pub const fn of<R: Replicas>(role: Role) -> Self {
        Self { role, name: R::NAME, round: |is_quick| Box::pin(round::<R>(is_quick)) }
    }
}

const ABOUT: &str = "Documents of 64 bytes a second that three replicas on loopback, in one \
    process, have all acknowledged (`All`): 10,000 in batches of 1,000, 10,000 by 64 writers at \
    once, 2,000 by one writer that waits for each (200 where each waits for a disk). What was \
    acknowledged is counted on every replica afterwards. The durable row writes to three files on \
    one disk and syncs them; datacake's store has no durable storage of its own.";

/// Runs the measurements of `plan` and returns their table.
///
/// # Errors
/// When a contender fails, or has less than it acknowledged.
pub fn run(plan: &Plan, peers: &[Row]) -> Result<Table, Fault> {
    let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().build()?;
    let rows =
        [&[Row::of::<Memory>(Role::Main), Row::of::<Durable>(Role::Chinwag)], peers].concat();
    let mut table =
        Table::new("store-puts", "Puts on three replicas", "documents a second", Better::Higher)
            .about(ABOUT)
            .base(Memory::NAME);

    // The contenders alternate, so that a slowdown of the host affects all of them.
    for _ in 0..plan.rounds {
        for row in &rows {
            let rates = runtime.block_on((row.round)(plan.is_quick))?;
            for (way, rate) in Way::EVERY.into_iter().zip(rates) {
                table.cell(row.role, row.name, &way.name()).push(rate);
            }
        }
    }
    Ok(table)
}

async fn round<R: Replicas>(is_quick: bool) -> Result<Vec<f64>, Fault> {
    let replicas = Arc::new(R::start().await?);
    // Open the connections and warm up.
    replicas.put_many(0..BATCH).await?;

    let mut next = BATCH;
    let mut rates = Vec::new();
    for way in Way::EVERY {
        let documents = way.documents(R::IS_DURABLE, is_quick);
        let begun = Instant::now();
        write(&replicas, way, next..next + documents).await?;
        rates.push(documents as f64 / begun.elapsed().as_secs_f64());
        next += documents;
    }

    let begun = Instant::now();
    while replicas.held(next).await? < next {
        if begun.elapsed() > PATIENCE {
            return Err(format!("{}: a replica lacks what it acknowledged", R::NAME).into());
        }
        sleep(LOOK_EVERY).await;
    }
    Arc::into_inner(replicas).ok_or("a writer is left")?.stop().await;
    Ok(rates)
}

async fn write<R: Replicas>(
    replicas: &Arc<R>,
    way: Way,
    keys: std::ops::Range<u64>,
) -> Result<(), Fault> {
    match way {
        Way::Batches => {
            let mut first = keys.start;
            while first < keys.end {
                let end = keys.end.min(first + BATCH);
                replicas.put_many(first..end).await?;
                first = end;
            }
        }
        Way::Writers => {
            let next = Arc::new(AtomicU64::new(keys.start));
            let mut writers = JoinSet::new();
            for _ in 0..WRITERS {
                let (replicas, next, end) = (replicas.clone(), next.clone(), keys.end);
                writers.spawn(async move {
                    loop {
                        let key = next.fetch_add(1, Ordering::Relaxed);
                        if key >= end {
                            return Ok(());
                        }
                        replicas.put(key).await?;
                    }
                });
            }
            while let Some(written) = writers.join_next().await {
                let written: Result<(), Fault> = written?;
                written?;
            }
        }
        Way::OneByOne => {
            for key in keys {
                replicas.put(key).await?;
            }
        }
    }
    Ok(())
}
