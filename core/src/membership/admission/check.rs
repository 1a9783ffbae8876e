//! One address check: the claim that was set aside, its pings, and the decision that their answers
//! lead to (`docs/protocol.md` §4.9).
//!
//! A *run* is one process lifetime of a node id. The *held* run is the one in the member table, and
//! the *claimed* run is the one that the claim names. [`decide`] chooses between them, and is
//! called after each new answer.

use alloc::vec::Vec;
use core::net::SocketAddr;

use crate::id::{Epoch, Incarnation};
use crate::membership::State;
use crate::membership::claims::Claims;
use crate::membership::claims::holder::{Answer, Answers, Decision, decide};
use crate::membership::shared::context::Context;
use crate::membership::shared::outbox::{Body, Destination, Outbox, Plane};
use crate::membership::shared::pings::Purpose;
use crate::membership::shared::speaker::Via;
use crate::membership::sync::Asker;
use crate::membership::table::Table;
use crate::time::Instant;
use crate::wire::datagram::Run;
use crate::wire::update::{Accusers, Details, Update};

/// One address check: a doubtful claim about a member, and the state of the pings that decide it.
#[derive(Debug)]
pub(crate) struct Check {
    pub(crate) claim: Claim,
    pub(crate) via: Via,
    /// The target and result of the pings to the address in the claim; `None` if the claim says
    /// dead or left.
    pub(crate) claimed: Option<Asked>,
    /// The target and result of the pings to the member's address in the table; `None` unless that
    /// differs from the claimed address.
    pub(crate) held: Option<Asked>,
    pub(crate) asker: Option<Asker>,
    /// Whether the checked member is already in the table, so that only its address is tested. With
    /// an `asker` (a requester of the table) it is a joiner, which is notified if the address is
    /// silent (§4.8.5). Without one it had the local node's address before (§4.9.11).
    pub(crate) is_admitted: bool,
    /// Whether another member has reported the claimed run as alive, and so has it in its table.
    pub(super) is_admitted_elsewhere: bool,
    /// The time at which unanswered pings are next repeated.
    pub(crate) next_at: Instant,
    /// The time at which unanswered pings expire. While `is_waiting`, the time of the next attempt
    /// to decide.
    pub(crate) deadline: Instant,
    /// Whether the decision is postponed. The claim conflicts with a member in the table, which did
    /// not answer and is now suspected. The check waits until that member refutes or dies.
    pub(crate) is_waiting: bool,
    /// Whether the claimed address needs no ping over a connection: it has had one, or is the local
    /// node's own.
    pub(crate) is_dialled: bool,
}

impl Check {
    pub(crate) fn asked(&mut self) -> impl Iterator<Item = &mut Asked> {
        self.claimed.iter_mut().chain(&mut self.held)
    }

    /// Repeats the pings that have no result yet.
    pub(super) fn ping_again(&mut self, out: &mut Outbox) {
        self.asked().for_each(|asked| asked.ping(Plane::Datagram, out));
        // Datagrams to the claimed address may be blocked, so try a connection once.
        if !self.is_dialled
            && let Some(claimed) = &self.claimed
        {
            claimed.ping(Plane::Stream, out);
        }
        self.is_dialled = true;
        // Dial the held run again: the first ping may have gone into a connection that closed when
        // that run ended.
        if let Some(held) = &self.held {
            held.ping(Plane::Stream, out);
        }
    }

    /// Postpones the decision by one probe interval, so that the silent process in the member table
    /// can refute or be declared dead. The first call returns the action that suspects it.
    pub(super) fn wait_for_held(&mut self, cx: &mut Context<'_>) -> Option<Settled> {
        let was_waiting = core::mem::replace(&mut self.is_waiting, true);
        self.deadline = cx.now + cx.config.probe_interval;
        let held = self.held.as_ref()?;
        if was_waiting {
            // Ping again, because another node may have taken the address meanwhile.
            cx.out.ping_at(held.addr, held.run, held.seq, Plane::Stream);
            return None;
        }
        Some(Settled::Suspect { held: held.run, addr: held.addr, asker: self.asker })
    }

    /// Sends the held run the claim that a later run of its id is gone, which it refutes with an
    /// even later epoch. Members that hold the later run's tombstone would otherwise never admit
    /// the held run (§4.9.2).
    pub(super) fn send_claim_to_held(&self, out: &mut Outbox) {
        let Some(held) = &self.held else { return };
        let to = Destination::new(held.addr, Some(held.run.id));
        let Claim { run, incarnation, .. } = self.claim;
        let plane = out.certified.plane();
        out.answer(to, plane, Body::Over { run, incarnation });
    }

    /// Discounts an ack from the member's recorded address if it came from the process that made
    /// the claim: `run` is the claimed one, and its `incarnation` is no older than the claimed
    /// address. That process has moved and is still reachable at its old address, so it is no rival
    /// (§4.9.7).
    pub(crate) fn notice_move(&mut self, run: Run, incarnation: Incarnation) {
        if let Some(held) = &mut self.held
            && held.answer == Answer::Alive
            && held.run == run
            && self.claim.run == run
            && incarnation >= self.claim.details
        {
            held.answer = Answer::Silent;
        }
    }

    pub(crate) fn answers(&self) -> Answers {
        let of = |asked: &Option<Asked>| asked.as_ref().map(|asked| asked.answer);
        Answers {
            claimed: of(&self.claimed).unwrap_or_default(),
            held: of(&self.held).unwrap_or_default(),
        }
    }

    /// Returns what to do with the claim that was set aside, given the ping results so far and the
    /// current member table.
    pub(crate) fn decide(&mut self, claims: &Claims) -> Decision {
        let table = claims.table();
        let record = table.find(self.claim.run.id).map(|slot| table.get(slot));

        if self.is_waiting
            && let Some(held) = &mut self.held
            && let Some(record) = record
            && record.epoch == held.run.epoch
            && record.state == State::Alive
        {
            // The held run has refuted its suspicion, which counts as an answer.
            held.answer = Answer::Alive;
        }

        let case = claims.case(&self.claim.update(), self.via);
        // Whether the table still holds the run that it held when the check began.
        let is_holder_unchanged = match (&self.held, record) {
            (Some(held), Some(record)) => held.run.epoch == record.epoch,
            (None, Some(_)) => case.is_same_address,
            (_, None) => self.claimed.is_some(),
        };

        match (record, self.answers().claimed) {
            // §4.9.1: a claim that a run lives is taken only after that run has answered.
            (_, Answer::Silent | Answer::Refused) => Decision::Refuse,
            // Wait even if the held run has ended by now: the claim may be long out of date.
            (_, Answer::Open) if self.claimed.is_some() => Decision::Ask,
            // The table has changed meanwhile, so treat the claim as newly arrived.
            _ if !is_holder_unchanged => Decision::Merge,
            // §4.9.4: the member may have had a forgotten tombstone, but it has answered.
            (None, _) => Decision::Take,
            (Some(_), _) => match decide(case, self.answers()) {
                Decision::Wait if case.order.is_gt() && self.needs_no_wait(table) => Decision::Take,
                decision => decision,
            },
        }
    }

    /// Returns whether the claimed run may replace the silent one in `table` at once (§4.9.2). A
    /// node that joins during an outage copies dead runs from a member. When the others have waited
    /// for such a run and replaced it, this node need not wait again.
    fn needs_no_wait(&self, table: &Table) -> bool {
        let has_answered_probe = |slot| table.member(slot).rtt.is_some();
        self.is_admitted_elsewhere && !table.find(self.claim.run.id).is_some_and(has_answered_probe)
    }

    pub(crate) fn due(&self) -> Instant {
        let targets = [&self.claimed, &self.held].into_iter().flatten();
        let refused = targets.filter_map(|asked| asked.refused_until).min();
        let next = if self.is_waiting { self.deadline } else { self.deadline.min(self.next_at) };
        refused.map_or(next, |refused| refused.min(next))
    }

    /// Marks pings as `Refused` or `Silent` if their deadlines have passed. Returns whether a
    /// result changed or the check has reached its deadline.
    pub(crate) fn pass(&mut self, now: Instant) -> bool {
        let is_over = self.deadline <= now;
        let mut is_new = is_over;
        for asked in self.asked() {
            let is_refused = asked.refused_until.is_some_and(|until| until <= now);
            if is_refused {
                asked.refused_until = None;
            }
            match asked.answer {
                Answer::Open | Answer::Silent if is_refused => {
                    asked.answer = Answer::Refused;
                    is_new = true;
                }
                Answer::Open if is_over => asked.answer = Answer::Silent,
                _ => {}
            }
        }
        is_new
    }
}

/// The action that the machine must take after an address check (pings that decide a doubtful claim
/// about a member).
#[derive(Debug)]
#[expect(clippy::large_enum_variant, reason = "there is one for a moment when a check ends")]
pub(crate) enum Settled {
    /// Apply the check's claim to the member table as if it had arrived by this route. Then send
    /// the table to the peer that requested it, if there is one.
    Apply(Via, Check),
    /// Send this peer the member table, with the recorded run (process lifetime) of its id marked
    /// dead, so that the peer takes a later epoch and can join.
    MovePast(Asker),
    /// Suspect `held`, the process in the member table, which did not answer at `addr`. The rival
    /// claim to its id keeps waiting, and `asker` (the claimant, if it requested the table) is
    /// notified of the wait.
    Suspect { held: Run, addr: SocketAddr, asker: Option<Asker> },
    /// Give the local node a later epoch (start time) than this one, which an ended process with
    /// its id has used (§4.9.3).
    Pass(Epoch),
    /// Declare this run dead: it had the local node's address before, and does not answer there
    /// (§4.9.11).
    Ended(Run),
}

/// An owned copy of a claim about a member, kept while pings check the claimed address.
#[derive(Clone, Debug)]
pub(crate) struct Claim {
    pub(crate) run: Run,
    pub(crate) incarnation: Incarnation,
    pub(crate) state: State,
    pub(crate) age: Option<u32>,
    /// The incarnation (the member's own version counter) in which it announced `versions`, `addr`
    /// and `metadata`.
    pub(crate) details: Incarnation,
    pub(crate) versions: u8,
    pub(crate) addr: SocketAddr,
    pub(crate) metadata: Vec<u8>,
}

impl Claim {
    /// Copies `update` and its `details` (address, metadata) for an address check. A suspect claim
    /// becomes an alive claim in the incarnation of its details, because it is applied only if the
    /// member answers.
    pub(crate) fn of(update: &Update<'_>, details: &Details<'_>) -> Self {
        let is_live = update.state.is_live();
        Self {
            run: Run { id: update.id, epoch: update.epoch },
            incarnation: if is_live { details.incarnation } else { update.incarnation },
            state: if is_live { State::Alive } else { update.state },
            age: update.age,
            details: details.incarnation,
            versions: details.versions,
            addr: details.addr,
            metadata: details.metadata.to_vec(),
        }
    }

    pub(crate) fn update(&self) -> Update<'_> {
        let details = Details {
            incarnation: self.details,
            versions: self.versions,
            addr: self.addr,
            metadata: &self.metadata,
        };
        Update {
            id: self.run.id,
            epoch: self.run.epoch,
            incarnation: self.incarnation,
            state: self.state,
            accusers: Accusers::new(),
            cause: None,
            age: self.age,
            details: Some(details),
        }
    }
}

/// One target of an address check: a member's process, the address at which it is pinged, and the
/// result so far.
#[derive(Debug)]
pub(crate) struct Asked {
    pub(crate) seq: u32,
    pub(crate) run: Run,
    pub(crate) addr: SocketAddr,
    pub(crate) answer: Answer,
    /// The time at which `answer` becomes `Refused`, unless an ack arrives first. Set when the
    /// address refuses a connection or turns out to belong to another node.
    pub(crate) refused_until: Option<Instant>,
}

impl Asked {
    /// Reserves a sequence number for the pings to `run` at `addr`. Sends nothing yet.
    pub(super) fn new(cx: &mut Context<'_>, run: Run, addr: SocketAddr) -> Self {
        // The ping never expires, because the check has its own deadline.
        let seq = cx.expect_ack(run, Purpose::Check, Instant::FAR_FUTURE);
        Self { seq, run, addr, answer: Answer::Open, refused_until: None }
    }

    /// Records evidence, such as a refused connection, that the pinged process is not at this
    /// address. The result becomes `Refused` at `until`, unless the process answers first.
    pub(crate) fn refuse(&mut self, until: Instant) {
        if matches!(self.answer, Answer::Open | Answer::Silent) {
            self.refused_until.get_or_insert(until);
        }
    }

    /// Pings the target over the transport `plane`, unless it has already answered, timed out or
    /// been refused.
    pub(crate) fn ping(&self, plane: Plane, out: &mut Outbox) {
        if self.answer == Answer::Open {
            out.ping_at(self.addr, self.run, self.seq, plane);
        }
    }
}
