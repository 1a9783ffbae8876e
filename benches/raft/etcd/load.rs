//! The loads, which are the same for both sides.

use std::ops::Range;
use std::time::{Duration, Instant};

use tokio::task::JoinSet;
use tokio::time::{interval, timeout};

use crate::Result;
use crate::cluster::Cluster;
use crate::process::Usage;

/// The time that a write gets while the leader is silent. etcd loses a write that it has passed to
/// that leader, so a patient client would measure its own timeout.
const ATTEMPT_TIME: Duration = Duration::from_millis(50);

/// The result of one run of [`write()`].
#[derive(Clone)]
pub(crate) struct Round {
    pub(crate) writes: f64,
    pub(crate) time: Duration,
    /// The longest time that one write took.
    pub(crate) slowest: Duration,
    pub(crate) usage: Usage,
}

/// Writes every key once, 50 at a time.
pub(crate) async fn fill(cluster: &Cluster, keys: u32) -> Result<()> {
    let client = &cluster.clients[cluster.leader().await?];
    for first in (0..keys).step_by(50) {
        client.write((first..keys.min(first + 50)).map(pair).collect()).await?;
    }
    Ok(())
}

/// Makes one write for each of `numbers`, scattered over `keys`. Each client waits for its answers.
pub(crate) async fn write(
    cluster: &Cluster,
    clients: usize,
    numbers: Range<u32>,
    keys: u32,
) -> Result<Round> {
    let client = &cluster.clients[cluster.leader().await?];
    let before = Usage::of(&cluster.processes)?;
    let began = Instant::now();
    let mut tasks = JoinSet::<Result<Duration>>::new();
    for offset in 0..clients {
        let client = client.clone();
        let numbers = numbers.clone().skip(offset).step_by(clients);
        tasks.spawn(async move {
            let mut slowest = Duration::ZERO;
            for number in numbers {
                let began = Instant::now();
                client.write(vec![pair(number.wrapping_mul(0x9e37_79b1) % keys)]).await?;
                slowest = slowest.max(began.elapsed());
            }
            Ok(slowest)
        });
    }
    let mut slowest = Duration::ZERO;
    for result in tasks.join_all().await {
        slowest = slowest.max(result?);
    }
    let time = began.elapsed();
    let usage = Usage::of(&cluster.processes)?.since(before);
    Ok(Round { writes: numbers.len() as f64, time, slowest, usage })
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
