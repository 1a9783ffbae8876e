//! [`Incoming`] and [`Outgoing`]: the two directions of a stream, at either end.

use std::fmt;
use std::future::poll_fn;
use std::marker::PhantomData;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use bytes::Bytes;
use chinwag_core::rpc::config::{CHUNK_LEN_DEFAULT, COPY_LEN_MAX};
use chinwag_core::rpc::{Code, Status};
use futures_core::Stream;

use crate::base::pipe::{Arrival, Pipe};
use crate::base::received_buffers::ReceivedBuffers;
use crate::link::local::LocalEnd;
use crate::link::replaced::Replaced;
use crate::link::streams::RemoteEnd;
use crate::message::method::{Body, Raw, Received, encode_checked};
use crate::message::width::Check;
use crate::stats::meter::Meter;

/// The caller's or the handler's end of a streaming call, which carries chunks as untyped bytes.
pub(crate) enum End {
    Remote(RemoteEnd),
    Local(LocalEnd),
}

impl End {
    /// Returns a second handle to the same end, so that the reader and the writer each have one.
    pub(crate) fn twin(&self) -> Self {
        match self {
            Self::Remote(end) => Self::Remote(end.twin()),
            Self::Local(end) => Self::Local(end.clone()),
        }
    }

    /// Ends the call of a caller's end with `status`, if it is still open.
    pub(crate) fn cancel(&self, status: Status) {
        match self {
            Self::Remote(end) => end.cancel(status),
            Self::Local(end) => end.call.cancel(status),
        }
    }

    fn incoming(&self) -> &Pipe {
        match self {
            Self::Remote(end) => &end.port.incoming,
            Self::Local(end) => end.incoming(),
        }
    }

    fn received_buffers(&self) -> &ReceivedBuffers {
        match self {
            Self::Remote(end) => &end.link.received_buffers,
            Self::Local(end) => end.call.received_buffers(),
        }
    }

    /// Returns a copy of a chunk's `body` if it would keep a much larger buffer alive in the queue.
    #[inline]
    fn copy_for_queue(&self, body: &[u8]) -> Option<Bytes> {
        let is_copied_by_connection = matches!(self, Self::Remote(_)) && body.len() <= COPY_LEN_MAX;
        if is_copied_by_connection {
            return None;
        }
        self.received_buffers().copy_for_queue(body)
    }

    /// Does the same for each of a chunk's `attachments`. Returns `None` if there are none.
    #[inline]
    fn attachments_for_queue(&self, attachments: &[Bytes]) -> Option<Vec<Bytes>> {
        if attachments.is_empty() {
            return None;
        }

        let mut attachments = attachments.to_vec();
        self.received_buffers().prepare_for_queue(&mut attachments);
        Some(attachments)
    }

    fn poll_send(
        &self,
        cx: &mut Context<'_>,
        body: &Bytes,
        attachments: &[Bytes],
    ) -> Poll<Result<(), Status>> {
        let sent = match self {
            Self::Remote(end) => end.poll_send(cx, body, attachments),
            Self::Local(end) => end.poll_send(cx, body, attachments),
        };
        match sent {
            // Yield now and then, so that a loop of failing sends does not block the thread. The
            // error is not lost: nothing was sent, so the next poll fails in the same way.
            Poll::Ready(Err(status)) => self.incoming().poll_cooperate(cx).map(|()| Err(status)),
            sent => sent,
        }
    }

    fn replaced(&self) -> Replaced {
        Replaced::new(match self {
            Self::Remote(end) => Some(end.present_link()),
            Self::Local(_) => None,
        })
    }

    fn finish(&self) {
        match self {
            Self::Remote(end) => end.finish(),
            Self::Local(end) => end.finish(),
        }
    }
}

/// The source of a stream's deadline. It decides whether a timeout error gets a hint about the
/// default timeout.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum DeadlineOrigin {
    /// The node's default timeout, which the caller may not have expected.
    NodeDefault,
    Other,
}

impl DeadlineOrigin {
    /// Appends a hint about `without_timeout` to `status` if the node's default timeout has ended
    /// the stream. Returns any other status unchanged.
    pub(crate) fn explain(self, mut status: Status) -> Status {
        if self == Self::NodeDefault && status.code == Code::DeadlineExceeded {
            status.message += "; the node's default timeout covers a whole stream, so open a long \
                               one with `without_timeout`";
        }
        status
    }
}

/// The chunks that the other end of a stream sends, in order. Reading a chunk lets the other end
/// send more, so a slow reader slows down only this stream's sender.
///
/// The stream ends when the other end has finished, or at once if the chunk type is
/// [`Never`](crate::messages::Never). If the call fails earlier, the stream yields that error once
/// and ends. A handler that returns ends its call too. So a task that reads on after that gets the
/// chunks that have arrived, and then the error `Cancelled`, unless the caller had already
/// finished.
///
/// After this value is dropped, further chunks are discarded as they arrive.
pub struct Incoming<B> {
    end: End,
    meter: Arc<Meter>,
    pub(crate) deadline: DeadlineOrigin,
    body: PhantomData<fn() -> B>,
}

/// A received chunk with its attachments.
#[derive(Clone)]
#[non_exhaustive]
pub struct Chunk<B: Body> {
    /// The body of the chunk.
    pub body: Received<B>,
    /// The raw bytes sent with the chunk, as passed to [`Outgoing::send_with`].
    pub attachments: Vec<Bytes>,
}

impl<B: Body> Incoming<B> {
    pub(crate) fn new(end: End, meter: Arc<Meter>) -> Self {
        Self { end, meter, deadline: DeadlineOrigin::Other, body: PhantomData }
    }

    pub(crate) fn end(&self) -> &End {
        &self.end
    }

    /// Returns the next chunk, or `None` at the end of the stream. Dropping the future loses no
    /// chunk.
    pub async fn next(&mut self) -> Option<Result<Received<B>, Status>> {
        poll_fn(|cx| self.poll_chunk(cx)).await.map(|chunk| chunk.map(|chunk| chunk.body))
    }

    /// Returns the next chunk like [`Incoming::next`], with its attachments.
    pub async fn next_with(&mut self) -> Option<Result<Chunk<B>, Status>> {
        poll_fn(|cx| self.poll_chunk(cx)).await
    }

    /// Waits until the stream's connection takes no new calls, as
    /// [`StreamCall::replaced`](crate::client::StreamCall::replaced).
    pub fn replaced(&self) -> Replaced {
        self.end.replaced()
    }

    pub(crate) fn poll_chunk(
        &mut self,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Chunk<B>, Status>>> {
        // If the method has no chunks in this direction, report the end at once. No sender finishes
        // such a direction, so the reader and the call would wait for each other to end.
        if !B::IS_CHUNK {
            return self.end.incoming().poll_cooperate(cx).map(|()| None);
        }

        let arrival = match self.end.incoming().poll_take(cx) {
            Poll::Ready(Some(Ok(arrival))) => arrival,
            Poll::Ready(Some(Err(status))) => {
                return Poll::Ready(Some(Err(self.deadline.explain(status))));
            }
            Poll::Ready(None) => return Poll::Ready(None),
            Poll::Pending => return Poll::Pending,
        };

        self.meter.received(arrival.len());
        let Arrival { body, attachments, held } = arrival;
        // The chunk is taken, so the peer may send more (docs/protocol.md §5.12.6).
        if let End::Remote(end) = &self.end {
            end.release(held);
        }

        let malformed = |error| Status::new(Code::SchemaMismatch, format!("{error} (a chunk)"));
        let body = B::receive(body).map_err(malformed);
        Poll::Ready(Some(body.map(|body| Chunk { body, attachments })))
    }
}

impl<B: Body> Stream for Incoming<B> {
    type Item = Result<Received<B>, Status>;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        self.poll_chunk(cx).map(|next| next.map(|chunk| chunk.map(|chunk| chunk.body)))
    }
}

impl<B> Drop for Incoming<B> {
    fn drop(&mut self) {
        for held in self.end.incoming().abandon() {
            if let End::Remote(end) = &self.end {
                end.release(held);
            }
        }
    }
}

/// The sending half of a stream. Chunks arrive in the order in which they are sent.
///
/// At the caller, dropping it before [`finish`](Outgoing::finish) cancels the call, so that the
/// handler never mistakes a partial stream for a complete one. At the handler, the stream ends when
/// the call ends.
pub struct Outgoing<B> {
    end: End,
    meter: Arc<Meter>,
    /// Whether dropping this value cancels the call. It is set for a caller's unfinished stream.
    is_callers: bool,
    check: Check<B>,
    /// The bytes of the method's largest chunk.
    chunk_len_max: usize,
    pub(crate) deadline: DeadlineOrigin,
}

impl<B: Body> Outgoing<B> {
    pub(crate) fn new(
        end: End,
        meter: Arc<Meter>,
        is_callers: bool,
        check: Check<B>,
        chunk_len_max: u32,
    ) -> Self {
        // A method declares 0 for the default.
        let chunk_len_max = if chunk_len_max == 0 { CHUNK_LEN_DEFAULT } else { chunk_len_max };
        Self {
            end,
            meter,
            is_callers: is_callers && B::IS_CHUNK,
            check,
            chunk_len_max: chunk_len_max as usize,
            deadline: DeadlineOrigin::Other,
        }
    }

    /// Sends a chunk, waiting until the other end has capacity for it. `Ok` means that the chunk
    /// was queued. Dropping the future before it is ready sends nothing.
    ///
    /// # Errors
    /// The status with which the call has failed, or `Cancelled` if it has ended successfully.
    /// `TooLarge` rejects only this chunk, and the call continues.
    pub async fn send(&mut self, chunk: &B) -> Result<(), Status> {
        self.send_with(chunk, &[]).await
    }

    /// Sends a chunk like [`Outgoing::send`], with up to
    /// [`ATTACHMENTS_MAX`](chinwag_core::rpc::config::ATTACHMENTS_MAX) attachments of raw bytes.
    ///
    /// # Errors
    /// As [`Outgoing::send`].
    pub async fn send_with(&mut self, chunk: &B, attachments: &[Bytes]) -> Result<(), Status> {
        let not_encoded =
            |error| Status::new(Code::Internal, format!("chunk not encoded: {error}"));
        let body = Bytes::from(encode_checked(self.check, chunk).map_err(not_encoded)?);
        self.send_bytes(&body, attachments).await
    }

    /// Sends a chunk like [`Outgoing::send`], from the bytes that
    /// [`body::encode`](crate::body::encode) has made of a `B`. Many streams can share these bytes.
    /// The receiver refuses bytes that are not a valid `B`.
    ///
    /// # Errors
    /// As [`Outgoing::send`].
    pub async fn send_encoded(&mut self, chunk: &Bytes) -> Result<(), Status> {
        self.send_bytes(chunk, &[]).await
    }

    pub(crate) async fn send_bytes(
        &mut self,
        body: &Bytes,
        attachments: &[Bytes],
    ) -> Result<(), Status> {
        let copy = self.end.copy_for_queue(body);
        let body = copy.as_ref().unwrap_or(body);
        let copies = self.end.attachments_for_queue(attachments);
        let attachments = copies.as_deref().unwrap_or(attachments);

        let sent = poll_fn(|cx| self.end.poll_send(cx, body, attachments)).await;
        sent.map_err(|status| self.deadline.explain(status))?;
        self.meter.sent(body.len() + attachments.iter().map(Bytes::len).sum::<usize>());
        Ok(())
    }
}

impl Outgoing<Raw> {
    /// Sends `bytes` of any length, as chunks of the method's
    /// [`CHUNK_LEN_MAX`](crate::messages::Streaming::CHUNK_LEN_MAX). The chunks are slices of
    /// `bytes`. Empty bytes send no chunk. If the future is dropped, the first chunks may have been
    /// sent.
    ///
    /// # Errors
    /// As [`Outgoing::send`].
    pub async fn send_all(&mut self, bytes: impl Into<Bytes>) -> Result<(), Status> {
        let mut rest = bytes.into();
        while !rest.is_empty() {
            let chunk = rest.split_to(rest.len().min(self.chunk_len_max));
            self.send_bytes(&chunk, &[]).await?;
        }
        Ok(())
    }
}

impl<B> Outgoing<B> {
    /// Waits until the stream's connection takes no new calls, as
    /// [`StreamCall::replaced`](crate::client::StreamCall::replaced).
    pub fn replaced(&self) -> Replaced {
        self.end.replaced()
    }

    /// Tells the other end that no more chunks follow. The other end can still send its own.
    pub fn finish(&mut self) {
        self.is_callers = false;
        self.end.finish();
    }
}

impl<B> Drop for Outgoing<B> {
    fn drop(&mut self) {
        if !self.is_callers {
            return;
        }
        match &self.end {
            End::Remote(end) => {
                let why = "the caller's stream was dropped unfinished";
                end.cancel(Status::new(Code::Cancelled, why));
            }
            End::Local(end) => end.call.give_up(),
        }
    }
}

impl<B: Body> fmt::Debug for Chunk<B> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Chunk")
            .field("attachments", &self.attachments.len())
            .finish_non_exhaustive()
    }
}

impl<B> fmt::Debug for Incoming<B> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Incoming")
    }
}

impl<B> fmt::Debug for Outgoing<B> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Outgoing")
    }
}
