//! [`Voter`]: the machine that grants slots.

use std::collections::BTreeMap;

use chinwag::protocol::time::{Instant, Now, WallTime};

use super::{Answer, Ask, Term, Ticket, Verdict};
use crate::limits::{NAME_LEN_MAX, SLOTS_MAX, VOTER_NAMES_MAX};

/// One voter's grants, for all names. It has no timers, and a restart begins with a new one.
#[derive(Debug)]
pub struct Voter {
    term: Term,
    started: Instant,
    /// No token up to this one is granted. It covers all tokens that the voter has forgotten.
    floor: u64,
    /// The latest wall time so far, so that tokens can still rise after the clock was set back.
    wall_max: WallTime,
    names: BTreeMap<String, Grants>,
}

/// The slots of one name.
#[derive(Debug)]
struct Grants {
    count: u32,
    slots: BTreeMap<u32, Slot>,
}

#[derive(Debug, Default)]
struct Slot {
    grant: Option<Grant>,
    /// The highest token of an attempt that was granted and not undone.
    highest: u64,
    /// All leases with a token up to this one are over.
    ended: u64,
    /// `grant` and `highest` before the attempt that has the grant now, in case it is undone.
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
    /// The name or the count is beyond its limit.
    #[error("a name has at most {NAME_LEN_MAX} bytes and {SLOTS_MAX} slots")]
    TooLarge,
    /// With another count, keys would lie in other slots and could have two holders.
    #[error("another node holds leases of this name with a count of {0} slots")]
    CountDiffers(u32),
    /// The voter has no room for another name.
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

    /// Decides `asks` for the `count` slots of `name`, in their order. The empty name has none.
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

    /// Forgets idle names that are in the way of `name` with `count` slots.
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

    /// Grants an attempt in place of the lease with the id `of`, or of none. `tokens` has the
    /// voter's floor, and the highest token that it accepts now.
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
