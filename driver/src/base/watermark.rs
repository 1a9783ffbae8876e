//! [`Watermark`]: a counter that only rises, and futures that wait until it reaches a target.

use std::collections::BTreeMap;
use std::future::Future;
use std::pin::Pin;
use std::sync::Mutex;
use std::task::{Context, Poll, Waker};

use crate::base::sync::lock;

/// A rising counter, such as a queue's progress, that futures can wait on. An advance wakes only
/// the futures whose target it reaches. A future that is not polled delays no other.
///
/// Wakers are user code: they are cloned, dropped and woken while nothing is locked.
#[derive(Debug, Default)]
pub(crate) struct Watermark(Mutex<State>);

#[derive(Debug, Default)]
struct State {
    reached: u64,
    /// The wakers of the waiting futures, keyed by target value and then by order of registration.
    waiting: BTreeMap<(u64, u64), Waker>,
    next_key: u64,
}

impl Watermark {
    /// Raises the counter to `reached`, if it is lower, and wakes the futures whose target is met.
    pub(crate) fn advance(&self, reached: u64) {
        let mut woken = Vec::new();
        {
            let mut state = lock(&self.0);
            state.reached = state.reached.max(reached);
            while let Some(first) = state.waiting.first_entry() {
                let &(target, _) = first.key();
                if target > reached {
                    break;
                }
                woken.push(first.remove());
            }
        }
        woken.into_iter().for_each(Waker::wake);
    }

    pub(crate) fn reached(&self) -> u64 {
        lock(&self.0).reached
    }

    pub(crate) fn has_reached(&self, target: u64) -> bool {
        self.reached() >= target
    }

    /// Returns a future that is ready once the counter is at least `target`.
    pub(crate) fn reach(&self, target: u64) -> Reach<'_> {
        Reach { watermark: self, target, key: None }
    }
}

/// The future of [`Watermark::reach`].
pub(crate) struct Reach<'a> {
    watermark: &'a Watermark,
    target: u64,
    key: Option<u64>,
}

impl Future for Reach<'_> {
    type Output = ();

    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<()> {
        let this = self.get_mut();
        let waker = cx.waker().clone();
        let _replaced = {
            let mut state = lock(&this.watermark.0);
            if state.reached >= this.target {
                this.key = None;
                return Poll::Ready(());
            }
            state.next_key += 1;
            let key = *this.key.get_or_insert(state.next_key);
            state.waiting.insert((this.target, key), waker)
        };
        Poll::Pending
    }
}

impl Drop for Reach<'_> {
    fn drop(&mut self) {
        if let Some(key) = self.key {
            let _removed = { lock(&self.watermark.0).waiting.remove(&(self.target, key)) };
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_step_ends_the_waits_that_it_reaches_and_a_dropped_one_leaves_nothing() {
        let watermark = Watermark::default();
        let cx = &mut Context::from_waker(Waker::noop());
        let mut waits = [1, 2, 2, 3].map(|target| watermark.reach(target));
        assert_eq!(waits.each_mut().map(|wait| Pin::new(wait).poll(cx).is_ready()), [false; 4]);
        watermark.advance(2);
        watermark.advance(1);
        assert_eq!(lock(&watermark.0).waiting.len(), 1);
        let ready = waits.each_mut().map(|wait| Pin::new(wait).poll(cx).is_ready());
        assert_eq!(ready, [true, true, true, false]);
        drop(waits);
        assert!(lock(&watermark.0).waiting.is_empty());
    }
}
