//! [`Voter`]: the state machine that grants slots to holders.

use std::collections::BTreeMap;

use chinwag::protocol::time::{Instant, Now, WallTime};

use super::{Answer, Ask, Term, Ticket, Verdict};
use crate::limits::{NAME_LEN_MAX, SLOTS_MAX, VOTER_NAMES_MAX};

/// The state machine that grants slots at one voter, for all lease names. It has no timers, and
/// keeps nothing across a restart.
#[derive(Debug)]
pub struct Voter {
    term: Term,
    started: Instant,
    /// The fencing token that every new lease must exceed. It is at least as high as every token
    /// that the voter has forgotten, by a restart or by evicting a name.
    floor: u64,
    /// The highest wall time seen, and at least the start time plus one term. Fencing tokens more
    /// than half a term ahead of it are refused. It never falls, so that tokens can still rise
    /// after the clock was set back.
    wall_max: WallTime,
    names: BTreeMap<String, Grants>,
}

/// A voter's record of one lease name: its number of slots, and the state of each requested slot.
#[derive(Debug)]
struct Grants {
    count: u32,
    slots: BTreeMap<u32, Slot>,
}

#[derive(Debug, Default)]
struct Slot {
    grant: Option<Grant>,
    /// The highest fencing token of an attempt that was granted and not undone.
    highest: u64,
    /// The fencing token up to which all leases of the slot have ended. Their renewals are refused.
    ended: u64,
    /// The values of `grant` and `highest` before the latest granted attempt. They are restored if
    /// that attempt is undone.
    before: Option<(Option<Grant>, u64)>,
}

#[derive(Clone, Copy, Debug)]
struct Grant {
    ticket: Ticket,
    until: Instant,
}

/// The reason why a voter refuses a whole message. It has granted nothing then.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum VoterError {
    /// The lease name is too long, or has too many slots.
    #[error("a name has at most {NAME_LEN_MAX} bytes and {SLOTS_MAX} slots")]
    TooLarge,
    /// The name has unexpired grants with this other number of slots. With two different counts, a
    /// key would map to two slots and could have two holders.
    #[error("another node holds leases of this name with a count of {0} slots")]
    CountDiffers(u32),
    /// The voter already has unexpired grants for the maximum number of names.
    #[error("leases of {VOTER_NAMES_MAX} names are held already (`VOTER_NAMES_MAX`)")]
    TooManyNames,
}

impl Voter {
    /// Returns a voter that starts at `now`.
    pub fn new(now: Now, term: Term) -> Self {
        let wall_max = now.wall + term.0;
        let floor = wall_max.as_micros(); // rule 6
        Self { term, started: now.mono, floor, wall_max, names: BTreeMap::new() }
    }

    /// Decides each request in `asks`, in order, for the lease `name` with `count` slots, and
    /// returns the verdicts. With an empty name, it only reports whether the voter is ready.
    ///
    /// # Errors
    /// See [`VoterError`].
    pub fn handle_asks(
        &mut self,
        now: Now,
        (name, count): (&str, u32),
        asks: &[(Ask, Ticket)],
    ) -> Result<Answer, VoterError> {
        let age = now.mono.since(self.started);
        let (can_renew, is_ready) = (age >= self.term.window(), age >= self.term.0); // rule 5
        if !name.is_empty() {
            self.make_room(now.mono, name, count)?;
        }
        if name.is_empty() || asks.is_empty() {
            return Ok(Answer { is_ready, verdicts: Vec::new() });
        }
        self.wall_max = self.wall_max.max(now.wall);
        let tokens = (self.floor, (self.wall_max + self.term.0 / 2).as_micros());
        let new = || Grants { count, slots: BTreeMap::new() };
        let slots = &mut self.names.entry(name.to_owned()).or_insert_with(new).slots;
        let decide = |&(ask, ticket): &(Ask, Ticket)| {
            if ticket.slot >= count {
                return Verdict::Refused;
            }
            let slot = slots.entry(ticket.slot).or_default();
            let grant = Grant { ticket, until: now.mono + self.term.0 };
            match ask {
                Ask::Undo => slot.undo(ticket),
                Ask::Release => slot.release(ticket),
                Ask::Renew if can_renew => slot.renew(now.mono, grant),
                Ask::Attempt if is_ready => slot.attempt(now, None, grant, tokens),
                Ask::Inherit(of) if is_ready => slot.attempt(now, Some(of), grant, tokens),
                Ask::Renew | Ask::Attempt | Ask::Inherit(_) => Verdict::Refused,
            }
        };
        Ok(Answer { is_ready, verdicts: asks.iter().map(decide).collect() })
    }

    /// Checks that the voter can track the lease `name` with `count` slots. To make that possible,
    /// it evicts names without an unexpired grant: all of them if the table is full, or only `name`
    /// if that is recorded with another count.
    fn make_room(&mut self, now: Instant, name: &str, count: u32) -> Result<(), VoterError> {
        if name.len() > NAME_LEN_MAX || count > SLOTS_MAX {
            return Err(VoterError::TooLarge);
        }
        let has_room = |names: &BTreeMap<String, Grants>| match names.get(name) {
            Some(grants) if grants.count != count => Err(VoterError::CountDiffers(grants.count)),
            None if names.len() >= VOTER_NAMES_MAX => Err(VoterError::TooManyNames),
            _ => Ok(()),
        };
        has_room(&self.names).or_else(|error| {
            self.names.retain(|other, grants| {
                let is_kept = (other != name && error != VoterError::TooManyNames)
                    || grants.slots.values().any(|slot| slot.holder(now).is_some());
                if !is_kept {
                    self.floor = grants.slots.values().map(Slot::floor).fold(self.floor, u64::max);
                }
                is_kept
            });
            has_room(&self.names)
        })
    }
}

impl Slot {
    fn holder(&self, now: Instant) -> Option<Ticket> {
        self.grant.filter(|grant| now < grant.until).map(|grant| grant.ticket)
    }

    fn floor(&self) -> u64 {
        self.highest.max(self.ended)
    }

    /// Decides a request for a new lease, and stores `grant` if it is granted.
    ///
    /// `of` is the id of the lease to replace, or `None` if the slot must be vacant. `tokens` holds
    /// the voter's bounds for fencing tokens: the lower (exclusive) and the upper (inclusive).
    fn attempt(&mut self, now: Now, of: Option<u64>, grant: Grant, tokens: (u64, u64)) -> Verdict {
        let holder = self.holder(now.mono);
        if holder.map(|it| it.id) != of || holder.is_some_and(|it| it.token < self.highest) {
            return Verdict::Refused; // rules 2 and 8
        }
        let (token, floor) = (grant.ticket.token, tokens.0.max(self.floor()));
        if token <= floor || token > tokens.1 {
            return Verdict::Token(floor.saturating_add(1).max(now.wall.as_micros())); // rule 6
        }
        self.before = Some((self.grant.replace(grant), self.highest));
        self.highest = token;
        Verdict::Granted
    }

    fn renew(&mut self, now: Instant, grant: Grant) -> Verdict {
        if grant.ticket.token <= self.ended {
            return Verdict::Superseded;
        }
        self.ended = grant.ticket.token - 1;
        if self.holder(now).is_some_and(|holder| holder != grant.ticket) {
            return Verdict::Refused; // rule 2
        }
        (self.grant, self.before) = (Some(grant), None);
        if self.highest > grant.ticket.token { Verdict::Outranked } else { Verdict::Granted }
    }

    fn undo(&mut self, ticket: Ticket) -> Verdict {
        if self.grant.is_some_and(|grant| grant.ticket == ticket) {
            (self.grant, self.highest) = self.before.take().unwrap_or((None, self.highest));
        }
        Verdict::Granted
    }

    fn release(&mut self, ticket: Ticket) -> Verdict {
        self.ended = self.ended.max(ticket.token);
        let replaced = self.before.as_mut().map(|(grant, _)| grant);
        for grant in replaced.into_iter().chain([&mut self.grant]) {
            grant.take_if(|grant| grant.ticket == ticket); // rule 4
        }
        Verdict::Granted
    }
}
