//! Guests that have only a guest's certificate, in the simulator.

use chinwag::{Guest, Node, service};
use chinwag_sim::World;
use chinwag_tests::authority::Authority;
use futures_util::future::try_join_all;

use crate::trial::{Meter, Outcome, Trial, each};

const CLUSTER: &str = "growth";
const FIRST_GUEST: u64 = 1_000;

struct Shop;

#[service(name = "shop")]
impl Shop {
    #[method(name = "buy", guests)]
    async fn buy(&self, count: u64) -> u64 {
        futures_lite::future::yield_now().await;
        count
    }
}

/// Starts one node with a [`Shop`], beside `guests` hosts without a node.
async fn start(world: &World, guests: usize) -> (Authority, Node) {
    world.spare_hosts(guests);
    let authority = Authority::new(CLUSTER, [1]);
    let node = authority.cluster(world, 1, |node| node.add_service(Shop)).await.remove(0);
    (authority, node)
}

/// Issues a certificate, and returns the future that connects its guest from `host`.
fn guest(
    world: &World,
    (authority, node): &(Authority, Node),
    host: u32,
) -> impl Future<Output = Outcome<Guest>> {
    let id = FIRST_GUEST + u64::from(host);
    let builder = Guest::builder_at([node.advertised_addr()]).cluster(CLUSTER);
    let builder = builder.certificates(authority.issue_guest(id, id));
    async move { Ok(builder.connect_on(world.runtime(host)).await?) }
}

pub(crate) async fn connect(trial: &Trial, world: &World) -> Outcome {
    let cluster = start(world, trial.size).await;
    let connects = Vec::from_iter((1..).take(trial.size).map(|host| guest(world, &cluster, host)));

    let meter = Meter::start();
    let mut guests = Vec::new();
    for connect in connects {
        let guest = connect.await?;
        let client = ShopClient(guest.client(1));
        each(0..10, |count| client.buy(count)).await?;
        guests.push(guest);
    }
    Ok(meter.stop())
}

pub(crate) async fn call_at_once(trial: &Trial, world: &World) -> Outcome {
    let cluster = start(world, 1).await;
    let guest = guest(world, &cluster, 1).await?;

    let meter = Meter::start();
    let calls = trial.numbers(trial.size).into_iter().map(|count| {
        let client = ShopClient(guest.client(1));
        guest.runtime().spawn(async move { client.buy(count).await })
    });
    for bought in try_join_all(calls).await? {
        bought?;
    }
    Ok(meter.stop())
}
