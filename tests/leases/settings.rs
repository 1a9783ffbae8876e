//! Changes of the settings lose nothing, and wrong settings are reported.

use chinwag::Code;
use chinwag_leases::Leases;
use chinwag_sim::{World, check, millis, secs, step, step_back};
use chinwag_tests::cases::{Case, case, check_cases, combine, in_turn};
use chinwag_tests::log::Log;

use crate::caller::Caller;

/// Returns the gauges of the listed, the answering and the ready voters, and of the lists.
fn gauges(world: &World, host: u32) -> [u64; 4] {
    let stats = world.node(host).expect("it runs").stats();
    let gauge = |name| stats.extension(&format!("chinwag_leases_{name}")).expect("a gauge");
    ["voters", "voters_answering", "voters_ready", "voter_lists"].map(gauge)
}

fn readiness(world: &World, host: u32) -> String {
    world.node(host).expect("it runs").readiness().to_string()
}

/// Asserts for 15 s that no key has two holders among the first `count` hosts.
async fn assert_one_holder(world: &World, caller: &Caller, count: u32) {
    for _ in 0..30 {
        world.run_for(millis(500)).await;
        for key in (0..64).map(|key| key.to_string()) {
            let holders = (0..count).filter(|host| caller.slots(*host).check(&key).is_ok());
            assert!(holders.count() <= 1, "the slot of {key} is held twice");
        }
    }
}

#[test]
#[ignore = "slow"]
fn a_rolling_update_to_four_or_five_voters_and_back_loses_nothing() {
    let cases = in_turn("voters", [4, 5]);
    check_cases(0..2, &cases, |world, most_voters| async move {
        let (warnings, mut caller) = (Log::warnings(), Caller::new(&world, 5).await);
        for count in [most_voters, 3] {
            caller.configure(Leases::voters(1..=count));
            for host in (0..5).rev() {
                caller.stop(host).await;
                caller.round((host + 1) % 5).await;
                caller.start(host).await;
                caller.round(host).await;
            }
            world.run_for(secs(12)).await;
            caller.assert_holders(&[0, 1, 2, 3, 4]);
            assert_eq!(gauges(&world, 4), [count, count, count, 1]);
        }
        assert!(!warnings.of(5, "the nodes have different voters").is_empty());
        assert!((1..=5).all(|id| warnings.of(id, "lease settings differ").is_empty()));
    });
}

/// Nodes 3, 4 and 5 are a majority of the new voters, and nodes 1 and 2 of the old ones.
#[test]
#[ignore = "slow"]
fn a_partition_in_an_update_to_five_voters_gives_no_second_holder() {
    check(0..1, |world| async move {
        let caller = Caller::new(&world, 5).await;
        caller.configure(Leases::voters(1..=5));
        for host in [4, 3, 2] {
            caller.stop(host).await;
            caller.start(host).await;
        }
        world.now_goes_wrong().partition([0, 1], [2, 3, 4]);
        assert_one_holder(&world, &caller, 5).await;
    });
}

#[test]
#[ignore = "slow"]
fn a_rolling_update_to_another_term_stops_at_its_first_node() {
    check(0..1, |world| async move {
        let (warnings, mut caller) = (Log::warnings(), Caller::new(&world, 3).await);
        caller.configure(Leases::voters([1, 2, 3]).term(secs(1)));
        caller.stop(2).await;
        world.start(2).await;
        caller.run(0, secs(8)).await;
        caller.assert_holders(&[0, 1]);
        let status = caller.leases(2).ready().await.expect_err("its term differs");
        assert!(
            status.code == Code::AppError && status.message.contains("the term 4s"),
            "{status}"
        );
        assert!(readiness(&world, 2).contains("lease settings differ"));
        assert_eq!(readiness(&world, 0), "ready");
        assert_eq!(warnings.of(3, "refuses this node local=3 status=").len(), 2);
    });
}

#[test]
#[ignore = "slow"]
fn a_node_that_lists_only_itself_takes_no_slot_and_says_why() {
    check(0..1, |world| async move {
        world.spare_hosts(1);
        let (warnings, mut caller) = (Log::warnings(), Caller::new(&world, 3).await);
        caller.configure(Leases::voters([4]));
        world.start(3).await;
        for _ in 0..20 {
            world.run_for(millis(500)).await;
            caller.assert_holders(&[0, 1, 2]);
        }
        caller.round(0).await;
        let cause = "competes for \"counters\" with the voters [[1, 2, 3]]";
        let status = caller.leases(3).ready().await.expect_err("its voters differ");
        assert!(status.code == Code::AppError && status.message.contains(cause), "{status}");
        assert!(readiness(&world, 3).contains(cause));
        assert_eq!((warnings.of(4, cause).len(), &*readiness(&world, 0)), (1, "ready"));
    });
}

/// An update that replaces all voters is unsafe: no old voter would learn of the new list, and the
/// new voters would forget the old list.
#[test]
#[ignore = "slow"]
fn an_update_that_keeps_no_voter_is_never_ready_and_takes_no_slot() {
    check(0..1, |world| async move {
        let mut caller = Caller::new(&world, 6).await;
        caller.configure(Leases::voters([4, 5, 6]));
        for host in 3..6 {
            caller.stop(host).await;
            world.start(host).await;
            world.run_for(secs(6)).await;
            assert!(readiness(&world, host).contains("a voter in common"));
            caller.leases(host).ready().await.expect_err("its voters are unrelated");
        }
        world.run_for(secs(10)).await;
        caller.assert_holders(&[0, 1, 2]);
        caller.round(0).await;
        assert_eq!(readiness(&world, 0), "ready");
    });
}

/// Node 3 lists only itself as a voter. The other nodes learn that list from its answers, and then
/// need its grant too.
#[test]
#[ignore = "slow"]
fn a_voter_that_lists_only_itself_gives_no_second_holder() {
    check(0..1, |world| async move {
        let (warnings, mut caller) = (Log::warnings(), Caller::new(&world, 3).await);
        caller.configure(Leases::voters([3]));
        caller.stop(2).await;
        world.start(2).await;
        assert_one_holder(&world, &caller, 3).await;
        caller.round(0).await;
        assert_eq!(warnings.of(1, "the nodes have different voters").len(), 1);
    });
}

/// Nothing waits for readiness here, so the new voters are a majority while node 1 has leases.
#[test]
#[ignore = "slow"]
fn a_forced_update_to_a_shorter_term_gives_no_second_holder() {
    check(0..2, |world| async move {
        let caller = Caller::new(&world, 3).await;
        caller.configure(Leases::voters([1, 2, 3]).term(secs(1)));
        for host in [2, 1] {
            world.restart(host).await;
        }
        assert_one_holder(&world, &caller, 3).await;
        for host in 0..3 {
            let status = caller.leases(host).ready().await.expect_err("the terms differ");
            assert!(status.message.contains("lease settings differ"), "{status}");
        }
    });
}

#[test]
#[ignore = "slow"]
fn a_voter_that_started_with_its_clock_ahead_says_so() {
    check(0..1, |world| async move {
        let (warnings, caller) = (Log::warnings(), Caller::new(&world, 3).await);
        caller.stop(2).await;
        world.now_goes_wrong().clock(2, step(secs(200)));
        world.start(2).await;
        world.run_for(secs(1)).await;
        world.now_goes_wrong().clock(2, step_back(secs(200)));
        world.run_for(secs(7)).await;
        let cause = "voter 3 has started with its wall clock ahead";
        let status = caller.leases(2).ready().await.expect_err("it is of no use");
        assert!(status.message.contains(cause) && readiness(&world, 2).contains(cause), "{status}");
        assert_eq!((warnings.of(3, cause).len(), gauges(&world, 0)), (1, [3, 3, 2, 1]));
    });
}

/// The ids are one lower than the list assumes, as with voters 1, 2 and 3 on pods 0, 1 and 2.
#[test]
#[ignore = "slow"]
fn a_listed_voter_that_never_runs_gets_a_warning_and_shows_in_the_gauges() {
    check(0..1, |world| async move {
        let warnings = Log::warnings();
        let _caller = Caller::with(&world, 3, Leases::voters([2, 3, 4])).await;
        world.run_for(secs(30)).await;
        for host in 0..3 {
            let lines = warnings.of((host + 1).into(), "voter 4 has been silent for three terms");
            assert_eq!((lines.len(), gauges(&world, host)), (1, [3, 2, 2, 1]));
        }
    });
}

#[test]
#[ignore = "slow"]
fn a_voter_that_lists_strangers_hurts_only_itself() {
    const LISTS: [&[u64]; 4] = [&[3, 8, 9], &[3, 9], &[1, 2, 3, 7, 8, 9], &[7, 8, 9]];
    let cases = in_turn("list", LISTS);
    check_cases(0..4, &cases, |world, list| async move {
        let mut caller = Caller::new(&world, 4).await;
        caller.configure(Leases::voters(list.iter().copied()));
        caller.stop(2).await;
        world.start(2).await;
        caller.run(0, secs(12)).await;
        caller.assert_holders(&[0, 1, 3]);
        assert_eq!([0, 1, 3].map(|host| readiness(&world, host)), ["ready"; 3]);
        let why = readiness(&world, 2);
        assert!(why.contains(&format!("{list:?}")), "{why}");
        caller.stop(2).await;
        caller.run(3, secs(6)).await;
    });
}

/// Node 3 restarts with a wrong list of voters, whose majority needs node 3. That list can grant
/// leases, so the other nodes must respect it for as long as node 3 may run.
#[test]
#[ignore = "slow"]
fn an_eviction_ends_the_outage_after_a_voter_that_its_wrong_list_needs() {
    #[derive(Clone, Copy, Debug, PartialEq)]
    enum Fate {
        Stops,
        IsKilled,
        LosesPower,
        Runs,
    }

    #[derive(Clone, Copy)]
    struct Setup {
        list: &'static [u64],
        fate: Fate,
    }
    let lists: [Case<&[u64]>; 3] = [
        case("it lists itself", 0..4, &[3]),
        case("it lists a member without a vote", 4..8, &[3, 4, 9]),
        case("it lists another voter", 8..12, &[2, 3, 9]),
    ];
    let fates = in_turn("it", [Fate::Stops, Fate::IsKilled, Fate::LosesPower, Fate::Runs]);
    let cases = combine(&lists, &fates, |list, fate| Setup { list, fate });

    check_cases(0..12, &cases, |world, Setup { list, fate }| async move {
        let caller = Caller::new(&world, 4).await;
        caller.configure(Leases::voters(list.iter().copied()));
        caller.stop(2).await;
        caller.start(2).await;
        world.run_for(secs(6)).await;
        match fate {
            Fate::Stops => caller.stop(2).await,
            Fate::IsKilled => world.now_goes_wrong().kill(2),
            Fate::LosesPower => world.now_goes_wrong().power_off(2),
            Fate::Runs => {}
        }
        world.run_for(secs(15)).await;
        if fate != Fate::Runs {
            assert_ne!(readiness(&world, 0), "ready", "the stopped voter causes an outage");
        }
        world.node(0).expect("it runs").evict(3).expect("it is known");
        world.run_for(secs(25)).await;
        assert_eq!([0, 1, 3].map(|host| readiness(&world, host)), ["ready"; 3]);
        caller.assert_holders(&[0, 1, 3]);
    });
}

/// Nodes 4 and 5 can go on by the new list, and only node 3 has told the others of it.
#[test]
#[ignore = "slow"]
fn an_eviction_of_the_only_common_voter_gives_no_second_holder() {
    check(0..1, |world| async move {
        let caller = Caller::new(&world, 5).await;
        caller.configure(Leases::voters([3, 4, 5]));
        for host in [4, 3, 2] {
            caller.stop(host).await;
            caller.start(host).await;
        }
        world.run_for(secs(10)).await;
        world.node(0).expect("it runs").evict(3).expect("it is known");
        world.run_for(secs(1)).await;
        world.now_goes_wrong().partition([0, 1], [3, 4]);
        world.run_for(secs(30)).await;
        caller.assert_holders(&[3, 4]);
    });
}

#[test]
#[ignore = "slow"]
fn a_rollout_after_the_clocks_went_back_is_not_ready_and_says_why() {
    check(0..1, |world| async move {
        let caller = Caller::new(&world, 4).await;
        let step_all = |by: fn(_) -> _, time| {
            (0..4).for_each(|host| world.now_goes_wrong().clock(host, by(secs(time))));
        };
        step_all(step, 3_600); // as if the voters had run for an hour
        world.run_for(secs(10)).await;
        step_all(step_back, 600);
        let cause = "is behind the fencing tokens";
        for host in 0..2 {
            caller.stop(host).await;
            world.start(host).await;
            world.run_for(secs(8)).await;
            assert!(readiness(&world, host).contains(cause), "{}", readiness(&world, host));
        }
        assert!((0..4).all(|host| readiness(&world, host).contains(cause)));
        step_all(step, 600);
        world.run_for(secs(20)).await;
        assert!((0..4).all(|host| readiness(&world, host) == "ready"));
        caller.assert_holders(&[0, 1, 2, 3]);
    });
}
