//! Stories that start no host, and faults and checks that never take effect.

use chinwag_sim::fault::{Fault, Quality};
use chinwag_sim::{Chaos, Finding, World, check, check_bytes, secs};
use chinwag_tests::output::{assert_warns, output_of};
use chinwag_tests::reports::{assert_says, nothing, report};

/// A part of a story that does not wait.
type Step = fn(&World);

async fn forgets_an_await(world: World) {
    drop(world.cluster(3, nothing));
}

/// Starts three hosts, takes `step`, and lets a second pass.
async fn three(world: World, step: Step) {
    world.cluster(3, nothing).await;
    step(&world);
    world.run_for(secs(1)).await;
}

fn tolerating(finding: Finding, world: World) -> World {
    world.tolerate(finding);
    world
}

#[test]
fn a_check_without_a_host_fails() {
    let parts =
        ["none of the seeds 0..100 starts a host", "`.await`", "tolerate(Finding::NoHosts)"];
    assert_says(&report(0..100, forgets_an_await), &parts);

    let empty_cluster = async |world: World| _ = world.cluster(0, nothing).await;
    assert_says(&report(0..100, empty_cluster), &parts);

    let of_another = |world| forgets_an_await(tolerating(Finding::EmptyPartition, world));
    assert_says(&report(0..100, of_another), &parts);
}

#[test]
fn a_wait_before_the_hosts_start_asks_for_the_await() {
    let text = report(0..1, async |world| {
        forgets_an_await(world.clone()).await;
        world.run_for(secs(1)).await;
    });
    assert_says(&text, &["`World::cluster` comes first: is an `.await` missing?"]);
}

#[test]
fn a_host_in_one_seed_is_enough() {
    check(0..3, async |world| {
        if world.seed() == 1 {
            world.cluster(1, nothing).await;
        }
    });
}

#[cfg(tokio_unstable)]
#[test]
fn a_task_is_enough_but_an_idle_runtime_is_not() {
    assert_says(&report(0..1, async |world| world.use_tokio().await), &["starts a host"]);

    check(0..1, async |world| {
        world.use_tokio().await;
        tokio::spawn(async {});
    });
    check(0..1, async |world| {
        world.use_tokio().await;
        world.cluster(0, nothing).await;
        tokio::spawn(async {}).await.unwrap();
    });
    check(0..1, async |world| {
        world.use_tokio().await;
        world.cluster(0, nothing).await;
        tokio::task::spawn_blocking(|| ()).await.unwrap();
    });
}

#[test]
fn a_replay_an_input_and_a_story_that_says_so_need_no_host() {
    assert_warns("an input", &[], || check_bytes(b"input", forgets_an_await));
    assert_warns("tolerated", &[], || {
        check(0..3, async |world| world.tolerate(Finding::NoHosts));
    });

    let replay = output_of("a replay", &[("SIM_REPLAY", "0")], || check(0..3, forgets_an_await));
    assert!(replay.is_none_or(|output| output.has_passed));
}

#[test]
fn a_side_without_an_existing_host_fails_unless_it_is_tolerated() {
    let steps: [(&str, Step); 3] = [
        ("a partition", |world| world.now_goes_wrong().partition([0, 1], [3])),
        ("one way", |world| world.now_goes_wrong().one_way([3, 4], [0])),
        ("a link", |world| {
            let quality = Quality::losing(0.5);
            world.now_goes_wrong().fault(Fault::Link { from: vec![], to: vec![3], quality });
        }),
    ];
    for (case, step) in steps {
        let text = report(0..1, |world| three(world, step));
        assert_says(&text, &["there is no host 3 among 3", "tolerate(Finding::EmptyPartition)"]);

        let tolerated =
            || check(0..1, |world| three(tolerating(Finding::EmptyPartition, world), step));
        assert_warns(case, &["names a host that does not exist"], tolerated);
    }
}

#[test]
fn a_real_partition_does_not_excuse_one_of_a_missing_host() {
    let step: Step = |world| {
        world.now_goes_wrong().partition([0], [1]);
        if world.seed() == 1 {
            world.now_goes_wrong().partition([0], [3]);
        }
    };
    let text = report(0..2, |world| three(world, step));
    assert_says(&text, &["seed 1 fails", "there is no host 3 among 3"]);
}

#[test]
fn a_side_with_an_existing_host_fails_nothing() {
    assert_warns("one of two exists", &["names a host that does not exist"], || {
        let step: Step = |world| world.now_goes_wrong().partition([0], [2, 3]);
        check(0..1, |world| three(world, step));
    });
    assert_warns("a spare host", &[], || {
        check(0..1, |world| {
            world.spare_hosts(1);
            three(world, |world| world.now_goes_wrong().partition([0], [3]))
        });
    });
}

#[test]
fn an_empty_side_counts_only_if_no_seed_has_a_real_partition() {
    let always: Step = |world| world.now_goes_wrong().partition([0, 1, 2], []);
    let parts = ["each partition of the seeds 0..2 has an empty side", "Finding::EmptyPartition"];
    assert_says(&report(0..2, |world| three(world, always)), &parts);
    assert_says(&report(0..2, |world| three(tolerating(Finding::NoHosts, world), always)), &parts);
    assert_warns("tolerated", &[], || {
        check(0..2, |world| three(tolerating(Finding::EmptyPartition, world), always));
    });

    let by_chance: Step = |world| {
        let size = u32::from(world.seed() == 1);
        world.now_goes_wrong().partition(0..size, size..3);
    };
    assert_warns("by chance", &[], || check(0..2, |world| three(world, by_chance)));
}

#[test]
fn a_request_that_the_story_does_not_outlive_gets_a_warning() {
    let steps: [(&str, Step); 3] = [
        ("a chaos never begins", |world| world.chaos(Chaos::lasting(secs(30)))),
        ("a swarm never begins", |world| world.swarm(secs(30))),
        ("`calm` has no effect", |world| drop(world.calm().converges_within(secs(30)))),
    ];
    for (warning, step) in steps {
        assert_warns(warning, &[warning, "the run ends first"], || {
            check(0..2, async |world| {
                world.cluster(1, nothing).await;
                step(&world);
            });
        });
    }
}

#[test]
fn faults_in_a_story_without_hosts_get_a_warning() {
    assert_warns("a chaos", &["a chaos never begins"], || {
        check(0..2, async |world| {
            tolerating(Finding::NoHosts, world).chaos(Chaos::lasting(secs(30)));
        });
    });
    assert_warns("a kill", &["never begins, because the run ends first"], || {
        check(0..2, async |world| tolerating(Finding::NoHosts, world).at(secs(1)).kill(0));
    });
}

#[test]
fn a_swarm_that_calm_ends_at_once_gets_a_warning() {
    let step: Step = |world| {
        world.swarm(secs(30));
        _ = world.calm();
    };
    let parts = ["a swarm never begins, because `calm` ends it first"];
    assert_warns("calmed", &parts, || check(0..1, |world| three(world, step)));
}

#[test]
fn a_cut_with_an_unsorted_side_reaches_all_its_hosts() {
    check(0..1, |world| async move {
        let nodes = world.cluster(3, nothing).await;
        world.now_goes_wrong().fault(Fault::Cut { from: vec![2, 0], to: vec![1], one_way: false });
        world.run_for(secs(60)).await;

        let sizes: Vec<usize> = nodes.iter().map(|node| node.members().live()).collect();
        assert_eq!(sizes, [2, 1, 2]);
    });
}
