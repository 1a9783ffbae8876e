//! [`NodeState`]: a node's plain state, which its tasks on every layer read.

use std::collections::BTreeSet;
use std::io;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};

use chinwag_core::clock::SharedHlc;
use chinwag_core::id::{Epoch, NodeId};
use chinwag_core::rng::mix;
use chinwag_core::rpc;
use chinwag_core::rpc::config::{BRIEF_SLOTS, SLOTS_MAX};

use crate::base::inbox::Inbox;
use crate::base::life::Life;
use crate::base::limits::{HANDLER_HELD, HANDLERS_MIN};
use crate::base::losses::Losses;
use crate::base::runtime::{BoxFuture, Runtime, Stream};
use crate::base::scope::Scope;
use crate::base::secure::Security;
use crate::base::seeds::SeedList;
use crate::base::streak::Streak;
use crate::base::sync::lock;
use crate::base::unfinished::Unfinished;

/// Who a node is, what it runs on, and how far it is in its life.
pub(crate) struct NodeState {
    pub(crate) runtime: Arc<dyn Runtime>,
    /// Every task is spawned through this, so that users' code in it finds its node.
    pub(crate) tasks: Arc<Scope>,
    pub(crate) id: NodeId,
    /// This run of the node. It moves when the cluster knows a later run of the same id.
    epoch: AtomicU64,
    /// Where others reach this node, as its hellos say. It changes with
    /// [`Node::set_advertised`](crate::Node::set_advertised).
    addr: Mutex<SocketAddr>,
    /// It is a guest: it calls members and is none (docs/protocol.md §5.15).
    pub(crate) is_guest: bool,
    /// Where the sockets are bound.
    pub(crate) bound: SocketAddr,
    pub(crate) cluster: String,
    /// Encrypts everything, if the cluster has a secret.
    pub(crate) security: Option<Arc<Security>>,
    pub(crate) rpc: Arc<rpc::Config>,
    /// What all connections may hold together for their peers.
    pub(crate) budget: Arc<rpc::Budget>,
    /// Handlers of peers' calls that wait, over all connections.
    handlers: AtomicUsize,
    handlers_max: usize,
    /// The random number by which peers find this node's record (docs/protocol.md §5.6.4).
    pub(crate) nonce: u64,
    pub(crate) one_ways: Arc<Unfinished>,
    pub(crate) losses: Losses,
    /// Calls that may have ended without a wait: those that failed, and those to this node.
    pub(crate) quick_calls: Streak,
    pub(crate) clock: Arc<SharedHlc>,
    /// Wall-clock nanoseconds at the node task's last turn.
    pub(crate) coarse_wall: AtomicU64,
    /// What the node joins through.
    pub(crate) seeds: Mutex<SeedList>,
    /// The keys of the metadata that `set_metadata` keeps. It is locked within the endpoint.
    pub(crate) pinned: Mutex<BTreeSet<String>>,
    pub(crate) inbox: Inbox,
    pub(crate) life: Arc<Life>,
}

/// What [`NodeState::new`] is given.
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
    /// Bytes that all connections may hold together.
    pub(crate) held_max: usize,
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
        } = parts;
        // A peer's calls are to wait for slots, and not to be refused for lack of handlers.
        let has_few_handlers = held_max / HANDLER_HELD < 2 * SLOTS_MAX as usize;
        let rpc = match has_few_handlers && rpc.in_flight_max == SLOTS_MAX {
            true => Arc::new(rpc::Config { in_flight_max: BRIEF_SLOTS, ..(*rpc).clone() }),
            false => rpc,
        };
        let coarse_wall = AtomicU64::new(runtime.now().wall.as_nanos());
        let life = Arc::<Life>::default();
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
            budget: rpc::Budget::new(held_max),
            nonce: mix(!seed ^ mix(epoch.get())),
            one_ways: Unfinished::new(life.clone()),
            losses: Losses::default(),
            quick_calls: Streak::default(),
            handlers: AtomicUsize::new(0),
            handlers_max: (held_max / HANDLER_HELD).max(HANDLERS_MIN),
            clock,
            coarse_wall,
            seeds: Mutex::new(seeds),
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

    /// Whether no further call of a peer may begin that has so many calls around it, because as
    /// many handlers wait as may (docs/protocol.md §5.12.9).
    pub(crate) fn are_handlers_full(&self, depth: u8) -> bool {
        let max = self.handlers_max;
        self.handlers.load(Ordering::SeqCst) >= if depth == 0 { max - max / 4 } else { max }
    }

    pub(crate) fn begin_handler(&self) {
        self.handlers.fetch_add(1, Ordering::SeqCst);
    }

    pub(crate) fn end_handler(&self) {
        self.handlers.fetch_sub(1, Ordering::SeqCst);
    }

    /// Handlers of one-way messages that may wait at once, beside those of calls.
    pub(crate) fn one_way_handlers_max(&self) -> usize {
        self.handlers_max / 2
    }

    /// Whether the member `id` is this node. A guest may have the id of one, and is none.
    pub(crate) fn is_at(&self, id: NodeId) -> bool {
        id == self.id && !self.is_guest
    }

    pub(crate) fn addr(&self) -> SocketAddr {
        *lock(&self.addr)
    }

    pub(crate) fn set_addr(&self, addr: SocketAddr) {
        *lock(&self.addr) = addr;
    }

    /// A stream to `addr`, where `id` is expected if it is known.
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

    /// The stream that a peer has dialled, as what it says is read from it.
    pub(crate) fn accepted(&self, stream: Box<dyn Stream>) -> Box<dyn Stream> {
        match &self.security {
            Some(security) => security.accept(stream),
            None => stream,
        }
    }

    /// The hello that this node's connections begin with.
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
