//! Measures writes with and without `Once`, in alternating turns (`benches/RESULTS.md`). Each side
//! is three processes of this program. It needs Linux.
#![allow(clippy::print_stdout, reason = "it is a command")]

use std::error::Error;
use std::io::{BufRead, BufReader};
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;

use chinwag::Status;
use chinwag::raft::{Once, RedbLog, Replicated, Sessions, StateMachine};
use chinwag::tokio::{Guest, Node};
use chinwag_tests::child::KillOnDrop;
use clap::Parser;
use futures_util::future::try_join_all;
use raft_kv::{Command, Kv};
use tokio::time::Instant;

const VOTERS: [u64; 3] = [1, 2, 3];
/// The length of a turn. It is short, so that other work on the host slows both sides alike.
const TURN: Duration = Duration::from_millis(250);
/// The unit of CPU times in `/proc`.
const TICK: Duration = Duration::from_millis(10);

type Result<T> = std::result::Result<T, Box<dyn Error>>;

#[derive(Parser)]
struct Args {
    /// The turns of each side, for each number of clients.
    #[arg(long, default_value_t = 60, value_parser = clap::value_parser!(u32).range(1..))]
    turns: u32,
    /// `cargo bench` passes it.
    #[arg(long, hide = true)]
    bench: bool,
    #[command(subcommand)]
    replica: Option<Kind>,
}

#[derive(clap::Subcommand)]
enum Kind {
    #[command(hide = true)]
    Plain(Replica),
    #[command(hide = true)]
    Once(Replica),
}

#[derive(clap::Args)]
struct Replica {
    id: u64,
    file: PathBuf,
    seeds: Vec<String>,
}

#[tokio::main]
async fn main() -> Result<()> {
    let args = Args::parse();
    match args.replica {
        Some(Kind::Plain(replica)) => replica.serve(Kv::default()).await,
        Some(Kind::Once(replica)) => replica.serve(Once::new(Kv::default())).await,
        None => compare(args.turns).await,
    }
}

async fn compare(turns: u32) -> Result<()> {
    let folder = tempfile::tempdir_in(".")?;
    let plain = Side::start("plain", folder.path()).await?;
    let once = Side::start("once", folder.path()).await?;
    let replicated = Replicated::<Kv>::guest(&plain.guest, VOTERS);
    let sessions = Sessions::<Kv>::new(Replicated::guest(&once.guest, VOTERS));
    replicated.report().await?;
    sessions.report().await?;
    for clients in [1, 64] {
        let mut without = Totals::default();
        let mut with = Totals::default();
        for _ in 0..turns {
            plain.take_turn(clients, async |it| replicated.write(it).await, &mut without).await?;
            once.take_turn(clients, async |it| sessions.write(it).await, &mut with).await?;
        }
        println!("{clients} clients keep {:.2} of their rate", with.rate() / without.rate());
        for (name, totals) in [("without", without), ("with", with)] {
            let cpu = (totals.cpu / totals.writes).as_micros();
            println!("  {name} `Once`: {:.0} writes/s, {cpu} µs of CPU each", totals.rate());
        }
    }
    Ok(())
}

#[derive(Default)]
struct Totals {
    writes: u32,
    time: Duration,
    cpu: Duration,
}

impl Totals {
    fn rate(&self) -> f64 {
        f64::from(self.writes) / self.time.as_secs_f64()
    }
}

struct Side {
    processes: Vec<KillOnDrop>,
    guest: Guest,
}

impl Side {
    async fn start(kind: &str, folder: &Path) -> Result<Self> {
        let mut processes = Vec::new();
        let mut addrs = Vec::<String>::new();
        for id in VOTERS {
            let mut command = std::process::Command::new(std::env::current_exe()?);
            command.args([kind, &id.to_string()]).arg(folder.join(format!("{kind}.{id}")));
            let mut process = KillOnDrop::spawn(command.args(&addrs).stdout(Stdio::piped()));
            let output = BufReader::new(process.0.stdout.take().ok_or("no output")?);
            addrs.push(output.lines().next().ok_or("a replica did not start")??);
            processes.push(process);
        }
        Ok(Self { processes, guest: Guest::builder(addrs).connect().await? })
    }

    /// Each client writes 100 bytes to its own key, and gets the earlier value as the output.
    async fn take_turn(
        &self,
        clients: u32,
        write: impl AsyncFn(Command) -> std::result::Result<Option<String>, Status>,
        totals: &mut Totals,
    ) -> Result<()> {
        let cpu_before = self.cpu()?;
        let began = Instant::now();
        let client = async |number: u32| {
            let mut writes = 0;
            while began.elapsed() < TURN {
                write(Command { key: number.to_string(), value: Some("x".repeat(100)) }).await?;
                writes += 1;
            }
            Result::Ok(writes)
        };
        totals.writes += try_join_all((0..clients).map(client)).await?.iter().sum::<u32>();
        totals.time += began.elapsed();
        totals.cpu += self.cpu()? - cpu_before;
        Ok(())
    }

    /// Returns the CPU time of the replicas and the clients together.
    fn cpu(&self) -> Result<Duration> {
        let mut cpu = Duration::ZERO;
        for pid in self.processes.iter().map(|it| it.0.id()).chain([std::process::id()]) {
            let stat = std::fs::read_to_string(format!("/proc/{pid}/stat"))?;
            // The fields `utime` and `stime` of proc_pid_stat(5).
            for ticks in stat.split(' ').skip(13).take(2) {
                cpu += TICK * ticks.parse::<u32>()?;
            }
        }
        Ok(cpu)
    }
}

impl Replica {
    async fn serve(self, state: impl StateMachine) -> Result<()> {
        let node = Node::builder(self.id, "127.0.0.1:0".parse()?).seeds(self.seeds).start().await?;
        let log = RedbLog::open(self.file).await?;
        let replica = Replicated::start(&node, VOTERS, log, state).await?;
        println!("{}", node.local_addr());
        Err(replica.stopped().await.into())
    }
}
