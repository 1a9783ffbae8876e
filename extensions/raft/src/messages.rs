//! The two messages whose types in openraft have other bytes than a group sends. All others are
//! openraft's own types.

use openraft::raft::{self, AppendError, AppendResult};
use openraft::type_config::alias::{LogIdOf, VoteOf};
use openraft::vote::{RaftLeaderId, RaftTerm, RaftVote};
use serde::{Deserialize, Serialize};

use crate::group::RaftGroup;

/// A candidate's request for a vote or a pre-vote.
#[derive(Serialize, Deserialize)]
#[serde(bound = "")]
pub(crate) struct VoteRequest<C: RaftGroup> {
    vote: VoteOf<C>,
    pub(crate) last_log_id: Option<LogIdOf<C>>,
    /// Whether the leader of the previous term has told the candidate to campaign.
    leadership_transfer: bool,
}

impl<C: RaftGroup> VoteRequest<C> {
    /// Returns the request for the openraft of a voter that has the vote `own`. A transfer
    /// overrides the lease of the previous term's leader, and not that of a later leader.
    pub(crate) fn for_voter(self, own: VoteOf<C>) -> raft::VoteRequest<C> {
        let is_next_term = own.leader_id().term().next() == self.vote.leader_id().term();
        let overrides_lease = self.leadership_transfer && is_next_term;

        raft::VoteRequest {
            vote: self.vote,
            last_log_id: self.last_log_id,
            leadership_transfer_from: overrides_lease.then_some(own),
        }
    }
}

impl<C: RaftGroup> From<raft::VoteRequest<C>> for VoteRequest<C> {
    fn from(request: raft::VoteRequest<C>) -> Self {
        Self {
            vote: request.vote,
            last_log_id: request.last_log_id,
            leadership_transfer: request.leadership_transfer_from.is_some(),
        }
    }
}

/// A follower's reply to entries or to a heartbeat.
#[derive(Serialize, Deserialize)]
#[serde(bound = "")]
pub(crate) enum AppendEntriesResponse<C: RaftGroup> {
    /// The follower has synced all entries of the request.
    Success,
    /// The follower has synced the entries up to this one.
    PartialSuccess(Option<LogIdOf<C>>),
    /// The follower lacks the entry before those of the request.
    Conflict,
    /// The follower has this vote, which is greater than the leader's.
    HigherVote(VoteOf<C>),
}

impl<C: RaftGroup> AppendEntriesResponse<C> {
    /// Returns openraft's form of the reply to a request for the entries after `prev` up to `last`.
    pub(crate) fn into_result(
        self,
        prev: Option<LogIdOf<C>>,
        last: Option<LogIdOf<C>>,
    ) -> AppendResult<C> {
        match (self, prev) {
            (Self::Success, _) => Ok(last),
            (Self::PartialSuccess(synced), _) => Ok(synced),
            (Self::Conflict, Some(log_id)) => Err(AppendError::Conflict { log_id, hint: None }),
            // No log conflicts before its first entry. This reply confirms nothing.
            (Self::Conflict, None) => Ok(None),
            (Self::HigherVote(vote), _) => Err(AppendError::HigherVote(vote)),
        }
    }
}

impl<C: RaftGroup> From<AppendResult<C>> for AppendEntriesResponse<C> {
    fn from(result: AppendResult<C>) -> Self {
        match result {
            Ok(_) => Self::Success,
            Err(AppendError::Conflict { .. }) => Self::Conflict,
            Err(AppendError::HigherVote(vote)) => Self::HigherVote(vote),
        }
    }
}

#[cfg(test)]
mod tests;
