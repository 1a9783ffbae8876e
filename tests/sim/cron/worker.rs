//! A worker. In each round it reports its earlier runs, and runs its share of the jobs.

use std::collections::BTreeSet;
use std::time::Duration;

use chinwag::{Event, NodeId, Watch};
use chinwag_sim::net::TcpStream;
use chinwag_sim::{Process, millis, secs};
use chinwag_tokio::{Identity, Node};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::time::{sleep, timeout};

use super::{Bug, Ledger, Result};

const ROUND: Duration = secs(2);

pub(super) async fn main(process: Process<()>, ledger: Ledger, bug: Option<Bug>) -> Result<()> {
    let mut database = Client { address: "db:5432".into(), stream: None, bug };
    let job_count = match database.report(&[]).await {
        Err(_) if bug == Some(Bug::StartOrder) => 0,
        result => result?,
    };
    let builder = Node::builder(Identity::of_host()?, "0.0.0.0:7000".parse()?).cluster("cron");
    let node = builder.seeds(["cron:7000"]).start().await?;
    let mut table = Table::new(&node, bug);
    let mut unsent = Vec::new();
    process.ready(());
    let work = async {
        let mut failures = 0;
        loop {
            if database.report(&unsent).await.is_ok() {
                unsent.clear();
                failures = 0;
            } else {
                failures += 1;
                sleep(back_off(failures, bug)).await;
            }
            table.update();
            let own_jobs = (0..job_count).filter(|job| table.owner(*job) == node.id());
            unsent.extend(own_jobs.map(|job| ledger.add_run(job)));
            wait_for_next_round(&node, bug).await;
        }
    };
    tokio::select! {
        () = work => {}
        () = process.terminated() => {}
    }
    if bug != Some(Bug::NoLeave) {
        node.leave().await?;
    }
    if bug != Some(Bug::NoHandOver) {
        database.report(&unsent).await?;
    }
    ledger.verify_exit(&unsent);
    Ok(())
}

fn back_off(failures: u32, bug: Option<Bug>) -> Duration {
    let factor = match bug {
        Some(Bug::BackOffOverflow) => 2_u32.pow(failures),
        _ => 2_u32.saturating_pow(failures),
    };
    millis(factor.min(100).into())
}

async fn wait_for_next_round(node: &Node, bug: Option<Bug>) {
    let due = node.now().wall + ROUND;
    sleep(ROUND).await;
    while bug == Some(Bug::WallClockTimer) && node.now().wall < due {
        sleep(ROUND).await;
    }
}

/// The workers among which the jobs are shared.
struct Table {
    members: BTreeSet<NodeId>,
    watch: Watch,
    bug: Option<Bug>,
}

impl Table {
    fn new(node: &Node, bug: Option<Bug>) -> Self {
        let watch = node.watch();
        let mut members = BTreeSet::from([node.id()]);
        members.extend(watch.members().members().iter().map(|member| member.id));
        Self { members, watch, bug }
    }

    fn update(&mut self) {
        while let Some(event) = self.watch.try_next() {
            match event {
                Event::Joined(member) => _ = self.members.insert(member.id),
                Event::Died(_) if self.bug == Some(Bug::DeadMembersKept) => {}
                Event::Died(member) | Event::Left(member) => _ = self.members.remove(&member.id),
                _ => {}
            }
        }
    }

    fn owner(&self, job: u8) -> NodeId {
        *self.members.iter().cycle().nth(job.into()).expect("the worker itself is a member")
    }
}

/// A client of the database, which connects again after each failure.
struct Client {
    address: String,
    stream: Option<TcpStream>,
    bug: Option<Bug>,
}

impl Client {
    /// Stores `runs`, and returns the number of jobs.
    async fn report(&mut self, runs: &[u32]) -> Result<u8> {
        let mut stream = match self.stream.take() {
            Some(stream) => stream,
            None => timeout(secs(3), TcpStream::connect(&self.address)).await??,
        };
        if self.bug == Some(Bug::NameResolvedOnce) {
            self.address = stream.peer_addr()?.to_string();
        }
        let mut request = u32::try_from(runs.len())?.to_be_bytes().to_vec();
        request.extend(runs.iter().flat_map(|id| id.to_be_bytes()));
        let call = async {
            stream.write_all(&request).await?;
            stream.read_u8().await
        };
        let job_count = match self.bug {
            Some(Bug::NoTimeout) => call.await?,
            _ => timeout(secs(3), call).await??,
        };
        self.stream = Some(stream);
        Ok(job_count)
    }
}
