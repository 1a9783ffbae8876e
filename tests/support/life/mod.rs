//! A randomized test of a node's life cycle, from its start to its leave.
//!
//! Six nodes run with all extensions, while a member and a guest make calls. The seed chooses
//! overlapping leaves, a join, key changes, and connections that send nothing. The oracle requires:
//!
//! - no handler of an accepted call fails, and no counter, document or publication is lost;
//! - a leave returns within 30 s, and within 1 s of the node's last handler or hand-over;
//! - each node that stays sees exactly one `Left` for each leaver, and no death;
//! - once one of the six nodes is first ready, all its extensions are ready within 500 ms;
//! - in the end, all running nodes are ready, and host 0's registry lists exactly those nodes.
//!
//! `examples/queue` runs it with its own code as the [`App`].

pub mod desk;
mod ledger;
pub mod parts;

use std::sync::Arc;
use std::time::Duration;

use chinwag::cluster::OnRuntime;
use chinwag::{Builder, Config, Consistency, Guest, Node, Status};
use chinwag_sim::{World, millis, secs};
use futures_util::future::{join_all, join5};

use self::desk::{Desk, DeskClient, KEYS};
pub use self::ledger::{Ledger, lock};
use self::parts::Parts;
use crate::keys::{rotate, secret};

/// Any error of a node's start.
pub type Error = Box<dyn std::error::Error + Send + Sync>;

const NODES: u32 = 6;
/// The period in which all `work` calls and all leaves begin.
const LOAD_TIME: Duration = secs(4);
/// The time after which a process manager kills a node that leaves.
const KILL_AFTER: Duration = secs(30);

/// The application code that each node runs in addition to the `Desk` service.
pub trait App: Sized + Send + Sync + 'static {
    /// Adds the extensions, with the nodes 1 to 3 as voters.
    fn start(node: &Node) -> impl Future<Output = Result<(Self, Parts), Error>> + Send;

    /// Does the application's part of the request `number`, inside a handler.
    fn work(&self, number: u64) -> impl Future<Output = Result<(), Status>> + Send;

    /// Checks at the end that the effects of the requests `numbers` were not lost.
    fn verify(&self, numbers: &[u64]) -> impl Future<Output = ()>;
}

/// The extensions without an application.
pub struct Bare;

impl App for Bare {
    async fn start(node: &Node) -> Result<(Self, Parts), Error> {
        Ok((Self, Parts::add_to(node).await?))
    }

    async fn work(&self, _: u64) -> Result<(), Status> {
        Ok(())
    }

    async fn verify(&self, _: &[u64]) {}
}

/// Gives a node the key 0, and lets it accept the key 1.
pub fn encrypt(builder: Builder<OnRuntime>, _host: u32) -> Builder<OnRuntime> {
    builder.secret(secret(0)).also_accept(secret(1))
}

/// Connects to `node` from host 0 every 4 s, and sends nothing.
pub fn scan_port(world: &World, node: &Node) {
    let (runtime, addr) = (world.runtime(0), node.advertised_addr());
    let scanner = world.node(0).expect("it runs").runtime();
    scanner.clone().spawn(async move {
        let mut streams = Vec::new();
        loop {
            streams.push(runtime.connect(addr).await);
            scanner.sleep(secs(4)).await;
        }
    });
}

/// Runs the program for one seed.
pub async fn run<A: App>(world: World) {
    let ledger = Arc::new(Ledger::new(&world));
    let boot_ledger = ledger.clone();
    world.spare_hosts(1);
    let boot = move |node: Node| Desk::<A>::start(node, boot_ledger.clone());
    let (nodes, desks) = world.cluster_of_with(NODES as usize, Config::lan(), encrypt, boot).await;
    let guest = Guest::builder(nodes.iter().map(|node| node.advertised_addr().to_string()));
    let guest = guest.cluster(Config::lan().cluster).secret(secret(0)).also_accept(secret(1));
    let guest = guest.connect_on(world.runtime(0)).await.expect("it connects");

    // Host 0 never leaves, and at most one of the three voters does.
    let mut leavers = vec![1 + world.choose(5)];
    leavers.extend((0..world.choose(3)).map(|_| 3 + world.choose(3)));
    leavers.sort_unstable();
    leavers.dedup();
    let stayers = Vec::from_iter((0..NODES).filter(|host| !leavers.contains(host)));
    let mut observers = Vec::new();
    for &host in &stayers {
        let parts = &desks.get(host).expect("it runs").parts;
        observers.push(ledger::Observer::new(&nodes[host as usize], parts).await);
    }
    for &host in &leavers {
        let node = &nodes[host as usize];
        desk::open_long_calls::<A>(&nodes[0], node);
        if world.choose(2) == 0 {
            scan_port(&world, node);
        }
    }

    // A leave cancels a subscription only after 2 s of idleness, so let that time pass first.
    world.run_for(secs(2)).await;

    let any_time = || world.run_for(millis(world.choose(3_000).into()));
    let leaves = leavers.iter().map(async |&host| {
        any_time().await;
        leave(&world, &ledger, host).await;
    });
    let key_changes = nodes.iter().filter(|_| world.choose(3) == 0).map(async |node| {
        any_time().await;
        rotate([node], 1);
    });
    let joins = world.choose(2) == 0;
    let join = async {
        if joins {
            any_time().await;
            world.start(NODES).await;
        }
    };
    let (member_calls, guest_calls) = (nodes[0].balanced(), guest.balanced());
    let (by_member, by_guest, ..) = join5(
        make_calls::<A>(&world, member_calls, 0),
        make_calls::<A>(&world, guest_calls, 1_000),
        join_all(leaves),
        join_all(key_changes),
        join,
    )
    .await;

    let numbers = [by_member, by_guest].concat();
    assert_eq!(ledger.failures(), Vec::<String>::new());
    let running = Vec::from_iter(stayers.into_iter().chain(joins.then_some(NODES)));
    for &host in &running {
        world.node(host).expect("it runs").ready(secs(20)).await.expect("the cluster is calm");
    }
    // Wait for the remaining nodes' last publications to arrive.
    world.run_for(millis(500)).await;
    let left = Vec::from_iter(leavers.iter().map(|&host| nodes[host as usize].id()));
    observers.into_iter().for_each(|observer| observer.verify(&left, &numbers));
    let desk = desks.get(0).expect("it runs");
    let registered = desk.parts.registry.list("node/");
    let registered = Vec::from_iter(registered.iter().map(|entry| entry.member.get()));
    assert_eq!(registered, Vec::from_iter(running.iter().map(|&host| u64::from(host) + 1)));
    verify_state(&desk, &numbers).await;
    guest.shutdown().await;
}

/// Makes 12 calls at random times, and returns their request numbers. Panics if one fails.
async fn make_calls<A: App>(
    world: &World,
    client: chinwag::Balanced<Desk<A>>,
    first: u64,
) -> Vec<u64> {
    let client = DeskClient(client.timeout(KILL_AFTER).attempts(NODES));
    let calls = (first..first + 12).map(async |number| {
        world.run_for(LOAD_TIME / 1_000 * world.choose(1_000)).await;
        let answer = client.work(number, world.choose(4_000).into()).await;
        answer.unwrap_or_else(|status| panic!("call {number} fails: {status}"));
        number
    });
    join_all(calls).await
}

async fn leave(world: &World, ledger: &Ledger, host: u32) {
    let node = world.node(host).expect("it runs");
    let left = node.runtime().timeout(KILL_AFTER, node.leave()).await;
    left.expect("the node leaves before it is killed").expect("it runs until then");
    let idle = world.now() - ledger.last_work(node.id());
    assert!(idle < secs(1), "the leave of node {} outlasts its work by {idle:?}", node.id());
    world.shut_down(host).await;
}

async fn verify_state<A: App>(desk: &Desk<A>, numbers: &[u64]) {
    let mut counted = 0;
    for key in 0..KEYS {
        counted += desk.parts.add(key, 0).await.expect("the slot has a holder");
    }
    assert_eq!(counted, numbers.len() as u64, "the counters of the slots");
    let stored = desk.parts.documents.get_many(numbers.iter().copied(), Consistency::Quorum).await;
    assert!(stored.expect("a quorum answers").iter().all(Option::is_some), "a document is lost");
    desk.app.verify(numbers).await;
}
