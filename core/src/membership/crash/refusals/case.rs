//! [`CrashCheck`]: the evidence about one member whose process may have ended.
//!
//! A *refusal* is a dial that the member's host rejects. The *observers*, or watchers, are the
//! nodes that watch the member for a crash. An observer *accuses* the member by sending the vote
//! `Dead` to the other observers (`docs/protocol.md` §4.15.3).

use alloc::sync::Arc;
use alloc::vec::Vec;
use core::net::SocketAddr;
use core::time::Duration;

use smallvec::SmallVec;

use super::{
    ACCEPTED_AGAIN, ACCEPTED_AGAIN_MAX, AGAIN_AFTER, Dialed, Effect, Observer, Observers, PINGS,
    RefusalInputs,
};
use crate::id::NodeId;
use crate::membership::{ACCUSERS_MAX, Cause, Death};
use crate::time::Instant;
use crate::wire::datagram::{Run, Vote};

/// The progress of the local node's own test of a possibly crashed member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Stage {
    /// The node dials the member, and no dial has been refused or has failed yet.
    Dialing,
    /// The node pings the member. `left` pings remain, and the next step is due at `next_at`.
    Pinging { next_at: Instant, left: u32 },
    /// The member has answered none of the pings.
    Silent,
}

#[derive(Debug)]
pub(super) struct CrashCheck {
    pub(super) subject: Run,
    pub(super) addr: SocketAddr,
    /// The deadline at which the check is dropped without a verdict.
    pub(super) ends: Instant,
    /// Whether the member has answered a ping that was sent after the check began.
    pub(super) has_acked: bool,
    /// The death to declare if this check confirms an existing suspicion. If it is set, a refused
    /// dial and unanswered pings are enough, and the other watchers need not vote.
    pub(super) reported: Option<Arc<Death>>,
    /// Whether this check repeats one that a pause of the local node has ended.
    pub(super) is_repeated: bool,
    stage: Stage,
    /// The current delay between dials while the member's host accepts them; `None` before the
    /// first accepted dial.
    accepted_pause: Option<Duration>,
    /// The number of dials that the member's host has refused.
    refusals: u32,
    /// The time of the next dial to the member, if one is scheduled.
    again_at: Option<Instant>,
    /// Whether the local node lost its own connection to the member. Only then may it accuse the
    /// member. A dial that fails without a refusal resets this.
    has_lost: bool,
    /// Whether no other member can vote on the crash.
    is_alone: bool,
    /// The other nodes that watch the member for a crash, each with its vote if it has voted.
    votes: SmallVec<(Observer, Option<Vote>), 8>,
    /// Whether the local node has sent the other watchers its vote that the member has crashed.
    is_accusing: bool,
    /// The time at which the lack of a verdict is reported; set with the accusation.
    undecided_at: Option<Instant>,
}

impl CrashCheck {
    pub(super) fn new(subject: Run, addr: SocketAddr, ends: Instant) -> Self {
        Self {
            subject,
            addr,
            ends,
            reported: None,
            is_repeated: false,
            stage: Stage::Dialing,
            has_acked: false,
            accepted_pause: None,
            refusals: 0,
            again_at: None,
            has_lost: false,
            is_alone: false,
            votes: SmallVec::new(),
            is_accusing: false,
            undecided_at: None,
        }
    }

    /// Records that the local node lost its own connection to the member, and adds `observers` to
    /// the voters.
    pub(super) fn lose(&mut self, inputs: RefusalInputs, observers: Observers) {
        self.has_lost = true;
        match observers {
            Observers::Nobody => self.is_alone = true,
            Observers::Members(members) => {
                for observer in members {
                    if !self.votes.iter().any(|(known, _)| known.id == observer.id) {
                        self.votes.push((observer, None));
                    }
                }
            }
        }
        self.dial_again_if_alone(inputs);
    }

    /// Schedules a second dial after the first refusal, if no other member exists to confirm it.
    fn dial_again_if_alone(&mut self, inputs: RefusalInputs) {
        if self.has_lost && self.is_alone && self.refusals == 1 {
            self.again_at = self.again_at.or(Some(inputs.now + AGAIN_AFTER));
        }
    }

    /// Returns whether the check begins again after a pause of the local node. That happens only
    /// once, so that an old loss of a connection does not stay evidence for ever.
    pub(super) const fn may_repeat(&self) -> bool {
        self.has_lost && !self.is_repeated
    }

    /// Returns whether the member has left all pings of this check unanswered.
    pub(super) fn is_silent(&self) -> bool {
        self.stage == Stage::Silent
    }

    /// Returns whether a payload arriving now proves that the member is alive. After a lost
    /// connection the payload may predate the crash, so it counts only after a refused dial or an
    /// ack of this check's ping.
    pub(super) fn is_heard(&self) -> bool {
        !self.has_lost || self.is_refused() || self.has_acked
    }

    /// Returns whether the member's host has refused at least one dial.
    pub(super) const fn is_refused(&self) -> bool {
        self.refusals > 0
    }

    /// Sends `vote` to the other watchers that accuse the member of a crash. An `Alive` that
    /// withdraws the local node's own accusation goes to all watchers (§4.15.3).
    pub(super) fn answer(&self, vote: Vote, out: &mut Vec<Effect>) {
        let withdraws_accusation = vote == Vote::Alive && self.is_accusing;
        self.vote(vote, |theirs| withdraws_accusation || theirs == Some(Vote::Dead), out);
    }

    /// Sends `vote` to each other watcher of the member whose own vote (`None` if it has not voted)
    /// passes `is_wanted`.
    fn vote(&self, vote: Vote, is_wanted: impl Fn(Option<Vote>) -> bool, out: &mut Vec<Effect>) {
        let wanted = self.votes.iter().filter(|(_, theirs)| is_wanted(*theirs));
        out.extend(wanted.map(|(observer, _)| Effect::Vote(observer.id, self.subject, vote)));
    }

    /// Records the `vote` of another watcher, and replies if it is an accusation.
    pub(super) fn take_vote(&mut self, observer: Observer, vote: Vote, out: &mut Vec<Effect>) {
        if vote == Vote::Dead && self.has_lost && !self.is_accused() {
            // Forget this node's accepted dials. They may be older than the accuser's refused dial,
            // so they do not show that the member is still running.
            self.accepted_pause = None;
        }

        let known = self.votes.iter_mut().find(|(known, _)| known.id == observer.id);
        let was_listed = known.is_some();
        match known {
            Some((_, theirs)) => *theirs = Some(vote),
            None => self.votes.push((observer, Some(vote))),
        }

        // An accuser waits for the local node's vote, so reply if that vote is known.
        if vote == Vote::Dead
            && let Some(own) = self.vote_for_accuser(was_listed)
        {
            out.push(Effect::Vote(observer.id, self.subject, own));
        }
    }

    /// Returns the local vote to send to a watcher that has just accused the member; `None` if
    /// there is none to send now. `was_listed` says whether that watcher was already in `votes`.
    fn vote_for_accuser(&self, was_listed: bool) -> Option<Vote> {
        match self.stage {
            // The listed watchers have already been sent the local accusation.
            Stage::Silent if self.is_accusing => (!was_listed).then_some(Vote::Dead),
            // The member is silent, but only a node that lost its connection may accuse it.
            Stage::Silent if !self.has_lost => Some(Vote::Unknown),
            _ => None,
        }
    }

    /// Handles the outcome of a dial to the member. Returns `false` if the check is over because
    /// the member's address still accepts connections.
    pub(super) fn take_dial(
        &mut self,
        inputs: RefusalInputs,
        dialed: Dialed,
        out: &mut Vec<Effect>,
    ) -> bool {
        match dialed {
            // The kernel may close the listener of a killed process after its connections.
            Dialed::Connected if self.may_be_ending() => {
                self.dial_again_after_accept(inputs, out);
                return true;
            }
            // Some process listens there, so the host gives no evidence that the run has ended.
            Dialed::Connected => {
                self.answer(Vote::Alive, out);
                return false;
            }
            Dialed::Refused => self.refusals += 1,
            // §4.15.2: only a refusal is evidence, so this node may no longer accuse the member.
            Dialed::Failed => self.has_lost = false,
        }

        // A firewall can refuse or drop a dial to a live member, so test the member by pings too.
        if self.stage == Stage::Dialing {
            self.stage = Stage::Pinging { next_at: inputs.now, left: PINGS };
            self.pass(inputs, out);
        }
        self.dial_again_if_alone(inputs);
        true
    }

    /// Schedules the next dial after an accepted one. The delay doubles each time, up to
    /// `ACCEPTED_AGAIN_MAX` (§4.15.2).
    fn dial_again_after_accept(&mut self, inputs: RefusalInputs, out: &mut Vec<Effect>) {
        let pause = match self.accepted_pause {
            None => ACCEPTED_AGAIN,
            Some(last) => {
                // Ping too, so that a live member's ack ends the repeated dials.
                out.push(Effect::Ping(self.subject, self.addr));
                ACCEPTED_AGAIN_MAX.min(2 * last)
            }
        };
        self.accepted_pause = Some(pause);
        self.again_at = Some(inputs.now + pause);
    }

    /// Returns whether to dial again after an accepted dial, because an exiting process may not
    /// have closed its listener yet. Returns `false` once a dial has been refused.
    ///
    /// The first accepted dial is repeated. Later ones are repeated only if this node lost its own
    /// connection and no other watcher accuses the member. Further dials would delay the vote for
    /// which an accuser waits.
    fn may_be_ending(&self) -> bool {
        if self.is_refused() {
            return false;
        }
        self.accepted_pause.is_none() || (self.has_lost && !self.is_accused())
    }

    fn is_accused(&self) -> bool {
        self.votes.iter().any(|(_, vote)| *vote == Some(Vote::Dead))
    }

    /// Handles due timers: sends the next ping, dials again, and reports an overdue verdict.
    pub(super) fn pass(&mut self, inputs: RefusalInputs, out: &mut Vec<Effect>) {
        if let Stage::Pinging { next_at, left } = self.stage
            && next_at <= inputs.now
        {
            self.ping_next(inputs, left, out);
        }

        if self.again_at.is_some_and(|at| at <= inputs.now) {
            self.again_at = None;
            out.push(Effect::Dial(self.addr));
        }

        if self.undecided_at.take_if(|at| *at <= inputs.now).is_some() {
            out.push(Effect::Undecided);
        }
    }

    /// Sends the next of the `left` remaining pings. If none remains, the member counts as silent.
    fn ping_next(&mut self, inputs: RefusalInputs, left: u32, out: &mut Vec<Effect>) {
        if left == 0 {
            self.stage = Stage::Silent;
            if !self.has_lost {
                // This node may not accuse the member, but the accusers still wait for its vote.
                self.answer(Vote::Unknown, out);
            }
            return;
        }

        out.push(Effect::Ping(self.subject, self.addr));
        // The first pings follow each other quickly. The last one gets the full wait.
        let wait = inputs.ping_wait / if left == 1 { 1 } else { 2 * PINGS };
        self.stage = Stage::Pinging { next_at: inputs.now + wait, left: left - 1 };
    }

    /// Accuses the member of a crash once the local evidence is complete, and declares it dead once
    /// that is confirmed. Returns whether the check is over, by a death or by another node's
    /// `Alive` vote.
    pub(super) fn judge(&mut self, inputs: RefusalInputs, out: &mut Vec<Effect>) -> bool {
        // §4.15.2: the local evidence is a refused dial, and no answer to any ping.
        if self.stage != Stage::Silent || !self.is_refused() {
            return false;
        }

        // The member is already a suspect, after a reported crash (§4.15.5) or during a roll call
        // (§4.15.10). The local evidence then confirms the death without votes.
        if let Some(death) = &self.reported {
            out.push(Effect::DeclareDead(self.subject, death.clone()));
            return true;
        }
        // Without a lost connection of its own, this node only answers the accusers.
        if !self.has_lost {
            return false;
        }
        // §4.15.4: if no other member can vote, a second refusal is the confirmation.
        if self.is_alone {
            let is_dead = self.refusals >= 2;
            if is_dead {
                self.declare_dead(inputs, core::iter::empty(), out);
            }
            return is_dead;
        }

        if !self.is_accusing {
            self.is_accusing = true;
            self.undecided_at = Some(inputs.now + inputs.vote_wait);
            self.vote(Vote::Dead, |_| true, out);
        }
        self.count_votes(inputs, out)
    }

    /// Declares the member dead if the other watchers' votes confirm the local accusation
    /// (§4.15.4). Returns whether the check is over, by that death or by an `Alive` vote.
    fn count_votes(&self, inputs: RefusalInputs, out: &mut Vec<Effect>) -> bool {
        // One watcher that reaches the member outweighs all accusers.
        if self.votes.iter().any(|(_, vote)| *vote == Some(Vote::Alive)) {
            return true;
        }
        // Wait for all votes. A watcher that has not voted may be on the other side of a partition,
        // and the member may be alive there too.
        if self.votes.iter().any(|(_, vote)| vote.is_none()) {
            return false;
        }

        // Observers on one host share its firewall, so the second accuser must be on another host,
        // unless all observers share this one.
        let own = inputs.own.host;
        let is_one_host = self.votes.iter().all(|(observer, _)| observer.host == own);
        let accusers = || self.votes.iter().filter(|(_, vote)| *vote == Some(Vote::Dead));
        let is_dead = accusers().any(|(observer, _)| is_one_host || observer.host != own);
        if is_dead {
            self.declare_dead(inputs, accusers().map(|(observer, _)| observer.id), out);
        }
        is_dead
    }

    /// Queues the actions that declare the member dead and announce its crash. `others` are its
    /// accusers apart from the local node.
    fn declare_dead(
        &self,
        inputs: RefusalInputs,
        others: impl Iterator<Item = NodeId>,
        out: &mut Vec<Effect>,
    ) {
        let observers = core::iter::once(inputs.own.id).chain(others).take(ACCUSERS_MAX);
        let death = Arc::new(Death::new(Cause::Refused, observers));
        out.push(Effect::DeclareDead(self.subject, death));
        out.push(Effect::PassOn(self.subject.id));
    }

    pub(super) fn due(&self) -> Instant {
        let next = match self.stage {
            Stage::Pinging { next_at, .. } => Some(next_at),
            Stage::Dialing | Stage::Silent => None,
        };
        [next, self.again_at, self.undecided_at].into_iter().flatten().fold(self.ends, Instant::min)
    }
}
