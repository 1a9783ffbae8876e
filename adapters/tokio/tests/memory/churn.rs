//! Members and guests that come, call and go leave no memory behind, apart from their tombstones.

use chinwag_conformance::probe::{Echo, PATIENCE, Probe, patient};
use chinwag_conformance::tools::eventually;
use chinwag_tokio::chinwag::{Guest, Node};

use crate::common::{ALLOCATED, alone, runtime};

/// The number of visitors (short-lived peers) that fill the node's caches and tombstones before
/// memory is measured.
const WARM_UP: u64 = 400;
const VISITORS: u64 = 1_000;
/// The most that the process may grow per visitor, in bytes. It is above zero to allow for a buffer
/// that grows once during the measurement.
const LEN_MAX: u64 = 64;

async fn start(id: u64, seeds: &[String]) -> Node {
    let mut config = patient();
    config.tombstones_max = 16;
    let node = Node::builder(id, ([127, 0, 0, 1], 0).into()).config(config).seeds(seeds);
    node.start_on(runtime()).await.expect("starts")
}

/// Runs `visit` with many ids and the address of node 1, and checks that memory stays flat.
async fn stays_flat(visit: impl AsyncFn(u64, &[String])) {
    let node = start(1, &[]).await;
    node.add_service(Probe::default()).expect("added");
    let seeds = [node.advertised_addr().to_string()];
    let mut usage = [0; 2];
    for (usage, ids) in usage.iter_mut().zip([0..WARM_UP, WARM_UP..WARM_UP + VISITORS]) {
        for id in ids {
            visit(2 + id, &seeds).await;
        }
        eventually(&*runtime(), || node.stats().connections == 0).await;
        *usage = ALLOCATED.current_usage() as u64;
    }
    let each = usage[1].saturating_sub(usage[0]) / VISITORS;
    assert!(each <= LEN_MAX, "{each} bytes a visitor");
}

#[test]
#[ignore = "slow"]
fn short_lived_members_leave_nothing_behind() {
    alone(stays_flat(async |id, seeds| {
        let member = start(id, seeds).await;
        member.wait_for_seed(&seeds[0], PATIENCE).await.expect("it joins");
        let client = member.client::<Probe>(1).timeout(PATIENCE);
        client.call(&Echo { text: String::new() }).await.expect("answered");
        member.leave().await.expect("it leaves");
        member.shutdown().await;
    }));
}

#[test]
#[ignore = "slow"]
fn short_lived_guests_leave_nothing_behind() {
    alone(stays_flat(async |_, seeds| {
        let guest = Guest::builder(seeds).connect_on(runtime()).await.expect("connects");
        let client = guest.client::<Probe>(1).timeout(PATIENCE);
        client.call(&Echo { text: String::new() }).await.expect("answered");
        guest.shutdown().await;
    }));
}
