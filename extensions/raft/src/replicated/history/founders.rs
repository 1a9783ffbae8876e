//! [`Founders`]: keeps the handle of a replica that was meant to found a group out of another one.
//!
//! An empty replica joins any group of its name, because programs start new voters that way. But
//! the same call may be meant to found a second group, whose writes must not reach the first. So
//! the handle uses a group only after one of the named voters was seen to vote there.

use std::collections::{BTreeMap, BTreeSet};
use std::future::pending;
use std::io;

use chinwag::{Code, Status};
use futures_lite::future::or;
use openraft::LogIdOptionExt;
use openraft::async_runtime::WatchReceiver;
use tokio::sync::SetOnce;

use crate::RedbLog;
use crate::log::MetadataKey;
use crate::replicated::name::GroupName;
use crate::replicated::replica::RaftMember;
use crate::replicated::wire::{Ids, ProbeAnswer};

/// The voters with which a replica would found a group, and whether its group has had one of them.
#[derive(Default)]
pub(crate) struct Founders {
    /// Empty for a client, and for a replica that may not found or does not name itself.
    ids: Ids,
    was_voter: SetOnce<()>,
}

impl Founders {
    pub(crate) fn new(ids: Ids) -> Self {
        Self { ids, was_voter: SetOnce::new() }
    }

    /// Returns whether there are founders, and none of them is among `voters`.
    pub(crate) fn are_missing_from(&self, voters: &Ids) -> bool {
        !self.ids.is_empty() && self.ids.is_disjoint(voters)
    }

    /// Returns whether the group has yet to have one of the founders as a voter.
    pub(crate) fn are_awaited(&self) -> bool {
        !self.ids.is_empty() && !self.was_voter.initialized()
    }

    /// Drops the answers of groups without a founder, if a group with one has answered too.
    pub(crate) fn prefer_own_group(&self, answers: &mut BTreeMap<u64, ProbeAnswer>) {
        let with_founder =
            answers.values().filter(|answer| !self.are_missing_from(&answer.all_voters()));
        let own_groups: BTreeSet<u64> = with_founder.filter_map(ProbeAnswer::group).collect();
        if own_groups.is_empty() {
            return;
        }

        // An answer without an id may be of any group, and so stays.
        answers.retain(|_, answer| answer.group().is_none_or(|id| own_groups.contains(&id)));
    }

    /// Ends the wait if `answer` names a founder as a voter of `group`, which is this replica's.
    pub(crate) fn observe(&self, answer: &ProbeAnswer, group: Option<u64>) {
        let is_of_group = answer.progress.is_some() && answer.group() == group;
        if is_of_group && !self.are_missing_from(&answer.all_voters()) {
            let _may_be_set = self.was_voter.set(());
        }
    }

    /// Reads from `log` whether an earlier run has ended the wait. A log with entries and without
    /// `AwaitsFounder` is a founder's, or was written by release 0.1.5 or earlier.
    pub(crate) fn load(&self, log: &RedbLog, has_entries: bool) -> io::Result<()> {
        let saved = log.metadata::<bool>(MetadataKey::AwaitsFounder)?;
        let awaits = saved.unwrap_or(!has_entries);
        if !awaits {
            let _may_be_set = self.was_voter.set(());
        }
        Ok(())
    }

    /// Saves whether the founders are awaited. A replica that has joined an existing group calls
    /// this before it can receive entries.
    pub(crate) async fn save(&self, log: &RedbLog) -> io::Result<()> {
        let awaits = self.are_awaited();
        if self.ids.is_empty() || log.metadata(MetadataKey::AwaitsFounder)? == Some(awaits) {
            return Ok(());
        }
        log.save_metadata(MetadataKey::AwaitsFounder, awaits).await
    }

    /// Ends the wait when the replica's own log names a founder, and saves that it has ended.
    /// Returns only if the log fails.
    pub(crate) async fn track(&self, member: &RaftMember, log: &RedbLog) -> io::Result<!> {
        let in_log = async {
            // Entry 1 gives the group its id, by which the handle then tells it from others.
            let mut metrics = member.raft.metrics();
            let named = metrics.wait_until(|metrics| {
                metrics.last_applied.index() > Some(0)
                    && !self.are_missing_from(&metrics.membership_config.voter_ids().collect())
            });
            if named.await.is_ok() {
                let _may_be_set = self.was_voter.set(());
            }
        };
        let observed = async { *self.was_voter.wait().await };
        or(observed, in_log).await;

        // Only a replica that has joined an existing group has a vote watermark, and saves
        // `AwaitsFounder`.
        if member.watermark.is_some() {
            self.save(log).await?;
        }
        pending().await
    }

    /// Returns the error for a read or a write while the founders are awaited.
    pub(crate) fn refusal(&self, group: GroupName) -> Status {
        let why = format!(
            "a group {group:?} exists already, without any of the voters {:?} that this replica \
             names; for a separate group, give each its own `Settings::shard` and a new file; to \
             join this one, start with `may_found(false)` or call `set_voters`",
            self.ids
        );
        Status::never_ran(Code::AppError, why)
    }
}
