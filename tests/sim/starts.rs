//! The first starts under swarms, and the reports of mistakes around them.

use chinwag_sim::{World, check, secs};
use chinwag_tests::cases::{case, check_cases};
use chinwag_tests::programs::programs;
use chinwag_tests::reports::{assert_says, is_replay, nothing, replay, report};
use chinwag_tokio::Node;

#[test]
fn a_swarm_before_slow_programs_fails_no_start() {
    let cases = [case("a long swarm", [0], secs(600)), case("a short swarm", 1..4, secs(10))];
    check_cases(0..40, &cases, |world, time| async move {
        world.swarm(time);
        let own = world.clone();
        let program = move |_| {
            let world = own.clone();
            async move {
                world.run_for(secs(6)).await;
                Ok::<_, String>(())
            }
        };
        let hosts = programs(&world, 3, program).await;
        world.calm().converges_within(secs(7)).await;
        assert!((0..3).all(|host| hosts.get(host).is_some()));
    });
}

#[test]
fn a_swarm_before_a_slow_boot_fails_no_start() {
    check(0..12, |world| async move {
        world.swarm(secs(10));
        let boot = async |node: chinwag::Node| {
            node.sleep(secs(6)).await;
            Ok::<_, String>(())
        };
        let (_, hosts) = world.cluster_of(3, boot).await;
        world.calm().lasts(secs(7)).await;
        assert!((0..3).all(|host| hosts.get(host).is_some()));
    });
}

#[test]
fn a_replaced_swarm_gets_a_warning() {
    if !is_replay() {
        return assert_says(&replay("0"), &["a swarm never begins"]);
    }
    check(0..1, |world| async move {
        world.cluster(1, nothing).await;
        world.swarm(secs(5));
        world.odd_swarm(secs(5));
        world.run_for(secs(1)).await;
    });
}

#[test]
fn the_report_of_a_misspelt_seed_names_it() {
    for (seed, part) in [
        ("shpo:7000", r#"["shpo:7000"] find no host; `World::name` has defined ["shop"]"#),
        ("shop:7001", r#"listens on port 7000, and has looked up ["shop:7001"]"#),
    ] {
        let text = report(0..1, async |world: World| {
            world.name("shop", 0..3);
            let builder = |id| Node::builder(id, ([0, 0, 0, 0], 7000).into()).cluster("shop");
            programs(&world, 3, move |host| builder(u64::from(host)).seeds([seed]).start()).await;
            world.calm().converges_within(secs(1)).await;
        });
        assert_says(&text, &["sees 0 of 2 others", part]);
    }
}

#[test]
fn a_report_names_members_by_their_hosts() {
    let text = report(0..1, async |world: World| {
        let nodes = world.cluster(3, nothing).await;
        world.now_goes_wrong().kill(1);
        world.run_for(secs(3)).await;
        assert_eq!(nodes[2].members().live(), 3);
    });
    assert_says(&text, &["host 2 sees host 1 join\n", "host 2 declares host 1 dead: refused\n"]);
}

#[test]
#[cfg(tokio_unstable)]
fn the_report_of_a_signal_names_its_replacement() {
    let text = report(0..1, async |world: World| {
        world.use_tokio().await;
        programs(&world, 1, |_| tokio::signal::ctrl_c()).await;
    });
    assert_says(&text, &["`tokio::signal`", "`Process::terminated`"]);
}
