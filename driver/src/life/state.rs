//! [`NodeState`]: the state that all of a node's tasks share.

use std::collections::BTreeSet;
use std::io;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};

use chinwag_core::__driver::rpc::{GUEST_SHARE_DIVISOR, GuestBudget};
use chinwag_core::clock::SharedHlc;
use chinwag_core::id::{Epoch, NodeId};
use chinwag_core::rng::mix;
use chinwag_core::rpc;
use chinwag_core::rpc::config::{BRIEF_SLOTS, SLOTS_MAX};
use chinwag_core::time::Instant;

use crate::base::limits::{HANDLER_HELD, HANDLERS_MIN};
use crate::base::proof::Proof;
use crate::base::received_buffers::ReceivedBuffers;
use crate::base::runtime::{BoxFuture, Runtime, Stream};
use crate::base::streak::Streak;
use crate::base::sync::{WaitList, lock};
use crate::life::inbox::Inbox;
use crate::life::lifecycle::Life;
use crate::life::losses::Losses;
use crate::life::own_addresses::OwnAddresses;
use crate::life::scope::Scope;
use crate::life::seeds::SeedList;
use crate::life::unfinished::Unfinished;
use crate::secure::Security;

/// The state that all of a node's tasks share: identity, runtime, configuration, limits and
/// lifecycle.
pub(crate) struct NodeState {
    pub(crate) runtime: Arc<dyn Runtime>,
    /// The scope in which every task is spawned, so that user code in a task can find its node.
    pub(crate) tasks: Arc<Scope>,
    pub(crate) id: NodeId,
    /// The node's current epoch (start time in milliseconds). It is raised when the cluster knows a
    /// later epoch for the same id.
    epoch: AtomicU64,
    /// The advertised address, at which peers reach this node. It changes with
    /// [`Node::set_advertised`](crate::Node::set_advertised).
    addr: Mutex<SocketAddr>,
    /// Whether this is a guest, which calls members without being one (docs/protocol.md §5.15).
    pub(crate) is_guest: bool,
    /// The local address to which the sockets are bound.
    pub(crate) bound: SocketAddr,
    pub(crate) cluster: String,
    /// The encryption of datagrams and streams, or `None` if the node has no secret.
    pub(crate) security: Option<Arc<Security>>,
    pub(crate) rpc: Arc<rpc::Config>,
    /// As [`Builder::limit_unsent_bytes`](crate::Builder::limit_unsent_bytes).
    limits_unsent: bool,
    /// The memory budget that all connections share for holding their peers' data.
    pub(crate) budget: Arc<rpc::Budget>,
    /// The part of `budget` for the holders of guests' certificates.
    pub(crate) guest_budget: GuestBudget,
    pub(crate) received_buffers: ReceivedBuffers,
    /// The number of pending handlers of peers' calls, over all connections.
    handlers: AtomicUsize,
    /// The number of `handlers` that are [background
    /// streams](crate::server::StreamHandler::IS_BACKGROUND).
    background_handlers: AtomicUsize,
    /// The number of `handlers` that serve the holders of guests' certificates.
    guest_handlers: AtomicUsize,
    handlers_max: usize,
    /// A random number sent in every hello. Peers use it to find their record of this node's
    /// one-way messages across connections (docs/protocol.md §5.6.4).
    pub(crate) nonce: u64,
    /// The one-way messages that this node has yet to handle.
    pub(crate) one_ways_in: Arc<Unfinished>,
    /// The one-way messages that this node has yet to deliver to others.
    pub(crate) one_ways_out: Arc<Unfinished>,
    /// The pending handlers of this node's unary calls to itself for which a leave waits.
    pub(crate) own_calls: Arc<Unfinished>,
    /// The same for its streaming calls to itself.
    pub(crate) own_streams: Arc<Unfinished>,
    pub(crate) losses: Losses,
    /// A count of calls that may have completed without waiting (failed calls, and calls to this
    /// node). It makes a loop of such calls yield now and then.
    pub(crate) quick_calls: Streak,
    pub(crate) clock: Arc<SharedHlc>,
    /// The wall-clock time, in nanoseconds, that the node task read in its last loop iteration.
    pub(crate) coarse_wall: AtomicU64,
    /// The seeds through which the node joins the cluster.
    pub(crate) seeds: Mutex<SeedList>,
    /// The calls that wait until a seed has answered, or all have failed.
    pub(crate) seed_waiters: WaitList,
    /// Whether the published view has ever included the member table of another node.
    pub(crate) has_member_table: AtomicBool,
    /// Whether a call waits for that table, and the node's task has yet to ask a member for it.
    pub(crate) wants_member_table: AtomicBool,
    pub(crate) started_at: Instant,
    /// The metadata keys that `set_metadata` preserves. Lock this after the endpoint's lock.
    pub(crate) pinned: Mutex<BTreeSet<String>>,
    pub(crate) inbox: Inbox,
    pub(crate) life: Arc<Life>,
}

/// The arguments of [`NodeState::new`].
pub(crate) struct NodeParts {
    pub(crate) runtime: Arc<dyn Runtime>,
    pub(crate) id: NodeId,
    pub(crate) epoch: Epoch,
    pub(crate) addr: SocketAddr,
    pub(crate) is_guest: bool,
    pub(crate) bound: SocketAddr,
    pub(crate) cluster: String,
    pub(crate) security: Option<Arc<Security>>,
    pub(crate) rpc: Arc<rpc::Config>,
    pub(crate) clock: Arc<SharedHlc>,
    pub(crate) seeds: SeedList,
    /// The maximum number of bytes that all connections together may hold for their peers.
    pub(crate) held_max: usize,
    pub(crate) limits_unsent: bool,
}

impl NodeState {
    pub(crate) fn new(parts: NodeParts, seed: u64) -> Self {
        let NodeParts {
            runtime,
            id,
            epoch,
            addr,
            is_guest,
            bound,
            cluster,
            security,
            rpc,
            clock,
            seeds,
            held_max,
            limits_unsent,
        } = parts;

        // With few handlers, offer fewer call slots. A peer's calls then wait for a slot, instead
        // of being refused for lack of handlers.
        let has_few_handlers = held_max / HANDLER_HELD < 2 * SLOTS_MAX as usize;
        let has_default_slots = rpc.in_flight_max == SLOTS_MAX;
        let rpc = if has_few_handlers && has_default_slots {
            Arc::new(rpc::Config { in_flight_max: BRIEF_SLOTS, ..(*rpc).clone() })
        } else {
            rpc
        };

        let now = runtime.now();
        let coarse_wall = AtomicU64::new(now.wall.as_nanos());
        let life = Life::new(&rpc);
        let budget = rpc::Budget::new(held_max);
        let guest_budget = GuestBudget::new(held_max, &rpc);
        Self {
            tasks: Scope::new(runtime.clone(), life.clone(), id),
            runtime,
            id,
            epoch: AtomicU64::new(epoch.get()),
            addr: Mutex::new(addr),
            is_guest,
            bound,
            cluster,
            security,
            rpc,
            limits_unsent,
            budget,
            guest_budget,
            received_buffers: ReceivedBuffers::default(),
            nonce: mix(!seed ^ mix(epoch.get())),
            one_ways_in: Unfinished::new(life.clone()),
            one_ways_out: Unfinished::new(life.clone()),
            own_calls: Unfinished::new(life.clone()),
            own_streams: Unfinished::new(life.clone()),
            losses: Losses::default(),
            quick_calls: Streak::default(),
            handlers: AtomicUsize::new(0),
            background_handlers: AtomicUsize::new(0),
            guest_handlers: AtomicUsize::new(0),
            handlers_max: (held_max / HANDLER_HELD).max(HANDLERS_MIN),
            clock,
            coarse_wall,
            seeds: Mutex::new(seeds),
            seed_waiters: WaitList::default(),
            has_member_table: AtomicBool::new(false),
            wants_member_table: AtomicBool::new(false),
            started_at: now.mono,
            pinned: Mutex::default(),
            inbox: Inbox::default(),
            life,
        }
    }

    pub(crate) fn epoch(&self) -> Epoch {
        Epoch::new(self.epoch.load(Ordering::Relaxed))
    }

    pub(crate) fn set_epoch(&self, epoch: Epoch) {
        self.epoch.store(epoch.get(), Ordering::Relaxed);
    }

    /// Returns whether a peer's call must be refused because too many handlers are pending
    /// (docs/protocol.md §5.12.9). `depth` is the number of handlers that the call is nested in. A
    /// quarter of the limit is reserved for nested calls.
    pub(crate) fn are_handlers_full(&self, depth: u8) -> bool {
        let max = self.handlers_max;
        let limit = if depth == 0 { max - max / 4 } else { max };
        self.handlers.load(Ordering::SeqCst) >= limit
    }

    /// Returns whether the holders of guests' certificates have their whole share of the handlers
    /// (docs/protocol.md §5.19.6).
    pub(crate) fn are_guest_handlers_full(&self) -> bool {
        self.guest_handlers.load(Ordering::SeqCst) >= self.handlers_max / GUEST_SHARE_DIVISOR
    }

    #[inline]
    pub(crate) fn begin_handler(&self, is_background: bool, caller: Proof) {
        if caller.is_confined() {
            self.guest_handlers.fetch_add(1, Ordering::SeqCst);
        }
        self.handlers.fetch_add(1, Ordering::SeqCst);
        if is_background {
            self.background_handlers.fetch_add(1, Ordering::SeqCst);
        }
    }

    #[inline]
    pub(crate) fn end_handler(&self, is_background: bool, caller: Proof) {
        if caller.is_confined() {
            self.guest_handlers.fetch_sub(1, Ordering::SeqCst);
        }
        if is_background {
            self.background_handlers.fetch_sub(1, Ordering::SeqCst);
        }
        self.handlers.fetch_sub(1, Ordering::SeqCst);
        self.life.leave.notice_work();
    }

    /// Returns whether a call is being handled that must end before the guards are drained: a
    /// peer's call other than a background stream, or one of `own_streams`.
    pub(crate) fn is_handling_calls(&self) -> bool {
        // Read `handlers` first. In the opposite order, a background stream that ends between the
        // two reads would be subtracted twice, and another running handler could be missed.
        let all = self.handlers.load(Ordering::SeqCst);
        all > self.background_handlers.load(Ordering::SeqCst) || self.own_streams.is_busy()
    }

    /// Returns whether one of `own_calls` is open, and still counts as a handler in a leave.
    pub(crate) fn awaits_own_calls(&self) -> bool {
        let now = self.runtime.now().mono;
        self.own_calls.is_busy() && self.life.leave.with(|state| state.drain.awaits_own_calls(now))
    }

    /// Returns the maximum number of pending handlers of one-way messages. They are counted
    /// separately from the handlers of calls.
    pub(crate) fn one_way_handlers_max(&self) -> usize {
        self.handlers_max / 2
    }

    /// Returns whether the member `id` is this node. Always `false` for a guest, even if it has a
    /// member's id.
    pub(crate) fn is_at(&self, id: NodeId) -> bool {
        id == self.id && !self.is_guest
    }

    /// Returns the proof of this node's own calls.
    pub(crate) fn proof(&self) -> Proof {
        self.security.as_ref().map_or(Proof::Nothing, |security| security.own_proof())
    }

    pub(crate) fn addr(&self) -> SocketAddr {
        *lock(&self.addr)
    }

    pub(crate) fn own_addresses(&self) -> OwnAddresses {
        OwnAddresses { advertised: self.addr(), bound: self.bound }
    }

    pub(crate) fn set_addr(&self, addr: SocketAddr) {
        *lock(&self.addr) = addr;
    }

    /// Opens a stream to `addr`, encrypted if the node has a secret. `id` is the node expected
    /// there, if known.
    pub(crate) fn connect(
        &self,
        addr: SocketAddr,
        id: Option<NodeId>,
    ) -> BoxFuture<io::Result<Box<dyn Stream>>> {
        match &self.security {
            Some(security) => security.connect(addr, id),
            None => self.runtime.connect(addr),
        }
    }

    /// Applies the node's socket options to a new stream.
    pub(crate) fn configure(&self, stream: &dyn Stream) {
        if !self.limits_unsent {
            stream.lift_unsent_limit();
        }
    }

    /// Configures an accepted stream, and wraps it in encryption if the node has a secret.
    pub(crate) fn accepted(&self, stream: Box<dyn Stream>) -> Box<dyn Stream> {
        self.configure(&*stream);
        match &self.security {
            Some(security) => security.accept(stream),
            None => stream,
        }
    }

    /// Returns the hello (first message) for this node's connections.
    pub(crate) fn hello(&self) -> rpc::Hello {
        rpc::Hello {
            cluster: self.cluster.clone(),
            id: self.id,
            epoch: self.epoch(),
            addr: self.addr(),
            is_guest: self.is_guest,
        }
    }
}
