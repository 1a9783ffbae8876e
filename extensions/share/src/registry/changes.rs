//! [`Changes`]: a watch of the registry.

use std::fmt;
use std::future::poll_fn;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use futures_lite::Stream;

use super::Entries;
use super::entry::Change;
use super::watchers::WatcherId;
use crate::mesh::Mesh;
use crate::mesh::protocol::TaskWaker;

/// The entries under a prefix, and then their changes; see
/// [`Registry::watch`](crate::Registry::watch). It is a [`Stream`] too.
///
/// A slow consumer does not delay writers or other watches. It gets only the newest value of each
/// entry, and different entries come in no particular order.
pub struct Changes {
    mesh: Arc<Mesh<Entries>>,
    id: WatcherId,
    waker: TaskWaker,
}

impl Changes {
    pub(super) fn new(mesh: Arc<Mesh<Entries>>, prefix: &str) -> Self {
        let waker = TaskWaker::default();
        let id = mesh.with(|state, _| state.feeds.sink.table.watch(prefix, waker.clone()));
        Self { mesh, id, waker }
    }

    /// Waits for the next change. Returns `None` once the node has left or ended. Dropping the
    /// future loses nothing.
    pub async fn next(&mut self) -> Option<Change> {
        poll_fn(|cx| Pin::new(&mut *self).poll_next(cx)).await
    }

    /// Returns the next change, if there is one now.
    pub fn try_next(&mut self) -> Option<Change> {
        let change = self.mesh.with(|state, _| state.feeds.sink.table.poll_change(&self.id));
        change.map(|change| self.with_own_epoch(change))
    }

    /// Updates the epoch in an entry of this node, which can have changed since the entry was set.
    fn with_own_epoch(&self, mut change: Change) -> Change {
        if let Change::Set(entry) = &mut change
            && entry.member == self.mesh.runtime.id()
            && let Some(node) = self.mesh.node.upgrade()
        {
            entry.epoch = node.epoch();
        }
        change
    }
}

impl Stream for Changes {
    type Item = Change;

    fn poll_next(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Change>> {
        self.waker.register(cx.waker());
        let (change, is_closed) = self
            .mesh
            .with(|state, _| (state.feeds.sink.table.poll_change(&self.id), state.is_closed));

        match change {
            None if is_closed => self.mesh.runtime.poll_cooperate(cx).map(|()| None),
            None => Poll::Pending,
            Some(change) => Poll::Ready(Some(self.with_own_epoch(change))),
        }
    }
}

impl Drop for Changes {
    fn drop(&mut self) {
        self.mesh.with(|state, _| state.feeds.sink.table.watchers.remove(&self.id));
    }
}

impl fmt::Debug for Changes {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Changes").field("prefix", &self.id.prefix).finish_non_exhaustive()
    }
}
