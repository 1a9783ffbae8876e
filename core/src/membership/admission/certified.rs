//! Rules for clusters with certificates, where a connection proves its sender's identity and a
//! datagram does not (`docs/protocol.md` §4.9.12).
//!
//! A *run* is one process lifetime of a node id.

use crate::membership::shared::context::Context;
use crate::membership::shared::outbox::Plane;
use crate::membership::shared::speaker::{Speaker, rank};
use crate::membership::table::{LOCAL, Table};
use crate::membership::types::death::is_own_word;
use crate::membership::{INCARNATIONS_AHEAD_MAX, State};
use crate::wire::update::Update;

/// Which members prove their identity with a certificate on their connections.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Certified {
    /// No member proves its identity.
    #[default]
    Nobody,
    /// This node proves its identity, but others may not. Claims that end a run are sent over
    /// connections, and still accepted in datagrams.
    Partly,
    /// Every connected member proves its identity. Claims that end a run are accepted only over
    /// connections.
    All,
}

impl Certified {
    /// Returns the transport for claims that would end a run: a stream if certificates are in use,
    /// because the receiver may refuse such a claim in a datagram.
    pub(crate) const fn plane(self) -> Plane {
        match self {
            Self::Nobody => Plane::Datagram,
            Self::Partly | Self::All => Plane::Stream,
        }
    }

    /// Returns whether to refuse `update`: all members have certificates, and it would end, replace
    /// or move a member but came in a datagram, which proves no sender. A true claim also arrives
    /// over a connection.
    #[inline]
    pub(crate) fn refuses(self, cx: &Context<'_>, plane: Plane, update: &Update<'_>) -> bool {
        self == Self::All && plane == Plane::Datagram && needs_proof(cx.table, update)
    }

    /// Returns whether `update` must be forwarded over connections: certificates are in use, and it
    /// ends, replaces or moves a member, so peers may refuse it in a datagram. Call this before the
    /// claim is applied to the table.
    #[inline]
    pub(crate) fn passes_on(self, cx: &Context<'_>, update: &Update<'_>) -> bool {
        self != Self::Nobody && needs_proof(cx.table, update)
    }

    /// Returns whether to drop a payload because it is a datagram from an evicted process, and all
    /// members have certificates. With a revoked certificate, that process cannot learn of its
    /// eviction. The missing replies show it that it is cut off.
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

/// Returns whether `update` needs a sender proven by a certificate: it would end a known member's
/// run, replace that run, or change its address.
fn needs_proof(table: &Table, update: &Update<'_>) -> bool {
    let Some(slot) = table.find(update.id) else { return false };
    let known = table.get(slot);
    let claim = rank(update);

    // A claim that moves the run needs proof. For another member, only later details can do that.
    // For the local node, any other address counts.
    let is_elsewhere = update.details.as_ref().is_some_and(|details| {
        let is_announcement = slot == LOCAL || details.incarnation > known.details;
        details.addr != table.addr(slot) && is_announcement
    });
    if update.epoch == known.epoch && is_elsewhere {
        return true;
    }

    let ends_run = match update.state {
        State::Alive | State::Suspect => false,
        // A reported death only starts a suspicion, which the member can refute (§4.5.1). A
        // member's own claim to be in quarantine takes effect at once (§4.16).
        State::Dead => is_own_word(update.id, update.cause, &update.accusers),
        State::Left => true,
    };

    // A large jump could use up the run's incarnations, which also ends the run (§1.3).
    let ahead = claim.incarnation.get().saturating_sub(known.incarnation.get());
    let is_leap = ahead > INCARNATIONS_AHEAD_MAX;

    claim > known.rank() && (claim.epoch != known.epoch || ends_run || is_leap)
}
