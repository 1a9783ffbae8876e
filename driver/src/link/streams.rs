//! [`RemoteEnd`]: this node's end of a streaming call over a link.

use std::borrow::Cow;
use std::mem::swap;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::task::{Context, Poll, Waker};

use bytes::Bytes;
use chinwag_core::rpc::config::COPY_LEN_MAX;
use chinwag_core::rpc::{Body, Held, InboundId, Status, StreamError, StreamRef};

use super::call::Call;
use super::handle::Link;
use super::state::State;
use super::state::ports::Port;
use crate::base::pipe::{over, too_large};
use crate::base::sync::lock;

/// This node's end of a streaming call over a connection. `link` and `stream` identify the call
/// where it was first made, even after it has moved to another link.
pub(crate) struct RemoteEnd {
    pub(crate) link: Arc<Link>,
    pub(crate) stream: StreamRef,
    pub(crate) port: Arc<Port>,
}

impl RemoteEnd {
    /// Creates the caller's end of the stream of the outbound `call`.
    pub(crate) fn of_call(call: &Call, port: Arc<Port>) -> Self {
        Self::new(&call.link, StreamRef::Call(call.id), port)
    }

    /// Creates the handler's end of the stream of the peer's call `id`. Returns `None` if the call
    /// has already ended.
    pub(crate) fn of_inbound(link: &Arc<Link>, id: InboundId) -> Option<Self> {
        let stream = StreamRef::Inbound(id);
        // Create the end under the lock, so that a call that ends later keeps its chunks for it.
        let state = link.state.lock();
        state.ports.get(stream).map(|port| Self::new(link, stream, port.clone()))
    }

    fn new(link: &Arc<Link>, stream: StreamRef, port: Arc<Port>) -> Self {
        port.ends.fetch_add(1, Ordering::SeqCst);
        Self { link: link.clone(), stream, port }
    }

    /// Returns a second handle to the same end, so that the reader and the writer each have one.
    pub(crate) fn twin(&self) -> Self {
        Self::new(&self.link, self.stream, self.port.clone())
    }

    pub(crate) fn poll_send(
        &self,
        cx: &mut Context<'_>,
        body: &Bytes,
        attachments: &[Bytes],
    ) -> Poll<Result<(), Status>> {
        // A waker is user code, so it is cloned and dropped with no lock held.
        let waker = cx.waker().clone();
        let now = self.link.runtime.now();
        let mut waker = Some(waker);

        let (sent, link) = self.with_state(|state, stream| {
            let sent = state.machine.send(now, stream, sent_as(body), attachments);

            // The state machine may have ended the call, or set it aside to move to another link,
            // before the link's task has updated the `Port`. Wait: that update wakes this sender.
            let is_unreported =
                matches!(sent, Err(StreamError::Ended)) && state.ports.get(stream).is_some();
            if is_unreported || matches!(sent, Err(StreamError::Blocked)) {
                // Store the waker under the link's lock, so that no wake-up for capacity is missed.
                swap(&mut *lock(&self.port.writer), &mut waker);
                return Poll::Pending;
            }

            if sent.is_ok() {
                state.used_at = now.mono;
            }
            Poll::Ready(sent)
        });

        sent.map(|sent| match sent {
            Ok(()) => {
                link.task_waker.wake();
                Ok(())
            }
            Err(StreamError::TooLarge { len, len_max }) => Err(too_large(len, len_max)),
            Err(StreamError::Ended) => Err(lock(&self.port.failure).clone().unwrap_or_else(over)),
            // This side has already finished the stream. Blocked sends have returned above.
            Err(_) => Err(over()),
        })
    }

    /// Tells the peer that no more chunks follow. Does nothing if the call has ended.
    pub(crate) fn finish(&self) {
        let now = self.link.runtime.now();
        let (finished, link) = self.with_state(|state, stream| state.machine.finish(now, stream));
        if finished.is_ok() {
            link.task_waker.wake();
        }
    }

    /// Returns the link that the call is on now.
    pub(crate) fn present_link(&self) -> Arc<Link> {
        let ((), link) = self.with_state(|_, _| ());
        link.into_owned()
    }

    /// Returns a consumed chunk's flow-control credit to the peer, so that the peer can send more.
    pub(crate) fn release(&self, held: Held) {
        if !held.is_nothing() {
            let now = self.link.runtime.now();
            self.port.note_read(now.mono);
            let ((), link) = self.with_state(|state, _| state.machine.release(now, held));
            link.task_waker.wake();
        }
    }

    /// Cancels the call if it is outbound and still open. Its future gets `status`.
    pub(crate) fn cancel(&self, status: Status) {
        let now = self.link.runtime.now();
        let mut wakers = Vec::new();
        let ((), link) = self.with_state(|state, stream| {
            state.cancel_stream(now, stream, status, &mut wakers);
        });
        wakers.into_iter().for_each(Waker::wake);
        link.task_waker.wake();
    }

    /// Locks the call's current link, and runs `work` with the stream's id on that link. Returns
    /// the result and the link.
    fn with_state<T>(
        &self,
        work: impl FnOnce(&mut State, StreamRef) -> T,
    ) -> (T, Cow<'_, Arc<Link>>) {
        let mut state = self.link.state.lock();
        let Some(forward) = self.port.forward.get() else {
            return (work(&mut state, self.stream), Cow::Borrowed(&self.link));
        };
        drop(state);
        let (result, link) = Link::follow(forward, |state, id, _| work(state, StreamRef::Call(id)));
        (result, Cow::Owned(link))
    }
}

/// Discards the unread chunks and returns their credit when the last handle is dropped. This also
/// covers an end that never became an `Incoming`, because an interceptor refused the call or its
/// handler was cancelled first.
impl Drop for RemoteEnd {
    fn drop(&mut self) {
        if self.port.ends.fetch_sub(1, Ordering::SeqCst) == 1 {
            self.port.incoming.abandon().into_iter().for_each(|held| self.release(held));
        }
    }
}

/// Wraps `body` for the state machine. A short body is borrowed, since the machine copies it
/// anyway. A long one is passed as a reference-counted clone, which avoids the copy.
fn sent_as(body: &Bytes) -> Body<'_> {
    match body.len() {
        0..=COPY_LEN_MAX => Body::Borrowed(body),
        _ => Body::Owned(body.clone()),
    }
}
