//! Durable stores under a load that lasts for several checkpoints.

use std::time::Duration;

use super::keys::Chooser;
use super::{COLUMNS, Load, Medium, Operation, TASKS_MAX, chinwag, load, valkey};
use crate::store::{Fault, Plan};
use crate::table::{Better, Role, Table};

/// Measures chinwag and Valkey with each number of keys. Returns the tables of the rates and of the
/// slowest puts.
///
/// # Errors
/// When a contender does not start, or one of its operations fails.
pub fn run(plan: &Plan, keys: &[u64]) -> Result<Vec<Table>, Fault> {
    let runtime = tokio::runtime::Runtime::new()?;
    let mut tables = Vec::new();
    for &keys in keys {
        tables.extend(runtime.block_on(measure(plan, keys))?);
    }
    Ok(tables)
}

async fn measure(plan: &Plan, keys: u64) -> Result<[Table; 2], Fault> {
    let title = format!("Durable stores with {keys} keys");
    let table = |id, unit, better| Table::new(&format!("store-{id}-{keys}"), &title, unit, better);
    let mut rates = table("durable", "operations a second", Better::Higher);
    let mut stalls = table("stalls", "ms of the slowest put", Better::Lower);
    let ours = chinwag::Cluster::start(Medium::Disk, keys).await?;
    let theirs = match valkey::version() {
        Some(_) => Some(valkey::Cluster::start(Medium::Disk, keys).await?),
        None => None,
    };
    let unit = Duration::from_millis(if plan.is_quick { 50 } else { 1_000 });
    let mut chooser = Chooser::new(keys, plan.rounds);
    for (column, operation, tasks) in COLUMNS.repeat(plan.rounds) {
        let keys = &chooser.choose(operation);
        let is_put = matches!(operation, Operation::Put);
        let time = if is_put && tasks == TASKS_MAX { 6 * unit } else { unit };
        let mut note = |role, name, load: Load| {
            rates.cell(role, name, column).push(load.rate);
            if is_put {
                // One value for all rounds, because a median would hide the worst.
                let cell = stalls.cell(role, name, column);
                let earlier = cell.pop().unwrap_or(0.0);
                cell.push(earlier.max(load.slowest.as_secs_f64() * 1e3));
            }
        };
        note(Role::Main, "chinwag", load(ours.clients(tasks), operation, keys, time).await?);
        if let Some(cluster) = &theirs {
            note(
                Role::Peer,
                "Valkey",
                load(cluster.clients(tasks).await?, operation, keys, time).await?,
            );
        }
    }
    ours.stop().await;
    Ok([rates, stalls])
}
