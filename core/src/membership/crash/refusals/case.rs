//! [`CrashCheck`]: what is known of one member whose process may have ended.

use alloc::sync::Arc;
use alloc::vec::Vec;
use core::net::SocketAddr;
use core::time::Duration;

use smallvec::SmallVec;

use super::{
    ACCEPTED_AGAIN, ACCEPTED_AGAIN_MAX, AGAIN_AFTER, Dialed, Effect, OTHERS_MAX, Observer,
    Observers, PINGS, RefusalInputs,
};
use crate::id::NodeId;
use crate::membership::{ACCUSERS_MAX, Cause, Death};
use crate::time::Instant;
use crate::wire::datagram::{Run, Vote};

/// How far the node's own look at the member has come.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Stage {
    /// Its address is being dialled.
    Dialing,
    /// It is pinged: the next ping goes out then.
    Pinging { next_at: Instant, left: u32 },
    /// It has answered none of them.
    Silent,
}

#[derive(Debug)]
pub(super) struct CrashCheck {
    pub(super) subject: Run,
    pub(super) addr: SocketAddr,
    /// When it is given up.
    pub(super) ends: Instant,
    /// Whether a ping was answered that was sent since it began.
    pub(super) has_acked: bool,
    /// As it was reported; then the node needs no other observer.
    pub(super) reported: Option<Arc<Death>>,
    stage: Stage,
    /// The pause after the last dial, if its host has accepted that.
    accepted_pause: Option<Duration>,
    /// How often its host has refused.
    refusals: u32,
    /// When it is dialled again.
    again_at: Option<Instant>,
    /// Whether the node's own connection with it was lost: only then it accuses.
    has_lost: bool,
    is_alone: bool,
    /// The other observers, and what they say.
    votes: SmallVec<[(Observer, Option<Vote>); 8]>,
    /// Dials to other members, and whether one has shown that the node's own network is well.
    others: u8,
    is_own_network_well: bool,
    /// Until when the others have to vote; set once the node has accused.
    votes_until: Option<Instant>,
}

impl CrashCheck {
    pub(super) fn new(subject: Run, addr: SocketAddr, ends: Instant) -> Self {
        Self {
            subject,
            addr,
            ends,
            reported: None,
            stage: Stage::Dialing,
            has_acked: false,
            accepted_pause: None,
            refusals: 0,
            again_at: None,
            has_lost: false,
            is_alone: false,
            votes: SmallVec::new(),
            others: 0,
            is_own_network_well: false,
            votes_until: None,
        }
    }

    /// The node's own connection with the member was lost.
    pub(super) fn lose(
        &mut self,
        inputs: RefusalInputs,
        observers: Observers,
        out: &mut Vec<Effect>,
    ) {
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
        self.seek_proof(inputs, out);
    }

    /// Once the node has reason to accuse: dials another member, to see that its own network is
    /// well, or the accused once more if there is nobody else.
    fn seek_proof(&mut self, inputs: RefusalInputs, out: &mut Vec<Effect>) {
        if !self.has_lost || !self.is_refused() {
            return;
        }
        if !self.is_alone && self.others == 0 {
            self.dial_other(out);
        }
        if self.is_alone && self.refusals == 1 {
            self.again_at = self.again_at.or(Some(inputs.now + AGAIN_AFTER));
        }
    }

    /// Whether a payload that comes now was sent after the member's host refused, after somebody
    /// else said that it does, or in answer to a ping of this case.
    pub(super) fn is_heard(&self) -> bool {
        !self.has_lost || self.is_refused() || self.has_acked
    }

    /// Whether its host refuses connections.
    pub(super) const fn is_refused(&self) -> bool {
        self.refusals > 0
    }

    /// Sends those who accuse the member what this node knows. If the node has accused it too, and
    /// hears from it now, all observers have to know that (§4.15.3).
    pub(super) fn answer(&self, vote: Vote, out: &mut Vec<Effect>) {
        let takes_back = vote == Vote::Alive && self.votes_until.is_some();
        self.vote(vote, |said| takes_back || said == Some(Vote::Dead), out);
    }

    /// Sends `vote` to those observers for whose own vote `is_wanted` holds.
    fn vote(&self, vote: Vote, is_wanted: impl Fn(Option<Vote>) -> bool, out: &mut Vec<Effect>) {
        let wanted = self.votes.iter().filter(|(_, said)| is_wanted(*said));
        out.extend(wanted.map(|(observer, _)| Effect::Vote(observer.id, self.subject, vote)));
    }

    pub(super) fn take_vote(&mut self, observer: Observer, vote: Vote, out: &mut Vec<Effect>) {
        if vote == Vote::Dead && self.has_lost && !self.is_accused() {
            // Dials that were accepted before the accuser was refused do not contradict it.
            self.accepted_pause = None;
        }
        let known = self.votes.iter_mut().find(|(known, _)| known.id == observer.id);
        let is_asked = match known {
            Some((_, said)) => {
                *said = Some(vote);
                true
            }
            None => {
                self.votes.push((observer, Some(vote)));
                false
            }
        };
        // Whoever accuses waits for what this node says, too.
        let own = match self.stage {
            Stage::Silent if self.votes_until.is_some() => (!is_asked).then_some(Vote::Dead),
            Stage::Silent if !self.has_lost => Some(Vote::Unknown),
            _ => None,
        };
        if let Some(own) = own.filter(|_| vote == Vote::Dead) {
            out.push(Effect::Vote(observer.id, self.subject, own));
        }
    }

    /// A dial has come to something. Answers whether the case goes on.
    pub(super) fn take_dial(
        &mut self,
        inputs: RefusalInputs,
        (addr, dialed): (SocketAddr, Dialed),
        is_network_sound: bool,
        out: &mut Vec<Effect>,
    ) -> bool {
        if addr != self.addr {
            self.take_other(dialed, is_network_sound, out);
            return true;
        }
        match dialed {
            // The kernel may close the listener of a killed process after its connections.
            Dialed::Connected if self.may_be_ending() => {
                let doubled = self.accepted_pause.map(|pause| ACCEPTED_AGAIN_MAX.min(2 * pause));
                let pause = *self.accepted_pause.insert(doubled.unwrap_or(ACCEPTED_AGAIN));
                self.again_at = Some(inputs.now + pause);
                if doubled.is_some() {
                    // A member that lives ends the dials with its ack.
                    out.push(Effect::Ping(self.subject, self.addr));
                }
                return true;
            }
            // Something listens there: whoever it is, the host does not say that the run is over.
            Dialed::Connected => {
                self.answer(Vote::Alive, out);
                return false;
            }
            Dialed::Refused => self.refusals += 1,
            Dialed::Failed => self.has_lost = false,
        }
        if self.stage == Stage::Dialing {
            self.stage = Stage::Pinging { next_at: inputs.now, left: PINGS };
            self.pass(inputs, out);
        }
        self.seek_proof(inputs, out);
        true
    }

    /// Whether an accepted dial leaves open that the process has ended. The second one after an
    /// accusation does not: the accuser waits for this node's veto.
    fn may_be_ending(&self) -> bool {
        !self.is_refused() && (self.accepted_pause.is_none() || self.has_lost && !self.is_accused())
    }

    fn is_accused(&self) -> bool {
        self.votes.iter().any(|(_, vote)| *vote == Some(Vote::Dead))
    }

    fn dial_other(&mut self, out: &mut Vec<Effect>) {
        if self.others < OTHERS_MAX {
            self.others += 1;
            out.push(Effect::DialOther(self.addr));
        }
    }

    /// A dial to another member has come to something.
    fn take_other(&mut self, dialed: Dialed, is_network_sound: bool, out: &mut Vec<Effect>) {
        if self.others == 0 || self.is_own_network_well {
            return;
        }
        self.is_own_network_well = dialed == Dialed::Connected && is_network_sound;
        if !self.is_own_network_well {
            self.dial_other(out);
        }
    }

    /// Does what is due: pings, or dials once more.
    pub(super) fn pass(&mut self, inputs: RefusalInputs, out: &mut Vec<Effect>) {
        if let Stage::Pinging { next_at, left } = self.stage
            && next_at <= inputs.now
        {
            self.stage = match left {
                0 => Stage::Silent,
                _ => {
                    out.push(Effect::Ping(self.subject, self.addr));
                    // The last one has the whole time to be answered.
                    let wait = inputs.ping_wait / if left == 1 { 1 } else { 2 * PINGS };
                    Stage::Pinging { next_at: inputs.now + wait, left: left - 1 }
                }
            };
            if self.stage == Stage::Silent && !self.has_lost {
                self.answer(Vote::Unknown, out);
            }
        }
        if self.again_at.is_some_and(|at| at <= inputs.now) {
            self.again_at = None;
            out.push(Effect::Dial(self.addr));
        }
        if self.votes_until.is_some_and(|at| at <= inputs.now) {
            // Whoever is silent knows nothing.
            self.votes.iter_mut().for_each(|(_, vote)| _ = vote.get_or_insert(Vote::Unknown));
        }
    }

    /// Accuses once there is reason to, and decides once that is possible. Answers whether the case
    /// is over.
    pub(super) fn judge(&mut self, inputs: RefusalInputs, out: &mut Vec<Effect>) -> bool {
        if self.stage != Stage::Silent || !self.is_refused() {
            return false;
        }
        if let Some(death) = &self.reported {
            out.push(Effect::DeclareDead(self.subject, death.clone()));
            return true;
        }
        if !self.has_lost {
            return false;
        }
        if self.is_alone {
            let is_dead = self.refusals >= 2;
            if is_dead {
                out.push(self.declare_dead(inputs, core::iter::empty()));
            }
            return is_dead;
        }
        if !self.is_own_network_well {
            return false;
        }
        if self.votes_until.is_none() {
            self.votes_until = Some(inputs.now + inputs.vote_wait);
            self.vote(Vote::Dead, |_| true, out);
        }
        if self.votes.iter().any(|(_, vote)| *vote == Some(Vote::Alive)) {
            return true;
        }
        if self.has_open_votes() {
            return false;
        }
        // Two on one host share its firewall, unless there is no other host to ask.
        let own = inputs.own.host;
        let is_one_host = self.votes.iter().all(|(observer, _)| observer.host == own);
        let accusers = || self.votes.iter().filter(|(_, vote)| *vote == Some(Vote::Dead));
        let is_dead = accusers().any(|(observer, _)| is_one_host || observer.host != own);
        if is_dead {
            out.push(self.declare_dead(inputs, accusers().map(|(observer, _)| observer.id)));
        }
        is_dead
    }

    fn declare_dead(&self, inputs: RefusalInputs, others: impl Iterator<Item = NodeId>) -> Effect {
        let observers = core::iter::once(inputs.own.id).chain(others).take(ACCUSERS_MAX);
        Effect::DeclareDead(self.subject, Arc::new(Death::new(Cause::Refused, observers)))
    }

    pub(super) fn due(&self) -> Instant {
        let next = match self.stage {
            Stage::Pinging { next_at, .. } => Some(next_at),
            // Once they are over, only another vote changes anything.
            Stage::Silent => self.votes_until.filter(|_| self.has_open_votes()),
            Stage::Dialing => None,
        };
        [next, self.again_at].into_iter().flatten().fold(self.ends, Instant::min)
    }

    fn has_open_votes(&self) -> bool {
        self.votes.iter().any(|(_, vote)| vote.is_none())
    }
}
