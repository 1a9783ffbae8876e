//! The cost of a key when one file is filled.

use std::time::Duration;

use chinwag_core::rng::mix;
use chinwag_store::limits::BATCH_MAX;
use chinwag_store::{Bytes, Document, Key, RedbStorage, Storage, Version};
use chinwag_tokio::Timestamp;
use cpu_time::ProcessTime;
use futures_lite::future::block_on;
use tokio::time::Instant;

use super::Fault;
use crate::table::{Better, Role, Table};

const ABOUT: &str = "Batches of 1,024 keys of 16 bytes, with values of 100, go into one new file. \
    The time includes closing it and opening it again, which empties its journal.";

#[derive(Clone, Copy)]
enum Order {
    Ascending,
    Random,
}

const ROWS: [(&str, Order); 2] = [("ascending", Order::Ascending), ("random", Order::Random)];

struct Cost {
    time: Duration,
    cpu_time: Duration,
    file_len: u64,
}

/// Fills files with each number of `keys`. Returns the tables of time, CPU time and size.
///
/// # Errors
/// When the disk fails.
pub fn run(keys: &[u64]) -> Result<Vec<Table>, Fault> {
    let table = |id, unit| Table::new(id, "Filling a file", unit, Better::Lower).about(ABOUT);
    let mut times = table("store-filling", "µs a key");
    let mut cpu_times = table("store-filling-cpu", "CPU µs a key");
    let mut sizes = table("store-filling-size", "bytes of the file for each key");
    for &count in keys {
        let column = format!("{count} keys");
        for (row, order) in ROWS {
            let cost = block_on(fill(count, order))?;
            let note = |table: &mut Table, total: f64| {
                table.cell(Role::Chinwag, row, &column).push(total / count as f64);
            };
            note(&mut times, cost.time.as_secs_f64() * 1e6);
            note(&mut cpu_times, cost.cpu_time.as_secs_f64() * 1e6);
            note(&mut sizes, cost.file_len as f64);
        }
    }
    Ok(vec![times, cpu_times, sizes])
}

async fn fill(count: u64, order: Order) -> Result<Cost, Fault> {
    let folder = tempfile::tempdir()?;
    let path = folder.path().join("store");
    let storage = RedbStorage::open(&path).await?;
    let version = Version { stamp: Timestamp::from_raw(1), node: 1.into() };
    let document = Document { version, value: Some(Bytes::from_static(&[b'v'; 100])) };
    let began = Instant::now();
    let cpu_began = ProcessTime::now();
    for first in (0..count).step_by(BATCH_MAX) {
        let mut batch = Vec::new();
        for number in (first..count).take(BATCH_MAX) {
            let number = match order {
                Order::Ascending => number,
                Order::Random => mix(number),
            };
            batch.push((Key::new(format!("{number:016x}"))?, document.clone()));
        }
        storage.merge("bench", batch).await?;
    }
    drop(storage);
    drop(RedbStorage::open(&path).await?);
    Ok(Cost {
        time: began.elapsed(),
        cpu_time: cpu_began.elapsed(),
        file_len: path.metadata()?.len(),
    })
}
