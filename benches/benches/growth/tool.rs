//! The program `chinwag`. Only its own process is measured, and not the cluster that it asks.

use std::env::current_exe;
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::Duration;

use chinwag_admin::Admin;
use chinwag_leases::Leases;
use chinwag_tokio::Node;
use nix::sys::resource::{UsageWho, getrusage};
use nix::sys::time::TimeValLike as _;

use crate::read_cost;
use crate::trial::{Cost, Outcome, Trial, cluster, until};

/// The bytes in the unit of `max_rss`.
const RSS_UNIT: f64 = if cfg!(target_vendor = "apple") { 1.0 } else { 1_024.0 };

async fn start(count: usize) -> Outcome<Vec<Node>> {
    let nodes = cluster(count).await?;
    for node in &nodes {
        node.add_extension(Admin::default()).await?;
    }
    Ok(nodes)
}

pub(crate) async fn members(trial: &Trial) -> Outcome {
    run(trial, &start(trial.size).await?, &["members"]).await
}

pub(crate) async fn status(trial: &Trial) -> Outcome {
    run(trial, &start(trial.size).await?, &["status"]).await
}

pub(crate) async fn leases(trial: &Trial) -> Outcome {
    let nodes = start(1).await?;
    let leases = nodes[0].add_extension(Leases::voters([1]).term(Duration::from_secs(1))).await?;
    let slots = leases.spread("jobs", trial.size.try_into()?)?;
    let _kept = slots.keep(async |_| Ok(()))?;
    until(|| nodes[0].stats().extension("chinwag_leases_held") == Some(trial.size as u64)).await;
    run(trial, &nodes, &["leases", "jobs"]).await
}

/// Runs the tool against `nodes`. A child's peak memory begins at that of its parent, so a small
/// process between the two calls [`meter`].
async fn run(trial: &Trial, nodes: &[Node], args: &[&str]) -> Outcome {
    let mut command = Command::new(current_exe()?);
    command.arg("--tool").arg(trial.tool.as_ref().ok_or("this case needs --tool")?);
    command.arg("--meter-tool").args(args);
    command.args(["--seed", &nodes[0].local_addr().to_string(), "--timeout", "60s"]);
    tokio::task::spawn_blocking(|| read_cost(command)).await?
}

/// Runs `tool` as the only child of this process, and returns its cost.
pub(crate) fn meter(tool: &Path, args: &[String]) -> Outcome {
    let status = Command::new(tool).args(args).env_clear().stdout(Stdio::null()).status()?;
    if !status.success() {
        return Err(format!("the tool has failed with {status}").into());
    }

    let usage = getrusage(UsageWho::RUSAGE_CHILDREN)?;
    let micros = (usage.user_time() + usage.system_time()).num_microseconds();
    Ok(Cost { cpu_ms: micros as f64 / 1e3, memory_kb: usage.max_rss() as f64 * RSS_UNIT / 1e3 })
}
