//! [`Shared`]: the state that a node's handles, its node task and its handlers share.
//!
//! This module and `serve` form one layer, because the state owns the services, and each running
//! handler refers to the state.

mod handle;
mod lone_quorum;
mod membership;

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, OnceLock, Weak};
use std::time::Duration;

use arc_swap::ArcSwap;
use chinwag_core::__driver::rpc::GUEST_SHARE_DIVISOR;
use chinwag_core::membership::{Membership, Snapshot};
use chinwag_core::select::{NodeSelector, Spread};

pub(crate) use self::handle::{EndsWithRuntime, Handle, SharedRef};
pub(crate) use self::membership::Endpoint;
use self::membership::SharedSeal;
use crate::balance::ServiceCalls;
use crate::base::proof::Proof;
use crate::base::sharded::Numbers;
use crate::health::condition::Conditions;
use crate::health::part;
use crate::life::state::{NodeParts, NodeState};
use crate::life::watch::SharedView;
use crate::link::subscriptions::Subscriptions;
use crate::link::table::{Links, SharedTable};
use crate::link::task::LinkTask;
use crate::serve::guests::Guests;
use crate::serve::one_way::mailbox::Mailboxes;
use crate::serve::refused_callers::RefusedCallers;
use crate::serve::registry::Registry;
use crate::stats::counters::Role;
use crate::stats::extension::ExtensionMetrics;
use crate::stats::interceptor::{Chain, Interceptor};
use crate::stats::meter::{ByName, Meters};
use crate::stats::trace::TraceIds;

/// The state that a node's handles, tasks and handlers share.
///
/// The node task and user-facing methods lock `endpoint`. Calls and connection tasks never do, so
/// they do not wait for membership. Every lock is held for a few statements, never across an
/// `await`. Locks nest only in this order: the endpoint; the seal, the table of links, or the table
/// of shared channels; a shared channel; a link's state; a pipe of its streams, the node's losses,
/// or the list of retired links. Apart from those, a method's balancer comes before the cached
/// health summary of its members, and before the table of the members that lack it.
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
    /// The mailboxes of the holders of guests' certificates, which have their own limits.
    pub(crate) guest_mailboxes: Mailboxes,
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
            registry.add(Guests::default(), &conditions).expect("it is the first service");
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
                mailboxes: Mailboxes::new(&node, node.nonce, 1),
                guest_mailboxes: Mailboxes::new(&node, !node.nonce, GUEST_SHARE_DIVISOR),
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

    /// Returns the mailboxes of the senders with this `proof` (docs/protocol.md §5.19.7).
    #[inline]
    pub(crate) fn mailboxes_of(&self, proof: Proof) -> &Mailboxes {
        if proof.is_confined() { &self.guest_mailboxes } else { &self.mailboxes }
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

    pub(crate) fn add_interceptor(&self, role: Role, interceptor: Arc<dyn Interceptor>) {
        match role {
            Role::Outbound => self.outbound.add(interceptor),
            Role::Inbound => self.inbound.add(interceptor),
        }
    }
}
