//! [`Node`]: the user's handle to a running cluster node.

use std::fmt;
use std::future::{Future, poll_fn};
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use chinwag_core::id::{Epoch, NodeId};
use chinwag_core::membership::State;
use chinwag_core::rpc::{Code, Status};
use chinwag_core::select::{Consistency, NodeSelector, Picks, SelectError, Topology};
use chinwag_core::time::{Instant, Now};

use crate::call::balanced::{Balanced, announce};
use crate::call::client::Client;
use crate::call::fan_out::FanOut;
use crate::call::target::Target;
use crate::life::lifecycle::Ending;
use crate::life::node_runtime::NodeRuntime;
use crate::life::owned_task::OwnedTask;
use crate::life::scope::Scope;
use crate::node::clock::Clock;
use crate::node::extension::ClusterExtension;
#[cfg(feature = "secure")]
use crate::node::security::Security;
use crate::node::weak_node::WeakNode;
use crate::serve::context::Context;
use crate::serve::service::{AddServiceError, Service};
use crate::shared::{Handle, Shared};
use crate::stats::counters::{Role, Stats};
use crate::stats::extension::{Counter, Gauge, MetricError};
use crate::stats::interceptor::Interceptor;
use crate::stats::view::ViewStats;

/// A handle to a running cluster node. It is cheap to clone, and every clone is the same node.
///
/// A program starts the `Node` of its adapter, such as `chinwag::tokio::Node`, which dereferences
/// to this type. Code that takes a `&chinwag::Node` runs on every runtime:
///
/// ```
/// use std::time::Duration;
///
/// async fn print_members(node: &chinwag::Node) -> Result<(), chinwag::error::WaitError> {
///     let members = node.wait_for(|view| view.live() >= 3, Duration::from_secs(10)).await?;
///     for member in members.all() {
///         println!("node {} is at {}", member.id, member.addr);
///     }
///     Ok(())
/// }
/// ```
///
/// # Which method to use
///
/// | to | usually | for other cases |
/// |---|---|---|
/// | start a node | an adapter's [`builder`](crate::on::Node::builder) | this type's [`builder`](Self::builder), to pass the runtime yourself |
/// | list the members | [`members`](Self::members) | [`watch`](Self::watch) reports each change, and [`wait_for`](Self::wait_for) waits for a condition |
/// | serve calls | [`#[service]`](crate::service), then [`add_service`](Self::add_service) | [`add_interceptor`](Self::add_interceptor) runs code around every call |
/// | call any member | [`balanced`](Self::balanced) | [`group`](Self::group) defines a subset to call, such as the members with a role |
/// | call one member | [`client`](Self::client) | [`client_at`](Self::client_at), if you know only its address |
/// | call several members | [`fan_out`](Self::fan_out) | [`select`](Self::select) picks enough members for a consistency level |
/// | call the owner of a key | [`balanced`](Self::balanced), then [`by_key`](Balanced::by_key) | [`owners`](Self::owners) and [`owners_across_data_centers`](Self::owners_across_data_centers) place several copies |
/// | announce a role | [`set_metadata_entry`](Self::set_metadata_entry) | [`set_metadata`](Self::set_metadata) replaces all entries but the data centre and pinned ones |
/// | add a store or leases | [`add_extension`](Self::add_extension), then [`ready`](Self::ready) | [`condition`](Self::condition) makes readiness wait for your own work |
/// | run a background task | [`spawn_critical`](Self::spawn_critical) | [`spawn`](Self::spawn), if the task may fail, and a leave need not wait for it |
/// | monitor the node | [`readiness`](Self::readiness), [`stats`](Self::stats) | [`counter`](Self::counter) and [`gauge`](Self::gauge) add your own metrics |
/// | stop the node | [`leave`](Self::leave) | [`shutdown`](Self::shutdown) ends it without a leave, and [`abort`](Self::abort) imitates a crash |
///
/// # Lifetime
///
/// Dropping the last clone ends the node at once: its sockets close, its tasks end, and the other
/// members have to detect that. Call [`Node::leave`] first to leave gracefully. Clients, clocks and
/// watches do not keep the node alive. The node also ends when its async runtime does.
#[derive(Clone)]
pub struct Node {
    handle: Arc<Handle>,
}

/// # Services and calls
impl Node {
    /// Starts serving `service`. To keep using it yourself, pass an `Arc` of it.
    ///
    /// # Errors
    /// See [`AddServiceError`].
    pub fn add_service<S: Service>(&self, service: S) -> Result<(), AddServiceError> {
        self.shared().registry.add(service, &self.shared().conditions)?;
        announce(self.shared(), S::NAME);
        Ok(())
    }

    /// Stops serving `S`, and returns whether it was being served. Calls that have begun still
    /// finish.
    ///
    /// A queued one-way message goes to the service that is being served when the message leaves
    /// its mailbox. If there is none, the message is refused.
    pub fn remove_service<S: Service>(&self) -> bool {
        self.shared().registry.remove(S::NAME)
    }

    /// Adds an interceptor around this node's outbound or inbound calls, as `role` says. It runs
    /// inside the interceptors that were added before it, and cannot be removed.
    pub fn add_interceptor(&self, role: Role, interceptor: impl Interceptor) {
        self.shared().add_interceptor(role, Arc::new(interceptor));
    }

    /// Returns a client for the service `S` of `peer`, which may be this node itself.
    ///
    /// Keep the client and clone it. A client and its clones count as one caller, and callers take
    /// turns when their calls wait for capacity.
    pub fn client<S: Service>(&self, peer: impl Into<NodeId>) -> Client<S> {
        Client::new(self.target(peer.into()))
    }

    /// Returns a [client](Node::client) for the live member that advertises `addr`, which may be
    /// this node. The client always calls that member's id. If another id can take over the
    /// address, call `client_at` before each call.
    ///
    /// An earlier owner of the address stays in the view until it is declared dead. Meanwhile this
    /// node is preferred, then a member that is not suspected, and then the one that started last.
    ///
    /// # Errors
    /// `Unavailable` if the view has no such member.
    pub fn client_at<S: Service>(&self, addr: SocketAddr) -> Result<Client<S>, Status> {
        let members = self.members();
        let candidates = members.all().filter(|member| member.addr == addr);
        let member = candidates.max_by_key(|member| {
            let is_local = member.id == self.id();
            (is_local, member.state == State::Alive, member.epoch)
        });

        let unknown =
            || Status::unsent(Code::Unavailable, format!("no live member advertises {addr}"));
        member.map(|member| self.client(member.id)).ok_or_else(unknown)
    }

    /// Returns a client for the service `S` that calls the other members in turn, unless the node
    /// has a [selector](Node::set_selector). It retries on another member if a call did not get
    /// through.
    pub fn balanced<S: Service>(&self) -> Balanced<S> {
        Balanced::new(self.target(self.id()))
    }

    /// Prepares to send one message to each of `members` and to use the first answers, as for
    /// quorums or hedged calls. This node itself may be among the members.
    pub fn fan_out<S: Service>(
        &self,
        members: impl IntoIterator<Item = impl Into<NodeId>>,
    ) -> FanOut<S> {
        FanOut::new(self.target(self.id()), members)
    }

    /// Returns a call target for `peer` with a new caller id, so that its calls get their own turn
    /// when they wait for capacity.
    fn target(&self, peer: NodeId) -> Target {
        Target::new(self.handle.shared_here(), peer, self.shared().next_caller())
    }
}

/// # Choosing members
impl Node {
    /// Picks the members needed for the consistency `level`, using the node's selector.
    ///
    /// A quorum is a majority of the current view. A lone node is a quorum by itself and picks
    /// nobody, if it has no seeds, or if the others have left or their hosts refuse connections.
    ///
    /// # Errors
    /// - [`SelectError::NotEnoughNodes`] if there are too few members for `level`.
    /// - [`SelectError::NoContact`] if a quorum level picks nobody while the node is joining, is
    ///   cut off, or has lost its last member by silence. That ends when a member answers. `All`
    ///   fails in the same way until the node has first joined.
    pub fn select(&self, level: Consistency) -> Result<Picks, SelectError> {
        self.select_by(&***self.shared().selector.load(), level)
    }

    /// Picks members with `selector` instead of the node's own, for example by rendezvous hashing
    /// of a key.
    ///
    /// # Errors
    /// As [`Node::select`].
    pub fn select_by(
        &self,
        selector: &dyn NodeSelector,
        level: Consistency,
    ) -> Result<Picks, SelectError> {
        let cluster = self.shared().view.topology();
        self.shared().select(selector, &cluster, &cluster, level)
    }

    /// Picks members of `topology` with the node's selector, for example among those that run an
    /// extension. The topology stores the round-robin position, so derive its successor with
    /// [`Topology::next`] when the member list changes.
    ///
    /// # Errors
    /// [`SelectError`] if there are too few members for `level`.
    pub fn select_on(&self, topology: &Topology, level: Consistency) -> Result<Picks, SelectError> {
        let mut picks = Picks::new();
        self.shared().selector.load().select(topology, level, &mut picks)?;
        Ok(picks)
    }

    /// Replaces the selector that [`Node::select`] uses. Balanced clients without a selector of
    /// their own use it from their next call.
    ///
    /// A `Box<dyn NodeSelector>` is a selector too, so your settings can choose one.
    ///
    /// # A selector of your own
    ///
    /// A member that tries a new release should get few calls. With this selector, that member
    /// calls `node.set_metadata_entry("weight", "5")`:
    ///
    /// ```
    /// use chinwag::cluster::WeakNode;
    /// use chinwag::select::{NodeSelector, Picks, SelectError, Spread, Topology};
    /// use chinwag::{Consistency, Node, NodeId};
    ///
    /// /// Picks one member in proportion to its metadata entry `weight`, which defaults to 100.
    /// struct Weighted {
    ///     /// The node owns its selector, so a `Node` here would keep the node alive for ever.
    ///     node: WeakNode,
    /// }
    ///
    /// impl Weighted {
    ///     fn draw(&self, among: &Topology) -> Option<NodeId> {
    ///         let node = self.node.upgrade()?;
    ///         let view = node.members();
    ///         let weight = |id| {
    ///             let entry = view.get(id).and_then(|member| member.metadata.get("weight"));
    ///             u64::from(entry.and_then(|text| text.parse::<u32>().ok()).unwrap_or(100))
    ///         };
    ///
    ///         let total: u64 = among.iter().map(weight).sum();
    ///         let ticket = node.runtime().rng().next_u64().checked_rem(total)?;
    ///         let mut sum = 0;
    ///         among.iter().find(|id| {
    ///             sum += weight(*id);
    ///             ticket < sum
    ///         })
    ///     }
    /// }
    ///
    /// impl NodeSelector for Weighted {
    ///     fn select(
    ///         &self,
    ///         among: &Topology,
    ///         level: Consistency,
    ///         picks: &mut Picks,
    ///     ) -> Result<(), SelectError> {
    ///         if level == Consistency::One
    ///             && let Some(member) = self.draw(among)
    ///         {
    ///             picks.clear();
    ///             picks.push(member);
    ///             return Ok(());
    ///         }
    ///         Spread.select(among, level, picks)
    ///     }
    ///
    ///     fn allows_ejection(&self) -> bool {
    ///         true
    ///     }
    /// }
    ///
    /// fn use_weights(node: &Node) {
    ///     node.set_selector(Weighted { node: node.downgrade() });
    /// }
    /// ```
    ///
    /// - Override `allows_ejection`. It is `false` by default, and a sick member then keeps its
    ///   whole share of the calls, and fails them.
    /// - Answer every level. A balanced call asks for `One`. If it cannot use that member, it also
    ///   asks for `Two`, `Three` and `All`. Here `Spread` answers those, so even a member of weight
    ///   0 can get a call when others fail. To exclude a member, use a [group](Node::group).
    /// - Pick only from `among`. It holds the members that this call may use, which can be fewer
    ///   than the member list has.
    pub fn set_selector(&self, selector: impl NodeSelector + 'static) {
        self.shared().selector.store(Arc::new(Box::new(selector)));
        self.shared().has_selector.store(true, Ordering::Relaxed);
    }

    /// Returns whether the program has given this node a selector. Otherwise an extension is free
    /// to prefer other members than `Spread` does.
    pub fn has_selector(&self) -> bool {
        self.shared().has_selector.load(Ordering::Relaxed)
    }
}

/// # Handles, identity and keys
impl Node {
    /// Returns the node whose handler or task calls this, wherever
    /// [`NodeRuntime::try_current`] finds a runtime. Returns `None` elsewhere, on a guest, and once
    /// the node has ended. The result keeps the node alive, so do not store it in a service.
    pub fn current() -> Option<Self> {
        let scope = Scope::current().filter(|scope| !scope.life.is_closed())?;
        scope.handle().map(Self::from_handle)
    }

    pub(crate) fn new(shared: Arc<Shared>) -> Self {
        Self { handle: shared.bind() }
    }

    pub(crate) fn from_handle(handle: Arc<Handle>) -> Self {
        Self { handle }
    }

    pub(super) fn shared(&self) -> &Arc<Shared> {
        &self.handle.shared
    }

    /// Returns the id of this node.
    pub fn id(&self) -> NodeId {
        self.shared().node.id
    }

    /// Returns the epoch: the start time that identifies this run (one process lifetime of the node
    /// id). It changes once if the cluster knows a later epoch for the same id.
    pub fn epoch(&self) -> Epoch {
        self.shared().node.epoch()
    }

    /// Returns the address that the node's sockets are bound to, with the actual port.
    pub fn local_addr(&self) -> SocketAddr {
        self.shared().node.bound
    }

    /// Returns the address that the node advertises to others.
    pub fn advertised_addr(&self) -> SocketAddr {
        self.shared().node.addr()
    }

    /// Returns a handle that does not keep the node alive.
    pub fn downgrade(&self) -> WeakNode {
        WeakNode::new(self.shared())
    }

    /// Returns a handle to the node's keys, or `None` if the node has no secret and encrypts
    /// nothing.
    #[cfg(feature = "secure")]
    pub fn security(&self) -> Option<Security<'_>> {
        let keys = self.shared().node.security.as_deref()?;
        Some(Security { node: self, keys })
    }
}

/// # Time, tasks and extensions
impl Node {
    /// Returns the node's causal clock.
    pub fn clock(&self) -> Clock {
        Clock::new(self.shared().node.clone())
    }

    /// Returns the node's time, tasks and randomness, in a handle that does not keep it alive.
    pub fn runtime(&self) -> NodeRuntime {
        NodeRuntime::new(&self.shared().node.tasks)
    }

    /// Returns the runtime's current monotonic and wall-clock time.
    pub fn now(&self) -> Now {
        self.shared().node.runtime.now()
    }

    /// Runs a task on the node's runtime until it is done or the node ends. When the node ends,
    /// the task is dropped at the `.await` where it waits, and [`Node::shutdown`] returns after
    /// that. Use the runtime's own `spawn` for a task that has to outlive the node.
    ///
    /// A panic in the task is logged and counted, and the node goes on. A leave does not wait for
    /// the task. If the program needs the task, use [`Node::spawn_critical`].
    #[track_caller]
    pub fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) {
        OwnedTask::spawn(&self.shared().node, Box::pin(task));
    }

    /// Returns a future that completes after `time`, using the node's runtime. It does not keep the
    /// node alive.
    pub fn sleep(&self, time: Duration) -> impl Future<Output = ()> + Send + use<> {
        self.sleep_until(self.now().mono + time)
    }

    /// Sleeps like [`Node::sleep`], until `deadline` on the monotonic clock.
    pub fn sleep_until(&self, deadline: Instant) -> impl Future<Output = ()> + Send + use<> {
        self.runtime().sleep_until(deadline)
    }

    /// Starts `extension` on this node, and returns its output.
    ///
    /// # Errors
    /// The error of the extension's `init`.
    pub async fn add_extension<E: ClusterExtension>(
        &self,
        extension: E,
    ) -> Result<E::Output, E::Error> {
        // `init` may fail at once, as it does after the node has ended.
        self.shared().node.life.quick_results.extend().await;
        self.runtime().scope(async move { extension.init(self).await }).await
    }
}

/// # Metrics
impl Node {
    /// Adds a counter to the node's [metrics](Node::stats), or returns the one that has this name.
    /// The name ends with `_total`, and `help` is one sentence for people.
    ///
    /// # Errors
    /// See [`MetricError`].
    pub fn counter(&self, name: &'static str, help: &'static str) -> Result<Counter, MetricError> {
        self.shared().extension_metrics.counter(name, help, &[])
    }

    /// Adds a gauge, as [`Node::counter`] adds a counter. Its name does not end with `_total`.
    ///
    /// # Errors
    /// See [`MetricError`].
    pub fn gauge(&self, name: &'static str, help: &'static str) -> Result<Gauge, MetricError> {
        self.shared().extension_metrics.gauge(name, help, &[])
    }

    /// Adds the series with these `labels` to the gauge `name`, or returns it if it exists. The
    /// series ends when its last handle is dropped. A metric has labels always or never.
    ///
    /// # Errors
    /// See [`MetricError`].
    pub fn labelled_gauge(
        &self,
        name: &'static str,
        help: &'static str,
        labels: &[(&'static str, &str)],
    ) -> Result<Gauge, MetricError> {
        self.shared().extension_metrics.gauge(name, help, labels)
    }

    /// Adds a series to a counter, as [`Node::labelled_gauge`] adds one to a gauge.
    ///
    /// # Errors
    /// See [`MetricError`].
    pub fn labelled_counter(
        &self,
        name: &'static str,
        help: &'static str,
        labels: &[(&'static str, &str)],
    ) -> Result<Counter, MetricError> {
        self.shared().extension_metrics.counter(name, help, labels)
    }

    /// Returns the node's counters.
    pub fn stats(&self) -> Stats {
        let shared = self.shared();

        // A guest has no membership, and reports zeros for it.
        let counted = shared.membership(|membership| (membership.stats(), membership.awareness()));
        let (membership, awareness) = counted.unwrap_or_default();
        let security = shared.node.security.as_deref();
        let key_in_use = security.map(|security| security.key_in_use());
        let view = ViewStats::new(&shared.view.members(), awareness, key_in_use);
        let health = self.health();

        let mut methods = Vec::new();
        shared.meters.read(Role::Outbound, &mut methods);
        shared.registry.read(&mut methods);

        let counters = &shared.links.counters;
        let one_ways_lost = shared.node.losses.total();
        Stats {
            view,
            health,
            conditions: shared.conditions.read(),
            needs: shared.conditions.read_needs(&shared.registry.needs()),
            tasks_panicked: shared.node.tasks.panics(),
            one_ways_lost,
            extensions: shared.extension_metrics.read(),
            labelled: shared.extension_metrics.read_labelled(),
            ..counters.read(&membership, shared.links.len(), methods, security)
        }
    }
}

/// # Ending without a leave
impl Node {
    /// Ends the node, and waits until its sockets are closed and all of its tasks have ended. That
    /// includes connections, handlers, and tasks from [`Node::spawn`], also those of extensions.
    /// Unless the node has left, the other members have to detect its end. Open calls and running
    /// handlers are cancelled, and later operations on other clones fail.
    ///
    /// A task that was started with [`Node::spawn`] and calls `shutdown` is dropped while it waits,
    /// like every other task of the node.
    pub async fn shutdown(&self) {
        let shared = self.shared();
        shared.close();
        shared.node.life.quick_results.extend().await;
        let mut registration = shared.node.life.enders.registration();
        poll_fn(|cx| shared.node.life.poll_ended(cx, &mut registration)).await;
    }

    /// Ends the node as `kill -9` ends a process, for tests of failover. Nothing more is sent: its
    /// connections break without a goodbye and its port refuses new ones, so the others report it
    /// dead with [`Cause::Refused`](crate::cluster::Cause::Refused). After [`Node::shutdown`] they
    /// find out only by its silence.
    ///
    /// It returns at once; call `shutdown` afterwards to wait until the port is free. Unlike a
    /// kill, it runs the `Drop` of services and tasks. The simulator's disk shows what a process
    /// loses without that.
    pub fn abort(&self) {
        let shared = self.shared();
        shared.node.life.set_ending(Ending::Aborted);
        shared.close();
    }
}

impl Context {
    /// Returns the node that runs the handler, or `None` once the node's last handle is dropped. Do
    /// not store the result in the service, because the node and its service would then keep each
    /// other alive.
    ///
    /// The result is a `chinwag::Node`, whose type names no runtime. If a function takes a
    /// runtime's node, such as `chinwag::tokio::Node`, convert the result with `into`. Or let the
    /// function take a `&chinwag::Node`, which accepts both types.
    pub fn node(&self) -> Option<Node> {
        self.shared().handle().map(Node::from_handle)
    }

    /// Returns the time, tasks and randomness of the node that runs the handler.
    pub fn runtime(&self) -> NodeRuntime {
        NodeRuntime::new(&self.shared().node.tasks)
    }
}

impl fmt::Debug for Node {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Node")
            .field("id", &self.id())
            .field("epoch", &self.epoch())
            .field("addr", &self.local_addr())
            .finish_non_exhaustive()
    }
}
