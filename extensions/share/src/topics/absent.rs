//! [`Absent`]: the publishers that may publish without this node hearing it.

use std::collections::BTreeMap;
use std::time::Duration;

use chinwag::cluster::{Cause, GoneMember, Snapshot, State};
use chinwag::protocol::time::{Instant, Now};
use chinwag::{Member, Node, NodeId};

use super::Messages;
use crate::mesh::announces;
use crate::mesh::protocol::{Detached, Run};

/// The metadata key of a `drain_timeout` above [`DRAIN_TIME_MIN`], in seconds.
const DRAIN_KEY: &str = "chinwag.drain";
/// The least time for which a leaver is assumed to publish: the default of `drain_timeout`.
const DRAIN_TIME_MIN: Duration = Duration::from_secs(30);
/// The time that a member is given to learn of its eviction.
const EVICTION_TIME: Duration = Duration::from_secs(1);
/// The most forgotten publishers that are kept. Those that never return would otherwise add up.
pub(super) const FORGOTTEN_MAX: usize = 4_096;

/// The table of absent publishers. Subscriptions get a gap when an absence begins and when it ends.
#[derive(Default)]
pub(super) struct Absent {
    runs: BTreeMap<Run, Absence>,
    started_at: Instant,
    /// The `drain_timeout` that is assumed for a publisher that announces none.
    drain_time: Duration,
    /// The version of the last view that was applied.
    version: Option<u64>,
}

enum Absence {
    /// The stream has failed.
    Broken,
    /// The publisher is dead or has left. It can publish until the given time, if one is known.
    Gone(Member, Option<Instant>),
    /// The view has forgotten the publisher. Only the return of its id gives another gap.
    Forgotten,
    /// The publisher publishes no more, and no gap is owed.
    Ended,
}

/// Tells the members for how long `node` can publish in a leave. If its metadata is full, they
/// assume their own `drain_timeout`.
pub(super) fn announce_drain_timeout(node: &Node) {
    if node.drain_timeout() > DRAIN_TIME_MIN {
        let seconds = node.drain_timeout().as_secs().saturating_add(1);
        _ = node.pin_metadata_entry(DRAIN_KEY, &seconds.to_string());
    }
}

impl Absent {
    pub(super) fn new(started_at: Instant, drain_timeout: Duration) -> Self {
        Self { started_at, drain_time: drain_timeout.max(DRAIN_TIME_MIN), ..Self::default() }
    }

    /// Returns the dead and left members that may still publish.
    pub(super) fn members(&self) -> impl Iterator<Item = &Member> {
        self.runs.values().filter_map(|absence| match absence {
            Absence::Gone(member, _) => Some(member),
            _ => None,
        })
    }

    pub(super) fn has_ended(&self, run: Run) -> bool {
        matches!(self.runs.get(&run), Some(Absence::Ended))
    }

    pub(super) fn handle_detached(&mut self, run: Run, how: Detached) {
        let absence = self.runs.entry(run).or_insert(Absence::Broken);
        if how == Detached::Finished {
            *absence = Absence::Ended;
        }
        self.version = None;
    }

    /// Makes the last gap of `run` due, because another member knows that it has ended.
    pub(super) fn handle_ended(&mut self, run: Run) {
        if let Some(Absence::Gone(_, until)) = self.runs.get_mut(&run) {
            *until = Some(self.started_at);
        }
    }

    /// Ends the absence of `run`, whose stream works, and of the earlier runs of its id that are
    /// not draining. Returns whether a gap is due.
    pub(super) fn handle_return(&mut self, run: Run) -> bool {
        let count = self.runs.len();
        self.runs.retain(|it, absence| {
            it.id != run.id || matches!(absence, Absence::Ended | Absence::Gone(_, Some(_)))
        });
        self.runs.len() < count
    }

    /// Applies `view` and the time, and returns the publishers for which a gap is due. A publisher
    /// that `is_read` needs none, because its stream reports its own losses.
    pub(super) fn review(
        &mut self,
        view: &Snapshot,
        now: Now,
        is_read: impl Fn(&Run) -> bool,
    ) -> Vec<NodeId> {
        let mut due = Vec::new();
        if self.version.replace(view.version()) != Some(view.version()) {
            let gone = view.gone().iter().filter(|gone| announces::<Messages>(&gone.member));
            due.extend(gone.filter_map(|gone| self.insert(gone, now)));
            self.forget(view, &mut due);
        }
        for (run, absence) in &mut self.runs {
            let Absence::Gone(member, Some(until)) = absence else { continue };
            // Two processes cannot have one address.
            let is_replaced = view.get(run.id).is_some_and(|it| it.addr == member.addr);
            if (*until <= now.mono || is_replaced) && !is_read(run) {
                *absence = Absence::Ended;
                due.push(*run);
            }
        }
        due.into_iter().filter(|run| !is_read(run)).map(|run| run.id).collect()
    }

    /// Records a dead or left publisher. Returns its run if its absence is news.
    fn insert(&mut self, gone: &GoneMember, now: Now) -> Option<Run> {
        let (member, run, age) = (&gone.member, Run::of(&gone.member), gone.age(now));
        let cause = member.death.as_ref().map(|death| death.cause);
        let announced = member.metadata.get(DRAIN_KEY).and_then(|it| it.parse().ok());
        let lasts = match member.state {
            State::Left => Some(announced.map_or(self.drain_time, Duration::from_secs)),
            _ => (cause == Some(Cause::Evicted)).then_some(EVICTION_TIME),
        };
        // A publisher whose process has ended before this node began is no loss.
        let is_earlier = (lasts.is_some() || cause == Some(Cause::Refused))
            && age.saturating_sub(lasts.unwrap_or_default()) > now.mono.since(self.started_at);
        let until = lasts.map(|lasts| now.mono + lasts.saturating_sub(age));
        let absence = match self.runs.get(&run) {
            Some(Absence::Ended) => return None,
            None if is_earlier => return None,
            Some(Absence::Gone(_, Some(known))) if until.is_none_or(|it| it >= *known) => {
                return None;
            }
            _ => Absence::Gone(member.clone(), until),
        };
        self.runs.insert(run, absence).is_none().then_some(run)
    }

    /// Gives up the publishers that `view` no longer has, and adds those that need a gap to `due`.
    fn forget(&mut self, view: &Snapshot, due: &mut Vec<Run>) {
        let known = view.members().iter().chain(view.gone().iter().map(|gone| &gone.member));
        let known: BTreeMap<_, _> = known.map(|member| (member.id, member.epoch)).collect();
        let mut forgotten = Vec::new();
        self.runs.retain(|run, absence| {
            match absence {
                _ if known.get(&run.id) == Some(&run.epoch) => {}
                Absence::Gone(_, Some(_)) => {}
                Absence::Ended => return false,
                Absence::Forgotten => forgotten.push(*run),
                Absence::Broken | Absence::Gone(_, None) => {
                    *absence = Absence::Forgotten;
                    due.push(*run);
                    // After a restart, this gap is the last.
                    return !known.contains_key(&run.id);
                }
            }
            true
        });
        forgotten.sort_by_key(|run| run.epoch);
        forgotten.iter().rev().skip(FORGOTTEN_MAX).for_each(|run| _ = self.runs.remove(run));
    }
}
