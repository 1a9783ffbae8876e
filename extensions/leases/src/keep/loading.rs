//! [`Loading`]: the argument of the program's function `load`.

use std::fmt;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;

use chinwag::extension::{IgnoredFields, excerpt};
use chinwag::messages::{Described, Received};

use super::checkpoints::LeaseInfo;
use super::state::cbor_in;
use crate::error::InheritError;
use crate::service::HandedState;
use crate::warnings::Warning;

/// The state that a call of `load` may inherit.
pub(super) enum Offer {
    Nothing,
    /// A state that the program's own type cannot read.
    Unreadable(HandedState),
    /// A state that the program's own type reads, but without some of its fields.
    PartlyRead(HandedState),
}

/// The argument of the function `load` of [`Slots::keep`](crate::Slots::keep): a slot that needs a
/// state.
pub struct Loading {
    lease: LeaseInfo,
    offer: Offer,
    /// Whether [`inherit`](Self::inherit) has returned the state.
    pub(super) is_taken: Arc<AtomicBool>,
}

impl Loading {
    pub(super) fn new(lease: &LeaseInfo, offer: Offer) -> Self {
        Self { lease: lease.clone(), offer, is_taken: Arc::default() }
    }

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
    /// # use front_door as chinwag;
    /// # use chinwag::message;
    /// # use chinwag::leases::{BoxError, Loading};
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
    /// A state that this program cannot read is never dropped. Until `load` inherits it, its slot
    /// is not served, and the node is unready. The state moves on unchanged with its slot. If `B`
    /// ignores a field of such a state, a warning is logged.
    ///
    /// `load` is also called for a state that this program can read, but with a field that it would
    /// ignore, as when one field has replaced another. This method then returns the state only as a
    /// type that ignores none of its fields, and otherwise `None`. If `load` inherits such a
    /// state and then fails, the slot waits, and `load` is called again. If no call of `load` for
    /// this lease has inherited it, the slot takes it without those fields, and a warning is
    /// logged. So call this method before anything that can fail.
    ///
    /// # Errors
    /// [`InheritError`] if this program cannot read the state, and it is no valid `B` either.
    /// Another type can then be tried.
    pub fn inherit<B: Described>(&self) -> Result<Option<Received<B>>, InheritError> {
        let (handed, state) = match &self.offer {
            Offer::Nothing => return Ok(None),
            Offer::Unreadable(handed) => (handed, handed.decode::<B>()?),
            Offer::PartlyRead(handed) => (handed, handed.decode::<B>().unwrap_or(None)),
        };

        let ignored = cbor_in(handed).and_then(|bytes| IgnoredFields::find_for_body::<B>(bytes));
        if let Some(ignored) = ignored {
            if matches!(self.offer, Offer::PartlyRead(_)) {
                return Ok(None);
            }
            warn_of_dropped_field(&self.lease, ignored.name(), "`load` inherits a type without it");
        }

        self.is_taken.fetch_or(state.is_some(), Relaxed);
        Ok(state)
    }
}

/// Logs that the state of the slot of `lease` loses `field` for the reason `why`.
pub(super) fn warn_of_dropped_field(lease: &LeaseInfo, field: &str, why: &str) {
    let field = excerpt(field.escape_debug());
    lease.warn(Warning::FieldDropped, format!("a state loses the unknown field `{field}`: {why}"));
}

impl fmt::Debug for Loading {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Loading").field(&self.lease).finish()
    }
}
