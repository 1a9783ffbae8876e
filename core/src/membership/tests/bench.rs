//! A fixture for testing one component without the whole membership machine.

use core::net::SocketAddr;

use crate::id::{Epoch, Incarnation, NodeId};
use crate::membership::claims::{Changed, ClaimInputs, Claims};
use crate::membership::shared::context::{Context, context};
use crate::membership::shared::outbox::Outbox;
use crate::membership::shared::pings::Pings;
use crate::membership::shared::speaker::Via;
use crate::membership::table::Entry;
use crate::membership::types::member::Rank;
use crate::membership::types::since::Since;
use crate::membership::{Config, Metadata, State};
use crate::rng::Rng;
use crate::time::{Instant, Now};
use crate::wire::update::{Accusers, Details, Update};

/// Node 0, and some others that live.
pub(crate) struct Bench {
    config: Config,
    rng: Rng,
    pub(crate) claims: Claims,
    pub(crate) out: Outbox,
    pub(crate) pings: Pings,
}

impl Bench {
    /// Node `id` and its address.
    pub(crate) fn node(id: u8) -> (NodeId, SocketAddr) {
        (NodeId::new(id.into()), SocketAddr::from(([10, 0, 0, id], 7_000)))
    }

    /// A node that knows the nodes 1 to `others`.
    pub(crate) fn new(others: u8) -> Self {
        let config = Config::lan();
        let mut rng = Rng::new(7);
        let epoch = Epoch::new(1);
        let incarnation = Incarnation::ZERO;
        let state = State::Alive;
        let mut claims = Claims::new(Entry {
            id: Self::node(0).0,
            rank: Rank { epoch, incarnation, state },
            details: incarnation,
            addr: Self::node(0).1,
            metadata: Metadata::new(),
            versions: 0x11,
            since: Since::at(Instant::ZERO),
        });
        for (id, addr) in (1..=others).map(Self::node) {
            let details = Details { incarnation, versions: 0x11, addr, metadata: &[] };
            let update = Update {
                id,
                epoch,
                incarnation,
                state,
                accusers: Accusers::new(),
                cause: None,
                age: None,
                details: Some(details),
            };
            let mut inputs = ClaimInputs { now: Instant::ZERO, config: &config, rng: &mut rng };
            claims.apply(&mut inputs, &update, Via::FirstHand, &mut Changed::default());
        }
        let out = Outbox::new(config.planes, 0);
        Self { config, rng, claims, out, pings: Pings::default() }
    }

    /// The context of an input `millis` after the start.
    pub(crate) fn at(&mut self, millis: u64) -> Context<'_> {
        let now = Now { mono: Instant::from_nanos(millis * 1_000_000), ..Now::default() };
        context!(self, now)
    }
}
