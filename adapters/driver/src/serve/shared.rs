//! [`Shared`]: what the handles, the node task and the handlers of one node have in common.

use std::ops::Deref;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, Weak};
use std::task::{Context, Poll};
use std::time::Duration;

use arc_swap::ArcSwap;
use chinwag_core::endpoint::{self, Access, Table};
use chinwag_core::membership::{Certified, Event, Membership, Snapshot};
use chinwag_core::seal::Seal;
use chinwag_core::select::NodeSelector;

use crate::base::life::{Ending, LeaveReport};
use crate::base::retries::RetryBudget;
use crate::base::secure::{Cipher, Security};
use crate::base::sharded::{Apart, Numbers, Sharded};
use crate::base::state::{NodeParts, NodeState};
use crate::base::sync::{Registration, lock};
use crate::base::watch::Board;
use crate::link::table::{Links, SharedTable};
use crate::link::task::LinkTask;
use crate::serve::guests::Guests;
use crate::serve::mailbox::Mailboxes;
use crate::serve::registry::Registry;
use crate::stats::counters::Role;
use crate::stats::extension::ExtensionMetrics;
use crate::stats::interceptor::{Chain, Interceptor};
use crate::stats::meter::Meters;
use crate::stats::trace::TraceIds;

/// A member's endpoint. Its seal and its table have locks of their own.
pub(crate) type Endpoint = endpoint::Endpoint<Cipher, SharedSeal, SharedTable>;

/// The seal as the endpoint reaches it. Handshakes and changes of keys use it too.
pub(crate) struct SharedSeal(Arc<Security>);

impl Access<Seal<Cipher>> for SharedSeal {
    fn with<R>(&mut self, work: impl FnOnce(&mut Seal<Cipher>) -> R) -> R {
        self.0.with_seal(work)
    }
}

/// One node's common state. The node task and the user's verbs lock `endpoint`; calls and
/// connection tasks never do, so they do not wait for membership. Each lock in here and below is
/// held for the length of a few statements, and never across an `await`. They nest only in this
/// order: the endpoint; the seal, the table of links, or that of outboxes; an outbox; a link's
/// state; a pipe of its streams, the node's losses, or the list of retired links.
pub(crate) struct Shared {
    pub(crate) node: Arc<NodeState>,
    pub(crate) links: Arc<Links>,
    /// A guest has none.
    endpoint: Option<Mutex<Endpoint>>,
    pub(crate) board: Board,
    pub(crate) selector: ArcSwap<Box<dyn NodeSelector>>,
    pub(crate) registry: Registry,
    /// One-way messages that wait for their handlers.
    pub(crate) mailboxes: Mailboxes,
    /// Counters of the methods that are called from here.
    pub(crate) meters: Meters,
    pub(crate) extension_metrics: ExtensionMetrics,
    /// Interceptors and spans of the calls made here.
    pub(crate) outbound: Chain,
    /// Interceptors and spans of the calls handled here.
    pub(crate) inbound: Chain,
    /// What a call may take unless its client says otherwise.
    pub(crate) call_timeout: Duration,
    /// For the balanced calls of all handlers, which make a new client for each call.
    pub(crate) nested_retries: Arc<RetryBudget>,
    callers: Numbers,
    handle: OnceLock<Weak<Handle>>,
}

/// A reference to [`Shared`] with a count of its own. Each thread and each connection has one, so
/// that what is cloned for every call does not write to one count of the whole node.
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

/// What all clones of a node's handle share and no task holds: its drop is the node's end.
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

/// Held by the one task that lasts as long as the node. If that task is dropped earlier, the
/// runtime has ended, and the node ends with it.
pub(crate) struct EndsWithRuntime(pub(crate) Arc<Shared>);

impl Drop for EndsWithRuntime {
    fn drop(&mut self) {
        self.0.node.life.set_ending(Ending::RuntimeEnded);
        self.0.close();
    }
}

/// What [`Shared::new`] is given.
pub(crate) struct Parts {
    pub(crate) node: NodeParts,
    /// A guest has none.
    pub(crate) membership: Option<Membership>,
    pub(crate) view: Snapshot,
    pub(crate) selector: Box<dyn NodeSelector>,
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
        let (outbound, inbound) = (chain(Role::Outbound), chain(Role::Inbound));
        let registry = Registry::on(node.tasks.clone());
        if !node.is_guest {
            registry.add(Guests).expect("it is the first service");
        }
        Arc::new_cyclic(|this: &Weak<Self>| {
            let links =
                Links::new(node.clone(), this.clone(), LinkTask::spawn, seed, connections_max);
            let links = Arc::new(links);
            let (seal, table) = (node.security.clone().map(SharedSeal), SharedTable(links.clone()));
            Self {
                endpoint: membership.map(|it| Mutex::new(Endpoint::with_parts(it, seal, table))),
                links,
                board: Board::new(view, seed),
                selector: ArcSwap::from_pointee(selector),
                registry,
                mailboxes: Mailboxes::new(&node, node.nonce),
                meters: Meters::default(),
                extension_metrics: ExtensionMetrics::default(),
                outbound,
                inbound,
                call_timeout,
                nested_retries: Arc::default(),
                callers: Numbers::default(),
                handle: OnceLock::new(),
                node,
            }
        })
    }

    /// Locks the endpoint of a member.
    pub(crate) fn endpoint(&self) -> Option<MutexGuard<'_, Endpoint>> {
        self.endpoint.as_ref().map(lock)
    }

    /// Runs `work` on the membership of a member. No user code may run in it.
    pub(crate) fn membership<R>(&self, work: impl FnOnce(&mut Membership) -> R) -> Option<R> {
        Some(work(self.endpoint()?.membership_mut()))
    }

    /// A handle whose drop ends the node. To be called once.
    pub(crate) fn bind(self: Arc<Self>) -> Arc<Handle> {
        let handle = Arc::new(Handle { shared: self, of_threads: Sharded::default() });
        let bound = handle.shared.handle.set(Arc::downgrade(&handle));
        debug_assert!(bound.is_ok(), "a node has one handle, made once");
        if !handle.shared.node.is_guest {
            handle.shared.node.tasks.set_handle(&handle);
        }
        handle
    }

    /// A number for another one who makes calls here (docs/protocol.md §5.12.2).
    pub(crate) fn next_caller(&self) -> u64 {
        self.callers.next()
    }

    /// The node's handle, while somebody holds it.
    pub(crate) fn handle(&self) -> Option<Arc<Handle>> {
        self.handle.get()?.upgrade()
    }

    pub(crate) fn add_interceptor(&self, role: Role, interceptor: Arc<dyn Interceptor>) {
        match role {
            Role::Outbound => self.outbound.add(interceptor),
            Role::Inbound => self.inbound.add(interceptor),
        }
    }

    /// Publishes a view with the events that led to it, which the seal and the table have seen.
    pub(crate) fn publish(&self, snapshot: Option<Snapshot>, events: &[Event]) {
        if let Some(security) = self.node.security.as_ref().filter(|_| !events.is_empty()) {
            for event in events {
                if let Some(member) = event.live_member() {
                    security.handle_member(member);
                } else if let Event::Died(member) | Event::Left(member) = event {
                    security.handle_gone(member.id);
                }
            }
            if security.is_transitional() || security.certified() == Certified::Partly {
                self.check_connections();
            }
        }
        self.board.publish(snapshot, events);
        if events.iter().any(|event| event.member().is_some()) {
            self.links.table(Table::handle_published);
        }
    }

    /// Ends the node: every task sees it at its next poll, and each is woken for one.
    pub(crate) fn close(&self) {
        if !self.node.life.close() {
            return;
        }
        self.node.inbox.bell.ring();
        self.links.close();
        self.board.close();
        self.node.life.leavers.wake_all();
        self.node.life.owned.wake_all();
        self.node.life.hook.signal();
        // These two run user code, which may panic. Every task has been woken by now.
        self.registry.close();
        if !std::thread::panicking() {
            tracing::info!(target: "chinwag::node", local = %self.node.id, "node shuts down");
        }
    }

    /// Runs a part of a task without which the node cannot work. A panic in it, as of a subscriber
    /// of the log, ends the node before it goes on: otherwise the view would freeze unnoticed.
    pub(crate) fn close_on_panic<T>(&self, work: impl FnOnce() -> T) -> T {
        catch_unwind(AssertUnwindSafe(work)).unwrap_or_else(|panic| {
            self.close();
            resume_unwind(panic)
        })
    }

    /// Wakes every connection, so that it checks its peer again (docs/protocol.md §5.13.6).
    pub(crate) fn check_connections(&self) {
        self.links.all().iter().for_each(|link| link.bell.ring());
    }

    /// Announces the leave to the members and over every connection, once.
    pub(crate) fn drain(&self) {
        if self.node.life.begin_drain() {
            let now = self.node.runtime.now();
            self.membership(|membership| membership.leave(now));
            self.node.inbox.bell.ring();
            self.links.drain(now);
            self.node.life.leavers.wake_all();
        }
    }

    /// Ready with the leave's report once no call is in flight or `is_time_up`, or with `None` when
    /// the node has ended before that.
    pub(crate) fn poll_left(
        &self,
        cx: &mut Context<'_>,
        registration: &mut Registration<'_>,
        is_time_up: bool,
        awaits_peers: bool,
    ) -> Poll<Option<LeaveReport>> {
        // Connections that were opened since have not gone away. Over them calls of this node's
        // handlers went, and gossip: they go away now that there are none.
        let has_drained = || {
            let is_quiet = !self.links.is_busy(awaits_peers) && !self.node.one_ways.is_busy();
            if is_quiet {
                self.links.drain(self.node.runtime.now());
            }
            is_quiet && !self.links.is_busy(awaits_peers) && !self.node.one_ways.is_busy()
        };
        self.node.life.poll_left(cx, registration, || is_time_up || has_drained())
    }
}
