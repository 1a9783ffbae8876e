//! Checks that the release opens the files that the tree writes: new and migrated ones, closed and
//! unclosed, a recovered log, and a backup.
//!
//! Its arguments are a step and a folder. The tree runs `create`, the release `open`, and the tree
//! `reopen`. All run in the root of the repository.

use std::fs;
use std::path::Path;
use std::time::Duration;

use chinwag_openraft::{RedbLog, Replicated, StateMachine};
use chinwag_store::{Document, Key, RedbStorage, Storage};
use chinwag_tokio::Node;

use crate::Outcome;

/// Files without a journal. The log has the commands 0 to 19.
const PLAIN_STORE: &str = "tests/upgrade/golden/f4f2c7d/store.redb";
const PLAIN_LOG: &str = "tests/upgrade/golden/b9e977b3/raft/1.redb";
/// The first value is too long for the journal, so redb saves it. The second stays in the journal.
const MARKS: [(&str, usize); 2] = [("long", 2 << 20), ("short", 10)];

#[tokio::main]
pub async fn run(args: &[String]) -> Outcome {
    let [step, folder] = args else { return Err("STEP FOLDER".into()) };
    let folder = Path::new(folder).join("files");
    match step.as_str() {
        "create" => create(&folder).await,
        "open" => open(&folder).await,
        "reopen" => reopen(&folder).await,
        _ => Err("create, open or reopen".into()),
    }
}

async fn create(folder: &Path) -> Outcome {
    fs::create_dir(folder)?;
    fs::copy(PLAIN_STORE, folder.join("migrated.redb"))?;
    fs::copy(PLAIN_LOG, folder.join("migrated.raft"))?;

    for name in ["new", "migrated"] {
        let store_path = folder.join(format!("{name}.redb"));
        let storage = RedbStorage::open(&store_path).await?;
        for (mark, len) in MARKS {
            storage.save_mark(mark, vec![7; len].into()).await?;
        }
        copy_unclosed(&store_path)?;

        let log_path = folder.join(format!("{name}.raft"));
        let log = RedbLog::open(&log_path).await?;
        copy_unclosed(&log_path)?;
        log.close().await?;
    }

    let recovered = folder.join("recovered.raft");
    Replicated::recover(PLAIN_LOG, &recovered, 1, History::default()).await?;
    let (node, group) = start(&recovered).await?;
    group.write(20).await?;
    group.backup(folder.join("backup")).await?;
    copy_unclosed(&recovered)?;
    group.stop().await;
    node.shutdown().await;
    Ok(())
}

/// Copies an open file, which must have a journal.
fn copy_unclosed(path: &Path) -> Outcome {
    let bytes = fs::read(path)?;
    assert!(bytes.starts_with(b"chinwag journal"), "{path:?} has no journal");
    let name = path.file_name().ok_or("no name")?.to_string_lossy();
    Ok(fs::write(path.with_file_name(format!("unclosed-{name}")), bytes)?)
}

async fn open(folder: &Path) -> Outcome {
    fs::copy(PLAIN_STORE, folder.join("plain.redb"))?;
    let old_documents = documents(&RedbStorage::open(folder.join("plain.redb")).await?).await?;
    assert!(!old_documents.is_empty());

    for prefix in ["", "unclosed-"] {
        let file = |name| folder.join(format!("{prefix}{name}"));
        for (name, expected) in [("new.redb", &[][..]), ("migrated.redb", &old_documents[..])] {
            let storage = RedbStorage::open(file(name)).await?;
            assert_eq!(documents(&storage).await?, expected);
            for (mark, len) in MARKS {
                assert!(storage.load_mark(mark).await? == Some(vec![7; len].into()), "{mark}");
            }
        }

        for name in ["new.raft", "migrated.raft"] {
            RedbLog::open(file(name)).await?.close().await?;
        }
        assert_recovers(&file("migrated.raft"), 20).await?;
        assert_continues(&file("recovered.raft"), 21).await?;
    }
    assert_recovers(&folder.join("backup"), 21).await?;

    println!("the release opens the tree's files");
    Ok(())
}

/// Checks that the tree takes its logs back. The release has written past the witness of one.
async fn reopen(folder: &Path) -> Outcome {
    for name in ["recovered.raft", "unclosed-recovered.raft"] {
        assert_continues(&folder.join(name), 22).await?;
    }

    println!("the tree opens them again");
    Ok(())
}

async fn documents(storage: &RedbStorage) -> Outcome<Vec<(String, Key, Option<Document>)>> {
    let mut documents = Vec::new();
    for keyspace in storage.keyspaces().await? {
        for entry in storage.scan(&keyspace, None, 1_000).await? {
            let mut found = storage.get(&keyspace, std::slice::from_ref(&entry.key)).await?;
            documents.push((keyspace.clone(), entry.key, found.remove(0)));
        }
    }
    Ok(documents)
}

async fn assert_recovers(source: &Path, commands: u64) -> Outcome {
    let log = source.with_extension("again");
    Replicated::recover(source, &log, 1, History::default()).await?;
    assert_continues(&log, commands).await
}

/// Checks that the log of a lone voter has so many commands, and takes another one.
async fn assert_continues(log: &Path, commands: u64) -> Outcome {
    let (node, group) = start(log).await?;
    group.write(commands).await?;
    assert_eq!(group.read(()).await?, Vec::from_iter(0..=commands), "{log:?}");
    group.stop().await;
    node.shutdown().await;
    Ok(())
}

async fn start(log: &Path) -> Outcome<(Node, Replicated<History>)> {
    let node = Node::builder(1, "127.0.0.1:0".parse()?).start().await?;
    let group =
        Replicated::start(&node, [1], RedbLog::open(log).await?, History::default()).await?;
    Ok((node, group.timeout(Duration::from_mins(1))))
}

/// The state machine of the golden logs, which lists its commands.
#[derive(Default)]
struct History(Vec<u64>);

impl StateMachine for History {
    const NAME: &'static str = "history";
    type Command = u64;
    type Output = ();
    type Query = ();
    type Answer = Vec<u64>;
    type Snapshot = Vec<u64>;

    fn apply(&mut self, command: u64) {
        self.0.push(command);
    }

    fn query(&self, (): ()) -> Vec<u64> {
        self.0.clone()
    }

    fn snapshot(&self) -> Vec<u64> {
        self.0.clone()
    }

    fn restore(&mut self, snapshot: Vec<u64>) {
        self.0 = snapshot;
    }
}
