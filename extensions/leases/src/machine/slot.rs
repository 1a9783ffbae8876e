//! [`Slot`]: when a holder asks for one slot, and when it gives the slot up.

use std::collections::VecDeque;
use std::time::Duration;

use chinwag::protocol::rng::Rng;
use chinwag::protocol::time::{Instant, Now, nanos};

use super::line::Line;
use super::tenure::{Phase, Reply, Tenure};
use super::{Ask, Event, Term, Ticket, Verdict};

/// The state that all slots of one holder share.
#[derive(Debug)]
pub(super) struct Common {
    pub(super) term: Term,
    pub(super) rng: Rng,
    pub(super) lines: Vec<Line>,
    pub(super) events: VecDeque<Event>,
    pub(super) is_competing: bool,
    /// The end of the current random pause before new attempts. All slots use the same time, so
    /// that their attempts travel in one message.
    pub(super) pause_until: Instant,
}

impl Common {
    pub(super) fn ask_all(&mut self, ask: Ask, ticket: Ticket) {
        self.lines.iter_mut().for_each(|line| _ = line.queued.insert(ticket, ask));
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
    pub(super) is_wanted: bool,
    pub(super) attempt: Option<Tenure>,
    /// This node's leases on the slot: at most one that is held, plus any being handed over.
    pub(super) leases: Vec<Tenure>,
    /// The previous holder's lease that this node is trying to take over, and the deadline for
    /// that.
    pub(super) heir_of: Option<(Ticket, Instant)>,
    pub(super) ask_at: Instant,
    /// A fencing token for the next attempt, which a voter suggested when it refused the last one.
    offered: Option<u64>,
}

impl Slot {
    /// Applies the slot's timers: ends leases, undoes a failed attempt, and starts a new one if
    /// due.
    ///
    /// `number` is the slot's number. `can_move` says whether a majority of the voters grants new
    /// leases. Only then is a lease ended because another node should hold it.
    pub(super) fn advance(&mut self, now: Now, number: u32, can_move: bool, common: &mut Common) {
        let is_misplaced = !self.is_wanted && can_move;
        self.leases.retain_mut(|lease| advance_lease(lease, now.mono, is_misplaced, common));
        let is_late = |(_, until): &mut (Ticket, Instant)| now.mono >= *until;
        if self.heir_of.take_if(|heir| is_late(heir) || !common.is_competing).is_some() {
            self.undo(now.mono, common);
            common.events.push_back(Event::NotInherited(number));
        }
        let has_failed = |attempt: &Tenure| now.mono >= attempt.until || attempt.is_answered();
        if !self.is_asking() || self.attempt.as_ref().is_some_and(has_failed) {
            self.undo(now.mono, common);
        }
        if self.is_asking() && self.attempt.is_none() && now.mono >= self.ask_at {
            let (ask, least) = match self.heir_of {
                Some((before, _)) => (Ask::Inherit(before.id), before.token.saturating_add(1)),
                None => (Ask::Attempt, 0),
            };
            let token = self.offered.take().unwrap_or(now.wall.as_micros()).max(least);
            let ticket = Ticket { slot: number, id: common.rng.next_u64(), token };
            self.attempt = Some(Tenure::attempt(now.mono, common.term, ticket, common.lines.len()));
            common.ask_all(ask, ticket);
        }
    }

    pub(super) fn is_asking(&self) -> bool {
        self.heir_of.is_some() || (self.is_wanted && self.leases.is_empty())
    }

    /// Cancels the current attempt to acquire the slot, if any, at each voter that may have granted
    /// it, and schedules the next attempt.
    pub(super) fn undo(&mut self, now: Instant, common: &mut Common) {
        let Some(attempt) = self.attempt.take() else { return };
        let mut offers = Vec::new();
        for (line, vote) in common.lines.iter_mut().zip(&attempt.votes) {
            match vote.reply {
                Reply::Said(Verdict::Token(token)) => offers.push(token),
                Reply::Said(Verdict::Refused) => {}
                _ => line.undo(attempt.ticket),
            }
        }
        self.offered = (!offers.is_empty()).then(|| offers[common.rng.index(offers.len())]);
        // Retry a hand-over quickly: no other node competes, and the slot is unused meanwhile.
        let soon = self.heir_of.map(|_| now + common.term.window() / 16);
        self.ask_at = soon.unwrap_or_else(|| common.pause(now));
    }

    /// Returns the times at which [`Slot::advance`] should run. Some may be in the past.
    pub(super) fn deadlines(&self, term: Term) -> impl Iterator<Item = Instant> {
        let of_lease = move |lease: &Tenure| {
            let own = match lease.phase {
                Phase::Held => Some([lease.until - term.0 / 4, lease.began + term.window()]),
                Phase::Ending(at) => Some([at; 2]),
                Phase::Attempt | Phase::Passing => None,
            };
            own.into_iter().flatten().chain([lease.until])
        };
        let asks = self.is_asking().then_some(self.ask_at).into_iter();
        let tenures = self.leases.iter().chain(&self.attempt).flat_map(of_lease);
        asks.chain(self.heir_of.map(|(_, until)| until)).chain(tenures)
    }
}

/// Marks `lease` as ending (to be given up soon) if it should move, is about to expire, has an
/// outdated fencing token, or this node no longer competes. Releases it at the voters once it has
/// expired or has been ending for too long. Returns `false` in the last case: remove it then.
///
/// `is_misplaced` says that another node should hold the slot.
fn advance_lease(
    lease: &mut Tenure,
    now: Instant,
    is_misplaced: bool,
    common: &mut Common,
) -> bool {
    let (term, ticket) = (common.term, lease.ticket);
    // After a hand-over, this node's member list may be older than the previous holder's. So a new
    // lease is not moved again for one window `W`.
    let should_move = is_misplaced && now >= lease.began + term.window();
    let is_failing = now + term.0 / 4 >= lease.until || lease.is_outranked();
    if lease.phase == Phase::Held && (should_move || is_failing || !common.is_competing) {
        lease.phase = Phase::Ending(now + term.ending_max()); // rule 7
        common.events.push_back(Event::Ending(ticket));
    }
    if now >= lease.until && !lease.has_lapsed {
        lease.has_lapsed = true;
        common.ask_all(Ask::Release, ticket);
        // A lease that is being handed over expires once the next holder has won. That is no loss.
        common.events.extend((lease.phase != Phase::Passing).then_some(Event::Lapsed(ticket)));
    }
    let is_overdue = matches!(lease.phase, Phase::Ending(at) if now >= at);
    if is_overdue {
        common.ask_all(Ask::Release, ticket);
        common.events.extend((!lease.has_lapsed).then_some(Event::Overdue(ticket)));
    }
    !is_overdue
}
