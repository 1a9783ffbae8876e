//! The `Membership` state machine: its parts, its constructor and its getters.

mod commands;
mod effects;
mod exchanges;
mod input;
mod messages;
mod output;
mod pause;
mod pings;
mod roll_calls;
#[cfg(test)]
mod tests;

use alloc::sync::Arc;
use alloc::vec::Vec;

use crate::address::Address;
use crate::clock::{SharedHlc, TooFarAhead};
use crate::id::{Fence, Incarnation, NodeId};
use crate::membership::admission::AddressChecks;
use crate::membership::admission::addresses::Addresses;
use crate::membership::admission::foreign::Foreigners;
use crate::membership::claims::{Changed, Claims};
use crate::membership::crash::CrashDetector;
use crate::membership::gossip::Ticks;
use crate::membership::gossip::broadcasts::Broadcasts;
use crate::membership::join::Join;
use crate::membership::join::reconnect::Reconnect;
use crate::membership::leave::Leave;
use crate::membership::probe::Prober;
use crate::membership::probe::contact::Contact;
use crate::membership::probe::fallback::Fallback;
use crate::membership::probe::roll_call::RollCall;
use crate::membership::probe::silence::Silence;
use crate::membership::quarantine::Fitness;
use crate::membership::shared::outbox::Outbox;
use crate::membership::shared::pings::Pings;
use crate::membership::sync::AntiEntropy;
use crate::membership::table::{Entry, LOCAL};
use crate::membership::types::local::is_reachable;
use crate::membership::types::member::Rank;
use crate::membership::types::since::{Since, jitter};
use crate::membership::{
    Certified, Config, ConfigError, GoneMember, Local, Member, Sizes, Snapshot, State, Stats,
};
use crate::rng::{Rng, mix};
use crate::rpc::{self, Connection, Hello, Receiver, Side};
use crate::time::{Instant, Now};
use crate::wire::{REFUSAL_COUNTS, VERSION_MAX, VERSION_MIN};

/// The membership state machine of one node. See the [module](crate::membership) for the loop that
/// drives it.
///
/// `handle_*` methods take input and never fail. `poll_*` methods return output. Verbs are the
/// user's commands, and the rest are getters.
#[derive(Debug)]
pub struct Membership {
    pub(super) config: Config,
    pub(super) fence: Fence,
    pub(super) clock: Arc<SharedHlc>,
    pub(super) rng: Rng,
    pub(super) out: Outbox,
    pub(super) pings: Pings,
    pub(super) claims: Claims,
    /// A reused buffer for the result of the claim being applied; empty between claims.
    pub(super) changed: Changed,
    pub(super) checks: AddressChecks,
    pub(super) addresses: Addresses,
    pub(super) prober: Prober,
    pub(super) roll_call: RollCall,
    pub(super) silence: Silence,
    pub(super) fallback: Fallback,
    pub(super) crashes: CrashDetector,
    pub(super) fitness: Fitness,
    pub(super) contact: Contact,
    pub(super) gossip: Ticks,
    pub(super) broadcasts: Broadcasts,
    pub(super) sync: AntiEntropy,
    pub(super) join: Join,
    pub(super) reconnect: Reconnect,
    pub(super) leave: Leave,
    pub(super) foreign: Foreigners,
    /// While the node wakes from a pause, the time up to which its deadlines were postponed.
    woke_at: Option<Instant>,
}

/// Returns the version byte of the local record: the supported protocol versions, and a flag if a
/// refused connection at the node's address means that its process has ended.
const fn versions(counts_refusals: bool) -> u8 {
    VERSION_MIN << 4 | VERSION_MAX | if counts_refusals { REFUSAL_COUNTS } else { 0 }
}

impl Membership {
    /// Creates a node that knows only itself. `seed` determines all its random choices.
    ///
    /// # Errors
    /// [`ConfigError`] if `config` breaks one of its rules or `local.addr` has port 0.
    pub fn new(
        config: Config,
        local: Local,
        clock: Arc<SharedHlc>,
        seed: u64,
        now: Now,
    ) -> Result<Self, ConfigError> {
        config.validate()?;
        let addr = Address::from(local.addr).into();
        if !is_reachable(addr) {
            return Err(ConfigError {
                field: "local.addr",
                rule: "must be the address of one host, with a port that others can reach",
            });
        }

        let mut rng = Rng::new(seed);
        let claims = Claims::new(Entry {
            id: local.id,
            rank: Rank { epoch: local.epoch, incarnation: Incarnation::ZERO, state: State::Alive },
            details: Incarnation::ZERO,
            addr,
            metadata: local.metadata,
            versions: versions(config.counts_refusals()),
            since: Since::at(now.mono),
        });

        // Nodes that start together must not probe together.
        let first_probe = now.mono + jitter(&mut rng, config.probe_interval);
        #[expect(clippy::cast_possible_truncation, reason = "any 32 bits will do")]
        let first_seq = rng.next_u64() as u32;

        Ok(Self {
            fence: Fence::of(&config.cluster),
            clock,
            out: Outbox::new(config.planes, first_seq),
            pings: Pings::default(),
            claims,
            changed: Changed::default(),
            checks: AddressChecks::default(),
            addresses: Addresses::default(),
            prober: Prober::new(&config, first_probe),
            roll_call: RollCall::default(),
            silence: Silence::default(),
            fallback: Fallback::default(),
            crashes: CrashDetector::default(),
            fitness: Fitness::default(),
            contact: Contact::default(),
            gossip: Ticks::default(),
            broadcasts: Broadcasts::default(),
            sync: AntiEntropy::new(&config, now.mono),
            join: Join::new(&config),
            reconnect: Reconnect::default(),
            leave: Leave::default(),
            foreign: Foreigners::default(),
            woke_at: None,
            rng,
            config,
        })
    }

    /// Returns the local node's own record. Its epoch rises if the cluster knows a later run of its
    /// id.
    pub fn local(&self) -> Member {
        self.claims.table().member(LOCAL)
    }

    /// Creates the RPC state machine and receiver for a new stream, with this node's hello and
    /// clock. The hello has the node's present epoch, so do not create them ahead of a dial.
    pub fn connection(
        &self,
        side: Side,
        config: Arc<rpc::Config>,
        now: Now,
    ) -> (Connection, Receiver) {
        let local = self.local();
        let cluster = self.config.cluster.clone();
        let id = local.id;
        let epoch = local.epoch;
        let addr = local.addr;
        let hello = Hello { cluster, id, epoch, addr, is_guest: false };
        Connection::new(side, config, hello, self.clock.clone(), now)
    }

    /// Returns a number that tells this process from others with its id (`docs/protocol.md`
    /// §5.1.2). It depends on the seed and the epoch, and changes as the machine runs.
    pub(crate) fn new_nonce(&self) -> u64 {
        mix(self.rng.clone().next_u64() ^ mix(self.local().epoch.get()))
    }

    /// Returns a counter that rises with every change of the view or of the local node.
    #[inline]
    pub fn version(&self) -> u64 {
        self.claims.table().version()
    }

    /// Returns an immutable copy of the view. Unlike most calls, its cost grows with the cluster's
    /// size.
    pub fn snapshot(&self) -> Snapshot {
        let others =
            self.claims.table().iter().skip(1).filter(|(_, record)| record.state.is_live());
        let mut members: Vec<Member> =
            others.map(|(slot, _)| self.claims.table().member(slot)).collect();
        members.sort_unstable_by_key(|member| member.id);
        let gone = self.claims.table().tombstones();
        let gone = gone.map(|(since, slot)| {
            let member = self.claims.table().member(slot);
            GoneMember { member, since }
        });
        Snapshot { version: self.version(), local: self.local(), members, gone: gone.collect() }
    }

    /// Returns the member `id` if it is in the table, even if it is dead or has left.
    pub fn get(&self, id: NodeId) -> Option<Member> {
        self.claims.table().find(id).map(|slot| self.claims.table().member(slot))
    }

    /// Returns the number of live members other than this node.
    #[inline]
    pub fn live_count(&self) -> usize {
        self.claims.table().live_count()
    }

    /// Returns whether the node knows at least one other live member.
    #[inline]
    pub fn is_joined(&self) -> bool {
        self.live_count() > 0
    }

    /// Returns whether the node has fetched another node's member table, usually a seed's. Until
    /// then, a node that [has joined](Self::is_joined) may know only those that have pinged it.
    pub const fn has_fetched_table(&self) -> bool {
        self.sync.has_completed()
    }

    /// Returns whether [`leave`](Self::leave) has been called, or the node was evicted.
    #[inline]
    pub fn has_left(&self) -> bool {
        self.claims.table().has_left()
    }

    /// Returns whether this node was evicted: see
    /// [`Event::Evicted`](crate::membership::Event::Evicted).
    pub const fn is_evicted(&self) -> bool {
        self.leave.is_evicted
    }

    /// Returns whether this node sends everything over connections because its datagrams get no
    /// answers. True from [`Event::DatagramsBlocked`](crate::membership::Event::DatagramsBlocked)
    /// to [`Event::DatagramsRestored`](crate::membership::Event::DatagramsRestored).
    pub const fn are_datagrams_blocked(&self) -> bool {
        self.out.streams.is_blocked
    }

    /// Returns the awareness score, Lifeguard's measure of local health. 0 is healthy, and each
    /// point adds one `probe_interval` between probes.
    pub fn awareness(&self) -> u8 {
        self.prober.awareness.score()
    }

    /// Returns the sender of the latest timestamp that was refused since the last call, for the
    /// driver's log (`docs/protocol.md` §3.5).
    pub(crate) fn take_refused_stamp(&mut self) -> Option<(NodeId, TooFarAhead)> {
        self.out.refused_stamp.take()
    }

    /// Returns the counters since the node started.
    #[inline]
    pub fn stats(&self) -> Stats {
        self.out.stats
    }

    /// Returns the current lengths of the machine's tables and queues.
    pub fn sizes(&self) -> Sizes {
        let (messages, events) = self.out.lens();
        Sizes {
            members: self.claims.table().live_count(),
            tombstones: self.claims.table().tombstone_count(),
            suspicions: self.claims.suspicions().len(),
            rumors: self.claims.rumors().len(),
            broadcasts: self.claims.broadcasts().iter().sum(),
            origins: self.broadcasts.origins_len(),
            messages,
            events,
            relays: self.pings.relays_len(),
            checks: self.checks.kept_len(),
            addresses: self.pings.addresses().count(),
            refusals: self.crashes.refusals.len(),
            conflicts: self.checks.reports.len(),
            exchanges: self.sync.exchanges_len(),
            transfers: self.sync.transfers_len(),
            foreign: self.foreign.len(),
        }
    }

    /// Returns the machine's configuration.
    pub fn config(&self) -> &Config {
        &self.config
    }

    pub(crate) fn local_id(&self) -> NodeId {
        self.claims.table().local().id
    }

    /// Returns whether this node proves its identity with a certificate.
    pub(crate) fn is_certified(&self) -> bool {
        self.out.certified != Certified::Nobody
    }

    /// Returns whether the node's leave is complete, or it was evicted. It then answers only the
    /// Leave messages of other nodes.
    #[inline]
    pub(crate) fn is_done(&self) -> bool {
        self.has_left() && !self.leave.is_running()
    }

    /// Returns whether no member has answered this node for longer than `pause_forgiven`. True from
    /// [`Event::CutOff`](crate::membership::Event::CutOff) to
    /// [`Event::Reconnected`](crate::membership::Event::Reconnected), or until the others are
    /// known to have ended, or are [evicted](Self::evict).
    pub const fn is_cut_off(&self) -> bool {
        self.contact.is_cut_off()
    }

    /// Returns whether the node expects an answer from no member: it has not joined, or the others
    /// are known to have ended. Silence does not show that (`docs/protocol.md` §4.17.4).
    pub(crate) const fn is_alone(&self) -> bool {
        self.contact.is_alone()
    }
}
