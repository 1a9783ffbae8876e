//! [`Oracles`]: the checks that both levels make of what nodes say.

use chinwag_core::membership::{Event, Member};

use super::deaths::{Deaths, Truth, seconds};
use super::mutant::{Mutant, Mutation};
use super::views::{Views, Word, index};
use super::{Check, ensure};
use crate::base::trace::Story;

/// The oracles of a cluster, with the defect that they are to catch and the last lines of its run.
/// Times are true nanoseconds.
pub struct Oracles {
    nodes: usize,
    /// Whether the level shows them anything. Runs that only measure do not.
    pub(crate) are_on: bool,
    /// The views that the nodes have of each other.
    pub views: Views,
    /// The nodes that run, and those that were declared dead.
    pub deaths: Deaths,
    pub(crate) mutation: Mutation,
    pub(crate) story: Story,
    /// No fault is left and all agree: nobody who is well may be doubted from now on.
    pub(crate) rests: bool,
}

impl Oracles {
    /// Oracles of a cluster in which nothing has started.
    pub(crate) fn new(nodes: usize, are_on: bool, mutant: Option<Mutant>, lines: usize) -> Self {
        Self {
            nodes,
            are_on,
            views: Views::new(if are_on { nodes } else { 0 }, false),
            deaths: Deaths::new(nodes),
            mutation: Mutation::new(mutant),
            story: Story::of_last(lines),
            rests: false,
        }
    }

    /// Adds a line to the story, if one is kept.
    pub(crate) fn note(&mut self, now: u64, line: impl FnOnce() -> String) {
        self.story.record(|| format!("{:>12.6} {}", seconds(now), line()));
    }

    /// The node's own process has started.
    pub(crate) fn started(&mut self, node: u32) {
        if self.are_on {
            self.views.started(node);
        }
        self.deaths.is(node, Truth::Up);
    }

    /// Checks what `node` says of itself at the end of a step in which its view has changed.
    pub(crate) fn own(&mut self, now: u64, node: u32, mut own: Member, word: Word) -> Check {
        self.mutation.local(node, now, &mut own);
        self.deaths.epoch(node, own.epoch.get());
        self.views.life(node, &own, word)?;
        self.views.local(node, &own, word.has_left)
    }

    /// Notes what a process says of itself that runs on `host` in the place of the node's own. No
    /// oracle follows what it believes. Others may hear a second node of an id, but are never to
    /// believe that a node of another cluster is a member.
    pub(crate) fn impostor(&mut self, host: u32, own: &Member) {
        if let Some(of) = self.views.index(own.id).filter(|&of| of != host) {
            self.views.twin(of, own);
        }
    }

    /// Returns the node that `event` is about, by its index, if it is about one of this cluster.
    pub(crate) fn subject<'a>(&self, event: &'a Event) -> Option<(u32, &'a Member)> {
        event.member().and_then(|member| Some((index(member.id, self.nodes)?, member)))
    }

    /// Checks an event that `node` emits. `are_well`: both it and the subject of the event are.
    pub(crate) fn event(&mut self, now: u64, node: u32, event: &Event, are_well: bool) -> Check {
        self.views.event(node, event)?;
        let subject = self.subject(event).filter(|_| !self.views.is_users_eviction(event));
        let Some((subject, member)) = subject else { return Ok(()) };
        ensure(!(self.rests && are_well) || matches!(event, Event::Updated(_)), "rests", || {
            format!("all had agreed, no fault is left, and node {node} emits {event:?}")
        })?;
        self.deaths.event(now, node, event, (subject, member.epoch.get()), self.views.forges())
    }
}
