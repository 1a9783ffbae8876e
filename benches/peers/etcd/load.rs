//! The loads, which are the same for both sides.

use std::ops::Range;
use std::time::{Duration, Instant};

use tokio::task::JoinSet;
use tokio::time::{interval, timeout};

use crate::Result;
use crate::cluster::{Client, Cluster};
use crate::inside::Reads;
use crate::process::Usage;

/// The time that a write gets while the leader is silent. etcd loses a write that it has passed to
/// that leader, so a patient client would measure its own timeout.
const ATTEMPT_TIME: Duration = Duration::from_millis(50);

#[derive(Clone, Copy)]
pub(crate) enum Operation {
    Write,
    Read,
}

/// One operation for each of `numbers`, scattered over `keys`. Each client waits for its answers.
pub(crate) struct Load {
    pub(crate) operation: Operation,
    pub(crate) clients: u32,
    pub(crate) numbers: Range<u32>,
    pub(crate) keys: u32,
}

/// The result of one [`Load`].
#[derive(Clone)]
pub(crate) struct Round {
    pub(crate) operations: f64,
    pub(crate) time: Duration,
    /// The longest time that one operation took.
    pub(crate) slowest: Duration,
    pub(crate) usage: Usage,
}

impl Load {
    /// Measures the load over one connection to the leader.
    pub(crate) async fn measure(&self, cluster: &Cluster) -> Result<Round> {
        let client = &cluster.clients[cluster.leader().await?];
        self.meter(cluster, self.run(client)).await
    }

    /// Measures a load of reads inside the process of chinwag's leader.
    pub(crate) async fn measure_inside(&self, cluster: &Cluster) -> Result<Round> {
        let readers = &cluster.readers[cluster.leader().await?];
        let Range { start: first, end } = self.numbers;
        let reads = Reads { clients: self.clients, first, end, keys: self.keys };

        let run = async { Ok(Duration::from_micros(readers.read(&reads).await?.into_owned()?)) };
        self.meter(cluster, run).await
    }

    async fn meter(
        &self,
        cluster: &Cluster,
        run: impl Future<Output = Result<Duration>>,
    ) -> Result<Round> {
        let before = Usage::of(&cluster.processes)?;
        let began = Instant::now();
        let slowest = run.await?;
        let time = began.elapsed();
        let usage = Usage::of(&cluster.processes)?.since(before);
        Ok(Round { operations: self.numbers.len() as f64, time, slowest, usage })
    }

    /// Runs the load through `client`, and returns the time of the slowest operation.
    pub(crate) async fn run(&self, client: &Client) -> Result<Duration> {
        let Self { operation, clients, keys, .. } = *self;
        let mut tasks = JoinSet::<Result<Duration>>::new();
        for offset in 0..clients {
            let client = client.clone();
            let numbers = self.numbers.clone().skip(offset as usize).step_by(clients as usize);
            tasks.spawn(async move {
                let mut slowest = Duration::ZERO;
                for number in numbers {
                    let began = Instant::now();
                    operation.run(&client, number.wrapping_mul(0x9e37_79b1) % keys).await?;
                    slowest = slowest.max(began.elapsed());
                }
                Ok(slowest)
            });
        }

        let mut slowest = Duration::ZERO;
        for result in tasks.join_all().await {
            slowest = slowest.max(result?);
        }
        Ok(slowest)
    }
}

impl Operation {
    async fn run(self, client: &Client, key: u32) -> Result<()> {
        let (key, value) = pair(key);
        match self {
            Self::Write => client.write(vec![(key, value)]).await,
            Self::Read if client.read(key).await? == Some(value) => Ok(()),
            Self::Read => Err("a read has missed its value".into()),
        }
    }
}

/// Writes every key once, 50 at a time.
pub(crate) async fn fill(cluster: &Cluster, keys: u32) -> Result<()> {
    let client = &cluster.clients[cluster.leader().await?];
    for first in (0..keys).step_by(50) {
        client.write((first..keys.min(first + 50)).map(pair).collect()).await?;
    }
    Ok(())
}

/// Freezes the leader, and returns the time until a write succeeds.
pub(crate) async fn silence_leader(cluster: &Cluster) -> Result<Duration> {
    let leader = cluster.leader().await?;
    let client = &cluster.clients[(leader + 1) % cluster.clients.len()];
    cluster.processes[leader].freeze()?;
    let began = Instant::now();
    let mut attempts = interval(ATTEMPT_TIME);
    // The first tick is due at once, and the signal may not have arrived by then.
    attempts.tick().await;
    while began.elapsed() < Duration::from_secs(30) {
        attempts.tick().await;
        if let Ok(Ok(())) = timeout(ATTEMPT_TIME, client.write(vec![pair(0)])).await {
            return Ok(began.elapsed());
        }
    }
    Err("the silent leader was not replaced".into())
}

fn pair(key: u32) -> (String, String) {
    (format!("key{key:07}"), "x".repeat(100))
}
