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

#[test]
fn a_lone_node_serves_itself() {
    let cases = [
        case("no seed", [0], (Seed::None, secs(5), millis(0))),
        case("itself", [1], (Seed::Itself, secs(5), millis(0))),
        case("a refusing seed", [2], (Seed::Refusing, secs(5), millis(0))),
        case("an unknown name", [3], (Seed::Unknown, secs(5), millis(0))),
        case("a lost host", [4], (Seed::Lost, secs(5), secs(1))),
        case("a lost host, and a short timeout", [5], (Seed::Lost, millis(400), millis(200))),
    ];
    check_cases(0..6, &cases, |world, (seed, timeout, wait)| async move {
        let hosts = bare(&world, 2).await;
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
        node.add_service(Worker::new(&world)).expect("added");
        let client = node.balanced().timeout(timeout).by_key("key");
        let took = timed(&world, server(&client)).await;
        assert!(took.abs_diff(wait) < millis(100), "{took:?}");

        world.run_for(secs(1)).await;
        assert!(timed(&world, server(&client)).await < millis(1));
    });
}
