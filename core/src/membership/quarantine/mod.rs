//! Quarantine: a node with a bad network link declares itself dead until the link is good again
//! (`docs/protocol.md` §4.16).
//!
//! ```text
//!          accused, and few pings answered; dead after silence, again
//! member ─────────────────────────────────────────────────────────────> quarantine
//!    ^                                                                       │
//!    └────── 30 probes in a row answered, after each time twice as many ─────┘
//! ```
//!
//! The node judges itself, because only it can measure its link to all members.
//!
//! Rejected alternative: the others count its refutations, and keep it out. Each would miss
//! different ones, so their views would differ. And a claim that overrides the member's own could
//! not be merged.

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

/// The smallest cluster in which a node can tell whether its own link or a peer's is bad.
const MEMBERS_MIN: usize = 3;
/// The number of accusers that a report of this node's death must name, for the node to blame its
/// own link and withdraw. If the network has split into single nodes, no death has two.
const WITNESSES: usize = 2;
/// The window, in probe intervals, within which being declared dead a second time makes the node
/// withdraw for a flapping link.
const FLAPS_WITHIN: u32 = 300;
/// The number of consecutive answered probes that end a first quarantine. A link that alternates
/// between 20 s good and 20 s bad does not reach this number.
const ANSWERS: u32 = 30;
/// The maximum number of times that repeated quarantines double the answered probes needed to
/// return. The resulting 960 probes take 16 minutes in the preset `lan`.
const DOUBLINGS_MAX: u32 = 5;
/// The number of probe intervals without hearing any member after which a node ends its quarantine,
/// to try its link again.
const SILENCE_MAX: u32 = ANSWERS << DOUBLINGS_MAX;
/// The number of probe intervals after which a past quarantine is forgotten. The next one then ends
/// after `ANSWERS` answered probes, not a doubled number.
const FORGIVEN_AFTER: u32 = 3_600;

/// The current time, cluster size and timeouts, passed with each input to `Fitness`, which judges
/// the local network link.
#[derive(Clone, Copy, Debug)]
pub(crate) struct FitnessInputs {
    pub(crate) now: Instant,
    /// The number of live members, including the local node.
    pub(crate) members: usize,
    pub(crate) probe_interval: Duration,
    /// The minimum duration of a suspicion.
    pub(crate) suspicion_min: Duration,
    pub(crate) probe_timeout_min: Duration,
    pub(crate) pause_forgiven: Duration,
}

/// The action that `Fitness`, which judges the local network link, requests when its timer is due.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Step {
    /// Ping a random member, to measure the local network link.
    Ping,
    /// Enter quarantine: the node declares itself dead for this cause, because its link is bad.
    Withdraw(Cause),
    /// End the quarantine, because no member is left that could answer the node's probes.
    ComeBack,
}

/// The local node's judgement of its own network link, and the state of its quarantine.
#[derive(Debug, Default)]
pub(crate) struct Fitness {
    check: Option<Box<LinkCheck>>,
    /// The arrival time of the last payload from any known member, live or not.
    heard: Option<Instant>,
    /// The time at which the node last heard a member again after hearing none for at least
    /// `pause_forgiven`.
    silent_until: Option<Instant>,
    /// The last time that the node learnt, after hearing no member for long, that others had
    /// declared it dead. A second such death soon after shows a flapping link.
    died: Option<Instant>,
    /// The number of consecutive answered probes still needed to end the quarantine; `None` outside
    /// quarantine.
    missing: Option<u32>,
    /// The number of consecutive answered probes that ends the current or last quarantine.
    wanted: u32,
    /// The time at which the last quarantine ended. One that follows soon lasts longer.
    ended: Option<Instant>,
    /// The arrival time of the last payload from a live member. If none has arrived, the time at
    /// which the node began to wait for one.
    heard_live: Option<Instant>,
    /// The next time to check whether the quarantine should end because no live member is heard.
    missed_at: Option<Instant>,
}

impl Fitness {
    /// Returns whether the node is in quarantine: it has declared itself dead while its link is
    /// bad.
    pub(crate) const fn is_in_quarantine(&self) -> bool {
        self.missing.is_some()
    }

    /// Returns the time at which [`next`](Self::next) must be called.
    #[inline]
    pub(crate) fn due(&self) -> Option<Instant> {
        self.check.as_ref().map(|check| check.due()).or(self.missed_at)
    }

    /// Handles the due timer: advances or finishes the check of the local link, or tests whether
    /// the quarantine should end. Returns the action to take, if any.
    pub(crate) fn next(&mut self, inputs: FitnessInputs) -> Option<Step> {
        if let Some(check) = &mut self.check {
            // §4.16.1: with only one peer, the bad link could just as well be the peer's.
            let can_judge = inputs.members >= MEMBERS_MIN;
            if can_judge && check.goes_on(inputs.now) {
                return Some(Step::Ping);
            }

            let verdict = if can_judge { check.verdict(inputs.members) } else { None };
            self.check = None;
            return verdict.map(Step::Withdraw);
        }
        self.is_left_alone(inputs).then_some(Step::ComeBack)
    }

    /// Returns whether the quarantine should end because no live member is left to answer probes
    /// (§4.16.3). If the test was due, schedules the next one.
    fn is_left_alone(&mut self, inputs: FitnessInputs) -> bool {
        if self.missed_at.is_none_or(|at| inputs.now < at) {
            return false;
        }

        let heard_live = *self.heard_live.get_or_insert(inputs.now);
        let short = inputs.probe_interval * ANSWERS;
        let long = inputs.probe_interval * SILENCE_MAX;
        let silence = inputs.now.since(heard_live);
        if silence < short {
            self.missed_at = Some(heard_live + short);
            return false;
        }

        self.missed_at = Some(inputs.now + short);
        // A payload from a dead or quarantined member shows that the link itself works.
        let has_heard_gone_member = self.heard > self.heard_live;
        inputs.members == 1 || has_heard_gone_member || silence >= long
    }

    /// Records that a payload from a known member has arrived. `is_live` says whether the table has
    /// that member as alive or suspect.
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
        if is_datagram && let Some(check) = &mut self.check {
            check.heard();
        }
    }

    fn is_silent(&self, now: Instant, pause_forgiven: Duration) -> bool {
        self.heard.is_some_and(|heard| now.since(heard) >= pause_forgiven)
    }

    /// Returns whether the node has heard no member for `pause_forgiven`, or such a silence ended
    /// within the last probe interval. That margin is needed because other payloads may arrive
    /// before the news of its own death.
    pub(crate) fn was_silent(&self, inputs: FitnessInputs) -> bool {
        self.is_silent(inputs.now, inputs.pause_forgiven)
            || self.silent_until.is_some_and(|at| inputs.now.since(at) < inputs.probe_interval)
    }

    /// Records that `accusers` accuse the local node. Starts measuring its own link if `is_news`,
    /// which means that the node has not refuted this accusation yet.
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
            let span = inputs.suspicion_min;
            let wait = inputs.probe_timeout_min;
            self.check = Some(Box::new(LinkCheck::new(inputs.now, span, wait)));
        }
    }

    /// Records in the running link check that a third node accuses the member `id`. `members` is
    /// the cluster's size.
    pub(crate) fn other_accused(&mut self, id: NodeId, members: usize) {
        if let Some(check) = &mut self.check {
            check.other_accused(id, members);
        }
    }

    /// Counts the ack of a link check's ping that was sent at `sent`. Ends the check once enough
    /// acks show a good link.
    pub(crate) fn acked(&mut self, sent: Instant) {
        self.check.take_if(|check| check.answered(sent));
    }

    /// Discards the link check and the record of silence after a pause of the local node, because
    /// they say nothing about its link.
    pub(crate) fn excuse(&mut self) {
        self.check = None;
        self.silent_until = None;
        self.heard = None;
        self.heard_live = None;
    }

    /// Handles the news that `observers` have declared the local node dead. Returns the cause for
    /// withdrawing into quarantine if enough of them did, the node had long heard no member, and
    /// the death was one-way or repeated. Otherwise returns `None` (§4.16.2).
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

        // One outage is forgiven, but a second one soon after shows a flapping link.
        let died_before = self.died.replace(inputs.now);
        let within = inputs.probe_interval * FLAPS_WITHIN;
        let is_flapping = died_before.is_some_and(|at| inputs.now.since(at) < within);
        is_flapping.then_some(Cause::Flapping)
    }

    /// Starts a quarantine, and sets the number of answered probes that end it. The number doubles
    /// if the last quarantine was recent (§4.16.3).
    pub(crate) fn begin(&mut self, inputs: FitnessInputs) {
        let forgiven = inputs.probe_interval * FORGIVEN_AFTER;
        let is_again = self.ended.is_some_and(|ended| inputs.now.since(ended) < forgiven);
        let doubled = (self.wanted * 2).min(ANSWERS << DOUBLINGS_MAX);
        self.wanted = if is_again { doubled } else { ANSWERS };
        self.missing = Some(self.wanted);
        self.check = None;
        self.missed_at = Some(inputs.now + inputs.probe_interval * ANSWERS);
    }

    /// Counts an answered probe during quarantine. Returns whether it was the last one needed to
    /// end the quarantine.
    pub(crate) fn answered(&mut self) -> bool {
        let Some(missing) = &mut self.missing else { return false };
        *missing -= 1;
        *missing == 0
    }

    /// Handles a failed probe that began at `since`. In quarantine, restarts the count of answered
    /// probes. Otherwise starts a link check, if a member was heard since then.
    ///
    /// A node that receives nothing must not start a check. The other members would take its pings
    /// as signs of life and not accuse it (§4.3.6). Only they can detect that its link works in one
    /// direction.
    pub(crate) fn missed(&mut self, inputs: FitnessInputs, since: Instant) {
        if let Some(missing) = &mut self.missing {
            *missing = self.wanted;
        } else if self.heard.is_some_and(|heard| heard > since) {
            self.check_link(inputs);
        }
    }

    /// Ends the quarantine, and records when.
    pub(crate) fn end(&mut self, now: Instant) {
        self.missing = None;
        self.missed_at = None;
        self.ended = Some(now);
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

/// Returns whether the node may enter quarantine: the option is on, datagrams are enabled, and the
/// node has not left (§4.16.4).
pub(crate) fn judges_itself(config: &Config, claims: &Claims) -> bool {
    config.quarantine && config.planes == Planes::Both && !claims.table().has_left()
}

impl Fitness {
    /// Records in the link check that `update` accuses another member, unless the local node is
    /// among the accusers. Many such claims show that the fault is not local.
    pub(crate) fn hear_of_suspect(&mut self, claims: &Claims, update: &Update<'_>) {
        let own = claims.table().local().id;
        if update.id != own && !update.accusers.is_empty() && !update.accusers.contains(&own) {
            self.other_accused(update.id, claims.cluster_size());
        }
    }

    /// Records a payload from `speaker` as a sign that the link works, if it is a known member at a
    /// verified address.
    #[inline(always)]
    pub(crate) fn hear_of_member(&mut self, cx: &Context<'_>, speaker: &Speaker) {
        // Look the slot up again: the payload may have removed the sender's record.
        if speaker.is_proven
            && speaker.slot.is_some()
            && let Some(slot) = cx.table.find_from(speaker.slot, speaker.run.id)
        {
            let is_live = cx.table.get(slot).state.is_live();
            self.heard(cx.now, is_live, speaker.plane == Plane::Datagram, cx.config.pause_forgiven);
        }
    }

    /// Handles a failed probe that began at `since`, if quarantine is enabled. It may start a check
    /// of the local link, or restart the count of answered probes that ends a quarantine.
    pub(crate) fn probe_missed(&mut self, cx: &Context<'_>, since: Instant) {
        if judges_itself(cx.config, cx.claims) {
            self.missed(FitnessInputs::of(cx.now, cx.config, cx.claims), since);
        }
    }
}
