//! [`Stage`]: where the program runs, in the simulator or on real sockets.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use chinwag::cluster::OnRuntime;
use chinwag::server::Role;
use chinwag::{Builder, Config, Event, Guest, Node, Runtime};
use chinwag_sim::{World, secs};
use chinwag_tests::clocks::skew;
use chinwag_tests::keys::secret;
use chinwag_tokio::Tokio;

use super::op::{GUEST, Host, NODES, RunId, ServiceName, id_of};
use super::party::Party;
use super::plan::Plan;
use super::record::{Record, Trouble};
use super::services::{Doorkeeper, Instance};

pub(super) trait Stage {
    fn cast(&self) -> &Cast;

    /// Returns the world, in which faults can be made.
    fn world(&self) -> Option<&World>;

    /// Returns the node that runs on `host`.
    fn node(&self, host: Host) -> Option<Node>;

    /// Returns the guest, which runs beside the node of host 0.
    fn guest(&self) -> &Guest;

    async fn sleep(&self, time: Duration);

    async fn start(&self, host: Host);

    /// Shuts the node on `host` down.
    async fn stop(&self, host: Host);

    /// Returns the caller on `host`, unless it has ended.
    fn party(&self, host: Host) -> Option<Party> {
        let party = match host {
            GUEST => Party::Guest(self.guest().clone()),
            _ => Party::Node(self.node(host)?),
        };
        (!party.runtime().has_ended()).then_some(party)
    }
}

/// The secrets that a process has by now, each named by a number.
#[derive(Clone, Copy, Default)]
pub(super) struct Keyring {
    pub(super) in_use: u8,
    pub(super) other: Option<u8>,
}

/// What every process needs at its start, on either stage.
pub(super) struct Cast {
    plan: Plan,
    pub(super) record: Arc<Record>,
    keyring: Mutex<Keyring>,
    instances: Mutex<BTreeMap<(Host, ServiceName), Instance>>,
}

impl Cast {
    fn new(plan: &Plan, record: Arc<Record>) -> Arc<Self> {
        let (keyring, instances) = Default::default();
        Arc::new(Self { plan: plan.clone(), record, keyring, instances })
    }

    pub(super) fn keyring(&self) -> MutexGuard<'_, Keyring> {
        self.keyring.lock().expect("not poisoned")
    }

    fn config(&self) -> Config {
        let mut usual = Config::lan();
        if self.plan.has_idle_connections {
            usual = Config { refusals: false, sync_interval: secs(600), ..usual };
        }
        // A busy host must not make a member seem dead.
        let pause_forgiven = usual.pause_forgiven * if self.plan.is_simulated { 1 } else { 10 };
        Config { pause_forgiven, ..usual }
    }

    fn configure(&self, mut builder: Builder<OnRuntime>) -> Builder<OnRuntime> {
        let Keyring { in_use, other } = *self.keyring();
        builder = builder.secret(secret(in_use)).rpc(self.plan.rpc.clone());
        if let Some(other) = other {
            builder = builder.also_accept(secret(other));
        }
        if let Some(held_max) = self.plan.held_max {
            builder = builder.held_max(held_max);
        }
        builder.interceptor(Role::Inbound, Doorkeeper)
    }

    fn boot(&self, node: &Node) {
        let host = (0..NODES).find(|&host| node.id().get() == id_of(host)).expect("one of ours");
        let run = self.enter(&Party::Node(node.clone()), host);
        for name in ServiceName::ALL {
            self.add_service(node, host, run, name);
        }
    }

    pub(super) fn add_service(&self, node: &Node, host: Host, run: RunId, name: ServiceName) {
        let instance = Instance::add(node, name, &self.record, run);
        self.instances.lock().expect("not poisoned").insert((host, name), instance);
    }

    pub(super) fn remove_service(&self, node: &Node, host: Host, name: ServiceName) {
        let instance = self.instances.lock().expect("not poisoned").remove(&(host, name));
        instance.expect("it was added").remove(node, name);
    }

    async fn connect_guest(&self, seeds: Vec<String>, runtime: Arc<dyn Runtime>) -> Guest {
        let builder = Guest::builder(seeds).id(id_of(GUEST)).rpc(self.plan.rpc.clone());
        let guest = builder.secret(secret(0)).connect_on(runtime).await.expect("it is let in");
        self.enter(&Party::Guest(guest.clone()), GUEST);
        guest
    }

    /// Enters a process into the record, and from now on the members that it holds as dead.
    fn enter(&self, party: &Party, host: Host) -> RunId {
        let (record, mut watch) = (self.record.clone(), party.watch());
        drop(party.runtime().spawn(async move {
            while let Some(event) = watch.next().await {
                if let Event::Died(member) = event {
                    let dead = (0..NODES).find(|&other| member.id.get() == id_of(other));
                    record.open(Trouble::Declared(host, dead.expect("one of ours")));
                }
            }
        }));
        let run = self.record.add_run(host);
        self.record.causes().add_clock(run, party.clock());
        run
    }
}

pub(super) struct Simulated {
    world: World,
    cast: Arc<Cast>,
    guest: Guest,
}

impl Simulated {
    pub(super) async fn new(world: World, plan: &Plan) -> Self {
        let clock = world.clone();
        let cast = Cast::new(plan, Record::new(move || clock.now()));
        let (configuring, booting) = (cast.clone(), cast.clone());
        let configure = move |builder, _| configuring.configure(builder);
        let boot = move |node: &Node| {
            booting.boot(node);
            Ok::<(), String>(())
        };
        let nodes = world.cluster_with(NODES as usize, cast.config(), configure, boot).await;
        skew(&world, NODES);
        let seeds = nodes.iter().map(|node| node.advertised_addr().to_string()).collect();
        let guest = cast.connect_guest(seeds, world.runtime(0)).await;
        Self { world, cast, guest }
    }
}

impl Stage for Simulated {
    fn cast(&self) -> &Cast {
        &self.cast
    }

    fn world(&self) -> Option<&World> {
        Some(&self.world)
    }

    fn node(&self, host: Host) -> Option<Node> {
        self.world.node(host)
    }

    fn guest(&self) -> &Guest {
        &self.guest
    }

    async fn sleep(&self, time: Duration) {
        self.world.run_for(time).await;
    }

    async fn start(&self, host: Host) {
        self.world.start(host).await;
    }

    async fn stop(&self, host: Host) {
        self.world.shut_down(host).await;
    }
}

pub(super) struct Sockets {
    cast: Arc<Cast>,
    nodes: Mutex<BTreeMap<Host, Node>>,
    guest: Guest,
}

impl Sockets {
    pub(super) async fn new(plan: &Plan) -> Self {
        let (clock, origin) = (Self::runtime(), Self::runtime().now().mono);
        let cast = Cast::new(plan, Record::new(move || clock.now().mono.since(origin)));
        let mut nodes = BTreeMap::from([(0, Self::node_on(&cast, 0, None).await)]);
        let seed = nodes[&0].local_addr();
        for host in 1..NODES {
            nodes.insert(host, Self::node_on(&cast, host, Some(seed)).await);
        }
        let guest = cast.connect_guest(vec![seed.to_string()], Self::runtime()).await;
        Self { cast, nodes: Mutex::new(nodes), guest }
    }

    fn runtime() -> Arc<dyn Runtime> {
        Arc::new(Tokio::new(tokio::runtime::Handle::current()))
    }

    /// Starts a node, which looks for its seed only once it has its services.
    async fn node_on(cast: &Cast, host: Host, seed: Option<SocketAddr>) -> Node {
        let builder = Node::builder(id_of(host), ([127, 0, 0, 1], 0).into()).config(cast.config());
        let node = cast.configure(builder).start_on(Self::runtime()).await.expect("it starts");
        cast.boot(&node);
        seed.iter().for_each(|seed| node.add_seed(seed.to_string()).expect("an address"));
        node
    }

    fn nodes(&self) -> MutexGuard<'_, BTreeMap<Host, Node>> {
        self.nodes.lock().expect("not poisoned")
    }
}

impl Stage for Sockets {
    fn cast(&self) -> &Cast {
        &self.cast
    }

    fn world(&self) -> Option<&World> {
        None
    }

    fn node(&self, host: Host) -> Option<Node> {
        self.nodes().get(&host).cloned()
    }

    fn guest(&self) -> &Guest {
        &self.guest
    }

    async fn sleep(&self, time: Duration) {
        self.guest.sleep(time).await;
    }

    async fn start(&self, host: Host) {
        let seed = self.nodes()[&0].local_addr();
        let node = Self::node_on(&self.cast, host, Some(seed)).await;
        self.nodes().insert(host, node);
    }

    async fn stop(&self, host: Host) {
        let node = self.nodes().remove(&host).expect("it runs");
        node.shutdown().await;
    }
}
