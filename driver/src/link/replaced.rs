//! [`Replaced`]: a future that is ready once a stream's connection takes no new calls.

use std::fmt;
use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use super::handle::Link;

/// The future of [`StreamCall::replaced`](crate::client::StreamCall::replaced). Once it is ready,
/// it stays ready, but [yields](crate::NodeRuntime::cooperate) now and then.
#[must_use = "a future does nothing unless it is awaited"]
pub struct Replaced {
    /// The watched link; `None` for a node's call to itself, where the future is never ready.
    link: Option<Arc<Link>>,
    /// The key of this future's waker in the link's `listeners`; `None` before the first poll.
    key: Option<u64>,
}

impl Replaced {
    pub(super) fn new(link: Option<Arc<Link>>) -> Self {
        Self { link, key: None }
    }
}

impl Future for Replaced {
    type Output = ();

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<()> {
        let Self { link: Some(link), key } = &mut *self else { return Poll::Pending };
        // Register before reading the flag, so that no change is missed.
        *key = Some(link.listeners.insert(*key, cx.waker()));
        if link.is_usable() { Poll::Pending } else { link.replaced_polls.poll_extend(cx) }
    }
}

impl Drop for Replaced {
    fn drop(&mut self) {
        if let (Some(link), Some(key)) = (&self.link, self.key) {
            link.listeners.remove(key);
        }
    }
}

impl fmt::Debug for Replaced {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Replaced").finish_non_exhaustive()
    }
}
