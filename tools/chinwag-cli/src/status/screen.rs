//! [`Screen`]: the status as short tables, for the terminal and for the page of `serve`.

use std::collections::{BTreeMap, BTreeSet};

use serde::Serialize;

use super::part::{Ids, Part, State};
use super::survey::{MemberState, Survey, split_shard};
use crate::names::{Names, order};
use crate::output::{self, Table, shorten};
use crate::session::Failure;

/// The number of rows of parts beyond which shards in the same state share a row.
const PARTS_MAX: usize = 20;
/// The most rows of members, and of conditions.
const ROWS_MAX: usize = 12;
/// The most ranges of shards that a title names.
const RANGES_MAX: usize = 3;
/// The most terminal columns for a name that has other cells to its right.
const NAME_WIDTH_MAX: usize = 20;

#[derive(Clone, Debug, Default, Serialize)]
pub(crate) struct Screen {
    pub(crate) headline: Headline,
    /// The number of members in each state, as a sentence.
    pub(crate) summary: String,
    /// The reason for the exit code 1, if there is one.
    pub(crate) failure: Option<String>,
    /// The reason why the parts may be incomplete, if there is one.
    pub(crate) warning: Option<String>,
    pub(super) members: Section,
    pub(super) conditions: Section,
    pub(super) parts: Section,
}

/// The verdict in one line, for the live views.
#[derive(Clone, Debug, Default, Serialize)]
pub(crate) struct Headline {
    /// The name of a part's state: `ok`, `degraded` or `down`.
    pub(crate) state: &'static str,
    pub(crate) text: String,
}

impl Headline {
    fn new(failure: Option<&str>, parts: &[Part]) -> Self {
        let degraded = parts.iter().filter(|part| part.state() == State::Degraded);
        let degraded = titles(degraded.map(|part| &*part.name));
        let (state, text) = match failure {
            Some(failure) => (State::Down, failure.to_owned()),
            None if degraded.is_empty() => (State::Ok, "every reported part can serve".to_owned()),
            None => (State::Degraded, format!("degraded, but serving: {degraded}")),
        };
        Self { state: state.name(), text }
    }
}

/// A table whose second column is a state, and whose last one is free text.
#[derive(Clone, Debug, Default, Serialize)]
pub(super) struct Section {
    headings: &'static [&'static str],
    pub(super) rows: Vec<Vec<String>>,
    /// The number of further rows, for which there was no room.
    omitted: usize,
}

impl Section {
    fn new(headings: &'static [&'static str], mut rows: Vec<Vec<String>>, max: usize) -> Self {
        let omitted = rows.len().saturating_sub(max);
        rows.truncate(max);
        Self { headings, rows, omitted }
    }
}

impl Screen {
    pub(crate) fn new(survey: &Survey, parts: &[Part], names: &Names) -> Self {
        let mut counts = BTreeMap::<_, usize>::new();
        survey.members.values().for_each(|state| *counts.entry(state.name()).or_default() += 1);
        let counts = Vec::from_iter(counts.iter().map(|(state, count)| format!("{count} {state}")));
        let absent = Vec::from_iter(survey.absent());
        let warning = (!absent.is_empty()).then(|| {
            format!("any part that runs only on {} is down, and not shown", names.list(&absent))
        });
        let failure = failure(survey, parts);
        Self {
            headline: Headline::new(failure.as_deref(), parts),
            summary: format!("members: {}", counts.join(", ")),
            failure,
            warning,
            members: members(survey, names),
            conditions: conditions(survey, names),
            parts: parts_section(parts, names),
        }
    }

    /// Returns the name, the state and the detail of each part that is not ok, the worst first, and
    /// then of each unmet condition.
    pub(crate) fn faults(&self) -> impl Iterator<Item = [&str; 3]> {
        self.parts.rows.iter().chain(&self.conditions.rows).filter_map(|row| match &row[..] {
            [name, state, .., detail] if state != State::Ok.name() => {
                Some([name, state, detail].map(String::as_str))
            }
            _ => None,
        })
    }

    pub(super) fn print(&self) -> Result<(), Failure> {
        output::line(&self.summary)?;
        let sections = [&self.members, &self.conditions, &self.parts];
        for section in sections.into_iter().filter(|section| !section.rows.is_empty()) {
            let mut table = Table::new(section.headings);
            section.rows.iter().for_each(|row| table.row(row.clone()));
            output::line("")?;
            table.print()?;
            if section.omitted > 0 {
                output::line(&format!("and {} more: `--json` lists all", section.omitted))?;
            }
        }
        Ok(())
    }
}

fn failure(survey: &Survey, parts: &[Part]) -> Option<String> {
    let verdicts = [(State::Down, "cannot serve"), (State::Unknown, "may be unable to serve")];
    let mut sentences = Vec::from_iter(verdicts.into_iter().filter_map(|(state, verdict)| {
        let parts =
            titles(parts.iter().filter(|part| part.state() == state).map(|part| &*part.name));
        (!parts.is_empty()).then(|| format!("{parts} {verdict}"))
    }));
    // One of the two groups may serve, but it lacks the writes of the other.
    let split = titles(survey.split_groups());
    if !split.is_empty() {
        sentences.push(format!("there are two groups of {split}, with different data"));
    }
    if !sentences.is_empty() {
        return Some(sentences.join("; "));
    }
    if !survey.members.values().any(MemberState::is_healthy) {
        return Some("no member is known to be healthy".into());
    }
    let absent = survey.absent().len();
    let all = survey.members.len();
    (parts.is_empty() && 2 * absent >= all).then(|| {
        format!("{absent} of {all} members are dead or silent, and the others report no part")
    })
}

/// Returns the members. Live ones with a problem come first.
fn members(survey: &Survey, names: &Names) -> Section {
    let mut all = Vec::from_iter(&survey.members);
    all.sort_by_cached_key(|(id, state)| {
        let place = order((**id).into(), names.get(**id));
        (state.is_ready(), matches!(state, MemberState::Dead(_)), place)
    });
    let rows = all.into_iter().map(|(id, member)| {
        let unmet = || titles(member.unmet().map(|(name, ..)| name));
        let name = shorten(&names.label(*id), 2 * NAME_WIDTH_MAX);
        vec![name, member.name().into(), member.reason().map_or_else(unmet, str::to_owned)]
    });
    Section::new(&["MEMBER", "STATE", "DETAIL"], rows.collect(), ROWS_MAX)
}

/// Returns the unmet conditions, the failed ones first. Nodes and shards that agree share a row.
fn conditions(survey: &Survey, names: &Names) -> Section {
    let mut nodes = BTreeMap::<_, Vec<u64>>::new();
    for (id, member) in &survey.members {
        member.unmet().for_each(|unmet| nodes.entry(unmet).or_default().push(*id));
    }
    let mut alike = BTreeMap::<_, Vec<_>>::new();
    for ((name, state, reason), nodes) in nodes {
        alike.entry((state, split_shard(name).0, nodes, reason)).or_default().push(name);
    }
    let rows = alike.into_iter().map(|((state, _, nodes, reason), conditions)| {
        let reason = format!("on {}: {reason}", names.list(&nodes));
        vec![short_titles(conditions), state.into(), reason]
    });
    Section::new(&["CONDITION", "STATE", "REASON"], rows.collect(), ROWS_MAX)
}

/// Returns the parts, the worst first.
fn parts_section(parts: &[Part], names: &Names) -> Section {
    let mut alike = BTreeMap::<_, Vec<_>>::new();
    for part in parts {
        let (group, shard) = split_shard(&part.name);
        let shard = if parts.len() <= PARTS_MAX { shard } else { None };
        let name = (group, shard);
        let voters = (part.spare(), part.answering.len(), part.size());
        alike.entry((part.state(), name, voters, detail(part, names))).or_default().push(part);
    }
    let rows = alike.into_iter().map(|((state, _, (spare, answering, size), detail), parts)| {
        let leaders: Ids = parts.iter().filter_map(|part| part.leader).collect();
        let leader = match Vec::from_iter(leaders)[..] {
            [] => String::new(),
            [leader] => shorten(&names.label(leader), NAME_WIDTH_MAX),
            ref several => format!("{} nodes", several.len()),
        };
        let lag = parts.iter().filter_map(|part| part.lag).max();
        vec![
            short_titles(parts.iter().map(|part| &*part.name)),
            state.name().into(),
            leader,
            if size == 0 { String::new() } else { format!("{answering}/{size}") },
            spare.map(|spare| spare.to_string()).unwrap_or_default(),
            lag.map(|lag| lag.to_string()).unwrap_or_default(),
            detail,
        ]
    });
    let headings = &["PART", "STATE", "LEADER", "VOTERS", "SPARE", "LAG", "DETAIL"];
    Section::new(headings, rows.collect(), PARTS_MAX)
}

/// Returns everything that is wrong with a part, in one line.
pub(super) fn detail(part: &Part, names: &Names) -> String {
    let missing: Ids = part.voters().into_iter().filter(|id| !part.may_count_on(*id)).collect();
    let warnings = part.warnings.iter().map(|(text, nodes)| (&**text, nodes));
    let notes = [("missing:", &missing), ("unknown:", &part.unknown)].into_iter().chain(warnings);
    let notes = notes.filter(|(_, nodes)| !nodes.is_empty()).map(|(text, nodes)| {
        format!("{text} {}", names.list(&Vec::from_iter(nodes.iter().copied())))
    });
    let cuts = part.cuts.pairs().map(|(one, other)| {
        format!("no link between {} and {}", names.label(one), names.label(other))
    });
    let obstacle = part.obstacle().map(str::to_owned);
    Vec::from_iter(obstacle.into_iter().chain(notes).chain(cuts)).join("; ")
}

/// Joins the names of parts, with the shards of one group as ranges: `raft kv shards 0-7,9, store`.
pub(crate) fn titles<'a>(names: impl IntoIterator<Item = &'a str>) -> String {
    titles_within(names, usize::MAX)
}

fn short_titles<'a>(names: impl IntoIterator<Item = &'a str>) -> String {
    titles_within(names, NAME_WIDTH_MAX)
}

fn titles_within<'a>(names: impl IntoIterator<Item = &'a str>, group_width_max: usize) -> String {
    let mut groups = BTreeMap::<_, BTreeSet<u64>>::new();
    for (group, shard) in names.into_iter().map(split_shard) {
        groups.entry((group, shard.is_some())).or_default().extend(shard);
    }
    let titles = groups.into_iter().map(|((group, _), shards)| {
        shorten(group, group_width_max) + &shard_ranges(&Vec::from_iter(shards))
    });
    Vec::from_iter(titles).join(", ")
}

fn shard_ranges(sorted: &[u64]) -> String {
    let mut ranges = sorted.chunk_by(|a, b| a + 1 == *b);
    let named = ranges.by_ref().take(RANGES_MAX).map(|range| match range {
        [first, .., last] => format!("{first}-{last}"),
        _ => range[0].to_string(),
    });
    let named = Vec::from_iter(named).join(",");
    match (sorted.len(), ranges.flatten().count()) {
        (0, _) => String::new(),
        (1, _) => format!(" shard {named}"),
        (_, 0) => format!(" shards {named}"),
        (_, more) => format!(" shards {named} +{more}"),
    }
}
