//! [`Scene`]: three members with all extensions, and two guests. One host's wall clock is ahead.

use std::time::Duration;

use chinwag::{Clock, Config, Guest, Node, Watch};
use chinwag_openraft::{RedbLog, Replicated, StateMachine};
use chinwag_sim::check::{Handles, step};
use chinwag_sim::{World, secs};
use chinwag_tests::keys::{rotate, secret};
use chinwag_tests::life::parts::Parts;
use chinwag_tests::life::{Error, encrypt};
use tokio::sync::mpsc;

use super::witness::{Visit, Witness, WitnessClient};

/// The parties that make the calls, and the state of their connections.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Setting {
    Members,
    Guests,
    /// Members, whose connections are replaced before each cause. Open streams stay on the old one.
    ReplacedConnections,
}

/// The circumstances of one cause and its effect.
#[derive(Clone, Copy)]
pub(super) struct Round {
    pub(super) setting: Setting,
    pub(super) pause: Duration,
}

/// A member, and a guest that runs on the same host.
pub(super) struct Host {
    pub(super) node: Node,
    pub(super) parts: Parts,
    pub(super) raft: Replicated<Latest>,
    guest: Guest,
}

/// A member or guest as a caller of the other host's member.
pub(super) struct Caller {
    pub(super) client: WitnessClient,
    pub(super) clock: Clock,
}

pub(super) struct Scene {
    pub(super) world: World,
    pub(super) ahead: Host,
    pub(super) behind: Host,
    nodes: Vec<Node>,
    visits: mpsc::UnboundedReceiver<Visit>,
    /// The number of the secret that the members use.
    key: u8,
    count: u64,
    _extensions: Handles<(Parts, Replicated<Latest>)>,
}

impl Scene {
    pub(super) async fn start(world: &World, skew: Duration) -> Self {
        let (visitors, visits) = mpsc::unbounded_channel();
        let boot = move |node| boot(node, Witness(visitors.clone()));
        let (nodes, extensions) = world.cluster_of_with(3, Config::lan(), encrypt, boot).await;

        let ahead = Host::on(world, 0, &extensions).await;
        let behind = Host::on(world, 1, &extensions).await;
        world.now_goes_wrong().clock(0, step(skew));

        let world = world.clone();
        Self { world, ahead, behind, nodes, visits, key: 0, count: 0, _extensions: extensions }
    }

    /// Lets time pass before a cause, so that no earlier message has carried a time as late.
    pub(super) async fn pause(&mut self, round: Round) {
        if round.setting == Setting::ReplacedConnections {
            self.key = 1 - self.key;
            rotate(&self.nodes, self.key);
        }
        self.world.run_for(round.pause).await;
    }

    /// Waits until a handler has begun on either host.
    pub(super) async fn visit(&mut self) -> Visit {
        self.visits.recv().await.expect("the nodes run")
    }

    /// Returns a number that no earlier round has used.
    pub(super) fn new_number(&mut self) -> u64 {
        self.count += 1;
        self.count
    }
}

async fn boot(node: Node, witness: Witness) -> Result<(Parts, Replicated<Latest>), Error> {
    node.add_service(witness)?;
    let parts = Parts::add_to(&node).await?;
    let raft = Replicated::start(&node, [1, 2, 3], RedbLog::in_memory(), Latest(0)).await?;
    node.ready(secs(30)).await?;
    Ok((parts, raft))
}

impl Host {
    async fn on(world: &World, host: u32, all: &Handles<(Parts, Replicated<Latest>)>) -> Self {
        let node = world.node(host).expect("it runs");
        let (parts, raft) = all.get(host).expect("it runs");
        let guest = Guest::builder([node.advertised_addr().to_string()]);
        let guest = guest.secret(secret(0)).also_accept(secret(1));
        let guest = guest.connect_on(world.runtime(host)).await.expect("it is let in");
        Self { node, parts, raft, guest }
    }

    pub(super) fn caller(&self, setting: Setting, to: &Self) -> Caller {
        let (client, clock) = match setting {
            Setting::Guests => (self.guest.client(to.node.id()), self.guest.clock()),
            _ => (self.node.client(to.node.id()), self.node.clock()),
        };
        Caller { client: WitnessClient(client), clock }
    }

    /// Returns a watch of the members, and the clock of the party that watches.
    pub(super) fn watcher(&self, setting: Setting) -> (Watch, Clock) {
        match setting {
            Setting::Guests => (self.guest.watch(), self.guest.clock()),
            _ => (self.node.watch(), self.node.clock()),
        }
    }
}

/// A state machine that holds the latest command.
pub(super) struct Latest(u64);

impl StateMachine for Latest {
    const NAME: &'static str = "latest";
    type Command = u64;
    type Output = ();
    type Query = ();
    type Answer = u64;
    type Snapshot = u64;

    fn apply(&mut self, number: u64) {
        self.0 = number;
    }

    fn query(&self, (): ()) -> u64 {
        self.0
    }

    fn snapshot(&self) -> u64 {
        self.0
    }

    fn restore(&mut self, number: u64) {
        self.0 = number;
    }
}
