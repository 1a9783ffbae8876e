//! A call by key right after the start waits for the seeds (`docs/protocol.md` §4.8.6).

use std::net::SocketAddr;

use chinwag_tests::cases::{case, check_cases};

use super::*;

#[test]
fn calls_right_after_the_start_reach_the_owners_of_their_keys() {
    check(seeds!(quick: 3, whole: 20), |world| async move {
        world.regions(&[("eu", &[0, 1, 2]), ("us", &[3])], &[("eu", "us", millis(120))]);
        let (nodes, worker) = cluster(&world, 4).await;
        worker.gate.close();
        leave_and_shut_down(&nodes[3]).await;
        let node = world.restart(3).await;
        assert_eq!(node.members().live(), 1, "it has not joined yet");

        let client = node.balanced();
        let call = async |key: u8| {
            let client = client.by_key([key]);
            let id = match key % 2 {
                0 => server(&client).await?,
                _ => WorkerClient(client).subscribe().await?.reply().await?.body.to_native().into(),
            };
            Ok::<_, Status>(id)
        };
        let served = join_all((0..30).map(call)).await;

        node.wait_for(|view| view.live() == 4, secs(5)).await.expect("it joins");
        let owners = (0..30).map(|key| Ok(node.owners([key], 1).expect("one")[0]));
        let strays = owners.zip(served).filter(|(owner, served)| owner != served).count();
        assert_eq!(strays, 0, "of 30");
    });
}

#[derive(Clone, Copy)]
enum Seed {
    None,
    Itself,
    /// No process listens at its address.
    Refusing,
    /// Its name has no address.
    Unknown,
    /// Its host does not answer.
    Lost,
}

/// Starts a node with the worker, whose `seed` does not answer.
async fn start_alone(world: &World, seed: Seed) -> Node {
    let hosts = bare(world, 2).await;
    let own = SocketAddr::new(hosts[0].local_addr().ip(), 9_000);
    let other = SocketAddr::new(hosts[1].local_addr().ip(), 9_000);
    let seeds = match seed {
        Seed::None => None,
        Seed::Itself => Some(own.to_string()),
        Seed::Refusing | Seed::Lost => Some(other.to_string()),
        Seed::Unknown => Some("nowhere:9000".into()),
    };
    if matches!(seed, Seed::Lost) {
        world.now_goes_wrong().power_off(1);
        world.run_for(millis(1)).await;
    }

    let builder = Node::builder(9, own).cluster("other").seeds(seeds);
    let node = builder.start_on(world.runtime(0)).await.expect("it starts");
    node.add_service(Worker::new(world)).expect("added");
    node
}

#[test]
fn a_lone_node_serves_itself() {
    let cases = [
        case("no seed", [0], (Seed::None, secs(5), millis(0))),
        case("itself", [1], (Seed::Itself, secs(5), millis(0))),
        case("a refusing seed", [2], (Seed::Refusing, secs(5), millis(0))),
        case("an unknown name", [3], (Seed::Unknown, secs(5), millis(0))),
        case("a lost host", [4], (Seed::Lost, secs(5), secs(1))),
        case("a lost host, and a short timeout", [5], (Seed::Lost, millis(400), secs(1))),
    ];
    check_cases(0..6, &cases, |world, (seed, timeout, wait)| async move {
        let node = start_alone(&world, seed).await;
        let client = node.balanced().timeout(timeout).by_key("key");
        let took = timed(&world, server(&client)).await;
        assert!(took.abs_diff(wait) < millis(100), "{took:?}");

        world.run_for(secs(1)).await;
        assert!(timed(&world, server(&client)).await < millis(1));
    });
}

#[test]
fn the_wait_for_a_lost_seed_leaves_calls_and_streams_their_whole_timeout() {
    check(0..1, |world| async move {
        let node = start_alone(&world, Seed::Lost).await;
        let client = node.balanced::<Worker>().timeout(millis(400)).by_key("key");
        let job = Job(waiting(300));
        let calls = join_all((0..10).map(|_| client.call(&job)));
        let stream = async { client.open(&Download(waiting(300))).await?.reply().await };

        let (calls, stream) = join(calls, stream).await;
        assert_all_ok(calls);
        stream.expect("answered");
    });
}

#[test]
fn a_fixed_deadline_ends_the_wait_and_the_call_is_not_sent() {
    check(0..1, |world| async move {
        let node = start_alone(&world, Seed::Lost).await;
        let begun = world.now();
        let client = node.balanced::<Worker>().until(node.now().mono + millis(400)).by_key("key");
        let stream = async { client.open(&Download(waiting(0))).await.map(drop) };

        let (call, stream) = join(server(&client), stream).await;
        for status in [call.expect_err("too late"), stream.expect_err("too late")] {
            assert_eq!((status.code, status.never_sent()), (Code::DeadlineExceeded, true));
            assert!(status.message.contains("seeds"), "{status}");
        }
        assert!((world.now() - begun).abs_diff(millis(400)) < millis(10));
    });
}

#[test]
fn calls_with_a_short_timeout_wait_for_a_far_seed() {
    check(0..2, |world| async move {
        world.regions(&[("eu", &[0]), ("us", &[1])], &[("eu", "us", millis(200))]);
        let (nodes, _) = cluster(&world, 2).await;
        leave_and_shut_down(&nodes[1]).await;
        let node = world.restart(1).await;

        let client = node.balanced().timeout(millis(500));
        let served = join_all((0..10).map(async |key| server(&client.by_key([key])).await)).await;

        node.wait_for(|view| view.live() == 2, secs(5)).await.expect("it joins");
        let owners = (0..10).map(|key| Ok(node.owners([key], 1).expect("one")[0]));
        assert_eq!(served, Vec::from_iter(owners));
    });
}
