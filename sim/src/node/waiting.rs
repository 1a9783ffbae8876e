//! The list of waiting tasks in the report of a stuck story.

use std::collections::{BTreeMap, BTreeSet};
use std::panic::Location;

use super::spin::Polls;
use crate::base::host::HostId;
use crate::base::time::SimTime;

/// The most spawn locations that a report lists.
const PLACES_MAX: usize = 20;

/// An unfinished task.
#[derive(Clone, Copy)]
pub(super) struct WaitingTask {
    /// The task's host, or `None` for a task of the test itself.
    pub(super) host: Option<HostId>,
    pub(super) spawned_at: &'static Location<'static>,
    pub(super) polls: Polls,
}

/// Names the owner of a task on `host`.
pub(crate) fn owner(host: Option<HostId>) -> String {
    host.map_or("the test".into(), |host| format!("host {host}"))
}

/// Returns a line for each place at which one of `tasks` was spawned, longest idle first.
pub(super) fn describe(tasks: &[WaitingTask]) -> String {
    if tasks.is_empty() {
        return "no task is waiting".into();
    }

    // A place counts as idle since the earliest last poll among its tasks.
    let mut by_place = BTreeMap::new();
    for task in tasks {
        let (since, hosts) =
            by_place.entry(task.spawned_at).or_insert((SimTime::NEVER, BTreeSet::new()));
        *since = task.polls.last_at.min(*since);
        hosts.insert(task.host);
    }
    let mut places = Vec::from_iter(by_place);
    places.sort_by_key(|(_, (since, _))| *since);

    let mut lines = vec!["these tasks are waiting, longest idle first".to_owned()];
    for (place, (since, hosts)) in places.iter().take(PLACES_MAX) {
        let owners = Vec::from_iter(hosts.iter().copied().map(owner)).join(", ");
        let since = since.elapsed();
        lines.push(format!("spawned at {place} by {owners}, idle since {since:.3?}"));
    }
    if places.len() > PLACES_MAX {
        lines.push(format!("and those of {} more places", places.len() - PLACES_MAX));
    }
    lines.join("\n    ")
}
