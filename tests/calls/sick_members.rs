//! Balanced calls go around a sick member, and around no healthy one (`docs/rpc.md`).

mod background;
mod cluster;
mod long_polls;
mod outage;
mod program;
mod silence;

use chinwag::Balanced;
use chinwag::protocol::rng::Rng;
use chinwag::select::{Nearest, PowerOfTwo, Rendezvous};
use chinwag_tests::cases::{case, check_cases, combine, in_turn};
use chinwag_tests::log::Log;
use futures_lite::future::or;

use self::cluster::*;
use super::*;

const LOG_LINE: &str = "balanced calls pass over a member";

/// The selector of the caller.
#[derive(Clone, Copy, Debug)]
enum Balancing {
    Default,
    PowerOfTwo,
    /// A user's selector.
    Ejecting,
}

impl Balancing {
    const ALL: [Self; 3] = [Self::Default, Self::PowerOfTwo, Self::Ejecting];

    fn apply(self, cluster: &Cluster) {
        match self {
            Self::Default => {}
            Self::PowerOfTwo => cluster.caller.set_selector(PowerOfTwo::new(0)),
            Self::Ejecting => cluster.caller.set_selector(Ejecting(Rotation::default())),
        }
    }
}

/// Makes member 3 of five sick, under the default selector, `PowerOfTwo` and a user's selector.
fn assert_under_three_percent_suffer(make_sick: fn(&Cluster)) {
    let cases = in_turn("selector", Balancing::ALL);
    check_cases(0..3, &cases, move |world, balancing| async move {
        let cluster = Cluster::in_one_data_center(&world, 5).await;
        balancing.apply(&cluster);
        assert_eq!(cluster.load(1).await.bad, 0);
        make_sick(&cluster);
        let outcome = cluster.load(10).await;
        assert!(outcome.bad < 60, "{outcome:?}");
    });
}

#[test]
#[ignore = "slow"]
fn calls_go_around_a_member_that_takes_a_second() {
    assert_under_three_percent_suffer(|cluster| cluster.set_sick([(3, Sickness::Slow)]));
}

#[test]
#[ignore = "slow"]
fn calls_go_around_a_member_without_power() {
    assert_under_three_percent_suffer(|cluster| cluster.world.now_goes_wrong().power_off(2));
}

#[test]
#[ignore = "slow"]
fn calls_go_around_a_member_that_fails_at_once() {
    assert_under_three_percent_suffer(|it| it.set_sick([(3, Sickness::Fails(Code::Internal))]));
}

#[test]
#[ignore = "slow"]
fn slow_requests_on_the_others_do_not_hide_a_slow_member() {
    check(0..1, |world| async move {
        let cluster = Cluster::in_one_data_center(&world, 5).await;
        cluster.set_sick([(3, Sickness::Takes(secs(1)))]);
        let time_ms = || if world.choose(10) == 0 { 300 } else { 20 };
        let outcome = cluster.load_with(10, |client| client, time_ms).await;
        assert!(outcome.bad < 60, "{outcome:?}");
    });
}

#[test]
#[ignore = "slow"]
fn a_rare_request_that_is_as_slow_does_not_hide_a_slow_member() {
    check(0..4, |world| async move {
        let cluster = Cluster::in_one_data_center(&world, 5).await;
        cluster.set_sick([(3, Sickness::Takes(secs(1)))]);
        let mut rng = Rng::new(world.seed());
        let time_ms = || if rng.below(100) == 0 { 1_000 } else { 20 };
        let outcome = cluster.load_with(20, |client| client, time_ms).await;
        assert!(outcome.bad < 120, "{outcome:?}");
    });
}

#[test]
#[ignore = "slow"]
fn calls_go_around_a_hanging_member_under_a_short_timeout_around_them() {
    check(0..1, |world| async move {
        let cluster = Cluster::in_one_data_center(&world, 5).await;
        cluster.set_sick([(3, Sickness::Takes(millis(30)))]);
        cluster.load(1).await;
        cluster.set_sick([(3, Sickness::Hangs)]);
        let mut calls = Vec::new();
        for _ in 0..2_000 {
            let (runtime, client) = (cluster.caller.runtime(), cluster.caller.balanced());
            calls.push(cluster.caller.runtime().spawn(async move {
                runtime.timeout(millis(40), ServerClient(client).lookup(20)).await.is_err()
            }));
            world.run_for(millis(5)).await;
        }
        let bad = join_all(calls).await.into_iter().filter(|it| !matches!(it, Ok(false))).count();
        assert!(bad < 60, "{bad}");
    });
}

#[test]
#[ignore = "slow"]
fn a_member_that_loses_every_race_of_two_calls_is_not_sick() {
    check(0..1, |world| async move {
        let cluster = Cluster::in_one_data_center(&world, 3).await;
        cluster.set_sick([(3, Sickness::Takes(millis(22)))]);
        let client = ServerClient(cluster.caller.balanced());
        for _ in 0..200 {
            or(client.lookup(20), client.lookup(20)).await.expect("answered");
        }
        assert_eq!(cluster.caller.stats().ejections, 0);
    });
}

#[test]
fn an_ejection_is_logged_and_counted_once() {
    check(0..1, |world| async move {
        let log = Log::warnings();
        let cluster = Cluster::in_one_data_center(&world, 2).await;
        cluster.set_sick([(3, Sickness::Fails(Code::Internal))]);
        cluster.load(2).await;
        let lines = log.of(1, LOG_LINE);
        assert!(lines.len() == 1 && lines[0].contains("member=3"), "{lines:?}");
        assert_eq!(cluster.caller.stats().ejections, 1);
    });
}

#[test]
fn an_app_error_is_no_sickness_and_makes_no_other_member_look_slow() {
    check(0..1, |world| async move {
        let cluster = Cluster::in_one_data_center(&world, 2).await;
        cluster.set_sick([(3, Sickness::Fails(Code::AppError))]);
        let outcome = cluster.load_with(2, |client| client, || 800).await;
        assert_eq!(outcome.members_with(200), 2, "{outcome:?}");
    });
}

#[test]
fn rendezvous_and_a_users_selector_keep_their_member() {
    check(0..1, |world| async move {
        let cluster = Cluster::in_one_data_center(&world, 3).await;
        let by_key = |client: Balanced<_>| client.selector(Rendezvous::new(b"key"));
        let owner = cluster.caller.select_by(&Rendezvous::new(b"key"), chinwag::Consistency::One);
        let owner = owner.expect("there are members")[0].get();
        cluster.set_sick([(owner, Sickness::Fails(Code::Internal))]);
        assert!(cluster.load(1).await.bad < 10);
        assert_eq!(cluster.load_with(1, by_key, || 20).await.bad, 200);
        assert_eq!(cluster.load_with(1, |it| it.selector(Only(owner)), || 20).await.bad, 200);
    });
}

#[test]
#[ignore = "slow"]
fn a_far_member_is_not_sick_and_stands_in_for_near_ones_that_are() {
    let cases = in_turn("sickness", [Sickness::Hangs, Sickness::Fails(Code::Internal)]);
    check_cases(0..2, &cases, |world, sickness| async move {
        world.regions(&[("eu", &[0, 1, 2]), ("ap", &[3, 4, 5])], &[("eu", "ap", millis(300))]);
        let log = Log::warnings();
        let cluster = Cluster::start(&world, 5).await;
        cluster.caller.set_selector(Nearest);
        cluster.load(1).await;
        cluster.set_sick([2, 3].map(|id| (id, sickness)));
        // The first calls to the far members also wait for their connections.
        cluster.load(1).await;
        let outcome = cluster.load(3).await;
        assert!(outcome.bad < 18, "{outcome:?}");

        cluster.set_sick([]);
        cluster.caller.set_selector(PowerOfTwo::new(0));
        world.run_for(secs(20)).await;
        assert_eq!(cluster.load(3).await.members_with(20), 5);
        assert_eq!(log.of(1, LOG_LINE).len(), 2);
    });
}

#[test]
#[ignore = "slow"]
fn the_next_region_shares_the_calls_of_a_sick_one_also_long_after_a_common_outage() {
    check(0..1, |world| async move {
        world.regions(
            &[("eu", &[0, 1, 2, 3]), ("uk", &[4, 5]), ("ap", &[6, 7])],
            &[("eu", "uk", millis(20)), ("eu", "ap", millis(150)), ("uk", "ap", millis(150))],
        );
        let cluster = Cluster::start(&world, 7).await;
        cluster.caller.set_selector(Nearest);
        let failing = |id| (id, Sickness::Fails(Code::Internal));
        cluster.set_sick((2..=8).map(failing));
        cluster.load_with(1, |it| it.selector(chinwag::select::Spread), || 20).await;
        world.run_for(secs(70)).await;
        cluster.set_sick((2..=4).map(failing));
        let outcome = cluster.load(2).await;
        assert!(outcome.bad < 30 && outcome.calls.keys().all(|id| *id <= 6), "{outcome:?}");
        assert_eq!(outcome.members_with(120), 2, "{outcome:?}");
    });
}

#[test]
fn calls_whose_deadline_has_passed_count_against_no_member() {
    check(0..1, |world| async move {
        world.regions(&[("eu", &[0, 1]), ("us", &[2])], &[("eu", "us", millis(20))]);
        let cluster = Cluster::start(&world, 2).await;
        cluster.load_with(1, |it| it.selector(Nearest).timeout(secs(0)), || 20).await;
        assert_eq!(cluster.caller.stats().ejections, 0);
    });
}

#[test]
#[ignore = "slow"]
fn a_restarted_member_gets_enough_calls_to_warm_its_cache() {
    check(0..1, |world| async move {
        let cluster = Cluster::in_one_data_center(&world, 5).await;
        cluster.load(2).await;
        cluster.set_sick([(3, Sickness::Cold { calls: 200 })]);
        world.restart(2).await;
        cluster.load(60).await;
        let outcome = cluster.load(5).await;
        assert_eq!(outcome.members_with(100), 5, "{outcome:?}");
    });
}

#[test]
#[ignore = "slow"]
fn a_member_that_replies_with_errors_at_once_gets_only_its_turn() {
    #[derive(Clone, Copy)]
    struct Setup {
        members: u32,
        reply: Reply,
        balancing: Balancing,
    }

    let sizes = [case("two members", 0..4, 2), case("five members", 4..8, 5)];
    let replies = in_turn("reply", [Reply::Result, Reply::Struct]);
    let selectors = [
        case("the default selector", [0, 1], Balancing::Default),
        case("PowerOfTwo", [2, 3], Balancing::PowerOfTwo),
    ];
    let services = combine(&sizes, &replies, |members, reply| (members, reply));
    let cases = combine(&services, &selectors, |(members, reply), balancing| Setup {
        members,
        reply,
        balancing,
    });

    check_cases(0..8, &cases, |world, Setup { members, reply, balancing }| async move {
        let mut cluster = Cluster::in_one_data_center(&world, members).await;
        cluster.reply = reply;
        balancing.apply(&cluster);
        cluster.load_with(2, |client| client, || 150).await;
        cluster.set_sick([(3, Sickness::RepliesError)]);
        let outcome = cluster.load_with(10, |client| client, || 150).await;
        assert!(outcome.failed <= 2_400 / members as usize, "{outcome:?}");
    });
}

#[test]
#[ignore = "slow"]
fn a_slow_member_of_a_quick_service_is_still_avoided_in_the_fourth_minute() {
    check(0..1, |world| async move {
        let mut cluster = Cluster::in_one_data_center(&world, 5).await;
        cluster.reply = Reply::Struct;
        assert_eq!(cluster.load_with(5, |client| client, || 1).await.bad, 0);
        cluster.set_sick([(3, Sickness::Takes(secs(1)))]);
        let times = cluster.call_every(millis(10), 24_000, |client| client, || 1).await;
        let fourth_minute = count_bad(&times[18_000..]);
        assert!(fourth_minute < 180, "{fourth_minute} of 6,000");
        let last_seconds = count_bad(&times[23_500..]);
        assert!(last_seconds < 15, "{last_seconds} of 500");
    });
}

#[test]
#[ignore = "slow"]
fn a_client_avoids_a_member_of_a_quick_service_that_was_slow_before_its_first_call() {
    let cases = in_turn("selector", [Balancing::Default, Balancing::PowerOfTwo]);
    check_cases(0..2, &cases, |world, balancing| async move {
        let mut cluster = Cluster::in_one_data_center(&world, 5).await;
        cluster.reply = Reply::Struct;
        balancing.apply(&cluster);
        cluster.set_sick([(3, Sickness::Takes(secs(1)))]);
        let bad = count_bad(&cluster.call_every(millis(10), 1_000, |client| client, || 1).await);
        assert!(bad < 30, "{bad} of 1,000");
    });
}

#[test]
#[ignore = "slow"]
fn calls_go_around_a_sick_member_of_a_service_that_replies_at_once() {
    let cases = in_turn("sickness", [Sickness::Takes(secs(1)), Sickness::Hangs]);
    check_cases(0..2, &cases, |world, sickness| async move {
        let mut cluster = Cluster::in_one_data_center(&world, 5).await;
        cluster.reply = Reply::Struct;
        cluster.load_with(1, |client| client, || 0).await;
        cluster.set_sick([(3, sickness)]);
        let outcome = cluster.load_with(5, |client| client, || 0).await;
        assert!(outcome.bad < 30, "{outcome:?}");
    });
}

#[test]
#[ignore = "slow"]
fn a_slow_member_is_avoided_although_some_requests_are_slower_anywhere() {
    let cases = in_turn("reply", Reply::ALL);
    check_cases(0..3, &cases, |world, reply| async move {
        let mut cluster = Cluster::in_one_data_center(&world, 5).await;
        cluster.reply = reply;
        let mut rng = Rng::new(world.seed());
        let mut time_ms = || if rng.below(100) < 3 { 2_000 } else { 20 };
        cluster.load_with(5, |client| client, &mut time_ms).await;
        cluster.set_sick([(3, Sickness::Takes(secs(1)))]);
        let outcome = cluster.load_with(20, |client| client, time_ms).await;
        assert!(outcome.calls[&3] < 200, "{outcome:?}");
    });
}

#[test]
fn a_member_that_works_on_a_long_call_keeps_its_share_of_the_short_ones() {
    check(0..1, |world| async move {
        let cluster = Cluster::in_one_data_center(&world, 5).await;
        let client = || ServerClient(cluster.caller.balanced().timeout(FAR));
        let long = [(); 4].map(|()| client()).map(async |it| it.lookup(50_000).await);
        let _long = spawn_all(&cluster.caller, long.into_iter());
        world.run_for(millis(10)).await;
        for _ in 0..100 {
            client().lookup(50).await.expect("answered");
        }
        let calls = cluster.take_calls();
        assert!(calls.values().all(|count| *count >= 15), "{calls:?}");
    });
}

#[test]
fn the_slow_one_of_two_members_is_avoided_if_errors_are_visible() {
    let cases = in_turn("reply", [Reply::Unit, Reply::Result]);
    check_cases(0..2, &cases, |world, reply| async move {
        let mut cluster = Cluster::in_one_data_center(&world, 2).await;
        cluster.reply = reply;
        cluster.set_sick([(3, Sickness::Slow)]);
        let outcome = cluster.load(2).await;
        assert!(outcome.bad < 20, "{outcome:?}");
    });
}

#[test]
#[ignore = "slow"]
fn a_far_minority_stands_in_for_a_near_majority_that_fails() {
    check(0..1, |world| async move {
        world.regions(&[("eu", &[0, 1, 2, 3]), ("us", &[4, 5])], &[("eu", "us", millis(80))]);
        let cluster = Cluster::start(&world, 5).await;
        cluster.caller.set_selector(Nearest);
        cluster.load(1).await;
        cluster.set_sick((2..=4).map(|id| (id, Sickness::Fails(Code::Internal))));
        let outcome = cluster.load(10).await;
        assert!(outcome.bad < 60, "{outcome:?}");
    });
}

#[test]
fn methods_that_alternate_each_reach_all_members() {
    #[derive(Clone, Copy)]
    struct Setup {
        has_one_region: bool,
        is_among_group: bool,
    }

    let cases = [
        case("one region", [0], Setup { has_one_region: true, is_among_group: false }),
        case("three regions", [1], Setup { has_one_region: false, is_among_group: false }),
        case("a group in one region", [2], Setup { has_one_region: true, is_among_group: true }),
        case(
            "a group in three regions",
            [3],
            Setup { has_one_region: false, is_among_group: true },
        ),
    ];

    check_cases(0..4, &cases, |world, setup| async move {
        if setup.has_one_region {
            world.regions(&[("eu", &[0, 1, 2, 3, 4])], &[]);
        } else {
            world.regions(
                &[("eu", &[0]), ("uk", &[1, 2]), ("us", &[3, 4])],
                &[("eu", "uk", millis(2)), ("eu", "us", millis(2)), ("uk", "us", millis(2))],
            );
        }
        let cluster = Cluster::start(&world, 4).await;
        let (client, all) = (cluster.caller.balanced(), cluster.caller.group(|_| true));
        let client = ServerClient(if setup.is_among_group { client.among(&all) } else { client });
        for _ in 0..20 {
            client.ping().await.expect("answered");
            client.lookup(100).await.expect("answered");
        }
        assert_eq!(Vec::from_iter(cluster.take_calls().into_values()), [5; 4]);
    });
}

#[test]
#[ignore = "slow"]
fn a_users_selector_with_ejection_keeps_its_order_until_its_member_is_sick() {
    let cases = in_turn("sickness", Sickness::AVOIDED);
    check_cases(0..3, &cases, |world, sickness| async move {
        let cluster = Cluster::in_one_data_center(&world, 3).await;
        cluster.load(1).await;
        cluster.caller.set_selector(Ejecting(Rendezvous::new(b"key")));
        let called = Vec::from_iter(cluster.load(1).await.calls.into_keys());
        assert_eq!(called.len(), 1);
        cluster.set_sick([(called[0], sickness)]);
        cluster.load(1).await;
        let outcome = cluster.load(5).await;
        assert!(outcome.bad < 50, "{outcome:?}");
    });
}
