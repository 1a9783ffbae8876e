//! [`Guest`]: a program that calls a cluster and is no member of it; and [`GuestBuilder`], which
//! makes one from a few seeds.

use std::fmt;
use std::future::Future;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use chinwag_core::id::NodeId;
use chinwag_core::membership::{Member, Snapshot};
use chinwag_core::rpc::{self, Headers, Status};
use chinwag_core::select::{Consistency, NodeSelector, Picks, SelectError, Topology};
use chinwag_core::time::Now;

use crate::base::node_runtime::NodeRuntime;
use crate::base::owned_task::OwnedTask;
use crate::base::runtime::{Ambient, Runtime};
#[cfg(feature = "secure")]
use crate::base::secure::{Certificates, Secret};
use crate::base::seeds::SeedProvider;
use crate::base::watch::{Members, WaitError, Watch};
use crate::call::balanced::Balanced;
use crate::call::client::Client;
use crate::call::fan_out::FanOut;
use crate::call::group::Group;
use crate::call::target::{OutboundRequest, Target};
use crate::message::method::raw_fingerprint;
use crate::node::builder::{Builder, OnRuntime};
use crate::node::clock::Clock;
use crate::node::follower::{ConnectError, Follower};
use crate::node::handle::Node;
use crate::node::on;
#[cfg(feature = "secure")]
use crate::node::security::Security;
use crate::node::start::Place;
use crate::node::start_error::StartError;
use crate::serve::service::Service;
use crate::serve::shared::EndsWithRuntime;
use crate::stats::counters::{Role, Stats};
use crate::stats::interceptor::Interceptor;

/// A program that calls the services of a cluster without being a member: a tool, a batch job, a
/// web front end. Cheap to clone: every clone is the same guest.
///
/// It knows the members, and chooses among them, as a [`Node`] does: one of them sends it the
/// member list, and another one when that is gone. It is in nobody's view, counts in no quorum,
/// listens on no port, and offers no services. Services see that a guest calls
/// ([`Caller::is_guest`], or [`CallInfo::is_guest`] in an interceptor), and may refuse.
///
/// Dropping the last clone ends it.
///
/// [`Caller::is_guest`]: crate::Caller::is_guest
/// [`CallInfo::is_guest`]: crate::CallInfo::is_guest
///
/// ```
/// # use chinwag::{Context, Handler, Message, Methods, Service, Status, View};
/// # #[derive(rkyv::Archive, rkyv::Serialize)]
/// # struct Hello;
/// # impl Message for Hello { type Reply = (); const NAME: &'static str = "hello"; }
/// # struct Greeter;
/// # impl Service for Greeter {
/// #     const NAME: &'static str = "greeter";
/// #     fn methods(methods: &mut Methods<Self>) { methods.add::<Hello>(); }
/// # }
/// # impl Handler<Hello> for Greeter {
/// #     async fn handle(&self, _: &Context, _: View<Hello>) -> Result<(), Status> { Ok(()) }
/// # }
/// use chinwag_tokio::{Guest, Node};
///
/// # #[tokio::main]
/// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// let node = Node::builder(1, "127.0.0.1:0".parse()?).start().await?;
/// node.add_service(Greeter)?;
///
/// let guest = Guest::builder([node.local_addr().to_string()]).connect().await?;
/// guest.balanced::<Greeter>().call(&Hello).await?;
/// assert_eq!((guest.members().live(), node.members().live()), (1, 1));
/// # Ok(())
/// # }
/// ```
#[derive(Clone)]
pub struct Guest {
    /// A node without an endpoint or sockets: the half that calls, selects and counts.
    node: Node,
}

impl Guest {
    /// The start of a guest: members to ask first, as for [`Builder::seeds`]. Ends with
    /// [`GuestBuilder::connect_on`]. The `Guest` of an adapter crate has a `builder` that ends with
    /// `connect()`.
    ///
    /// [`Builder::seeds`]: crate::Builder::seeds
    pub fn builder<T: Into<String>>(seeds: impl IntoIterator<Item = T>) -> GuestBuilder<OnRuntime> {
        GuestBuilder::new(seeds)
    }

    pub(super) fn new(node: Node) -> Self {
        Self { node }
    }

    /// The id it calls itself by.
    pub fn id(&self) -> NodeId {
        self.node.id()
    }

    /// Who is in the cluster, by the latest view of the member that this guest follows. While it
    /// finds none to follow, the last view stays. [`Snapshot::local`] is the guest, which is not
    /// counted, and [`Snapshot::gone`] has the members that died or left most recently.
    pub fn members(&self) -> Members {
        self.node.members()
    }

    /// The events from now on, and the view they start from. They are changes of the view alone.
    pub fn watch(&self) -> Watch {
        self.node.watch()
    }

    /// Waits for a condition on the members, like [`Node::wait_for`].
    ///
    /// # Errors
    /// As [`Node::wait_for`].
    pub async fn wait_for(
        &self,
        condition: impl FnMut(&Snapshot) -> bool,
        timeout: Duration,
    ) -> Result<Members, WaitError> {
        self.node.wait_for(condition, timeout).await
    }

    /// A client for the service `S` of the member `peer`, as [`Node::client`].
    pub fn client<S: Service>(&self, peer: impl Into<NodeId>) -> Client<S> {
        self.node.client(peer)
    }

    /// A client for the service `S` of whichever member is chosen, as [`Node::balanced`].
    pub fn balanced<S: Service>(&self) -> Balanced<S> {
        self.node.balanced()
    }

    /// One message to each of `members`, as [`Node::fan_out`].
    pub fn fan_out<S: Service>(
        &self,
        members: impl IntoIterator<Item = impl Into<NodeId>>,
    ) -> FanOut<S> {
        self.node.fan_out(members)
    }

    /// Calls a method by its names, whose request and reply are [`Raw`](crate::Raw): for tools that
    /// do not have the type of the service. It is given up after `timeout`.
    ///
    /// # Errors
    /// As [`Client::call`].
    pub async fn call_raw(
        &self,
        peer: impl Into<NodeId>,
        (service, method): (&'static str, &'static str),
        body: impl Into<Bytes>,
        timeout: Duration,
    ) -> Result<Bytes, Status> {
        let shared = self.node.shared();
        let mut target = Target::new(shared.clone(), peer.into(), shared.next_caller());
        target.options = target.options.timeout(timeout);
        let request = OutboundRequest {
            service,
            method,
            fingerprint: raw_fingerprint(method),
            headers: Headers::new(),
            body: Into::<Bytes>::into(body).into(),
            attachments: Vec::new().into(),
        };
        target.send_with(&request, None).await.map(|reply| reply.body)
    }

    /// Closes the connection to `peer` unless it is in use, and returns whether it did. The next
    /// call connects again. An idle connection closes by itself after
    /// [`IDLE_MAX`](crate::limits::IDLE_MAX), so this is for tools that visit more members than they
    /// have file descriptors.
    pub fn disconnect(&self, peer: impl Into<NodeId>) -> bool {
        let link = self.node.shared().links.find(peer.into());
        link.is_some_and(|link| link.close_if_quiet(self.now()))
    }

    /// Chooses members, as [`Node::select`]. A quorum is a majority of the members: the guest does
    /// not count.
    ///
    /// # Errors
    /// [`SelectError`] when there are not enough.
    pub fn select(&self, level: Consistency) -> Result<Picks, SelectError> {
        self.node.select(level)
    }

    /// Chooses members by `selector`, as [`Node::select_by`].
    ///
    /// # Errors
    /// [`SelectError`] when there are not enough.
    pub fn select_by(
        &self,
        selector: &dyn NodeSelector,
        level: Consistency,
    ) -> Result<Picks, SelectError> {
        self.node.select_by(selector, level)
    }

    /// The `count` members that own `key`, as [`Node::owners`]: the members give the same answer.
    ///
    /// # Errors
    /// [`SelectError`] when the cluster has fewer members.
    pub fn owners(&self, key: impl AsRef<[u8]>, count: usize) -> Result<Picks, SelectError> {
        self.node.owners(key, count)
    }

    /// The `count` members that own `key`, as [`Node::owners_across_data_centers`].
    ///
    /// # Errors
    /// [`SelectError`] when the cluster has fewer members.
    pub fn owners_across_data_centers(
        &self,
        key: impl AsRef<[u8]>,
        count: usize,
    ) -> Result<Picks, SelectError> {
        self.node.owners_across_data_centers(key, count)
    }

    /// The members by data centre, as [`Node::topology`].
    pub fn topology(&self) -> Arc<Topology> {
        self.node.topology()
    }

    /// The members that satisfy `is_in`, as [`Node::group`].
    pub fn group(&self, is_in: impl Fn(&Member) -> bool + Send + Sync + 'static) -> Group {
        self.node.group(is_in)
    }

    /// Replaces the selector that [`Guest::select`] and [`Guest::balanced`] use.
    pub fn set_selector(&self, selector: impl NodeSelector + 'static) {
        self.node.set_selector(selector);
    }

    /// Puts an interceptor around the calls that the guest makes, inside of those added before.
    pub fn add_interceptor(&self, interceptor: impl Interceptor) {
        self.node.add_interceptor(Role::Outbound, interceptor);
    }

    /// The causal clock, which is that of the members it has called.
    pub fn clock(&self) -> Clock {
        self.node.clock()
    }

    /// The encryption, if the guest has a secret, to change its keys as the members do.
    #[cfg(feature = "secure")]
    pub fn security(&self) -> Option<Security<'_>> {
        self.node.security()
    }

    /// Returns the guest's time, tasks and randomness, as [`Node::runtime`].
    pub fn runtime(&self) -> NodeRuntime {
        self.node.runtime()
    }

    /// Runs a task until it is done or the guest ends, as [`Node::spawn`].
    #[track_caller]
    pub fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) {
        self.node.spawn(task);
    }

    /// Waits on the guest's runtime.
    pub fn sleep(&self, time: Duration) -> impl Future<Output = ()> + Send + use<> {
        self.node.sleep(time)
    }

    /// The runtime's clocks.
    pub fn now(&self) -> Now {
        self.node.now()
    }

    /// What the guest has counted: of its calls and connections.
    pub fn stats(&self) -> Stats {
        self.node.stats()
    }

    /// Ends the guest, and waits until its connections are closed and all of its tasks have ended,
    /// as [`Node::shutdown`]. Calls in flight end.
    pub async fn shutdown(&self) {
        self.node.shutdown().await;
    }
}

impl fmt::Debug for Guest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Guest").field("id", &self.id()).finish_non_exhaustive()
    }
}

/// Everything about a [`Guest`] before it connects. What it has in common with the builder of a
/// node means the same there.
#[must_use = "a guest is there after `connect`"]
pub struct GuestBuilder<R> {
    /// The builder of the node that makes the guest's calls.
    node: Builder<R>,
    id: Option<NodeId>,
}

impl<R> GuestBuilder<R> {
    /// As [`Guest::builder`]; `R` is an adapter's runtime.
    pub fn new<T: Into<String>>(seeds: impl IntoIterator<Item = T>) -> Self {
        let nowhere = SocketAddr::from((Ipv4Addr::LOCALHOST, 0));
        Self { node: Builder::new(0, nowhere).seeds(seeds), id: None }
    }

    fn with(self, change: impl FnOnce(Builder<R>) -> Builder<R>) -> Self {
        Self { node: change(self.node), ..self }
    }

    /// The cluster's name, as its members have it. Default `"chinwag"`.
    pub fn cluster(self, name: impl Into<String>) -> Self {
        self.with(|node| node.cluster(name))
    }

    /// The cluster's secret. Who has it could be a member as well.
    #[cfg(feature = "secure")]
    pub fn secret(self, secret: Secret) -> Self {
        self.with(|node| node.secret(secret))
    }

    /// A further secret that the guest accepts, as [`Builder::also_accept`].
    #[cfg(feature = "secure")]
    pub fn also_accept(self, secret: Secret) -> Self {
        self.with(|node| node.also_accept(secret))
    }

    /// The guest's certificate, in a cluster whose members have some.
    #[cfg(feature = "secure")]
    pub fn certificates(self, certificates: Certificates) -> Self {
        self.with(|node| node.certificates(certificates))
    }

    /// The id that the guest calls itself by. Default the one that its certificate names, or else
    /// a number that it draws. That of a member does no harm: the two are never taken for each
    /// other.
    pub fn id(self, id: impl Into<NodeId>) -> Self {
        Self { id: Some(id.into()), ..self }
    }

    /// The data centre the guest is in, whose members are chosen first where a selector prefers
    /// them.
    pub fn data_center(self, name: &str) -> Self {
        self.with(|node| node.data_center(name))
    }

    /// A function that gives addresses of members, beside the seeds.
    pub fn seed_provider(self, name: impl Into<String>, provider: impl SeedProvider) -> Self {
        self.with(|node| node.seed_provider(name, provider))
    }

    /// Limits and timers of connections.
    pub fn rpc(self, config: rpc::Config) -> Self {
        self.with(|node| node.rpc(config))
    }

    /// Sets the selector that [`Guest::select`] uses.
    pub fn selector(self, selector: impl NodeSelector + 'static) -> Self {
        self.with(|node| node.selector(selector))
    }

    /// How long a call may take unless its client says otherwise.
    pub fn call_timeout(self, timeout: Duration) -> Self {
        self.with(|node| node.call_timeout(timeout))
    }

    /// Puts an interceptor around the calls that the guest makes, inside of those added before. The
    /// call by which it follows the members is one of them.
    pub fn interceptor(self, interceptor: impl Interceptor) -> Self {
        self.with(|node| node.interceptor(Role::Outbound, interceptor))
    }

    /// Connects to the first member that answers, and returns once that has reported who the
    /// members are. Seeds are tried one after the other, each of their addresses for at most
    /// [`FOLLOW_TIMEOUT`](crate::limits::FOLLOW_TIMEOUT).
    ///
    /// # Errors
    /// See [`ConnectError`].
    pub async fn connect_on(mut self, runtime: Arc<dyn Runtime>) -> Result<Guest, ConnectError> {
        let cluster = self.node.cluster.as_ref().unwrap_or(&self.node.config.cluster);
        let id = self.id.or_else(|| self.node.encryption.certified_id(cluster));
        self.node.id = id.unwrap_or_else(|| NodeId::new(runtime.seed()));
        self.node
            .rpc
            .validate()
            .map_err(|error| ConnectError::Start(StartError::RpcConfig(error)))?;
        let shared = self.node.assemble(runtime, Place::Guest).map_err(ConnectError::Start)?;
        // Dropped with this future, it ends what was begun.
        let guest = Guest::new(Node::new(shared.clone()));
        let mut follower = Follower::new(shared.clone());
        let stream = follower.begin().await?;
        let ends = EndsWithRuntime(shared.clone());
        let follow = async move {
            let _ends = ends;
            follower.run(stream).await;
        };
        OwnedTask::spawn(&shared.node, Box::pin(follow));
        Ok(guest)
    }
}

impl<R: Ambient> GuestBuilder<R> {
    /// [`GuestBuilder::connect_on`] the runtime that the caller is on.
    ///
    /// # Errors
    /// See [`ConnectError`].
    pub async fn connect(self) -> Result<on::Guest<R>, ConnectError> {
        let runtime = R::current().map_err(StartError::NoRuntime).map_err(ConnectError::Start)?;
        self.connect_on(runtime).await.map(on::Guest::from)
    }
}

impl<R> fmt::Debug for GuestBuilder<R> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("GuestBuilder").field("node", &self.node).finish_non_exhaustive()
    }
}
