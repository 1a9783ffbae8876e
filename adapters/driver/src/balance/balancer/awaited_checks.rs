//! [`AwaitedChecks`]: the checks for which the calls of a burst wait (`docs/protocol.md` §5.5.8).
//!
//! A call whose member still lacks the method needs another. If it chose at once, the members whose
//! answers come first would get most of the burst. So it waits for the checks of earlier calls.

use std::collections::BTreeSet;
use std::future::poll_fn;
use std::sync::Mutex;
use std::task::Poll;

use crate::base::sync::{WaitList, lock};

/// The open checks of one service, numbered in the order of their start.
#[derive(Debug, Default)]
pub(crate) struct AwaitedChecks {
    open: Mutex<Open>,
    /// The calls that wait for earlier checks. They are woken when the oldest check ends.
    waiters: WaitList,
}

#[derive(Debug, Default)]
struct Open {
    numbers: BTreeSet<u64>,
    latest: u64,
}

/// A guard that counts one check as open until it is dropped.
pub(crate) struct OpenCheck<'a> {
    all: &'a AwaitedChecks,
    number: u64,
}

impl AwaitedChecks {
    pub(crate) fn begin(&self) -> OpenCheck<'_> {
        let mut open = lock(&self.open);
        open.latest += 1;
        let number = open.latest;
        open.numbers.insert(number);
        OpenCheck { all: self, number }
    }
}

impl OpenCheck<'_> {
    /// Ends this check, and waits until all earlier ones have ended too.
    pub(crate) async fn end_and_await_earlier(self) {
        let Self { all, number } = self;
        drop(self);

        let mut registration = all.waiters.registration();
        poll_fn(|cx| {
            registration.register(cx.waker());
            match lock(&all.open).numbers.first() {
                Some(oldest) if *oldest < number => Poll::Pending,
                _ => Poll::Ready(()),
            }
        })
        .await;
    }
}

impl Drop for OpenCheck<'_> {
    fn drop(&mut self) {
        let mut open = lock(&self.all.open);
        let is_oldest = open.numbers.first() == Some(&self.number);
        open.numbers.remove(&self.number);
        drop(open);

        if is_oldest {
            self.all.waiters.wake_all();
        }
    }
}
