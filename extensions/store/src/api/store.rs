//! [`Store`]: what users hold of a replica.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use chinwag::{Node, NodeId, Service};

use super::keyspace::Keyspace;
use super::operator::Operator;
use crate::model::limits::KEYSPACE_LEN_MAX;
use crate::model::stats::Stats;
use crate::replica::error::{ForgetError, LimitError, ReadError, RetireError};
use crate::roster::census::ReplicaState;
use crate::sync::departure;
use crate::sync::service::StoreService;
use crate::sync::shared::Shared;

/// A node's store, from `node.add_extension(StoreExtension::new(storage))`. Cheap to clone; it does
/// not keep the node alive, and the node's replica is there as long as the node is, with or without
/// it.
#[derive(Clone)]
pub struct Store {
    pub(crate) shared: Arc<Shared>,
}

impl Store {
    /// The documents under one name. Keyspaces need not be made: one is there while something is in
    /// it.
    ///
    /// # Errors
    /// [`LimitError::Keyspace`] if the name is empty or longer than [`KEYSPACE_LEN_MAX`].
    pub fn keyspace(&self, name: &str) -> Result<Keyspace, LimitError> {
        if !(1..=KEYSPACE_LEN_MAX).contains(&name.len()) {
            return Err(LimitError::Keyspace(name.len()));
        }
        Ok(Keyspace::new(self.shared.clone(), name))
    }

    /// The names of the keyspaces that the local replica has something in, in order.
    pub fn keyspaces(&self) -> Vec<String> {
        self.shared.replica.roots().into_keys().collect()
    }

    /// The other live replicas, in the order of their ids.
    pub fn replicas(&self) -> Vec<NodeId> {
        self.shared.replica.peers()
    }

    /// Every replica that this one knows of, itself included, with its state as seen from here.
    pub fn roster(&self) -> BTreeMap<NodeId, ReplicaState> {
        let replica = &self.shared.replica;
        let Ok(mut states) = replica.census(|census| census.states()) else {
            return BTreeMap::new();
        };
        let own = if self.is_joining() { ReplicaState::Joining } else { ReplicaState::Ready };
        states.insert(replica.me, own);
        states
    }

    /// The replicas that `Quorum` counts and that are not live. When a read or write finds too few
    /// replicas, start these, or [`forget`](Self::forget) those that are gone for good.
    pub fn missing(&self) -> Vec<NodeId> {
        self.shared.replica.census(|census| census.missing()).unwrap_or_default()
    }

    /// Removes a replica that is gone for good, so that it no longer counts for levels or holds
    /// back purges. A replica that comes back after all joins again.
    ///
    /// If a majority of the voters is live, one call is enough, and it waits for the removal for up
    /// to the [`timeout`](crate::StoreExtension::timeout). Otherwise this replica saves the mark,
    /// and the removal follows once every missing voter is forgotten here.
    ///
    /// Forgetting half of the voters or more can lose `Quorum` writes, and splits the store if they
    /// still run. So never forget a replica that may be running.
    ///
    /// # Errors
    /// [`ForgetError`] if the replica is live or unknown, or the storage fails.
    pub async fn forget(&self, id: impl Into<NodeId>) -> Result<(), ForgetError> {
        drop(self.shared.replica.node_for_user().await?);
        // In a task: it locks the state, and the user may stop polling this future.
        self.shared.replica.to_the_end(departure::forget(self.shared.clone(), id.into())).await?
    }

    /// Removes this replica for good, and [closes](Self::close) the store. It first hands its
    /// documents to a voter. Any number of replicas may retire at once, and no `Quorum` write is
    /// lost. The storage may be deleted afterwards; a store that is opened on it joins again.
    ///
    /// It has no deadline, and waits while no majority of the other voters is live. If the future
    /// is dropped, the replica stays.
    ///
    /// # Errors
    /// [`RetireError::Last`] if there is no other replica, and [`RetireError::Closed`] if the store
    /// was closed or its node ended first.
    pub async fn retire(&self) -> Result<(), RetireError> {
        drop(self.shared.replica.node_for_user().await?);
        let store = self.clone();
        let retired = self.shared.replica.while_wanted(async move {
            let _retiring = departure::retire(&store.shared).await?;
            store.clone().close().await;
            Ok(())
        });
        retired.await?
    }

    /// Waits until this replica has caught up once since it started: then it has whatever was
    /// acknowledged at `Quorum` before, also if its storage was empty (docs/protocol.md §6.3.10). A
    /// replica that finds no other one is ready, too: at once if its node has no seeds, else after
    /// the [`timeout`](crate::StoreExtension::timeout). Say with
    /// [`replicas_at_least`](crate::StoreExtension::replicas_at_least) that there are some.
    ///
    /// # Errors
    /// [`ReadError::Closed`] if the node ended first.
    pub async fn ready(&self) -> Result<(), ReadError> {
        loop {
            let stirred = self.shared.replica.stirred();
            if self.is_ready() {
                return Ok(());
            }
            drop(self.shared.replica.node_for_user().await?);
            stirred.await;
        }
    }

    /// Returns whether [`Store::ready`] would not wait.
    pub fn is_ready(&self) -> bool {
        self.shared.readiness.check();
        self.shared.replica.is_ready()
    }

    /// A replica that is alone has nothing to catch up with, although it does not vote yet.
    fn is_joining(&self) -> bool {
        let replica = &self.shared.replica;
        replica.is_joining()
            && !(self.is_ready() && replica.census(|it| it.is_alone()).unwrap_or(false))
    }

    pub(super) fn remove_services(node: &Node) {
        node.remove_service::<StoreService>();
        node.remove_service::<Operator>();
    }

    /// Ends the replica, while its node goes on: to open a storage again that has failed for good,
    /// or another one. What is under way is finished or given up, the other replicas take this one
    /// for one that is away (docs/protocol.md §6.3.8), and once this returns, the storage has been
    /// dropped, so its file is free.
    /// Then `add_extension` may add a store again. Other handles of this store answer
    /// [`ReadError::Closed`] and [`WriteError::Closed`](crate::WriteError::Closed).
    pub async fn close(self) {
        let Shared { replica, spread, .. } = &*self.shared;
        if let Ok(node) = replica.node() {
            Self::remove_services(&node);
            replica.withdraw(&node);
        }
        replica.close(|| spread.wake()).await;
    }

    /// What the replica holds and has counted.
    pub fn stats(&self) -> Stats {
        let replica = &self.shared.replica;
        let (documents, tombstones) = replica.held();
        let mut stats = *replica.counters();
        (stats.documents, stats.tombstones) = (documents as u64, tombstones as u64);
        stats.is_joining = self.is_joining();
        if let Ok(node) = replica.node() {
            let methods = node.stats().methods;
            // A node that asks itself would count twice; a store never does.
            for method in methods.iter().filter(|method| method.service == StoreService::NAME) {
                stats.bytes_in += method.bytes_in;
                stats.bytes_out += method.bytes_out;
            }
        }
        stats
    }

    /// The sum over each keyspace: equal sums on two replicas are equal contents (docs/protocol.md
    /// §6.4.1).
    pub fn digests(&self) -> Vec<(String, u64)> {
        self.shared.replica.roots().into_iter().collect()
    }
}

impl fmt::Debug for Store {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Store").field("node", &self.shared.replica.me).finish_non_exhaustive()
    }
}
