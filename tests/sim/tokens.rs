//! The values of `SIM_REPLAY`.

use chinwag_sim::{Chaos, World, check, secs};
use chinwag_tests::output::output_of;
use chinwag_tests::reports::{assert_says, is_replay, nothing, replay};

/// Returns a text that depends on the whole run: its chaos, its own loss and its yields.
async fn describe_run(world: &World) -> String {
    world.chaos(Chaos::lasting(secs(20)));
    world.cluster(3, nothing).await;
    world.now_goes_wrong().lasting(secs(5)).loss(0.3);
    futures_lite::future::yield_now().await;

    let mut run = format!("seed {} from {:?}:", world.seed(), world.now());
    for _ in 0..20 {
        world.run_for(secs(1)).await;
        let nodes = (0..3).map(|host| world.node(host));
        let views = nodes.map(|node| node.map(|node| (node.members().live(), node.now().wall)));
        run += &format!(" {:?}", Vec::from_iter(views));
    }
    run
}

#[test]
fn a_bare_seed_replays_that_seed() {
    if is_replay() {
        return check(0..1, async |world: World| panic!("{}", describe_run(&world).await));
    }

    let searched = std::sync::Mutex::new(String::new());
    check(17..18, async |world: World| {
        let run = describe_run(&world).await;
        *searched.lock().unwrap() = run;
    });
    let searched = searched.into_inner().unwrap();

    let faults_of = |report: &str| {
        Vec::from_iter(report.lines().filter(|line| line.contains(" it has: ")).map(String::from))
    };
    let bare = replay("17");
    let with_suffix = replay("17.v4");
    assert_says(&bare, &["seed 17 fails", &searched, "repeat it with: SIM_REPLAY=17 "]);
    assert_says(&with_suffix, &[&searched]);
    assert!(faults_of(&bare).len() > 1, "{bare}");
    assert_eq!(faults_of(&bare), faults_of(&with_suffix));
}

#[test]
fn a_shrunk_token_without_its_suffix_is_refused_by_name() {
    for token in ["17.0-3", "17.none", "17.all.calm-tasks"] {
        let passes = || check(0..1, async |world: World| _ = world.cluster(1, nothing).await);
        let Some(output) = output_of(token, &[("SIM_REPLAY", token)], passes) else { continue };

        assert!(!output.has_passed, "{token}");
        let refusal = format!("SIM_REPLAY={token} is a shrunk token without the suffix `.v4`");
        assert_says(&output.report, &[&refusal, "Run the whole seed with SIM_REPLAY=17"]);
    }
}
