//! Balanced calls go around a sick member, and around no healthy one (`docs/rpc.md`).

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use chinwag::protocol::rng::Rng;
use chinwag::{Balanced, Context, Nearest, PowerOfTwo, Rendezvous, service};
use chinwag_tests::life::lock;
use chinwag_tests::log::Log;
use chinwag_tests::seeds;
use futures_lite::future::or;

use super::*;

const LOG_LINE: &str = "balanced calls pass over a member";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Sickness {
    /// Each call takes 50 times as long.
    Slow,
    Takes(Duration),
    Hangs,
    Fails(Code),
}

/// A service whose clones share the sickness of each member, and a record of all calls.
#[derive(Clone, Default)]
struct Server {
    sick: Arc<Mutex<BTreeMap<u64, Sickness>>>,
    called: Arc<Mutex<Vec<u64>>>,
}

#[service(name = "server")]
impl Server {
    #[method(name = "lookup")]
    async fn lookup(&self, cx: &Context, time_ms: u64) -> Result<(), Status> {
        let (id, time) = (cx.runtime().id().get(), millis(time_ms));
        lock(&self.called).push(id);
        let sickness = lock(&self.sick).get(&id).copied();
        match sickness {
            None => cx.runtime().sleep(time).await,
            Some(Sickness::Slow) => cx.runtime().sleep(50 * time).await,
            Some(Sickness::Takes(time)) => cx.runtime().sleep(time).await,
            Some(Sickness::Hangs) => std::future::pending().await,
            Some(Sickness::Fails(code)) => return Err(Status::new(code, "it is sick")),
        }
        Ok(())
    }

    /// A method that is slow on every member.
    #[method(name = "report")]
    async fn report(&self, cx: &Context) {
        cx.runtime().sleep(secs(2)).await;
    }
}

/// Node 1, which calls, and the members from 2 on.
struct Cluster {
    world: World,
    caller: Node,
    server: Server,
}

impl Cluster {
    async fn start(world: &World, members: usize) -> Self {
        let server = Server::default();
        let served = server.clone();
        let boot = move |node: &Node| node.add_service(served.clone());
        let caller = world.cluster(members + 1, boot).await.remove(0);
        Self { world: world.clone(), caller, server }
    }

    async fn in_one_data_center(world: &World, members: u32) -> Self {
        world.regions(&[("eu", &Vec::from_iter(0..=members))], &[]);
        Self::start(world, members as usize).await
    }

    fn set_sick(&self, sick: impl IntoIterator<Item = (u64, Sickness)>) {
        *lock(&self.server.sick) = BTreeMap::from_iter(sick);
    }

    /// Makes 200 calls a second, each of 20 ms and through a fresh client.
    async fn load(&self, seconds: u64) -> Outcome {
        self.load_with(seconds, |client| client, || 20).await
    }

    async fn load_with(
        &self,
        seconds: u64,
        configure: impl Fn(Balanced<Server>) -> Balanced<Server>,
        mut time_ms: impl FnMut() -> u64,
    ) -> Outcome {
        let mut calls = Vec::new();
        for _ in 0..200 * seconds {
            let client = ServerClient(configure(self.caller.balanced()));
            let (world, time_ms) = (self.world.clone(), time_ms());
            calls.push(self.caller.runtime().spawn(async move {
                let start = world.now();
                client.lookup(time_ms).await.is_err() || world.now() - start > millis(500)
            }));
            self.world.run_for(millis(5)).await;
        }
        let bad = join_all(calls).await.into_iter().filter(|it| !matches!(it, Ok(false))).count();
        let mut calls = BTreeMap::new();
        lock(&self.server.called).drain(..).for_each(|id| *calls.entry(id).or_default() += 1);
        Outcome { bad, calls }
    }
}

#[derive(Debug)]
struct Outcome {
    /// The number of calls that failed or took over 0.5 s.
    bad: usize,
    /// The number of calls that each member got.
    calls: BTreeMap<u64, usize>,
}

impl Outcome {
    /// Returns the number of members that got at least `count` calls.
    fn members_with(&self, count: usize) -> usize {
        self.calls.values().filter(|calls| **calls >= count).count()
    }
}

/// Makes member 3 of five sick, under the default selector and under `PowerOfTwo`.
fn assert_under_three_percent_suffer(make_sick: fn(&Cluster)) {
    check(0..2, move |world| async move {
        let cluster = Cluster::in_one_data_center(&world, 5).await;
        if world.seed() % 2 == 1 {
            cluster.caller.set_selector(PowerOfTwo::new(0));
        }
        assert_eq!(cluster.load(1).await.bad, 0);
        make_sick(&cluster);
        let outcome = cluster.load(10).await;
        assert!(outcome.bad < 60, "{outcome:?}");
    });
}

#[test]
#[ignore = "slow"]
fn calls_go_around_a_member_that_takes_a_second() {
    assert_under_three_percent_suffer(|cluster| cluster.set_sick([(3, Sickness::Slow)]));
}

#[test]
#[ignore = "slow"]
fn calls_go_around_a_member_without_power() {
    assert_under_three_percent_suffer(|cluster| cluster.world.now_goes_wrong().power_off(2));
}

#[test]
#[ignore = "slow"]
fn calls_go_around_a_member_that_fails_at_once() {
    assert_under_three_percent_suffer(|it| it.set_sick([(3, Sickness::Fails(Code::Internal))]));
}

#[test]
#[ignore = "slow"]
fn slow_requests_on_the_others_do_not_hide_a_slow_member() {
    check(0..1, |world| async move {
        let cluster = Cluster::in_one_data_center(&world, 5).await;
        cluster.set_sick([(3, Sickness::Takes(secs(1)))]);
        let time_ms = || if world.choose(10) == 0 { 300 } else { 20 };
        let outcome = cluster.load_with(10, |client| client, time_ms).await;
        assert!(outcome.bad < 60, "{outcome:?}");
    });
}

#[test]
#[ignore = "slow"]
fn a_rare_request_that_is_as_slow_does_not_end_an_ejection() {
    check(0..4, |world| async move {
        let cluster = Cluster::in_one_data_center(&world, 5).await;
        cluster.set_sick([(3, Sickness::Takes(secs(1)))]);
        let mut rng = Rng::new(world.seed());
        let time_ms = || if rng.below(100) == 0 { 1_000 } else { 20 };
        let outcome = cluster.load_with(20, |client| client, time_ms).await;
        assert!(outcome.bad < 120, "{outcome:?}");
    });
}

#[test]
#[ignore = "slow"]
fn calls_go_around_a_hanging_member_under_a_short_timeout_around_them() {
    check(0..1, |world| async move {
        let cluster = Cluster::in_one_data_center(&world, 5).await;
        cluster.set_sick([(3, Sickness::Takes(millis(30)))]);
        cluster.load(1).await;
        cluster.set_sick([(3, Sickness::Hangs)]);
        let mut calls = Vec::new();
        for _ in 0..2_000 {
            let (runtime, client) = (cluster.caller.runtime(), cluster.caller.balanced());
            calls.push(cluster.caller.runtime().spawn(async move {
                runtime.timeout(millis(40), ServerClient(client).lookup(20)).await.is_err()
            }));
            world.run_for(millis(5)).await;
        }
        let bad = join_all(calls).await.into_iter().filter(|it| !matches!(it, Ok(false))).count();
        assert!(bad < 60, "{bad}");
    });
}

#[test]
#[ignore = "slow"]
fn a_member_that_loses_every_race_of_two_calls_is_not_sick() {
    check(0..1, |world| async move {
        let cluster = Cluster::in_one_data_center(&world, 3).await;
        cluster.set_sick([(3, Sickness::Takes(millis(22)))]);
        let client = ServerClient(cluster.caller.balanced());
        for _ in 0..200 {
            or(client.lookup(20), client.lookup(20)).await.expect("answered");
        }
        assert_eq!(cluster.caller.stats().ejections, 0);
    });
}

#[test]
fn an_ejection_is_logged_and_counted_once() {
    check(0..1, |world| async move {
        let log = Log::warnings();
        let cluster = Cluster::in_one_data_center(&world, 2).await;
        cluster.set_sick([(3, Sickness::Fails(Code::Internal))]);
        cluster.load(2).await;
        let lines = log.of(1, LOG_LINE);
        assert!(lines.len() == 1 && lines[0].contains("member=3"), "{lines:?}");
        assert_eq!(cluster.caller.stats().ejections, 1);
    });
}

#[test]
fn an_app_error_is_no_sickness_and_makes_no_other_member_look_slow() {
    check(0..1, |world| async move {
        let cluster = Cluster::in_one_data_center(&world, 2).await;
        cluster.set_sick([(3, Sickness::Fails(Code::AppError))]);
        let outcome = cluster.load_with(2, |client| client, || 800).await;
        assert_eq!(outcome.members_with(200), 2, "{outcome:?}");
    });
}

#[test]
fn rendezvous_and_a_users_selector_keep_their_member() {
    check(0..1, |world| async move {
        let cluster = Cluster::in_one_data_center(&world, 3).await;
        let by_key = |client: Balanced<_>| client.selector(Rendezvous::new(b"key"));
        let owner = cluster.caller.select_by(&Rendezvous::new(b"key"), chinwag::Consistency::One);
        let owner = owner.expect("there are members")[0].get();
        cluster.set_sick([(owner, Sickness::Fails(Code::Internal))]);
        assert!(cluster.load(1).await.bad < 10);
        assert_eq!(cluster.load_with(1, by_key, || 20).await.bad, 200);
        assert_eq!(cluster.load_with(1, |it| it.selector(Only(owner)), || 20).await.bad, 200);
    });
}

#[test]
#[ignore = "slow"]
fn a_far_member_is_not_sick_and_stands_in_for_near_ones_that_are() {
    check(0..3, |world| async move {
        world.regions(&[("eu", &[0, 1, 2]), ("ap", &[3, 4, 5])], &[("eu", "ap", millis(300))]);
        let log = Log::warnings();
        let cluster = Cluster::start(&world, 5).await;
        cluster.caller.set_selector(Nearest);
        cluster.load(1).await;
        let kinds = [Sickness::Hangs, Sickness::Fails(Code::Internal), Sickness::Takes(secs(3))];
        cluster.set_sick([2, 3].map(|id| (id, kinds[(world.seed() % 3) as usize])));
        // The first calls to the far members also wait for their connections.
        cluster.load(1).await;
        let outcome = cluster.load(3).await;
        assert!(outcome.bad < 18, "{outcome:?}");

        cluster.set_sick([]);
        cluster.caller.set_selector(PowerOfTwo::new(0));
        world.run_for(secs(20)).await;
        assert_eq!(cluster.load(3).await.members_with(20), 5);
        assert_eq!(log.of(1, LOG_LINE).len(), 2);
    });
}

#[test]
#[ignore = "slow"]
fn the_next_region_shares_the_calls_of_a_sick_one_also_long_after_a_common_outage() {
    check(0..1, |world| async move {
        world.regions(
            &[("eu", &[0, 1, 2, 3]), ("uk", &[4, 5]), ("ap", &[6, 7])],
            &[("eu", "uk", millis(20)), ("eu", "ap", millis(150)), ("uk", "ap", millis(150))],
        );
        let cluster = Cluster::start(&world, 7).await;
        cluster.caller.set_selector(Nearest);
        let failing = |id| (id, Sickness::Fails(Code::Internal));
        cluster.set_sick((2..=8).map(failing));
        cluster.load_with(1, |it| it.selector(chinwag::Spread), || 20).await;
        world.run_for(secs(70)).await;
        cluster.set_sick((2..=4).map(failing));
        let outcome = cluster.load(2).await;
        assert!(outcome.bad < 30 && outcome.calls.keys().all(|id| *id <= 6), "{outcome:?}");
        assert_eq!(outcome.members_with(120), 2, "{outcome:?}");
    });
}

#[test]
fn calls_whose_deadline_has_passed_count_against_no_member() {
    check(0..1, |world| async move {
        world.regions(&[("eu", &[0, 1]), ("us", &[2])], &[("eu", "us", millis(20))]);
        let cluster = Cluster::start(&world, 2).await;
        cluster.load_with(1, |it| it.selector(Nearest).timeout(secs(0)), || 20).await;
        assert_eq!(cluster.caller.stats().ejections, 0);
    });
}

/// A seed draws the cluster's size, the selector, and a sequence of episodes. Calls of a slow
/// method run beside them. After each episode all members recover, and must get calls again.
#[test]
#[ignore = "slow"]
fn only_a_sick_minority_is_passed_over_and_only_until_it_recovers() {
    check(seeds!(quick: 1, whole: 10), |world| async move {
        let log = Log::warnings();
        let members = 2 + (world.seed() % 7) as u32;
        let cluster = Cluster::in_one_data_center(&world, members).await;
        if world.choose(2) == 0 {
            cluster.caller.set_selector(PowerOfTwo::new(0));
        }
        let (runtime, client) = (cluster.caller.runtime(), cluster.caller.balanced());
        cluster.caller.spawn(async move {
            loop {
                let client = ServerClient(client.clone());
                runtime.spawn(async move { client.report().await.expect("it always works") });
                runtime.sleep(millis(100)).await;
            }
        });
        for _ in 0..2 {
            run_episode(&cluster, members, &log).await;
            cluster.set_sick([]);
            world.run_for(secs(16)).await;
            // Enough calls that the episode's times no longer count.
            let outcome = cluster.load(members.into()).await;
            assert_eq!((outcome.bad, outcome.members_with(100)), (0, members as usize));
            assert_eq!(log.take("method=\"report\""), [""; 0]);
        }
    });
}

async fn run_episode(cluster: &Cluster, members: u32, log: &Log) {
    let world = &cluster.world;
    let kinds = [Sickness::Slow, Sickness::Hangs, Sickness::Fails(Code::Internal)];
    let any_kind = || kinds[world.choose(3) as usize];
    let first = world.choose(members);
    let ids = |count| (0..count).map(move |at| u64::from(2 + (first + at) % members));
    match world.choose(5) {
        // Everybody is slow.
        0 => {
            cluster.set_sick(ids(members).map(|id| (id, Sickness::Slow)));
            cluster.load(3).await;
            assert_eq!(log.of(1, LOG_LINE), [""; 0]);
        }
        // Some requests are slow, whichever member gets them.
        1 => {
            let percent = 1 + world.choose(50);
            let time_ms = || if world.choose(100) < percent { 1_000 } else { 20 };
            let outcome = cluster.load_with(5, |client| client, time_ms).await;
            assert_eq!(outcome.members_with(500 / members as usize), members as usize);
        }
        // Most members are sick.
        2 => {
            let kind = any_kind();
            cluster.set_sick(ids(members / 2 + 1).map(|id| (id, kind)));
            let outcome = cluster.load_with(5, |it| it.selector(chinwag::Spread), || 20).await;
            assert!(2 * outcome.members_with(100) >= members as usize, "{outcome:?}");
        }
        // At most half are sick, each in its own way.
        _ => {
            let count = 1 + world.choose(members / 2);
            cluster.set_sick(ids(count).map(|id| (id, any_kind())));
            let outcome = cluster.load(10).await;
            assert!(outcome.bad < 60 * count as usize, "{count} are sick: {outcome:?}");
        }
    }
}
