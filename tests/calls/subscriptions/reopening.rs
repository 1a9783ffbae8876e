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

/// §5.5.8.
#[test]
fn each_opening_asks_one_member_and_all_find_a_new_server_at_once() {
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

/// §5.5.8. The members that refuse are near, so their answers come before the server's notice.
#[test]
fn a_first_opening_finds_a_far_server_whose_notice_is_on_its_way() {
    check_cases(0..3, &in_turn("server", 1..4), |world, server: u32| async move {
        let near = Vec::from_iter((0..4).filter(|host| *host != server));
        world.regions(&[("here", &near), ("there", &[server])], &[("here", "there", millis(120))]);
        let nodes = without_services(&world, 4).await;
        let feed = FeedClient(nodes[0].balanced());
        let mut refused = feed.follow().await.expect("it opens");
        assert_eq!(end_within(&world, secs(1), &mut refused).await, Some(Code::UnknownService));
        world.run_for(millis(500)).await;

        let server = &nodes[server as usize];
        server.add_service(Feed).expect("added");
        let openings = (0..30).map(async |_| served(feed.follow().await).await);
        for (_, member) in join_all(openings).await {
            assert_eq!(member, server.id());
        }
    });
}
