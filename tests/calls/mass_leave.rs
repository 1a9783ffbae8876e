//! Many members leave at once, or a leave meets the loss of a peer (`docs/protocol.md` §5.9).

use chinwag_tests::seeds;

use super::*;

#[test]
#[ignore = "slow"]
fn no_balanced_call_of_a_guest_fails_when_nine_of_twelve_members_leave() {
    check(seeds!(quick: 2, whole: 16), |world| async move {
        world.spare_hosts(1);
        let (mut nodes, _) = cluster(&world, 12).await;
        let guest = guest(&world, 12, &nodes[0]).await;
        let client = guest.balanced::<Worker>();
        let leavers = (0..9).map(|taken| nodes.swap_remove(world.choose(12 - taken) as usize));
        let leavers = Vec::from_iter(leavers);
        let call = async |number| {
            world.run_for(millis(number)).await;
            client.call(&Job(waiting(5))).await
        };
        let leave = async {
            world.run_for(millis(300)).await;
            join_all(leavers.iter().map(leave_and_shut_down)).await;
        };
        assert_all_ok(join(join_all((0..1_000).map(call)), leave).await.0);
    });
}

#[test]
#[ignore = "slow"]
fn no_leave_takes_over_fifteen_seconds_while_other_hosts_are_lost() {
    check(seeds!(quick: 3, whole: 6), |world| async move {
        let (nodes, _) = cluster(&world, 30).await;
        world.run_for(secs(3)).await;
        for step in 0..14 {
            world.at(world.now() + step * millis(100)).power_off(13 + step);
        }
        let leave = async |host: u32| {
            world.run_for(host * millis(100)).await;
            let node = &nodes[host as usize];
            let took = timed(&world, node.leave()).await;
            node.shutdown().await;
            took
        };
        let times = join_all((0..13).map(leave)).await;
        assert!(times.iter().all(|took| *took <= secs(15)), "{times:?}");
    });
}

/// §5.9.4. The peer has confirmed the leave, and is lost before it gets its last answer.
#[test]
fn a_leave_gives_up_a_peer_that_never_closes() {
    check(0..2, |world| async move {
        let (nodes, _) = cluster(&world, 3).await;
        nodes[1].spawn(call(nodes[1].client(1), waiting(1_000)).map(drop));
        world.run_for(millis(100)).await;
        world.at(world.now() + millis(500)).power_off(1);
        let took = timed(&world, nodes[0].leave()).await;
        assert!(took <= secs(15), "{took:?}");
    });
}

/// §5.9.4. The wait for the call and the wait for the close do not add up.
#[test]
fn a_lost_peer_delays_a_leave_only_once() {
    check(0..2, |world| async move {
        let (nodes, _) = cluster(&world, 2).await;
        nodes[0].spawn(call(nodes[0].client(2).timeout(secs(12)), waiting(ENDLESS)).map(drop));
        world.run_for(millis(100)).await;
        let lost_after = millis(500);
        world.at(world.now() + lost_after).power_off(1);
        let took = timed(&world, nodes[0].leave()).await;
        assert!(took <= lost_after + secs(15), "{took:?}");
    });
}

/// §5.9.4.
#[test]
#[ignore = "slow"]
fn a_leave_waits_for_a_peer_that_pauses_before_its_last_answer() {
    for len in [KIB, 200 * KIB, 8 * MIB] {
        check(0..2, move |world| async move {
            let (nodes, _) = cluster(&world, 3).await;
            let answer = call(nodes[1].client(1).timeout(FAR), Plan { len, ..waiting(1_000) });
            let answer = spawn_all(&nodes[1], [answer].into_iter());
            world.run_for(millis(100)).await;
            world.at(world.now() + millis(850)).lasting(millis(7_500)).pause(1);
            assert!(timed(&world, nodes[0].leave()).await > secs(8));
            nodes[0].shutdown().await;
            assert_all_ok(answer.await);
        });
    }
}

/// §5.9.4. The whole answer fits into the socket's buffer, so the leaver writes nothing for 20 s.
#[test]
fn a_leave_waits_for_a_peer_that_reads_over_a_thin_link() {
    for configure in [|builder| builder, encrypted as Configure] {
        check(0..2, move |world| async move {
            let (nodes, _) = cluster_with(&world, 2, configure).await;
            let plan = Plan { len: 60_000, ..waiting(1_000) };
            let answer = call(nodes[1].client(1).timeout(FAR), plan);
            let answer = spawn_all(&nodes[1], [answer].into_iter());
            world.run_for(millis(100)).await;
            world.now_goes_wrong().links(Quality { bandwidth: Some(3_000), ..Quality::default() });
            assert!(timed(&world, nodes[0].leave()).await > secs(20));
            nodes[0].shutdown().await;
            assert_all_ok(answer.await);
        });
    }
}
