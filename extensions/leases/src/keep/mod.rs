//! [`Kept`]: slots whose state the library loads, hands over and saves.
//!
//! ```text
//!   Kept ---> Cell <--- keeper          one task for each lease: loads, waits, passes on
//!              ^        |     \
//!            saver    loader   departure
//!               \      /
//!               traffic                 how many calls run at once
//!                  |
//!             Checkpoints               the store, or the program's database
//! ```
//!
//! Only [`Kept`] and the two methods of [`Slots`] know the type of the state.

mod attempt;
mod cell;
mod changes;
mod checkpoints;
mod concurrency_limit;
mod departure;
mod handle;
mod health;
mod keeper;
mod loader;
mod loading;
mod saver;
mod state;
#[cfg(feature = "store")]
mod store;
mod traffic;

use std::fmt;
use std::marker::PhantomData;
use std::sync::Arc;
use std::time::Duration;

use chinwag::runtime::BoxFuture;
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::task::unconstrained;

use self::checkpoints::Checkpointing;
pub use self::checkpoints::{Checkpoints, LeaseInfo};
use self::handle::Handle;
pub(crate) use self::health::UnsavedAge;
use self::loader::Loader;
pub use self::loading::Loading;
use self::state::AnyState;
use self::traffic::Traffic;
use crate::error::{BoxError, CommitError, LeasesError, NotHolder};
use crate::slots::{Held, Slots};

/// A handle for the states `S` of the slots that this node holds, from [`Slots::keep`]. It is cheap
/// to clone, and does not keep the node alive.
///
/// **No acknowledged change is dropped in silence.** A crash or a lost lease costs the changes
/// since the last save, and [`Kept::commit`] waits for that save. A state that cannot be read stops
/// its slot, and the condition `slots NAME` makes the node unready. A state that cannot be saved is
/// still served, and fails [`Node::run`](chinwag::Node::run) if the leave drops it. Without
/// checkpoints, a state ends with the last node that competes, which is no failure.
///
/// When the last clone is dropped, the node hands its states over and stops competing.
#[must_use = "dropping it gives up the slots"]
pub struct Kept<S> {
    handle: Arc<Handle>,
    state: PhantomData<fn() -> S>,
}

/// # Slots with state
impl Slots {
    /// Keeps a state for each slot that this node holds, and hands it over when the slot moves.
    /// This takes all leases of the name, so do not call [`Slots::next`] as well.
    ///
    /// `load` makes the state of a slot that nobody hands over. The slot is not served meanwhile.
    /// If `load` fails or panics, that is logged, and it is called again. If the lease ends first,
    /// its future is dropped. To use a database handle in it, write
    /// `move |slot| load(database.clone(), slot)`.
    ///
    /// ```
    /// # use std::collections::BTreeSet;
    /// # fn example(leases: chinwag_leases::Leases) -> Result<(), chinwag::Status> {
    /// let users = leases.spread("users", 64)?.keep(async |_| Ok(BTreeSet::new()))?;
    /// let is_new = users.with("ada", |names| names.insert("ada".to_owned()))?;
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// The state travels as [CBOR](chinwag::messages::Cbor). So a rollout can add a field with
    /// `#[serde(default)]`. The old program drops that field, and keeps the others. For other
    /// changes of the type, see [`Loading::inherit`]. A state that cannot be encoded, or exceeds
    /// one message, stays on its node.
    ///
    /// # Errors
    /// [`LeasesError::Kept`] if the node keeps these slots already, and [`LeasesError::Leaving`].
    pub fn keep<S, F>(
        self,
        load: impl Fn(Loading) -> F + Send + Sync + 'static,
    ) -> Result<Kept<S>, LeasesError>
    where
        S: Serialize + DeserializeOwned + Send + 'static,
        F: Future<Output = Result<S, BoxError>> + Send + 'static,
    {
        Kept::new(self, None, load)
    }

    /// Keeps states as [`Slots::keep`] does, and also saves them in `checkpoints`. A slot takes the
    /// state that is handed over, else its checkpoint, else the result of `load`.
    ///
    /// A state is saved when it has changed or was handed over, but at most once per `interval`,
    /// unless [`Kept::commit`] waits. If the checkpoints cannot keep up, the slots take turns, and
    /// are saved less often. The metric `chinwag_leases_unsaved_seconds` has the age of the oldest
    /// unsaved change, and `chinwag_leases_saves_failed_total` counts the failures.
    ///
    /// A hand-over waits only for commits. If no node takes the state, it is saved once more. A
    /// leave waits for that, but gives up once saves have only failed for 5 s, or at the node's
    /// `drain_timeout`. [`Node::run`](chinwag::Node::run) then fails.
    ///
    /// A checkpoint that cannot be loaded is tried again, and its slot is not served meanwhile.
    ///
    /// # Errors
    /// As [`Slots::keep`].
    pub fn keep_with_checkpoints<S, F>(
        self,
        checkpoints: impl Checkpoints,
        interval: Duration,
        load: impl Fn(Loading) -> F + Send + Sync + 'static,
    ) -> Result<Kept<S>, LeasesError>
    where
        S: Serialize + DeserializeOwned + Send + 'static,
        F: Future<Output = Result<S, BoxError>> + Send + 'static,
    {
        let traffic = Traffic::new(self.set().shared.runtime.clone());
        let checkpointing = Checkpointing { checkpoints: Box::new(checkpoints), interval, traffic };
        Kept::new(self, Some(Arc::new(checkpointing)), load)
    }
}

impl<S: Serialize + DeserializeOwned + Send + 'static> Kept<S> {
    fn new<F: Future<Output = Result<S, BoxError>> + Send + 'static>(
        slots: Slots,
        checkpointing: Option<Arc<Checkpointing>>,
        load: impl Fn(Loading) -> F + Send + Sync + 'static,
    ) -> Result<Self, LeasesError> {
        let load = move |loading| -> BoxFuture<Result<Box<dyn AnyState>, BoxError>> {
            let state = load(loading);
            Box::pin(async move { Ok(Box::new(state.await?) as Box<dyn AnyState>) })
        };
        let loader = Loader { load: Box::new(load), decode: state::decode::<S>, checkpointing };
        Ok(Self { handle: Arc::new(Handle::start(slots, loader)?), state: PhantomData })
    }
}

impl<S: 'static> Kept<S> {
    /// Calls `change` with the state of the slot of `key`, and returns its result. The state is
    /// locked meanwhile and cannot move, so `change` should be quick. The change is saved later, so
    /// a crash can lose it.
    ///
    /// # Errors
    /// [`NotHolder`] if this node does not hold the slot, or is still loading its state. `change`
    /// has not run then. Return the error from a handler, and a [`SlotClient`](crate::SlotClient)
    /// calls again.
    ///
    /// # Panics
    /// If `change` panics. The state may then be half changed, so it is neither saved nor handed
    /// over, and the slot loads again. Also if `change` uses a state through any `Kept`, because
    /// that could deadlock.
    pub fn with<T>(
        &self,
        key: impl AsRef<[u8]>,
        change: impl FnOnce(&mut S) -> T,
    ) -> Result<T, NotHolder> {
        self.handle.with_cell(key.as_ref(), |cell| cell.with(change))
    }

    /// Calls `read` with the state of the slot of `key`, and returns its result. Unlike
    /// [`Kept::with`], it causes no save. It sees changes that are not saved yet.
    ///
    /// # Errors
    /// As [`Kept::with`].
    ///
    /// # Panics
    /// As [`Kept::with`], but the state stays.
    pub fn read<T>(
        &self,
        key: impl AsRef<[u8]>,
        read: impl FnOnce(&S) -> T,
    ) -> Result<T, NotHolder> {
        self.handle.with_cell(key.as_ref(), |cell| cell.read(read))
    }

    /// Calls `change` as [`Kept::with`] does, and returns its result once the change is durable: a
    /// checkpoint with it is saved, and the lease was still held after that save.
    ///
    /// ```
    /// # use std::collections::BTreeSet;
    /// # use chinwag_leases::Kept;
    /// # async fn example(users: Kept<BTreeSet<String>>) -> Result<(), chinwag::Status> {
    /// let is_new = users.commit("ada", |names| names.insert("ada".to_owned())).await?;
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// It saves the slot's whole state, without waiting for the interval. Concurrent commits of a
    /// slot share a save. If `change` changes nothing, this still makes sure that the state that it
    /// has seen is saved. [`Kept::with`] and [`Kept::read`] see the change before it is saved.
    ///
    /// A slot that is to move first finishes its commits, for up to 5 s. `change` runs when the
    /// future is first polled, and dropping the future later does not undo it.
    ///
    /// # Errors
    /// See [`CommitError`]. Once `change` has run, the error is never `NotHolder`. So a
    /// [`SlotClient`](crate::SlotClient) does not repeat a call whose change may have been made.
    ///
    /// # Panics
    /// As [`Kept::with`].
    pub async fn commit<T>(
        &self,
        key: impl AsRef<[u8]>,
        change: impl FnOnce(&mut S) -> T,
    ) -> Result<T, CommitError> {
        if !self.handle.has_checkpoints {
            return Err(CommitError::NoCheckpoints);
        }

        let (value, saved) = self.handle.with_cell(key.as_ref(), |cell| cell.commit(change))?;
        let abandoned = |_| Err("the slot has moved or lost its state before a save".to_owned());
        let confirmation = unconstrained(saved).await;
        confirmation.unwrap_or_else(abandoned).map_err(CommitError::Unconfirmed)?;
        Ok(value)
    }

    /// Calls `change` for each slot that this node serves now, in the order of their numbers. Use
    /// it for timers, and to expire entries:
    ///
    /// ```
    /// # use std::collections::BTreeMap;
    /// # fn example(sessions: chinwag_leases::Kept<BTreeMap<String, u64>>, now: u64) {
    /// sessions.for_each(|_, expiries| expiries.retain(|_, expiry| *expiry > now));
    /// # }
    /// ```
    ///
    /// Each call works like one of [`Kept::with`], and locks only its slot. A slot that is loading
    /// or moving is left out, so visit the slots regularly.
    ///
    /// # Panics
    /// As [`Kept::with`].
    pub fn for_each(&self, mut change: impl FnMut(Held, &mut S)) {
        cell::assert_unlocked();
        for cell in self.handle.cells.all() {
            let held = Held { slot: cell.lease.slot(), token: cell.lease.token() };
            cell.with(|state| change(held, state));
        }
    }

    /// Returns the slots, for example to [call](Slots::client) their holders.
    pub fn slots(&self) -> &Slots {
        &self.handle.slots
    }
}

impl<S> Clone for Kept<S> {
    fn clone(&self) -> Self {
        Self { handle: self.handle.clone(), state: PhantomData }
    }
}

impl<S> fmt::Debug for Kept<S> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Kept").field(&self.handle.slots).finish()
    }
}
