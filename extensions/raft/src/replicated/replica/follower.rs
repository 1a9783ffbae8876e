//! A [`Replica`] as a follower: its steps in the handlers of Raft's own calls. They refuse calls
//! from other groups, and pass the rest to openraft.

use std::cmp::Ordering;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use chinwag::codec::CodecError;
use chinwag::{Bytes, Code, Context, NodeRuntime, Status};
use openraft::async_runtime::WatchReceiver;
use openraft::raft::{AppendEntriesRequest, SnapshotResponse, TransferLeaderRequest};
use openraft::type_config::alias::{SnapshotOf, VoteOf};

use super::ignored_fields::refuse_entries;
use super::run_to_end::run_to_end;
use super::service::{RaftMember, Replica};
use crate::messages::AppendEntriesResponse;
use crate::methods::Appended;
use crate::network::FOLLOWS;
use crate::replicated::bridge::Machine;
use crate::replicated::history::GroupClaim;
use crate::replicated::state::{AnyMachine, AnyTypes};
use crate::replicated::wire::LogId;
use crate::service::{RaftService, check_caller, failed};
use crate::verbatim;

impl RaftService<AnyTypes> for Replica {
    type Machine = Machine<AnyMachine>;

    fn member(&self) -> Result<&RaftMember, Status> {
        Ok(self.running_member()?)
    }

    fn member_for(&self, cx: &Context) -> Result<&RaftMember, Status> {
        if self.shared.identity.accepts(GroupClaim::of(cx)) {
            self.member()
        } else {
            Err(other_group())
        }
    }

    fn received_len(&self) -> Option<Arc<AtomicU64>> {
        Some(self.received_len.clone())
    }

    fn decode_append(&self, body: Bytes) -> Result<AppendEntriesRequest<AnyTypes>, CodecError> {
        self.shared.vtable.decode_append(body)
    }

    async fn handle_append(
        &self,
        cx: &Context,
        request: AppendEntriesRequest<AnyTypes>,
    ) -> Result<AppendEntriesResponse<AnyTypes>, Status> {
        self.append(cx, request, Vec::new()).await
    }

    async fn handle_append_verbatim(
        &self,
        cx: &Context,
        body: &[u8],
    ) -> Result<Appended<AnyTypes>, Status> {
        let mut found = Vec::new();
        let decode = |bytes| {
            let (entry, ignored) = (self.shared.vtable.receive_entry)(&bytes)?;
            found.push(ignored);
            Ok(entry)
        };
        let (request, originals) = verbatim::unpack::<AnyTypes>(body, decode).map_err(failed)?;

        self.member()?;
        let refusal = refuse_entries(&self.shared, cx, &request, &originals, found);
        match refusal.await? {
            Some(ignored) => Ok(Appended::Ignores(ignored)),
            None => self.append(cx, request, originals).await.map(Appended::Answer),
        }
    }

    async fn handle_install(
        &self,
        cx: &Context,
        vote: VoteOf<AnyTypes>,
        snapshot: SnapshotOf<AnyTypes, Bytes>,
    ) -> Result<SnapshotResponse<AnyTypes>, Status> {
        let last = snapshot.meta.last_log_id;
        let install = self.member()?.install(vote, snapshot);
        let is_installed = |reply: &SnapshotResponse<_>| reply.vote == vote;
        self.follow(cx, vote, last.as_slice(), install, is_installed).await
    }

    fn prepare_transfer(&self, request: &TransferLeaderRequest<AnyTypes>) -> Result<(), Status> {
        // The preferred voter of a shard may have begun to leave since the leader has asked it.
        let member = self.member()?;
        let is_target = *request.to_node_id() == member.node.runtime().id().get();
        if is_target && member.shard.is_some() && !member.may_campaign() {
            return Err(failed("it is stopping, or has not caught up"));
        }

        // The monitor reads this term, so that it does not count a hand-over as an election.
        self.shared.handed_over.fetch_max(request.from_leader().leader_id.term, Relaxed);
        Ok(())
    }
}

impl Replica {
    /// Appends the entries of `request`. The log saves them as `originals`, if there are any.
    async fn append(
        &self,
        cx: &Context,
        request: AppendEntriesRequest<AnyTypes>,
        originals: Vec<Bytes>,
    ) -> Result<AppendEntriesResponse<AnyTypes>, Status> {
        let member = self.running_member()?;
        let runtime = member.node.runtime();
        if let Some(prev) = request.prev_log_id
            && !self.await_overtaken(cx, prev.index).await?
        {
            // openraft would take the old call for a sign of the leader, and delay an election.
            return Ok(AppendEntriesResponse::Conflict);
        }

        let vote = request.vote;
        let entry_ids = request.entries.iter().map(|entry| entry.log_id);
        let ids: Vec<LogId> = request.prev_log_id.into_iter().chain(entry_ids).collect();
        let append = self.pass_to_openraft(member, &runtime, request, originals);
        let is_success = |reply: &_| matches!(reply, &AppendEntriesResponse::Success);
        let reply = self.follow(cx, vote, &ids, append, is_success).await?;

        // Any other reply, also a conflict, shows that openraft takes the caller for its leader.
        if !matches!(reply, AppendEntriesResponse::HigherVote(_)) {
            let has_returned = self.shared.leadership().handle_leader_heard(runtime.now().mono);
            if has_returned {
                self.shared.leader_returned.notify_one();
            }
            self.shared.snapshots.compare(cx, self.shared.name);
        }
        Ok(reply)
    }

    /// Passes `request` to openraft. The log can use the `originals` until openraft has answered.
    async fn pass_to_openraft(
        &self,
        member: &Arc<RaftMember>,
        runtime: &NodeRuntime,
        request: AppendEntriesRequest<AnyTypes>,
        originals: Vec<Bytes>,
    ) -> Result<AppendEntriesResponse<AnyTypes>, Status> {
        if originals.is_empty() {
            return member.append(request).await;
        }

        let batch = self.shared.log.originals().register::<AnyTypes>(&request.entries, originals);
        let batch = batch.map_err(failed)?;
        let member = member.clone();
        let append = Box::pin(async move {
            let _registered = batch;
            member.append(request).await
        });

        // The first poll queues the request, in the order of arrival. openraft then appends the
        // entries even if this handler is cancelled, so their bytes must outlive it.
        run_to_end(runtime.clone(), append).await
    }

    /// Waits for the entry at `index`, if the call may have overtaken it. Returns `false` if that
    /// entry has not come in time.
    async fn await_overtaken(&self, cx: &Context, index: u64) -> Result<bool, Status> {
        // A call of another group need not wait, because `follow` refuses it.
        let may_overtake = cx.headers().get(FOLLOWS).is_some();
        if !may_overtake || !self.shared.identity.accepts(GroupClaim::of(cx)) {
            return Ok(true);
        }

        check_caller(cx)?;
        let runtime = self.member()?.node.runtime();
        let appended = self.shared.log.appended(index);
        Ok(runtime.timeout(self.shared.timing.silence_max, appended).await.is_ok())
    }

    /// Runs `change`, which copies entries or a snapshot from the leader with `vote`, unless that
    /// leader has another history. `ids` are the entries of the leader's log that the call names,
    /// in their order. `is_copied` tells from the reply whether this replica now has them.
    async fn follow<R>(
        &self,
        cx: &Context,
        vote: VoteOf<AnyTypes>,
        ids: &[LogId],
        change: impl Future<Output = Result<R, Status>>,
        is_copied: impl FnOnce(&R) -> bool,
    ) -> Result<R, Status> {
        check_caller(cx)?;
        let identity = &self.shared.identity;
        let claim = GroupClaim::of(cx);
        let _locked = identity.lock_while_unsaved().await;
        let saved_by_leader = if let Some(GroupClaim::Saved(id)) = claim { Some(id) } else { None };

        if !identity.accepts(claim) {
            // A caller without a saved id may be a founder of this group whose entry 1 has lost.
            if saved_by_leader.is_some() {
                self.shared.rivals.called_by(cx.caller().id.get());
            }
            return Err(other_group());
        }
        if self.contradicts_commit(vote, ids).await? {
            let _the_first_one_counts = self.foreign_leader.set(cx.caller().id.get());
            return Err(other_group());
        }

        let reply = change.await?;

        // A replica that has copied entry 1 or a later one shares the history of this leader, and
        // so adopts the id of its group.
        if let Some(id) = saved_by_leader
            && is_copied(&reply)
            && ids.last().is_some_and(|last| last.index >= 1)
        {
            identity.save(id).await.map_err(failed)?;
        }
        Ok(reply)
    }

    /// Returns whether the leader with `vote` is current, and yet one of its entries `ids` cannot
    /// be in one log with the last entry that this replica knows as committed. This happens only
    /// after a majority has lost its logs. openraft would join the two histories.
    async fn contradicts_commit(
        &self,
        vote: VoteOf<AnyTypes>,
        ids: &[LogId],
    ) -> Result<bool, Status> {
        let raft = &self.member()?.raft;
        let Some(committed) = raft.data_metrics().borrow_watched().local_committed else {
            return Ok(false);
        };

        // Ids rise along one log, so an id must compare with the committed one as its index does.
        let contradicts = |id: &LogId| match id.index.cmp(&committed.index) {
            Ordering::Less => *id > committed,
            Ordering::Equal => *id != committed,
            Ordering::Greater => *id < committed,
        };
        if !ids.iter().any(contradicts) {
            return Ok(false);
        }

        // A deposed leader may rightly have such entries. openraft refuses it by its vote.
        let own = self.member()?.with_state(|state| state.vote_ref().leader_id).await;
        let own = own.map_err(failed)?;
        Ok(own.is_some_and(|own| vote.leader_id >= own))
    }
}

fn other_group() -> Status {
    Status::new(Code::AppError, "this replica belongs to another group of the same name")
}
