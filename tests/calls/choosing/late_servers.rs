//! Bursts, rare calls, a rollout and an outage, while members lack the service or add it late
//! (`docs/protocol.md` §5.5.8).
//!
//! With `--nocapture`, each run prints its figures.

use std::time::Duration;

use chinwag::cluster::OnRuntime;
use chinwag::{Balanced, Builder, Code, Config, Context, Incoming, Node, Status, service};
use chinwag_sim::{World, check, millis, secs};
use futures_util::future::{join, join_all};

const NEAR: Duration = millis(1);
const FAR_APART: Duration = millis(120);

pub(super) struct Jobs;

#[service(name = "jobs", handlers_max = 2)]
impl Jobs {
    #[method(name = "run")]
    async fn run(&self, cx: &Context, time_ms: u64) {
        cx.runtime().sleep(millis(time_ms)).await;
    }

    #[method(name = "feed")]
    async fn feed(&self, cx: &Context, mut times_ms: Incoming<u64>) -> Result<(), Status> {
        while let Some(time_ms) = times_ms.next().await {
            cx.runtime().sleep(millis(time_ms?.to_native())).await;
        }
        Ok(())
    }
}

/// The way in which a job is started.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Style {
    Call,
    SingleAttempt,
    Upload,
}

impl Style {
    pub(super) const ALL: [Self; 3] = [Self::Call, Self::SingleAttempt, Self::Upload];

    pub(super) async fn run(self, client: Balanced<Jobs>, time_ms: u64) -> Result<(), Status> {
        match self {
            Self::Call => JobsClient(client).run(time_ms).await.map(drop),
            Self::SingleAttempt => JobsClient(client.attempts(1)).run(time_ms).await.map(drop),
            Self::Upload => {
                let mut upload = JobsClient(client).feed().await?;
                upload.send(&time_ms).await?;
                upload.reply().await.map(drop)
            }
        }
    }
}

/// Starts a caller, and `count` members without services that are `round_trip` away from it.
pub(super) async fn start(world: &World, count: u32, round_trip: Duration) -> (Node, Vec<Node>) {
    let hosts = Vec::from_iter(1..=count);
    world.regions(&[("here", &[0]), ("there", &hosts)], &[("here", "there", round_trip)]);

    let configure = |builder: Builder<OnRuntime>, _| builder.data_center("one");
    let boot = |_: &Node| Ok::<(), String>(());
    let mut members = world.cluster_with(hosts.len() + 1, Config::wan(), configure, boot).await;
    (members.remove(0), members)
}

pub(super) fn serve(members: &[Node]) {
    for member in members {
        member.add_service(Jobs).expect("added");
    }
}

/// Lets the caller learn that only the last of `workers` has the service, which the others then
/// add.
pub(super) async fn call_early(caller: &Node, workers: &[Node]) {
    let (first_up, others) = workers.split_last().expect("there is a worker");
    Style::Call.run(caller.balanced(), 0).await.expect_err("no worker is up");
    first_up.add_service(Jobs).expect("added");
    Style::Call.run(caller.balanced(), 0).await.expect("one worker is up");
    serve(others);
}

/// Starts `count` jobs of 200 ms at once, and returns the failures.
pub(super) async fn burst(caller: &Node, style: Style, count: usize) -> Vec<Status> {
    let client = caller.balanced();
    let results = join_all((0..count).map(|_| style.run(client.clone(), 200))).await;
    results.into_iter().filter_map(Result::err).collect()
}

/// Starts `count` empty jobs, 50 a second, and returns the failures.
async fn load(world: &World, caller: &Node, style: Style, count: u32) -> Vec<Status> {
    let client = caller.balanced();
    let job = async |number| {
        world.run_for(millis(20) * number).await;
        style.run(client.clone(), 0).await
    };
    join_all((0..count).map(job)).await.into_iter().filter_map(Result::err).collect()
}

#[test]
#[ignore = "slow"]
fn a_burst_reaches_the_workers_that_an_early_call_has_missed() {
    for style in Style::ALL {
        check(0..1, move |world| async move {
            let (caller, workers) = start(&world, 10, NEAR).await;
            call_early(&caller, &workers).await;
            world.run_for(secs(61)).await;

            let begun = world.now();
            let failures = burst(&caller, style, 200).await;
            let took = world.now() - begun;
            println!("burst, {style:?}: {} of 200 failed, in {took:?}", failures.len());
            assert_eq!(failures.first(), None);
            assert!(took < millis(2_300), "an even share takes 2 s, and this took {took:?}");
        });
    }
}

#[test]
#[ignore = "slow"]
fn a_burst_reaches_late_workers_among_members_that_never_have_the_service() {
    check(0..1, |world| async move {
        let (caller, members) = start(&world, 30, NEAR).await;
        call_early(&caller, &members[..10]).await;
        world.run_for(secs(5)).await;

        let begun = world.now();
        let failures = burst(&caller, Style::Call, 200).await;
        let took = world.now() - begun;
        println!("burst, 10 of 30: {} of 200 failed, in {took:?}", failures.len());
        assert_eq!(failures.first(), None);
        assert!(took < millis(2_700), "an even share takes 2 s, and this took {took:?}");
    });
}

#[test]
fn a_burst_outlasts_a_member_without_the_service_whose_host_is_lost() {
    check(0..1, |world| async move {
        let (caller, members) = start(&world, 4, NEAR).await;
        call_early(&caller, &members[..3]).await;
        world.run_for(secs(5)).await;

        world.now_goes_wrong().power_off(4);
        let failures = burst(&caller, Style::Call, 40).await;
        println!("burst, a bystander is lost: {} of 40 failed", failures.len());
        assert_eq!(failures.first(), None);
    });
}

#[test]
#[ignore = "slow"]
fn rare_calls_to_three_of_sixty_cost_at_most_one_round_trip_more() {
    check(0..1, |world| async move {
        let (caller, members) = start(&world, 59, FAR_APART).await;
        serve(&members[56..]);
        load(&world, &caller, Style::Call, 100).await;

        let mut slowest = Duration::ZERO;
        let mut failed = 0;
        for _ in 0..8 {
            world.run_for(secs(10)).await;
            let begun = world.now();
            failed += u32::from(Style::Call.run(caller.balanced(), 0).await.is_err());
            slowest = slowest.max(world.now() - begun);
        }
        println!("rare calls: {failed} of 8 failed, the slowest took {slowest:?}");
        assert!(failed == 0 && slowest < FAR_APART * 5 / 2, "{failed}, {slowest:?}");
    });
}

#[test]
#[ignore = "slow"]
fn a_service_that_none_of_sixty_far_members_has_is_unknown_before_the_deadline() {
    check(0..1, |world| async move {
        let (caller, members) = start(&world, 59, FAR_APART).await;
        let mut wrong = Vec::new();
        for style in [Style::Call, Style::Upload] {
            for timeout in [secs(5), secs(1), millis(300)] {
                let begun = world.now();
                let result = style.run(caller.balanced().timeout(timeout), 0).await;
                let took = world.now() - begun;
                let status = result.expect_err("no member has it");
                println!("no server, {style:?}, {timeout:?}: {:?} in {took:?}", status.code);
                if status.code != Code::UnknownService || status.may_have_run() || took >= timeout {
                    wrong.push((style, timeout, status));
                }
            }
        }

        serve(&members[56..]);
        let begun = world.now();
        let found = Style::Call.run(caller.balanced(), 0).await;
        println!("three new servers: {found:?} in {:?}", world.now() - begun);
        assert_eq!((wrong, found), (vec![], Ok(())));
    });
}

#[test]
#[ignore = "slow"]
fn a_nodes_first_call_finds_three_servers_among_sixty_near_members() {
    check(0..1, |world| async move {
        let (_caller, members) = start(&world, 59, NEAR).await;
        serve(&members[56..]);
        let results = members[..20].iter().map(|node| Style::Call.run(node.balanced(), 0));
        let failed = join_all(results).await.into_iter().filter(Result::is_err).count();
        println!("first calls: {failed} of 20 failed");
        assert_eq!(failed, 0);
    });
}

#[test]
#[ignore = "slow"]
fn no_call_or_upload_fails_in_a_rollout_with_set_ups_of_three_seconds() {
    for style in [Style::Call, Style::Upload] {
        check(0..1, move |world| async move {
            let (caller, servers) = start(&world, 3, NEAR).await;
            serve(&servers);
            let rollout = async {
                let mut restarted = Vec::new();
                for (host, server) in (1..).zip(&servers) {
                    world.run_for(millis(510)).await;
                    server.leave().await.expect("it leaves");
                    server.shutdown().await;
                    let server = world.restart(host).await;
                    world.run_for(secs(3)).await;
                    server.add_service(Jobs).expect("added");
                    restarted.push(server);
                }
                restarted
            };
            let (failures, _restarted) = join(load(&world, &caller, style, 600), rollout).await;
            let requests = caller.stats().calls_out;
            println!("rollout, {style:?}: {} of 600 failed, {requests} requests", failures.len());
            assert_eq!(failures, []);
        });
    }
}

#[test]
#[ignore = "slow"]
fn an_outage_of_far_servers_fails_only_its_own_calls() {
    check(0..1, |world| async move {
        let (caller, servers) = start(&world, 20, FAR_APART).await;
        serve(&servers);
        let outage = async {
            world.run_for(secs(1)).await;
            servers.iter().for_each(|server| _ = server.remove_service::<Jobs>());
            world.run_for(secs(4)).await;
            serve(&servers);
        };
        let (failures, ()) = join(load(&world, &caller, Style::Call, 400), outage).await;
        let requests = caller.stats().calls_out;
        println!("outage: {} of 400 failed, {requests} requests", failures.len());
        assert!(failures.len() <= 200, "{}", failures.len());
        assert!(failures.iter().all(|status| status.code == Code::UnknownService));
    });
}
