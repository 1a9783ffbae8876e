//! The cost of watchers on one replica: to start one, and to write beside idle ones.

use std::net::Ipv4Addr;

use chinwag_store::limits::BATCH_MAX;
use chinwag_store::{Consistency, MemoryStorage, StoreExtension};
use chinwag_tokio::Node;
use tokio::time::Instant;

use super::{Fault, Plan};
use crate::table::{Better, Role, Table};

const PUTS: u32 = 10_000;
const ABOUT: &str = "One replica in memory has a million keys. Each watch covers ten of them, and \
    writes wait while it starts. The puts are local, and change no watched key.";

/// Runs the measurements of `plan` and returns their table.
///
/// # Errors
/// When the replica fails.
pub fn run(plan: &Plan) -> Result<Table, Fault> {
    tokio::runtime::Builder::new_current_thread().enable_all().build()?.block_on(measure(plan))
}

async fn measure(plan: &Plan) -> Result<Table, Fault> {
    let node = Node::builder(1, (Ipv4Addr::LOCALHOST, 0).into()).start().await?;
    let keyspace =
        node.add_extension(StoreExtension::new(MemoryStorage::new())).await?.keyspace("bench")?;
    let watch = |number: usize| keyspace.watch(format!("{number:06}"));
    let mut idle = Vec::from_iter((0..1_000).map(watch));
    let keys = if plan.is_quick { 20_000 } else { 1_000_000 };
    for first in (0..keys).step_by(BATCH_MAX) {
        let batch = (first..keys).take(BATCH_MAX).map(|number| (format!("{number:07}"), "x"));
        keyspace.put_many(batch, Consistency::None).await?;
    }
    let mut table =
        Table::new("store-watches", "Watchers", "microseconds", Better::Lower).about(ABOUT);
    let mut record = |column, begun: Instant, count| {
        table
            .cell(Role::Main, "chinwag", column)
            .push(begun.elapsed().as_secs_f64() * 1e6 / f64::from(count));
    };
    for round in 0..plan.rounds {
        let begun = Instant::now();
        let _watcher = watch(1_000 + round);
        record("start of a watch", begun, 1);
    }
    for column in ["put beside 1,000 watchers", "put beside none"] {
        for _ in 0..plan.rounds {
            let begun = Instant::now();
            for number in PUTS..2 * PUTS {
                keyspace.put(format!("{number:07}"), "y", Consistency::None).await?;
            }
            record(column, begun, PUTS);
        }
        idle.clear();
    }
    node.shutdown().await;
    Ok(table)
}
