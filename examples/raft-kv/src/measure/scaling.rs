//! `raft-kv scaling`: the cost of many groups on three processes. It needs Linux.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use chinwag::admin::Administration;
use chinwag::admin::wire::Leave;
use chinwag::raft::{Replicated, Report};
use futures_util::future::try_join_all;
use raft_kv::Kv;
use tokio::task::JoinSet;
use tokio::time::sleep;

use super::{Replica, start};
use crate::client::Client;
use crate::{PATIENCE, Result, VOTERS, put};

/// The number of clients, which each write one key after the other.
const WRITERS: u32 = 64;

#[derive(clap::Args)]
pub(crate) struct Scaling {
    /// A directory on the disk to measure.
    #[arg(default_value = ".")]
    folder: PathBuf,
    /// The numbers of groups to measure.
    #[arg(long, value_delimiter = ',', default_value = "1,16,256")]
    groups: Vec<u64>,
    /// The seconds without writes, in which CPU time and elections are counted.
    #[arg(long, default_value_t = 10, value_parser = clap::value_parser!(u64).range(1..))]
    idle: u64,
    /// The seconds in which writes are counted.
    #[arg(long, default_value_t = 5, value_parser = clap::value_parser!(u64).range(1..))]
    seconds: u64,
}

impl Scaling {
    pub(crate) async fn run(self) -> Result<()> {
        for &count in &self.groups {
            let folder = tempfile::tempdir_in(&self.folder)?;
            let mut cluster = Cluster::start(count, folder.path()).await?;
            cluster.idle(Duration::from_secs(self.idle)).await?;
            cluster.write(Duration::from_secs(self.seconds)).await?;
            println!(
                "  then {} MiB on disk for each process",
                disk_space(folder.path())? / VOTERS.len() as u64
            );
            cluster.kill(folder.path()).await?;
            cluster.leave().await?;
            cluster.client.guest.shutdown().await;
        }
        Ok(())
    }
}

struct Cluster {
    replicas: Vec<Replica>,
    client: Client,
    groups: Vec<Replicated<Kv>>,
}

impl Cluster {
    async fn start(count: u64, folder: &Path) -> Result<Self> {
        let replicas = start(&["--shards", &count.to_string()], Some(folder))?;
        let client = Client::connect(replicas.iter().map(|it| it.addr.clone()), None).await?;
        let groups = (0..count).map(|shard| client.group(Some(shard))).collect::<Result<_>>()?;
        let cluster = Self { replicas, client, groups };
        // The first leaders may still hand over, which would count as elections.
        let mut reports = cluster.ready().await?;
        for _ in 0..30 {
            sleep(Duration::from_secs(2)).await;
            let earlier = std::mem::replace(&mut reports, cluster.ready().await?);
            if elections(&earlier, &reports) == 0 {
                break;
            }
        }
        println!(
            "{count} groups, of which the nodes lead {:?}",
            VOTERS.map(|id| led_by(&reports, id))
        );
        Ok(cluster)
    }

    async fn idle(&self, time: Duration) -> Result<()> {
        let before = self.ready().await?;
        let ticks = self.cpu_ticks()?;
        let began = Instant::now();
        sleep(time).await;
        let percent = (self.cpu_ticks()? - ticks) / began.elapsed().as_secs_f64();
        let size = self.size()?;
        let after = self.ready().await?;
        let elections = elections(&before, &after);
        println!("  idle for {time:?}: {elections} elections; {percent:.1} % of a core, {size}");
        Ok(())
    }

    async fn write(&self, time: Duration) -> Result<()> {
        let began = Instant::now();
        let writers = Writers::start(&self.client);
        sleep(time).await;
        let size = self.size()?;
        let (written, failed) = writers.stop().await;
        let rate = f64::from(written) / began.elapsed().as_secs_f64();
        println!("  {WRITERS} clients: {rate:.0} writes/s, {failed} failed; {size}");
        Ok(())
    }

    /// Kills the leader of shard 0, waits until every group answers a read, and starts it again.
    async fn kill(&mut self, folder: &Path) -> Result<()> {
        let reports = self.ready().await?;
        let victim = reports[0].leader;
        let began = Instant::now();
        self.replicas.retain(|replica| replica.id != victim);
        try_join_all(self.groups.iter().map(|group| group.read(String::new()))).await?;
        let led = led_by(&reports, victim);
        let time = began.elapsed().as_millis();
        println!("  the leader of {led} is killed: all have leaders after {time} ms");
        let flags = ["--join", "--shards", &self.groups.len().to_string()];
        self.replicas.push(Replica::start(victim, &flags, Some(folder), &self.replicas)?);
        Ok(())
    }

    /// Has the leader of shard 0 leave while the clients write.
    async fn leave(&self) -> Result<()> {
        let reports = self.ready().await?;
        let guest = &self.client.guest;
        let leaver = reports[0].leader;
        let writers = Writers::start(&self.client);
        sleep(Duration::from_millis(500)).await;
        let began = Instant::now();
        guest.client::<Administration>(leaver).timeout(PATIENCE).call(&Leave).await?;
        while guest.members().get(leaver.into()).is_some() {
            if began.elapsed() > PATIENCE {
                return Err("the node does not leave".into());
            }
            sleep(Duration::from_millis(5)).await;
        }
        let led = led_by(&reports, leaver);
        let time = began.elapsed().as_millis();
        sleep(Duration::from_millis(500)).await;
        let (written, failed) = writers.stop().await;
        println!("  the leader of {led} leaves in {time} ms: {written} writes, {failed} failed");
        Ok(())
    }

    /// Waits until all voters of all groups are ready, and returns the groups' reports.
    async fn ready(&self) -> Result<Vec<Report>> {
        let began = Instant::now();
        let mut reports = Vec::new();
        while let Some(group) = self.groups.get(reports.len()) {
            match group.report().await? {
                report if report.ready.len() == VOTERS.len() => reports.push(report),
                _ if began.elapsed() < 4 * PATIENCE => sleep(Duration::from_millis(100)).await,
                report => return Err(format!("{group:?} is not ready: {report:?}").into()),
            }
        }
        Ok(reports)
    }

    /// Returns the mean CPU time of a process, in hundredths of a second.
    fn cpu_ticks(&self) -> Result<f64> {
        // The fields `utime` and `stime` of proc_pid_stat(5).
        self.mean("stat", |text| {
            text.split(' ').skip(13).take(2).map(|it| it.parse::<f64>().ok()).sum()
        })
    }

    fn size(&self) -> Result<String> {
        let field = |name: &str| {
            self.mean("status", |text| {
                text.split_once(name)?.1.split_whitespace().next()?.parse().ok()
            })
        };
        let memory = field("VmRSS:")? / 1_024.0;
        let threads = field("Threads:")?;
        Ok(format!("{memory:.0} MiB and {threads:.0} threads in each process"))
    }

    /// Returns the mean over the processes of a number in their `file` under `/proc`.
    fn mean(&self, file: &str, parse: impl Fn(&str) -> Option<f64>) -> Result<f64> {
        let mut sum = 0.0;
        for replica in &self.replicas {
            let path = format!("/proc/{}/{file}", replica.process.id());
            let number = std::fs::read_to_string(&path).ok().and_then(|text| parse(&text));
            sum += number.ok_or_else(|| format!("{path} cannot be read; this needs Linux"))?;
        }
        Ok(sum / self.replicas.len() as f64)
    }
}

/// Returns the MiB that the files below `folder` take, without their holes.
fn disk_space(folder: &Path) -> Result<u64> {
    let output = std::process::Command::new("du").arg("-sm").arg(folder).output()?;
    Ok(str::from_utf8(&output.stdout)?
        .split_whitespace()
        .next()
        .ok_or("`du` has failed")?
        .parse()?)
}

fn elections(before: &[Report], after: &[Report]) -> u64 {
    before.iter().zip(after).map(|(old, new)| new.term - old.term).sum()
}

fn led_by(reports: &[Report], id: u64) -> usize {
    reports.iter().filter(|report| report.leader == id).count()
}

/// Clients that write values of 100 bytes to keys in all groups, and repeat no write.
struct Writers {
    tasks: JoinSet<(u32, u32)>,
    is_over: Arc<AtomicBool>,
}

impl Writers {
    fn start(client: &Client) -> Self {
        let mut writers = Self { tasks: JoinSet::new(), is_over: Arc::default() };
        for writer in 0..WRITERS {
            let client = client.clone();
            let is_over = writers.is_over.clone();
            writers.tasks.spawn(async move {
                let mut written = 0;
                let mut failed = 0;
                while !is_over.load(Ordering::Relaxed) {
                    let key = format!("{writer} {}", written % 100);
                    match client.group_of(&key).write(put(&key, &"x".repeat(100))).await {
                        Ok(_) => written += 1,
                        Err(status) => {
                            println!("  a write has failed: {status}");
                            failed += 1;
                        }
                    }
                }
                (written, failed)
            });
        }
        writers
    }

    /// Returns the numbers of confirmed and of failed writes.
    async fn stop(self) -> (u32, u32) {
        self.is_over.store(true, Ordering::Relaxed);
        self.tasks.join_all().await.iter().fold((0, 0), |sum, it| (sum.0 + it.0, sum.1 + it.1))
    }
}
