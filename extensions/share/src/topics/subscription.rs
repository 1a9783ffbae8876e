//! [`Subscription`]: the stream of a topic's messages and gaps.

use std::fmt;
use std::future::poll_fn;
use std::marker::PhantomData;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use chinwag::messages::Body;
use chinwag::{Bytes, NodeId, body};
use futures_lite::Stream;

use super::Messages;
use super::inbox::{MessageBatch, Queued};
use super::item::{GapReason, Item};
use super::subscribers::InboxId;
use super::wire::ALIGN;
use crate::mesh::Mesh;
use crate::mesh::protocol::TaskWaker;

/// The messages of one topic; see [`Topics::subscribe`](crate::Topics::subscribe). It is a
/// [`Stream`] too. Dropping it unsubscribes.
pub struct Subscription<T> {
    mesh: Arc<Mesh<Messages>>,
    id: InboxId,
    waker: TaskWaker,
    /// The batch of messages being read. It is kept here, so that reading it needs no lock.
    reading: Option<Reading>,
    message: PhantomData<fn() -> T>,
}

struct Reading {
    batch: Arc<MessageBatch>,
    /// The number of messages already read from the batch. `end` is the byte offset after the last
    /// one.
    count: usize,
    end: usize,
}

impl Reading {
    fn next(&mut self) -> Option<(NodeId, Bytes)> {
        let len = *self.batch.lens.get(self.count)? as usize;
        let start = self.end.next_multiple_of(ALIGN);
        self.count += 1;
        self.end = start + len;
        Some((self.batch.from, self.batch.bytes.slice(start..self.end)))
    }
}

impl<T: Body> Subscription<T> {
    pub(super) fn new(mesh: Arc<Mesh<Messages>>, id: InboxId, waker: TaskWaker) -> Self {
        Self { mesh, id, waker, reading: None, message: PhantomData }
    }

    /// Waits for the next message or gap. Returns `None` once the node has left or ended, and the
    /// queue is empty. Dropping the future loses nothing.
    pub async fn next(&mut self) -> Option<Item<T>> {
        poll_fn(|cx| Pin::new(&mut *self).poll_next(cx)).await
    }

    /// Returns the next message or gap, if there is one now.
    pub fn try_next(&mut self) -> Option<Item<T>> {
        match self.poll_item(|_| {}) {
            Poll::Ready(item) => item,
            Poll::Pending => None,
        }
    }

    fn poll_item(&mut self, register: impl Fn(&TaskWaker)) -> Poll<Option<Item<T>>> {
        loop {
            if let Some((from, bytes)) = self.reading.as_mut().and_then(Reading::next) {
                return Poll::Ready(Some(self.decode(from, bytes)));
            }
            self.reading = None;

            // The waker is registered before the queue is read, so that no item is missed.
            register(&self.waker);
            let queued = self.mesh.with(|state, _| {
                match state.feeds.sink.inbox(self.id).and_then(|inbox| inbox.pop()) {
                    None if !state.is_closed => Poll::Pending,
                    queued => Poll::Ready(queued),
                }
            });

            match ready!(queued) {
                Some(Queued::Batch(batch)) => {
                    self.reading = Some(Reading { batch, count: 0, end: 0 });
                }
                Some(Queued::Gap(from, reason)) => {
                    return Poll::Ready(Some(Item::Gap { from, reason }));
                }
                None => return Poll::Ready(None),
            }
        }
    }

    fn decode(&self, from: NodeId, bytes: Bytes) -> Item<T> {
        if let Ok(body) = body::decode::<T>(bytes) {
            return Item::Message { from, body };
        }

        let reason = GapReason::Malformed;
        self.mesh.with(|state, effects| {
            if let Some(inbox) = state.feeds.sink.inbox(self.id) {
                inbox.note_gap(from, reason, effects);
            }
        });
        Item::Gap { from, reason }
    }
}

impl<T: Body> Stream for Subscription<T> {
    type Item = Item<T>;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Item<T>>> {
        match ready!(self.poll_item(|waker| waker.register(cx.waker()))) {
            None => self.mesh.runtime.poll_cooperate(cx).map(|()| None),
            item => Poll::Ready(item),
        }
    }
}

impl<T> Drop for Subscription<T> {
    fn drop(&mut self) {
        drop(self.mesh.with(|state, effects| state.feeds.sink.remove(self.id, effects)));
    }
}

impl<T> fmt::Debug for Subscription<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Subscription").finish_non_exhaustive()
    }
}
