//! Whether this node's link is good enough for a member (`docs/protocol.md` §4.16).
//!
//! ```text
//!          accused, and few pings answered; dead after silence, again
//! member ─────────────────────────────────────────────────────────────> quarantine
//!    ^                                                                       │
//!    └────── 30 probes in a row answered, after each time twice as many ─────┘
//! ```
//!
//! The node judges itself: it alone can measure its link to everybody. Rejected: the others count
//! its refutations, and keep it out. They miss different ones, so their views would differ, and a
//! claim that holds against the member's own word is none that can be merged.

pub(super) mod link;
#[cfg(test)]
mod tests;

use alloc::boxed::Box;
use core::time::Duration;

use crate::id::NodeId;
use crate::membership::claims::Claims;
use crate::membership::quarantine::link::LinkCheck;
use crate::membership::shared::context::Context;
use crate::membership::shared::outbox::Plane;
use crate::membership::shared::speaker::Speaker;
use crate::membership::{Cause, Config, Planes};
use crate::time::Instant;
use crate::wire::update::Update;

/// Members without which nobody can say whose link is bad.
const MEMBERS_MIN: usize = 3;
/// Members that have to agree that the node is dead. In a network that has fallen apart into single
/// nodes no death has two observers.
const WITNESSES: usize = 2;
/// A node that dies twice within so many probe intervals is flapping.
const FLAPS_WITHIN: u32 = 300;
/// Probes in a row that have to be answered before a node comes back. More than fit into the good
/// half of a link that is bad for 20 s in every 40.
const ANSWERS: u32 = 30;
/// How often that number is doubled at most: 960 probes are 16 minutes in the preset `lan`.
const DOUBLINGS_MAX: u32 = 5;
/// A node that has heard nobody for so many probe intervals tries whether its link is good again.
const SILENCE_MAX: u32 = ANSWERS << DOUBLINGS_MAX;
/// After so many probe intervals as a member the number is the first one again.
const FORGIVEN_AFTER: u32 = 3_600;

/// What the time is, how large the cluster, and how long things take in it.
#[derive(Clone, Copy, Debug)]
pub(crate) struct FitnessInputs {
    pub(crate) now: Instant,
    /// Live members, the node itself included.
    pub(crate) members: usize,
    pub(crate) probe_interval: Duration,
    /// The shortest suspicion.
    pub(crate) suspicion_min: Duration,
    pub(crate) probe_timeout_min: Duration,
    pub(crate) pause_forgiven: Duration,
}

/// What is to be done now.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Step {
    /// Ping a random member.
    Ping,
    /// The node's link is bad: it goes into quarantine.
    Withdraw(Cause),
    /// There is no cluster left to stay out of.
    ComeBack,
}

/// What a node knows of its link, and its quarantine.
#[derive(Debug, Default)]
pub(crate) struct Fitness {
    check: Option<Box<LinkCheck>>,
    /// When a payload of a member came last.
    heard: Option<Instant>,
    /// When the last long silence was over.
    silent_until: Option<Instant>,
    /// When the node has last heard that it had died in silence.
    died: Option<Instant>,
    /// Probes that are still to be answered in a row.
    missing: Option<u32>,
    /// How many probes they are in this quarantine, or were in the last one.
    wanted: u32,
    /// When the last quarantine ended.
    ended: Option<Instant>,
    /// When a payload of a member that is alive came last; without one, since when the node waits
    /// for it.
    heard_live: Option<Instant>,
    /// When a quarantine may end because no live member has been heard.
    missed_at: Option<Instant>,
}

impl Fitness {
    /// Whether the node is in quarantine.
    pub(crate) const fn is_in_quarantine(&self) -> bool {
        self.missing.is_some()
    }

    /// When [`next`](Self::next) is wanted.
    #[inline]
    pub(crate) fn due(&self) -> Option<Instant> {
        self.check.as_ref().map(|check| check.due()).or(self.missed_at)
    }

    /// What is due now.
    pub(crate) fn next(&mut self, inputs: FitnessInputs) -> Option<Step> {
        if let Some(check) = &mut self.check {
            if inputs.members >= MEMBERS_MIN && check.goes_on(inputs.now) {
                return Some(Step::Ping);
            }
            let verdict = check.verdict(inputs.members);
            self.check = None;
            return verdict.filter(|_| inputs.members >= MEMBERS_MIN).map(Step::Withdraw);
        }
        self.is_left_alone(inputs).then_some(Step::ComeBack)
    }

    /// Whether there is no cluster left whose members could answer (§4.16.3). If not, it is asked
    /// again later.
    fn is_left_alone(&mut self, inputs: FitnessInputs) -> bool {
        if self.missed_at.is_none_or(|at| inputs.now < at) {
            return false;
        }
        let heard_live = *self.heard_live.get_or_insert(inputs.now);
        let (short, long) = (inputs.probe_interval * ANSWERS, inputs.probe_interval * SILENCE_MAX);
        let silence = inputs.now.since(heard_live);
        if silence < short {
            self.missed_at = Some(heard_live + short);
            return false;
        }
        self.missed_at = Some(inputs.now + short);
        inputs.members == 1 || self.heard > self.heard_live || silence >= long
    }

    /// A payload of a member has been read; `is_live` says whether the member is alive.
    #[inline]
    pub(crate) fn heard(
        &mut self,
        now: Instant,
        is_live: bool,
        is_datagram: bool,
        pause_forgiven: Duration,
    ) {
        if self.is_silent(now, pause_forgiven) {
            self.silent_until = Some(now);
        }
        self.heard = Some(now);
        if is_live {
            self.heard_live = Some(now);
        }
        if let Some(check) = self.check.as_mut().filter(|_| is_datagram) {
            check.heard();
        }
    }

    fn is_silent(&self, now: Instant, pause_forgiven: Duration) -> bool {
        self.heard.is_some_and(|heard| now.since(heard) >= pause_forgiven)
    }

    /// Whether the node had heard nothing for a long time until a moment ago: it may hear of others
    /// before it hears of itself.
    pub(crate) fn was_silent(&self, inputs: FitnessInputs) -> bool {
        self.is_silent(inputs.now, inputs.pause_forgiven)
            || self.silent_until.is_some_and(|at| inputs.now.since(at) < inputs.probe_interval)
    }

    /// These members accuse the node, and `is_news` says whether it has to refute that.
    pub(crate) fn accused(&mut self, inputs: FitnessInputs, is_news: bool, accusers: &[NodeId]) {
        if is_news {
            self.check_link(inputs);
        }
        if let Some(check) = &mut self.check {
            check.accused(accusers);
        }
    }

    fn check_link(&mut self, inputs: FitnessInputs) {
        let is_wanted = inputs.members >= MEMBERS_MIN && !self.is_in_quarantine();
        if self.check.is_none() && is_wanted {
            let (span, wait) = (inputs.suspicion_min, inputs.probe_timeout_min);
            self.check = Some(Box::new(LinkCheck::new(inputs.now, span, wait)));
        }
    }

    /// Somebody else accuses `id`, another one of `members`.
    pub(crate) fn other_accused(&mut self, id: NodeId, members: usize) {
        if let Some(check) = &mut self.check {
            check.other_accused(id, members);
        }
    }

    /// A ping of a check was answered, which was `sent` then.
    pub(crate) fn acked(&mut self, sent: Instant) {
        self.check.take_if(|check| check.answered(sent));
    }

    /// The node was asleep: neither silence nor missing answers say anything about its link.
    pub(crate) fn excuse(&mut self) {
        (self.check, self.silent_until, self.heard, self.heard_live) = (None, None, None, None);
    }

    /// Why the node goes into quarantine when it hears that it has died, if it does (§4.16.2).
    pub(crate) fn judge_death(
        &mut self,
        inputs: FitnessInputs,
        cause: Option<Cause>,
        observers: &[NodeId],
    ) -> Option<Cause> {
        if self.is_in_quarantine() || !self.was_silent(inputs) || observers.len() < WITNESSES {
            return None;
        }
        if cause == Some(Cause::OneWay) {
            return Some(Cause::OneWay);
        }
        let before = self.died.replace(inputs.now);
        let within = inputs.probe_interval * FLAPS_WITHIN;
        before.filter(|&at| inputs.now.since(at) < within).map(|_| Cause::Flapping)
    }

    /// A quarantine begins (§4.16.3).
    pub(crate) fn begin(&mut self, inputs: FitnessInputs) {
        let forgiven = inputs.probe_interval * FORGIVEN_AFTER;
        let is_again = self.ended.is_some_and(|ended| inputs.now.since(ended) < forgiven);
        let doubled = (self.wanted * 2).min(ANSWERS << DOUBLINGS_MAX);
        self.wanted = if is_again { doubled } else { ANSWERS };
        self.missing = Some(self.wanted);
        self.check = None;
        self.missed_at = Some(inputs.now + inputs.probe_interval * ANSWERS);
    }

    /// A probe of this node was answered. Whether its quarantine is over with that.
    pub(crate) fn answered(&mut self) -> bool {
        let Some(missing) = &mut self.missing else { return false };
        *missing -= 1;
        *missing == 0
    }

    /// A probe of this node was not answered, which began at `since`. In quarantine the count
    /// begins anew. Else the link is checked, unless the node has heard nothing meanwhile: its
    /// pings would keep others from accusing it, who alone know that it is heard (§4.3.6).
    pub(crate) fn missed(&mut self, inputs: FitnessInputs, since: Instant) {
        if let Some(missing) = &mut self.missing {
            *missing = self.wanted;
        } else if self.heard.is_some_and(|heard| heard > since) {
            self.check_link(inputs);
        }
    }

    /// The quarantine is over.
    pub(crate) fn end(&mut self, now: Instant) {
        (self.missing, self.missed_at, self.ended) = (None, None, Some(now));
    }
}

impl FitnessInputs {
    pub(crate) fn of(now: Instant, config: &Config, claims: &Claims) -> Self {
        Self {
            now,
            members: claims.cluster_size(),
            probe_interval: config.probe_interval,
            suspicion_min: config.suspicion_min(),
            probe_timeout_min: config.probe_timeout_min,
            pause_forgiven: config.pause_forgiven,
        }
    }
}

/// Whether this node may go into quarantine at all (§4.16.4).
pub(crate) fn judges_itself(config: &Config, claims: &Claims) -> bool {
    config.quarantine && config.planes == Planes::Both && !claims.table().has_left()
}

impl Fitness {
    /// Another member is accused, so this node is not the only one with trouble.
    pub(crate) fn hear_of_suspect(&mut self, claims: &Claims, update: &Update<'_>) {
        let own = claims.table().local().id;
        if update.id != own && !update.accusers.is_empty() && !update.accusers.contains(&own) {
            self.other_accused(update.id, claims.cluster_size());
        }
    }

    /// A payload has been read.
    #[inline]
    pub(crate) fn hear_of_member(&mut self, cx: &Context<'_>, speaker: &Speaker) {
        // It may have made its own record forgotten.
        if speaker.is_proven
            && speaker.slot.is_some()
            && let Some(slot) = cx.table.find_from(speaker.slot, speaker.run.id)
        {
            let is_live = cx.table.get(slot).state.is_live();
            self.heard(cx.now, is_live, speaker.plane == Plane::Datagram, cx.config.pause_forgiven);
        }
    }

    /// A probe of this node that began at `since` was not answered.
    pub(crate) fn probe_missed(&mut self, cx: &Context<'_>, since: Instant) {
        if judges_itself(cx.config, cx.claims) {
            self.missed(FitnessInputs::of(cx.now, cx.config, cx.claims), since);
        }
    }
}
