//! [`Kept`]: slots whose state the library loads, hands over and saves.
//!
//! ```text
//!   Kept::with ---> Cell <--- keeper      one task for each lease: loads, waits, hands over
//!                    ^          |
//!                  saver      loader
//!                     \        /
//!                    Checkpoints          the store, or the program's database
//! ```
//!
//! Only [`Kept`] and the two methods of [`Slots`] know the type of the state.

mod attempt;
mod cell;
mod checkpoints;
mod keeper;
mod loader;
mod saver;
#[cfg(feature = "store")]
mod store;

use std::fmt;
use std::marker::PhantomData;
use std::mem;
use std::sync::Arc;
use std::time::Duration;

use chinwag::node_runtime::JoinHandle;
use chinwag::runtime::BoxFuture;
use serde::Serialize;
use serde::de::DeserializeOwned;

use self::cell::{AnyState, Cells};
use self::checkpoints::Checkpointing;
pub use self::checkpoints::{Checkpoints, LeaseInfo};
use self::keeper::Keeper;
use self::loader::Loader;
pub use self::loader::Loading;
use crate::error::{BoxError, LeasesError, NotHolder};
use crate::slots::Slots;

/// A handle for the states `S` of the slots that this node holds, from [`Slots::keep`]. It is cheap
/// to clone, and does not keep the node alive.
///
/// When the last clone is dropped, the node hands its states over and stops competing.
#[must_use = "dropping it gives up the slots"]
pub struct Kept<S> {
    handle: Arc<Handle>,
    state: PhantomData<fn() -> S>,
}

struct Handle {
    slots: Slots,
    cells: Arc<Cells>,
    keeper: JoinHandle<()>,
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
    /// changes of the type, see [`Loading::inherit`].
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
    /// A state is saved when it has changed or was handed over, but at most once per `interval`.
    /// A hand-over does not wait for a save. If no node takes the state, it is saved once more, and
    /// a leave waits for that.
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
        let checkpointing = Checkpointing { checkpoints: Arc::new(checkpoints), interval };
        Kept::new(self, Some(checkpointing), load)
    }
}

impl<S: Serialize + DeserializeOwned + Send + 'static> Kept<S> {
    fn new<F: Future<Output = Result<S, BoxError>> + Send + 'static>(
        slots: Slots,
        checkpointing: Option<Checkpointing>,
        load: impl Fn(Loading) -> F + Send + Sync + 'static,
    ) -> Result<Self, LeasesError> {
        let load = move |loading| -> BoxFuture<Result<Box<dyn AnyState>, BoxError>> {
            let state = load(loading);
            Box::pin(async move { Ok(Box::new(state.await?) as Box<dyn AnyState>) })
        };
        let loader = Loader { load: Box::new(load), decode: cell::decode::<S>, checkpointing };
        Ok(Self { handle: Arc::new(Handle::start(slots, loader)?), state: PhantomData })
    }
}

impl<S: 'static> Kept<S> {
    /// Calls `change` with the state of the slot of `key`, and returns its result. The state is
    /// locked meanwhile and cannot move, so `change` should be quick.
    ///
    /// # Errors
    /// [`NotHolder`] if this node does not hold the slot, or is still loading its state. `change`
    /// has not run then. Return the error from a handler, and a [`SlotClient`](crate::SlotClient)
    /// calls again.
    ///
    /// # Panics
    /// If `change` panics. The state may then be half changed, so it is neither saved nor handed
    /// over, and the slot loads again. Also if `change` calls `with`, because that could deadlock.
    pub fn with<T>(
        &self,
        key: impl AsRef<[u8]>,
        change: impl FnOnce(&mut S) -> T,
    ) -> Result<T, NotHolder> {
        let Handle { slots, cells, .. } = &*self.handle;
        cell::assert_unlocked();

        let held = slots.check(key)?;
        let changed = cells.get(held).and_then(|cell| cell.with(change));

        // The state is still loading, so the caller need not look for another holder.
        changed.ok_or_else(|| NotHolder { hint: Some(slots.set().shared.runtime.id()) })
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

impl Handle {
    /// Starts the task that takes the leases of `slots`.
    fn start(slots: Slots, loader: Loader) -> Result<Self, LeasesError> {
        let set = slots.set();
        let node = set.shared.node.upgrade().ok_or(LeasesError::Leaving)?;

        // The store leaves only after the work guards, so the last checkpoints can use it.
        let mut guard = None;
        if loader.checkpointing.is_some() {
            let name = format!("checkpoints of {}", set.name);
            guard = Some(node.work_guard(name).map_err(|_| LeasesError::Leaving)?);
        }

        let was_kept = mem::replace(&mut set.state().is_kept, true);
        if was_kept {
            return Err(LeasesError::Kept(set.name.clone()));
        }

        let cells = Arc::new(Cells::default());
        let keeper = Arc::new(Keeper { slots: slots.clone(), cells: cells.clone(), loader });
        let keeper = set.shared.runtime.spawn(keeper.run(node.leaving(), guard.map(Arc::new)));
        Ok(Self { slots, cells, keeper })
    }
}

impl Drop for Handle {
    fn drop(&mut self) {
        self.keeper.abort();

        let mut signals = Vec::new();
        self.slots.set().withdraw_if(|state| {
            state.is_kept = false;
            signals.extend(state.signals.values().cloned());
            true
        });

        // The withdrawal would not end the leases if the program competed again at once.
        for signal in signals {
            signal.raise(None);
        }
    }
}
