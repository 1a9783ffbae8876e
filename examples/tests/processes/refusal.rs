//! How soon the others know that a process was killed (`docs/protocol.md` §4.15).

use std::time::Duration;

use chinwag_agent::process::Agent;
use tokio::time::Instant;

use crate::common::{Cluster, within};

/// The default number of deaths to time.
const KILLS: u64 = 3;

/// Kills the last agent repeatedly, and returns the times until all others reported each death.
/// Most deaths must be detected by refused connections, not by timeouts. The environment variable
/// `KILLS` overrides the number of deaths.
async fn deaths(count: u64) -> Vec<Duration> {
    let kills = setting("KILLS").unwrap_or(KILLS);
    let mut cluster = Cluster::of(count).await;
    let mut took = Vec::new();
    let mut by_silence = 0;
    for nth in 0..kills {
        let last = cluster.last_mut().expect("there are some");
        within("its observers connect", until_observed(last, count)).await;
        let id = count + nth;
        let epoch = last.epoch();
        let killed = Instant::now();
        cluster.kill(&[id]).await;
        let mut is_refused = true;
        for agent in cluster.iter_mut() {
            let death = within("its death is reported", agent.reports("died", id, epoch)).await;
            is_refused &= death["cause"] == "refused";
        }
        by_silence += u64::from(!is_refused);
        took.push(killed.elapsed());
        let seed = [cluster[0].addr().to_owned()];
        cluster.start(id + 1, crate::common::ANY_PORT, &seed).await;
        cluster.converges().await;
    }
    // Allow some deaths by timeout: a node that was starved of CPU time discards the refused
    // connections that it has seen (§4.15.6).
    assert!(2 * by_silence < kills, "{by_silence} of {kills} deaths are not by refusal");
    took.sort_unstable();
    took
}

/// Waits until the observers of `agent`, the members that watch for its crash, can detect one. Each
/// needs a connection and a datagram from it (§4.15.2). No counter shows the datagrams, so this
/// waits until `agent` has sent a few probes. The cluster has `count` members.
async fn until_observed(agent: &mut Agent, count: u64) -> std::io::Result<()> {
    let observers = (count - 1).min(2);
    // Beyond 16 members, an observer delays its first ping by two probe intervals.
    let probes_min = if count <= 16 { 2 } else { 5 };
    loop {
        let stats = agent.ask("stats").await?;
        let probes = stats["membership"]["probes"].as_u64();
        if stats["connections"].as_u64() >= Some(observers) && probes >= Some(probes_min) {
            return Ok(());
        }
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}

#[expect(clippy::print_stdout, reason = "the figures, with --nocapture")]
async fn are_known_at_once(count: u64) {
    let took = deaths(count).await;
    let at = |percent: usize| took[(took.len() * percent / 100).min(took.len() - 1)];
    println!(
        "{} of {count} processes killed, known to all others: p50 {:?}, p99 {:?}",
        took.len(),
        at(50),
        at(99)
    );
}

/// Uses three processes. For other sizes, run
/// `PROCESSES=50 KILLS=100 cargo test --workspace --test processes -- --nocapture refusal`.
#[tokio::test]
async fn killed_processes_are_known_at_once() {
    are_known_at_once(setting("PROCESSES").unwrap_or(3)).await;
}

#[expect(clippy::disallowed_methods, reason = "a test has no other arguments")]
fn setting(name: &str) -> Option<u64> {
    std::env::var(name).ok()?.parse().ok()
}
