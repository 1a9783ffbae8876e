//! Simulated nodes with certificates, their guests, and the services that those call.

use std::future::pending;
use std::sync::{Arc, Mutex};

use chinwag::cluster::OnRuntime;
use chinwag::security::Certificates;
use chinwag::{Builder, Bytes, Code, Config, Context, Guest, Node, Outgoing, Status, service};
use chinwag_openraft::StateMachine;
use chinwag_sim::World;
use chinwag_tests::authority::Authority;
use chinwag_tests::keys::secret;

pub(crate) const CLUSTER: &str = "demo";
/// The id of a guest that no member has.
pub(crate) const GUEST: u64 = 900;
/// The id of a member's certificate that no node uses.
pub(crate) const TRUSTED: u64 = 9;

pub(crate) struct Cluster {
    world: World,
    pub(crate) authority: Authority,
    pub(crate) nodes: Vec<Node>,
    /// The notes of all nodes' shops.
    pub(crate) notes: Notes,
}

pub(crate) type Notes = Arc<Mutex<Vec<u64>>>;

impl Cluster {
    /// Starts `count` nodes with a [`Shop`], beside a few hosts for guests.
    pub(crate) async fn start(world: &World, count: u64) -> Self {
        Self::start_with(world, count, |builder| builder).await
    }

    pub(crate) async fn start_with(
        world: &World,
        count: u64,
        change: fn(Builder<OnRuntime>) -> Builder<OnRuntime>,
    ) -> Self {
        world.spare_hosts(5);
        let authority = Authority::new(CLUSTER, (1..=count).chain([TRUSTED]));
        let all = Vec::from_iter((1..=count).map(|id| authority.certificates(id)));
        let count = all.len();
        let configure = move |builder: Builder<_>, host: u32| {
            change(builder.secret(secret(0)).certificates(all[host as usize].clone()))
        };

        let notes = Notes::default();
        let shared = notes.clone();
        let boot = move |node: &Node| node.add_service(Shop(shared.clone()));
        let config = Config { cluster: CLUSTER.into(), ..Config::lan() };
        let nodes = world.cluster_with(count, config, configure, boot).await;
        Self { world: world.clone(), authority, nodes, notes }
    }

    /// Connects a guest that has only a guest's certificate for `id`.
    pub(crate) async fn guest(&self, id: u64) -> Guest {
        self.connect(0, self.authority.issue_guest(id, 1_000 + id)).await.expect("it connects")
    }

    /// Connects a guest that has only a member's certificate.
    pub(crate) async fn trusted_guest(&self) -> Guest {
        self.connect(0, self.authority.certificates(TRUSTED)).await.expect("it connects")
    }

    /// Connects a guest on the `spare`-th host without a node, through node 1.
    pub(crate) async fn connect(&self, spare: u32, own: Certificates) -> Result<Guest, String> {
        let host = u32::try_from(self.nodes.len()).expect("few") + spare;
        let builder = Guest::builder_at([self.nodes[0].advertised_addr()]).cluster(CLUSTER);
        let connected = builder.certificates(own).connect_on(self.world.runtime(host)).await;
        connected.map_err(|error| error.to_string())
    }

    pub(crate) fn notes(&self) -> Vec<u64> {
        self.notes.lock().expect("no panic").clone()
    }
}

/// A service with open and closed methods of each kind.
#[derive(Default)]
pub(crate) struct Shop(Notes);

#[service(name = "shop")]
impl Shop {
    /// Returns the caller's proof, and whether it counts as a guest.
    #[method(name = "who", guests)]
    pub(crate) async fn who(&self, cx: &Context) -> String {
        format!("{:?} {}", cx.caller().proof, cx.caller().is_guest)
    }

    #[method(name = "refund", idempotent)]
    pub(crate) async fn refund(&self) {
        self.push(0);
    }

    #[method(name = "note", one_way, guests)]
    pub(crate) async fn note(&self, note: u64) {
        self.push(note);
    }

    #[method(name = "private note", one_way)]
    pub(crate) async fn private_note(&self, note: u64) {
        self.push(note);
    }

    #[method(name = "prices", guests)]
    pub(crate) async fn prices(&self, mut prices: Outgoing<u64>) -> Result<(), Status> {
        prices.send(&7).await
    }

    #[method(name = "sales")]
    pub(crate) async fn sales(&self, mut sales: Outgoing<u64>) -> Result<(), Status> {
        sales.send(&7).await
    }

    /// Keeps its request, and never answers.
    #[method(name = "hold", guests)]
    pub(crate) async fn hold(&self, _body: Bytes) {
        pending::<()>().await;
    }

    #[method(name = "hold message", one_way, guests)]
    pub(crate) async fn hold_message(&self) {
        pending::<()>().await;
    }

    #[method(name = "weigh", guests)]
    pub(crate) async fn weigh(&self, body: Bytes) -> u64 {
        body.len() as u64
    }

    fn push(&self, note: u64) {
        self.0.lock().expect("no panic").push(note);
    }
}

#[derive(Default)]
pub(crate) struct Sum(u64);

impl StateMachine for Sum {
    const NAME: &'static str = "sum";
    type Command = u64;
    type Output = ();
    type Query = ();
    type Answer = u64;
    type Snapshot = u64;

    fn apply(&mut self, more: u64) {
        self.0 += more;
    }

    fn query(&self, (): ()) -> u64 {
        self.0
    }

    fn snapshot(&self) -> u64 {
        self.0
    }

    fn restore(&mut self, sum: u64) {
        self.0 = sum;
    }
}

#[track_caller]
pub(crate) fn assert_denied<T>(result: Result<T, Status>) {
    let status = result.err().expect("it is refused");
    assert!(status.code == Code::PermissionDenied && !status.may_have_run(), "{status}");
}
