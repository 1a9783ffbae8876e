//! [`RemoteEnd`]: one end of a stream over a link, and what it does to the machine.

use std::borrow::Cow;
use std::mem::swap;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::task::{Context, Poll, Waker};

use bytes::Bytes;
use chinwag_core::rpc::config::COPY_LEN_MAX;
use chinwag_core::rpc::{Body, Code, Held, InboundId, Status, StreamError, StreamRef};

use super::call::Call;
use super::handle::Link;
use super::state::State;
use super::state::ports::Port;
use crate::base::pipe::{over, too_large};
use crate::base::sync::lock;
use crate::message::answer::Response;

/// One end of a stream over a connection. `link` and `stream` are where its call was made.
pub(crate) struct RemoteEnd {
    pub(crate) link: Arc<Link>,
    pub(crate) stream: StreamRef,
    pub(crate) port: Arc<Port>,
}

impl RemoteEnd {
    /// The end of a call of this node.
    pub(crate) fn of_call(call: &Call, port: Arc<Port>) -> Self {
        Self::new(&call.link, StreamRef::Call(call.id), port)
    }

    /// The end of a call of the peer, while that is open.
    pub(crate) fn of_inbound(link: &Arc<Link>, id: InboundId) -> Option<Self> {
        let stream = StreamRef::Inbound(id);
        // Under the lock: a call that ends from here on leaves what it brought to this end.
        let state = link.state.lock();
        state.ports.get(stream).map(|port| Self::new(link, stream, port.clone()))
    }

    fn new(link: &Arc<Link>, stream: StreamRef, port: Arc<Port>) -> Self {
        port.ends.fetch_add(1, Ordering::SeqCst);
        Self { link: link.clone(), stream, port }
    }

    /// Another handle to the same end: one for what comes, one for what goes.
    pub(crate) fn twin(&self) -> Self {
        Self::new(&self.link, self.stream, self.port.clone())
    }

    pub(crate) fn poll_send(
        &self,
        cx: &mut Context<'_>,
        body: &Bytes,
        attachments: &[Bytes],
    ) -> Poll<Result<(), Status>> {
        let (waker, now) = (cx.waker().clone(), self.link.runtime.now());
        let mut waker = Some(waker);
        let (sent, link) = self.with_state(|state, stream| {
            let sent = state.machine.send(now, stream, sent_as(body), attachments);
            // The machine ends a call, or sets it aside, before the port hears of that and is
            // woken.
            let is_unreported =
                matches!(sent, Err(StreamError::Ended)) && state.ports.get(stream).is_some();
            if is_unreported || matches!(sent, Err(StreamError::Blocked)) {
                // Under the lock: what says that there is room comes after this.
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
                link.bell.ring();
                Ok(())
            }
            Err(StreamError::TooLarge { len, len_max }) => Err(too_large(len, len_max)),
            Err(StreamError::Ended) => Err(lock(&self.port.failure).clone().unwrap_or_else(over)),
            // It was finished from here: blocked sends have returned above.
            Err(_) => Err(over()),
        })
    }

    /// No further chunks go. Of a call that is over, this says nothing.
    pub(crate) fn finish(&self) {
        let now = self.link.runtime.now();
        let (finished, link) = self.with_state(|state, stream| state.machine.finish(now, stream));
        if finished.is_ok() {
            link.bell.ring();
        }
    }

    /// Returns the link that the call is on now.
    pub(crate) fn present_link(&self) -> Arc<Link> {
        self.with_state(|_, _| ()).1.into_owned()
    }

    /// Gives back the credit of a chunk.
    pub(crate) fn release(&self, held: Held) {
        if !held.is_nothing() {
            let now = self.link.runtime.now();
            self.with_state(|state, _| state.machine.release(now, held)).1.bell.ring();
        }
    }

    /// Ends the call, if it is one of ours and open: its future gets `Cancelled`.
    pub(crate) fn cancel(&self) {
        let (now, mut wakers) = (self.link.runtime.now(), Vec::new());
        let ((), link) = self.with_state(|state, stream| {
            if let StreamRef::Call(call) = stream
                && state.machine.cancel(now, call)
            {
                let status =
                    Status::new(Code::Cancelled, "the caller's stream was dropped unfinished");
                state.end_stream(now, stream, Some(&status), &mut wakers);
                let ended = (now.mono, Response::from(status));
                wakers.extend(state.calls.end(call, ended, Held::NOTHING).ok().flatten());
            }
        });
        wakers.into_iter().for_each(Waker::wake);
        link.bell.ring();
    }

    /// Locks the link that the call is on, and runs `work` with the stream's name there. Returns
    /// that link too.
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

/// Also of an end that was never made a stream's, because an interceptor refused the call or its
/// handler was cancelled first.
impl Drop for RemoteEnd {
    fn drop(&mut self) {
        if self.port.ends.fetch_sub(1, Ordering::SeqCst) == 1 {
            self.port.incoming.abandon().into_iter().for_each(|held| self.release(held));
        }
    }
}

/// A body as it is handed to the machine, which copies a short one anyway.
fn sent_as(body: &Bytes) -> Body<'_> {
    match body.len() {
        0..=COPY_LEN_MAX => Body::Borrowed(body),
        _ => Body::Owned(body.clone()),
    }
}
