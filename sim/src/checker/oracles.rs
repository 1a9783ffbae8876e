//! `Oracles`: the checks of membership events and records that both levels of the simulator (bare
//! state machines, and whole nodes) share.

use chinwag_core::membership::{Event, Member};

use super::deaths::{Deaths, Truth};
use super::identities::Subject;
use super::tamper::{Tamper, Untampered};
use super::views::{OwnState, Views, host_of};
use super::{Check, ensure};
use crate::base::host::HostId;
use crate::base::time::SimTime;
use crate::base::trace::{Story, Topic};
use crate::checker::Oracle;

/// The oracles (invariant checks) of one simulated cluster, with the injected defect, if any, and
/// the last lines of the run's log.
pub struct Oracles {
    nodes: usize,
    /// Whether the simulator passes its observations to the oracles. False in runs that only
    /// measure.
    pub(crate) are_on: bool,
    /// The views that the nodes have of each other.
    pub views: Views,
    /// The real state of each node, and the checks of suspicions and deaths against that state.
    pub deaths: Deaths,
    /// The injected defect.
    pub tamper: Box<dyn Tamper>,
    /// The last lines of the run's log.
    pub story: Story,
    /// Whether all faults have ended and all views agree. While this is true, a healthy node may
    /// emit no event about another healthy node except `Updated`.
    pub is_at_rest: bool,
}

impl Oracles {
    /// Creates the oracles for `nodes` nodes, none of which has started. The log keeps its last
    /// `lines` lines.
    pub fn new(nodes: usize, are_on: bool, lines: usize) -> Self {
        Self {
            nodes,
            are_on,
            views: Views::new(if are_on { nodes } else { 0 }, false),
            deaths: Deaths::new(nodes),
            tamper: Box::new(Untampered),
            story: Story::of_last(lines),
            is_at_rest: false,
        }
    }

    /// Adds a line with the time `now` to the run's log, if a log is kept.
    pub fn note(&mut self, now: SimTime, line: impl FnOnce() -> String) {
        self.story.record(|| timed(now, &line()));
    }

    /// Adds a line about a program's activity to the run's log.
    pub(crate) fn note_about(&mut self, topic: Topic, now: SimTime, line: &str) {
        self.story.record_about(topic, timed(now, line));
    }

    /// Adds a line about an `event` of `node` to the run's log. It names members by their hosts.
    pub fn note_event(&mut self, now: SimTime, node: HostId, event: &Event) {
        let host = self.subject(event).map(|(host, _)| host);
        self.note(now, || format!("host {node} {}", describe(event, host)));
    }

    /// Records that the node's own process (not an impostor) has started, with an empty view.
    pub fn started(&mut self, node: HostId) {
        if self.are_on {
            self.views.started(node);
        }
        self.deaths.set_truth(node, Truth::Up);
    }

    /// Checks `own`, the member record that `node` has of itself. Call it at the end of each step
    /// in which the node's view has changed.
    pub fn own(&mut self, now: SimTime, node: HostId, mut own: Member, word: OwnState) -> Check {
        self.tamper.alter_own(node, now, &mut own);
        self.views.identities.add_run(node, &own);
        self.deaths.epoch(node, own.epoch.get());
        self.views.life(node, &own, word)?;
        self.views.local(node, &own, word.has_left)
    }

    /// Records the member record `own` of an impostor: a process that runs on `host` instead of
    /// that host's node. No oracle checks the impostor's view.
    ///
    /// If the impostor has another node's id, peers may report its record from now on. They must
    /// never report a node of another cluster as a member.
    pub fn impostor(&mut self, host: HostId, own: &Member) {
        let original = self.views.subject(own.id).map(Subject::default_host);
        if let Some(of) = original.filter(|&of| of != host) {
            self.views.twin(of, own);
        }
    }

    /// Returns the host and the record of the member that `event` is about, or `None` if the event
    /// is about no node of this cluster.
    pub fn subject<'a>(&self, event: &'a Event) -> Option<(HostId, &'a Member)> {
        let member = event.member()?;
        let chosen = &self.views.identities;
        let host =
            if chosen.is_empty() { host_of(member.id, self.nodes) } else { chosen.host_of(member) };
        Some((host?, member))
    }

    /// Checks an event that `node` emits. `are_healthy` is true if both `node` and the event's
    /// subject are healthy.
    pub fn event(&mut self, now: SimTime, node: HostId, event: &Event, are_healthy: bool) -> Check {
        self.views.event(node, event)?;

        let Some((subject, member)) = self.subject(event) else { return Ok(()) };
        if self.is_caused_by_program(node, subject, member, event) {
            return Ok(());
        }

        let must_rest = self.is_at_rest && are_healthy;
        ensure(!must_rest || matches!(event, Event::Updated(_)), Oracle::Rests, || {
            format!("all had agreed, no fault is left, and host {node} emits {event:?}")
        })?;

        self.deaths.event(now, node, event, (subject, member.epoch.get()), self.views.forges())
    }

    /// Returns whether the programs' own acts explain an `event` of `node` about `member`, which
    /// has run on the host `subject`.
    fn is_caused_by_program(
        &self,
        node: HostId,
        subject: HostId,
        member: &Member,
        event: &Event,
    ) -> bool {
        let ids = &self.views.identities;

        // If two programs have one id, events about that id and from its nodes prove nothing.
        if ids.is_duplicate(member.id) || ids.newest(node).is_some_and(|id| ids.is_duplicate(id)) {
            return true;
        }

        // The real state of a host describes only its newest node, and not one that was replaced.
        if ids.is_replaced(subject, member) {
            return true;
        }
        self.views.is_users_eviction(event)
    }
}

/// Returns a phrase for `event`, such as `suspects host 1`. `host` runs the event's member.
fn describe(event: &Event, host: Option<HostId>) -> String {
    let name = |member: &Member| match host {
        Some(host) => format!("host {host}"),
        None => format!("the member {member}"),
    };
    match event {
        Event::Joined(member) => format!("sees {} join", name(member)),
        Event::Suspected(member) => format!("suspects {}", name(member)),
        Event::Recovered(member) => format!("no longer suspects {}", name(member)),
        Event::Updated(member) => format!("sees an update of {}", name(member)),
        Event::Left(member) => format!("sees {} leave", name(member)),
        Event::Died(member) => match &member.death {
            Some(death) => format!("declares {} dead: {}", name(member), death.cause),
            None => format!("declares {} dead", name(member)),
        },
        Event::Forgotten(id) => format!("forgets the member with the id {id}"),
        other => format!("reports {other:?}"),
    }
}

/// Returns a line of the run's log: the time `now` in seconds, and the `message`.
fn timed(now: SimTime, message: &str) -> String {
    format!("{:>12.6} {message}", now.as_secs_f64())
}
