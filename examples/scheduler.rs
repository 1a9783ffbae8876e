//! A scheduler: one leader starts each job once a second, on the node that holds the job's slot.
//! Three nodes run in this process, and the leader leaves.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::{error::Error, process::ExitCode, time::Duration};

use chinwag::{Node, NodeRuntime, Status, View, message, service};
use chinwag_leases::{Lease, Leases, NotHolder, Slots};

/// Runs a job, and returns the number of its runs.
#[message(name = "run", reply = u64)]
struct Run(String);

struct Worker {
    slots: Slots,
    /// The runs of each job, by slot.
    runs: Mutex<BTreeMap<u32, BTreeMap<String, u64>>>,
}

#[service(name = "worker")]
impl Worker {
    async fn run(&self, job: View<Run>) -> Result<u64, Status> {
        let mut runs = self.runs.lock().expect("no panic");
        let slot = self.slots.check(job.0.as_str())?.slot;
        let runs = runs.get_mut(&slot).ok_or_else(NotHolder::default)?;
        Ok(*runs.entry(job.0.to_string()).and_modify(|count| *count += 1).or_insert(1))
    }
}

async fn work(worker: Arc<Worker>, mut lease: Lease) -> Result<(), Status> {
    let runs = lease.inherit::<BTreeMap<String, u64>>()?.map(View::into_owned).transpose()?;
    worker.runs.lock().expect("no panic").insert(lease.slot(), runs.unwrap_or_default());
    lease.ending().await;
    let runs = worker.runs.lock().expect("no panic").remove(&lease.slot());
    Ok(lease.hand_over(&runs.unwrap_or_default()).await.map(drop)?)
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
    let worker = Arc::new(Worker { slots: jobs.clone(), runs: Mutex::default() });
    node.add_service(worker.clone())?;
    node.spawn(async move {
        while let Some(lease) = worker.slots.next().await {
            let worked = work(worker.clone(), lease);
            let warn = |error: &Status| {
                tracing::warn!(error = error.to_string(), "a slot's counts may be lost");
            };
            NodeRuntime::current().spawn(async move { worked.await.inspect_err(warn) });
        }
    });
    node.spawn(async move {
        while let Some(lease) = leader.next().await {
            lead(lease, &jobs, &report).await;
        }
    });
    Ok(())
}

#[expect(clippy::print_stderr, reason = "returning the error would print it with `Debug`")]
fn main() -> ExitCode {
    let Err(error) = run_cluster() else { return ExitCode::SUCCESS };
    eprintln!("error: {error}");
    ExitCode::FAILURE
}

#[tokio::main]
#[expect(clippy::print_stdout, reason = "an example speaks to its user")]
async fn run_cluster() -> Result<(), Box<dyn Error>> {
    let mut nodes: Vec<chinwag_tokio::Node> = Vec::new();
    for id in 1..=3 {
        let seeds = nodes.iter().map(|node| node.local_addr().to_string());
        let builder = chinwag_tokio::Node::builder(id, "127.0.0.1:0".parse()?).seeds(seeds);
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
