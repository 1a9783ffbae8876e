use chinwag::sim::{World, millis, secs};
use tickets::TicketsClient;

pub async fn story(world: World) {
    let servers = crate::servers::start(&world).await;
    world.run_for(secs(3)).await; // they elect a leader
    let node = servers.get(2).expect("it runs");
    let tickets = TicketsClient(node.client(3));

    let mut last = 0;
    for host in [0, 1] {
        let soon = world.now() + millis(u64::from(world.choose(50)));
        world.at(soon).lasting(secs(1)).kill(host);
        for _ in 0..50 {
            if let Ok(number) = tickets.draw().await {
                assert_eq!(number.to_native(), last + 1, "a number was skipped");
                last += 1;
            }
        }
        world.run_for(secs(5)).await; // the killed server returns
    }
    assert_eq!(last, 100, "a call failed");
}
