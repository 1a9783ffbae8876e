//! [`Pipe`]: the queue of chunks for one direction of a streaming call, between its writer and its
//! reader.
//!
//! For a remote call, the connection writes the chunks and never has to wait: the peer sends only
//! as much as it has credit for, and gets more credit when a chunk is read. For a call of the node
//! to itself, the other end writes directly, and waits while a stream's window of bytes is unread.

use std::collections::VecDeque;
use std::mem;
use std::sync::Mutex;
use std::task::{Context, Poll, Waker, ready};

use bytes::Bytes;
use chinwag_core::rpc::{Code, Held, Status, StreamError};

use crate::base::streak::Streak;
use crate::base::sync::lock;

/// The overhead in bytes counted for each chunk, as on the wire, so that empty chunks are limited
/// too.
const CHUNK_OVERHEAD: usize = 128;

/// A received chunk of a streaming call, not yet decoded.
#[derive(Debug)]
pub(crate) struct Arrival {
    pub(crate) body: Bytes,
    pub(crate) attachments: Vec<Bytes>,
    /// The receive credit that the chunk occupies. It must be released when the chunk is read.
    pub(crate) held: Held,
}

impl Arrival {
    pub(crate) fn len(&self) -> usize {
        self.body.len() + self.attachments.iter().map(Bytes::len).sum::<usize>()
    }
}

/// The chunk queue for one direction of a streaming call. The reader gets all queued chunks before
/// it sees the end.
///
/// Chunks and wakers can run user code, so none is cloned, dropped or woken under the lock.
#[derive(Default)]
pub(crate) struct Pipe {
    state: Mutex<State>,
    pushes: Streak,
    takes: Streak,
}

#[derive(Default)]
struct State {
    chunks: VecDeque<Arrival>,
    /// The bytes queued in `chunks`, plus `CHUNK_OVERHEAD` for each chunk.
    cost: usize,
    end: Option<End>,
    /// Whether the reader has gone, so that further chunks are discarded.
    is_abandoned: bool,
    reader: Option<Waker>,
    writer: Option<Waker>,
}

/// The reason why no further chunks will arrive.
enum End {
    /// The writer has sent its last chunk.
    Finished,
    /// The call has ended: successfully (`None`), or with an error that the reader gets once.
    Over(Option<Status>),
    /// The handler has returned before its caller finished. The reader gets an error once.
    Answered { is_reported: bool },
}

impl Pipe {
    /// Queues a chunk without waiting, and adds the reader's waker to `wakers`. Returns the chunk
    /// as the error if the pipe has ended or has no reader.
    pub(crate) fn push(&self, arrival: Arrival, wakers: &mut Vec<Waker>) -> Result<(), Arrival> {
        let mut state = lock(&self.state);
        if state.is_abandoned || state.end.is_some() {
            return Err(arrival);
        }
        state.cost += arrival.len() + CHUNK_OVERHEAD;
        state.chunks.push_back(arrival);
        wakers.extend(state.reader.take());
        Ok(())
    }

    /// Queues `arrival` as [`Pipe::push`] does, once fewer than `window` bytes are unread. Fails if
    /// the pipe has ended, and discards the chunk if there is no reader. `arrival` is `None` after
    /// `Ready`.
    pub(crate) fn poll_push(
        &self,
        cx: &mut Context<'_>,
        arrival: &mut Option<Arrival>,
        window: usize,
    ) -> Poll<Result<(), Status>> {
        ready!(self.pushes.poll_extend(cx));

        // These two are declared before the lock guard, so that they are dropped after it.
        let waker = cx.waker().clone();
        let Some(chunk) = arrival.take() else { return Poll::Ready(Ok(())) };

        let mut state = lock(&self.state);
        if let Some(end) = &state.end {
            return Poll::Ready(Err(end.to_writer()));
        }
        if state.is_abandoned {
            // The reader has gone, so the chunk is discarded.
            return Poll::Ready(Ok(()));
        }
        if state.cost >= window {
            // The writer keeps its chunk until the reader has taken an earlier one.
            *arrival = Some(chunk);
            let replaced = state.writer.replace(waker);
            drop(state);
            drop(replaced);
            return self.pushes.wait();
        }

        state.cost += chunk.len() + CHUNK_OVERHEAD;
        state.chunks.push_back(chunk);
        let reader = state.reader.take();
        drop(state);
        reader.into_iter().for_each(Waker::wake);
        Poll::Ready(Ok(()))
    }

    /// Returns the next chunk, or `None` at the end. If the call has failed, returns its error once
    /// before `None`.
    pub(crate) fn poll_take(&self, cx: &mut Context<'_>) -> Poll<Option<Result<Arrival, Status>>> {
        ready!(self.takes.poll_extend(cx));
        let waker = cx.waker().clone();

        let mut state = lock(&self.state);
        let Some(arrival) = state.chunks.pop_front() else {
            // The end shows only after the last chunk. An error is returned once, and `None` after
            // that.
            return match &mut state.end {
                Some(End::Over(status)) => Poll::Ready(status.take().map(Err)),
                Some(End::Answered { is_reported: is_reported @ false }) => {
                    *is_reported = true;
                    Poll::Ready(Some(Err(answered())))
                }
                Some(End::Finished | End::Answered { .. }) => Poll::Ready(None),
                None => {
                    let replaced = state.reader.replace(waker);
                    drop(state);
                    drop(replaced);
                    self.takes.wait()
                }
            };
        };

        // The writer may be waiting for the room that this chunk frees.
        state.cost -= arrival.len() + CHUNK_OVERHEAD;
        let writer = state.writer.take();
        drop(state);
        writer.into_iter().for_each(Waker::wake);
        Poll::Ready(Some(Ok(arrival)))
    }

    /// Returns the bytes of the unread chunks, plus `CHUNK_OVERHEAD` for each.
    pub(crate) fn unread_len(&self) -> usize {
        lock(&self.state).cost
    }

    /// Counts an operation of the reading side that ends without a wait and takes no chunk, and
    /// yields now and then.
    pub(crate) fn poll_cooperate(&self, cx: &Context<'_>) -> Poll<()> {
        self.takes.poll_extend(cx)
    }

    /// Records that the writer has sent its last chunk, and adds the reader's waker to `wakers`.
    pub(crate) fn finish(&self, wakers: &mut Vec<Waker>) {
        let mut state = lock(&self.state);
        state.end.get_or_insert(End::Finished);
        wakers.extend(state.reader.take());
    }

    /// Records that the call has ended, with the error `status` if it failed, and adds the reader's
    /// and writer's wakers to `wakers`. Queued chunks can still be read.
    pub(crate) fn end(&self, status: Option<&Status>, wakers: &mut Vec<Waker>) {
        let mut state = lock(&self.state);
        // Keep an earlier end: after the last chunk, the reader gets no error.
        state.end.get_or_insert_with(|| End::Over(status.cloned()));
        wakers.extend(state.reader.take());
        wakers.extend(state.writer.take());
    }

    /// Ends the pipe from a caller to its handler, like [`Pipe::end`]. Even a successful call cuts
    /// an unfinished upload short, so the reader must not take that end for the caller's.
    pub(crate) fn end_upload(&self, status: Option<&Status>, wakers: &mut Vec<Waker>) {
        if status.is_none() {
            lock(&self.state).end.get_or_insert(End::Answered { is_reported: false });
        }
        self.end(status, wakers);
    }

    /// Records that the reader has gone, and discards queued and future chunks. Returns the receive
    /// credit of the queued chunks, which the caller must release.
    pub(crate) fn abandon(&self) -> Vec<Held> {
        let mut state = lock(&self.state);
        state.is_abandoned = true;
        state.cost = 0;
        let writer = state.writer.take();
        let chunks = mem::take(&mut state.chunks);
        drop(state);
        writer.into_iter().for_each(Waker::wake);
        chunks.into_iter().map(|arrival| arrival.held).collect()
    }
}

impl End {
    fn to_writer(&self) -> Status {
        match self {
            Self::Over(Some(status)) => status.clone(),
            Self::Over(None) | Self::Finished | Self::Answered { .. } => over(),
        }
    }
}

/// Returns the error for a chunk of `len` bytes that exceeds its call's declared limit, or has too
/// many attachments.
pub(crate) fn too_large(len: usize, len_max: usize) -> Status {
    Status::new(Code::TooLarge, StreamError::TooLarge { len, len_max }.to_string())
}

/// Returns the error for a chunk that is sent after its call has ended successfully.
pub(crate) fn over() -> Status {
    Status::new(Code::Cancelled, "the call is over, and takes no more chunks")
}

/// Returns the error for reading an upload whose handler has returned before it was complete.
fn answered() -> Status {
    let why = "the handler has returned before the caller finished, so later chunks are lost: \
               await the task that reads them in the handler";
    Status::new(Code::Cancelled, why)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::limits::STREAK_MAX;

    fn arrival() -> Arrival {
        Arrival { body: Bytes::new(), attachments: Vec::new(), held: Held::NOTHING }
    }

    /// A task that never yields cannot be dropped at its deadline or at the end of its node.
    #[test]
    fn both_ends_yield_although_they_never_have_to_wait() {
        let cx = &mut Context::from_waker(Waker::noop());
        let full = Pipe::default();
        let abandoned = Pipe::default();
        abandoned.abandon();
        for turn in 1..=2 * (STREAK_MAX + 1) {
            let yields = turn % (STREAK_MAX + 1) == 0;
            assert_eq!(abandoned.poll_push(cx, &mut Some(arrival()), 1).is_pending(), yields);
            full.push(arrival(), &mut Vec::new()).expect("it is open");
            assert_eq!(full.poll_take(cx).is_pending(), yields);
        }
    }

    /// A refused chunk is returned to the caller, so that its credit is not lost.
    #[test]
    fn what_nobody_will_take_is_given_back() {
        let mut wakers = Vec::new();
        let ended = Pipe::default();
        let abandoned = Pipe::default();
        assert!(ended.push(arrival(), &mut wakers).is_ok());
        ended.finish(&mut wakers);
        abandoned.abandon();
        for pipe in [ended, abandoned] {
            assert!(pipe.push(arrival(), &mut wakers).is_err());
        }
    }
}
