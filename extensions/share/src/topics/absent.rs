//! [`Absent`]: the publishers that may publish without this node hearing it.

use std::collections::BTreeMap;
use std::time::Duration;

use chinwag::cluster::{Cause, GoneMember, Snapshot, State};
use chinwag::error::MetadataError;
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

/// The table of absent publishers. Open subscriptions get a gap when an absence begins or ends.
#[derive(Default)]
pub(super) struct Absent {
    runs: BTreeMap<Run, Absence>,
    started_at: Instant,
    /// The `drain_timeout` that is assumed for a publisher that announces none.
    drain_time: Duration,
    /// The version of the last view that was applied, or `None` if it must be applied again.
    version: Option<u64>,
}

enum Absence {
    /// The stream has failed.
    Broken,
    /// The publisher may run behind a partition. `is_old` if it died before this node began.
    Dead { member: Member, is_old: bool },
    /// The publisher has left or is evicted, and gets its last gap at the given time.
    Ending(Member, Instant),
    /// The publisher is forgotten or evicted. It may still run, so its id's return gives a gap.
    Forgotten,
    /// The publisher publishes no more, and no gap is owed.
    Ended,
}

/// Tells the members for how long `node` can publish in a leave.
pub(super) fn announce_drain_timeout(node: &Node) -> Result<(), MetadataError> {
    let seconds = node.drain_timeout().as_secs().saturating_add(1).to_string();
    let is_long = node.drain_timeout() > DRAIN_TIME_MIN;
    if is_long { node.pin_metadata_entry(DRAIN_KEY, &seconds) } else { Ok(()) }
}

impl Absent {
    pub(super) fn new(started_at: Instant, drain_timeout: Duration) -> Self {
        Self { started_at, drain_time: drain_timeout.max(DRAIN_TIME_MIN), ..Self::default() }
    }

    /// Returns the dead and left members that may still publish.
    pub(super) fn members(&self) -> impl Iterator<Item = &Member> {
        self.runs.values().filter_map(|absence| match absence {
            Absence::Dead { member, .. } | Absence::Ending(member, _) => Some(member),
            _ => None,
        })
    }

    /// Returns the dead and left members that may still publish, except those that died before
    /// this node added the extension.
    pub(super) fn recent_members(&self) -> impl Iterator<Item = &Member> {
        self.runs.values().filter_map(|absence| match absence {
            Absence::Dead { member, is_old: false } | Absence::Ending(member, _) => Some(member),
            _ => None,
        })
    }

    /// Returns whether `run`, or the next known run of its id, has had its last gap.
    pub(super) fn has_ended(&self, run: Run) -> bool {
        let next = self.runs.range(run..).next().filter(|(later, _)| later.id == run.id);
        matches!(next, Some((_, Absence::Ended | Absence::Forgotten)))
    }

    pub(super) fn handle_detached(&mut self, run: Run, how: Detached) {
        let absence = self.runs.entry(run).or_insert(Absence::Broken);
        if how == Detached::Finished {
            *absence = Absence::Ended;
        }
        self.version = None;
    }

    /// Makes the last gap of `run` due, because another member knows that it has ended.
    pub(super) fn handle_ended(&mut self, run: Run, now: Instant) {
        if let Some(Absence::Dead { member, .. } | Absence::Ending(member, _)) = self.runs.get(&run)
        {
            self.runs.insert(run, Absence::Ending(member.clone(), now));
        }
    }

    /// Ends the absence of `run`, whose stream works, and of the earlier runs of its id that are
    /// not draining. Returns whether a gap is due.
    pub(super) fn handle_return(&mut self, run: Run) -> bool {
        let count = self.runs.len();
        self.runs.retain(|other, absence| {
            other.id != run.id || matches!(absence, Absence::Ended | Absence::Ending(..))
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
            let Absence::Ending(member, until) = absence else { continue };
            // Two processes cannot have one address.
            let is_replaced = view.get(run.id).is_some_and(|current| current.addr == member.addr);
            if (*until <= now.mono || is_replaced) && !is_read(run) {
                let has_left = member.state == State::Left;
                *absence = if has_left { Absence::Ended } else { Absence::Forgotten };
                due.push(*run);
            }
        }

        due.into_iter().filter(|run| !is_read(run)).map(|run| run.id).collect()
    }

    /// Records a dead or left publisher. Returns its run if that calls for a gap now.
    fn insert(&mut self, gone: &GoneMember, now: Now) -> Option<Run> {
        let member = &gone.member;
        let run = Run::of(&gone.member);
        let age = gone.age(now);
        let cause = member.death.as_ref().map(|death| death.cause);
        let lasts = self.publishing_time(member);
        let is_old =
            age.saturating_sub(lasts.unwrap_or_default()) > now.mono.since(self.started_at);
        let until = lasts.map(|lasts| now.mono + lasts.saturating_sub(age));

        let is_news = match self.runs.get(&run) {
            // A process that has ended before this node began is no loss.
            None if is_old && (lasts.is_some() || cause == Some(Cause::Refused)) => return None,
            None => true,
            // The end of the stream has given a gap already.
            Some(Absence::Broken) => false,
            Some(Absence::Dead { member: known, .. }) => known != member,
            // The time of the last gap only moves to an earlier one.
            Some(Absence::Ending(_, known)) if until.is_some_and(|until| until < *known) => false,
            Some(_) => return None,
        };

        let absence = match until {
            Some(until) => Absence::Ending(member.clone(), until),
            None => Absence::Dead { member: member.clone(), is_old },
        };
        self.runs.insert(run, absence);
        is_news.then_some(run)
    }

    /// Returns for how long a gone `member` can publish after its leave or its eviction. Returns
    /// `None` for any other death, after which it may run on behind a partition.
    fn publishing_time(&self, member: &Member) -> Option<Duration> {
        if member.state == State::Left {
            let announced = member.metadata.get(DRAIN_KEY).and_then(|seconds| seconds.parse().ok());
            return Some(announced.map_or(self.drain_time, Duration::from_secs));
        }

        let is_evicted = member.death.as_ref().is_some_and(|death| death.cause == Cause::Evicted);
        if is_evicted { Some(EVICTION_TIME) } else { None }
    }

    /// Gives up the publishers that `view` no longer has, and adds those that need a gap to `due`.
    fn forget(&mut self, view: &Snapshot, due: &mut Vec<Run>) {
        let known = view.members().iter().chain(view.gone().iter().map(|gone| &gone.member));
        let known: BTreeMap<_, _> = known.map(|member| (member.id, member.epoch)).collect();

        let mut forgotten = Vec::new();
        self.runs.retain(|run, absence| {
            // The view still has this run.
            if known.get(&run.id) == Some(&run.epoch) {
                return true;
            }

            let has_restarted = known.contains_key(&run.id);
            match absence {
                // The earlier process may still be draining.
                Absence::Ending(..) if has_restarted => true,
                Absence::Ended => false,
                Absence::Forgotten => {
                    forgotten.push(*run);
                    true
                }
                _ => {
                    *absence = Absence::Forgotten;
                    due.push(*run);
                    // After a restart, this gap is the last.
                    !has_restarted
                }
            }
        });

        // Of too many forgotten runs, those that have started last are kept.
        forgotten.sort_by_key(|run| run.epoch);
        for run in forgotten.iter().rev().skip(FORGOTTEN_MAX) {
            self.runs.remove(run);
        }
    }
}
