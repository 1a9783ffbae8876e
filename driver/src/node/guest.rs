//! [`Guest`], which calls a cluster without being a member, and [`GuestBuilder`], which connects a
//! guest through a few seeds.

use std::fmt;
use std::future::{Future, poll_fn};
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use chinwag_core::id::NodeId;
use chinwag_core::membership::{Member, Snapshot};
use chinwag_core::rpc::{self, Headers, Status};
use chinwag_core::select::{Consistency, NodeSelector, Picks, SelectError, Topology};
use chinwag_core::time::{Instant, Now};

use crate::base::runtime::{Alarm, Ambient, BoxFuture, Runtime};
use crate::base::streak::yield_on_error;
use crate::call::balanced::Balanced;
use crate::call::client::Client;
use crate::call::fan_out::FanOut;
use crate::call::group::Group;
use crate::call::outbound::OutboundRequest;
use crate::call::target::Target;
use crate::life::node_runtime::NodeRuntime;
use crate::life::owned_task::OwnedTask;
use crate::life::seeds::SeedProvider;
use crate::life::watch::{Members, WaitError, Watch};
use crate::message::method::raw_fingerprint;
use crate::node::builder::{Builder, OnRuntime};
use crate::node::clock::Clock;
use crate::node::follower::{ConnectError, Follower};
use crate::node::handle::Node;
use crate::node::on;
#[cfg(feature = "secure")]
use crate::node::security::Security;
use crate::node::simulated;
use crate::node::start::NodeKind;
use crate::node::start_error::StartError;
#[cfg(feature = "secure")]
use crate::secure::{Certificates, Secret};
use crate::serve::service::Service;
use crate::shared::{EndsWithRuntime, Shared};
use crate::stats::counters::{Role, Stats};
use crate::stats::interceptor::Interceptor;

/// A handle with which a program calls the services of a cluster without being a member. Use it in
/// a tool, a batch job or a web front end.
///
/// A guest knows the members, and chooses among them as a [`Node`] does. It *follows* one member,
/// which streams the member list to it. If that member fails or leaves, the guest follows another.
/// The guest itself is in no member list, counts in no quorum, listens on no port, and offers no
/// services.
///
/// A guest is cheap to clone, and every clone is the same guest. Dropping the last clone ends the
/// guest, even if its clients remain, so keep a clone for as long as you make calls.
///
/// A handler can see whether its caller claims to be a guest ([`Caller::is_guest`]), and so can an
/// interceptor ([`CallInfo::is_guest`]). That claim does not limit the caller, because a program
/// with the cluster's secret or a member's certificate could join instead. To limit what a program
/// can do, give it only a [guest's certificate](GuestBuilder::certificates).
///
/// If a guest reaches the cluster only through a load balancer, its balanced calls go to the member
/// that the load balancer has connected it to.
///
/// [`Caller::is_guest`]: crate::server::Caller::is_guest
/// [`CallInfo::is_guest`]: crate::server::CallInfo::is_guest
///
/// ```
/// # use chinwag::messages::{Layouts, Message};
/// # use chinwag::server::{Handler, Methods};
/// # use chinwag::{Context, Service, Status, View};
/// # #[derive(rkyv::Archive, rkyv::Serialize)]
/// # struct Hello;
/// # impl Message for Hello {
/// #     type Reply = ();
/// #     const NAME: &'static str = "hello";
/// #     const LAYOUTS: Layouts = Layouts::NONE;
/// # }
/// # struct Greeter;
/// # impl Service for Greeter {
/// #     const NAME: &'static str = "greeter";
/// #     fn methods(methods: &mut Methods<Self>) { methods.add::<Hello>(); }
/// # }
/// # impl Handler<Hello> for Greeter {
/// #     async fn handle(&self, _: &Context, _: View<Hello>) -> Result<(), Status> { Ok(()) }
/// # }
/// use chinwag::tokio::{Guest, Node};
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
///
/// # In a synchronous program
/// A synchronous program keeps a runtime, and makes each call inside `block_on`. It may sleep
/// between calls:
///
/// ```rust,no_run
/// # use chinwag::service;
/// # use chinwag::tokio::Guest;
/// # struct Door;
/// # #[service(name = "door")]
/// # impl Door { #[method(name = "knock")] async fn knock(&self) {} }
/// let runtime =
///     tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build()?;
/// let guest = runtime.block_on(Guest::builder(["10.0.0.1:7946"]).connect())?;
/// runtime.block_on(DoorClient(guest.balanced()).knock())?;
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
///
/// The worker thread keeps the member list current while your program sleeps. Without that thread,
/// a guest's calls can fail after the members change. A program that runs a `Node` needs the
/// thread too, or it is declared dead while it sleeps.
#[derive(Clone)]
pub struct Guest {
    /// A node without membership or listening sockets, which makes the guest's calls, selects
    /// members and keeps the statistics.
    node: Node,
}

impl Guest {
    /// Returns a builder for a guest. `seeds` are the addresses of the members that the guest
    /// contacts first, written as for [`Builder::seeds`].
    ///
    /// Finish this builder with [`GuestBuilder::connect_on`], which takes a runtime. Most programs
    /// use the builder of their runtime's guest instead, such as `chinwag::tokio::Guest`, and
    /// finish it with `connect()`.
    ///
    /// [`Builder::seeds`]: crate::Builder::seeds
    pub fn builder<T: Into<String>>(seeds: impl IntoIterator<Item = T>) -> GuestBuilder<OnRuntime> {
        GuestBuilder::new(seeds)
    }

    /// Returns a [builder](Guest::builder) whose seeds are addresses.
    pub fn builder_at(seeds: impl IntoIterator<Item = SocketAddr>) -> GuestBuilder<OnRuntime> {
        Self::builder(seeds.into_iter().map(|addr| addr.to_string()))
    }

    pub(super) fn new(node: Node) -> Self {
        Self { node }
    }

    /// Returns the id that this guest presents to members.
    pub fn id(&self) -> NodeId {
        self.node.id()
    }

    /// Returns the latest member list that the guest has received from the member that it follows.
    /// While no member answers, the guest keeps its last list. If the host of the followed member
    /// fails, the list can be out of date for 10 s.
    ///
    /// In this list, [`Snapshot::local`] is the guest itself, which does not count as a member.
    /// [`Snapshot::gone`] has the members that died or left most recently.
    pub fn members(&self) -> Members {
        self.node.members()
    }

    /// Subscribes to changes of the member list, starting from the current list. Unlike a node, a
    /// guest gets no other events, such as broadcasts.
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

    /// Returns a client for the service `S` of the member `peer`, like [`Node::client`].
    pub fn client<S: Service>(&self, peer: impl Into<NodeId>) -> Client<S> {
        self.node.client(peer)
    }

    /// Returns a client for the member that advertises `addr`, like [`Node::client_at`].
    ///
    /// # Errors
    /// `Unavailable` if no live member advertises `addr`.
    pub fn client_at<S: Service>(&self, addr: SocketAddr) -> Result<Client<S>, Status> {
        self.node.client_at(addr)
    }

    /// Returns a client for the service `S` that selects a member for each call, like
    /// [`Node::balanced`].
    pub fn balanced<S: Service>(&self) -> Balanced<S> {
        self.node.balanced()
    }

    /// Prepares to send one message to each of `members`, like [`Node::fan_out`].
    pub fn fan_out<S: Service>(
        &self,
        members: impl IntoIterator<Item = impl Into<NodeId>>,
    ) -> FanOut<S> {
        self.node.fan_out(members)
    }

    /// Calls a method of `peer` by its service and method name, and returns the reply's bytes. The
    /// method's request and reply must be [`Raw`](crate::Raw). This is for tools that do not have
    /// the service's type. The call fails after `timeout`.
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
            is_isolated: false,
        };
        target.send_with(&request, None).await.map(|reply| reply.body)
    }

    /// Closes the connection to `peer` unless it is in use, and returns whether it did. The next
    /// call connects again.
    ///
    /// Only a tool that visits more members than it has file descriptors needs this, because an
    /// idle connection closes by itself after [`IDLE_MAX`](crate::limits::IDLE_MAX). The exception
    /// is a connection to a member that lacks the service of a balanced call, which stays open.
    pub fn disconnect(&self, peer: impl Into<NodeId>) -> bool {
        let link = self.node.shared().links.find(peer.into());
        link.is_some_and(|link| link.close_if_quiet(self.now()))
    }

    /// Chooses members, as [`Node::select`] does. The guest does not count towards a quorum, so a
    /// quorum is a majority of the members.
    ///
    /// # Errors
    /// [`SelectError`] if there are too few members for `level`, or if a quorum would be empty. For
    /// example, `LocalQuorum` fails if no member is in the guest's data centre.
    pub fn select(&self, level: Consistency) -> Result<Picks, SelectError> {
        self.node.select(level)
    }

    /// Chooses members by `selector`, as [`Node::select_by`].
    ///
    /// # Errors
    /// As [`Guest::select`].
    pub fn select_by(
        &self,
        selector: &dyn NodeSelector,
        level: Consistency,
    ) -> Result<Picks, SelectError> {
        self.node.select_by(selector, level)
    }

    /// Returns the `count` members that own `key`. A member with the same member list gets the same
    /// result from [`Node::owners`].
    ///
    /// # Errors
    /// [`SelectError`] if the cluster has fewer than `count` members.
    pub fn owners(&self, key: impl AsRef<[u8]>, count: usize) -> Result<Picks, SelectError> {
        self.node.owners(key, count)
    }

    /// Returns `count` owners of `key`, spread over the data centres, like
    /// [`Node::owners_across_data_centers`].
    ///
    /// # Errors
    /// [`SelectError`] if the cluster has fewer than `count` members.
    pub fn owners_across_data_centers(
        &self,
        key: impl AsRef<[u8]>,
        count: usize,
    ) -> Result<Picks, SelectError> {
        self.node.owners_across_data_centers(key, count)
    }

    /// Returns the live members grouped by data centre, like [`Node::topology`].
    pub fn topology(&self) -> Arc<Topology> {
        self.node.topology()
    }

    /// Returns a group of the members that satisfy `is_in`, like [`Node::group`].
    pub fn group(&self, is_in: impl Fn(&Member) -> bool + Send + Sync + 'static) -> Group {
        self.node.group(is_in)
    }

    /// Replaces the selector that [`Guest::select`] and [`Guest::balanced`] use.
    pub fn set_selector(&self, selector: impl NodeSelector + 'static) {
        self.node.set_selector(selector);
    }

    /// Adds an interceptor around the guest's calls. Interceptors that were added earlier see each
    /// call before this one does, and see its end after it.
    pub fn add_interceptor(&self, interceptor: impl Interceptor) {
        self.node.add_interceptor(Role::Outbound, interceptor);
    }

    /// Returns the guest's causal clock, which follows the timestamps of the members that it calls.
    pub fn clock(&self) -> Clock {
        self.node.clock()
    }

    /// Returns a handle with which you can rotate the guest's keys or reload its certificates, as
    /// on a member. Returns `None` if the guest has neither a secret nor a certificate. If it has
    /// only a certificate, the handle lists one random key, which is never used.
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

    /// Returns a future that completes after `time`, using the guest's runtime.
    pub fn sleep(&self, time: Duration) -> impl Future<Output = ()> + Send + use<> {
        self.node.sleep(time)
    }

    /// Returns the runtime's current monotonic and wall-clock time.
    pub fn now(&self) -> Now {
        self.node.now()
    }

    /// Returns the counters of the guest's calls and connections.
    pub fn stats(&self) -> Stats {
        self.node.stats()
    }

    /// Ends the guest, and waits until its connections are closed and all of its tasks have ended,
    /// as [`Node::shutdown`] does. Calls that are still open fail.
    pub async fn shutdown(&self) {
        self.node.shutdown().await;
    }
}

impl fmt::Debug for Guest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Guest").field("id", &self.id()).finish_non_exhaustive()
    }
}

/// The settings of a [`Guest`] that has not connected yet. Each method means the same as on a
/// node's builder.
#[must_use = "a guest is there after `connect`"]
pub struct GuestBuilder<R> {
    /// The builder of the node that makes the guest's calls.
    node: Builder<R>,
    id: Option<NodeId>,
}

impl<R> GuestBuilder<R> {
    /// Creates a builder, like [`Guest::builder`]. `R` is an adapter's runtime.
    pub fn new<T: Into<String>>(seeds: impl IntoIterator<Item = T>) -> Self {
        let nowhere = SocketAddr::from((Ipv4Addr::LOCALHOST, 0));
        Self { node: Builder::new(0, nowhere).seeds(seeds), id: None }
    }

    fn with(self, change: impl FnOnce(Builder<R>) -> Builder<R>) -> Self {
        Self { node: change(self.node), ..self }
    }

    /// Sets the cluster's name, which must match that of the members. The default is `"chinwag"`.
    pub fn cluster(self, name: impl Into<String>) -> Self {
        self.with(|node| node.cluster(name))
    }

    /// Sets the cluster's secret. Any holder of the secret could also join as a member.
    #[cfg(feature = "secure")]
    pub fn secret(self, secret: Secret) -> Self {
        self.with(|node| node.secret(secret))
    }

    /// Adds another secret that the guest accepts, like [`Builder::also_accept`].
    #[cfg(feature = "secure")]
    pub fn also_accept(self, secret: Secret) -> Self {
        self.with(|node| node.also_accept(secret))
    }

    /// Sets the guest's certificate, for a cluster whose members use certificates. The guest then
    /// needs no secret.
    ///
    /// With the URI `spiffe://DOMAIN/CLUSTER/guest/ID`, it can call only the methods that are
    /// [open to guests](Service::IS_OPEN_TO_GUESTS). With a member's certificate, it has a member's
    /// rights.
    #[cfg(feature = "secure")]
    pub fn certificates(self, certificates: Certificates) -> Self {
        self.with(|node| node.certificates(certificates))
    }

    /// Sets the id that the guest presents to members. The default is the id in its certificate, or
    /// else a random one. It may equal a member's id, because guests and members are never
    /// confused.
    pub fn id(self, id: impl Into<NodeId>) -> Self {
        Self { id: Some(id.into()), ..self }
    }

    /// Sets the guest's data centre. Selectors that prefer local members pick from it first.
    pub fn data_center(self, name: &str) -> Self {
        self.with(|node| node.data_center(name))
    }

    /// Adds a function that returns addresses of members, in addition to the seeds.
    pub fn seed_provider(self, name: impl Into<String>, provider: impl SeedProvider) -> Self {
        self.with(|node| node.seed_provider(name, provider))
    }

    /// Sets the limits and timeouts of connections.
    pub fn rpc(self, config: rpc::Config) -> Self {
        self.with(|node| node.rpc(config))
    }

    /// Sets the selector that [`Guest::select`] and [`Guest::balanced`] use.
    pub fn selector(self, selector: impl NodeSelector + 'static) -> Self {
        self.with(|node| node.selector(selector))
    }

    /// Sets whether Linux holds few unsent bytes, as [`Builder::limit_unsent_bytes`] does.
    pub fn limit_unsent_bytes(self, is_limited: bool) -> Self {
        self.with(|node| node.limit_unsent_bytes(is_limited))
    }

    /// Sets the timeout of calls whose client sets none.
    pub fn call_timeout(self, timeout: Duration) -> Self {
        self.with(|node| node.call_timeout(timeout))
    }

    /// Adds an interceptor around the guest's calls, including the call that streams the member
    /// list. It runs inside the interceptors that were added before it.
    pub fn interceptor(self, interceptor: impl Interceptor) -> Self {
        self.with(|node| node.interceptor(Role::Outbound, interceptor))
    }

    /// Connects to a member, and returns once that member has sent the member list. Each address of
    /// a seed gets [`FOLLOW_TIMEOUT`](crate::limits::FOLLOW_TIMEOUT) to connect, but the next one
    /// is dialled after half a second. A seed that is alone, joining or cut off is taken only if no
    /// better one connects within the next 2 s.
    ///
    /// # Errors
    /// See [`ConnectError`].
    pub async fn connect_on(self, runtime: Arc<dyn Runtime>) -> Result<Guest, ConnectError> {
        GuestBuilder { node: self.node.erased(), id: self.id }.connect_boxed(runtime).await
    }
}

impl GuestBuilder<OnRuntime> {
    #[inline(never)]
    fn connect_boxed(self, runtime: Arc<dyn Runtime>) -> BoxFuture<Result<Guest, ConnectError>> {
        Box::pin(yield_on_error(self.try_connect(runtime)))
    }

    /// Builds the guest's state, fetches the first member list, and spawns the task that keeps it
    /// current.
    async fn try_connect(mut self, runtime: Arc<dyn Runtime>) -> Result<Guest, ConnectError> {
        // A peer accepts only the id that a certificate names, so that id goes before a random one.
        let cluster = self.node.cluster.as_ref().unwrap_or(&self.node.config.cluster);
        let id = self.id.or_else(|| self.node.encryption.certified_id(cluster));
        self.node.id = id.unwrap_or_else(|| NodeId::new(runtime.seed()));

        self.node.rpc.validate().map_err(StartError::RpcConfig).map_err(ConnectError::Start)?;
        let shared = self.node.assemble(runtime, NodeKind::Guest).map_err(ConnectError::Start)?;

        // Created first, so that an error or a dropped future closes the connections opened so far.
        let guest = Guest::new(Node::new(shared.clone()));
        let mut follower = Follower::new(shared.clone());
        let stream = follower.begin().await?;

        // A guest has no node task, so this task ends the guest if the runtime drops it.
        let ends = EndsWithRuntime(shared.clone());
        let follow = async move {
            let _ends = ends;
            follower.run(stream).await;
        };
        OwnedTask::spawn(&shared.node, Box::pin(follow));

        if let Some(at) = review_certificate(&shared) {
            OwnedTask::spawn(&shared.node, Box::pin(keep_reviewing(shared.clone(), at)));
        }
        Ok(guest)
    }
}

/// Logs warnings about the expiry of a guest's certificate from the time `at` on, as the node task
/// does for a member.
async fn keep_reviewing(shared: Arc<Shared>, mut at: Instant) {
    let mut alarm = Alarm::new(&*shared.node.runtime);
    loop {
        poll_fn(|cx| alarm.poll(cx, Some(at))).await;
        let Some(next) = review_certificate(&shared) else { return };
        at = next;
    }
}

/// Returns the time of the next review, or `None` without a certificate.
fn review_certificate(shared: &Shared) -> Option<Instant> {
    shared.node.security.as_ref()?.review(shared.node.runtime.now())
}

impl<R: Ambient> GuestBuilder<R> {
    /// Connects like [`GuestBuilder::connect_on`], on the caller's current runtime.
    ///
    /// # Errors
    /// See [`ConnectError`].
    pub async fn connect(self) -> Result<on::Guest<R>, ConnectError> {
        let runtime = simulated::runtime_or::<R>()
            .map_err(StartError::NoRuntime)
            .map_err(ConnectError::Start)?;
        self.connect_on(runtime).await.map(on::Guest::from)
    }
}

impl<R> fmt::Debug for GuestBuilder<R> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("GuestBuilder").field("node", &self.node).finish_non_exhaustive()
    }
}
