//! Loops that reopen a subscription while no member has its service (`docs/protocol.md` §5.5.8).

use chinwag_tests::cases::{check_cases, in_turn};

use super::*;

/// Opens subscriptions until one is served, and returns its member.
async fn follow_until_served(client: Balanced<Feed>) -> u64 {
    loop {
        if let Ok(mut call) = FeedClient(client.clone()).follow().await
            && let Some(Ok(member)) = call.next().await
        {
            return member.to_native();
        }
    }
}

#[test]
fn s5_5_8_each_opening_asks_one_member_and_all_find_a_new_server_at_once() {
    check_cases(0..2, &in_turn("has a key", [false, true]), |world, has_key| async move {
        let nodes = without_services(&world, 10).await;
        let all = nodes[0].balanced();
        let clients = (0..30).map(|key| if has_key { all.by_key([key]) } else { all.clone() });
        let served = spawn_all(&nodes[0], clients.map(follow_until_served));

        world.run_for(secs(1)).await;
        let before = nodes[0].stats().calls_out;
        world.run_for(secs(5)).await;
        let rate = (nodes[0].stats().calls_out - before) / 5;
        assert!(rate <= 310, "{rate} requests a second, for 300 openings");

        nodes[7].add_service(Feed).expect("added");
        let added_at = world.now();
        assert_eq!(served.await, [8; 30]);
        assert!(world.now() - added_at < millis(250));
    });
}
