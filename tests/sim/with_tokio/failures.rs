//! Failures of tokio code are found, named, shrunk and replayed. `check` runs a failing seed three
//! times, and prints a token only if the runs are equal.

use std::future::pending;

use chinwag::{Node, View, message, service};
use chinwag_sim::net::TcpStream;
use chinwag_sim::{Finding, World, millis, secs};
use chinwag_tests::twice::twice_with_tokio;
use tokio::task::spawn_blocking;
use tokio::time::sleep;

use super::actor::{Version, in_the_simulator, on_real_sockets};
use super::on;
use chinwag_tests::reports::{assert_says, nothing, replay, report, token_of};

#[message(name = "nap")]
struct Nap;

#[message(name = "fail")]
struct Fail;

struct Sleeper;

#[service(name = "sleeper")]
impl Sleeper {
    async fn nap(&self, _: View<Nap>) {
        sleep(millis(1)).await;
    }

    async fn fail(&self, _: View<Fail>) {
        panic!("a handler fails");
    }
}

/// Asserts that a story with tokio and one node fails repeatably, with a report that has `parts`.
#[track_caller]
fn assert_fails(parts: &[&str], story: impl AsyncFn(&World, &Node) + Sync) {
    let text = report(0..1, async |world: World| {
        world.use_tokio().await;
        let nodes = world.cluster(1, nothing).await;
        story(&world, &nodes[0]).await;
        sleep(secs(1)).await;
    });
    assert_says(&text, parts);
    assert_says(&text, &["repeat it with: SIM_REPLAY=0"]);
}

#[test]
fn a_panic_of_a_task_or_job_that_nobody_awaits_fails_the_seed() {
    let of_node = ["panic: a tokio task of host 0: no table", "failures.rs:"];
    assert_fails(&of_node, async |_, node| {
        node.spawn(async { drop(tokio::spawn(async { panic!("no table") })) });
    });
    assert_fails(&of_node, async |_, node| {
        node.spawn(async { drop(spawn_blocking(|| panic!("no table"))) });
    });
    assert_fails(&["panic: a tokio task of the test: no table", "failures.rs:"], async |_, _| {
        tokio::spawn(async { panic!("no table") });
    });
}

#[test]
fn a_tolerated_panic_of_a_handler_or_an_abort_fails_no_seed() {
    twice_with_tokio(0..1, |world| async move {
        world.tolerate(Finding::Panic);
        let nodes = world.cluster(2, |node: &Node| node.add_service(Sleeper)).await;
        for id in [1, 2] {
            let client = nodes[0].client::<Sleeper>(id);
            assert!(on(&nodes[0], async move { client.call(&Fail).await.is_err() }).await);
        }
        let task = tokio::spawn(pending::<()>());
        task.abort();
        assert!(task.await.is_err_and(|error| error.is_cancelled()));
    });
}

#[test]
fn tokio_without_the_opt_in_fails_with_its_name() {
    for place in ["before the cluster", "story", "task", "handler"] {
        let text = report(0..1, |world| async move {
            if place == "before the cluster" {
                tokio::spawn(async {});
            }
            let nodes = world.cluster(2, |node: &Node| node.add_service(Sleeper)).await;
            match place {
                "story" => sleep(millis(1)).await,
                "task" => nodes[0].spawn(async { drop(spawn_blocking(|| ())) }),
                _ => drop(nodes[0].client::<Sleeper>(2).call(&Nap).await),
            }
            world.run_for(secs(1)).await;
        });
        assert_says(&text, &["`world.use_tokio().await`", "failures.rs:"]);
    }
}

#[test]
fn misuses_are_named() {
    assert_fails(&["`World::use_tokio` comes before"], async |world, _| world.use_tokio().await);
    assert_fails(&["Use `chinwag::sim::net`"], async |_, _| {
        drop(tokio::net::TcpListener::bind("127.0.0.1:0").await);
    });
    assert_fails(&["a simulated socket needs a process"], async |_, _| {
        drop(TcpStream::connect("node0:80").await);
    });
    assert_fails(&["belongs to a process that has ended"], async |world, node| {
        let [timer] = on(node, async { [sleep(secs(1))] }).await;
        world.now_goes_wrong().kill(0);
        timer.await;
    });
    assert_fails(&["outside: a tokio task of host 0 was woken by a thread"], async |_, node| {
        let (sender, receiver) = tokio::sync::oneshot::channel();
        node.spawn(async { drop(tokio::spawn(receiver)) });
        sleep(millis(1)).await;
        std::thread::scope(|scope| drop(scope.spawn(|| sender.send(()))));
    });
}

#[test]
#[ignore = "slow"]
fn a_stuck_story_is_reported_although_its_tasks_run() {
    assert_fails(&["the test waits for something that does not happen"], async |_, _| {
        let tick = async {
            loop {
                sleep(secs(10)).await;
            }
        };
        _ = tokio::spawn(tick).await;
    });
}

#[test]
#[ignore = "slow"]
fn the_race_of_the_example_is_found_shrunk_and_replayed() {
    let text = report(0..100, |world| in_the_simulator(world, Version::Racy));
    if std::env::var_os("SIM_REPLAY").is_some() {
        return; // This is the replay, and `check` has printed its report.
    }
    assert_says(&text, &["was sold twice"]);
    assert_eq!(text.matches("\n  it needs: ").count(), 1, "one fault of four is left: {text}");
    let (failure, _) = text.split_once("repeat it with").expect("a command");
    assert_says(&replay(token_of(&text)), &[&failure.replace("it needs: ", "it has: ")]);
}

#[test]
#[ignore = "slow"]
fn the_fixed_example_passes_in_the_simulator_and_on_real_sockets() {
    twice_with_tokio(0..30, |world| in_the_simulator(world, Version::Fixed));
    assert_eq!(on_real_sockets(Version::Fixed).expect("it runs").len(), 30);
}
