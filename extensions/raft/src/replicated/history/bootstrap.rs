//! [`Bootstrap`]: decides when a replica with an empty log is admitted to its group.
//!
//! Such a replica cannot tell a new group from a lost disk. After a loss it has forgotten its votes
//! and the entries that it acknowledged, so it could follow a deposed leader or elect one that
//! lacks committed entries. So it first asks the other replicas:
//!
//! - If none has any history or is still loading its log, and all the voters agree and have a
//!   [`Permit`], they found the group. A majority is not enough, because the missing voter may hold
//!   the group.
//! - Otherwise it waits for answers from enough voters to intersect every majority. It cannot
//!   have promised more than their highest vote and their longest log, so it adopts these as its
//!   own vote and as its [vote watermark](crate::member::Member::watermark).

use std::collections::{BTreeMap, BTreeSet};

use chinwag::extension::{Permission, Permit};

use crate::replicated::wire::{Ballot, Ids, LOADING, Position, ProbeAnswer};
use crate::shards::preferred;

/// How a replica enters its group.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Bootstrap {
    /// The replica founds a new group by writing entry 0. `with` lists the runs (see
    /// `ProbeAnswer::run`) of all founders. If `is_first`, this replica starts the first
    /// election.
    Found { with: Vec<u64>, is_first: bool },
    /// The replica joins a group that has a history, and adopts this vote, this vote watermark and
    /// the id of the group, if an answer had one.
    Join { vote: Ballot, watermark: Option<Position>, group: Option<u64> },
}

/// A replica with an empty log.
pub(crate) struct EmptyReplica<'a> {
    pub(crate) id: u64,
    pub(crate) run: u64,
    pub(crate) shard: Option<u64>,
    /// The voters that the program passed to `Replicated::start`.
    pub(crate) voters: &'a Ids,
    pub(crate) permission: Permission,
}

impl EmptyReplica<'_> {
    /// Decides from the probe answers of other nodes how this replica may enter the group. An error
    /// describes the missing condition, and completes the sentence "the replica waits for".
    pub(crate) fn decide(&self, answers: &BTreeMap<u64, ProbeAnswer>) -> Result<Bootstrap, String> {
        // A founder saw this very run with an empty log, so this run has lost no promise.
        let founder = answers.values().find(|answer| answer.founded_with.contains(&self.run));
        if let Some(founder) = founder
            && self.permission != Permission::Forbidden
        {
            return Ok(Bootstrap::Found {
                with: founder.founded_with.clone(),
                is_first: self.is_first(answers),
            });
        }

        if has_history(answers.values()) { self.join_any(answers) } else { self.found(answers) }
    }

    /// Joins the first group, in the order of their ids, whose answers suffice. If there is none,
    /// the error is that of the last group.
    fn join_any(&self, answers: &BTreeMap<u64, ProbeAnswer>) -> Result<Bootstrap, String> {
        let mut groups: BTreeSet<u64> = answers.values().filter_map(ProbeAnswer::group).collect();
        // If no answer has an id, they all count as one group without an id.
        let last = groups.pop_last();

        for group in groups {
            if let Ok(bootstrap) = self.join_group(answers, Some(group)) {
                return Ok(bootstrap);
            }
        }
        self.join_group(answers, last)
    }

    /// Decides whether the answers of `group` suffice to join it.
    fn join_group(
        &self,
        answers: &BTreeMap<u64, ProbeAnswer>,
        group: Option<u64>,
    ) -> Result<Bootstrap, String> {
        // Answers of different groups never count together. One without an id counts for any.
        let mut answers = answers.clone();
        answers.retain(|_, answer| answer.group().is_none_or(|id| Some(id) == group));

        let watermark = reach(answers.values());
        // A replica that is still catching up may know only earlier voters.
        let newest =
            ending_at(&answers, watermark).ok_or("an answer from a voter that has caught up")?;

        // Half of a set intersects every majority of it. During a change, both sets must suffice.
        for voters in &newest.voters {
            let is_running =
                |id: &&u64| answers.get(id).is_some_and(|answer| answer.progress.is_some());
            let heard = voters.iter().filter(is_running).count();
            let needed = voters.len().div_ceil(2);
            if heard < needed {
                let awaited = voters.iter().filter(|id| **id != self.id && !is_running(id));
                let awaited: Ids = awaited.copied().collect();
                return Err(format!(
                    "{needed} of the voters {voters:?} to answer with a log, since its own is \
                     empty; {heard} did, and the voters {awaited:?} did not"
                ));
            }
        }

        let logs = answers.values().filter_map(|answer| answer.progress);
        let vote = logs.map(|progress| progress.vote).max().unwrap_or_default();
        Ok(Bootstrap::Join { vote, watermark, group })
    }

    /// Returns whether this replica is the preferred leader among the voters that have answered.
    fn is_first(&self, answers: &BTreeMap<u64, ProbeAnswer>) -> bool {
        let voters = preferred(self.voters.iter().copied(), self.shard);
        let mut more_preferred = voters.iter().take_while(|&&id| id != self.id);
        !more_preferred.any(|id| answers.contains_key(id))
    }

    /// Decides whether this replica may found the group, given `answers` without any history.
    fn found(&self, answers: &BTreeMap<u64, ProbeAnswer>) -> Result<Bootstrap, String> {
        let voters = self.voters;
        if self.permission == Permission::Forbidden {
            return Err(
                "a replica of the existing group to answer, since `may_found` is off".into()
            );
        }
        if !voters.contains(&self.id) {
            return Err(format!("the voters {voters:?} to form the group"));
        }
        if let Some((id, _)) = answers.iter().find(|(_, answer)| answer.waits_for == LOADING) {
            return Err(format!("node {id} to read its log, which may hold an existing group"));
        }

        if self.permission == Permission::Awaited {
            return Err(format!("a replica of the existing group to answer; {}", Permit::ADVICE));
        }

        let mut with = Vec::new();
        let mut missing = Ids::new();
        for id in voters.iter().filter(|id| **id != self.id) {
            match answers.get(id) {
                Some(answer) => with.push(self.agreeing_run(*id, answer)?),
                None => _ = missing.insert(*id),
            }
        }
        if !missing.is_empty() {
            return Err(format!(
                "the voters {missing:?} to start, since a new group needs all of {voters:?}"
            ));
        }

        with.push(self.run);
        Ok(Bootstrap::Found { with, is_first: self.is_first(answers) })
    }

    /// Returns the run of the voter `id`, if its `answer` shows that it would found the same group.
    fn agreeing_run(&self, id: u64, answer: &ProbeAnswer) -> Result<u64, String> {
        if !answer.may_found {
            let missing = format!("an existing group to answer, since node {id} may not found one");
            return Err(match self.permission {
                // That node has probably started after the operator's command.
                Permission::Granted => format!("{missing}; {}", Permit::ADVICE),
                _ => missing,
            });
        }

        // Founders must name the same voters, because they all write the same entry 0.
        let voters = self.voters;
        if answer.voters != std::slice::from_ref(voters) {
            let theirs = answer.all_voters();
            return Err(format!("node {id} to name the voters {voters:?}, and not {theirs:?}"));
        }
        Ok(answer.run)
    }
}

/// Returns whether `id` is no voter in the most recent log among `answers`. Returns false if that
/// log has only its first entry, or if a replica may have held a later entry than any holds now.
pub(crate) fn is_left_out(id: u64, answers: &BTreeMap<u64, ProbeAnswer>) -> bool {
    let Some(end) = reach(answers.values()).filter(|end| end.index > 0) else { return false };
    ending_at(answers, Some(end)).is_some_and(|answer| !answer.all_voters().contains(&id))
}

/// Returns the answer of a running replica whose log ends with the entry `last`.
fn ending_at(answers: &BTreeMap<u64, ProbeAnswer>, last: Option<Position>) -> Option<&ProbeAnswer> {
    answers.values().find(|answer| answer.progress.is_some_and(|progress| progress.last == last))
}

/// Returns whether any of these replicas knows of a group. Entry 0 only names the founders, and is
/// no history.
pub(crate) fn has_history<'a>(answers: impl Iterator<Item = &'a ProbeAnswer>) -> bool {
    reach(answers).is_some_and(|reach| reach.index > 0)
}

/// Returns the id of the last entry that any of these replicas holds, or may have held.
fn reach<'a>(answers: impl Iterator<Item = &'a ProbeAnswer>) -> Option<Position> {
    answers
        .filter_map(|answer| answer.progress)
        .filter_map(|progress| progress.last.max(progress.watermark))
        .max()
}
