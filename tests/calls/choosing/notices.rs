//! A member tells the callers that it has refused when it adds the service, so no call waits for a
//! member without it (`docs/protocol.md` §5.5.8 and §5.5.9).
//!
//! With `--nocapture`, each run prints its figures.

use chinwag_tests::cases::{check_cases, in_turn};

use super::late_servers::{Jobs, Style, serve, start};
use super::*;

/// A time that a call to a near member stays below.
const QUICK: Duration = millis(20);

/// Starts a caller, `near` members beside it, and `far` members that are `round_trip` away. No
/// member has a service.
async fn near_and_far(world: &World, near: u32, far: u32, round_trip: Duration) -> Vec<Node> {
    let here = Vec::from_iter(0..=near);
    let there = Vec::from_iter(near + 1..=near + far);
    world.regions(&[("here", &here), ("there", &there)], &[("here", "there", round_trip)]);

    let configure = |builder: Builder<OnRuntime>, _| builder.data_center("one");
    let boot = |_: &Node| Ok::<(), String>(());
    world.cluster_with(here.len() + there.len(), Config::wan(), configure, boot).await
}

/// Makes calls until their node knows which members lack the service.
async fn learn(world: &World, client: &Balanced<Jobs>) {
    paced(world, 100, async |_| Style::Call.run(client.clone(), 0).await).await;
}

/// Begins `count` calls, one in each `interval`, and returns their times in ascending order.
async fn times(
    world: &World,
    client: &Balanced<Jobs>,
    count: u32,
    interval: Duration,
) -> Vec<Duration> {
    let call = async |number| {
        world.run_for(interval * number).await;
        timed(world, Style::Call.run(client.clone(), 0)).await
    };
    let mut times = join_all((0..count).map(call)).await;
    times.sort();
    times
}

fn count_slow(times: &[Duration]) -> usize {
    times.iter().filter(|time| **time > QUICK).count()
}

#[test]
#[ignore = "slow"]
fn a_call_every_900_ms_waits_for_no_far_member_without_the_service() {
    check(0..1, |world| async move {
        let nodes = near_and_far(&world, 3, 36, millis(150)).await;
        serve(&nodes[1..=3]);
        let client = nodes[0].balanced();
        learn(&world, &client).await;

        let times = times(&world, &client, 66, millis(900)).await;
        println!("every 900 ms: {} of 66 are slow, up to {:?}", count_slow(&times), times[65]);
        assert_eq!(count_slow(&times), 0);
    });
}

#[test]
#[ignore = "slow"]
fn bursts_after_idle_gaps_wait_for_no_far_member_without_the_service() {
    check(0..1, |world| async move {
        let nodes = near_and_far(&world, 15, 4, millis(100)).await;
        serve(&nodes[1..=5]);
        let client = nodes[0].balanced();
        learn(&world, &client).await;

        let mut all = Vec::new();
        for _ in 0..5 {
            world.run_for(secs(6)).await;
            all.extend(times(&world, &client, 40, Duration::ZERO).await);
        }
        all.sort();
        println!("bursts: p90 is {:?}, and {} of 200 are slow", all[180], count_slow(&all));
        assert_eq!(count_slow(&all), 0);
    });
}

#[test]
fn a_burst_does_not_wait_for_a_member_without_the_service_that_has_lost_its_link() {
    check(0..2, |world| async move {
        let (caller, members) = start(&world, 5, millis(1)).await;
        serve(&members[..3]);
        let client = caller.balanced();
        learn(&world, &client).await;
        world.run_for(secs(6)).await;

        world.now_goes_wrong().partition([5], 0..5);
        world.run_for(millis(100)).await;
        let times = times(&world, &client, 100, Duration::ZERO).await;
        println!("a lost link: {} of 100 are slow, up to {:?}", count_slow(&times), times[99]);
        assert_eq!(count_slow(&times), 0);
    });
}

#[test]
#[ignore = "slow"]
fn only_the_first_upload_is_slow_if_no_member_has_the_service() {
    const ROUND_TRIP: Duration = millis(120);

    check(0..1, |world| async move {
        let (caller, members) = start(&world, 39, ROUND_TRIP).await;
        // The first upload has the time to ask all members only if they are connected.
        join_all(members.iter().map(|member| call(caller.client(member.id()), waiting(0)))).await;

        let mut times = Vec::new();
        let gaps = [[millis(100); 4], [secs(2); 4], [secs(5); 4]];
        for gap in gaps.into_iter().flatten() {
            let begun = world.now();
            let status = Style::Upload.run(caller.balanced(), 0).await.expect_err("none has it");
            assert_eq!((status.code, status.may_have_run()), (Code::UnknownService, false));
            times.push(world.now() - begun);
            world.run_for(gap).await;
        }
        println!("uploads without a server: {times:?}");
        assert!(times[1..].iter().all(|time| *time < ROUND_TRIP * 3 / 2), "{times:?}");

        serve(&members[38..]);
        world.run_for(ROUND_TRIP).await;
        Style::Upload.run(caller.balanced(), 0).await.expect("one has it now");
    });
}

#[test]
fn an_upload_that_was_refused_again_still_goes_to_a_silent_server() {
    check(0..1, |world| async move {
        let (caller, members) = start(&world, 4, millis(1)).await;
        serve(&members[..1]);
        learn(&world, &caller.balanced()).await;
        world.now_goes_wrong().lasting(secs(3)).pause(1);
        world.run_for(millis(1)).await;
        Style::Call.run(caller.balanced().timeout(secs(2)), 0).await.expect_err("it is paused");

        Style::Upload.run(caller.balanced(), 0).await.expect("it outlasts the pause");
    });
}

/// The events between a guest's early call and its burst.
#[derive(Clone, Copy, Debug)]
enum Meanwhile {
    AddedThenIdle,
    IdleThenAdded,
    DisconnectedThenAdded,
    NewKeyThenAdded,
}

#[test]
#[ignore = "slow"]
fn a_guests_burst_reaches_the_members_that_have_added_the_service_since() {
    use Meanwhile::*;

    let all = [AddedThenIdle, IdleThenAdded, DisconnectedThenAdded, NewKeyThenAdded];
    check_cases(0..4, &in_turn("meanwhile", all), |world, meanwhile| async move {
        let (nodes, worker) = cluster_with(&world, 5, |it| encrypted(it.data_center("one"))).await;
        for node in &nodes[1..] {
            node.remove_service::<Worker>();
        }
        let guest = guest(&world, 0, &nodes[0]).await;
        let client = guest.balanced();
        assert_all_ok(paced(&world, 10, async |_| server(&client).await).await);

        match meanwhile {
            AddedThenIdle => {}
            IdleThenAdded => world.run_for(secs(90)).await,
            DisconnectedThenAdded => assert!(nodes[1..].iter().all(|it| guest.disconnect(it.id()))),
            NewKeyThenAdded => {
                use_new_key(&nodes);
                let security = guest.security().expect("encrypted");
                let key = security.install(&secret(1)).expect("there is room");
                security.use_key(key).expect("it is installed");
            }
        }
        world.run_for(secs(5)).await;
        for node in &nodes[1..] {
            node.add_service(worker.clone()).expect("added");
        }
        let idle = if matches!(meanwhile, AddedThenIdle) { secs(90) } else { millis(100) };
        world.run_for(idle).await;

        let served = join_all((0..100).map(|_| server(&client))).await;
        let shares = shares(served.into_iter().map(|result| result.expect("answered")));
        assert!(shares.len() == 5 && shares.values().all(|count| *count >= 10), "{shares:?}");
    });
}

#[test]
#[ignore = "slow"]
fn a_guest_keeps_its_records_while_idle_and_its_connections_only_as_long_as_those() {
    check(0..1, |world| async move {
        let (caller, members) = start(&world, 6, millis(100)).await;
        serve(&members[..1]);
        let guest = guest(&world, 0, &caller).await;
        let client = guest.balanced();
        learn(&world, &client).await;

        let retries = guest.stats().retries;
        for _ in 0..2 {
            world.run_for(secs(90)).await;
            Style::Call.run(client.clone(), 0).await.expect("answered");
        }
        assert_eq!(guest.stats().retries - retries, 0, "no member was asked again");

        serve(&members[1..]);
        world.run_for(secs(90)).await;
        assert_eq!(guest.stats().connections, 1, "only that to the source of its view");
    });
}

/// Returns a key that the member `owner` owns.
fn key_of(node: &Node, owner: u64) -> [u8; 1] {
    let is_owned = |key: &[u8; 1]| node.owners(key, 1).expect("one")[0].get() == owner;
    (0..).map(|key| [key]).find(is_owned).expect("a key")
}

#[test]
fn a_key_moves_to_its_owner_as_soon_as_that_adds_the_service() {
    // The owner is the caller itself, or another member.
    check_cases(0..2, &in_turn("owner", [0, 2]), |world, owner: usize| async move {
        let (nodes, worker) = cluster(&world, 3).await;
        let id = nodes[owner].id();
        let client = nodes[0].balanced().by_key(key_of(&nodes[0], id.get()));
        nodes[owner].remove_service::<Worker>();
        assert_ne!(server(&client).await.expect("answered"), id);

        nodes[owner].add_service(worker).expect("added");
        world.run_for(QUICK).await;
        assert_eq!(server(&client).await, Ok(id));
    });
}

#[test]
fn a_key_has_one_owner_after_five_seconds_if_the_notice_is_lost_in_a_cut() {
    check(0..2, |world| async move {
        let (nodes, worker) = cluster(&world, 3).await;
        let [busy, idle] = [0, 1].map(|at| nodes[at].balanced().by_key(key_of(&nodes[0], 3)));
        nodes[2].remove_service::<Worker>();
        for client in [&busy, &idle] {
            assert_ne!(server(client).await.expect("answered").get(), 3);
        }

        let added_at = world.now();
        lose_notices(&world, || nodes[2].add_service(worker).expect("added")).await;
        assert_ne!(server(&busy).await.expect("answered").get(), 3, "the notice is lost");

        world.run_for(added_at + secs(4) - world.now()).await;
        assert_all_ok(paced(&world, 50, async |_| server(&busy).await).await);
        world.run_for(added_at + secs(5) - world.now()).await;
        assert_eq!(server(&busy).await.map(NodeId::get), Ok(3));
        assert_eq!(server(&idle).await.map(NodeId::get), Ok(3), "its record is stale");
    });
}

/// A subscription handles its refusal only when it is read.
#[test]
fn a_refusal_that_is_handled_after_its_notice_leaves_no_record() {
    check(0..2, |world| async move {
        let (nodes, worker) = cluster(&world, 3).await;
        worker.gate.close();
        let client = nodes[0].balanced().by_key(key_of(&nodes[0], 3));
        nodes[2].remove_service::<Worker>();
        let subscription = WorkerClient(client.clone()).subscribe().await.expect("opened");
        world.run_for(QUICK).await;
        nodes[2].add_service(worker).expect("added");
        world.run_for(QUICK).await;

        let first = subscription.reply().await.expect("it has moved").body.to_native();
        assert_ne!(first, 3);
        assert_eq!(server(&client).await.map(NodeId::get), Ok(3), "no record is left");
    });
}

#[test]
#[ignore = "slow"]
fn a_leave_does_not_wait_for_the_notice_to_a_lost_caller() {
    let gaps = in_turn("gap", [Duration::ZERO, millis(100)]);
    check_cases(0..2, &gaps, |world, gap| async move {
        let nodes = bare(&world, 8).await;
        Style::Call.run(nodes[1].balanced(), 0).await.expect_err("none has it");
        world.run_for(chinwag::limits::IDLE_MAX * 3 / 2).await;
        let is_apart = |node: &&Node| node.connections().iter().all(|it| it.peer != nodes[1].id());
        // Exchanges of member tables use random connections.
        while !nodes[2..].iter().any(|node| is_apart(&node)) {
            assert!(world.now() < secs(300), "no idle connection has closed");
            world.run_for(secs(1)).await;
        }
        let server = nodes[2..].iter().find(is_apart).expect("an idle connection has closed");

        world.now_goes_wrong().power_off(1);
        world.run_for(millis(1)).await;
        server.add_service(Jobs).expect("added");
        world.run_for(gap).await;

        let took = timed(&world, server.leave()).await;
        assert!(took < secs(1), "{took:?}");
    });
}
