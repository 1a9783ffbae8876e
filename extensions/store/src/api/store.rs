//! [`Store`]: the user's handle to a replica.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use chinwag::{Node, NodeId, Service};
use futures_util::future::BoxFuture;
use tokio::task::unconstrained;

use super::catch_up::CatchUpRounds;
use super::keyspace::{Groups, Keyspace};
use super::operator::Operator;
use crate::model::limits::KEYSPACE_LEN_MAX;
use crate::model::stats::Stats;
use crate::replica::condition::ReplicaEnd;
use crate::replica::error::{ForgetError, LimitError, ReadError, RetireError};
use crate::roster::replica_set::ReplicaState;
use crate::sync::departure;
use crate::sync::service::StoreService;
use crate::sync::shared::Shared;

/// A handle to a node's replica, returned by `node.add_extension(StoreExtension::new(storage))`.
///
/// Wait until the replica is [`ready`](Self::ready), and then read and write through a
/// [`keyspace`](Self::keyspace). Most other methods are for operating the store.
///
/// The handle is cheap to clone, and does not keep the node alive. Dropping it does not stop the
/// replica.
///
/// # Terms
///
/// - A *replica* is a node with a full copy of the store. It is *live* while the local node sees it
///   as a member of the cluster.
/// - A *document* is a key with its value.
/// - A *voter* is a replica that counts towards a quorum, even while it is down. The *roster* is
///   the list of the voters. A new replica is *joining* until it has copied the documents and
///   become a voter.
/// - A *tombstone* is the record of a delete. The store *purges* (removes) a tombstone only once
///   every replica has it, because a replica without it could bring the key back.
/// - A replica that leaves or retires *hands over*: it copies its documents to a majority of the
///   voters.
#[derive(Clone)]
pub struct Store {
    pub(crate) shared: Arc<Shared>,
    pub(super) groups: Arc<Groups>,
    pub(super) rounds: Arc<CatchUpRounds>,
}

impl Store {
    /// Returns a handle to the keyspace (a named set of documents) called `name`. A keyspace needs
    /// no creation: it exists while it holds a document or a tombstone.
    ///
    /// # Errors
    /// [`LimitError::Keyspace`] if the name is empty or longer than [`KEYSPACE_LEN_MAX`].
    pub fn keyspace(&self, name: &str) -> Result<Keyspace, LimitError> {
        if !(1..=KEYSPACE_LEN_MAX).contains(&name.len()) {
            return Err(LimitError::Keyspace(name.len()));
        }
        Ok(Keyspace::new(self.shared.clone(), self.groups.clone(), name))
    }

    /// Returns the sorted names of the keyspaces in which the local replica holds a document or a
    /// tombstone. A new replica first waits for its copy of the store.
    ///
    /// # Errors
    /// As [`Keyspace::len`].
    pub async fn keyspaces(&self) -> Result<Vec<String>, ReadError> {
        self.shared.first_copy().await?;
        drop(self.shared.replica.node_for_user().await?);
        Ok(self.held_keyspaces())
    }

    /// Returns the sorted names of the keyspaces that the replica holds now.
    pub(super) fn held_keyspaces(&self) -> Vec<String> {
        self.shared.replica.documents.roots().into_keys().collect()
    }

    /// Returns the ids of the other live replicas, in ascending order.
    pub fn replicas(&self) -> Vec<NodeId> {
        self.shared.replica.standing.peers()
    }

    /// Returns every replica that this one knows of, itself included, with its state as seen from
    /// here.
    pub fn roster(&self) -> BTreeMap<NodeId, ReplicaState> {
        let replica = &self.shared.replica;
        let Ok(mut states) = replica.standing.replicas(|replicas| replicas.states()) else {
            return BTreeMap::new();
        };
        let own = if self.is_joining() { ReplicaState::Joining } else { ReplicaState::Ready };
        states.insert(replica.me, own);
        states
    }

    /// Returns the replicas that `Quorum` counts but that are not live. When a read or write finds
    /// too few replicas, start these, or [`forget`](Self::forget) the ones that are gone for good.
    ///
    /// A replica that leaves normally loses its vote, and is then not listed. But the last three
    /// voters keep their votes when they leave. So after all replicas have left, start all of them
    /// again, to be sure that those voters are among them.
    ///
    /// The last replica of a stopped data centre is listed even if it has lost its vote, because
    /// `EachQuorum` still counts that data centre. If that replica has not handed over its
    /// documents, [`pending_hand_overs`](Self::pending_hand_overs) lists it instead.
    pub fn missing(&self) -> Vec<NodeId> {
        let standing = &self.shared.replica.standing;
        Vec::from_iter(standing.replicas(|set| set.counted_absentees()).unwrap_or_default())
    }

    /// Returns the replicas that have left or stopped without *handing over*, that is, without
    /// copying their documents to a majority of the voters. The ids are in ascending order, and
    /// include replicas that have lost their votes.
    ///
    /// Each of these replicas may hold writes that no other replica has, so the store purges no
    /// tombstone that it may lack. Start the replica again to save its writes, or
    /// [`forget`](Self::forget) it to give them up. A replica that is still leaving is listed until
    /// its hand-over ends.
    ///
    /// Call this method on a replica that keeps running, because a closed store returns an empty
    /// list. Before you rely on the list, wait until [`roster`](Self::roster) shows the stopped
    /// replica as left or removed. A replica that stops while it is cut off still seems live for a
    /// while, and is not listed during that time.
    pub fn pending_hand_overs(&self) -> Vec<NodeId> {
        let standing = &self.shared.replica.standing;
        standing.replicas(|replicas| replicas.pending_hand_overs()).unwrap_or_default()
    }

    /// Declares that the replica `id` is gone for good, so that it no longer counts for consistency
    /// levels or blocks purges. If that replica returns after all, it joins again.
    ///
    /// **Never forget a replica that may be running.** Unless it has handed over its documents, the
    /// writes that only it holds are lost, and the call logs a warning. If you forget half of the
    /// voters or more, even `Quorum` writes can be lost. If those voters still run, the store
    /// splits in two.
    ///
    /// If a majority of the voters is live, the call waits until they have removed `id` from the
    /// roster. That wait has no deadline, because the remaining voters first copy the writes that
    /// they lack. Dropping the future does not undo the call, and it is safe to call again.
    ///
    /// Without a live majority, this replica only saves that `id` is forgotten, and the call
    /// returns. The removal follows once a majority is live, or once you have forgotten every
    /// missing voter on this same replica. Until then, [`missing`](Self::missing) lists `id`.
    ///
    /// The call refuses a replica that seems live, which a dead replica can do for over a minute.
    ///
    /// To give all nodes new ids but keep their disks, start all replicas under their new ids. Then
    /// forget every old id on one of the replicas.
    ///
    /// # Errors
    /// [`ForgetError`] if the replica is live or unknown, the majority ends before the removal, or
    /// the storage fails.
    pub async fn forget(&self, id: impl Into<NodeId>) -> Result<(), ForgetError> {
        self.forget_boxed(id.into()).await
    }

    #[inline(never)]
    fn forget_boxed(&self, id: NodeId) -> BoxFuture<'_, Result<(), ForgetError>> {
        Box::pin(unconstrained(async move {
            drop(self.shared.replica.node_for_user().await?);
            self.shared.replica.while_wanted(departure::forget(self.shared.clone(), id)).await?
        }))
    }

    /// Removes this replica from the store for good, and [closes](Self::close) it.
    ///
    /// The replica first copies its documents to a majority of the voters. So no `Quorum` write is
    /// lost, even if several replicas retire at once, and you may delete the storage afterwards. If
    /// you open a store on that storage instead, the replica joins again.
    ///
    /// The call has no deadline, and waits while no majority of the other voters is live. If you
    /// drop the future, the replica stays in the store.
    ///
    /// After the call, the node is not [ready](Node::health) until you add a store again. If the
    /// node is to go on without one, call `node.condition("store").remove()`.
    ///
    /// # Errors
    /// [`RetireError::Last`] if there is no other replica, and [`RetireError::Closed`] if the store
    /// was closed or its node ended first.
    pub async fn retire(&self) -> Result<(), RetireError> {
        self.retire_boxed().await
    }

    #[inline(never)]
    fn retire_boxed(&self) -> BoxFuture<'_, Result<(), RetireError>> {
        Box::pin(unconstrained(async move {
            drop(self.shared.replica.node_for_user().await?);

            let store = self.clone();
            let retired = self.shared.replica.while_wanted(async move {
                let _retiring = departure::retire(&store.shared).await?;
                store.end(ReplicaEnd::Retired).await;
                Ok(())
            });
            retired.await?
        }))
    }

    /// Waits until this replica has caught up once since it started. It then has every write that
    /// was acknowledged at `Quorum` before its start, even if its storage was empty (PROTOCOL.md
    /// §6.3.10). To get later writes too, call [`catch_up`](Self::catch_up).
    ///
    /// # How long it waits
    ///
    /// The call has no deadline. `Node::readiness` says what the replica is waiting for.
    ///
    /// If [`replicas_at_least`](crate::StoreExtension::replicas_at_least) is 1, a replica that
    /// finds no other replica is ready too. That happens at once if its node has no seeds, and
    /// otherwise after the [`timeout`](crate::StoreExtension::timeout).
    ///
    /// A joining replica must compare its documents with more than half of the other voters of its
    /// data centre, or with all of them that are live. So one broken voter of three does not stop a
    /// new replica. With `Config::lan`, the new replica is then ready within 30 s after it has
    /// copied the documents.
    ///
    /// Suppose that you replace the disk of one of three voters. That voter stays unready until it
    /// reaches both other voters, because a `Quorum` write that was on the old disk may now exist
    /// on only one of them.
    ///
    /// # Writes before the replica is ready
    ///
    /// A new replica takes writes as soon as a voter knows of it. It also takes writes below
    /// `Quorum` while it has met no other replica, unless it is on files and
    /// [waits for `chinwag init`](crate::StoreExtension::may_found). Replicas that it has not met
    /// do not know that it holds writes, so they may not list it in
    /// [`pending_hand_overs`](Self::pending_hand_overs).
    ///
    /// Such a write can undo a later delete. Suppose that a replica starts while it is cut off from
    /// the others, and writes a key below `Quorum`. The others then delete that key. If the replica
    /// stays cut off for longer than [`purge_after`](crate::StoreExtension::purge_after), they may
    /// have purged the tombstone when the write arrives, and the key comes back. This can happen on
    /// such a new replica, and on one that was replaced or given up while it was stopped. A replica
    /// that gave up its vote when it left takes writes only once a voter knows of its return.
    ///
    /// # Errors
    /// [`ReadError::Closed`] if the store was closed or its node ended first.
    pub async fn ready(&self) -> Result<(), ReadError> {
        loop {
            // The wait begins before the check, so that a change between the two is not missed.
            let changed = self.shared.replica.standing.changed();
            if self.is_ready() {
                return Ok(());
            }
            drop(self.shared.replica.node_for_user().await?);
            changed.await;
        }
    }

    /// Returns whether this replica has caught up, so that [`Store::ready`] would return at once.
    pub fn is_ready(&self) -> bool {
        self.shared.readiness.check();
        self.shared.replica.standing.is_ready()
    }

    /// Returns whether to report this replica to users as joining (not yet counted for quorums). A
    /// replica that is ready and alone is not reported so, because it has nothing to catch up with.
    fn is_joining(&self) -> bool {
        let standing = &self.shared.replica.standing;
        if !standing.is_joining() {
            return false;
        }

        !self.is_ready() || !standing.is_alone()
    }

    pub(super) fn remove_services(node: &Node) {
        node.remove_service::<StoreService>();
        node.remove_service::<Operator>();
    }

    /// Stops the replica while its node keeps running, for example to reopen a failed storage or to
    /// switch to another one.
    ///
    /// Operations in progress finish or are abandoned. The other replicas treat this one as absent,
    /// so a voter still counts towards their quorums (PROTOCOL.md §6.3.8). To remove the replica
    /// for good, call [`retire`](Self::retire) instead.
    ///
    /// When this method returns, the storage has been dropped. So its file is free, and
    /// `add_extension` may add a store again. Other handles of this store return
    /// [`ReadError::Closed`] and [`WriteError::Closed`](crate::WriteError::Closed).
    pub async fn close(self) {
        unconstrained(self.end(ReplicaEnd::Closed)).await;
    }

    async fn end(&self, how: ReplicaEnd) {
        let Shared { replica, spread, .. } = &*self.shared;
        if let Ok(node) = replica.node() {
            how.report_to(&node);
            Self::remove_services(&node);
            replica.standing.withdraw(&node);
        }
        replica.close(|| spread.wake()).await;
    }

    /// Returns the replica's current key counts and its counters.
    pub fn stats(&self) -> Stats {
        let replica = &self.shared.replica;
        let (documents, tombstones) = replica.documents.held();
        let mut stats = *replica.counters();
        stats.documents = documents as u64;
        stats.tombstones = tombstones as u64;
        stats.is_joining = self.is_joining();

        if let Ok(node) = replica.node() {
            let methods = node.stats().methods;
            // A call from the node to itself would count twice, but a store makes no such calls.
            for method in methods.iter().filter(|method| method.service == StoreService::NAME) {
                stats.bytes_in += method.bytes_in;
                stats.bytes_out += method.bytes_out;
            }
        }
        stats
    }

    /// Returns the name and checksum of each non-empty local keyspace. Equal checksums on two
    /// replicas mean equal contents (PROTOCOL.md §6.4.1).
    pub fn digests(&self) -> Vec<(String, u64)> {
        self.shared.replica.documents.roots().into_iter().collect()
    }
}

impl fmt::Debug for Store {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Store").field("node", &self.shared.replica.me).finish_non_exhaustive()
    }
}
