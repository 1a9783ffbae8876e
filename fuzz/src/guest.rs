//! Target `guest`: two simulated nodes have a store, a Raft group, leases and `Admin`. The holder
//! of a guest's certificate sends them any hello and any frames (`docs/protocol.md` §5.19).

mod frames;
mod peer;

use std::collections::BTreeSet;
use std::error::Error;
use std::sync::{Arc, Mutex};

use chinwag::server::{CallInfo, Interceptor, Role};
use chinwag::{Builder, Config, Consistency, Node, Secret, Status};
use chinwag_admin::Admin;
use chinwag_leases::Leases;
use chinwag_openraft::{RedbLog, Replicated, StateMachine};
use chinwag_sim::{World, check_bytes, millis, secs};
use chinwag_store::{MemoryStorage, Store, StoreExtension};
use chinwag_tests::authority::Authority;

use self::peer::Peer;
use crate::forge::CLUSTER;
use crate::input::Input;

const MEMBERS: [u64; 2] = [1, 2];
/// The ids that the peer may have: those of the members, and another.
const PEER_IDS: [u64; 3] = [1, 2, 9];
/// The services and names of the methods that are open to guests.
const OPEN: [(&str, &str); 3] =
    [("chinwag.guests", "follow"), ("chinwag.leases", "hints"), ("chinwag.leases", "holdings")];
/// The most steps of one input, which bounds its time.
const STEPS_MAX: usize = 200;

/// The kind of the peer's certificate.
#[derive(Clone, Copy, Debug)]
pub enum Certificate {
    /// The peer must have no effect.
    OfGuest,
    /// The same frames do have effects, which tests the target itself.
    OfMember,
}

/// The results of one input.
#[derive(Debug, Default)]
pub struct Outcome {
    /// The parts of the nodes that the peer has affected: `view`, `store`, `raft` and `handlers`.
    pub affected: BTreeSet<&'static str>,
    /// The number of the peer's calls and messages that the nodes have refused as closed.
    pub refusals: u64,
}

/// Runs the peer with a guest's certificate. `data` chooses its id and all that it sends.
///
/// # Panics
/// If a view, the store or the Raft group has changed, or a closed method was reached.
pub fn run(data: &[u8]) -> Outcome {
    let outcome = run_with(Certificate::OfGuest, data);
    assert!(outcome.affected.is_empty(), "a guest has affected {:?}", outcome.affected);
    outcome
}

/// Runs the peer with this kind of `certificate`, and returns its effects.
pub fn run_with(certificate: Certificate, data: &[u8]) -> Outcome {
    let mut outcome = Outcome::default();
    check_bytes(&[], async |world| outcome = story(&world, certificate, data).await);
    outcome
}

async fn story(world: &World, certificate: Certificate, data: &[u8]) -> Outcome {
    let mut input = Input::new(data);
    let id = input.one_of(&PEER_IDS);
    let authority = Authority::new(CLUSTER, PEER_IDS);
    let own = match certificate {
        Certificate::OfGuest => authority.issue_guest(id, 1_000),
        Certificate::OfMember => authority.certificates(id),
    };

    let (nodes, parts) = start(world, &authority).await;
    let before = State::read(&nodes, &parts).await;
    let mut peer = Peer::new(world, own, id, &nodes);
    let reached = Reached::default();
    for node in &nodes {
        node.add_interceptor(Role::Inbound, reached.clone());
    }

    for _ in 0..STEPS_MAX {
        if input.is_empty() {
            break;
        }
        peer.step(&mut input).await;
        world.run_for(millis(2)).await;
    }
    world.run_for(secs(1)).await;
    drop(peer);
    world.run_for(secs(1)).await;

    let after = State::read(&nodes, &parts).await;
    let mut affected = before.differences(&after);
    if *reached.0.lock().expect("no panic") {
        affected.insert("handlers");
    }
    Outcome { affected, refusals: refusals(&nodes) }
}

fn refusals(nodes: &[Node]) -> u64 {
    let errors = nodes.iter().flat_map(|node| node.stats().methods).flat_map(|it| it.errors);
    errors
        .filter(|(code, _)| *code == chinwag::Code::PermissionDenied)
        .map(|(_, count)| count)
        .sum()
}

#[derive(Clone)]
struct Parts {
    store: Store,
    group: Replicated<History>,
}

/// Starts the nodes, and writes to the store and the group. Returns the parts of each node.
async fn start(world: &World, authority: &Authority) -> (Vec<Node>, [Parts; 2]) {
    world.spare_hosts(1);
    let all = MEMBERS.map(|id| authority.certificates(id));
    let configure = move |builder: Builder<_>, host: u32| {
        builder.secret(Secret::from_bytes([0; 32])).certificates(all[host as usize].clone())
    };
    let config = Config { cluster: CLUSTER.into(), ..Config::lan() };
    let (nodes, handles) = world.cluster_of_with(MEMBERS.len(), config, configure, boot).await;

    let parts = [0, 1].map(|host| handles.get(host).expect("it runs"));
    for node in &nodes {
        node.ready(secs(60)).await.expect("nothing is wrong yet");
    }
    let keys = parts[0].store.keyspace("keys").expect("a valid name");
    keys.put(1_u64, "value", Consistency::All).await.expect("the store serves");
    parts[0].group.write(1).await.expect("the group serves");
    world.run_for(secs(2)).await;
    (nodes, parts)
}

async fn boot(node: Node) -> Result<Parts, Box<dyn Error + Send + Sync>> {
    node.add_extension(Admin::Open).await?;
    node.add_extension(Leases::voters(MEMBERS)).await?;
    let store = StoreExtension::new(MemoryStorage::default()).replicas_at_least(MEMBERS.len());
    let store = node.add_extension(store).await?;
    let group = Replicated::start(&node, MEMBERS, RedbLog::in_memory(), History::default()).await?;
    Ok(Parts { store, group })
}

/// Everything that a guest must not change, as text.
struct State {
    view: String,
    store: String,
    raft: String,
}

impl State {
    async fn read(nodes: &[Node], parts: &[Parts; 2]) -> Self {
        let mut records = Vec::new();
        for view in nodes.iter().map(Node::members) {
            let gone = view.gone().iter().map(|gone| &gone.member);
            for it in view.members().iter().chain([view.local()]).chain(gone) {
                records.push((
                    it.id,
                    it.epoch,
                    it.incarnation,
                    it.state,
                    it.addr,
                    it.metadata.clone(),
                ));
            }
        }

        let stores = parts.each_ref().map(|it| (it.store.digests(), it.store.roster()));
        let group = &parts[0].group;
        let report = group.report().await.map(|it| (it.leader, it.term, it.voters, it.learners));
        let raft = (report, group.read(()).await);
        Self {
            view: format!("{records:?}"),
            store: format!("{stores:?}"),
            raft: format!("{raft:?}"),
        }
    }

    fn differences(&self, other: &Self) -> BTreeSet<&'static str> {
        let parts = [
            ("view", self.view != other.view),
            ("store", self.store != other.store),
            ("raft", self.raft != other.raft),
        ];
        parts.into_iter().filter(|(_, differs)| *differs).map(|(name, _)| name).collect()
    }
}

/// An interceptor that records whether a guest's call has got as far as a closed method.
#[derive(Clone, Default)]
struct Reached(Arc<Mutex<bool>>);

impl Interceptor for Reached {
    fn before(&self, call: &mut CallInfo) -> Result<(), Status> {
        if call.is_guest() && !OPEN.contains(&(call.service(), call.method())) {
            *self.0.lock().expect("no panic") = true;
        }
        Ok(())
    }
}

/// The commands so far. The layouts file of Raft's service has this name.
#[derive(Default)]
struct History(Vec<u8>);

impl StateMachine for History {
    const NAME: &'static str = "history";
    type Command = u8;
    type Output = ();
    type Query = ();
    type Answer = Vec<u8>;
    type Snapshot = Vec<u8>;

    fn apply(&mut self, command: u8) {
        self.0.push(command);
    }

    fn query(&self, (): ()) -> Vec<u8> {
        self.snapshot()
    }

    fn snapshot(&self) -> Vec<u8> {
        self.0.clone()
    }

    fn restore(&mut self, commands: Vec<u8>) {
        self.0 = commands;
    }
}
