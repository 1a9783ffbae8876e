//! A flush reports the fate of its own sender's messages (`docs/protocol.md` §5.6.6).

use super::*;

#[test]
fn twenty_requests_that_share_a_client_all_learn_that_the_receiver_has_lost_power() {
    check(0..2, |world| async move {
        let (nodes, worker) = cluster(&world, 3).await;
        let shared = nodes[0].client::<Worker>(2).without_timeout();
        call(shared.clone(), Plan::default()).await.expect("it connects");
        world.now_goes_wrong().power_off(1);
        world.run_for(millis(1)).await;

        // Half of the requests flush long after the others have been told.
        let request = async |number: u64| {
            let mut sender = shared.sender();
            sender.send(&Note(Plan { topic: 1, ..numbered(number, 0) })).await.expect("accepted");
            world.run_for(secs(number % 2 * 30)).await;
            sender.flush().await
        };
        for flushed in join_all((0..20).map(request)).await {
            let status = flushed.expect_err("its message is lost");
            assert!(status.message.starts_with("1 of the one-way messages"), "{status}");
        }
        worker.assert_begun(1, 0);
        assert_eq!(nodes[0].stats().one_ways_lost, 20);
    });
}

#[test]
fn the_loss_of_another_sender_fails_no_flush() {
    for peer in [1, 2] {
        check(0..1, move |world| async move {
            let (nodes, worker) = cluster(&world, 2).await;
            let client = nodes[0].client::<Worker>(peer);
            let mut lucky = client.sender();
            let mut unlucky = client.sender();

            // The second message waits for the first one, and then finds no service.
            lucky.one_way(&Step(numbered(0, 3_000))).expect("accepted");
            unlucky.one_way(&Step(numbered(1, 0))).expect("accepted");
            world.run_for(secs(1)).await;
            nodes.iter().for_each(|node| assert!(node.remove_service::<Worker>()));

            assert!(unlucky.flush().await.is_err());
            assert_eq!(lucky.flush().await, Ok(()));
            worker.assert_begun(0, 1);
        });
    }
}

#[test]
fn a_flush_does_not_wait_for_the_later_messages_of_others() {
    check(0..1, |world| async move {
        let (nodes, _) = cluster(&world, 2).await;
        let client = nodes[0].client::<Worker>(2);
        let mut sender = client.sender();
        sender.one_way(&Step(numbered(0, 60_000))).expect("accepted");
        client.one_way(&Step(numbered(1, 0))).expect("accepted");

        assert!(timed(&world, sender.flush()).await < millis(100));
    });
}

#[test]
fn a_sender_covers_the_clones_of_its_client_but_not_their_senders() {
    check(0..1, |world| async move {
        let (nodes, _) = cluster(&world, 2).await;
        let mut sender = nodes[0].client::<Worker>(2).sender();
        nodes[1].remove_service::<Worker>();

        let mut other = sender.sender();
        other.one_way(&Note(Plan::default())).expect("accepted");
        assert!(other.flush().await.is_err());
        assert_eq!(sender.flush().await, Ok(()));

        let hasty = sender.clone().timeout(secs(1));
        hasty.send(&Note(Plan::default())).await.expect("accepted");
        assert!(sender.flush().await.is_err());
    });
}
