//! A [`StateMachine`] in openraft's traits, for programs that pass it to [`start`](crate::start)
//! and use openraft's own handle. Unlike [`Replicated`](crate::Replicated), this module changes
//! with the version of openraft.
//!
//! This module and `start` are generic, so a crate that uses them directly compiles openraft's code
//! itself. `Replicated` avoids that cost.

use std::cmp::Ordering;
use std::collections::VecDeque;
use std::marker::PhantomData;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::{fmt, io};

use chinwag::{Bytes, NodeRuntime};
use futures_lite::{Stream, StreamExt};
use openraft::impls::leader_id_adv::LeaderId;
use openraft::impls::{BoxedErrorSource, InlineBatch, ProgressResponder};
use openraft::storage::{EntryResponder, RaftStateMachine};
use openraft::type_config::alias::{
    EntryOf, LogIdOf, SnapshotMetaOf, SnapshotOf, StoredMembershipOf,
};
use openraft::{
    ChangeMembers, EmptyNode, Entry, EntryPayload, LogIdOptionExt, Membership, RaftSnapshotBuilder,
    RaftTypeConfig, Snapshot, StoredMembership, Vote,
};
use serde::{Deserialize, Serialize};

use super::replica::ReplicaShared;
use super::state::{AnyMachine, AnyTypes, ApplyTimer, SnapshotSummary};
use crate::log::{CodecFns, StoredSnapshot, decode, encode};
use crate::network::SyncFuture;
use crate::{OnNode, RaftGroup, RedbLog, StateMachine};

/// openraft's types for the group of `S`. The result of an entry without a command is `None`.
pub struct Types<S>(PhantomData<fn(S)>);

impl<S: StateMachine> RaftTypeConfig for Types<S> {
    type D = Proposal<S::Command>;
    type R = Option<S::Output>;
    type NodeId = u64;
    type Node = EmptyNode;
    type Term = u64;
    type LeaderId = LeaderId<u64, u64>;
    type Vote = Vote<Self::LeaderId>;
    type Membership = Membership<u64, EmptyNode>;
    type MembershipEdit = ChangeMembers<u64, EmptyNode>;
    type Payload = EntryPayload<Self::D, Self::Membership>;
    type Entry = Entry<Self::LeaderId, Self::Payload>;
    type AsyncRuntime = OnNode;
    type Responder<T: Send + 'static> = ProgressResponder<Self, T>;
    type Batch<T: Send + 'static> = InlineBatch<T>;
    type ErrorSource = BoxedErrorSource;
}

impl<S: StateMachine> RaftGroup for Types<S> {
    const SERVICE: &'static str = S::NAME;
}

/// A command in an entry. It is encoded as the command itself, and does not show in log lines.
#[derive(Serialize, Deserialize)]
#[serde(transparent)]
pub struct Proposal<T>(pub T);

/// A state machine in memory, whose snapshots are saved beside its log.
pub struct Machine<S: StateMachine> {
    state: S,
    /// The id of the last applied entry, and the last applied membership.
    applied: SnapshotMetaOf<Types<S>>,
    log: RedbLog,
    /// It refuses to encode a snapshot that does not decode. The entries are purged next, so such a
    /// snapshot would lose the state.
    codec: CodecFns<S::Snapshot>,
    /// The replica that runs this machine, or `None` under [`start`](crate::start).
    replica: Option<Arc<ReplicaShared>>,
    /// Present if `replica` is.
    timer: Option<ApplyTimer>,
    /// The codec with which it loads a long command from the log. Present if `replica` is.
    entries: Option<CodecFns<EntryOf<Types<S>>>>,
    /// The copy of the state that the replica's next snapshot will save.
    /// It is boxed so that the machine is `Unpin` whatever the type of its snapshots.
    due: Option<Box<SnapshotBuilder<S>>>,
}

impl<S: StateMachine> Machine<S> {
    /// Wraps the state before the first command. openraft restores the snapshot when it starts.
    pub fn new(state: S, log: RedbLog) -> Self {
        Self::with_codec(state, log, CodecFns::DECODABLE)
    }

    pub(crate) fn with_codec(state: S, log: RedbLog, codec: CodecFns<S::Snapshot>) -> Self {
        let applied = Default::default();
        Self { state, applied, log, codec, replica: None, timer: None, entries: None, due: None }
    }

    /// Returns this member's state, which may be stale.
    pub fn state(&self) -> &S {
        &self.state
    }

    /// Copies the present state.
    pub(crate) fn copy(&self) -> SnapshotBuilder<S> {
        let copy = Some(caught("snapshot", || self.state.snapshot())).into();
        let log = self.log.clone();
        let replica = self.replica.clone();
        SnapshotBuilder { copy, meta: self.applied.clone(), log, codec: self.codec, replica }
    }

    /// Replaces the state by a snapshot or a witness from the log.
    pub(crate) async fn restore_saved(&mut self, saved: StoredSnapshot) -> io::Result<()> {
        self.restore(decode(saved.meta)?, saved.data).await
    }

    /// Replaces the state by the encoded copy `data`, which `meta` describes.
    async fn restore(&mut self, meta: SnapshotMetaOf<Types<S>>, data: Bytes) -> io::Result<()> {
        let codec = self.codec;
        let copy = self.log.unblock(move || codec.decode_saved(data)).await?;

        caught("restore", || self.state.restore(copy))?;
        self.applied = meta;
        Ok(())
    }

    /// Returns the whole entry for `given`, which a replica gets as a blank one if it is long. A
    /// replica also gets its size in the log, which is alike on all replicas. `ahead` keeps the
    /// saved entries for the rest of one batch.
    async fn load(
        &mut self,
        given: EntryOf<Types<S>>,
        ahead: &mut VecDeque<Bytes>,
    ) -> io::Result<(EntryOf<Types<S>>, usize)> {
        let Some(codec) = self.entries else { return Ok((given, 0)) };
        let id = given.log_id;
        let missing = || io::Error::other(format!("the log lacks the committed entry {id}"));

        if ahead.is_empty() {
            *ahead = self.log.saved_entries_from(id.index).await?.into();
        }
        let saved = ahead.pop_front().ok_or_else(missing)?;
        let len = saved.len();

        let is_blank = matches!(given.payload, EntryPayload::Blank);
        let entry = if is_blank { codec.decode_saved(saved)? } else { given };
        if entry.log_id == id { Ok((entry, len)) } else { Err(missing()) }
    }
}

/// Returns the machine with which `replica` runs openraft.
pub(crate) fn machine_of(
    replica: Arc<ReplicaShared>,
    state: AnyMachine,
    runtime: NodeRuntime,
) -> Machine<AnyMachine> {
    let timer = ApplyTimer::new(runtime, replica.write_queue.clone());
    let machine = Machine::with_codec(state, replica.log.clone(), replica.vtable.snapshots);
    let entries = Some(replica.vtable.entries);
    Machine { replica: Some(replica), timer: Some(timer), entries, ..machine }
}

impl<S: StateMachine> RaftStateMachine<Types<S>> for Machine<S> {
    type SnapshotData = Bytes;
    type SnapshotBuilder = SnapshotBuilder<S>;

    async fn applied_state(
        &mut self,
    ) -> io::Result<(Option<LogIdOf<Types<S>>>, StoredMembershipOf<Types<S>>)> {
        Ok((self.applied.last_log_id, self.applied.last_membership.clone()))
    }

    async fn apply<E>(&mut self, mut entries: E) -> io::Result<()>
    where
        E: Stream<Item = io::Result<EntryResponder<Types<S>>>> + Unpin + Send,
    {
        let mut ahead = VecDeque::new();
        while let Some((given, responder)) = entries.try_next().await? {
            let (entry, len) = self.load(given, &mut ahead).await?;
            let output = match entry.payload {
                EntryPayload::Normal(Proposal(command)) => {
                    let apply = || caught("apply", || self.state.apply(command));
                    let output = match &mut self.timer {
                        Some(timer) => timer.measure(apply).await?,
                        None => apply()?,
                    };
                    Some(output)
                }
                EntryPayload::Membership(voters) => {
                    self.applied.last_membership =
                        StoredMembership::new(Some(entry.log_id), voters);
                    None
                }
                EntryPayload::Blank => None,
            };
            self.applied.last_log_id = Some(entry.log_id);

            if let Some(replica) = self.replica.clone() {
                replica.witness.check(self, &replica.log, entry.log_id.index).await?;
                if output.is_some() {
                    replica.changes.note();
                }
                // Entry 0 only names the founders.
                if entry.log_id.index > 0 {
                    replica.permit.note_founded();
                }
                replica.identity.learn_from(entry.log_id.into()).await?;
                replica.applied.set(entry.log_id.into());

                // Replicas compare only snapshots of the same index, so the state is copied at
                // this very entry.
                let index = entry.log_id.index;
                let is_snapshot_due = replica.snapshots.count(index, len);
                if is_snapshot_due {
                    // Free an unused copy first, since it is as large as the state.
                    self.due = None;
                    self.due = Some(Box::new(self.copy()));
                    replica.snapshots.copied(index);
                }
            }

            if let Some(responder) = responder {
                responder.send(output);
            }
        }
        Ok(())
    }

    async fn try_create_snapshot_builder(&mut self, force: bool) -> Option<SnapshotBuilder<S>> {
        if self.replica.is_some() && !force {
            self.due.take().map(|due| *due)
        } else {
            Some(self.copy())
        }
    }

    async fn get_snapshot_builder(&mut self) -> SnapshotBuilder<S> {
        self.copy()
    }

    async fn install_snapshot(
        &mut self,
        meta: &SnapshotMetaOf<Types<S>>,
        data: Bytes,
    ) -> io::Result<()> {
        self.restore(meta.clone(), data.clone()).await?;
        self.due = None;
        if let Some(replica) = &self.replica {
            replica.snapshots.restored();
            replica.changes.note();
        }

        save(&self.log, self.replica.as_deref(), meta, data).await
    }

    async fn get_current_snapshot(&mut self) -> io::Result<Option<SnapshotOf<Types<S>, Bytes>>> {
        let Some(stored) = self.log.snapshot().await? else { return Ok(None) };
        Ok(Some(Snapshot { meta: decode(stored.meta)?, snapshot: stored.data }))
    }
}

/// A copy of the state, which is encoded and saved while the state machine applies later commands.
pub struct SnapshotBuilder<S: StateMachine> {
    /// Never locked. The mutex makes the builder `Sync`, which openraft asks for.
    copy: tokio::sync::Mutex<Option<io::Result<S::Snapshot>>>,
    pub(crate) meta: SnapshotMetaOf<Types<S>>,
    log: RedbLog,
    codec: CodecFns<S::Snapshot>,
    replica: Option<Arc<ReplicaShared>>,
}

impl<S: StateMachine> SnapshotBuilder<S> {
    /// Encodes the copy on the log's executor, and frees it. A second call fails.
    pub(crate) async fn encode(&mut self) -> io::Result<Bytes> {
        let copy = self.copy.get_mut().take();
        let copy = copy.ok_or_else(|| io::Error::other("this snapshot was built already"))??;

        let codec = self.codec;
        self.log.unblock(move || (codec.encode)(copy)).await
    }
}

impl<S: StateMachine> RaftSnapshotBuilder<Types<S>> for SnapshotBuilder<S> {
    type SnapshotData = Bytes;

    async fn build_snapshot(&mut self) -> io::Result<SnapshotOf<Types<S>, Bytes>> {
        let data = match (self.encode().await, &self.replica) {
            (Err(why), Some(replica)) if why.kind() == io::ErrorKind::InvalidData => {
                replica.metrics.snapshots_failed.add(1);
                let index = self.meta.last_log_id.index().unwrap_or(0);
                replica.snapshots.failed(replica.name, index, &why);

                // An error would end openraft. It ignores a snapshot that covers no new entry.
                return Ok(Snapshot { meta: Default::default(), snapshot: Bytes::new() });
            }
            (encoded, _) => encoded?,
        };
        save(&self.log, self.replica.as_deref(), &self.meta, data.clone()).await?;
        Ok(Snapshot { meta: self.meta.clone(), snapshot: data })
    }
}

/// Saves a snapshot that was built, received or loaded, unless the log has it already, and reports
/// it to the replica.
#[inline(never)]
fn save<'a>(
    log: &'a RedbLog,
    replica: Option<&'a ReplicaShared>,
    meta: &'a SnapshotMetaOf<AnyTypes>,
    data: Bytes,
) -> SyncFuture<'a, io::Result<()>> {
    Box::pin(async move {
        let snapshot = stored(meta, data.clone())?;
        let is_new = log.save_snapshot(snapshot).await?;

        let Some((replica, last)) = replica.zip(meta.last_log_id) else { return Ok(()) };
        replica.metrics.snapshots.add(is_new.into());
        let summary = log.unblock(move || SnapshotSummary::of(&data)).await;
        replica.snapshots.saved(last.index, summary);
        replica.identity.learn_from(last.into()).await
    })
}

/// Returns a snapshot in the form in which the log saves it.
pub(crate) fn stored(meta: &SnapshotMetaOf<AnyTypes>, data: Bytes) -> io::Result<StoredSnapshot> {
    Ok(StoredSnapshot { end: meta.last_log_id.next_index(), meta: encode(meta)?, data })
}

/// Runs `work`, which calls `method` of the user's state machine. Returns a panic as an error that
/// names the method.
pub(crate) fn caught<T>(method: &str, work: impl FnOnce() -> T) -> io::Result<T> {
    catch_unwind(AssertUnwindSafe(work)).map_err(|panic| {
        chinwag::extension::record_caught_panic();

        // `panic!` carries a `String` if it formats its message, and otherwise a `&str`.
        let formatted = panic.downcast_ref::<String>().map(String::as_str);
        let literal = panic.downcast_ref::<&str>().copied();
        let text = formatted.or(literal).unwrap_or("no message");
        io::Error::other(format!("`StateMachine::{method}` has panicked: {text}"))
    })
}

// openraft requires these traits. Deriving them would require them of the type parameter too.

impl<S> Clone for Types<S> {
    fn clone(&self) -> Self {
        *self
    }
}

impl<S> Copy for Types<S> {}

impl<S> Default for Types<S> {
    fn default() -> Self {
        Self(PhantomData)
    }
}

impl<S> PartialEq for Types<S> {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

impl<S> Eq for Types<S> {}

impl<S> PartialOrd for Types<S> {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl<S> Ord for Types<S> {
    fn cmp(&self, _: &Self) -> Ordering {
        Ordering::Equal
    }
}

impl<S> fmt::Debug for Types<S> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Types")
    }
}

impl<T> fmt::Debug for Proposal<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

impl<T> fmt::Display for Proposal<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("command")
    }
}
