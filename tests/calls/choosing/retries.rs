//! Where a failed balanced call goes next, how often, and which error it returns.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering::Relaxed};

use chinwag::select::Nearest;
use chinwag_tests::cases::{check_cases, in_turn};

use super::*;

/// A service whose first `failures` calls fail with `code`. Clones share the count of calls.
#[derive(Clone)]
struct Flaky {
    code: Code,
    failures: u32,
    calls: Arc<AtomicU32>,
}

impl Flaky {
    fn new(code: Code, failures: u32) -> Self {
        Self { code, failures, calls: Arc::default() }
    }
}

#[service(name = "flaky")]
impl Flaky {
    #[method(name = "work", idempotent)]
    async fn work(&self) -> Result<(), Status> {
        let is_failing = self.calls.fetch_add(1, Relaxed) < self.failures;
        if is_failing { Err(Status::new(self.code, "not now")) } else { Ok(()) }
    }
}

/// Returns a client of the first of three nodes that asks node 2, and then node 3.
fn second_then_third(caller: &Node) -> FlakyClient<Balanced<Flaky>> {
    let others = caller.group(|member| member.id.get() > 1);
    let is_second = |key: &[u8; 1]| others.owners(key, 1).expect("one")[0].get() == 2;
    let key = (0..).map(|key| [key]).find(is_second).expect("a key");
    FlakyClient(caller.balanced().among(&others).by_key(key))
}

#[test]
fn a_call_may_have_run_if_an_earlier_attempt_has() {
    check(0..1, |world| async move {
        let nodes = bare(&world, 3).await;
        nodes[1].add_service(Flaky::new(Code::ConnectionLost, 1)).expect("added");
        let client = second_then_third(&nodes[0]);

        // A first node's first call by key fetches a member's table, and might ask the dead one.
        nodes[0].add_service(Flaky::new(Code::AppError, 0)).expect("added");
        let itself = nodes[0].group(|member| member.id.get() == 1);
        FlakyClient(nodes[0].balanced().among(&itself).by_key([0])).work().await.expect("it works");

        world.now_goes_wrong().kill(2);
        world.run_for(millis(1)).await;

        let status = client.work().await.expect_err("node 3 is down");
        assert!(nodes[0].stats().retries == 1 && status.message != "not now", "{status}");
        assert!(status.may_have_run(), "a handler has run: {status}");
    });
}

#[test]
fn a_member_without_the_service_does_not_hide_the_failure_of_another() {
    check(0..1, |world| async move {
        let nodes = bare(&world, 3).await;
        nodes[1].add_service(Flaky::new(Code::ConnectionLost, 1)).expect("added");

        let status = second_then_third(&nodes[0]).work().await.expect_err("both fail");
        assert_eq!((status.code, nodes[0].stats().retries), (Code::ConnectionLost, 1));
    });
}

#[test]
fn a_call_returns_to_an_overloaded_member_rather_than_to_one_without_the_service() {
    check(0..1, |world| async move {
        let nodes = bare(&world, 3).await;
        let client = second_then_third(&nodes[0]);
        client.work().await.expect_err("no member has the service");
        nodes[1].add_service(Flaky::new(Code::Overloaded, 2)).expect("added");

        client.work().await.expect("its third call succeeds");
    });
}

/// A handler returns `ConnectionLost` if it passes on the failure of a nested call.
#[test]
#[ignore = "slow"]
fn a_fifth_of_the_calls_are_retried_in_an_overload() {
    let cases = in_turn("code", [Code::Overloaded, Code::ConnectionLost]);
    check_cases(0..2, &cases, |world, code| async move {
        let nodes = bare(&world, 3).await;
        let flaky = Flaky::new(code, u32::MAX);
        for node in &nodes[1..] {
            node.add_service(flaky.clone()).expect("added");
        }

        let client = FlakyClient(nodes[0].balanced());
        paced(&world, 300, async |_| client.work().await.expect_err("overloaded")).await;
        let retries = nodes[0].stats().retries;
        assert!((150..=160).contains(&retries), "{retries} retries, of which 100 were saved");
    });
}

#[test]
fn no_idempotent_call_fails_when_a_member_crashes_under_six_hundred() {
    struct Slow;

    #[service(name = "slow")]
    impl Slow {
        #[method(name = "work", idempotent)]
        async fn work(&self, cx: &Context) {
            cx.runtime().sleep(millis(500)).await;
        }
    }

    check_cases(0..2, &in_turn("has a key", [false, true]), |world, has_key| async move {
        let nodes = bare(&world, 4).await;
        for node in &nodes[1..] {
            node.add_service(Slow).expect("added");
        }

        let all = nodes[0].balanced();
        let call = async |key: u32| {
            let client = if has_key { all.by_key(key.to_be_bytes()) } else { all.clone() };
            SlowClient(client).work().await
        };
        world.at(world.now() + millis(200)).kill(2);
        assert_all_ok(join_all((0..600).map(call)).await);
    });
}

#[test]
fn a_call_that_has_no_other_member_to_try_takes_nothing_from_the_budget() {
    check(0..1, |world| async move {
        let nodes = bare(&world, 2).await;
        nodes[1].add_service(Flaky::new(Code::ConnectionLost, u32::MAX)).expect("added");
        let client = FlakyClient(nodes[0].balanced());
        paced(&world, 200, async |_| client.work().await.expect_err("it fails")).await;

        nodes[1].remove_service::<Flaky>();
        nodes[1].add_service(Flaky::new(Code::Overloaded, 50)).expect("added");
        assert_all_ok(join_all((0..50).map(|_| client.work())).await);
        assert_eq!(nodes[0].stats().retries_unaffordable, 0);
    });
}

/// The selector prefers three members without the service, so it never picks the cut-off one.
#[test]
#[ignore = "slow"]
fn calls_return_to_an_unreachable_member_that_the_selector_does_not_pick() {
    check(0..1, |world| async move {
        let name = |host: u32| ["a", "a", "a", "b", "c"][host as usize];
        let configure = move |builder: Builder<OnRuntime>, host| builder.data_center(name(host));
        let (nodes, _) = cluster_of(&world, 5, Config::lan(), configure).await;
        for node in &nodes[..3] {
            node.remove_service::<Worker>();
        }
        let guest = guest(&world, 0, &nodes[0]).await;
        let client = guest.balanced().selector(Nearest);
        let last_server = async |seconds: u64| {
            let mut results = paced(&world, 50 * seconds, async |_| server(&client).await).await;
            results.pop().expect("there are calls").map(NodeId::get)
        };

        world.now_goes_wrong().lasting(secs(8)).partition([0], [3]);
        world.run_for(millis(1)).await;
        assert_eq!(last_server(7).await, Ok(5));
        assert_eq!(last_server(8).await, Ok(4), "it is nearer, and its link is back");
    });
}

#[test]
fn all_clients_of_a_node_share_one_budget_for_each_service() {
    struct Other(Flaky);

    #[service(name = "other")]
    impl Other {
        #[method(name = "work", idempotent)]
        async fn work(&self) -> Result<(), Status> {
            self.0.work().await
        }
    }

    check(0..1, |world| async move {
        let nodes = bare(&world, 2).await;
        nodes[1].add_service(Flaky::new(Code::Overloaded, u32::MAX)).expect("added");
        nodes[1].add_service(Other(Flaky::new(Code::Overloaded, 2))).expect("added");

        let call = async |_| FlakyClient(nodes[0].balanced()).work().await.expect_err("overloaded");
        paced(&world, 300, call).await;
        let retries = nodes[0].stats().retries;
        assert!((150..=160).contains(&retries), "{retries} retries, of which 100 were saved");

        OtherClient(nodes[0].balanced()).work().await.expect("it is retried twice");
    });
}
