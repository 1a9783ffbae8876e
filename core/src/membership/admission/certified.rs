//! Members that prove over connections who they are, so that a datagram proves nothing
//! (`docs/protocol.md` §4.9.12).

use crate::membership::shared::context::Context;
use crate::membership::shared::outbox::Plane;
use crate::membership::shared::speaker::{Speaker, rank};
use crate::membership::table::{LOCAL, Table};
use crate::membership::types::death::is_own_word;
use crate::membership::{Config, INCARNATIONS_AHEAD_MAX, State};
use crate::wire::update::Update;

/// Which members prove over their connections who they are.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Certified {
    /// No member proves its identity.
    #[default]
    Nobody,
    /// This node, and maybe not all others: what ends a run is sent over connections, and believed
    /// in datagrams, too.
    Partly,
    /// All, or they have no connection: what ends a run is believed over connections alone.
    All,
}

impl Certified {
    /// The plane for what would end a run: a datagram may not be believed.
    pub(crate) const fn plane(self) -> Plane {
        match self {
            Self::Nobody => Plane::Datagram,
            Self::Partly | Self::All => Plane::Stream,
        }
    }

    /// Whether a claim is refused because it came in a datagram. If it is true, its speaker says so
    /// over a connection, too.
    #[inline]
    pub(crate) fn refuses(self, cx: &Context<'_>, plane: Plane, update: &Update<'_>) -> bool {
        self == Self::All && plane == Plane::Datagram && needs_proof(cx.table, cx.config, update)
    }

    /// Whether others have to hear of a claim over connections, as it is now.
    #[inline]
    pub(crate) fn passes_on(self, cx: &Context<'_>, update: &Update<'_>) -> bool {
        self != Self::Nobody && needs_proof(cx.table, cx.config, update)
    }

    /// Whether `speaker` is an evicted run that sends a datagram. Its certificate may be revoked,
    /// so that it cannot hear of its eviction: without answers it knows that it is cut off.
    #[inline]
    pub(crate) fn shuts_out(self, table: &Table, speaker: &Speaker) -> bool {
        let is_evicted = |slot| {
            let rank = table.get(slot).rank();
            rank.is_eviction() && rank.epoch == speaker.run.epoch
        };
        self == Self::All
            && speaker.plane == Plane::Datagram
            && speaker.slot.is_some_and(is_evicted)
    }
}

/// Whether a claim would end a known run, or put another run or another address in its place.
fn needs_proof(table: &Table, config: &Config, update: &Update<'_>) -> bool {
    let Some(slot) = table.find(update.id) else { return false };
    let (known, claim) = (table.get(slot), rank(update));
    let is_elsewhere = update.details.as_ref().is_some_and(|details| {
        let is_later_word = slot == LOCAL || details.incarnation > known.details;
        details.addr != table.addr(slot) && is_later_word
    });
    if update.epoch == known.epoch && is_elsewhere {
        return true;
    }
    let is_end = match update.state {
        State::Alive | State::Suspect => false,
        // A member's word that it is in quarantine is believed at once (§4.16).
        State::Dead => {
            !config.second_hand_deaths_doubted
                || is_own_word(update.id, update.cause, &update.accusers)
        }
        State::Left => true,
    };
    // At the end of its incarnations a run ends, too (§1.3).
    let ahead = claim.incarnation.get().saturating_sub(known.incarnation.get());
    let is_leap = ahead > INCARNATIONS_AHEAD_MAX;
    claim > known.rank() && (claim.epoch != known.epoch || is_end || is_leap)
}
