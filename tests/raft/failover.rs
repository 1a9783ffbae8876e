//! The leader dies, leaves, or only seems to be gone.

use std::ops::Range;
use std::time::Duration;

use chinwag_openraft::Settings;
use chinwag_sim::fault::DiskFault;
use chinwag_sim::{check, millis, secs};
use chinwag_tests::cases::{case, check_cases};

use crate::group::{Group, drop_entries, is_ready};
use crate::machine::put;

#[test]
#[ignore = "slow"]
fn a_killed_leader_is_replaced_long_before_the_election_timeout() {
    let cases = [
        case("equal logs", [0, 2], false),
        case("the first candidate has the shorter log", [1, 3], true),
    ];
    check_cases(0..4, &cases, |world, first_lags| async move {
        let (group, [leader, ..]) = Group::formed(&world).await;
        // This follower campaigns first.
        let first = u32::from(leader == 0);
        if first_lags {
            drop_entries(&world, leader, first);
            group.on(leader).write(put("a", "1")).await.expect("two of three");
            assert_eq!(group.map(first).get("a"), None);
        }
        world.now_goes_wrong().kill(leader);
        let killed = world.now();
        world.run_for(millis(1)).await;
        while let Err(status) = group.on(first).write(put("a", "2")).await {
            assert!(status.may_have_run(), "{status}");
        }
        let time = world.now() - killed;
        assert!(time < millis(150), "{time:?}");
    });
}

/// The followers are cut off one after the other. If the first one had no leader lease after its
/// partition, it would vote for the second.
#[test]
#[ignore = "slow"]
fn followers_that_were_cut_off_return_without_an_election() {
    check(0..1, |world| async move {
        let (group, [leader, one, other]) = Group::formed(&world).await;
        let before = group.on(leader).report().await.expect("a leader");
        let writer = group.writer(leader, millis(900));
        for (away, stays) in [(one, other), (other, one)] {
            world.now_goes_wrong().lasting(secs(10)).partition([away], [leader, stays]);
            world.run_for(secs(10)).await;
            world.calm().converges_within(secs(60)).await;
            world.run_for(secs(6)).await;
        }
        // This partition cuts one follower off from the leader, but not from the other follower.
        world.now_goes_wrong().lasting(secs(10)).partition([one], [leader]);
        world.run_for(secs(14)).await;
        writer.assert_undisturbed(&world).await;
        let after = group.on(one).report().await.expect("a leader");
        assert_eq!((after.leader, after.term), (before.leader, before.term));
    });
}

#[test]
#[ignore = "slow"]
fn a_leader_that_leaves_or_stops_fails_no_write() {
    let cases = [case("its node leaves", 0..3, false), case("its replica stops", [3], true)];
    check_cases(0..4, &cases, |world, stops| async move {
        let (group, [leader, one, other]) = Group::formed(&world).await;
        let writers = [one, other].map(|host| group.writer(host, millis(1)));
        world.run_for(millis(5 + u64::from(world.choose(10)))).await;
        if stops {
            group.on(leader).stop().await;
        } else {
            world.now_goes_wrong().leave(leader);
        }
        world.run_for(millis(30)).await;
        writers.iter().for_each(|writer| writer.slow_down(millis(300)));
        world.run_for(secs(2)).await;
        for writer in &writers {
            writer.assert_undisturbed(&world).await;
        }
        assert_ne!(group.hosts_from(one).await[0], leader);
    });
}

#[test]
#[ignore = "slow"]
fn a_leader_that_is_cut_off_gives_no_stale_answer() {
    check(0..1, |world| async move {
        let (group, [old, one, other]) = Group::formed(&world).await;
        group.on(old).write(put("a", "old")).await.expect("written");
        world.now_goes_wrong().partition([old], [one, other]);
        world.run_for(millis(1)).await;
        let unsure = group.on(old).timeout(secs(1)).write(put("b", "lost")).await;
        assert!(unsure.expect_err("no majority").may_have_run());

        group.on(one).write(put("a", "new")).await.expect("the others elect a leader");
        assert_eq!(group.map(old).get("a").as_deref(), Some("old"));
        group.on(old).timeout(secs(1)).read("a".into()).await.expect_err("no majority");
        let refused = group.on(old).timeout(secs(1)).write(put("c", "never")).await;
        let refused = refused.expect_err("no majority");
        assert!(!refused.may_have_run() && refused.message.contains("no leader"), "{refused}");

        world.calm().converges_within(secs(120)).await;
        let read = async |key: &str| group.on(old).read(key.into()).await.expect("healed");
        assert_eq!((read("a").await.as_deref(), read("c").await), (Some("new"), None));
    });
}

#[test]
fn a_read_outlasts_the_loss_of_the_leaders_host() {
    check(0..2, |world| async move {
        let (group, [leader, one, _]) = Group::formed(&world).await;
        group.on(one).write(put("a", "1")).await.expect("written");
        world.now_goes_wrong().power_off(leader);
        let lost = world.now();
        world.run_for(millis(1)).await;
        assert_eq!(group.on(one).read("a".into()).await.expect("read").as_deref(), Some("1"));
        assert!(world.now() - lost < secs(5), "{:?}", world.now() - lost);
    });
}

#[test]
#[ignore = "slow"]
fn a_group_works_across_an_ocean() {
    check(0..1, |world| async move {
        let group = Group::start(&world, 3, Settings::default()).await;
        let [leader, one, _] = group.hosts().await;
        world.now_goes_wrong().delay(millis(100), millis(10));
        world.run_for(secs(10)).await;
        group.on(one).write(put("a", "1")).await.expect("written");
        assert_eq!(group.on(one).read("a".into()).await.expect("read").as_deref(), Some("1"));
        assert_eq!(group.hosts().await[0], leader);
    });
}

/// A new leader needs the vote of the one follower that the old leader still reaches. That follower
/// refuses to vote for as long as the old leader sends it heartbeats.
#[test]
#[ignore = "slow"]
fn a_leader_that_reaches_only_one_follower_is_replaced() {
    check(0..1, |world| async move {
        let group = Group::start(&world, 5, Settings::default()).await;
        group.on(0).set_voters(1..=5_u64).await.expect("changed");
        let [leader, reached, down] = group.hosts().await;
        world.now_goes_wrong().kill(down);
        world.now_goes_wrong().partition([leader], [3, 4]);
        world.run_for(secs(3)).await;
        group.on(reached).timeout(secs(10)).write(put("a", "1")).await.expect("a new leader");
    });
}

/// If `election_timeout` is set, a failover takes three to four times that value.
#[test]
#[ignore = "slow"]
fn a_silent_leader_is_replaced_after_the_documented_time() {
    #[derive(Clone)]
    struct Setup {
        settings: Settings,
        expected: Range<Duration>,
    }

    let patient = Settings::default().election_timeout(secs(1));
    let cases = [
        case(
            "the default timeout",
            0..3,
            Setup { settings: Settings::default(), expected: millis(1_300)..millis(1_400) },
        ),
        case(
            "a longer timeout",
            [3],
            Setup { settings: patient, expected: secs(3)..millis(4_300) },
        ),
    ];

    check_cases(0..4, &cases, |world, Setup { settings, expected }| async move {
        let group = Group::start(&world, 3, settings).await;
        let [leader, one, _] = group.hosts().await;
        group.on(one).write(put("a", "1")).await.expect("written");
        world.now_goes_wrong().pause(leader);
        let paused = world.now();
        world.run_for(millis(1)).await;
        while let Err(status) = group.on(one).write(put("a", "2")).await {
            assert!(status.may_have_run(), "{status}");
        }
        let time = world.now() - paused;
        println!("writes resume after {time:?}");
        assert!(expected.contains(&time), "{time:?}");
    });
}

/// A replica reads by no lease, so it need not wait for one that it gave before its restart.
#[test]
#[ignore = "slow"]
fn a_group_that_restarts_elects_a_leader_within_one_election_timeout() {
    check(0..3, |world| async move {
        let (group, _) = Group::formed(&world).await;
        (0..3).for_each(|host| world.now_goes_wrong().kill(host));
        world.run_for(millis(10)).await;
        for host in 0..3 {
            world.start(host).await;
        }

        let started = world.now();
        world.run_for(millis(100)).await;
        group.on(0).write(put("a", "1")).await.expect("written");
        let time = world.now() - started;
        println!("writes resume after {time:?}");
        assert!(time < secs(1), "{time:?}");
    });
}

#[test]
#[ignore = "slow"]
fn entries_for_a_follower_whose_disk_hangs_do_not_delay_the_leaders_leave() {
    check(0..1, |world| async move {
        let group = Group::start(&world, 4, Settings::default().learner(true)).await;
        let [leader, ..] = group.hosts().await;
        world.run_for(secs(2)).await;
        world.now_goes_wrong().lasting(secs(20)).disk(3, DiskFault::SlowSyncs(Duration::MAX));
        world.run_for(millis(1)).await;
        group.on(leader).write(put("a", "1")).await.expect("written");

        let began = world.now();
        world.node(leader).expect("it runs").leave().await.expect("it leaves");
        let time = world.now() - began;
        println!("the leave takes {time:?}");
        assert!(time < secs(2), "{time:?}");
    });
}

/// Some of the pauses begin just before a heartbeat is due.
#[test]
#[ignore = "slow"]
fn no_pause_of_a_second_deposes_an_idle_leader() {
    check(0..1, |world| async move {
        let (group, [leader, one, _]) = Group::formed(&world).await;
        let term = group.on(one).report().await.expect("a leader").term;
        // A leader sends a heartbeat when it resumes.
        for since_heartbeat in [1, 280, 290, 295, 300, 305, 310, 315] {
            world.run_for(millis(since_heartbeat)).await;
            world.now_goes_wrong().lasting(secs(1)).pause(leader);
            world.run_for(secs(1)).await;
        }
        assert_eq!(group.on(one).report().await.expect("a leader").term, term);
    });
}

#[test]
#[ignore = "slow"]
fn pauses_of_a_second_cost_no_election() {
    check(0..2, |world| async move {
        let (group, [leader, one, other]) = Group::formed(&world).await;
        let term = group.on(one).report().await.expect("a leader").term;
        for hosts in [&[leader][..], &[one], &[one, other], &[leader, one, other]] {
            world.run_for(millis(world.choose(400).into())).await;
            hosts.iter().for_each(|&host| world.now_goes_wrong().lasting(secs(1)).pause(host));
            for _ in 0..11 {
                world.run_for(millis(100)).await;
                assert!(
                    (0..3).all(|host| hosts.contains(&host) || is_ready(&world, host)),
                    "{hosts:?}"
                );
            }
            group.on(one).timeout(secs(1)).write(put("a", "1")).await.expect("written");
        }
        assert_eq!(group.on(one).report().await.expect("a leader").term, term);
    });
}

/// A transaction takes about ten disk operations, or 3 s. Snapshots and purges run meanwhile.
#[test]
#[ignore = "slow"]
fn slow_disks_cost_no_election_and_delay_no_read() {
    check(0..1, |world| async move {
        let group = Group::start(&world, 3, Settings::default().snapshot_every(2)).await;
        let [leader, one, _] = group.hosts().await;
        let term = group.on(one).report().await.expect("a leader").term;
        (0..3).for_each(|host| world.now_goes_wrong().disk(host, DiskFault::Slow(millis(300))));
        group.writer(leader, millis(1));
        for _ in 0..20 {
            world.run_for(secs(1)).await;
            group.on(one).timeout(millis(100)).read("writer".into()).await.expect("read");
        }
        assert!(group.map(leader).get("writer").is_some());
        assert_eq!(group.on(one).report().await.expect("a leader").term, term);
    });
}

/// A round trip and a transaction take 300 ms together, which is the documented limit.
#[test]
#[ignore = "slow"]
fn a_silent_leader_is_replaced_on_slow_disks_and_links() {
    check(0..2, |world| async move {
        let (group, [leader, one, _]) = Group::formed(&world).await;
        (0..3).for_each(|host| world.now_goes_wrong().disk(host, DiskFault::Slow(millis(20))));
        world.now_goes_wrong().delay(millis(50), millis(5));
        world.now_goes_wrong().pause(leader);
        world.run_for(millis(1)).await;
        group.on(one).timeout(secs(6)).read("a".into()).await.expect("a new leader");
    });
}
