//! The measurements of `benches/RESULTS.md`, on three processes of this program.
#![expect(clippy::disallowed_methods, clippy::disallowed_types, reason = "it measures real time")]

mod scaling;

use std::io::{BufRead, BufReader};
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use chinwag::raft::Replicated;
use raft_kv::Kv;
use tokio::task::JoinSet;

pub(crate) use self::scaling::Scaling;
use crate::client::Client;
use crate::{PATIENCE, Result, VOTERS, put};

/// Prints the times from `kill -9` of the leader to the next write.
pub(crate) async fn failover(kills: u16) -> Result<()> {
    for (name, flags) in [("with", &[][..]), ("without", &["--no-refusals"])] {
        let mut times = Vec::new();
        for _ in 0..kills {
            times.push(kill_leader(flags).await?.as_millis());
        }
        times.sort_unstable();
        let median = (times[(times.len() - 1) / 2] + times[times.len() / 2]) / 2;
        println!("{name} the death event: median {median} ms of {times:?}");
    }
    Ok(())
}

async fn kill_leader(flags: &[&str]) -> Result<Duration> {
    let mut replicas = start(flags, None)?;
    let client = Client::connect(replicas.iter().map(|it| it.addr.clone()), None).await?;
    let kv = client.group(None)?;
    let guest = client.guest;
    write(&kv).await?;
    // Every replica learns of the leader, and the kill falls anywhere between two heartbeats.
    guest.sleep(Duration::from_millis(1_000 + guest.runtime().seed() % 300)).await;
    let leader = kv.report().await?.leader;
    let killed = Instant::now();
    replicas.retain(|replica| replica.id != leader);
    write(&kv).await?;
    let time = killed.elapsed();
    guest.shutdown().await;
    Ok(time)
}

/// Writes until a write is confirmed. It is the same write each time, so it may run twice.
async fn write(kv: &Replicated<Kv>) -> Result<()> {
    let begun = Instant::now();
    loop {
        match kv.write(put("key", "value")).await {
            Err(status) if status.may_have_run() && begun.elapsed() < PATIENCE => {}
            written => return Ok(written.map(drop)?),
        }
    }
}

/// Prints the rates of bare commits and of writes, in turns, with all files below `folder`.
pub(crate) async fn throughput(folder: &Path, time: Duration, rounds: u16) -> Result<()> {
    let folder = tempfile::tempdir_in(folder)?;
    let replicas = start(&[], Some(folder.path()))?;
    let kv = Client::connect(replicas.iter().map(|it| it.addr.clone()), None).await?.group(None)?;
    write(&kv).await?;
    let database = redb::Database::create(folder.path().join("bare"))?;
    for _ in 0..rounds {
        let bare = tokio::task::block_in_place(|| commits_per_second(&database, time))?;
        let one = writes_per_second(&kv, 1, time).await?;
        let many = writes_per_second(&kv, 64, time).await?;
        let share = one / bare;
        println!(
            "bare commits {bare:.0}/s, 1 client {one:.0}/s ({share:.2}), 64 clients {many:.0}/s"
        );
    }
    Ok(())
}

/// Commits one value of 100 bytes after the other, in two phases and without a journal.
fn commits_per_second(database: &redb::Database, time: Duration) -> Result<f64> {
    let began = Instant::now();
    let mut count = 0_u32;
    while began.elapsed() < time {
        let mut writes = database.begin_write()?;
        writes.set_two_phase_commit(true);
        let table = redb::TableDefinition::<u32, &[u8]>::new("bare");
        writes.open_table(table)?.insert(count, &[7; 100][..])?;
        writes.commit()?;
        count += 1;
    }
    Ok(f64::from(count) / began.elapsed().as_secs_f64())
}

/// Each client writes a value of 100 bytes to its own key, and waits for the answer.
async fn writes_per_second(kv: &Replicated<Kv>, clients: u32, time: Duration) -> Result<f64> {
    let began = Instant::now();
    let mut tasks = JoinSet::<Result<u32>>::new();
    for client in 0..clients {
        let kv = kv.clone();
        let command = put(&client.to_string(), &"x".repeat(100));
        tasks.spawn(async move {
            let mut count = 0;
            while began.elapsed() < time {
                kv.write(command.clone()).await?;
                count += 1;
            }
            Ok(count)
        });
    }
    let count: u32 = tasks.join_all().await.into_iter().sum::<Result<_>>()?;
    Ok(f64::from(count) / began.elapsed().as_secs_f64())
}

/// Starts the voters, with their logs in `folder` or in memory.
fn start(flags: &[&str], folder: Option<&Path>) -> Result<Vec<Replica>> {
    let mut replicas: Vec<Replica> = Vec::new();
    for id in VOTERS {
        replicas.push(Replica::start(id, flags, folder, &replicas)?);
    }
    Ok(replicas)
}

/// A process that is killed with this value.
struct Replica {
    id: u64,
    addr: String,
    process: Child,
}

impl Replica {
    fn start(id: u64, flags: &[&str], folder: Option<&Path>, seeds: &[Self]) -> Result<Self> {
        let mut command = Command::new(std::env::current_exe()?);
        command.args(["serve", &id.to_string(), "127.0.0.1:0"]).args(flags);
        command.args(seeds.iter().flat_map(|replica| ["--seed", &replica.addr]));
        if let Some(folder) = folder {
            command.arg("--data").arg(folder.join(id.to_string()));
        }
        let process = command.stdout(Stdio::piped()).spawn()?;
        let mut replica = Self { id, addr: String::new(), process };
        let mut lines = BufReader::new(replica.process.stdout.take().ok_or("no output")?).lines();
        replica.addr = lines.next().ok_or("a replica did not start")??;
        Ok(replica)
    }
}

impl Drop for Replica {
    fn drop(&mut self) {
        let _may_have_ended = self.process.kill().and_then(|()| self.process.wait());
    }
}
