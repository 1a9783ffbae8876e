//! Without a chosen selector, balanced calls go to the members of all data centres in turn.

use std::cell::Cell;

use chinwag::Consistency;
use chinwag_tests::cases::{case, check_cases};

use super::late_servers::{Style, serve};
use super::*;

/// Starts one node without services in each of these data centres.
async fn placed(world: &World, names: &'static [&'static str]) -> Vec<Node> {
    let configure =
        move |builder: Builder<OnRuntime>, host: u32| builder.data_center(names[host as usize]);
    world.cluster_with(names.len(), Config::lan(), configure, |_: &Node| Ok::<(), String>(())).await
}

/// Three members can run 60 jobs a second, and get 36.
#[test]
#[ignore = "slow"]
fn one_member_of_another_data_centre_is_not_overloaded() {
    let cases = [
        case("it is remote", [0], &["eu", "eu", "eu", "us"]),
        case("it gets a name first", [1], &["", "", "", "eu"]),
    ];
    check_cases(0..2, &cases, |world, names| async move {
        let nodes = placed(&world, names).await;
        serve(&nodes[1..]);

        let job = async |number| {
            world.run_for(secs(1) / 36 * number).await;
            Style::Call.run(nodes[0].balanced(), 100).await
        };
        assert_all_ok(join_all((0..1_800).map(job)).await);
    });
}

#[test]
fn each_member_gets_the_same_share_while_select_prefers_other_data_centres() {
    check(0..2, |world| async move {
        let nodes = placed(&world, &["a", "a", "b", "b", "b", "c"]).await;
        for node in &nodes {
            node.add_service(Worker::new(&world)).expect("added");
        }

        let guest = guest(&world, 0, &nodes[0]).await;
        let group = nodes[0].group(|member| member.id.get() < 5);
        for (client, expected) in [
            (nodes[0].balanced(), vec![12; 5]),
            (nodes[0].balanced().including_local(), vec![10; 6]),
            (nodes[0].balanced().among(&group), vec![20; 3]),
            (guest.balanced(), vec![10; 6]),
        ] {
            let served = paced(&world, 60, async |_| server(&client).await).await;
            let shares = shares(served.into_iter().flatten());
            assert_eq!(Vec::from_iter(shares.into_values()), expected);
        }

        let picks = (0..10).map(|_| nodes[0].select(Consistency::One).expect("one")[0]);
        assert!(!shares(picks).contains_key(&nodes[1].id()));
    });
}

struct Reports;

#[service(name = "reports", needs = ["database"])]
impl Reports {
    #[method(name = "read")]
    async fn read(&self) {}
}

/// §5.5.13.
#[test]
#[ignore = "slow"]
fn a_call_does_not_use_all_its_attempts_in_a_data_centre_that_has_an_outage() {
    let cases = [
        case::<&[&str]>("equal sizes", [0], &["a", "b", "b", "b", "c", "c", "c"]),
        case("the larger remote one", [1], &["a", "b", "b", "b", "c"]),
        case("the local one", [2], &["b", "b", "b", "b", "a"]),
        case("a much larger one", [3], &["a", "b", "b", "b", "b", "b", "b", "c", "c"]),
    ];
    check_cases(0..4, &cases, |world, names| async move {
        let nodes = placed(&world, names).await;
        let databases = Vec::from_iter(nodes.iter().map(|node| node.condition("database")));
        for ((node, database), name) in nodes.iter().zip(&databases).zip(names) {
            database.set_ready();
            node.add_service(Reports).expect("added");
            if *name == "b" {
                database.set_failed("it is lost");
            }
        }
        world.run_for(secs(6)).await;

        let reports = ReportsClient(nodes[0].balanced());
        assert_all_ok(paced(&world, 30, async |_| reports.read().await).await);
        assert_all_ok(join_all((0..120).map(|_| reports.read())).await);
    });
}

/// §5.5.13. The remote member gets its own quarter of the calls, and the quarter that is retried.
#[test]
fn a_retry_in_another_data_centre_takes_no_turn_from_the_healthy_members() {
    check(0..1, |world| async move {
        let nodes = placed(&world, &["a", "a", "a", "a", "b"]).await;
        nodes[1].add_service(OtherDelay).expect("added");
        for node in &nodes[2..] {
            node.add_service(Delay(Duration::ZERO)).expect("added");
        }

        let delay = DelayClient(nodes[0].balanced());
        let call = async |_| NodeId::from(delay.wait().await.expect("served").to_native());
        let shares = shares(paced(&world, 40, call).await);
        assert_eq!(Vec::from_iter(shares.into_values()), [10, 10, 20]);
    });
}

/// Replies with the id of its node after this time.
struct Delay(Duration);

#[service(name = "delay")]
impl Delay {
    #[method(name = "wait")]
    async fn wait(&self, cx: &Context) -> Result<u64, Status> {
        cx.runtime().sleep(self.0).await;
        Ok(cx.runtime().id().get())
    }
}

/// [`Delay`] in a program that has other types for it.
struct OtherDelay;

#[service(name = "delay")]
impl OtherDelay {
    #[method(name = "wait")]
    async fn wait(&self, _reason: String) {}
}

#[test]
fn a_slow_member_gives_its_turn_to_another_data_centre() {
    check(0..1, |world| async move {
        let nodes = placed(&world, &["a", "a", "b", "b"]).await;
        for (node, time) in nodes[1..].iter().zip([400, 5, 5]) {
            node.add_service(Delay(millis(time))).expect("added");
        }

        let delay = DelayClient(nodes[0].balanced());
        let calls_left = Cell::new(400);
        let task = async |_| {
            while calls_left.replace(calls_left.get() - 1) > 0 {
                delay.wait().await.expect("served");
            }
        };
        let begun = world.now();
        join_all((0..8).map(task)).await;
        let took = world.now() - begun;
        assert!(took < secs(1), "equal shares take 7 s, and this took {took:?}");
    });
}
