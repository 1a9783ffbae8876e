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

/// A handle for the states of the slots that this node holds, from [`Slots::keep`] or
/// [`Slots::keep_with_checkpoints`].
///
/// Many keys share one slot, and each slot has one state of the type `S`. [`Kept::with`] finds a
/// key's slot, locks its state, and runs a closure. When a slot moves, the node hands its state
/// over to the next holder.
///
/// The handle is cheap to clone, and does not keep the node alive. When the last clone is dropped,
/// the node hands its states over and stops competing.
///
/// # When changes are lost
///
/// If a node crashes, or another node takes a slot whose lease has expired, the slot loses the
/// changes since its last checkpoint. Without checkpoints, it loses its whole state.
/// [`Kept::commit`] waits for a checkpoint, so a change that it has confirmed is not lost.
///
/// If this program cannot decode a state, the node keeps that state but does not serve its slot.
/// The condition `slots NAME` then makes the node unready.
///
/// If a state can be neither handed over nor saved, the node goes on serving it. If the node then
/// leaves and loses the state, [`Node::run`](chinwag::Node::run) fails. Without checkpoints, the
/// states also end when the last competing node leaves, but that is expected, so `run` succeeds.
#[must_use = "dropping it gives up the slots"]
pub struct Kept<S> {
    handle: Arc<Handle>,
    state: PhantomData<fn() -> S>,
}

/// # Slots with state
impl Slots {
    /// Keeps a state in memory for each slot that this node holds, and hands the state over when
    /// the slot moves. This takes all of the node's leases of the name, so do not call
    /// [`Slots::next`] as well.
    ///
    /// When the node gets a slot without a state, as at the first start or after a crash, it calls
    /// `load` to make one:
    ///
    /// ```
    /// # use front_door as chinwag;
    /// # use std::collections::BTreeSet;
    /// # fn example(leases: chinwag::leases::Leases) -> Result<(), chinwag::Status> {
    /// let users = leases.spread("users", 64)?.keep(async |_| Ok(BTreeSet::new()))?;
    /// let is_new = users.with("ada", |names| names.insert("ada".to_owned()))?;
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// The slot is not served until `load` has succeeded. If `load` fails or panics, the node logs
    /// that and calls it again. If the lease ends first, the future of `load` is dropped. To use a
    /// database handle in `load`, write `move |slot| load(database.clone(), slot)`.
    ///
    /// The state travels as [CBOR](chinwag::messages::Cbor), so a new release can add a field with
    /// `#[serde(default)]`. If the old release gets such a state, it drops that field and keeps the
    /// others. For other changes of the type, see [`Loading::inherit`].
    ///
    /// A state cannot move if it exceeds one message (`message_len_max`), or if it cannot be
    /// encoded, for example because it is nested more than 256 deep. Its node then goes on serving
    /// the slot, and stays ready. For a state that serde cannot encode, use
    /// [`Lease::hand_over`](crate::Lease::hand_over) instead of this method.
    ///
    /// # Errors
    /// [`LeasesError::Kept`] if the node keeps these slots already, and [`LeasesError::Leaving`] if
    /// the node is leaving or has ended.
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

    /// Keeps states as [`Slots::keep`] does, and also saves copies of them in `checkpoints`, so
    /// that they survive a crash.
    ///
    /// A new holder uses the state that was handed over, if there is one. Otherwise it loads the
    /// slot's checkpoint, and if there is none, it calls `load`. If loading the checkpoint fails,
    /// the node tries again, and does not serve the slot meanwhile.
    ///
    /// The node saves a slot's whole state after that state has changed or has arrived in a
    /// hand-over. It saves each slot at most once per `interval`, except that [`Kept::commit`]
    /// causes a save at once. If `checkpoints` cannot keep up, the slots take turns, and each is
    /// saved less often. The metric `chinwag_leases_unsaved_seconds` has the age of the oldest
    /// unsaved change, and `chinwag_leases_saves_failed_total` counts the failed saves.
    ///
    /// Before a slot moves, it waits for the saves of its open commits. It does not wait for other
    /// saves, because the next holder saves the state that it receives. If no node takes the state,
    /// this node saves it once more.
    ///
    /// A leave waits for those last saves. It gives up when saves have failed for 5 s without any
    /// success, or at the node's `drain_timeout`. The unsaved changes are then lost, and
    /// [`Node::run`](chinwag::Node::run) fails.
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
    /// Finds the slot of `key`, locks its state, and calls `change` with it. Returns the result of
    /// `change`.
    ///
    /// Keep `change` quick, because other calls for the slot wait for the lock, and the slot cannot
    /// move meanwhile. The change is not saved yet when this method returns, so a crash can lose
    /// it. To wait for the save, use [`Kept::commit`].
    ///
    /// # Errors
    /// [`NotHolder`] if this node does not hold the slot, or is still loading its state. `change`
    /// has not run then. If a handler returns this error, a [`SlotClient`](crate::SlotClient)
    /// repeats the call.
    ///
    /// # Panics
    /// If `change` panics. The state may then be half changed, so the node discards it, and loads
    /// the slot again from its checkpoint or from `load`. The slot's unsaved changes are lost.
    ///
    /// This method also panics if `change` uses a state through any `Kept`, because that could
    /// deadlock.
    pub fn with<T>(
        &self,
        key: impl AsRef<[u8]>,
        change: impl FnOnce(&mut S) -> T,
    ) -> Result<T, NotHolder> {
        self.handle.with_cell(key.as_ref(), |cell| cell.with(change))
    }

    /// Finds the slot of `key`, locks its state, and calls `read` with it. Returns the result of
    /// `read`.
    ///
    /// Unlike [`Kept::with`], this method causes no save. It sees changes that are not saved yet,
    /// and that a crash can still lose.
    ///
    /// # Errors
    /// As [`Kept::with`].
    ///
    /// # Panics
    /// As [`Kept::with`], except that the node keeps the state, because `read` cannot have changed
    /// it.
    pub fn read<T>(
        &self,
        key: impl AsRef<[u8]>,
        read: impl FnOnce(&S) -> T,
    ) -> Result<T, NotHolder> {
        self.handle.with_cell(key.as_ref(), |cell| cell.read(read))
    }

    /// Calls `change` as [`Kept::with`] does, and returns its result once a checkpoint with the
    /// change is saved.
    ///
    /// ```
    /// # use front_door as chinwag;
    /// # use std::collections::BTreeSet;
    /// # use chinwag::leases::Kept;
    /// # async fn example(users: Kept<BTreeSet<String>>) -> Result<(), chinwag::Status> {
    /// let is_new = users.commit("ada", |names| names.insert("ada".to_owned())).await?;
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// This method also checks that the lease is still held after the save, because the next holder
    /// could otherwise have loaded an older checkpoint. So after `Ok`, every later holder of the
    /// slot has the change.
    ///
    /// A commit saves the slot's whole state, and does not wait for the checkpoints' interval.
    /// Concurrent commits of one slot share a save. Before a slot moves, it waits up to 5 s for its
    /// open commits.
    ///
    /// [`Kept::with`] and [`Kept::read`] see the change before it is saved. To read only saved
    /// data, commit a closure that changes nothing. This method then returns once the state that
    /// the closure has seen is saved.
    ///
    /// `change` runs when the future is first polled. Dropping the future after that does not undo
    /// the change.
    ///
    /// # Errors
    /// See [`CommitError`]. Once `change` has run, the error is never `NotHolder`. So a
    /// [`SlotClient`](crate::SlotClient) does not mistake that call for a refused one, which it
    /// would repeat.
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

    /// Calls `change` with the state of each slot that this node serves now, in the order of the
    /// slots' numbers. Call it from a timer, for example to expire entries:
    ///
    /// ```
    /// # use front_door as chinwag;
    /// # use std::collections::BTreeMap;
    /// # fn example(sessions: chinwag::leases::Kept<BTreeMap<String, u64>>, now: u64) {
    /// sessions.for_each(|_, expiries| expiries.retain(|_, expiry| *expiry > now));
    /// # }
    /// ```
    ///
    /// Only one slot is locked at a time, and each change is saved like one of [`Kept::with`]. A
    /// slot that is loading or moving is skipped, so call this method regularly.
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

    /// Returns the handle of the slots, for example to [call](Slots::client) their holders.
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
