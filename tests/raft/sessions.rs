//! `Once` and `Sessions`. The counter of these tests is a [`Ledger`]: each write returns the count
//! before it, and a read lists the writes that were counted.

mod failover;
mod files;
mod overload;
mod processes;
mod seeded;
mod table;

use std::num::NonZeroU32;

use chinwag::server::Role;
use chinwag::{Node, Status};
use chinwag_openraft::{Once, RedbLog, Replicated, Sessions, Settings};
use chinwag_sim::{Handles, World, secs};

use crate::group::{FILE, VOTERS, host};
use crate::ledger::{Ledger, New, Version};

type Counter = Sessions<Ledger<New>>;

const FOUR: NonZeroU32 = NonZeroU32::new(4).expect("it is not zero");
/// The host of a [`Group`] that does not vote.
const CLIENT: u32 = 3;

async fn add(counter: &Counter, id: u64) -> Result<usize, Status> {
    counter.write(New::new(id)).await
}

/// Three voters and the [`CLIENT`]. On a slow disk, `apply` is slow too.
struct Group {
    world: World,
    handles: Handles<Counter>,
    /// The host of the first leader.
    leader: u32,
}

impl Group {
    async fn start(world: &World) -> Self {
        Self::start_with(world, Settings::default(), usize::MAX).await
    }

    async fn start_with(world: &World, settings: Settings, outputs_len_max: usize) -> Self {
        let disks = world.clone();
        let boot = move |node: Node| {
            let disk = disks.disk_of(&node);
            let log = RedbLog::open_simulated(&disk, FILE).expect("it opens");
            let state = Once::new(Ledger::working_on(disk)).outputs_len_max(outputs_len_max);
            async move {
                Replicated::start_with(&node, VOTERS, log, state, settings).await.map(Counter::new)
            }
        };
        let handles = world.cluster_of(4, boot).await.1;
        world.run_for(secs(1)).await;
        let report = handles.get(0).expect("it runs").report().await.expect("a leader");
        Self { world: world.clone(), handles, leader: host(report.leader) }
    }

    fn on(&self, host: u32) -> Counter {
        self.handles.get(host).expect("it runs")
    }

    /// Returns a handle on `host` that has no session yet.
    fn new_client(&self, host: u32) -> Counter {
        Counter::new(Replicated::client(&self.world.node(host).expect("it runs"), VOTERS))
    }

    async fn counted(&self) -> Vec<u64> {
        self.on(CLIENT).read(()).await.expect("read")
    }

    /// Returns the number of commands that the [`CLIENT`] has sent.
    fn commands_sent(&self) -> u64 {
        let stats = self.world.node(CLIENT).expect("it runs").stats();
        let writes = |service| stats.method(Role::Outbound, service, "write");
        writes("map").or(writes("map shards")).expect("called").calls
    }
}
