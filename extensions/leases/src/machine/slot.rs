//! [`Slot`]: when a holder asks for one slot, and when it gives the slot up.

use std::collections::{BTreeMap, VecDeque};
use std::mem;
use std::time::Duration;

use chinwag::NodeId;
use chinwag::protocol::rng::Rng;
use chinwag::protocol::time::{Instant, Now, nanos};

use super::acquisition::{Acquisition, Phase, Response};
use super::outbox::VoterOutbox;
use super::{Ask, Event, LeaseId, Quorum, Term, Verdict};

/// The state that all slots of one holder share.
#[derive(Debug)]
pub(super) struct Common {
    pub(super) term: Term,
    pub(super) rng: Rng,
    pub(super) outboxes: BTreeMap<NodeId, VoterOutbox>,
    pub(super) events: VecDeque<Event>,
    pub(super) is_competing: bool,
    /// The end of the current random pause before new attempts. All slots use the same time, so
    /// that their attempts travel in one message.
    pub(super) pause_until: Instant,
}

impl Common {
    pub(super) fn release(&mut self, lease_id: LeaseId) {
        for outbox in self.outboxes.values_mut() {
            outbox.queued.insert(lease_id, Ask::Release);
        }
    }

    /// Marks a held lease as ending (rule 7).
    pub(super) fn end(&mut self, now: Instant, lease: &mut Acquisition) {
        lease.phase = Phase::Ending(now + self.term.ending_max());
        self.events.push_back(Event::Ending(lease.lease_id));
    }

    /// Returns the time at which a slot may be requested again: the end of the current pause, or of
    /// a new random pause of at most an eighth of the term (rule 1).
    pub(super) fn pause(&mut self, now: Instant) -> Instant {
        if self.pause_until <= now {
            let pause = 1 + self.rng.below_u64(nanos(self.term.window()));
            self.pause_until = now + Duration::from_nanos(pause);
        }
        self.pause_until
    }
}

#[derive(Debug, Default)]
pub(super) struct Slot {
    /// Whether this node is the slot's first owner (the highest-ranked competing node), and so
    /// should hold the slot.
    is_wanted: bool,
    /// Whether the slot has become wanted since the last [`Slot::advance`].
    is_newly_wanted: bool,
    pub(super) attempt: Option<Acquisition>,
    /// This node's leases on the slot: at most one that is held, plus any being handed over.
    pub(super) leases: Vec<Acquisition>,
    /// The previous holder's lease that this node is trying to take over, and the deadline for
    /// that.
    pub(super) heir_of: Option<(LeaseId, Instant)>,
    /// The token of this node's latest lease, and the lease that it has inherited from, if any.
    pub(super) latest: (u64, Option<LeaseId>),
    /// The node that a voter has named when it refused this node's last attempt.
    pub(super) held_by: Option<NodeId>,
    pub(super) ask_at: Instant,
    /// A fencing token for the next attempt, which a voter suggested when it refused the last one.
    offered: Option<u64>,
}

impl Slot {
    /// Records whether this node is the slot's first owner.
    pub(super) fn want(&mut self, is_wanted: bool) {
        self.is_newly_wanted |= is_wanted && !self.is_wanted;
        self.is_wanted = is_wanted;
    }

    /// Applies the slot's timers: ends leases, undoes a failed attempt, and starts a new one if
    /// due. `number` is the slot's number.
    pub(super) fn advance(&mut self, now: Now, number: u32, quorum: &Quorum, common: &mut Common) {
        self.leases.retain_mut(|lease| advance_lease(lease, now, quorum, common));

        // A takeover ends at its deadline, or when this node stops competing.
        if let Some((_, until)) = self.heir_of
            && (now.mono >= until || !common.is_competing)
        {
            self.heir_of = None;
            self.undo(now.mono, common);
            common.events.push_back(Event::NotInherited(number));
        }

        // A successful attempt has become a lease, so one that all voters have answered has failed.
        let has_failed = |attempt: &mut Acquisition| !attempt.lasts(now) || attempt.is_answered();
        if !self.is_asking() || self.attempt.as_mut().is_some_and(has_failed) {
            self.undo(now.mono, common);
        }

        let is_newly_wanted = mem::take(&mut self.is_newly_wanted);
        if is_newly_wanted && self.heir_of.is_none() && !self.leases.is_empty() {
            // This node may still have state to offer to itself, which a plain attempt would lose.
            self.ask_at = now.mono + common.term.window();
        }

        if !self.is_asking() {
            self.held_by = None;
        } else if self.attempt.is_none() && now.mono >= self.ask_at {
            self.begin_attempt(now, number, common);
        }
    }

    fn begin_attempt(&mut self, now: Now, number: u32, common: &mut Common) {
        let (ask, least) = match self.heir_of {
            Some((LeaseId { id, token, .. }, _)) => {
                (Ask::Inherit { id, token }, token.saturating_add(1))
            }
            None => (Ask::Attempt, 0),
        };
        let token = self.offered.take().unwrap_or(now.wall.as_micros()).max(least);
        let lease_id = LeaseId { slot: number, id: common.rng.next_u64(), token };

        let mut voters = Vec::new();
        for (voter, outbox) in common.outboxes.iter_mut().filter(|(_, outbox)| !outbox.is_failing) {
            outbox.queued.insert(lease_id, ask);
            voters.push(*voter);
        }

        self.attempt = Some(Acquisition::attempt(now, common.term, lease_id, &voters));
    }

    /// Returns whether this node requests the slot.
    pub(super) fn is_asking(&self) -> bool {
        let is_free = self.leases.iter().all(|lease| lease.phase == Phase::Unreserved);
        self.heir_of.is_some() || (self.is_wanted && is_free)
    }

    /// Returns the healthy lease of this slot, if another node should hold it.
    pub(super) fn misplaced(&mut self, now: Instant) -> Option<&mut Acquisition> {
        if self.is_wanted {
            return None;
        }

        let can_move = |it: &&mut Acquisition| it.phase == Phase::Held && now >= it.stays_until;
        self.leases.iter_mut().find(can_move)
    }

    /// Cancels the current attempt to acquire the slot, if any, at each voter that may have granted
    /// it, and schedules the next attempt.
    pub(super) fn undo(&mut self, now: Instant, common: &mut Common) {
        let Some(attempt) = self.attempt.take() else { return };

        let mut offers = Vec::new();
        for vote in &attempt.votes {
            match vote.reply {
                Response::Said(Verdict::Token(token)) => offers.push(token),
                Response::Awaited | Response::Lost | Response::Said(Verdict::Granted) => {
                    common.outboxes.entry(vote.voter).and_modify(|it| it.undo(attempt.lease_id));
                }
                Response::Said(_) => {}
            }
        }

        self.offered =
            if offers.is_empty() { None } else { Some(offers[common.rng.index(offers.len())]) };

        self.ask_at = if self.heir_of.is_some() {
            // Retry a hand-over quickly: no other node competes, and the slot is unused meanwhile.
            now + common.term.window() / 16
        } else {
            common.pause(now)
        };
    }

    /// Returns the times at which [`Slot::advance`] should run. Some may be in the past.
    pub(super) fn deadlines(&self, term: Term) -> impl Iterator<Item = Instant> {
        let of_lease = move |lease: &Acquisition| {
            let own = match lease.phase {
                Phase::Held => Some(lease.until - term.0 / 4),
                Phase::Ending(at) => Some(at),
                Phase::Attempt | Phase::Reserved | Phase::Unreserved => None,
            };
            own.into_iter().chain([lease.until])
        };

        let asks = self.is_asking().then_some(self.ask_at).into_iter();
        let acquisitions = self.leases.iter().chain(&self.attempt).flat_map(of_lease);
        let takeover = self.heir_of.map(|(_, until)| until);
        asks.chain(takeover).chain(acquisitions)
    }
}

/// Marks `lease` as ending (to be given up soon) if it is about to expire, has an outdated fencing
/// token, or this node no longer competes. Returns `false` once it has been ending for too long:
/// remove it then.
fn advance_lease(lease: &mut Acquisition, now: Now, quorum: &Quorum, common: &mut Common) -> bool {
    let lease_id = lease.lease_id;
    let lasts = lease.lasts(now);

    let expires_soon = now.mono + common.term.0 / 4 >= lease.until;
    let is_failing = expires_soon || lease.is_outranked(quorum);
    if lease.phase == Phase::Held && (is_failing || !common.is_competing) {
        common.end(now.mono, lease);
    }

    if !lasts && !lease.has_lapsed {
        lease.has_lapsed = true;
        // A lease that is being handed over expires once the next holder has won. That is no loss.
        if !lease.is_passed() {
            common.events.push_back(Event::Lapsed(lease_id));
        }
    }

    // An overdue lease that has lapsed is removed without a release (rule 4).
    let is_overdue = matches!(lease.phase, Phase::Ending(at) if now.mono >= at);
    if is_overdue && lasts {
        common.release(lease_id);
        common.events.push_back(Event::Overdue(lease_id));
    }
    !is_overdue
}
