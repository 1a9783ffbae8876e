//! A scheduler: one leader starts each job once a second, on the node that holds the job's slot.
//! Three nodes run in this process, and the leader leaves.

use std::collections::BTreeMap;
use std::{error::Error, process::ExitCode, time::Duration};

use chinwag::leases::{Kept, Lease, Leases, Slots};
use chinwag::{Node, NodeRuntime, Status, View, message, service};

/// Runs a job, and returns the number of its runs.
#[message(name = "run", reply = u64)]
struct Run(String);

/// The runs of each job, which move with the job's slot.
struct Worker(Kept<BTreeMap<String, u64>>);

#[service(name = "worker")]
impl Worker {
    async fn run(&self, job: View<Run>) -> Result<u64, Status> {
        Ok(self.0.with(job.0.as_str(), |runs| {
            *runs.entry(job.0.to_string()).and_modify(|count| *count += 1).or_insert(1)
        })?)
    }
}

async fn lead(lease: Lease, jobs: &Slots, report: &impl Fn(&str, u64)) {
    let runtime = NodeRuntime::current();
    while runtime.timeout(Duration::from_secs(1), lease.ending()).await.is_err() {
        for job in ["backup", "mail", "report"].into_iter().take_while(|_| lease.is_held()) {
            if let Ok(runs) = jobs.client::<Worker>(job).call(&Run(job.into())).await {
                report(job, runs.to_native());
            }
        }
    }
}

/// Makes `node` a worker, and a candidate for leader. The leader calls `report` for each run.
pub(crate) async fn start(
    node: &Node,
    report: impl Fn(&str, u64) + Send + Sync + 'static,
) -> Result<(), Box<dyn Error>> {
    let leases = node.add_extension(Leases::voters([1, 2, 3])).await?;
    let leader = leases.spread("scheduler", 1)?;
    let jobs = leases.spread("jobs", 16)?;
    node.add_service(Worker(jobs.clone().keep(async |_| Ok(BTreeMap::new()))?))?;
    node.spawn(async move {
        while let Some(lease) = leader.next().await {
            lead(lease, &jobs, &report).await;
        }
    });
    Ok(())
}

#[allow(clippy::print_stderr, reason = "returning the error would print it with `Debug`")]
fn main() -> ExitCode {
    let Err(error) = run_cluster() else { return ExitCode::SUCCESS };
    eprintln!("error: {error}");
    ExitCode::FAILURE
}

#[tokio::main]
#[allow(clippy::print_stdout, reason = "an example speaks to its user")]
async fn run_cluster() -> Result<(), Box<dyn Error>> {
    let mut nodes: Vec<chinwag::tokio::Node> = Vec::new();
    for id in 1..=3 {
        let seeds = nodes.iter().map(|node| node.local_addr().to_string());
        let builder = chinwag::tokio::Node::builder(id, "127.0.0.1:0".parse()?).seeds(seeds);
        let node = builder.start().await?;
        start(&node, move |job, runs| println!("leader {id}: run {runs} of {job}")).await?;
        nodes.push(node);
    }
    nodes[0].sleep(Duration::from_secs(8)).await; // new voters wait for 4.8 s
    println!("node 2 leaves"); // it ranks first for the name "scheduler"
    nodes[1].leave().await?;
    nodes[0].sleep(Duration::from_secs(3)).await;
    Ok(())
}
