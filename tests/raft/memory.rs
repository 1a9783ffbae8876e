//! The memory that a replica needs for the commands of its log.

use std::cell::Cell;

use chinwag::Node;
use chinwag_openraft::{RedbLog, Replicated, Settings, StateMachine};
use chinwag_sim::disk::Disk;
use chinwag_sim::fault::DiskFault;
use chinwag_sim::{check, millis, secs};
use serde::{Deserialize, Serialize};

use crate::group::{FILE, VOTERS, host};

thread_local! {
    /// The number of commands that the hosts of this thread have applied.
    static APPLIED: Cell<usize> = const { Cell::new(0) };
}

/// A command that records when it was decoded.
#[derive(Clone, Serialize, Deserialize)]
#[serde(from = "String", into = "String")]
struct Dated {
    text: String,
    applied_before: usize,
}

impl From<String> for Dated {
    fn from(text: String) -> Self {
        Self { text, applied_before: APPLIED.get() }
    }
}

impl From<Dated> for String {
    fn from(command: Dated) -> Self {
        command.text
    }
}

/// Records the most commands behind which one has waited in memory. It is as slow as its disk.
struct Census {
    disk: Disk,
    ahead_max: usize,
}

impl StateMachine for Census {
    const NAME: &'static str = "census";
    type Command = Dated;
    type Output = ();
    type Query = ();
    type Answer = usize;
    type Snapshot = ();

    fn apply(&mut self, command: Dated) {
        let ahead = APPLIED.get() - command.applied_before;
        self.ahead_max = self.ahead_max.max(ahead);
        APPLIED.update(|count| count + 1);

        for _ in 0..200 {
            let _takes_time = self.disk.exists(FILE);
        }
    }

    fn query(&self, (): ()) -> usize {
        self.ahead_max
    }

    fn snapshot(&self) {}

    fn restore(&mut self, (): ()) {}
}

/// The follower gets ten commands in each batch, and applies them more slowly than they arrive.
#[test]
#[ignore = "slow"]
fn a_follower_that_catches_up_keeps_its_backlog_on_the_disk() {
    check(0..1, |world| async move {
        let own = world.clone();
        let boot = move |node: Node| {
            let disk = own.disk_of(&node);
            let log = RedbLog::open_simulated(&disk, FILE).expect("it opens");
            let state = Census { disk, ahead_max: 0 };
            let settings = Settings::default().snapshot_every(10_000);
            async move { Replicated::start_with(&node, VOTERS, log, state, settings).await }
        };
        let handles = world.cluster_of(3, boot).await.1;
        let on = |host| handles.get(host).expect("it runs").timeout(secs(60));
        let leader = host(on(0).report().await.expect("a leader").leader);
        let follower = (leader + 1) % 3;
        world.run_for(secs(1)).await;

        world.now_goes_wrong().kill(follower);
        for _ in 0..100 {
            on(leader).write("x".repeat(100_000).into()).await.expect("written");
        }
        world.run_for(secs(1)).await;

        world.now_goes_wrong().disk(follower, DiskFault::Slow(millis(1) / 10));
        world.start(follower).await;
        world.run_for(secs(1)).await;
        on(follower).catch_up().await.expect("caught up");

        let ahead_max = on(follower).read_stale(()).await.expect("read");
        assert_eq!(ahead_max, 0, "the backlog is in memory");
    });
}
