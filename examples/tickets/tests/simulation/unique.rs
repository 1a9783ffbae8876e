use std::collections::BTreeSet;

use chinwag::sim::{Chaos, World, millis, secs};
use tickets::TicketsClient;

pub async fn story(world: World) {
    world.chaos(Chaos::lasting(secs(30)));
    let servers = crate::servers::start(&world).await;
    let mut drawn = BTreeSet::new();
    let mut record = |number: u64| assert!(drawn.insert(number), "{number} was drawn twice");

    // During the faults, a call may fail, but it must not return a wrong number.
    while world.now() < secs(30) {
        world.run_for(millis(500)).await;
        let Some(node) = servers.get(world.choose(3)) else { continue }; // it is down
        if let Ok(number) = TicketsClient(node.balanced()).draw().await {
            record(number.to_native());
        }
    }

    // After the faults, the service must work again.
    world.calm().converges_within(secs(120)).await;
    world.run_for(secs(15)).await;
    let node = servers.get(0).expect("it runs");
    let number = TicketsClient(node.balanced()).draw().await.expect("it has recovered");
    record(number.to_native());
}
