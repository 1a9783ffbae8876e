//! [`LogEndSearch`]: finds the end of a follower's log in few round trips.
//!
//! openraft first guesses that a follower has all entries of earlier leaders. If that is wrong, or
//! the call fails, it searches by halves, with a round trip and eight entries for each step. So the
//! first entries on a connection are sent here:
//!
//! - A voter has named the end of its log in its vote. The entries that it lacks travel with the
//!   guess, which is then right.
//! - Any other replica is asked for that end meanwhile, and openraft gets the end as a hint.
//!
//! An outdated end costs only time, because the follower checks each request as usual.

use std::collections::BTreeMap;
use std::io;
use std::ops::Range;
use std::sync::Mutex;

use chinwag::{Code, Status};
use futures_lite::future::try_zip;
use openraft::entry::RaftEntry;
use openraft::raft::{AppendEntriesRequest, AppendError, ConflictHint};
use openraft::type_config::alias::{LogIdOf, VoteOf};
use openraft::vote::{RaftLeaderId, RaftVote};
use openraft::{LogIdOptionExt, RaftLogReader};

use super::append::SHORT_LEN_MAX;
use super::batch::AppendBatch;
use super::{Answer, BoxFuture, Peer, unreachable};
use crate::group::RaftGroup;
use crate::lock;
use crate::member::Fsm;

/// The id of the last entry in a log, or `None` if the log is empty.
pub(crate) type LogEnd<C> = Option<LogIdOf<C>>;

/// The knowledge with which a member begins its connections as a leader.
pub(crate) struct LogEndSearch<C: RaftGroup> {
    /// The member's own log.
    log: tokio::sync::Mutex<Box<dyn DynLogReader<C>>>,
    /// The most entries that are added to a request.
    count_max: u64,
    /// For each voter, the end that it has named in the member's latest election.
    ends: Mutex<BTreeMap<u64, LogEnd<C>>>,
}

impl<C: RaftGroup> LogEndSearch<C> {
    pub(crate) fn new(log: impl RaftLogReader<C>, count_max: u64) -> Self {
        Self { log: tokio::sync::Mutex::new(Box::new(log)), count_max, ends: Mutex::default() }
    }

    pub(super) fn record_end(&self, voter: u64, end: LogEnd<C>) {
        lock(&self.ends).insert(voter, end);
    }

    /// Returns the end that `voter` has named, and forgets it.
    pub(super) fn take_end(&self, voter: u64) -> Option<LogEnd<C>> {
        lock(&self.ends).remove(&voter)
    }

    /// Returns the entries after `end` up to `prev`, if both are in the log and one read suffices.
    async fn read_gap(&self, end: &LogEnd<C>, prev: &LogEnd<C>) -> Option<Vec<C::Entry>> {
        let count = prev.next_index().checked_sub(end.next_index())?;
        if !(1..=self.count_max).contains(&count) {
            return None;
        }

        let indices = end.index().unwrap_or(0)..prev.next_index();
        let read = self.log.lock().await.read(indices).await;
        let mut entries = read.ok()?.into_iter();

        // The log may have been purged, or changed by a later leader. If the ids at both ends
        // agree, then by Raft's log matching all entries do.
        if end.is_some() && entries.next().map(|entry| entry.log_id()) != *end {
            return None;
        }
        let gap = Vec::from_iter(entries);
        let is_whole = gap.len() as u64 == count && gap.last().map(RaftEntry::log_id) == *prev;
        is_whole.then_some(gap)
    }
}

/// Sends `request`, which has the first entries on the connection `peer`.
pub(super) async fn send<C: RaftGroup, M: Fsm<C>>(
    peer: &Peer<C, M>,
    mut request: AppendEntriesRequest<C>,
) -> Answer<C> {
    let vote = request.vote.clone();
    let guess = request.prev_log_id.clone();

    let mut named_end = None;
    if let Some(search) = peer.search.upgrade() {
        named_end = search.take_end(peer.id);
        if let Some(end) = &named_end
            && let Some(gap) = search.read_gap(end, &guess).await
        {
            request.prev_log_id.clone_from(end);
            request.entries.splice(..0, gap);
        }
    }

    let encoded = peer.encoded(&request.entries).await.map_err(unreachable)?;
    let mut batch = AppendBatch { request, encoded };

    // A wrong guess would waste the time of long entries on a thin link.
    let prev = &batch.request.prev_log_id;
    let is_sure = prev.is_none() || named_end.as_ref() == Some(prev);
    if !is_sure && batch.len() > SHORT_LEN_MAX {
        batch = batch.emptied();
    }

    let last = batch.request.last_log_id();
    let end = async {
        match named_end {
            Some(end) => Ok(Some(end)),
            None => Ok(ask_for_end(peer).await),
        }
    };
    let (reply, end) = try_zip(peer.append_all(batch, 0), end).await?;

    // A follower that lacks an entry before the guess lacks that one too.
    match (reply.into_result(guess.clone(), last), end) {
        (Ok(confirmed), _) if confirmed < guess => {
            let why = Status::new(Code::Unavailable, "only some of the entries were sent");
            Err(unreachable(why).into())
        }
        (Ok(confirmed), Some(end)) if !ends_search::<C>(&vote, &confirmed, &end) => {
            Ok(Err(conflict_after(&vote, confirmed.max(end))))
        }
        (Err(AppendError::Conflict { log_id, .. }), Some(end)) => {
            Ok(Err(AppendError::Conflict { log_id, hint: Some(hint(end)) }))
        }
        (result, _) => Ok(result),
    }
}

/// Returns the end of the follower's log, if this member can ask for it and gets an answer.
async fn ask_for_end<C: RaftGroup, M: Fsm<C>>(peer: &Peer<C, M>) -> Option<LogEnd<C>> {
    peer.hooks.as_ref()?.ask_for_end(peer.client.clone()?).await
}

/// Returns whether the follower has `confirmed` an entry of the leader with `vote`, and its log has
/// no later `end`.
fn ends_search<C: RaftGroup>(vote: &VoteOf<C>, confirmed: &LogEnd<C>, end: &LogEnd<C>) -> bool {
    let leader = vote.leader_id().to_committed();
    let is_own = confirmed.as_ref().is_some_and(|id| *id.committed_leader_id() == leader);
    is_own && end <= confirmed
}

/// Returns the answer that the follower lacks the entry after `end`. openraft takes a hint only
/// with a conflict. It does not document one beyond the request: see the list beside its version in
/// the workspace's `Cargo.toml`.
fn conflict_after<C: RaftGroup>(vote: &VoteOf<C>, end: LogEnd<C>) -> AppendError<C> {
    let log_id = LogIdOf::<C>::new(vote.leader_id().to_committed(), end.next_index());
    AppendError::Conflict { log_id, hint: Some(hint(end)) }
}

fn hint<C: RaftGroup>(end: LogEnd<C>) -> ConflictHint<C> {
    ConflictHint::new(Vec::from_iter(end))
}

/// A reader of a log whose type is unknown.
trait DynLogReader<C: RaftGroup>: Send {
    /// Returns the entries with these `indices`, or as many as fit into one request.
    fn read(&mut self, indices: Range<u64>) -> BoxFuture<'_, io::Result<Vec<C::Entry>>>;
}

impl<C: RaftGroup, R: RaftLogReader<C>> DynLogReader<C> for R {
    fn read(&mut self, indices: Range<u64>) -> BoxFuture<'_, io::Result<Vec<C::Entry>>> {
        Box::pin(self.limited_get_log_entries(indices.start, indices.end))
    }
}
