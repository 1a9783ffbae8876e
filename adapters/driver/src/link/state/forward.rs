//! [`Forward`]: where a call is that has moved from its first link (`docs/protocol.md` §5.9.8).

use std::any::Any;
use std::sync::{Arc, Mutex};

use chinwag_core::rpc::CallId;

use crate::base::sync::lock;

/// The place of one call, shared by its future, its stream and the link that has it. So further
/// moves leave no chain of links behind. It changes only under the lock of that link.
#[derive(Clone)]
pub(crate) struct Forward(Arc<Mutex<Place>>);

/// A call on a link.
#[derive(Clone)]
pub(crate) struct Place {
    /// The link, whose type this layer does not know.
    pub(crate) link: Arc<dyn Any + Send + Sync>,
    pub(crate) id: CallId,
    /// Its entry in the link's table of calls.
    pub(crate) entry: u32,
}

impl Forward {
    pub(crate) fn new(place: Place) -> Self {
        Self(Arc::new(Mutex::new(place)))
    }

    pub(crate) fn get(&self) -> Place {
        lock(&self.0).clone()
    }

    /// Whether the call is on the same link as `place`.
    pub(crate) fn is_at(&self, place: &Place) -> bool {
        Arc::ptr_eq(&lock(&self.0).link, &place.link)
    }

    /// The caller must hold the link that the call leaves, so that it is not dropped here.
    pub(crate) fn set(&self, place: Place) {
        *lock(&self.0) = place;
    }
}
