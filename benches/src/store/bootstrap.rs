//! A new replica with a file catches up with two that hold many small documents in memory.

use std::fs;
use std::net::Ipv4Addr;
use std::time::Duration;

use chinwag_store::{
    Document, Key, MemoryStorage, RedbStorage, Storage, Store, StoreExtension, Version,
};
use chinwag_tokio::{Bytes, Config, Node, Timestamp};
use tokio::time::Instant;

use super::{Fault, PATIENCE};
use crate::table::{Better, Role, Table};

const VALUE: [u8; 100] = [7; 100];

const ABOUT: &str = "A third replica with an empty file catches up with two that hold so many \
    documents in memory, over loopback. Each document has a key of 8 bytes and a value of 100. \
    Figures are for one document, so equal columns mean linear growth. Bytes sent are all that the \
    new replica receives. Bytes written are those of its writer thread, and are known on Linux only.";

/// Measures the bootstrap of each number of keys, and returns the table.
///
/// # Errors
/// When the new replica fails, or is ready without all documents.
pub fn run(sizes: &[u64]) -> Result<Table, Fault> {
    let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().build()?;
    let title = "Bootstrap of a replica";
    let mut table =
        Table::new("store-bootstrap", title, "for each document", Better::Lower).about(ABOUT);
    for &keys in sizes {
        let Cost { time, sent, written } = runtime.block_on(measure(keys))?;
        let written = written.map(|bytes| ("bytes written", bytes as f64));
        let rows = [("microseconds", time.as_secs_f64() * 1e6), ("bytes sent", sent as f64)];
        for (name, total) in rows.into_iter().chain(written) {
            table.add(Role::Chinwag, name, &format!("{keys} keys"), vec![total / keys as f64]);
        }
    }
    Ok(table)
}

struct Cost {
    time: Duration,
    sent: u64,
    written: Option<u64>,
}

async fn measure(keys: u64) -> Result<Cost, Fault> {
    let mut nodes: Vec<Node> = Vec::new();
    for id in 1..=3_u64 {
        // The benchmark's load must not get a slow node declared dead.
        let config = Config { pause_forgiven: Duration::from_hours(1), ..Config::local() };
        let builder = Node::builder(id, (Ipv4Addr::LOCALHOST, 0).into()).cluster("bench");
        let seed = nodes.first().map(|first| first.local_addr().to_string());
        nodes.push(builder.config(config).seeds(seed).start().await?);
    }
    for node in &nodes {
        node.wait_for(|view| view.live() == 3, PATIENCE).await?;
    }
    for node in &nodes[..2] {
        open_filled(node, keys).await?.ready().await?;
    }
    let directory = tempfile::tempdir()?;
    let storage = RedbStorage::open(directory.path().join("new")).await?;
    let begun = Instant::now();
    let store = nodes[2].add_extension(StoreExtension::new(storage).replicas_at_least(1)).await?;
    store.ready().await?;
    let (time, stats, written) = (begun.elapsed(), store.stats(), bytes_written());
    for node in nodes {
        node.shutdown().await;
    }
    if stats.documents != keys {
        return Err(format!("ready with {} of {keys} documents", stats.documents).into());
    }
    Ok(Cost { time, sent: stats.bytes_in, written })
}

async fn open_filled(node: &Node, keys: u64) -> Result<Store, Fault> {
    let version = Version { stamp: Timestamp::from_raw(1), node: 1.into() };
    let document = Document { version, value: Some(Bytes::from_static(&VALUE)) };
    let storage = MemoryStorage::new();
    storage
        .merge("bench", (0..keys).map(|key| (Key::from(key), document.clone())).collect())
        .await?;
    Ok(node.add_extension(StoreExtension::new(storage).replicas_at_least(1)).await?)
}

/// Returns the bytes that the writer thread of the only open `RedbStorage` has written.
fn bytes_written() -> Option<u64> {
    let mut threads = fs::read_dir("/proc/self/task").ok()?.flatten().map(|thread| thread.path());
    let writer = threads.find(|thread| {
        fs::read_to_string(thread.join("comm")).is_ok_and(|name| name.trim() == "chinwag-redb")
    })?;
    let counts = fs::read_to_string(writer.join("io")).ok()?;
    counts.lines().find_map(|line| line.strip_prefix("wchar: "))?.parse().ok()
}
