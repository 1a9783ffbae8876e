//! [`Node`]: this program's place in the cluster.

use std::fmt;
use std::future::{Future, poll_fn};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use chinwag_core::id::{Epoch, NodeId};
use chinwag_core::select::{Consistency, NodeSelector, Picks, SelectError, Topology};
use chinwag_core::time::{Instant, Now};

use crate::base::life::Ending;
use crate::base::node_runtime::NodeRuntime;
use crate::base::owned_task::OwnedTask;
use crate::base::scope::Scope;
use crate::call::balanced::Balanced;
use crate::call::client::Client;
use crate::call::fan_out::FanOut;
use crate::call::target::Target;
use crate::node::builder::{Builder, OnRuntime};
use crate::node::clock::Clock;
use crate::node::extension::ClusterExtension;
use crate::node::identity::Identity;
#[cfg(feature = "secure")]
use crate::node::security::Security;
use crate::node::weak_node::WeakNode;
use crate::serve::context::Context;
use crate::serve::service::{AddServiceError, Service};
use crate::serve::shared::{Handle, Shared};
use crate::stats::counters::{Role, Stats};
use crate::stats::extension::{Counter, Gauge, MetricError};
use crate::stats::interceptor::Interceptor;
use crate::stats::view::ViewStats;

/// A node of a cluster, and everything one does with it. Cheap to clone: every clone is the same
/// node.
///
/// Dropping the last clone ends the node at once: its sockets close, its tasks end, and the others
/// find out by themselves. [`Node::leave`] first, to go in good order. Clients, clocks and watches
/// do not keep the node alive. The node also ends when the async runtime that it runs on does.
#[derive(Clone)]
pub struct Node {
    handle: Arc<Handle>,
}

impl Node {
    /// The start of a node: who it is, by a number or by its name, and where it listens (UDP and
    /// TCP, on one port; port 0 is the system's choice). Ends with [`Builder::start_on`]. The
    /// `Node` of an adapter crate has a `builder` that ends with `start()`.
    pub fn builder(id: impl Into<Identity>, listen: SocketAddr) -> Builder<OnRuntime> {
        Builder::new(id, listen)
    }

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

    /// This run of it. It moves once if the cluster knows a later run of the same id than this one
    /// claims to be.
    pub fn epoch(&self) -> Epoch {
        self.shared().node.epoch()
    }

    /// Where its sockets are bound, with the real port.
    pub fn local_addr(&self) -> SocketAddr {
        self.shared().node.bound
    }

    /// Returns the address that the node advertises to others.
    pub fn advertised_addr(&self) -> SocketAddr {
        self.shared().node.addr()
    }

    /// The node, for those who must not keep it alive.
    pub fn downgrade(&self) -> WeakNode {
        WeakNode::new(self.shared())
    }

    // ---- services and calls ----

    /// Offers a service, from now on. To keep using it yourself, pass an `Arc` of it.
    ///
    /// # Errors
    /// See [`AddServiceError`].
    pub fn add_service<S: Service>(&self, service: S) -> Result<(), AddServiceError> {
        self.shared().registry.add(service)
    }

    /// Offers the service `S` no more, and says whether it did. Calls that have begun finish.
    pub fn remove_service<S: Service>(&self) -> bool {
        self.shared().registry.remove(S::NAME)
    }

    /// Puts an interceptor around the calls that this node makes, or around those it handles, from
    /// now on, inside of those added before. It stays for as long as the node does.
    pub fn add_interceptor(&self, role: Role, interceptor: impl Interceptor) {
        self.shared().add_interceptor(role, Arc::new(interceptor));
    }

    /// A client for the service `S` of `peer`, which may be this node itself.
    ///
    /// Keep it, and clone it: the calls that are made with it and its clones are those of one
    /// caller, and callers whose calls wait for room take turns.
    pub fn client<S: Service>(&self, peer: impl Into<NodeId>) -> Client<S> {
        Client::new(self.target(peer.into()))
    }

    /// A client for the service `S` of whichever member the node's selector chooses, call by call,
    /// and of another one when a call did not get through. Keep it, and clone it: its budget
    /// for retries is its own.
    pub fn balanced<S: Service>(&self) -> Balanced<S> {
        Balanced::new(self.target(self.id()))
    }

    /// One message to each of `members`, of which the first answers count: quorums, hedged calls.
    /// This node itself may be among them.
    pub fn fan_out<S: Service>(
        &self,
        members: impl IntoIterator<Item = impl Into<NodeId>>,
    ) -> FanOut<S> {
        FanOut::new(self.target(self.id()), members)
    }

    /// For a caller of its own.
    fn target(&self, peer: NodeId) -> Target {
        Target::new(self.handle.shared_here(), peer, self.shared().next_caller())
    }

    /// Chooses members by the node's selector.
    ///
    /// # Errors
    /// [`SelectError`] when there are not enough.
    pub fn select(&self, level: Consistency) -> Result<Picks, SelectError> {
        self.select_on(&self.shared().board.topology(), level)
    }

    /// Chooses members by `selector`: rendezvous hashing of a key, say.
    ///
    /// # Errors
    /// [`SelectError`] when there are not enough.
    pub fn select_by(
        &self,
        selector: &dyn NodeSelector,
        level: Consistency,
    ) -> Result<Picks, SelectError> {
        let mut picks = Picks::new();
        selector.select(&self.shared().board.topology(), level, &mut picks)?;
        Ok(picks)
    }

    /// Chooses by the node's selector among the members of `topology`: those that an extension runs
    /// on, say. Whose turn it is, is kept in the topology: make the next one with
    /// [`Topology::next`] when the view has changed.
    ///
    /// # Errors
    /// [`SelectError`] when there are not enough.
    pub fn select_on(&self, topology: &Topology, level: Consistency) -> Result<Picks, SelectError> {
        let mut picks = Picks::new();
        self.shared().selector.load().select(topology, level, &mut picks)?;
        Ok(picks)
    }

    /// Replaces the selector that [`Node::select`] uses.
    pub fn set_selector(&self, selector: impl NodeSelector + 'static) {
        self.shared().selector.store(Arc::new(Box::new(selector)));
    }

    // ---- time, tasks, extensions ----

    /// The keys of the node; `None` if it was started without a secret, so that nothing is
    /// encrypted.
    #[cfg(feature = "secure")]
    pub fn security(&self) -> Option<Security<'_>> {
        let keys = self.shared().node.security.as_deref()?;
        Some(Security { node: self, keys })
    }

    /// The causal clock.
    pub fn clock(&self) -> Clock {
        Clock::new(self.shared().node.clone())
    }

    /// Returns the node's time, tasks and randomness, in a handle that does not keep it alive.
    pub fn runtime(&self) -> NodeRuntime {
        NodeRuntime::new(&self.shared().node.tasks)
    }

    /// The runtime's clocks.
    pub fn now(&self) -> Now {
        self.shared().node.runtime.now()
    }

    /// Runs a task on the node's runtime until it is done or the node ends. When the node ends,
    /// the task is dropped at the `.await` where it waits, and [`Node::shutdown`] returns after
    /// that. Use the runtime's own `spawn` for a task that has to outlive the node.
    #[track_caller]
    pub fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) {
        OwnedTask::spawn(&self.shared().node, Box::pin(task));
    }

    /// Waits on the node's runtime. Does not keep the node alive.
    pub fn sleep(&self, time: Duration) -> impl Future<Output = ()> + Send + use<> {
        self.sleep_until(self.now().mono + time)
    }

    /// [`Node::sleep`] to a point on the monotonic clock.
    pub fn sleep_until(&self, deadline: Instant) -> impl Future<Output = ()> + Send + use<> {
        self.runtime().sleep_until(deadline)
    }

    /// Adds an extension and gives what it gives.
    ///
    /// # Errors
    /// The extension's own.
    pub async fn add_extension<E: ClusterExtension>(
        &self,
        extension: E,
    ) -> Result<E::Output, E::Error> {
        self.runtime().scope(async move { extension.init(self).await }).await
    }

    /// Adds a counter to the node's [metrics](Node::stats), or returns the one that has this name.
    /// The name ends with `_total`, and `help` is one sentence for people.
    ///
    /// # Errors
    /// See [`MetricError`].
    pub fn counter(&self, name: &'static str, help: &'static str) -> Result<Counter, MetricError> {
        self.shared().extension_metrics.counter(name, help)
    }

    /// Adds a gauge, as [`Node::counter`] adds a counter. Its name does not end with `_total`.
    ///
    /// # Errors
    /// See [`MetricError`].
    pub fn gauge(&self, name: &'static str, help: &'static str) -> Result<Gauge, MetricError> {
        self.shared().extension_metrics.gauge(name, help)
    }

    /// Returns the node's counters.
    pub fn stats(&self) -> Stats {
        let shared = self.shared();
        let counted = shared.membership(|it| (it.stats(), it.awareness()));
        let (membership, awareness) = counted.unwrap_or_default();
        let security = shared.node.security.as_deref();
        let key_in_use = security.map(|security| security.key_in_use());
        let view = ViewStats::new(&shared.board.members(), awareness, key_in_use);
        let (health, mut methods) = (self.health(), Vec::new());
        shared.meters.read(Role::Outbound, &mut methods);
        shared.registry.read(&mut methods);
        let counters = &shared.links.counters;
        let one_ways_lost = shared.node.losses.total();
        Stats {
            view,
            health,
            one_ways_lost,
            extensions: shared.extension_metrics.read(),
            ..counters.read(&membership, shared.links.len(), methods, security)
        }
    }

    // ---- the end ----

    /// Ends the node, and waits until its sockets are closed and all of its tasks have ended: those
    /// of its connections, handlers, and everything that [`Node::spawn`] started, also for
    /// extensions. Unless the node has left, the other members detect its end by themselves.
    /// Calls and handlers in flight end. What other clones do from now on fails.
    ///
    /// A task that was started with [`Node::spawn`] and calls `shutdown` is dropped while it waits,
    /// like every other task of the node.
    pub async fn shutdown(&self) {
        let shared = self.shared();
        shared.close();
        let mut registration = shared.node.life.enders.registration();
        poll_fn(|cx| shared.node.life.poll_ended(cx, &mut registration)).await;
    }

    /// Ends the node as `kill -9` ends a process, for tests of failover. Nothing more is sent: its
    /// connections break without a goodbye and its port refuses new ones, so the others report it
    /// dead with [`Cause::Refused`](crate::Cause::Refused). After [`Node::shutdown`] they find out
    /// only by its silence.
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
    /// The node that runs the handler; `None` once its last handle is gone. Not to be kept in the
    /// service.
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
