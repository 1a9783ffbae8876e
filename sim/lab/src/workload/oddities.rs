//! Awkward user behaviour in the workload:
//!
//! - calls that are held without being polled, or dropped at any await point;
//! - nested calls with large bodies and no deadline;
//! - streams opened from both ends at once;
//! - a burst of calls to a service that is being removed;
//! - handlers that block their thread;
//! - user code that calls back into the node, from a destructor or an interceptor.

use std::collections::BTreeMap;
use std::future::{Future, poll_fn};
use std::pin::pin;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::sync::{Arc, Mutex};
use std::task::Poll;
use std::time::Duration;

use chinwag::cluster::OnRuntime;
use chinwag::server::{CallInfo, Interceptor, Role};
use chinwag::{Builder, Bytes, Client, Context, Node, Status};
use chinwag_sim::__internals::base::choices::Odds;
use chinwag_sim::__internals::base::host::HostId;
use chinwag_sim::__internals::base::pool::lock;
use chinwag_sim::__internals::checker::views::id;

use super::{CallPlan, Guest, Manner, PATIENCE, User, Work};
use crate::checker::mutant::Defect;

/// The number of calls that one node makes at once to a service that is about to be removed.
const RUSH: usize = 16;
/// The number of streams that each of two nodes opens to the other at once.
const BURST: usize = 24;
/// The possible numbers of calls that one task holds without polling them. The last exceeds the
/// calls that one connection can have in flight.
const HOARDS: [usize; 4] = [4, 32, 256, 1_100];
/// The base-2 logarithm of the largest body of a nested call, in bytes.
const NESTED_LOG_MAX: u32 = 23;
/// The longest time that a handler blocks its thread, in milliseconds.
const BLOCKED_MAX: u64 = 100;

/// An interceptor calls back into its node once in this many invocations. The number is odd, so
/// that both `before` and `after` get to do it.
const LOOKS_EVERY: u32 = 15;

/// The state that the simulated users of all nodes share.
#[derive(Default)]
pub(crate) struct WorkloadState {
    nodes: Mutex<BTreeMap<HostId, Node>>,
    /// The index plus 1 of the host whose `Guest` service is about to be removed, or 0 for none.
    rush: AtomicU32,
    is_over: AtomicBool,
}

impl WorkloadState {
    /// Ends the workload: the users start no further calls.
    pub(crate) fn end(&self) {
        self.is_over.store(true, Ordering::SeqCst);
    }

    pub(super) fn is_over(&self) -> bool {
        self.is_over.load(Ordering::SeqCst)
    }

    pub(super) fn enter(&self, host: HostId, node: &Node) {
        let before = lock(&self.nodes).insert(host, node.clone());
        drop(before);
    }

    /// Drops all stored node handles, outside the lock.
    pub(crate) fn clear(&self) {
        let nodes = std::mem::take(&mut *lock(&self.nodes));
        drop(nodes);
    }

    fn node(&self, host: HostId) -> Option<Node> {
        lock(&self.nodes).get(&host).cloned()
    }

    /// Announces that `host` is about to remove its `Guest` service, so that a node can flood it.
    pub(super) fn rush(&self, host: HostId) {
        self.rush.store(host.get() + 1, Ordering::SeqCst);
    }

    pub(super) fn take_rush(&self) -> Option<HostId> {
        self.rush.swap(0, Ordering::SeqCst).checked_sub(1).map(HostId::new)
    }

    /// Adds an inbound and an outbound interceptor to `builder` that call back into the node.
    pub(crate) fn watch(
        self: &Arc<Self>,
        builder: Builder<OnRuntime>,
        host: HostId,
    ) -> Builder<OnRuntime> {
        let onlooker = || Onlooker { shared: self.clone(), host, looks: AtomicU32::new(0) };
        builder.interceptor(Role::Outbound, onlooker()).interceptor(Role::Inbound, onlooker())
    }
}

/// An interceptor that calls back into its node.
struct Onlooker {
    shared: Arc<WorkloadState>,
    host: HostId,
    looks: AtomicU32,
}

impl Onlooker {
    /// Calls back into the node once in `LOOKS_EVERY` invocations. Reading all meters every time
    /// would take a quarter of a run's time.
    fn look(&self) {
        if !self.looks.fetch_add(1, Ordering::SeqCst).is_multiple_of(LOOKS_EVERY) {
            return;
        }
        if let Some(node) = self.shared.node(self.host) {
            look_at(&node);
        }
    }
}

impl Interceptor for Onlooker {
    fn before(&self, _: &mut CallInfo) -> Result<(), Status> {
        self.look();
        Ok(())
    }

    fn after(&self, _: &CallInfo, _: Result<(), &Status>, _: Duration) {
        self.look();
    }
}

/// Takes and releases every lock of `node` that user code can reach, to expose deadlocks.
fn look_at(node: &Node) {
    drop(node.stats());
    drop(node.members());
    let _ = node.clock().now();
}

/// A value whose destructor calls back into its node: it reads state and sends a one-way message.
pub(super) struct LooksBack {
    node: Node,
    user: User,
}

impl AsRef<[u8]> for LooksBack {
    fn as_ref(&self) -> &[u8] {
        &[7; 64]
    }
}

impl Drop for LooksBack {
    fn drop(&mut self) {
        look_at(&self.node);
        if !self.user.shared.is_over() {
            self.user.one_way(&self.node, self.user.host_after(1), 32);
        }
    }
}

/// Polls `work` at most `times` times, and then drops it at whichever await point it has reached.
async fn polled_at_most(times: u32, work: impl Future<Output = ()>) {
    let mut work = pin!(work);
    let mut polls = 0;
    poll_fn(|cx| {
        polls += 1;
        if work.as_mut().poll(cx).is_ready() || polls >= times {
            return Poll::Ready(());
        }
        Poll::Pending
    })
    .await;
}

impl User {
    /// Returns the epoch of `node` that a handler reports. The `ForgetsItsRun` defect falsifies it.
    pub(super) fn run_of(&self, node: &Node) -> u64 {
        node.epoch().get() + u64::from(self.has(Defect::ForgetsItsRun))
    }

    /// Sets up a destructor that calls back into the node, for two in 16 call ids. It is either
    /// attached to the answer, or returned for the handler to drop when it ends.
    pub(super) fn looks_back(&self, node: &Node, cx: &Context, id: u64) -> Option<LooksBack> {
        let looks_back = || LooksBack { node: node.clone(), user: self.clone() };
        if id % 16 == 1 {
            cx.attach(Bytes::from_owner(looks_back()));
        }
        if id % 16 == 2 { Some(looks_back()) } else { None }
    }

    /// Blocks the thread of this user's process for 1 to `BLOCKED_MAX` ms, derived from call `id`.
    pub(super) fn blocks(&self, id: u64) {
        let millis = 1 + id % BLOCKED_MAX;
        self.world.stall(self.host, Duration::from_millis(millis));
    }

    /// Makes a nested call back to the caller of `cx`, with `depth` reduced by one. Stops at
    /// depth 0.
    pub(super) async fn nests(&self, node: &Node, cx: &Context, depth: u8, len: usize) {
        let Some(depth) = depth.checked_sub(1) else { return };
        let caller = super::host_of_caller(cx);
        let client: Client<Work> = cx.client(cx.caller().id);
        // Ignore the result: the ledger checks the inner call separately.
        let _ = self.call(node, &client, caller, CallPlan { depth, ..nested(len) }).await;
    }

    /// Starts `RUSH` calls at once to the `Guest` service that host `to` is about to remove.
    pub(super) fn rushes(&self, node: &Node, to: HostId, open: &Arc<()>) {
        for _ in 0..RUSH {
            self.ask::<Guest>(node, to, CallPlan::new(Manner::AtOnce, 0, PATIENCE), open);
        }
    }

    /// Starts the awkward behaviour number `oddity` against host `to`: nested calls, an unpolled
    /// call, a dropped call, a burst of streams, or many held calls.
    pub(super) fn is_odd(&self, node: &Node, to: HostId, oddity: u32, open: &Arc<()>) {
        match oddity {
            1 => {
                let len = match self.choose(17, Odds::up_to(NESTED_LOG_MAX + 1)) {
                    0 => 0,
                    log => 1 << (log - 1),
                };
                let depth = 1 + u8::try_from(self.choose(18, Odds::up_to(3))).unwrap_or(0);
                self.ask::<Work>(node, to, CallPlan { depth, ..nested(len) }, open);
            }
            2 => {
                let time = self.millis(19, 3_000);
                let how = CallPlan::new(Manner::Later, 1_000, PATIENCE);
                self.ask::<Work>(node, to, CallPlan { unpolled: Some(time), ..how }, open);
            }
            3 => self.drops(node, to, open),
            4 => self.bursts(node, to, open),
            _ => self.hoards(node, to, open),
        }
    }

    /// Spawns a call that its caller drops after a random number of polls.
    fn drops(&self, node: &Node, to: HostId, open: &Arc<()>) {
        let times = 1 + self.choose(20, Odds::up_to(11));

        let user = self.clone();
        let on = node.clone();
        let held = open.clone();
        node.spawn(async move {
            let _held = held;
            let client = on.client::<Work>(id(to));
            let how = CallPlan::new(Manner::CallsBack, 200_000, PATIENCE);
            // The ledger records the result.
            let call = async { drop(user.call(&on, &client, to, how).await) };
            polled_at_most(times, call).await;
        });
    }

    /// Makes this node and host `to` each open `BURST` streams to the other at once.
    fn bursts(&self, node: &Node, to: HostId, open: &Arc<()>) {
        let other = self.shared.node(to);
        let user = Self { host: to, ..self.clone() };
        for number in 0..BURST {
            let shape = 1 + u32::try_from(number % 3).unwrap_or(0);
            self.streams(node, to, shape, open);
            if let Some(other) = &other {
                user.streams(other, self.host, shape, open);
            }
        }
    }

    /// Spawns a task that makes many calls, polls each once, and awaits them a second later.
    fn hoards(&self, node: &Node, to: HostId, open: &Arc<()>) {
        let size = self.choose(21, Odds { per_million: 300_000, most: 3 });
        let count = HOARDS[size as usize];

        let user = self.clone();
        let on = node.clone();
        let held = open.clone();
        node.spawn(async move {
            let _held = held;
            let client = on.client::<Work>(id(to));
            let how = CallPlan::new(Manner::AtOnce, 64, PATIENCE);
            let how = CallPlan { unpolled: Some(Duration::from_millis(1)), ..how };
            let calls = (0..count).map(|_| Box::pin(user.call(&on, &client, to, how)));
            let mut calls: Vec<_> = calls.collect();

            // The first poll starts a call. Only the calls that are still pending are kept.
            poll_fn(|cx| {
                calls.retain_mut(|call| call.as_mut().poll(cx).is_pending());
                Poll::Ready(())
            })
            .await;

            on.sleep(Duration::from_secs(1)).await;
            for call in calls {
                // The ledger records the result.
                let _ = call.await;
            }
        });
    }
}

/// Returns the base plan for every call, including the first, of a chain in which each handler
/// calls its caller back: `len` bytes of padding and no deadline. Override `depth`, which is 0
/// here, with the number of calls still to follow.
const fn nested(len: usize) -> CallPlan {
    CallPlan { manner: Manner::Nests, len, depth: 0, patience: None, unpolled: None }
}
