//! [`Checkpoints`]: the place where the states of slots survive their holders.

use std::any::Any;
use std::fmt;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use chinwag::{Bytes, NodeRuntime};

use super::traffic::Traffic;
use crate::error::BoxError;
use crate::machine::{LeaseId, Term};
use crate::set::Set;
use crate::warnings::{self, Warning};

/// A database for [checkpoints](crate::Slots::keep_with_checkpoints), which are saved copies of the
/// states of slots. With the feature `store`, chinwag's `Store` implements this trait.
///
/// A paused holder can save long after its lease has ended, when a later holder has already saved a
/// newer state. So your database must not simply keep the checkpoint that arrives last. Each save
/// has the token of its lease, and a number that counts that lease's saves. Keep the checkpoint
/// with the highest token, and among those the one with the highest number:
///
/// ```
/// # use front_door as chinwag;
/// use std::collections::BTreeMap;
/// use std::sync::Mutex;
///
/// use chinwag::Bytes;
/// use chinwag::leases::{BoxError, Checkpoints, LeaseInfo};
///
/// /// Stands for a table that all nodes share: the version and the state of each slot.
/// struct Table(Mutex<BTreeMap<u32, ((u64, u64), Bytes)>>);
///
/// impl Checkpoints for Table {
///     async fn save(&self, lease: &LeaseInfo, number: u64, state: Bytes) -> Result<(), BoxError> {
///         let version = (lease.token(), number);
///         let mut rows = self.0.lock().expect("no panic");
///         if rows.get(&lease.slot()).is_none_or(|(saved, _)| *saved < version) {
///             rows.insert(lease.slot(), (version, state));
///         }
///         Ok(())
///     }
///
///     async fn load(&self, lease: &LeaseInfo) -> Result<Option<Bytes>, BoxError> {
///         let rows = self.0.lock().expect("no panic");
///         Ok(rows.get(&lease.slot()).map(|(_, state)| state.clone()))
///     }
/// }
/// ```
///
/// The example has the slots of only one name. If your table serves several names, identify a
/// checkpoint by [`LeaseInfo::name`], [`LeaseInfo::count`] and [`LeaseInfo::slot`].
///
/// If a method fails or panics, the node logs that and tries again. The node may drop a method's
/// future when the slot moves to another node. Give your queries a timeout, because a slot's next
/// save waits until the running one has ended.
///
/// The node adapts to your database: it runs more calls at once while they stay quick, and fewer
/// when they slow down or fail. Loads go before the periodic saves, so that a dead node's slots are
/// soon served again.
pub trait Checkpoints: Send + Sync + 'static {
    /// Saves `state`, which is encoded as CBOR, as the checkpoint of the slot of `lease`. `number`
    /// counts the saves of that lease, from 1.
    ///
    /// If the slot already has a checkpoint with a higher token, or with the same token and a
    /// higher number, keep that checkpoint and return `Ok`.
    ///
    /// # Errors
    /// Return an error unless the save is known to be durable.
    fn save(
        &self,
        lease: &LeaseInfo,
        number: u64,
        state: Bytes,
    ) -> impl Future<Output = Result<(), BoxError>> + Send;

    /// Returns the checkpoint of the slot of `lease`, or `None` if the slot has none. The result
    /// must reflect every save that has succeeded, on any node.
    ///
    /// # Errors
    /// Return an error if the checkpoint cannot be read now. Never return `None` for that, because
    /// the slot would start from a new state, and save it over the checkpoint.
    fn load(
        &self,
        lease: &LeaseInfo,
    ) -> impl Future<Output = Result<Option<Bytes>, BoxError>> + Send;
}

/// The lease for which a checkpoint is saved or loaded. It may have ended.
#[derive(Clone)]
pub struct LeaseInfo {
    set: Arc<Set>,
    lease_id: LeaseId,
}

impl LeaseInfo {
    pub(super) fn new(set: Arc<Set>, lease_id: LeaseId) -> Self {
        Self { set, lease_id }
    }

    /// Returns the name of the slots.
    pub fn name(&self) -> &str {
        &self.set.name
    }

    /// Returns the number of slots. With another count, a slot has other keys.
    pub fn count(&self) -> u32 {
        self.set.count
    }

    /// Returns the number of the slot.
    pub fn slot(&self) -> u32 {
        self.lease_id.slot
    }

    /// Returns the [fencing token](crate::Lease::token).
    pub fn token(&self) -> u64 {
        self.lease_id.token
    }

    pub(super) fn is_held(&self) -> bool {
        self.set.held(self.lease_id.slot) == Some(self.lease_id)
    }

    /// Returns whether the node leaves in good order.
    pub(super) fn is_leaving(&self) -> bool {
        self.set.shared.is_leaving()
    }

    pub(super) fn set(&self) -> &Arc<Set> {
        &self.set
    }

    pub(super) fn lease_id(&self) -> LeaseId {
        self.lease_id
    }

    pub(super) fn runtime(&self) -> &NodeRuntime {
        &self.set.shared.runtime
    }

    pub(super) fn term(&self) -> Term {
        self.set.shared.term
    }

    pub(super) fn warn(&self, kind: Warning, message: impl fmt::Display) {
        warnings::warn(&self.set, self.lease_id.slot, kind, message);
    }
}

impl fmt::Debug for LeaseInfo {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("LeaseInfo")
            .field("name", &self.name())
            .field("slot", &self.slot())
            .field("token", &self.token())
            .finish()
    }
}

/// The error of a last save that has reached only the local replica of the store.
#[derive(Debug, thiserror::Error)]
#[error(
    "the last checkpoint is only on this node's replica, because the store has no majority; start \
     this node together with the others, or they load an older one"
)]
pub(super) struct SavedLocally;

/// The error of a load that fails until an operator acts, and so makes the node unready.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
#[cfg_attr(not(feature = "store"), allow(dead_code, reason = "only the store returns it"))]
pub(super) struct Unreadable(pub(super) String);

/// The place, the interval and the running calls of the checkpoints of one name.
pub(super) struct Checkpointing {
    pub(super) checkpoints: Box<dyn AnyCheckpoints>,
    pub(super) interval: Duration,
    pub(super) traffic: Traffic,
}

type CallFuture<'a, T> = Pin<Box<dyn Future<Output = Result<T, BoxError>> + Send + 'a>>;

/// [`Checkpoints`] as a trait object.
pub(super) trait AnyCheckpoints: Any + Send + Sync {
    fn save<'a>(&'a self, lease: &'a LeaseInfo, number: u64, state: Bytes) -> CallFuture<'a, ()>;

    fn load<'a>(&'a self, lease: &'a LeaseInfo) -> CallFuture<'a, Option<Bytes>>;
}

impl<C: Checkpoints> AnyCheckpoints for C {
    fn save<'a>(&'a self, lease: &'a LeaseInfo, number: u64, state: Bytes) -> CallFuture<'a, ()> {
        Box::pin(Checkpoints::save(self, lease, number, state))
    }

    fn load<'a>(&'a self, lease: &'a LeaseInfo) -> CallFuture<'a, Option<Bytes>> {
        Box::pin(Checkpoints::load(self, lease))
    }
}
