//! The readiness of a node that holds a condition while it opens its files.

use chinwag_openraft::{RedbLog, Replicated, Settings};
use chinwag_sim::fault::DiskFault;
use chinwag_sim::{check, millis, secs};

use super::{node, start};
use crate::founding::nodes;
use crate::machine::{Map, put};

/// A slow disk simulates a large state. The run without the `loading` condition is the control.
#[test]
fn a_restarted_node_is_unready_until_all_its_shards_have_loaded() {
    for has_condition in [false, true] {
        check(0..1, |world| async move {
            nodes(&world, 1).await;
            for shard in 0..2 {
                start(&world, 0, shard, &[1]).await.write(put("a", "1")).await.expect("written");
            }
            world.now_goes_wrong().disk(0, DiskFault::Slow(millis(20)));
            let restarted = world.restart(0).await;
            let maps = [Map::default(), Map::default()];
            let states = maps.clone();
            let disk = world.disk(0);
            let loading = has_condition.then(|| restarted.condition("loading"));
            node(&world, 0).spawn(async move {
                for (shard, map) in (0..).zip(states) {
                    let open = || RedbLog::open_simulated(&disk, format!("data/{shard}"));
                    let log = disk.unblock(open).await.expect("it opens");
                    let settings = Settings::default().shard(shard);
                    let started = Replicated::start_with(&restarted, [1], log, map, settings);
                    started.await.expect("it starts");
                }
                loading.inspect(|it| it.remove());
            });
            node(&world, 0).ready(secs(60)).await.expect("it becomes ready");
            assert_eq!(maps.iter().all(|map| map.get("a").is_some()), has_condition);
        });
    }
}
