//! One replica of the store, for `keepers.rs`. This file is compiled against the release and
//! against the tree.
//!
//! Its arguments and answers are those of `node.rs`. Only replica 1 may found a store.
//!
//! | command | what the replica does |
//! |---|---|
//! | `ready` | waits until it has caught up |
//! | `put KEY`, `delete KEY` | writes at `None` |
//! | `has documents=N tombstones=N pending=N` | waits until it has these numbers |
//! | `blocked` | waits until two more purges have been put off |
//! | `leave` | leaves the cluster |

use std::path::Path;
use std::time::{Duration, Instant};

use chinwag_store::{RedbStorage, Storage, StoreExtension};
use chinwag_tokio::{Config, Consistency, Node};

use crate::Outcome;

/// The longest wait for anything. The host may be very busy.
const PATIENCE: Duration = Duration::from_secs(90);
const INTERVAL: Duration = Duration::from_millis(200);
const KEYSPACE: &str = "keepers";

#[tokio::main(worker_threads = 2)]
pub async fn run(args: &[String]) -> Outcome {
    let [id, port, folder, seeds @ ..] = args else { return Err("ID PORT FOLDER".into()) };
    let file = Path::new(folder).join(format!("{id}.redb"));
    let storage = RedbStorage::open(file).await?;
    println!("opened {}", storage.scan(KEYSPACE, None, 1_000).await?.len());
    let node = Node::builder(id.parse::<u64>()?, format!("127.0.0.1:{port}").parse()?)
        .config(Config { pause_forgiven: Duration::from_secs(20), ..Config::local() })
        .cluster("keepers")
        .seeds(seeds)
        .start()
        .await?;
    let replica = StoreExtension::new(storage).replicas_at_least(3).may_found(id == "1");
    let replica = replica.exchange_interval(INTERVAL).purge_interval(INTERVAL);
    let store = node.add_extension(replica.purge_after(INTERVAL)).await?;
    let keyspace = store.keyspace(KEYSPACE)?;
    println!("listening {}", node.local_addr().port());

    let numbers = || {
        let (stats, pending) = (store.stats(), store.pending_hand_overs());
        format!(
            "documents={} tombstones={} pending={}",
            stats.documents,
            stats.tombstones,
            pending.len()
        )
    };
    // This blocks the main thread alone. The end of stdin ends the node.
    for line in std::io::stdin().lines() {
        let (line, began, put_off) = (line?, Instant::now(), store.stats().purges_failed);
        let until = async |holds: &dyn Fn() -> bool| {
            while !holds() {
                if began.elapsed() > PATIENCE {
                    return Err(format!("`{line}`: it has {}, {:?}", numbers(), store.roster()));
                }
                tokio::time::sleep(Duration::from_millis(20)).await;
            }
            Ok(())
        };
        match line.split_once(' ').unwrap_or((&line, "")) {
            ("ready", _) => until(&|| store.is_ready()).await?,
            ("put", key) => _ = keyspace.put(key, "x", Consistency::None).await?,
            ("delete", key) => _ = keyspace.delete(key, Consistency::None).await?,
            ("has", wanted) => until(&|| numbers() == wanted).await?,
            ("blocked", _) => until(&|| store.stats().purges_failed >= put_off + 2).await?,
            ("leave", _) => _ = node.leave().await?,
            _ => return Err(format!("no such command: {line}").into()),
        }
        println!("done 0");
    }
    Ok(())
}
