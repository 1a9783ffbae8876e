//! Background calls go around sick members too, but their duration diverts no ordinary call.

use std::cell::Cell;

use super::*;

#[test]
#[ignore = "slow"]
fn slow_repairs_count_against_no_member() {
    // The repairs end after 3 s, or miss their deadline.
    check_cases(0..2, &in_turn("timeout", [FAR, secs(1)]), |world, timeout| async move {
        let cluster = Cluster::in_one_data_center(&world, 3).await;
        cluster.load(1).await;
        let third = cluster.caller.group(|member| member.id.get() == 3);
        let repairs = ServerClient(cluster.caller.balanced().among(&third).timeout(timeout));
        let repairs = ServerClient(repairs.0.background());

        let calls = async {
            world.run_for(millis(1_100)).await;
            cluster.take_calls();
            cluster.load(1).await
        };
        let (_, outcome) = join(join_all((0..8).map(|_| repairs.lookup(3_000))), calls).await;
        assert_eq!(cluster.caller.stats().ejections, 0);
        assert_eq!(outcome.members_with(60), 3, "{outcome:?}");
    });
}

#[test]
#[ignore = "slow"]
fn background_calls_go_around_a_failing_member_and_return_to_it() {
    check(0..1, |world| async move {
        let cluster = Cluster::in_one_data_center(&world, 3).await;
        cluster.set_sick([(3, Sickness::Fails(Code::Internal))]);
        let outcome = cluster.load_with(2, Balanced::background, || 20).await;
        assert!(outcome.failed < 10, "{outcome:?}");

        cluster.set_sick([]);
        let outcome = cluster.load_with(4, Balanced::background, || 20).await;
        assert_eq!(outcome.members_with(100), 3, "{outcome:?}");
    });
}

#[test]
#[ignore = "slow"]
fn background_calls_go_around_a_silent_connection() {
    check(0..1, |world| async move {
        let cluster = Cluster::in_one_data_center(&world, 3).await;
        cluster.load(1).await;
        world.now_goes_wrong().partition([0], [2]);
        let times = cluster.call_every(millis(50), 80, Balanced::background, || 20).await;
        assert_eq!(count_bad(&times[40..]), 0);
    });
}

#[test]
#[ignore = "slow"]
fn background_calls_go_around_a_member_that_hangs() {
    check(0..1, |world| async move {
        let cluster = Cluster::in_one_data_center(&world, 3).await;
        cluster.load_with(1, Balanced::background, || 20).await;
        cluster.set_sick([(3, Sickness::Hangs)]);

        let times = cluster.call_every(millis(20), 500, Balanced::background, || 20).await;
        assert!(count_bad(&times) < 15, "{} of 500", count_bad(&times));
    });
}

/// Eight tasks share 800 calls of 20 ms. That takes 2 s without the slow member, and 35 s if it
/// gets a third of them.
#[test]
fn a_batch_of_background_calls_goes_around_a_slow_member() {
    check(0..1, |world| async move {
        let cluster = Cluster::in_one_data_center(&world, 3).await;
        cluster.set_sick([(3, Sickness::Slow)]);
        let client = ServerClient(cluster.caller.balanced().background());
        let left = Cell::new(800);
        let task = async |_| {
            while left.get() > 0 {
                left.set(left.get() - 1);
                client.lookup(20).await.expect("answered");
            }
        };

        let begun = world.now();
        join_all((0..8).map(task)).await;
        assert!(world.now() - begun < secs(6), "{:?}", world.now() - begun);
    });
}

#[test]
#[ignore = "slow"]
fn rare_background_calls_go_around_a_member_that_ordinary_calls_avoid() {
    check_cases(0..3, &in_turn("sickness", Sickness::AVOIDED), |world, sickness| async move {
        let cluster = Cluster::in_one_data_center(&world, 3).await;
        cluster.load(1).await;
        cluster.set_sick([(3, sickness)]);
        cluster.load(2).await;

        let ordinary = cluster.call_every(millis(20), 1_500, |client| client, || 20);
        let rare = cluster.call_every(millis(1_997), 15, Balanced::background, || 20);
        let (_, times) = join(ordinary, rare).await;
        assert!(count_bad(&times) <= 1, "{times:?}");
    });
}
