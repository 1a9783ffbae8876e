//! Many shards on three nodes.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};

use chinwag_openraft::{RedbLog, Replicated};
use chinwag_sim::{check, millis, secs};

use super::{node, start_on};
use crate::founding::nodes;
use crate::group::VOTERS;
use crate::machine::{Map, put};
use crate::watching::metric;

const SHARDS: u64 = 24;

/// `raft-kv scaling` does the same with hundreds of shards, on real processes.
#[test]
#[ignore = "slow"]
fn many_shards_spread_their_leaders_and_a_leave_fails_no_write() {
    check(0..1, |world| async move {
        nodes(&world, 3).await;
        for shard in 0..SHARDS {
            for host in 0..3 {
                start_on(&node(&world, host), shard, &VOTERS, RedbLog::in_memory()).await;
            }
        }
        world.run_for(secs(2)).await;
        let leading = |host| metric(&world, host, "replicas_leading");
        assert_eq!([0, 1, 2].map(leading), [SHARDS / 3; 3]);

        let (node, has_left) = (node(&world, 1), Arc::new(AtomicBool::new(false)));
        let client = Replicated::<Map>::client(&node, VOTERS).timeout(millis(500));
        let writers = Vec::from_iter((0..SHARDS).step_by(3).map(|shard| {
            let (group, has_left, runtime) =
                (client.shard(shard), has_left.clone(), node.runtime());
            node.runtime().spawn(async move {
                runtime.sleep(millis(shard % 10)).await;
                while !has_left.load(SeqCst) {
                    group.write(put("a", "1")).await?;
                    runtime.sleep(millis(10)).await;
                }
                group.write(put("a", "2")).await
            })
        }));
        world.run_for(millis(10)).await;
        world.now_goes_wrong().leave(0);
        world.run_for(millis(40)).await;
        has_left.store(true, SeqCst);
        for writer in writers {
            writer.await.expect("no panic").expect("written");
        }
        world.run_for(millis(400)).await;
        assert!(leading(1) + leading(2) == SHARDS && leading(1).min(leading(2)) > SHARDS / 3);
        assert_eq!(metric(&world, 1, "leader_changes_total"), SHARDS / 3, "no other election");
    });
}

#[test]
#[ignore = "slow"]
fn a_founder_that_starts_late_gets_its_share_of_the_first_leaders() {
    check(0..1, |world| async move {
        nodes(&world, 3).await;
        for (host, pause) in [(0, 0), (1, 4), (2, 3)] {
            for shard in 0..3 {
                start_on(&node(&world, host), shard, &VOTERS, RedbLog::in_memory()).await;
            }
            world.run_for(secs(pause)).await;
        }
        assert_eq!([0, 1, 2].map(|host| metric(&world, host, "replicas_leading")), [1; 3]);
    });
}
