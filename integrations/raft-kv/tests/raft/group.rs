//! Three replicas in the simulator, and the tests of starting and stopping one.

use std::collections::BTreeMap;
use std::sync::Mutex;
use std::time::Duration;

use chinwag::Node;
use chinwag_openraft::{OnNode, StartError};
use chinwag_sim::{Handles, World, check, millis, secs};
use openraft::Config;
use raft_kv::{Client, Kv, Storage};

pub(crate) const VOTERS: [u64; 3] = [1, 2, 3];

/// The replicas, by host. Each finds its log again after a crash.
pub(crate) struct Group {
    world: World,
    pub(crate) replicas: Handles<(Kv, Storage)>,
}

impl Group {
    /// `beside` runs at every start of a replica.
    pub(crate) async fn start(
        world: &World,
        config: Config,
        beside: impl Fn(&Node, &Storage) + Send + Sync + 'static,
    ) -> Self {
        let disks = Mutex::new(BTreeMap::<u64, Storage>::new());
        let boot = move |node: Node| {
            let id = node.id().get();
            let storage = disks.lock().expect("whole").entry(id).or_default().restarted();
            let config = config.clone();
            beside(&node, &storage);
            async move {
                let started = Kv::start(&node, VOTERS.into(), config, storage.clone()).await;
                started.map(|kv| (kv, storage))
            }
        };
        Self { world: world.clone(), replicas: world.cluster_of(VOTERS.len(), boot).await.1 }
    }

    /// Waits until a replica leads and all follow it. Returns its host.
    pub(crate) async fn leader(&self) -> u32 {
        let leads = |&host: &u32| self.replicas.get(host).is_some_and(|it| it.0.raft.is_leader());
        loop {
            if let Some(host) = (0..3).find(leads) {
                self.world.run_for(secs(2)).await;
                if leads(&host) {
                    return host;
                }
            }
            self.world.run_for(millis(100)).await;
        }
    }

    /// A client on `host`.
    pub(crate) fn client(&self, host: u32, timeout: Duration) -> Client {
        client(&self.world.node(host).expect("it runs"), timeout)
    }
}

pub(crate) fn client(node: &Node, timeout: Duration) -> Client {
    Client::new(VOTERS.map(|id| node.client(id)), node.runtime(), timeout)
}

#[test]
fn a_member_stops_and_starts_again_on_its_node() {
    check(0..1, |world| async move {
        let group = Group::start(&world, raft_kv::config(), |_, _| {}).await;
        let leader = group.leader().await;
        let host = (leader + 1) % 3;
        let node = world.node(host).expect("it runs");
        let (kv, storage) = group.replicas.get(host).expect("it runs");
        let start = async |config, storage: Storage| {
            chinwag_openraft::start(&node, config, storage.clone(), storage).await.map(drop)
        };

        let twice = start(raft_kv::config(), Storage::default()).await.expect_err("a second one");
        assert!(matches!(twice, StartError::Service(_)), "{twice}");
        let config = Config { election_timeout_max: 1, ..raft_kv::config() };
        let invalid = start(config, Storage::default()).await.expect_err("invalid");
        assert!(invalid.to_string().contains("election timeout"), "{invalid}");

        chinwag_openraft::stop(&node, &kv.raft).await;
        group.client(leader, secs(5)).write("a", Some("1")).await.expect("two of three");
        let storage = storage.restarted();
        start(raft_kv::config(), storage.clone()).await.expect("the name is free");
        world.run_for(secs(3)).await;
        assert_eq!(storage.get("a").as_deref(), Some("1"));
        // This fails if a task of openraft outlives its node.
        world.shut_down(host).await;
    });
}

#[test]
fn the_runtime_passes_the_tests_that_openraft_has_for_one() {
    check(0..1, |world| async move {
        let nodes = world.cluster(1, |_: &Node| Ok::<(), String>(())).await;
        macro_rules! suite {
            ($($test:ident)*) => {
                async { $(openraft_rt::testing::Suite::<OnNode>::$test().await;)* }
            };
        }
        let tests = suite! {
            test_spawn_join_handle test_thread_rng
            test_watch_init_value test_watch_overwrite_init_value test_watch_send_error_no_receiver
            test_watch_send_if_modified test_watch_wait_until_ge test_watch_wait_until
            test_watch_changed_marks_as_seen test_watch_borrow_and_update_marks_seen
            test_watch_changed_returns_immediately_when_unseen
            test_watch_multiple_borrow_then_changed test_watch_wait_loop_pattern
            test_watch_multiple_receivers test_watch_subscribe test_watch_send_if_different
            test_watch_send_if_greater
        };
        nodes[0].runtime().scope(tests).await;
    });
}
