//! A state whose snapshot does not encode.

use std::assert_matches;
use std::collections::BTreeMap;

use chinwag::Node;
use chinwag::extension::NodeExt;
use chinwag_openraft::{BackupError, RedbLog, Replicated, Settings, StateMachine};
use chinwag_sim::{World, check, secs};
use chinwag_tests::log::Log;
use serde::{Deserialize, Serialize};

use crate::founding::nodes;
use crate::group::{FILE, VOTERS, is_ready};

#[derive(Clone, Default, Serialize, Deserialize)]
struct Folder {
    children: BTreeMap<String, Folder>,
}

/// A command replaces the tree by one path of that depth. A query asks for the depth.
impl StateMachine for Folder {
    const NAME: &'static str = "folders";
    type Command = u32;
    type Output = ();
    type Query = ();
    type Answer = u32;
    type Snapshot = Self;

    fn apply(&mut self, depth: u32) {
        let nest = |inner, _| Self { children: [("a".into(), inner)].into() };
        *self = (0..depth).fold(Self::default(), nest);
    }

    fn query(&self, (): ()) -> u32 {
        self.children.values().map(|child| child.query(()) + 1).sum()
    }

    fn snapshot(&self) -> Self {
        self.clone()
    }

    fn restore(&mut self, snapshot: Self) {
        *self = snapshot;
    }
}

async fn start(world: &World, node: &Node) -> Replicated<Folder> {
    let log = RedbLog::open_simulated(&world.disk_of(node), FILE).expect("it opens");
    let settings = Settings::default().snapshot_every(5);
    Replicated::start_with(node, VOTERS, log, Folder::default(), settings).await.expect("it starts")
}

/// Sets the depth `count` times, and waits for the snapshots.
async fn write(world: &World, group: &Replicated<Folder>, depth: u32, count: u32) {
    for _ in 0..count {
        group.write(depth).await.expect("written");
    }
    world.run_for(secs(2)).await;
}

fn metric(node: &Node, name: &str) -> u64 {
    let mut page = String::new();
    node.stats().to_openmetrics(&mut page);
    let value = page.lines().find_map(|line| line.strip_prefix(name)?.trim().parse().ok());
    value.expect("the metric exists")
}

fn warnings(node: &Node) -> Vec<(String, Vec<u64>)> {
    node.parts().all()["raft folders"].status().expect("it runs").warnings
}

#[test]
#[ignore = "slow"]
fn replicas_keep_their_logs_until_a_snapshot_encodes() {
    check(0..1, |world| async move {
        let log = Log::warnings();
        nodes(&world, 3).await;
        let node = world.node(0).expect("it runs");
        let group = start(&world, &node).await;
        for host in [1, 2] {
            start(&world, &world.node(host).expect("it runs")).await;
        }
        write(&world, &group, 1, 10).await;

        for failures in [1, 2] {
            write(&world, &group, 130, 5).await;
            assert_eq!(metric(&node, "chinwag_raft_snapshots_failed_total"), failures);
            assert_eq!(log.take("snapshot does not encode").len(), 3);
        }
        assert_eq!(warnings(&node), [("the snapshot does not encode on".into(), vec![1])]);
        let refused = group.backup("data/backup").await.expect_err("it does not encode");
        assert_matches!(refused, BackupError::State(_), "{refused}");

        // One replica restarts on its file, and one without it.
        start(&world, &world.restart(1).await).await;
        world.run_for(secs(2)).await;
        world.now_goes_wrong().kill(2);
        world.run_for(secs(1)).await;
        world.disk(2).remove_file(FILE).expect("it was there");
        let emptied = start(&world, &world.start(2).await).await;
        write(&world, &group, 131, 5).await;
        assert_eq!(emptied.read_stale(()).await, Ok(131));
        assert!((0..3).all(|host| is_ready(&world, host)));

        let saved = metric(&node, "chinwag_raft_snapshots_total");
        write(&world, &group, 1, 5).await;
        assert_eq!(metric(&node, "chinwag_raft_snapshots_total"), saved + 1);
        assert_eq!(warnings(&node), []);
        group.backup("data/backup").await.expect("taken");
    });
}
