//! [`Shared`]: the state that a node's handles, its node task and its handlers share.

use std::ops::Deref;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, Weak};
use std::time::Duration;

use arc_swap::ArcSwap;
use chinwag_core::endpoint::{self, Access, Table};
use chinwag_core::membership::{Certified, Event, Membership, Snapshot};
use chinwag_core::seal::Seal;
use chinwag_core::select::{NodeSelector, Spread};

use crate::balance::ServiceCalls;
use crate::base::sharded::{Apart, Numbers, Sharded};
use crate::base::sync::lock;
use crate::health::condition::Conditions;
use crate::health::part;
use crate::life::lifecycle::Ending;
use crate::life::state::{NodeParts, NodeState};
use crate::life::watch::SharedView;
use crate::link::subscriptions::Subscriptions;
use crate::link::table::{Links, SharedTable};
use crate::link::task::LinkTask;
use crate::secure::{Cipher, Security};
use crate::serve::guests::Guests;
use crate::serve::one_way::mailbox::Mailboxes;
use crate::serve::refused_callers::RefusedCallers;
use crate::serve::registry::Registry;
use crate::stats::counters::Role;
use crate::stats::extension::ExtensionMetrics;
use crate::stats::interceptor::{Chain, Interceptor};
use crate::stats::meter::{ByName, Meters};
use crate::stats::trace::TraceIds;

/// The core state machine of a member node. Its seal (datagram encryption) and its connection table
/// have locks of their own.
pub(crate) type Endpoint = endpoint::Endpoint<Cipher, SharedSeal, SharedTable>;

/// The endpoint's access to the seal, which encrypts and authenticates datagrams. The seal is
/// shared because handshakes and key changes use it too.
pub(crate) struct SharedSeal(Arc<Security>);

impl Access<Seal<Cipher>> for SharedSeal {
    fn with<R>(&mut self, work: impl FnOnce(&mut Seal<Cipher>) -> R) -> R {
        self.0.with_seal(work)
    }
}

/// The state that a node's handles, tasks and handlers share.
///
/// The node task and user-facing methods lock `endpoint`. Calls and connection tasks never do, so
/// they do not wait for membership. Every lock is held for a few statements, never across an
/// `await`. Locks nest only in this order: the endpoint; the seal, the table of links, or the table
/// of shared channels; a shared channel; a link's state; a pipe of its streams, the node's losses,
/// or the list of retired links. Apart from those, a method's balancer comes before the cached
/// survey of its members, and before the table of the members that lack it.
pub(crate) struct Shared {
    pub(crate) node: Arc<NodeState>,
    pub(crate) links: Arc<Links>,
    /// The state machine that runs membership; `None` on a guest, which is not a member.
    endpoint: Option<Mutex<Endpoint>>,
    pub(crate) view: SharedView,
    pub(crate) selector: ArcSwap<Box<dyn NodeSelector>>,
    /// Whether the program has chosen `selector`.
    pub(crate) has_selector: AtomicBool,
    pub(crate) registry: Registry,
    /// The callers to tell when this node adds a service.
    pub(crate) refused_callers: Mutex<RefusedCallers>,
    /// One-way messages that wait for their handlers.
    pub(crate) mailboxes: Mailboxes,
    /// The per-method counters of the calls that this node makes.
    pub(crate) meters: Meters,
    /// The state of this node's balanced calls, by service.
    pub(crate) balanced: ByName<ServiceCalls>,
    /// The open subscriptions that this node has made.
    pub(crate) subscriptions: Subscriptions,
    pub(crate) extension_metrics: ExtensionMetrics,
    pub(crate) conditions: Arc<Conditions>,
    pub(crate) parts: part::Parts,
    /// Interceptors and spans of the calls made here.
    pub(crate) outbound: Chain,
    /// Interceptors and spans of the calls handled here.
    pub(crate) inbound: Chain,
    /// The default timeout of a call, used unless its client sets another.
    pub(crate) call_timeout: Duration,
    callers: Numbers,
    /// The number of groups that have got a seed.
    seeded_groups: AtomicU64,
    handle: OnceLock<Weak<Handle>>,
}

/// A reference to [`Shared`] with a separate reference count. Each thread and each connection has
/// one, so that the clones made for every call do not contend for one node-wide count.
#[derive(Clone)]
pub(crate) struct SharedRef(Arc<Apart<Arc<Shared>>>);

impl From<Arc<Shared>> for SharedRef {
    fn from(shared: Arc<Shared>) -> Self {
        Self(Arc::new(Apart(shared)))
    }
}

impl Deref for SharedRef {
    type Target = Arc<Shared>;

    fn deref(&self) -> &Arc<Shared> {
        &self.0.0
    }
}

/// The owner of a running node, shared by all clones of the user's handle. No task holds it, so
/// dropping the last clone shuts the node down.
pub(crate) struct Handle {
    pub(crate) shared: Arc<Shared>,
    of_threads: Sharded<SharedRef>,
}

impl Handle {
    /// Returns this thread's reference to the node's state.
    pub(crate) fn shared_here(&self) -> SharedRef {
        self.of_threads.here(|| self.shared.clone().into()).clone()
    }
}

impl Drop for Handle {
    fn drop(&mut self) {
        self.shared.close();
    }
}

/// A guard that shuts the node down when its runtime ends. The task that lives as long as the node
/// holds it, and is dropped early only if the runtime has ended.
pub(crate) struct EndsWithRuntime(pub(crate) Arc<Shared>);

impl Drop for EndsWithRuntime {
    fn drop(&mut self) {
        self.0.node.life.set_ending(Ending::RuntimeEnded);
        self.0.close();
    }
}

/// The arguments of [`Shared::new`].
pub(crate) struct Parts {
    pub(crate) node: NodeParts,
    /// The membership state machine; `None` for a guest, which is not a member.
    pub(crate) membership: Option<Membership>,
    pub(crate) view: Snapshot,
    pub(crate) selector: Option<Box<dyn NodeSelector>>,
    pub(crate) seed: u64,
    pub(crate) call_timeout: Duration,
    pub(crate) connections_max: usize,
}

impl Shared {
    pub(crate) fn new(parts: Parts) -> Arc<Self> {
        let Parts { node, membership, view, selector, seed, call_timeout, connections_max } = parts;
        let node = Arc::new(NodeState::new(node, seed));

        let ids = Arc::new(TraceIds::new(seed));
        let chain = |role| Chain::new(role, ids.clone(), node.runtime.clone());
        let outbound = chain(Role::Outbound);
        let inbound = chain(Role::Inbound);

        let conditions = Arc::new(Conditions::new(node.runtime.clone()));
        let registry = Registry::on(node.tasks.clone());
        // Every member streams its member list to guests (docs/protocol.md §5.15).
        if !node.is_guest {
            registry.add(Guests, &conditions).expect("it is the first service");
        }

        // The links pass inbound calls back to this value, through a weak reference.
        Arc::new_cyclic(|this: &Weak<Self>| {
            let links =
                Links::new(node.clone(), this.clone(), LinkTask::spawn, seed, connections_max);
            let links = Arc::new(links);
            let seal = node.security.clone().map(SharedSeal);
            let table = SharedTable(links.clone());
            let endpoint = membership
                .map(|membership| Mutex::new(Endpoint::with_parts(membership, seal, table)));

            Self {
                endpoint,
                links,
                view: SharedView::new(view, seed),
                has_selector: selector.is_some().into(),
                selector: ArcSwap::from_pointee(selector.unwrap_or_else(|| Box::new(Spread))),
                registry,
                refused_callers: Mutex::default(),
                mailboxes: Mailboxes::new(&node, node.nonce),
                meters: Meters::default(),
                balanced: ByName::default(),
                subscriptions: Subscriptions::default(),
                extension_metrics: ExtensionMetrics::default(),
                conditions,
                parts: part::Parts::default(),
                outbound,
                inbound,
                call_timeout,
                callers: Numbers::default(),
                seeded_groups: AtomicU64::new(0),
                handle: OnceLock::new(),
                node,
            }
        })
    }

    /// Locks the endpoint, the state machine that runs membership. Returns `None` on a guest.
    pub(crate) fn endpoint(&self) -> Option<MutexGuard<'_, Endpoint>> {
        self.endpoint.as_ref().map(lock)
    }

    /// Runs `work` on the membership state machine under the endpoint's lock. Returns `None` on a
    /// guest. `work` must not run user code.
    pub(crate) fn membership<R>(&self, work: impl FnOnce(&mut Membership) -> R) -> Option<R> {
        Some(work(self.endpoint()?.membership_mut()))
    }

    /// Creates the handle whose drop shuts the node down. Call it only once.
    pub(crate) fn bind(self: Arc<Self>) -> Arc<Handle> {
        let handle = self.separate_handle();
        let bound = handle.shared.handle.set(Arc::downgrade(&handle));
        debug_assert!(bound.is_ok(), "a node has one handle, made once");
        if !handle.shared.node.is_guest {
            handle.shared.node.tasks.set_handle(&handle);
        }
        handle
    }

    /// Returns a handle with its own reference count. The node ends when any such count is zero.
    pub(crate) fn separate_handle(self: Arc<Self>) -> Arc<Handle> {
        Arc::new(Handle { shared: self, of_threads: Sharded::default() })
    }

    /// Returns a new id for a caller on this node, such as a client or a handler. Callers whose
    /// calls wait for a peer's capacity are served in rotation (docs/protocol.md §5.12.2).
    pub(crate) fn next_caller(&self) -> u64 {
        self.callers.next()
    }

    /// Returns a seed for the choices of a new group. A caller's id would not do, because it
    /// depends on the thread, and a simulated run must not.
    pub(crate) fn next_group_seed(&self) -> u64 {
        self.node.nonce ^ self.seeded_groups.fetch_add(1, Ordering::Relaxed)
    }

    /// Returns the node's handle, or `None` once the user has dropped all its clones.
    pub(crate) fn handle(&self) -> Option<Arc<Handle>> {
        self.handle.get()?.upgrade()
    }

    pub(crate) fn add_interceptor(&self, role: Role, interceptor: Arc<dyn Interceptor>) {
        match role {
            Role::Outbound => self.outbound.add(interceptor),
            Role::Inbound => self.inbound.add(interceptor),
        }
    }

    /// Reports membership `events` to the security state, and publishes them with the new member
    /// list to the node's watchers. Then closes the connections that they have ended. The seal
    /// (datagram encryption) and the connection table must have processed the events already.
    pub(crate) fn publish(&self, snapshot: Option<Snapshot>, events: &[Event]) {
        if let Some(security) = &self.node.security
            && !events.is_empty()
        {
            for event in events {
                if let Some(member) = event.live_member() {
                    security.handle_member(member);
                } else if let Event::Died(member) | Event::Left(member) = event {
                    security.handle_gone(member.id);
                }
            }
            // A connection may now be due for replacement by a better protected one.
            if security.is_transitional() || security.certified() == Certified::Partly {
                self.check_connections();
            }
        }

        // Publish before connections close, so that a retried call finds the member's current run.
        self.view.publish(snapshot, events);
        if events.iter().any(|event| event.member().is_some()) {
            self.links.table(Table::handle_published);
        }
    }

    /// Shuts the node down, once: marks it closed, wakes every task so that it ends, and drops the
    /// services.
    pub(crate) fn close(&self) {
        if !self.node.life.close() {
            return;
        }
        self.node.inbox.task_waker.wake();
        self.links.close();
        self.view.close();
        self.node.life.owned.wake_all();
        self.node.seed_waiters.wake_all();
        self.node.life.leave.wake_all();
        // The next two steps run user code, which may panic, so they come after all wake-ups.
        self.registry.close();
        if !std::thread::panicking() {
            tracing::info!(target: "chinwag::node", local = %self.node.id, "node shuts down");
        }
    }

    /// Runs `work`, a part of a task that the node depends on. If it panics, for example in a log
    /// subscriber, shuts the node down and resumes the panic. Otherwise the member list would
    /// silently stop updating.
    pub(crate) fn close_on_panic<T>(&self, work: impl FnOnce() -> T) -> T {
        catch_unwind(AssertUnwindSafe(work)).unwrap_or_else(|panic| {
            self.close();
            resume_unwind(panic)
        })
    }

    /// Wakes every connection's task, so that it checks whether its peer is still trusted
    /// (docs/protocol.md §5.13.6).
    pub(crate) fn check_connections(&self) {
        self.links.all().iter().for_each(|link| link.task_waker.wake());
    }

    /// Publishes a view that comes from another member, with the events that led to it.
    pub(crate) fn publish_followed(&self, snapshot: Snapshot, events: &[Event]) {
        for event in events {
            if let Some(security) = &self.node.security {
                security.with_seal(|seal| seal.handle_event(event));
            }
            self.links.table(|table| table.handle_event(event));
        }
        self.publish(Some(snapshot), events);
    }

    /// Returns whether no member answers this node.
    pub(crate) fn is_cut_off(&self) -> bool {
        self.membership(|membership| membership.is_cut_off()) == Some(true)
    }

    /// Returns whether the node has not joined yet, and has a seed that may be another node: one
    /// that is unresolved, or has an address other than this node's. The member file (saved
    /// addresses of earlier members) does not count as a seed here.
    pub(crate) fn is_joining(&self) -> bool {
        if !self.view.members().members().is_empty() {
            return false;
        }

        let own = [self.node.addr(), self.node.bound];
        let seeds = lock(&self.node.seeds);
        let names = seeds.iter().map(|(name, _)| name);
        let given = names.filter(|&name| Some(name) != seeds.member_file.as_ref());
        // A seed that spells out this node's address needs no look-up.
        let others = given.filter(|name| !name.parse().is_ok_and(|addr| own.contains(&addr)));
        let mut addrs_of_seeds = others.map(|name| seeds.addrs(name));

        !seeds.has_joined
            && addrs_of_seeds
                .any(|addrs| addrs.is_empty() || addrs.iter().any(|addr| !own.contains(addr)))
    }
}
