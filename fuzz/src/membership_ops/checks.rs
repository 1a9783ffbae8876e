//! [`Checks`]: the test's copy of the machine's address checks. A check pings the claimed run and
//! the held run (the one in the table) to decide a claim (`docs/protocol.md` §4.9.1).

use std::net::SocketAddr;
use std::time::Duration;

use chinwag_core::__driver::membership::CHECK_TRIES;
use chinwag_core::membership::{Cause, Member};
use chinwag_core::time::Instant;

use super::{Ping, Story, TURNS_MAX};
use crate::log;
use crate::model::{self, ModelOutcome, Nanos, Origin, Record, Verdict};
use crate::packet::{Claim, Message, Run};

/// The ping of one run at one address.
#[derive(Clone, Copy, Debug)]
pub(super) struct Side {
    pub(super) seq: u32,
    pub(super) run: Run,
    addr: SocketAddr,
    pub(super) has_answered: bool,
}

impl Side {
    fn answer(side: Option<Self>, is_over: bool) -> Option<bool> {
        match side {
            Some(side) if side.has_answered => Some(true),
            _ => is_over.then_some(false),
        }
    }
}

/// The address check of one claim.
#[derive(Clone, Debug)]
pub(super) struct Check {
    /// The id and epoch that the claim is about.
    pub(super) run: model::Run,
    pub(super) claimed: Option<Side>,
    pub(super) held: Option<Side>,
    pub(super) ends: Instant,
    /// The time at which the pings are repeated.
    next_at: Instant,
    /// The held run's record at the last decision, while the claim waits for that silent run.
    pub(super) waits_on: Option<Record>,
    /// Whether a node with another id has reported the claimed run.
    is_reported: bool,
    /// Whether the machine has replaced the held run while that was still live.
    is_superseded: bool,
}

impl Check {
    /// Returns the machine's next deadline for this check.
    fn due(&self) -> Instant {
        if self.waits_on.is_some() { self.ends } else { self.ends.min(self.next_at) }
    }

    /// Returns whether the claimed and the held run have answered by `now`; `None` while one still
    /// may.
    pub(super) fn answers(&self, now: Instant) -> (Option<bool>, Option<bool>) {
        let is_over = self.ends <= now || self.waits_on.is_some();
        (Side::answer(self.claimed, is_over), Side::answer(self.held, is_over))
    }
}

/// The open address checks.
#[derive(Default)]
pub(super) struct Checks(pub(super) Vec<Check>);

impl Checks {
    pub(super) fn len(&self) -> usize {
        self.0.len()
    }

    pub(super) fn about(&self, run: model::Run) -> Option<usize> {
        self.0.iter().position(|check| check.run == run)
    }

    /// Returns the run that ping `seq` is for.
    pub(super) fn asked(&self, seq: u32) -> Option<Run> {
        let mut sides = self.0.iter().flat_map(|check| check.claimed.iter().chain(&check.held));
        sides.find(|side| side.seq == seq).map(|side| side.run)
    }

    /// Returns whether an ack would show `run` at `addr`, where a check expects a held run with
    /// another id. The ack may be for the check of a joiner's address, which is not tracked here.
    pub(super) fn shows_occupant(&self, run: Run, addr: SocketAddr) -> bool {
        let mut held = self.0.iter().filter_map(|check| check.held);
        held.any(|held| held.addr == addr && held.run.id != run.id)
    }

    /// Records that `subject` has answered ping `seq`, and returns the index of its check.
    pub(super) fn answered(&mut self, seq: u32, subject: Run) -> Option<usize> {
        for (at, check) in self.0.iter_mut().enumerate() {
            let mut sides = check.claimed.iter_mut().chain(&mut check.held);
            if let Some(side) = sides.find(|side| side.seq == seq && side.run == subject) {
                side.has_answered = true;
                return Some(at);
            }
        }
        None
    }

    /// Records that the machine has reported the death of `member`.
    pub(super) fn handle_died(&mut self, member: &Member) {
        let cause = member.death.as_ref().map(|death| death.cause);
        for check in self.0.iter_mut().filter(|check| check.run.0 == member.id.get()) {
            check.is_superseded = cause == Some(Cause::Superseded);
        }
    }

    /// Extends every check by the length of the node's pause (§4.4.1).
    pub(super) fn sleep(&mut self, by: Duration) {
        for check in &mut self.0 {
            (check.ends, check.next_at) = (check.ends + by, check.next_at + by);
        }
    }
}

impl Story {
    /// Returns the origin of a claim in a table transfer from `sender`. A live member's connection
    /// counts for more (§4.9).
    pub(super) fn transfer_of(&self, sender: Run, is_stream: bool) -> Origin {
        if is_stream && self.is_live(sender) { Origin::MemberTransfer } else { Origin::Transfer }
    }

    /// Returns the origin of a claim that `sender` gossips (§4.15.5).
    pub(super) fn gossip_of(&self, sender: Run, is_stream: bool) -> Origin {
        if is_stream && self.is_live(sender) { Origin::Link } else { Origin::Gossip }
    }

    /// Returns whether `message` puts another member at the node's own address while `refusals` is
    /// on. The machine would then check that member (§4.9.11), and the model lacks that rule.
    pub(super) fn names_predecessor(&self, message: &Message) -> bool {
        let (Message::Update(claim) | Message::SyncRequest { own: claim, .. }) = message else {
            return false;
        };
        let own = self.model.own();
        let is_here = claim.details.as_ref().is_some_and(|details| details.addr == own.address);
        self.machine.config().refusals && is_here && claim.about.id != own.id
    }

    fn is_live(&self, run: Run) -> bool {
        let record = self.model.records().get(&run.id);
        record.is_some_and(|record| record.state.is_live() && record.epoch == run.epoch)
    }

    /// Returns whether `claim` ends a run that begins over a day after the wall clock. This node
    /// and the run in the table are exempt (§4.9.10).
    pub(super) fn is_of_the_future(&self, claim: &model::Claim) -> bool {
        const DAY: u64 = 24 * 3_600 * 1_000_000_000;
        let known = self.model.records().get(&claim.id).map(|record| record.epoch);
        let is_exempt = claim.id == self.model.own().id || known == Some(claim.epoch);
        let latest = self.wall.saturating_add(DAY) / 1_000_000;
        !claim.state.is_live() && claim.epoch > latest && !is_exempt
    }

    /// Decides check `at` in the model, as far as its answers allow. `sent` has the machine's
    /// latest pings.
    pub(super) fn decide(&mut self, at: usize, sent: &[Ping]) {
        let check = &self.checks.0[at];
        let (run, (claimed, held)) = (check.run, check.answers(self.mono));
        // §4.9.2: a run that has refuted its suspicion has answered.
        let record = self.model.records().get(&run.0).cloned();
        let has_refuted = check.waits_on.is_some()
            && record.as_ref().is_some_and(|record| record.state == model::State::Alive);
        let held = if has_refuted { Some(true) } else { held };
        // §4.9.1: a held run at the node's own address counts as refusing. So a claim that would
        // wait is taken if its epoch is later. Otherwise the table stays as it is, and the claimant
        // moves past the held run (§4.9.2).
        let refusing = check.held.filter(|held| held.addr == self.model.own().address);
        // §4.9.2: a later run that another member reports may skip the wait. That also depends on
        // verified addresses and answered probes, which the model lacks, so it follows the machine.
        let is_later = check.held.is_some_and(|held| run.1 > held.run.epoch);
        let in_machine = self.machine.get(run.0.into()).map(|member| member.epoch.get());
        let is_taken = check.is_superseded && in_machine == Some(run.1);
        let skips_wait = check.is_reported && is_later && is_taken;
        let verdict = match (self.model.verdict(run, claimed, held), refusing) {
            (Verdict::Waits, _) if skips_wait => Verdict::Taken,
            (Verdict::Waits, Some(_)) if is_later => Verdict::Taken,
            (Verdict::Waits, Some(_)) => Verdict::Dropped,
            (verdict, _) => verdict,
        };
        log(|| format!("{} {run:?} {claimed:?} {held:?}: {verdict:?}", self.mono.as_nanos()));
        match verdict {
            Verdict::Open => {}
            Verdict::Waits => {
                let is_new = self.checks.0[at].waits_on.is_none();
                if is_new && let Some(record) = record {
                    self.model.accuse(self.nanos(), (run.0, record.epoch, record.incarnation));
                    self.model.shorten(run.0);
                }
                self.checks.0[at].ends = self.mono + self.machine.config().probe_interval;
                self.checks.0[at].waits_on = self.model.records().get(&run.0).cloned();
            }
            verdict => {
                self.checks.0.swap_remove(at);
                let kept = self.model.kept().find(|&(known, _)| known == run);
                // §4.9.10: the wall clock may have been set back since the claim arrived.
                let is_refused = kept.is_some_and(|(_, kept)| self.is_of_the_future(&kept.claim));
                let verdict = if is_refused { Verdict::Dropped } else { verdict };
                let address = kept.and_then(|(_, kept)| kept.claim.details.as_ref());
                let address = address.map(|details| details.address);
                let outcome = self.model.decide(self.nanos(), run, verdict);
                if let (ModelOutcome::Waits, Some(address)) = (outcome, address) {
                    self.begin(run, address, sent);
                }
            }
        }
        self.look_up();
    }

    /// Follows up on a claim that machine and model have got: opens its address check if it needs
    /// one, and copies the open outcomes.
    pub(super) fn settle(&mut self, sender: u64, claim: &Claim, outcome: ModelOutcome) {
        let sent = self.drain();
        let run = (claim.about.id, claim.about.epoch);
        let address = claim.details.as_ref().map(|details| details.addr);
        // Only the first claim about a run is checked.
        if let (ModelOutcome::Waits, None, Some(address)) =
            (outcome, self.checks.about(run), address)
        {
            self.begin(run, address, &sent);
        }
        if let Some(at) = self.checks.about(run) {
            self.checks.0[at].is_reported |= sender != claim.about.id;
        }
        self.look_up();
    }

    /// Opens the address check of `run`. Panics unless `sent` has the pings that it needs.
    fn begin(&mut self, run: model::Run, address: SocketAddr, sent: &[Ping]) {
        let kept = self.model.kept().find(|&(known, _)| known == run);
        let is_live = kept.is_some_and(|(_, kept)| kept.claim.state.is_live());
        let claimed = Run { id: run.0, epoch: run.1 };
        let record = self.model.records().get(&run.0);
        let held =
            record.map(|record| (Run { id: run.0, epoch: record.epoch }, record.details.address));
        let side = |place: Option<(Run, SocketAddr)>| {
            place.map(|(run, at)| {
                let is_it = |ping: &&Ping| ping.target == run.mark() && ping.to == at;
                // A node that is cut off pings the same run too, but with an older number.
                let ping = sent
                    .iter()
                    .filter(is_it)
                    .max_by(|one, other| one.seq.wrapping_sub(other.seq).cast_signed().cmp(&0));
                let ping = ping.unwrap_or_else(|| panic!("§4.9.1: {run:?} is asked at {at}"));
                Side { seq: ping.seq, run, addr: at, has_answered: false }
            })
        };
        let (claimed, held) = (
            side(is_live.then_some((claimed, address))),
            side(held.filter(|&(_, at)| at != address)),
        );
        let wait = self.check_span();
        let (ends, next_at) = (self.mono + wait, self.mono + wait / CHECK_TRIES);
        self.checks.0.push(Check {
            run,
            claimed,
            held,
            ends,
            next_at,
            waits_on: None,
            is_reported: false,
            is_superseded: false,
        });
    }

    /// Decides the checks that were due by `until`, and before the first suspicion ran out.
    pub(super) fn decide_late(&mut self, sent: &[Ping], until: Nanos) {
        let first = self.model.first_deadline().unwrap_or(Nanos::MAX);
        let _ = self.decide_due(sent, first.min(until).min(self.nanos()));
    }

    /// Decides the checks that precede a probe's end or a step of silence that was `due`. At an
    /// equal deadline, the machine handles those two first.
    pub(super) fn decide_before(&mut self, sent: &[Ping], due: Instant) {
        self.decide_late(sent, Nanos::from(due.as_nanos()) - 1);
    }

    /// Schedules the next pings of each check whose pings the machine has just repeated.
    pub(super) fn asked_again(&mut self) {
        let next_at = self.mono + self.check_span() / CHECK_TRIES;
        for check in self.checks.0.iter_mut().filter(|check| check.next_at <= self.mono) {
            check.next_at = next_at;
        }
    }

    /// Returns the time that an address has to answer.
    fn check_span(&self) -> Duration {
        self.machine.config().probe_timeout_max * (u32::from(self.machine.awareness()) + 1)
    }

    /// Decides the checks that were due by `until` and have timed out, and those that wait for a
    /// run whose record has changed. Returns whether there was one.
    pub(super) fn decide_due(&mut self, sent: &[Ping], until: Nanos) -> bool {
        let mut has_any = false;
        for _ in 0..TURNS_MAX {
            let is_due = |check: &Check| {
                let record = self.model.records().get(&check.run.0);
                // Only a change that emits an event counts, and a new accuser emits none.
                let life = |record: &model::Record| {
                    let details = record.details.incarnation;
                    (record.epoch, record.incarnation, record.state, details)
                };
                let has_changed =
                    check.waits_on.as_ref().is_some_and(|was| Some(life(was)) != record.map(life));
                let is_due = i128::from(check.due().as_nanos()) <= until;
                is_due && check.ends <= self.mono || has_changed
            };
            let Some(at) = self.checks.0.iter().position(is_due) else { return has_any };
            has_any = true;
            self.decide(at, sent);
        }
        has_any
    }
}
