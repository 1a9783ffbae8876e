//! [`Client`]: the calling end of a floor's connection.

use std::future::poll_fn;
use std::io;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll, Waker};

use bytes::Bytes;

use super::frames::{Body, Out, Reader};
use super::wire::Wire;

/// The state that the callers share with the connection's task.
#[derive(Default)]
pub(super) struct Client(Mutex<State>);

#[derive(Default)]
struct State {
    queue: Out,
    /// Calls in `queue`.
    queued: usize,
    /// Calls by id.
    slots: Vec<Slot>,
    free: Vec<u32>,
    /// The connection's task, while it waits for a call.
    task: Option<Waker>,
}

#[derive(Default)]
struct Slot {
    waker: Option<Waker>,
    answer: Option<Bytes>,
}

impl Client {
    fn lock(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns the answer to `request`. The future has to stay in one task until it ends.
    pub(super) async fn call(&self, request: Body<'_>) -> Bytes {
        let (mut request, mut id) = (Some(request), 0);
        poll_fn(|cx| {
            if let Some(request) = request.take() {
                id = self.begin(request, cx.waker().clone());
                return Poll::Pending;
            }
            let mut state = self.lock();
            let Some(answer) = state.slots[id as usize].answer.take() else { return Poll::Pending };
            state.free.push(id);
            Poll::Ready(answer)
        })
        .await
    }

    fn begin(&self, request: Body<'_>, waker: Waker) -> u32 {
        let mut state = self.lock();
        let id = state.free.pop().unwrap_or_else(|| {
            state.slots.push(Slot::default());
            u32::try_from(state.slots.len() - 1).expect("few calls")
        });
        state.slots[id as usize].waker = Some(waker);
        state.queue.push(id, request);
        state.queued += 1;
        let task = state.task.take();
        drop(state);
        task.into_iter().for_each(Waker::wake);
        id
    }

    /// Reads and writes until the stream fails.
    pub(super) async fn drive<W: Wire>(self: Arc<Self>, mut stream: W::Stream) -> io::Result<()> {
        let (mut reader, mut out, mut wakers) = (Reader::default(), Out::default(), Vec::new());
        let mut has_yielded = false;
        poll_fn(|cx| {
            while reader.poll_fill::<W>(cx, &mut stream)?.is_ready() {
                let mut state = self.lock();
                while let Some((id, answer)) = reader.next() {
                    let slot = &mut state.slots[id as usize];
                    slot.answer = Some(answer);
                    wakers.extend(slot.waker.take());
                }
                drop(state);
                wakers.drain(..).for_each(Waker::wake);
            }
            while out.poll_write(cx, &mut stream)?.is_ready()
                && self.take_queue(cx, &mut out, &mut has_yielded)
            {}
            Poll::Pending
        })
        .await
    }

    /// Moves the queue to `out` if it is time to write, and returns whether it did. While other
    /// calls are open, the task yields once first, because their callers may be about to call
    /// again.
    fn take_queue(&self, cx: &Context<'_>, out: &mut Out, has_yielded: &mut bool) -> bool {
        let mut state = self.lock();
        let others = state.slots.len() - state.free.len() - state.queued;
        if state.queued == 0 {
            state.task = Some(cx.waker().clone());
            return false;
        }
        *has_yielded = others > 0 && !*has_yielded;
        if *has_yielded {
            cx.waker().wake_by_ref();
            return false;
        }
        state.queued = 0;
        std::mem::swap(&mut state.queue, out);
        true
    }
}
