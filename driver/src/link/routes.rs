//! [`Routes`]: the link to use for each peer, at one moment.

use std::sync::Arc;

use chinwag_core::id::NodeId;

use crate::base::id_map::IdMap;
use crate::link::handle::Link;

/// A snapshot of a node's routes. Its methods take no lock.
pub(crate) struct Routes(pub(super) arc_swap::Guard<Arc<IdMap<Arc<Link>>>>);

impl Routes {
    /// Returns the link to `peer` if it takes new calls. It may still be dialling.
    #[inline]
    pub(super) fn get(&self, peer: NodeId) -> Option<&Arc<Link>> {
        self.0.get(&peer).filter(|link| link.is_usable())
    }

    pub(crate) fn is_connected(&self, peer: NodeId) -> bool {
        self.get(peer).is_some_and(|link| link.peer().is_some())
    }

    /// Returns whether the connection to `peer` has stopped answering (docs/protocol.md §5.8.3).
    #[inline]
    pub(crate) fn is_silent(&self, peer: NodeId) -> bool {
        self.get(peer).is_some_and(|link| link.is_silent())
    }

    /// Returns whether `peer` is connected and not silent.
    #[inline]
    pub(crate) fn is_answering(&self, peer: NodeId) -> bool {
        self.get(peer).is_some_and(|link| link.peer().is_some() && !link.is_silent())
    }
}
