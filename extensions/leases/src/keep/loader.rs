//! [`Loader`]: finds the state with which a lease begins.

use std::fmt;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;

use chinwag::messages::{Cbor, Described, Received};
use chinwag::runtime::BoxFuture;
use chinwag::{Bytes, body};

use super::attempt::until_done;
use super::cell::{AnyState, Loaded};
use super::checkpoints::{AnyCheckpoints, Checkpointing, LeaseInfo};
use crate::error::{BoxError, InheritError};
use crate::service::Cargo;
use crate::warnings::{Step, Trouble};

/// The argument of the function `load` of [`Slots::keep`](crate::Slots::keep): a slot that needs a
/// state.
pub struct Loading {
    lease: LeaseInfo,
    /// The state of another type, if there is one.
    cargo: Cargo,
    is_taken: Arc<AtomicBool>,
}

impl Loading {
    /// Returns the number of the slot.
    pub fn slot(&self) -> u32 {
        self.lease.slot()
    }

    /// Returns the [fencing token](crate::Lease::token) of the slot's lease.
    pub fn token(&self) -> u64 {
        self.lease.token()
    }

    /// Returns the slot's state, if it was handed over or saved as another type than the one that
    /// this program keeps. If the other program uses `keep` with the type `Old`, ask for
    /// `Cbor<Old>`. If it calls [`Lease::hand_over`](crate::Lease::hand_over), ask for its message:
    ///
    /// ```
    /// # use chinwag::message;
    /// # use chinwag_leases::{BoxError, Loading};
    /// #[message]
    /// struct OldShard { count: u64 }
    ///
    /// #[derive(Default, serde::Serialize, serde::Deserialize)]
    /// struct Shard { count: u64 }
    ///
    /// async fn load(slot: Loading) -> Result<Shard, BoxError> {
    ///     let Some(old) = slot.inherit::<OldShard>()? else { return Ok(Shard::default()) };
    ///     Ok(Shard { count: old.count.to_native() })
    /// }
    /// ```
    ///
    /// A handed-over state that `load` does not take is lost, with a warning. The slot then takes
    /// its checkpoint, if it has one. A checkpoint that `load` does not take stays, and its slot is
    /// not served.
    ///
    /// # Errors
    /// [`InheritError`] if the state is not a valid `B`. Another type can then be tried.
    pub fn inherit<B: Described>(&self) -> Result<Option<Received<B>>, InheritError> {
        let state = self.cargo.decode::<B>()?;
        self.is_taken.fetch_or(state.is_some(), Relaxed);
        Ok(state)
    }
}

impl fmt::Debug for Loading {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Loading").field(&self.lease).finish()
    }
}

type Made = Result<Box<dyn AnyState>, BoxError>;

/// The sources of the states of one name.
pub(super) struct Loader {
    /// The program's function `load`.
    pub(super) load: Box<dyn Fn(Loading) -> BoxFuture<Made> + Send + Sync>,
    pub(super) decode: fn(Bytes) -> Made,
    pub(super) checkpointing: Option<Checkpointing>,
}

impl Loader {
    /// Returns the state in `cargo`, else the checkpoint, else the result of the program's `load`.
    /// Repeats a step that fails, because the next one would give an older state.
    ///
    /// `cargo` is emptied only at the end, so that it can be passed on if the lease ends first.
    pub(super) async fn load(&self, lease: &LeaseInfo, cargo: &mut Cargo) -> Loaded {
        let Cargo::State { fingerprint, bytes } = &*cargo else {
            return self.load_vacant(lease, None).await;
        };

        let decoded = if *fingerprint == cbor_fingerprint() {
            (self.decode)(bytes.clone())
        } else {
            Err("its holder did not use `keep`".into())
        };
        let loaded = match decoded {
            Ok(state) => Loaded { state, is_unsaved: true },
            Err(why) => self.load_other_type(lease, cargo, why).await,
        };

        *cargo = Cargo::Nothing;
        loaded
    }

    /// Lets the program convert the state in `cargo`, which cannot be decoded for the reason `why`.
    async fn load_other_type(&self, lease: &LeaseInfo, cargo: &Cargo, why: BoxError) -> Loaded {
        let made = until_done(lease, Step::Load, || self.call_load(lease, cargo.clone())).await;
        if made.is_unsaved {
            return made;
        }

        let loaded = self.load_vacant(lease, Some(made)).await;
        let message = format!("inherited state was never taken: {why}; let `load` inherit it");
        lease.warn(Trouble::NeverTaken, message);
        loaded
    }

    /// Returns the checkpoint, else `made`, else a new result of the program's `load`.
    async fn load_vacant(&self, lease: &LeaseInfo, made: Option<Loaded>) -> Loaded {
        if let Some(Checkpointing { checkpoints, .. }) = &self.checkpointing {
            let load = || self.load_checkpoint(lease, &**checkpoints);
            if let Some(loaded) = until_done(lease, Step::LoadCheckpoint, load).await {
                return loaded;
            }
        }

        match made {
            Some(made) => made,
            None => until_done(lease, Step::Load, || self.call_load(lease, Cargo::Nothing)).await,
        }
    }

    async fn load_checkpoint(
        &self,
        lease: &LeaseInfo,
        checkpoints: &dyn AnyCheckpoints,
    ) -> Result<Option<Loaded>, BoxError> {
        let Some(bytes) = checkpoints.load(lease).await? else { return Ok(None) };
        let why = match (self.decode)(bytes.clone()) {
            Ok(state) => return Ok(Some(Loaded { state, is_unsaved: false })),
            Err(why) => why,
        };

        let made = self.call_load(lease, cargo_of(bytes)).await?;
        if !made.is_unsaved {
            return Err(format!("it has another type, and `load` did not inherit it: {why}").into());
        }
        Ok(Some(made))
    }

    /// Calls the program's `load`. Its result is unsaved if it has taken the state in `cargo`.
    async fn call_load(&self, lease: &LeaseInfo, cargo: Cargo) -> Result<Loaded, BoxError> {
        let is_taken = Arc::new(AtomicBool::new(false));
        let loading = Loading { lease: lease.clone(), cargo, is_taken: is_taken.clone() };

        let state = (self.load)(loading).await?;
        Ok(Loaded { state, is_unsaved: is_taken.load(Relaxed) })
    }
}

/// Returns the cargo of an encoded state.
pub(super) fn cargo_of(bytes: Bytes) -> Cargo {
    Cargo::State { fingerprint: cbor_fingerprint(), bytes }
}

/// Returns the fingerprint that `Cbor<T>` has for every `T`.
fn cbor_fingerprint() -> u64 {
    body::fingerprint::<Cbor<()>>()
}
