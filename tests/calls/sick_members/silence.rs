//! A member whose connection is silent is the last resort (`docs/protocol.md` §5.8.3).

use chinwag_sim::fault::Fault;
use chinwag_tests::cases::{check_cases, in_turn};

use super::*;

/// Runs `silence`, and calls for 12 s. Panics if a call suffers 3 s or more after the first that
/// has suffered.
async fn assert_avoided(cluster: &Cluster, calls_a_second: u64, silence: impl FnOnce(&World)) {
    assert_eq!(cluster.load(1).await.bad, 0);
    silence(&cluster.world);
    let interval = millis(1_000 / calls_a_second);
    let times = cluster.call_every(interval, 12 * calls_a_second, |client| client, || 20).await;
    let bad = (0..).zip(times).filter(|(_, time)| count_bad(&[*time]) > 0);
    let begun = Vec::from_iter(bad.map(|(number, _)| interval * number));
    let last = *begun.last().expect("the first call cannot know of the fault");
    assert!(last - begun[0] < secs(3), "calls that began at {begun:?} have suffered");
}

#[test]
#[ignore = "slow"]
fn no_call_goes_to_a_silent_member_after_three_seconds_and_calls_return_with_it() {
    let cases = in_turn("members", 2..=4);
    let faults: [fn(&World); 4] = [
        |world| world.now_goes_wrong().lasting(secs(20)).power_off(2),
        |world| world.now_goes_wrong().lasting(secs(20)).partition([0], [2]),
        |world| world.now_goes_wrong().lasting(secs(20)).one_way([2], [0]),
        |world| world.now_goes_wrong().lasting(secs(20)).pause(2),
    ];
    for fault in faults {
        for calls_a_second in [2, 50] {
            let seeds = chinwag_tests::seeds!(quick: 1, whole: 3);
            check_cases(seeds, &cases, move |world, members| async move {
                let mut cluster = Cluster::in_one_data_center(&world, members).await;
                cluster.reply = Reply::ALL[world.choose(3) as usize];
                Balancing::ALL[world.choose(3) as usize].apply(&cluster);
                assert_avoided(&cluster, calls_a_second, fault).await;
                world.run_for(secs(30)).await;
                cluster.take_calls();
                let outcome = cluster.load(1).await;
                assert!(outcome.bad == 0 && outcome.calls[&3] > 20, "{outcome:?}");
            });
        }
    }
}

#[test]
fn a_selector_that_allows_no_ejection_keeps_its_silent_member() {
    check(0..1, |world| async move {
        let cluster = Cluster::in_one_data_center(&world, 2).await;
        cluster.caller.set_selector(Rotation::default());
        world.run_for(secs(3)).await;
        world.now_goes_wrong().lasting(secs(4)).pause(2);
        cluster.call_every(millis(100), 40, |client| client, || 20).await;
        assert_eq!(cluster.take_calls(), [(2, 20), (3, 20)].into());
    });
}

#[test]
#[ignore = "slow"]
fn members_that_are_all_silent_for_a_while_share_the_calls() {
    for members in 1..=4 {
        check(0..1, move |world| async move {
            let cluster = Cluster::in_one_data_center(&world, members).await;
            cluster.load(1).await;
            (1..=members).for_each(|host| world.now_goes_wrong().lasting(secs(4)).pause(host));
            let outcome = cluster.load(4).await;
            let members = members as usize;
            assert_eq!(outcome.failed, 0);
            assert_eq!(outcome.members_with(640 / members), members, "{outcome:?}");
        });
    }
}

#[test]
#[ignore = "slow"]
fn members_with_slow_handlers_share_the_calls() {
    check(0..2, |world| async move {
        let cluster = Cluster::in_one_data_center(&world, 2).await;
        let times = cluster.call_every(secs(1), 30, |client| client, || 4_000).await;
        assert!(times.iter().all(Option::is_some));
        let calls = cluster.take_calls();
        assert!(calls.values().all(|count| *count >= 14), "{calls:?}");
    });
}

/// Each request takes 4 s on its link, and the calls use four fifths of all links together.
#[test]
#[ignore = "slow"]
fn members_behind_thin_links_share_the_calls() {
    check(0..2, |world| async move {
        world.regions(&[("eu", &[0, 1, 2])], &[]);
        let (nodes, _) = cluster(&world, 3).await;
        let quality = Quality { bandwidth: Some(16_000), ..Quality::default() };
        for host in [1, 2] {
            world.now_goes_wrong().fault(Fault::Link { from: vec![0], to: vec![host], quality });
        }
        let client = WorkerClient(nodes[0].balanced().timeout(secs(10)));
        let put = async |number: u64| {
            world.run_for(millis(2_500 * number)).await;
            client.put(&zeros(64_000)).await.expect("the links have room for it")
        };
        let members = join_all((0..40).map(put)).await;
        let count = members.iter().filter(|id| ***id == 2).count();
        assert!((18..=22).contains(&count), "{count}");
    });
}
