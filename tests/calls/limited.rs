//! Services that limit their handlers, as in front of a connection pool (`docs/protocol.md`
//! §5.12.13).

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use chinwag::error::AddServiceError;
use chinwag::protocol::rng::Rng;
use chinwag::{Bytes, Context, Outgoing, service};
use chinwag_tests::cases::{case, check_cases, combine, in_turn};
use chinwag_tests::seeds;
use tokio::sync::Semaphore;

use super::*;

/// A service whose handlers fail if they find no free connection.
struct Pool(Semaphore, AtomicU64);

#[service(name = "pool", handlers_max = self.0.available_permits())]
impl Pool {
    #[method(name = "query")]
    async fn query(&self, cx: &Context, time_ms: u64) {
        let _connection = self.0.try_acquire().expect("no more handlers run than the limit");
        cx.runtime().sleep(millis(time_ms)).await;
    }

    #[method(name = "log", one_way)]
    async fn log(&self, cx: &Context, number: u64) {
        assert_eq!(self.1.fetch_add(1, Relaxed), number, "messages begin in order");
        self.query(cx, 10).await;
    }

    #[method(name = "scan")]
    async fn scan(&self, cx: &Context, mut rows: Outgoing<u8>) -> Result<(), Status> {
        self.query(cx, 10).await;
        rows.send(&1).await
    }

    #[method(name = "hang")]
    async fn hang(&self, cx: &Context, _held: Bytes) {
        self.query(cx, ENDLESS).await;
    }
}

fn pool(connections: usize) -> Arc<Pool> {
    Arc::new(Pool(Semaphore::new(connections), AtomicU64::new(0)))
}

/// A variant of [`Pool`] whose handlers wait for a free connection instead of failing.
struct Unlimited(Semaphore);

#[service(name = "pool")]
impl Unlimited {
    #[method(name = "query")]
    async fn query(&self, cx: &Context, time_ms: u64) {
        let _connection = self.0.acquire().await;
        cx.runtime().sleep(millis(time_ms)).await;
    }
}

/// A service that queries the pool of node 1, and then works for half a second.
struct Front;

#[service(name = "front")]
impl Front {
    #[method(name = "render")]
    async fn render(&self, cx: &Context) -> Result<(), Status> {
        PoolClient(cx.client(1)).query(100).await?;
        cx.runtime().sleep(millis(500)).await;
        Ok(())
    }
}

#[derive(Clone, Copy, Debug)]
enum Timeout {
    OfCall(Duration),
    /// The caller drops the call, which has no deadline.
    Outer(Duration),
}

/// Has `callers` make `rate` calls a second to node 1 for 40 s. Returns the successes per second of
/// the last 10 s.
async fn goodput(
    world: &World,
    callers: &[Node],
    rate: u32,
    timeout: Timeout,
    time_ms: impl Fn() -> u64,
) -> u64 {
    let successes = Arc::new(AtomicU64::new(0));
    for (number, caller) in (0..40 * rate).zip(callers.iter().cycle()) {
        if number == 30 * rate {
            successes.store(0, Relaxed);
        }
        let (client, outer) = match timeout {
            Timeout::OfCall(time) => (caller.client(1).timeout(time), FAR),
            Timeout::Outer(time) => (caller.client(1).without_timeout(), time),
        };
        let (runtime, successes, time_ms) = (caller.runtime(), successes.clone(), time_ms());
        caller.spawn(async move {
            match runtime.timeout(outer, PoolClient(client).query(time_ms)).await {
                Ok(Ok(_)) => _ = successes.fetch_add(1, Relaxed),
                Ok(Err(status)) if status.code != Code::DeadlineExceeded => {
                    let is_refused = status.code == Code::Overloaded && !status.may_have_run();
                    assert!(is_refused && status.message.contains("`handlers_max`"), "{status}");
                }
                Ok(Err(_)) | Err(_) => {}
            }
        });
        world.run_for(secs(1) / rate).await;
    }
    successes.load(Relaxed) / 10
}

/// §5.12.13.
#[test]
#[ignore = "slow"]
fn a_pool_at_130_percent_load_collapses_without_a_limit_and_not_with_one() {
    check(0..1, |world| async move {
        let (nodes, _) = cluster(&world, 6).await;
        let measure = || goodput(&world, &nodes[1..], 130, Timeout::OfCall(secs(5)), || 100);
        nodes[0].add_service(Unlimited(Semaphore::new(10))).expect("added");
        let without = measure().await;
        nodes[0].remove_service::<Unlimited>();
        nodes[0].add_service(pool(10)).expect("added");
        let with = measure().await;
        assert!(without < 10 && with >= 90, "{without} and {with} calls a second");
    });
}

/// §5.12.13.
#[test]
#[ignore = "slow"]
fn a_pool_with_quick_and_slow_calls_keeps_its_rate_under_a_short_timeout() {
    check(0..1, |world| async move {
        let (nodes, _) = cluster(&world, 6).await;
        nodes[0].add_service(pool(10)).expect("added");
        let time_ms = || [20, 180][world.choose(2) as usize];
        let rate = goodput(&world, &nodes[1..], 130, Timeout::OfCall(secs(1)), time_ms).await;
        assert!(rate >= 90, "{rate} calls a second");
    });
}

/// §5.12.13.
#[test]
#[ignore = "slow"]
fn any_overload_leaves_nine_tenths_of_the_rate_of_any_pool() {
    check(seeds!(quick: 1, whole: 8), |world| async move {
        let mut rng = Rng::new(world.seed());
        let mut pick = |values: [u32; 3]| values[rng.below(3) as usize];
        let (callers, size, rate) = (pick([1, 2, 5]), pick([1, 4, 10]), pick([110, 130, 300]));
        let (far, round_trip) = (Vec::from_iter(1..=callers), millis(pick([1, 20, 80]).into()));
        world.regions(&[("eu", &[0]), ("us", &far)], &[("eu", "us", round_trip)]);
        let (nodes, _) = cluster(&world, 1 + callers as usize).await;
        nodes[0].add_service(pool(size as usize)).expect("added");
        let kind = [Timeout::OfCall, Timeout::Outer][world.choose(2) as usize];
        let (timeout, spread) = (kind(secs(pick([1, 2, 5]).into())), size * pick([0, 2, 8]));
        let time_ms = || u64::from(10 * size - spread + world.choose(2 * spread + 1));
        let rate_left = goodput(&world, &nodes[1..], rate, timeout, time_ms).await;
        let drawn = (callers, size, rate, round_trip, timeout, spread);
        assert!(rate_left >= 90, "{rate_left} calls a second with {drawn:?}");
    });
}

/// §5.12.13. With the larger pool, the queries also wait at their caller.
#[test]
#[ignore = "slow"]
fn an_overloaded_pool_leaves_its_callers_time_for_their_own_work() {
    for (size, timeout) in [(10, secs(5)), (10, secs(2)), (30, secs(5))] {
        check(0..1, move |world| async move {
            let (nodes, _) = cluster(&world, 7).await;
            nodes[0].add_service(pool(size as usize)).expect("added");
            nodes[1].add_service(Front).expect("added");
            let (rate, mut calls) = (13 * size, Vec::new());
            for (_, caller) in (0..40 * rate).zip(nodes[2..].iter().cycle()) {
                let client = FrontClient(caller.client(2).timeout(timeout));
                calls.push(caller.runtime().spawn(async move { client.render().await.is_ok() }));
                world.run_for(secs(1) / rate).await;
            }
            let late = join_all(calls.drain(25 * rate as usize..35 * rate as usize)).await;
            let successes = late.into_iter().filter(|it| matches!(it, Ok(true))).count();
            assert!(successes >= 85 * size as usize, "{successes} in 10 s, by {size} handlers");
        });
    }
}

/// Starts a caller, and three workers that each run two jobs at once.
async fn workers(world: &World) -> Vec<Node> {
    world.regions(&[("eu", &[0, 1, 2, 3])], &[]);
    world.cluster(4, |node: &Node| node.add_service(pool(2))).await
}

/// §5.12.13.
#[test]
fn the_waiting_jobs_of_a_worker_that_leaves_run_elsewhere() {
    let cases = [case("with a deadline", [0], true), case("without a deadline", [1], false)];
    check_cases(0..2, &cases, |world, has_deadline| async move {
        let nodes = workers(&world).await;
        let client = nodes[0].balanced();
        let client =
            PoolClient(if has_deadline { client.timeout(FAR) } else { client.without_timeout() });
        world.at(world.now() + secs(1)).leave(1);
        assert_all_ok(join_all((0..90).map(|_| client.query(4_000))).await);
    });
}

/// §5.12.13.
#[test]
fn a_leaving_worker_finishes_a_short_queue() {
    check(0..1, |world| async move {
        let nodes = workers(&world).await;
        let client = PoolClient(nodes[0].client(2));
        world.at(world.now() + millis(100)).leave(1);
        assert_all_ok(join_all((0..10).map(|_| client.query(200))).await);
    });
}

/// §5.12.13.
#[test]
fn short_jobs_go_around_a_worker_that_is_busy_with_long_ones() {
    let cases = [case("a burst", [0], millis(0)), case("a stream", [1], millis(200))];
    check_cases(0..2, &cases, |world, gap| async move {
        let nodes = workers(&world).await;
        let long = [(); 2].map(|()| PoolClient(nodes[3].client(2).timeout(FAR)));
        let _long = spawn_all(&nodes[3], long.into_iter().map(async |it| it.query(60_000).await));
        world.run_for(secs(1)).await;
        let client = PoolClient(nodes[0].balanced());
        let short = (0..30).map(async |at| {
            world.run_for(gap * at).await;
            client.query(100).await
        });
        assert_all_ok(join_all(short).await);
    });
}

/// Makes 500 calls a second for 15 s, each through a drawn one of `clients`, and checks that all
/// clients have about as many successes.
async fn assert_equal_shares(world: &World, clients: &[(&Node, Client<Pool>)]) {
    let (mut calls, mut rng) = (Vec::new(), Rng::new(world.seed()));
    for _ in 0..7_500 {
        let at = rng.below(clients.len().try_into().expect("few")) as usize;
        let (node, client) = (clients[at].0, PoolClient(clients[at].1.clone()));
        calls.push(node.runtime().spawn(async move { client.query(100).await.map(|_| at) }));
        world.run_for(millis(2)).await;
    }
    let mut shares = vec![0; clients.len()];
    join_all(calls).await.into_iter().flatten().flatten().for_each(|at| shares[at] += 1);
    let total: usize = shares.iter().sum();
    assert!(total < 2_500, "{shares:?} are no overload");
    assert!(shares.iter().all(|share| 10 * share * shares.len() > 9 * total), "{shares:?}");
}

/// §5.12.13.
#[test]
#[ignore = "slow"]
fn a_refusal_does_not_cost_a_node_its_turn() {
    check(0..2, |world| async move {
        let (nodes, _) = cluster(&world, 6).await;
        nodes[0].add_service(pool(10)).expect("added");
        let clients = Vec::from_iter(nodes[1..].iter().map(|node| (node, node.client(1))));
        assert_equal_shares(&world, &clients).await;
    });
}

/// §5.12.12.
#[test]
#[ignore = "slow"]
fn a_refusal_does_not_cost_a_client_its_turn() {
    check(0..2, |world| async move {
        let (nodes, _) = cluster_with(&world, 2, |builder| {
            builder.rpc(rpc::Config { in_flight_max: 16, ..rpc::Config::default() })
        })
        .await;
        nodes[0].add_service(Unlimited(Semaphore::new(16))).expect("added");
        let clients = Vec::from_iter((0..5).map(|_| (&nodes[1], nodes[1].client(1))));
        assert_equal_shares(&world, &clients).await;
    });
}

/// §5.12.13.
#[test]
#[ignore = "slow"]
fn a_service_that_hangs_delays_no_other() {
    for (count, len) in [(2_000, 0), (100, MIB)] {
        check(0..1, move |world| async move {
            let (nodes, _) = cluster(&world, 2).await;
            nodes[0].add_service(pool(4)).expect("added");
            let clients = (0..count).map(|_| PoolClient(nodes[1].client(1)));
            let hang =
                |client: PoolClient<Client<Pool>>| async move { client.hang(&zeros(len)).await };
            let hanging = spawn_all(&nodes[1], clients.map(hang));
            world.run_for(secs(1)).await;
            PoolClient(nodes[1].client(1)).log(0).await.expect("accepted");

            let mut other = WorkerClient(nodes[1].client(1).sender());
            assert!(timed(&world, other.put(&zeros(len))).await < millis(50));
            other.0.send(&Note(Plan::default())).await.expect("accepted");
            assert!(timed(&world, other.0.flush()).await < millis(50));

            assert!(hanging.await.iter().all(Result::is_err));
            PoolClient(nodes[1].client(1)).query(1).await.expect("the places are free again");
        });
    }
}

/// §5.12.13. Jobs arrive at 133 % of the workers' rate, evenly or at random, and have 5 s each. The
/// workers can finish about 120.
///
/// A place that is kept busy runs its jobs back to back, until the last one has waited too long.
/// Whether one more job fits depends on when that place began, and so on the worker at which the
/// rotation starts. So two schedules that leave no place idle differ by up to one job for each.
#[test]
#[ignore = "slow"]
fn long_jobs_beyond_the_capacity_fare_no_worse_balanced_than_in_rotation() {
    /// Three workers with two handlers each.
    const PLACES: usize = 3 * 2;

    #[derive(Clone, Copy)]
    struct Setup {
        time_ms: u64,
        is_even: bool,
    }

    let times = in_turn("milliseconds for a job", [3_000, 1_000, 2_000, 4_000]);
    let starts = [case("even starts", 0..4, true), case("random starts", 4..8, false)];
    let cases = combine(&times, &starts, |time_ms, is_even| Setup { time_ms, is_even });

    check_cases(0..8, &cases, |world, Setup { time_ms, is_even }| async move {
        let nodes = workers(&world).await;
        let gap = time_ms / 8;
        let mut rng = Rng::new(world.seed());
        let start = |number| if is_even { gap * number } else { rng.below_u64(gap * 160) };
        let mut starts = Vec::from_iter((0..160).map(start));
        starts.sort_unstable();
        let balanced = PoolClient(nodes[3].balanced());
        let successes = async |balances: bool| {
            let job = async |(number, start): (u64, &u64)| {
                world.run_for(millis(*start)).await;
                let in_turn = PoolClient(nodes[3].client(1 + number % 3));
                if balances { balanced.query(time_ms).await } else { in_turn.query(time_ms).await }
            };
            let ends = join_all((0..).zip(&starts).map(job)).await;
            world.run_for(secs(10)).await;
            ends.iter().flatten().count()
        };
        let (with, without) = (successes(true).await, successes(false).await);

        // A job of 4 s can hardly wait. If none could, and all went to random workers at random
        // times, Erlang's loss formula for two places at 8/3 erlangs would leave 51 % of them.
        let floor = if is_even || time_ms < 4_000 { 90 } else { 81 };
        assert!(with + PLACES >= without && with >= floor, "{with} and {without} of 160");
    });
}

/// §5.12.13. The third job is refused after 2.5 s. A retry would begin at 3 s, and miss its
/// deadline.
#[test]
fn a_refused_job_is_not_retried_with_less_time_than_any_has_taken() {
    check(0..1, |world| async move {
        world.regions(&[("eu", &[0, 1, 2])], &[]);
        let (nodes, _) = cluster(&world, 3).await;
        for node in &nodes[..2] {
            node.add_service(pool(1)).expect("added");
        }
        let client = PoolClient(nodes[2].balanced());
        client.query(3_000).await.expect("answered");
        let ends = join_all((0..3).map(|_| client.query(3_000))).await;
        let codes = ends.into_iter().filter_map(Result::err).map(|status| status.code);
        assert_eq!(Vec::from_iter(codes), [Code::Overloaded]);
    });
}

/// §5.12.13.
#[test]
fn calls_streams_and_messages_share_the_limit_and_none_is_refused() {
    check(0..1, |world| async move {
        let (nodes, _) = cluster(&world, 3).await;
        let pool = pool(3);
        nodes[0].add_service(pool.clone()).expect("added");
        let [mut local, mut busy, modest] =
            [0, 1, 2].map(|host| PoolClient(nodes[host].client(1).sender()));
        for number in 0..50 {
            local.log(number).await.expect("accepted");
        }
        let calls = join_all((0..600).map(|at| if at < 50 { &local } else { &busy }.query(10)));
        let streams = join_all((0..20).map(async |_| busy.scan().await?.reply().await));
        let late = async {
            world.run_for(millis(100)).await;
            assert!(timed(&world, modest.query(10)).await < millis(50), "nodes take turns");
        };
        let ((calls, streams), ()) = join(join(calls, streams), late).await;
        assert_all_ok(calls);
        assert_all_ok(streams);
        for number in 50..100 {
            local.0.flush().await.expect("none is lost");
            busy.log(number).await.expect("accepted");
        }
        busy.0.flush().await.expect("none is lost");
        assert_eq!(pool.1.load(Relaxed), 100);
        assert!(nodes[0].stats().methods.iter().all(|method| method.errors.is_empty()));
    });
}

/// §5.12.13.
#[test]
fn a_limit_of_zero_and_a_queue_beyond_the_nodes_memory_are_refused() {
    check(0..1, |world| async move {
        let (nodes, _) = cluster_with(&world, 1, |builder| builder.held_max(64 * MIB)).await;
        assert_eq!(nodes[0].add_service(pool(0)), Err(AddServiceError::NoHandlers("pool")));
        nodes[0].add_service(pool(1)).expect("added");
        let (client, body) = (PoolClient(nodes[0].client(1)), zeros(MIB));
        for _ in 0..2 {
            let ends = join_all((0..20).map(|_| client.hang(&body))).await;
            let errors = ends.into_iter().filter_map(Result::err);
            assert_eq!(errors.filter(|it| it.message.contains("`held_max`")).count(), 2);
        }
    });
}
