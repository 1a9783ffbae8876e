//! More bytes than one message holds, for a follower that was away.

use chinwag::Role;
use chinwag_sim::{check, secs};
use openraft::async_runtime::WatchReceiver;
use openraft::{Config, SnapshotPolicy};
use raft_kv::Command;

use crate::group::Group;

const MIB: usize = 1 << 20;

/// Writes values of these lengths while a follower is down, and waits until it has them.
fn a_follower_catches_up(lens: &[usize], needs_snapshot: bool) {
    check(0..1, |world| async move {
        let config = Config {
            snapshot_policy: SnapshotPolicy::Never,
            max_in_snapshot_log_to_keep: 0,
            ..raft_kv::config()
        };
        let group = Group::start(&world, config, |_, _| {}).await;
        let leader = group.leader().await;
        let follower = (leader + 1) % 3;
        world.now_goes_wrong().lasting(secs(6)).kill(follower);
        world.run_for(secs(1)).await;

        let raft = group.replicas.get(leader).expect("it runs").0.raft;
        let writes = async {
            for (key, &len) in lens.iter().enumerate() {
                let command = Command { key: key.to_string(), value: Some("x".repeat(len)) };
                raft.client_write(command).await.expect("two of three");
            }
            if needs_snapshot {
                raft.trigger().snapshot().await.expect("it runs");
                raft.wait(None).metrics(|it| it.purged.is_some(), "purged").await.expect("purged");
            }
        };
        world.node(leader).expect("it runs").runtime().scope(writes).await;

        let term = raft.metrics().borrow_watched().current_term;
        assert!(world.node(follower).is_none(), "it is down until all is written");
        world.run_for(secs(8)).await;
        let (kv, storage) = group.replicas.get(follower).expect("it is back");
        for (key, &len) in lens.iter().enumerate() {
            assert_eq!(storage.get(&key.to_string()).map(|value| value.len()), Some(len));
        }
        // Only an entry that fits no message is streamed.
        let stats = world.node(follower).expect("it is back").stats();
        let streamed = stats.method(Role::Inbound, "kv.raft", "append large");
        let is_too_large = lens.iter().any(|&len| len > 16 * MIB);
        assert_eq!(streamed.map_or(0, |method| method.calls), u64::from(is_too_large));
        let metrics = kv.raft.metrics().borrow_watched().clone();
        assert_eq!((metrics.snapshot.is_some(), metrics.current_term), (needs_snapshot, term));
    });
}

#[test]
fn a_batch_over_the_message_limit_is_split() {
    a_follower_catches_up(&[MIB / 10; 170], false);
}

#[test]
fn an_entry_over_the_message_limit_is_streamed() {
    a_follower_catches_up(&[1, 17 * MIB, 1], false);
}

#[test]
fn a_snapshot_over_the_message_limit_is_streamed() {
    a_follower_catches_up(&[MIB / 2; 34], true);
}
