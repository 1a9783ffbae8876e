//! Which member a balanced call reaches: by key, within a group, and if few have the service.

mod batches;
mod by_key;
mod cache;
mod changes;
mod cold_starts;
mod cut_off;
mod data_centers;
mod growth;
mod guides;
mod joining;
mod lacking;
mod late_servers;
mod notices;
mod outages;
mod program;
mod retries;
mod roles;
mod seed_failures;
mod settings;
mod turns;
mod uploads;
mod versions;
mod weighted;

use std::collections::BTreeMap;

use chinwag::{Balanced, Context, NodeId, service};
use chinwag_tests::seeds;

use super::*;

/// Starts `count` nodes without services, in one data centre.
async fn bare(world: &World, count: usize) -> Vec<Node> {
    let configure = |builder: Builder<OnRuntime>, _| builder.data_center("one");
    world.cluster_with(count, Config::lan(), configure, |_: &Node| Ok::<(), String>(())).await
}

/// Makes a call, and returns the member that has answered it.
async fn server(client: &Balanced<Worker>) -> Result<NodeId, Status> {
    let id = WorkerClient(client.clone()).put(&zeros(0)).await?;
    Ok(id.to_native().into())
}

/// Begins `count` numbered calls, 50 a second, and returns their results.
async fn paced<T>(world: &World, count: u64, call: impl AsyncFn(u64) -> T) -> Vec<T> {
    let calls = (0..count).map(async |number| {
        world.run_for(millis(20 * number)).await;
        call(number).await
    });
    join_all(calls).await
}

/// Runs `add` in a cut that breaks the connections, so that the notices of added services are lost.
async fn lose_notices(world: &World, add: impl FnOnce()) {
    let cut = async {
        world.run_for(millis(1)).await;
        add();
    };
    join(reset(world, millis(3_100)), cut).await;
}

/// Returns how often each member occurs.
fn shares(members: impl IntoIterator<Item = NodeId>) -> BTreeMap<NodeId, u32> {
    let mut counts = BTreeMap::new();
    for member in members {
        *counts.entry(member).or_default() += 1;
    }
    counts
}

struct Front;

#[service(name = "front")]
impl Front {
    #[method(name = "forward")]
    async fn forward(&self, cx: &Context) -> Result<u64, Status> {
        let node = cx.node().expect("it runs");
        Ok(server(&cx.balanced().among(&node.group(|_| true))).await?.get())
    }
}

#[test]
fn a_new_group_for_each_call_gives_even_shares() {
    check(0..2, |world| async move {
        let (nodes, _) = cluster_with(&world, 6, |builder| builder.data_center("one")).await;
        nodes[0].add_service(Front).expect("added");
        let front = FrontClient(nodes[0].client(1));
        let mut called = Vec::new();
        let mut selected = Vec::new();
        for _ in 0..300 {
            called.push(front.forward().await.expect("answered").to_native().into());
            let picks = nodes[0].group(|_| true).select(chinwag::Consistency::One);
            selected.push(picks.expect("there are five")[0]);
        }

        for shares in [shares(called), shares(selected)] {
            let is_even = shares.values().all(|count| (30..=90).contains(count));
            assert!(shares.len() == 5 && is_even, "{shares:?}");
        }
    });
}

/// Each call of `check` has new threads.
#[test]
fn the_picks_of_new_groups_do_not_depend_on_the_thread() {
    let all_picks = std::sync::Mutex::new(std::collections::BTreeSet::new());
    for _ in 0..4 {
        check(0..1, async |world: chinwag_sim::World| {
            let (nodes, _) = cluster_with(&world, 4, |builder| builder.data_center("one")).await;
            let pick = |_| nodes[0].group(|_| true).select(chinwag::Consistency::One).unwrap()[0];
            all_picks.lock().unwrap().insert(Vec::from_iter((0..20).map(pick)));
        });
    }
    assert_eq!(all_picks.into_inner().unwrap().len(), 1);
}
