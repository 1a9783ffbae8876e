//! [`Forward`]: the location of a call that has moved to another link (`docs/protocol.md` §5.9.8).

use std::any::Any;
use std::sync::{Arc, Mutex};

use chinwag_core::rpc::CallId;

use crate::base::sync::lock;

/// A pointer to the current location of a call that has moved to another link. The call's future,
/// its stream and its current link share the pointer, so repeated moves build no chain of links. It
/// changes only under the current link's lock.
#[derive(Clone)]
pub(crate) struct Forward(Arc<Mutex<Location>>);

/// The location of a call: its link, and its id and entry index on that link.
#[derive(Clone)]
pub(crate) struct Location {
    /// The `Link`, type-erased because this module must not depend on that type.
    pub(crate) link: Arc<dyn Any + Send + Sync>,
    pub(crate) id: CallId,
    /// The index of the call's entry in the link's call table.
    pub(crate) entry: u32,
}

impl Forward {
    pub(crate) fn new(location: Location) -> Self {
        Self(Arc::new(Mutex::new(location)))
    }

    pub(crate) fn get(&self) -> Location {
        lock(&self.0).clone()
    }

    /// Returns whether the call is still on the link that `location` names.
    pub(crate) fn is_at(&self, location: &Location) -> bool {
        Arc::ptr_eq(&lock(&self.0).link, &location.link)
    }

    /// Records the call's new location. The caller must keep a reference to the old link, so that
    /// the link is not dropped here, under the lock.
    pub(crate) fn set(&self, location: Location) {
        *lock(&self.0) = location;
    }
}
