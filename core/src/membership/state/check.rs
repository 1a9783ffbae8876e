//! [`Check`]: one claim whose addresses are being asked (`docs/protocol.md` §4.9.1).

use alloc::vec::Vec;
use core::net::SocketAddr;

use crate::id::Incarnation;
use crate::membership::State;
use crate::membership::claims::Claims;
use crate::membership::claims::holder::{Answer, Answers, Decision, decide};
use crate::membership::state::exchanges::Asker;
use crate::membership::state::outbox::{Outbox, Plane};
use crate::membership::state::speaker::Via;
use crate::time::Instant;
use crate::wire::datagram::Run;
use crate::wire::update::{Accusers, Details, Update};

/// A claim that waits for answers.
#[derive(Clone, Debug)]
pub(crate) struct Claim {
    pub(crate) run: Run,
    pub(crate) incarnation: Incarnation,
    pub(crate) state: State,
    pub(crate) age: Option<u32>,
    /// The incarnation of what follows.
    pub(crate) details: Incarnation,
    pub(crate) versions: u8,
    pub(crate) addr: SocketAddr,
    pub(crate) metadata: Vec<u8>,
}

impl Claim {
    /// Keeps `update`. That a run is suspect is kept as that it is alive, in the incarnation of its
    /// details: who answers is.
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

/// One run that is asked at one address.
#[derive(Debug)]
pub(crate) struct Asked {
    pub(crate) seq: u32,
    pub(crate) run: Run,
    pub(crate) addr: SocketAddr,
    pub(crate) answer: Answer,
    /// The address has refused a connection, or another node has it: until when an answer can
    /// still come.
    pub(crate) refused_until: Option<Instant>,
}

impl Asked {
    /// The address says that the run is not there. That holds unless it answers by `until`.
    pub(crate) fn refuse(&mut self, until: Instant) {
        if matches!(self.answer, Answer::Open | Answer::Silent) {
            self.refused_until.get_or_insert(until);
        }
    }

    /// Pings the run, unless it has answered.
    pub(crate) fn ping(&self, plane: Plane, out: &mut Outbox) {
        if self.answer == Answer::Open {
            out.ping_at(self.addr, self.run, self.seq, plane);
        }
    }
}

/// A claim, and what becomes of the questions about it.
#[derive(Debug)]
pub(crate) struct Check {
    pub(crate) claim: Claim,
    pub(crate) via: Via,
    /// The claimed run at the claimed address; `None` if the claim says that it is gone.
    pub(crate) claimed: Option<Asked>,
    /// The run that is held, if it is at another address.
    pub(crate) held: Option<Asked>,
    pub(crate) asker: Option<Asker>,
    /// The claim is in the table. If nobody answers at its address, the asker hears so (§4.8.5);
    /// without one, the subject had the local node's own address before (§4.9.11).
    pub(crate) is_admitted: bool,
    /// When the next ping is sent.
    pub(crate) next_at: Instant,
    /// When what has not answered is silent. Of a claim that waits: when it is looked at again.
    pub(crate) ends: Instant,
    /// Whether the held run is silent, and a suspicion of it runs.
    pub(crate) is_waiting: bool,
    /// Whether the claimed address was pinged over a connection, too.
    pub(crate) is_dialled: bool,
}

impl Check {
    pub(crate) fn asked(&mut self) -> impl Iterator<Item = &mut Asked> {
        self.claimed.iter_mut().chain(&mut self.held)
    }

    /// `run` has answered in this incarnation. If the claim is about the same run, and from no
    /// later incarnation, the process that answers at the held address has made the claim: it has
    /// moved and can still be reached there, and nobody else holds the id (§4.9.7).
    pub(crate) fn notice_move(&mut self, run: Run, incarnation: Incarnation) {
        if let Some(held) = self.held.as_mut().filter(|held| held.answer == Answer::Alive)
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

    /// What the rule says of the claim, as far as its addresses have answered.
    pub(crate) fn decide(&mut self, claims: &Claims) -> Decision {
        let table = claims.table();
        let record = table.find(self.claim.run.id).map(|slot| table.get(slot));
        if self.is_waiting
            && let (Some(held), Some(record)) = (&mut self.held, record)
            && record.epoch == held.run.epoch
            && record.state == State::Alive
        {
            // It has refuted its suspicion.
            held.answer = Answer::Alive;
        }
        let case = claims.case(&self.claim.update(), self.via);
        // Whether what is held is still what was asked.
        let is_asked = match (&self.held, record) {
            (Some(held), Some(record)) => held.run.epoch == record.epoch,
            (None, Some(_)) => case.is_same_address,
            (_, None) => self.claimed.is_some(),
        };
        match (record, self.answers().claimed) {
            (_, Answer::Silent | Answer::Refused) => Decision::Refuse,
            // Also if the held run has ended by now: the claim may be long out of date.
            (_, Answer::Open) if self.claimed.is_some() => Decision::Ask,
            // The claim is a new one.
            _ if !is_asked => Decision::Merge,
            // §4.9.4: the subject of a tombstone that may be forgotten has answered for itself.
            (None, _) => Decision::Take,
            (Some(_), _) => decide(case, self.answers()),
        }
    }

    pub(crate) fn due(&self) -> Instant {
        let of_sides = [&self.claimed, &self.held].into_iter().flatten();
        let refused = of_sides.filter_map(|asked| asked.refused_until).min();
        let next = if self.is_waiting { self.ends } else { self.ends.min(self.next_at) };
        refused.map_or(next, |refused| refused.min(next))
    }

    /// Takes in what has become of the questions by `now`. Returns whether an answer is new.
    pub(crate) fn pass(&mut self, now: Instant) -> bool {
        let is_over = self.ends <= now;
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
