//! Handles claims that name another run or another address than a known member's record
//! (`docs/protocol.md` §4.9).

use crate::membership::claims::holder::{Answers, Case, Decision, IdHolder, Voice, decide};
use crate::membership::claims::{Changed, ClaimOutcome, Claims, Effect};
use crate::membership::shared::speaker::{Via, rank};
use crate::membership::table::ring::Slot;
use crate::wire::update::Update;

impl Claims {
    /// Returns whether `update` carries an address, and names another epoch (process start) or
    /// address than the record in `slot`. Two processes may then compete for one id.
    #[inline]
    pub(super) fn is_disputed(&self, slot: Slot, update: &Update<'_>) -> bool {
        let Some(details) = &update.details else { return false };
        update.epoch != self.table.get(slot).epoch || details.addr != self.table.addr(slot)
    }

    /// Compares the claim `update` with the table's record of the same id. From the result,
    /// `decide` chooses which process keeps that id (§4.9).
    pub(crate) fn case(&self, update: &Update<'_>, via: Via) -> Case {
        let slot = self.table.find(update.id);
        let record = slot.map(|slot| self.table.get(slot));
        let details = update.details.as_ref();

        let held = match record {
            None => IdHolder::Nobody,
            Some(record) if record.state.is_live() => IdHolder::Live,
            Some(_) => IdHolder::Gone,
        };
        let order = match record {
            Some(record) => update.epoch.cmp(&record.epoch),
            None => core::cmp::Ordering::Greater,
        };
        let is_same_address =
            slot.zip(details).is_some_and(|(slot, details)| details.addr == self.table.addr(slot));
        let is_later_word = record
            .zip(details)
            .is_some_and(|(record, details)| details.incarnation > record.details);

        // §4.9 trusts only two sources more than gossip: the claimant's own request for the table,
        // and an exchange over a live member's connection.
        let voice = match via {
            Via::FirstHand => Voice::Claimant,
            Via::MemberTransfer => Voice::Member,
            Via::Gossip | Via::Link | Via::Transfer | Via::FirstTransfer | Via::Decided => {
                Voice::Anybody
            }
        };

        Case { held, order, is_same_address, is_live: update.state.is_live(), is_later_word, voice }
    }

    /// Judges a claim that names another epoch (process start) or address than the record in
    /// `slot`, before any ping is sent. Returns `true` if the claim is refused or set aside for an
    /// address check, and `false` if the caller should merge it.
    #[cold]
    pub(super) fn dispute(
        &mut self,
        slot: Slot,
        update: &Update<'_>,
        via: Via,
        changed: &mut Changed,
    ) -> bool {
        let decision = decide(self.case(update, via), Answers::default());
        if decision == Decision::Merge {
            // The claim puts the held run at another address without newer details. That address is
            // ignored, and the claim must not raise the record's rank either.
            let is_greater = rank(update) > self.table.get(slot).rank();
            let is_moved = update.epoch == self.table.get(slot).epoch && is_greater;
            if is_moved {
                changed.outcome = ClaimOutcome::Refused;
            }
            return is_moved;
        }

        // A claim with malformed metadata is refused now, because no answer could make it valid.
        let has_valid_details = match &update.details {
            Some(details) => self.sound_metadata(details, changed).is_some(),
            None => false,
        };
        if has_valid_details && decision == Decision::Ask {
            changed.outcome = ClaimOutcome::Other;
            changed.effects.push(Effect::Ask(via));
        } else {
            changed.outcome = ClaimOutcome::Refused;
        }
        true
    }
}
