//! [`Voter`]: the state machine that grants slots to holders.

use std::collections::BTreeMap;

use chinwag::NodeId;
use chinwag::protocol::time::{Instant, Now, WallTime};

use super::record::{AskContext, Record, Renewal, VoterGrant};
use super::{Answer, Ask, LeaseId, Quorum, Request, Term, Verdict, VoterState, stretched};
use crate::limits::{NAME_LEN_MAX, SLOTS_MAX, VOTER_NAMES_MAX};

/// The state machine that grants slots at one voter, for all lease names. It has no timers, and
/// keeps nothing across a restart.
#[derive(Debug)]
pub struct Voter {
    term: Term,
    started: Now,
    /// The value of [`Answer::run`].
    run: u64,
    /// The floor of a new name. It is at least as high as every token that the voter has forgotten,
    /// by a restart or by evicting a name.
    floor: u64,
    /// The highest wall time seen. Fencing tokens more than half a term ahead of it are refused. It
    /// never falls, so that tokens can still rise after the clock was set back.
    wall_max: WallTime,
    /// The highest token of a lease that is known to have begun, under any name.
    begun: u64,
    names: BTreeMap<String, Records>,
}

/// A voter's record of one lease name: its number of slots, and the state of each requested slot.
#[derive(Debug)]
struct Records {
    count: u32,
    /// The voter's floor when it first heard of the name.
    floor: u64,
    slots: BTreeMap<u32, Record>,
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
    /// Returns a voter that starts at `now`. `run` must be random.
    pub fn new(now: Now, term: Term, run: u64) -> Self {
        let floor = (now.wall + term.0).as_micros(); // rule 6
        Self {
            term,
            started: now,
            run,
            floor,
            wall_max: now.wall,
            begun: 0,
            names: BTreeMap::new(),
        }
    }

    /// Decides each ask of `request`, in order, for the lease `name` with `count` slots. With an
    /// empty name, it only reports its state. `quorum` is that of the voter's own node.
    ///
    /// # Errors
    /// See [`VoterError`].
    pub fn handle_request(
        &mut self,
        now: Now,
        quorum: &Quorum,
        from: NodeId,
        (name, count): (&str, u32),
        request: &Request,
    ) -> Result<Answer, VoterError> {
        let mut verdicts = Vec::new();
        if !name.is_empty() {
            self.make_room(now.mono, name, count)?;
            if !request.asks.is_empty() {
                verdicts = self.decide(now, from, (name, count), request);
            }
        }

        let run = self.can_renew(now.mono).then_some(self.run);
        Ok(Answer { run, state: self.state(now), lists: quorum.lists_to_pass_on(), verdicts })
    }

    fn decide(
        &mut self,
        now: Now,
        from: NodeId,
        (name, count): (&str, u32),
        request: &Request,
    ) -> Vec<Verdict> {
        let can_renew = self.can_renew(now.mono);
        let given = self.ask_context(now, request);
        let until = now.mono + stretched(self.term.0);
        let names_run = request.run == Some(self.run);
        let renewal = if names_run { Renewal::Confirming } else { Renewal::Plain }; // rule 9

        let new = || Records { count, floor: self.floor, slots: BTreeMap::new() };
        let Records { floor, slots, .. } = self.names.entry(name.to_owned()).or_insert_with(new);

        let mut verdicts = Vec::with_capacity(request.asks.len());
        for &(ask, lease_id) in &request.asks {
            if lease_id.slot >= count {
                verdicts.push(Verdict::Refused);
                continue;
            }

            let record = slots.entry(lease_id.slot).or_insert_with(|| Record::new(*floor));
            let grant = VoterGrant { lease_id, to: from, until };
            if matches!(ask, Ask::Release | Ask::Renew | Ask::Reserve) {
                self.begun = self.begun.max(lease_id.token);
            }

            let verdict = match ask {
                Ask::Undo => record.undo(lease_id),
                Ask::Release => record.release(lease_id),
                Ask::Renew | Ask::Reserve if !can_renew => Verdict::Refused,
                Ask::Renew => record.renew(now.mono, grant, renewal),
                Ask::Reserve => record.renew(now.mono, grant, Renewal::Plain),
                Ask::Attempt => record.attempt(grant, given),
                Ask::Inherit { id, token } => {
                    record.inherit(LeaseId { id, token, ..lease_id }, grant, given)
                }
            };
            verdicts.push(verdict);
        }
        verdicts
    }

    /// Advances `wall_max`, and returns the facts that decide the attempts of `request`.
    fn ask_context(&mut self, now: Now, request: &Request) -> AskContext {
        let has_waited = self.has_waited(now.mono);
        self.wall_max = self.wall_max.max(now.wall);
        if has_waited {
            // Tokens above the floor must be possible, even if the wall clock was set back.
            self.wall_max = self.wall_max.max(self.started.wall + self.term.0);
        }

        let token_max = (self.wall_max + self.term.0 / 2).as_micros(); // rule 6
        AskContext { now, has_waited, token_max, is_stable: request.is_stable }
    }

    /// Checks that the voter can track the lease `name` with `count` slots. To make that possible,
    /// it evicts names without an unexpired grant: all of them if the table is full, or only `name`
    /// if that is recorded with another count.
    fn make_room(&mut self, now: Instant, name: &str, count: u32) -> Result<(), VoterError> {
        if name.len() > NAME_LEN_MAX || count > SLOTS_MAX {
            return Err(VoterError::TooLarge);
        }
        let Err(error) = self.check_room(name, count) else { return Ok(()) };

        let is_full = error == VoterError::TooManyNames;
        self.names.retain(|other, Records { slots, .. }| {
            let may_evict = is_full || other == name;
            if !may_evict || slots.values().any(|record| record.holder(now).is_some()) {
                return true;
            }

            // The voter forgets the name's tokens, so later ones must exceed them all (rule 6).
            self.floor = slots.values().map(Record::highest).fold(self.floor, u64::max);
            self.run = self.run.wrapping_add(1); // rule 9
            false
        });

        self.check_room(name, count)
    }

    /// Checks that the voter can track the lease `name` with `count` slots without an eviction.
    fn check_room(&self, name: &str, count: u32) -> Result<(), VoterError> {
        match self.names.get(name) {
            Some(records) if records.count != count => Err(VoterError::CountDiffers(records.count)),
            None if self.names.len() >= VOTER_NAMES_MAX => Err(VoterError::TooManyNames),
            _ => Ok(()),
        }
    }

    fn can_renew(&self, now: Instant) -> bool {
        now >= self.started.mono + stretched(self.term.window()) // rule 5
    }

    fn has_waited(&self, now: Instant) -> bool {
        now >= self.started.mono + stretched(self.term.0) // rule 5
    }

    /// Returns whether the voter grants new leases.
    pub fn state(&self, now: Now) -> VoterState {
        let wall_max = self.wall_max.max(now.wall);
        let is_behind = (wall_max + self.term.0).as_micros() < self.begun;

        if !self.has_waited(now.mono) {
            VoterState::Starting
        } else if is_behind || now.wall < self.started.wall + self.term.0 / 2 {
            VoterState::ClockSetBack
        } else {
            VoterState::Ready
        }
    }

    /// Returns each name that the voter has a record of, with its number of slots.
    pub fn names(&self) -> impl Iterator<Item = (&str, u32)> {
        self.names.iter().map(|(name, records)| (name.as_str(), records.count))
    }

    /// Returns the unexpired grants of `name` with their nodes, in the order of the slots.
    pub fn grants(&self, now: Instant, name: &str) -> Vec<(LeaseId, NodeId)> {
        let Some(records) = self.names.get(name) else { return Vec::new() };
        let grants = records.slots.values().filter_map(|record| record.holder(now));
        grants.map(|grant| (grant.lease_id, grant.to)).collect()
    }
}
