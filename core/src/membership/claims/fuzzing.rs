//! Exposes `Claims` alone, so that `fuzz/` can compare it with its own model of `docs/protocol.md`
//! §4.

use alloc::vec::Vec;
use core::net::SocketAddr;

use crate::id::{Epoch, Incarnation, NodeId};
use crate::membership::claims::{Changed, ClaimInputs, ClaimOutcome, Claims, Effect};
use crate::membership::shared::speaker::Via;
use crate::membership::table::Entry;
use crate::membership::types::member::Rank;
use crate::membership::types::since::Since;
use crate::membership::{Config, Event, Member, Metadata, State};
use crate::rng::Rng;
use crate::time::Instant;
use crate::wire::update::Update;
use crate::wire::{Reader, VERSION_MAX, VERSION_MIN};

/// The route by which a claim arrives.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Origin {
    /// The claim was gossiped with other messages.
    Gossip,
    /// The claim was gossiped over the connection of a live member's current run.
    Link,
    /// The claim came in a table transfer.
    Transfer,
    /// The claim came in a table transfer, over the connection of a live member's current run.
    MemberTransfer,
    /// The claim came from its subject, in a request for the member table.
    FirstHand,
    /// The claim has passed its address check.
    Decided,
}

/// The effects of applying a claim.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClaimReport {
    /// Whether the claim changed another member's record or added an accuser.
    pub is_applied: bool,
    /// Whether the claim is set aside until an address check ends.
    pub waits: bool,
    /// Whether the local node refuted the claim by raising its incarnation or epoch.
    pub is_refuted: bool,
    /// The event for the change of the member list, if it changed.
    pub event: Option<Event>,
}

/// `Claims` with its own configuration and random generator, for fuzzing.
#[derive(Debug)]
pub struct Machine {
    claims: Claims,
    config: Config,
    rng: Rng,
}

impl Machine {
    /// Creates the state of a node that knows only itself.
    pub fn new(config: Config, id: NodeId, epoch: Epoch, addr: SocketAddr, seed: u64) -> Self {
        let claims = Claims::new(Entry {
            id,
            rank: Rank { epoch, incarnation: Incarnation::ZERO, state: State::Alive },
            details: Incarnation::ZERO,
            addr,
            metadata: Metadata::new(),
            versions: VERSION_MIN << 4 | VERSION_MAX,
            since: Since::at(Instant::ZERO),
        });
        Self { claims, config, rng: Rng::new(seed) }
    }

    /// Decodes `update`, the body of an Update message (§2.5), and applies it. Returns `None` if it
    /// is malformed.
    pub fn hear(&mut self, now: Instant, update: &[u8], origin: Origin) -> Option<ClaimReport> {
        let update = Update::decode(&mut Reader::new(update))?;
        let via = match origin {
            Origin::Gossip => Via::Gossip,
            Origin::Link => Via::Link,
            Origin::Transfer => Via::Transfer,
            Origin::MemberTransfer => Via::MemberTransfer,
            Origin::FirstHand => Via::FirstHand,
            Origin::Decided => Via::Decided,
        };
        let mut changed = Changed::default();
        let mut inputs = ClaimInputs { now, config: &self.config, rng: &mut self.rng };
        self.claims.apply(&mut inputs, &update, via, &mut changed);
        let has = |wanted: fn(&Effect) -> bool| changed.effects.iter().any(wanted);
        Some(ClaimReport {
            is_applied: changed.outcome == ClaimOutcome::Applied,
            waits: has(|effect| matches!(effect, Effect::Ask(_))),
            is_refuted: changed.outcome != ClaimOutcome::Refused
                && has(|effect| matches!(effect, Effect::Refuted)),
            event: changed.event,
        })
    }

    /// Accuses the member `id` in the name of the local node and `witnesses`, as after a failed
    /// probe. Returns the resulting event, if any.
    pub fn accuse(&mut self, now: Instant, id: NodeId, witnesses: &[NodeId]) -> Option<Event> {
        let slot = self.claims.table().find(id)?;
        let mut inputs = ClaimInputs { now, config: &self.config, rng: &mut self.rng };
        self.claims.accuse(&mut inputs, slot, witnesses).event
    }

    /// Expires the suspicions, and then the tombstones, that are due at `now`. Returns the events
    /// of the resulting deaths.
    pub fn pass(&mut self, now: Instant) -> Vec<Event> {
        let mut events = Vec::new();
        while let Some(changed) = {
            let mut inputs = ClaimInputs { now, config: &self.config, rng: &mut self.rng };
            self.claims.expire(&mut inputs)
        } {
            events.extend(changed.event);
        }
        while self.claims.forget_due(now, &self.config).is_some() {}
        events
    }

    /// Returns the local node's own record.
    pub fn local(&self) -> Member {
        self.claims.table().member(crate::membership::table::LOCAL)
    }

    /// Returns the member `id`, if it is known.
    pub fn get(&self, id: NodeId) -> Option<Member> {
        let table = self.claims.table();
        table.find(id).map(|slot| table.member(slot))
    }

    /// Returns the number of live members other than this node.
    pub fn live_count(&self) -> usize {
        self.claims.table().live_count()
    }

    /// Returns the number of dead and left members in the table.
    pub fn tombstone_count(&self) -> usize {
        self.claims.table().tombstone_count()
    }
}
