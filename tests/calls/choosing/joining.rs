//! A call by key waits until its node has first joined (`docs/protocol.md` §4.8.6).

use std::net::SocketAddr;

use chinwag::Consistency;
use chinwag::select::SelectError;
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
fn a_node_without_another_seed_serves_itself_at_once() {
    let cases = [case("no seed", [0], Seed::None), case("itself", [1], Seed::Itself)];
    check_cases(0..2, &cases, |world, seed| async move {
        let node = start_alone(&world, seed).await;
        assert!(timed(&world, server(&node.balanced().by_key("key"))).await < millis(1));
        assert!(node.select(Consistency::All).expect("it is all").is_empty());
    });
}

#[test]
fn a_node_that_has_never_joined_serves_no_key() {
    let cases = [
        case("a refusing seed", [0], Seed::Refusing),
        case("an unknown name", [1], Seed::Unknown),
        case("a lost host", [2], Seed::Lost),
    ];
    check_cases(0..3, &cases, |world, seed| async move {
        let node = start_alone(&world, seed).await;
        let client = node.balanced::<Worker>().by_key("key");
        for (client, wait, code) in [
            (client.clone().timeout(millis(400)), millis(400), Code::DeadlineExceeded),
            (client.clone().timeout(secs(8)), secs(8), Code::DeadlineExceeded),
            (client.without_timeout(), secs(5), Code::Unavailable),
        ] {
            let begun = world.now();
            let status = server(&client).await.expect_err("it knows no owner");
            assert!((world.now() - begun).abs_diff(wait) < millis(10));
            assert_eq!((status.code, status.never_sent()), (code, true));
            assert!(status.message.contains(&node.seeds()[0]), "{status}");
        }
        assert_eq!(node.select(Consistency::All), Err(SelectError::NoContact));
    });
}

/// Starts a node with the worker on `host`, beside the story's own cluster.
async fn start_with_seeds(world: &World, hosts: &[Node], host: u32, seeds: &[&str]) -> Node {
    let own = SocketAddr::new(hosts[host as usize].local_addr().ip(), 9_000);
    let builder = Node::builder(u64::from(host) + 11, own).cluster("other");
    let node = builder.seeds(seeds.iter().copied()).start_on(world.runtime(host)).await;
    let node = node.expect("it starts");
    node.add_service(Worker::new(world)).expect("added");
    node
}

/// Returns the member that serves each of 30 keys for `node`.
async fn servers(node: &Node) -> Vec<Result<NodeId, Status>> {
    join_all((0..30).map(async |key: u8| server(&node.balanced().by_key([key])).await)).await
}

#[test]
fn a_node_that_restarts_while_dns_fails_calls_no_wrong_owner() {
    check(0..2, |world| async move {
        let hosts = bare(&world, 3).await;
        world.name("seeds", 0..2);
        let start = async |host| start_with_seeds(&world, &hosts, host, &["seeds:9000"]).await;
        let nodes = join_all((0..3).map(start)).await;
        nodes[0].wait_for(|view| view.live() == 3, secs(10)).await.expect("they join");
        let owners = servers(&nodes[0]).await;

        leave_and_shut_down(&nodes[2]).await;
        world.name("seeds", []);
        let node = start(2).await;
        world.run_for(secs(2)).await;
        assert!(servers(&node).await.iter().all(Result::is_err));

        world.name("seeds", 0..2);
        node.wait_for(|view| view.live() == 3, secs(60)).await.expect("it joins");
        assert_eq!(servers(&node).await, owners);
    });
}

#[test]
fn a_cold_start_serves_keys_from_its_second_node_on_in_any_order_beside_a_dead_seed() {
    let cases = [
        case("both seeds", [0], [0, 1]),
        case("a seed first", [1], [1, 3]),
        case("a seed last", [2], [3, 0]),
    ];
    check_cases(0..3, &cases, |world, [first, second]| async move {
        let hosts = bare(&world, 4).await;
        let seeds = [0, 1, 2].map(|host| format!("{}:9000", hosts[host].local_addr().ip()));
        let seeds = seeds.each_ref().map(String::as_str);

        let first = start_with_seeds(&world, &hosts, first, &seeds).await;
        let later = async {
            world.run_for(secs(1)).await;
            start_with_seeds(&world, &hosts, second, &seeds).await
        };
        let (early, second) = join(servers(&first), later).await;
        assert_eq!(shares(early.iter().flatten().copied()).len(), 2);
        assert_eq!(early, servers(&second).await);

        // A node that has joined once goes on alone, also after it has got another seed.
        leave_and_shut_down(&second).await;
        first.add_seed("nowhere:9000").expect("it is valid");
        world.run_for(secs(1)).await;
        assert_all_ok(servers(&first).await);
    });
}

#[test]
fn a_node_that_another_has_joined_serves_keys_as_soon_as_it_is_ready() {
    check(0..3, |world| async move {
        let hosts = bare(&world, 2).await;
        let seeds = [0, 1].map(|host| format!("{}:9000", hosts[host].local_addr().ip()));
        let seeds = seeds.each_ref().map(String::as_str);
        let first = start_with_seeds(&world, &hosts, 0, &seeds).await;
        world.run_for(secs(20)).await;

        let _second = start_with_seeds(&world, &hosts, 1, &seeds).await;
        first.ready(secs(5)).await.expect("it has a member");
        let client = first.balanced().timeout(millis(50)).by_key("key");
        server(&client).await.expect("it takes only round trips");
    });
}

#[test]
fn the_wait_ends_when_the_last_other_seed_is_removed() {
    check(0..1, |world| async move {
        let node = start_alone(&world, Seed::Unknown).await;
        let remove = world.run_for(secs(1)).map(|()| assert!(node.remove_seed("nowhere:9000")));
        assert_all_ok(join(servers(&node), remove).await.0);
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
fn calls_wait_for_a_far_seed() {
    check(0..2, |world| async move {
        world.regions(&[("eu", &[0]), ("us", &[1])], &[("eu", "us", millis(200))]);
        let (nodes, _) = cluster(&world, 2).await;
        leave_and_shut_down(&nodes[1]).await;
        let node = world.restart(1).await;

        let client = node.balanced().timeout(millis(1_500));
        let served = join_all((0..10).map(async |key| server(&client.by_key([key])).await)).await;

        node.wait_for(|view| view.live() == 2, secs(5)).await.expect("it joins");
        let owners = (0..10).map(|key| Ok(node.owners([key], 1).expect("one")[0]));
        assert_eq!(served, Vec::from_iter(owners));
    });
}
