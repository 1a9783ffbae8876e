//! Calls and writes beside a replica that is new, slow or cut off (PROTOCOL.md §6.1.9, §6.3.14,
//! §6.4.7). The situations are those of a program for `.ci/beside`.

#[path = "../upgrade/beside/replicas.rs"]
mod program;

use chinwag::Consistency::{One, Two};
use chinwag::select::Nearest;
use chinwag_sim::{check, millis, secs};
use chinwag_tests::cases::{case, check_cases};

use program::{FirstCopy, Reader, Sites, TWO_NEAR_ONE_FAR, TWO_NEAR_THREE_FAR};

#[test]
#[ignore = "slow"]
fn the_program_prints_its_figures() {
    program::main();
}

#[test]
#[ignore = "slow"]
fn a_copying_replica_takes_events_but_no_calls_or_leases() {
    let cases = [case("a short copy", [0], secs(2)), case("a long copy", [1], secs(20))];
    check_cases(0..2, &cases, |world, time| async move {
        assert_eq!(program::first_copy(&world, time).await, FirstCopy::default());
    });
}

#[test]
#[ignore = "slow"]
fn no_put_fails_when_a_storage_slows_during_a_long_read() {
    let cases = [case("a watcher", [0], Reader::Watcher), case("a copy", [1], Reader::NewReplica)];
    check_cases(0..2, &cases, |world, reader| async move {
        assert_eq!(program::slowing_storage(&world, reader).await, 0);
    });
}

#[test]
#[ignore = "slow"]
fn no_put_fails_beside_healthy_replicas_when_a_far_link_is_cut() {
    const MANY_FAR: &[&str] = &["eu", "eu", "eu", "us", "us", "us", "us", "us", "us"];
    const NONE_NEAR: &[&str] = &["eu", "us", "us", "us", "asia"];

    let cases = [
        case("`Nearest`", [0], (TWO_NEAR_THREE_FAR, One, true)),
        case("no selector", [1], (TWO_NEAR_THREE_FAR, One, false)),
        case("two copies", [2], (MANY_FAR, Two, false)),
        case("a third data centre", [3], (NONE_NEAR, One, false)),
    ];
    check_cases(0..4, &cases, |world, (hosts, level, is_nearest)| async move {
        let sites = Sites::start(&world, hosts).await;
        if is_nearest {
            sites.node.set_selector(Nearest);
        }
        assert_eq!(sites.failures_in_a_cut("us", level).await, 0);
    });
}

#[test]
#[ignore = "slow"]
fn a_writer_that_pauses_does_not_wait_for_a_slow_far_disk_until_it_recovers() {
    let cases = [
        case("a put each second", [0], (secs(1), millis(500))),
        case("a put each minute", [1], (secs(60), millis(500))),
        case("a disk that is only just too slow", [2], (secs(1), millis(280))),
    ];
    check_cases(0..3, &cases, |world, (interval, disk_time)| async move {
        let sites = Sites::start(&world, TWO_NEAR_ONE_FAR).await;
        sites.set_far_disks(disk_time);
        sites.write(10, interval).await;
        let slow = sites.write(20, interval).await;
        assert!(slow.mean < millis(45), "{slow:?}");

        // The first put shows that the disk has recovered.
        sites.set_far_disks(millis(20));
        sites.write(1, interval).await;
        assert_eq!(sites.write(10, interval).await.far_copies, 10);
    });
}

#[test]
#[ignore = "slow"]
fn a_far_disk_that_recovers_in_an_idle_time_is_awaited_at_once() {
    check(0..1, |world| async move {
        let sites = Sites::start(&world, TWO_NEAR_ONE_FAR).await;
        sites.set_far_disks(millis(500));
        sites.write(60, secs(1)).await;

        sites.set_far_disks(millis(20));
        world.run_for(secs(10)).await;
        assert_eq!(sites.write(10, secs(1)).await.far_copies, 10);
    });
}

#[test]
#[ignore = "slow"]
fn small_puts_keep_their_far_copies_after_large_ones_have_missed_theirs() {
    check(0..1, |world| async move {
        let sites = Sites::start(&world, TWO_NEAR_ONE_FAR).await;
        sites.write_large(3).await;
        assert_eq!(sites.write(30, millis(0)).await.far_copies, 30);
    });
}
