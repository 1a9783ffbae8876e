//! The simulated time, the snapshots and the disk space that writes cost.

use std::time::Duration;

use chinwag_openraft::Settings;
use chinwag_sim::{check, millis, secs};
use chinwag_tests::cases::{case, check_cases};

use crate::group::{FILE, Group, throttle};
use crate::machine::{Command, put};
use crate::watching::metric;

#[test]
#[ignore = "slow"]
fn a_write_among_64_takes_little_more_than_one_round_trip() {
    check(0..1, |world| async move {
        let (group, [leader, ..]) = Group::formed(&world).await;
        world.now_goes_wrong().delay(millis(40), millis(1));
        world.run_for(secs(1)).await;
        let writers =
            Vec::from_iter((0..64).map(|number| group.writer(leader, millis(number % 16))));
        world.run_for(millis(500)).await;
        let times = Vec::from_iter(writers.iter().flat_map(|it| it.times()));
        let mean = times.iter().sum::<Duration>() / u32::try_from(times.len()).expect("few");
        println!("a write takes {mean:?}");
        assert!((millis(80)..millis(100)).contains(&mean), "{mean:?}");
    });
}

#[test]
#[ignore = "slow"]
fn large_writes_to_one_key_leave_a_small_file_and_snapshots_to_compare() {
    check(0..1, |world| async move {
        let (group, [leader, odd, _]) = Group::formed(&world).await;
        for number in 0..301 {
            if number == 30 {
                world.restart(odd).await;
                world.run_for(secs(1)).await;
                let command = Command::OnlyOn(crate::group::id(odd));
                group.on(leader).write(command).await.expect("written");
            }
            group.on(leader).write(put("a", &"x".repeat(200_000))).await.expect("written");
        }
        world.run_for(secs(1)).await;
        let len = world.disk(leader).open(FILE).and_then(|it| it.size()).expect("a file");
        assert!(len < 20_000_000, "{len}");
        assert_eq!(metric(&world, leader, "snapshots_total"), 12);
        assert_eq!(metric(&world, odd, "replicas_differing"), 1, "no snapshots were compared");
    });
}

/// The links to two of five voters carry only a twentieth of the write rate, or less.
#[test]
#[ignore = "slow"]
fn followers_that_cannot_keep_up_do_not_fill_the_leaders_disk() {
    let cases = [case("two slow links", [0], 100_000), case("one link is far slower", [1], 1_000)];
    check_cases(0..2, &cases, |world, bandwidth| async move {
        let group = Group::start(&world, 5, Settings::default()).await;
        let [leader, one, _] = group.hosts().await;
        group.on(leader).set_voters(1..=5).await.expect("changed");
        throttle(&world, leader, one, bandwidth);
        for number in 0..250 {
            if number == 25 {
                throttle(&world, leader, 4, 100_000);
            }
            group.on(leader).write(put("a", &"x".repeat(200_000))).await.expect("written");
            world.run_for(millis(100)).await;
        }
        let len = world.disk(leader).open(FILE).and_then(|it| it.size()).expect("a file");
        assert!(len < 40_000_000, "{len}");

        group.on(leader).write(put("b", "1")).await.expect("written");
        world.calm().lasts(secs(10)).await;
        assert!([one, 4].iter().all(|host| group.map(*host).get("b").is_some()), "they lag");
    });
}
