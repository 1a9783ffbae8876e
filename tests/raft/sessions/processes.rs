//! Kills the leader of three real processes while 64 tasks write through one handle. `RAFT_KILLS`
//! sets the number of kills. The replicas are this test, started again with [`REPLICA`].
#![expect(clippy::disallowed_methods, reason = "the test reads its environment")]

use std::collections::BTreeMap;
use std::io::{BufRead, BufReader};
use std::path::Path;
use std::process::{Command, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::SeqCst};
use std::time::Duration;

use chinwag::server::Role;
use chinwag_openraft::{Once, RedbLog, Replicated};
use chinwag_tests::child::KillOnDrop;
use chinwag_tokio::{Guest, Node};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};

use super::{Counter, add};
use crate::group::VOTERS;
use crate::ledger::{Ledger, New};

/// The variable that holds a replica's id and its seeds, separated by spaces.
const REPLICA: &str = "RAFT_REPLICA";
const LISTENS: &str = "listens on ";
const WRITERS: u64 = 64;
const PATIENCE: Duration = Duration::from_mins(2);

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
#[ignore = "slow"]
async fn no_write_fails_and_the_count_is_exact_when_leaders_are_killed() {
    if let Ok(arguments) = std::env::var(REPLICA) {
        return serve(&arguments).await;
    }
    let kills = std::env::var("RAFT_KILLS").map_or(3, |it| it.parse().expect("a number of kills"));
    let folder = tempfile::tempdir().expect("a folder");
    let mut replicas = BTreeMap::new();
    for id in VOTERS {
        replicas.insert(id, Replica::start(id, folder.path(), &replicas));
    }
    let guest = Guest::builder(replicas.values().map(|it| it.addr.clone()));
    let guest = guest.connect().await.expect("connects");
    let counter = Counter::new(Replicated::guest(&guest, VOTERS)).timeout(PATIENCE);
    let load = Arc::<Load>::default();
    let writers = JoinSet::from_iter((0..WRITERS).map(|_| load.clone().write(counter.clone())));

    for _ in 0..kills {
        let goal = load.begun.load(SeqCst) + 3 * WRITERS;
        let began = Instant::now();
        let leader = loop {
            let report = counter.report().await.expect("a leader");
            if report.ready.len() == 3 && load.begun.load(SeqCst) >= goal {
                break report.leader;
            }
            assert!(began.elapsed() < PATIENCE, "the group makes no progress: {report:?}");
            sleep(Duration::from_millis(20)).await;
        };
        replicas.remove(&leader);
        replicas.insert(leader, Replica::start(leader, folder.path(), &replicas));
    }
    load.is_done.store(true, SeqCst);
    let writes = Vec::from_iter(writers.join_all().await.into_iter().flatten());

    let counted = counter.read(()).await.expect("read");
    assert_eq!(counted.len(), writes.len());
    assert!(writes.iter().all(|write| counted[write.output] == write.id));
    let sent = guest.stats().method(Role::Outbound, "map", "write").expect("called").calls;
    let longest = writes.iter().map(|write| write.time).max().expect("writes");
    println!("{kills} kills, {} writes in {sent} calls, the longest {longest:?}", writes.len());
    assert!(sent > writes.len() as u64 + 1, "no write was repeated");
}

#[derive(Default)]
struct Load {
    begun: AtomicU64,
    is_done: AtomicBool,
}

struct Written {
    id: u64,
    output: usize,
    time: Duration,
}

impl Load {
    async fn write(self: Arc<Self>, counter: Counter) -> Vec<Written> {
        let mut writes = Vec::new();
        while !self.is_done.load(SeqCst) {
            let id = self.begun.fetch_add(1, SeqCst);
            let began = Instant::now();
            let output = add(&counter, id).await.expect("no write fails");
            writes.push(Written { id, output, time: began.elapsed() });
        }
        writes
    }
}

struct Replica {
    addr: String,
    _process: KillOnDrop,
}

impl Replica {
    fn start(id: u64, folder: &Path, others: &BTreeMap<u64, Self>) -> Self {
        let seeds = Vec::from_iter(others.values().map(|it| it.addr.as_str())).join(" ");
        let mut command = Command::new(std::env::current_exe().expect("this test"));
        command.args(["--include-ignored", "--nocapture", "sessions::processes::"]);
        command.env(REPLICA, format!("{id} {seeds}")).current_dir(folder);
        let mut process = KillOnDrop::spawn(command.stdin(Stdio::piped()).stdout(Stdio::piped()));
        let mut lines = BufReader::new(process.0.stdout.as_mut().expect("piped")).lines();
        let addr = lines.find_map(|line| Some(line.ok()?.split_once(LISTENS)?.1.to_owned()));
        Self { addr: addr.expect("the replica starts"), _process: process }
    }
}

/// Runs a replica until it is killed, or until the end of the test closes its input.
async fn serve(arguments: &str) {
    let mut words = arguments.split_whitespace();
    let id: u64 = words.next().and_then(|it| it.parse().ok()).expect("an id");
    let node = Node::builder(id, ([127, 0, 0, 1], 0).into()).seeds(words).start().await;
    let node = node.expect("starts");
    let log = RedbLog::open(format!("raft.{id}")).await.expect("it opens");
    let state = Once::new(Ledger::<New>::unchecked());
    Replicated::start(&node, VOTERS, log, state).await.expect("starts");
    println!("{LISTENS}{}", node.local_addr());
    std::io::stdin().read_line(&mut String::new()).expect("read");
}
