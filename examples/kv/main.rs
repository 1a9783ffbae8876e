//! One node of a replicated store: the example `agent` with the store extension.
//! `cargo run --example kv --features store -- --demo` runs three of them, through `kill -9` of one
//! and of all, and then restores them from a backup.
//!
//! ```text
//! kv --id N --listen ADDR [--seed HOST:PORT]... [--data FILE] [--replicas-at-least N]
//!    [..as an agent]
//! ```
//!
//! In a cluster or beyond loopback, give every node the number of nodes as `--replicas-at-least`.
//! Beyond loopback, a new cluster with `--data` waits for `chinwag init`.
//!
//! With `--data` the documents are kept in that file and survive a crash. Without it they are in
//! memory. The program prints the agent's events, and an `opened` event with the number of
//! `documents` and `tombstones` found at the start. It adds these commands to the agent's, each
//! answered by one line:
//!
//! | command | fields of the answer |
//! |---|---|
//! | `put KEY TEXT` | `replicas`: how many have it; `version` |
//! | `get KEY` | `text`, null if there is none |
//! | `delete KEY` | as `put` |
//! | `fill COUNT` | writes so many documents, `fill-0` and on; `replicas` of the last batch |
//! | `export FILE` | writes a backup to a new file; `documents`: how many it has |
//! | `import FILE` | writes the documents of a backup again; `documents` |
//! | `at LEVEL` | `level` for what follows: at first `quorum`. `none` is this replica alone |
//! | `contents` | `documents`, `tombstones`, `digest`, `replicas`, `ready`, `caught_up` |
//!
//! In `contents`, two replicas with the same documents have the same `digest`. `replicas` has the
//! ids of the other live ones, and `ready` says how many vote. An export needs `caught_up`.
//!
//! The reply to a failed command has `error`. A failed write also has `kept`: `no`, `yes` or
//! `maybe`.

mod args;
mod backup;
mod commands;
mod demo;

use std::num::NonZeroUsize;
use std::path::PathBuf;
use std::process::ExitCode;
use std::sync::Arc;

use chinwag::admin::Admin;
use chinwag::store::{MemoryStorage, RedbError, RedbStorage, Storage, Store, StoreExtension};
use chinwag::{Node, Runtime};
use chinwag_agent::agent::args::Args;
use chinwag_agent::agent::output::Output;
use chinwag_agent::agent::{self, Echo, Greeter, Started};
use chinwag_agent::process::Program;
use serde_json::json;

use args::Mode;
use commands::Commands;

/// The number of entries read from the storage at a time.
const PAGE_LEN: usize = 1_024;

/// Starts the node of this process. It joins its seeds in the background.
async fn start(args: Args, runtime: Arc<dyn Runtime>) -> Started {
    let builder = Node::builder(args.id, args.listen).cluster(&args.cluster).seeds(&args.seeds);
    let (node, events) = args.apply_options(builder)?.start_watched_on(runtime).await?;
    node.add_service(Echo::new(node.clock()))?;
    node.add_service(Greeter)?;
    node.add_extension(Admin::default()).await?; // answers the command-line tool `chinwag`
    Ok((node, events))
}

/// The contents of a storage before its node announced that it has a store.
#[derive(Default)]
struct InitialContents {
    documents: u64,
    tombstones: u64,
}

async fn open(
    node: &Node,
    data: Option<PathBuf>,
    replicas_min: Option<NonZeroUsize>,
) -> Result<(Store, InitialContents), String> {
    let (extension, held) = match data {
        Some(file) => {
            let cannot = |error: RedbError| format!("cannot open {}: {error}", file.display());
            let storage = RedbStorage::open(&file).await.map_err(cannot)?;
            let held = held(&storage).await.map_err(cannot)?;
            (StoreExtension::new(storage), held)
        }
        None => (StoreExtension::new(MemoryStorage::new()), InitialContents::default()),
    };
    let extension = match replicas_min {
        Some(count) => extension.replicas_at_least(count.get()),
        None => extension,
    };
    let store = node.add_extension(extension).await.map_err(|error| error.to_string())?;
    Ok((store, held))
}

async fn held<S: Storage>(storage: &S) -> Result<InitialContents, S::Error> {
    let mut held = InitialContents::default();
    let mut after = None;
    loop {
        let page = storage.scan(commands::KEYSPACE, after.as_ref(), PAGE_LEN).await?;
        let tombstones = page.iter().filter(|entry| entry.is_tombstone).count();
        held.tombstones += tombstones as u64;
        held.documents += (page.len() - tombstones) as u64;
        match page.last() {
            Some(last) if page.len() == PAGE_LEN => after = Some(last.key.clone()),
            _ => return Ok(held),
        }
    }
}

pub(crate) fn main() -> ExitCode {
    let args = match args::parse() {
        Ok(Mode::Node(args)) => *args,
        Ok(Mode::Demo(args)) => return demo::main(Program::this_as("node"), args),
        Err(exit) => return exit,
    };
    agent::run(args.agent, start, async |node: &Node, output: &Output| {
        let (store, held) = open(node, args.data, args.replicas_at_least).await?;
        output
            .event("opened", json!({ "documents": held.documents, "tombstones": held.tombstones }))
            .await;
        let commands = Commands::new(store)?;
        Ok(async move |line: &str| commands.answer(line).await)
    })
}
