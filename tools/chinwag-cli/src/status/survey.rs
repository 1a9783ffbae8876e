//! [`Survey`]: the status of every member, as each has reported it.

use std::collections::{BTreeMap, BTreeSet};

use chinwag_admin::wire::{GetStatus, NodeStatus};
use chinwag_tokio::Status;

use super::cuts::Cuts;
use super::part::{Evidence, Ids, Part};
use crate::session::{Session, has_unfit_credentials, is_answer, reason};

/// The words with which a Raft replica's condition reports a second group. Released nodes report
/// that in no other way.
const OTHER_GROUP: &str = "leads another group of the same name";

pub(crate) struct Survey {
    /// The live members and the dead ones.
    pub(crate) members: BTreeMap<u64, MemberState>,
    pub(super) left: Ids,
    pub(super) cuts: Cuts,
}

/// The status of a member, or the reason why there is none.
pub(crate) enum MemberState {
    Reported(NodeStatus),
    /// The member answers, but cannot report, or refuses the tool's secret or certificate.
    Unknown(String),
    /// The member is live in the view, and does not answer.
    Silent(String),
    Dead(String),
}

impl Survey {
    pub(crate) async fn take(session: &Session) -> Self {
        Self::take_except(session, Vec::new()).await
    }

    /// Asks all members, but waits only briefly for their reports. A slow one counts as silent.
    pub(crate) async fn take_briefly(session: &Session) -> Self {
        let answers = session.with_short_timeout().ask_all(&GetStatus).await;
        let states = answers
            .into_iter()
            .map(|answered| (answered.member.id.get(), MemberState::of(answered.result)));
        Self::complete(session, states.collect()).await
    }

    /// Asks all members but those that have just `failed` to answer another question.
    pub(crate) async fn take_except(session: &Session, failed: Vec<(u64, Status)>) -> Self {
        let failed = failed.into_iter().map(|(id, status)| (id, MemberState::of(Err(status))));
        let mut members = BTreeMap::from_iter(failed);
        let ask = |id| session.ask(id, &GetStatus);
        for it in session.visit(|id| !members.contains_key(&id.get()), ask).await {
            members.insert(it.member.id.get(), MemberState::of(it.result));
        }
        Self::complete(session, members).await
    }

    /// Completes the states of the live `members` with those that are gone, and with the cut links.
    async fn complete(session: &Session, mut members: BTreeMap<u64, MemberState>) -> Self {
        let view = session.guest.members();
        let names = session.names();
        let mut left = Ids::new();
        for member in view.gone().iter().map(|gone| &gone.member) {
            match member.death.as_ref().map(|death| names.name_observers(&death.to_string())) {
                Some(cause) => _ = members.insert(member.id.get(), MemberState::Dead(cause)),
                None => _ = left.insert(member.id.get()),
            }
        }
        let mut survey = Self { members, left, cuts: Cuts::default() };
        survey.cuts = Cuts::find(session, &survey.parts()).await;
        survey
    }

    pub(super) fn knows(&self, id: u64) -> bool {
        self.members.contains_key(&id) || self.left.contains(&id)
    }

    /// Returns the members that answer, but cannot report.
    pub(crate) fn unknown(&self) -> Ids {
        self.select(|state| matches!(state, MemberState::Unknown(_)))
    }

    /// Returns the same members, by the reason why they do not report.
    pub(crate) fn unknown_by_reason(&self) -> BTreeMap<&str, Vec<u64>> {
        let mut by_reason = BTreeMap::<_, Vec<_>>::new();
        for (id, state) in &self.members {
            if let MemberState::Unknown(reason) = state {
                by_reason.entry(reason.as_str()).or_default().push(*id);
            }
        }
        by_reason
    }

    pub(crate) fn silent(&self) -> Ids {
        self.select(|state| matches!(state, MemberState::Silent(_)))
    }

    /// Returns the live members that have given no report.
    pub(super) fn unreported(&self) -> Ids {
        &self.unknown() | &self.silent()
    }

    /// Returns the members that are dead or silent.
    pub(super) fn absent(&self) -> Ids {
        self.select(|state| matches!(state, MemberState::Dead(_) | MemberState::Silent(_)))
    }

    /// Returns the names of the Raft groups that have met another group of the same name.
    pub(super) fn split_groups(&self) -> BTreeSet<&str> {
        let unmet = self.members.values().flat_map(MemberState::unmet);
        unmet.filter(|(_, _, reason)| reason.contains(OTHER_GROUP)).map(|(name, ..)| name).collect()
    }

    fn select(&self, fits: fn(&MemberState) -> bool) -> Ids {
        self.members.iter().filter(|(_, state)| fits(state)).map(|(id, _)| *id).collect()
    }

    /// Returns the parts that have voters, and the conditions that no member meets.
    pub(crate) fn parts(&self) -> Vec<Part> {
        let mut all = BTreeMap::<&str, Evidence<'_>>::new();
        for (&id, state) in &self.members {
            let MemberState::Reported(status) = state else { continue };
            for part in &status.parts {
                all.entry(&part.name).or_default().reports.insert(id, part);
            }
            for condition in &status.conditions {
                all.entry(&condition.name).or_default().conditions.insert(id, condition);
            }
        }
        all.retain(|_, evidence| !evidence.reports.is_empty() || evidence.is_ready_nowhere());
        let unknown = self.unknown();
        let silent = self.silent();
        let parts = all
            .iter()
            .map(|(name, evidence)| Part::new(name, evidence, &unknown, &silent, &self.cuts));
        let mut parts = Vec::from_iter(parts);
        parts.sort_by(|a, b| split_shard(&a.name).cmp(&split_shard(&b.name)));
        parts
    }
}

/// Splits the name of a part or a condition, such as `raft kv shard 7`, at its shard.
pub(crate) fn split_shard(name: &str) -> (&str, Option<u64>) {
    match name.rsplit_once(" shard ").map(|(group, shard)| (group, shard.parse())) {
        Some((group, Ok(shard))) => (group, Some(shard)),
        _ => (name, None),
    }
}

impl MemberState {
    pub(super) fn of(answer: Result<NodeStatus, Status>) -> Self {
        match answer {
            Ok(status) => Self::Reported(status),
            Err(status) if is_answer(&status) => Self::Unknown(reason(&status)),
            Err(status) if has_unfit_credentials(&status) => Self::Unknown(reason(&status)),
            Err(status) => Self::Silent(reason(&status)),
        }
    }

    pub(super) fn is_healthy(&self) -> bool {
        matches!(self, Self::Reported(NodeStatus { problem: None, .. }))
    }

    pub(super) fn is_ready(&self) -> bool {
        self.is_healthy() && self.unmet().next().is_none()
    }

    pub(crate) fn name(&self) -> &'static str {
        match self {
            Self::Reported(_) if self.is_ready() => "ready",
            Self::Reported(_) => "unready",
            Self::Unknown(_) => "unknown",
            Self::Silent(_) => "silent",
            Self::Dead(_) => "dead",
        }
    }

    pub(super) fn reason(&self) -> Option<&str> {
        match self {
            Self::Reported(status) => status.problem.as_deref(),
            Self::Unknown(why) | Self::Silent(why) | Self::Dead(why) => Some(why),
        }
    }

    /// Returns the name, the state and the reason of each condition that is not met.
    pub(super) fn unmet(&self) -> impl Iterator<Item = (&str, &'static str, &str)> {
        let all = if let Self::Reported(status) = self { &status.conditions[..] } else { &[] };
        all.iter().filter_map(|condition| {
            let state = if condition.has_failed { "failed" } else { "waiting" };
            Some((&*condition.name, state, condition.reason.as_deref()?))
        })
    }
}
