//! Counts this node's outstanding calls to each member.

use alloc::sync::Arc;
use core::sync::atomic::{AtomicU32, Ordering::Relaxed};

/// The number of this node's outstanding calls to one member. Callers update it, and
/// [`PowerOfTwo`](super::PowerOfTwo) reads it. It carries over from one
/// [`Topology`](super::Topology) to the next.
#[derive(Debug, Default)]
pub struct Load {
    outstanding: AtomicU32,
}

impl Load {
    /// Counts one more outstanding call, until the returned guard is dropped.
    pub fn begin(self: &Arc<Self>) -> Outstanding {
        self.outstanding.fetch_add(1, Relaxed);
        Outstanding(Arc::clone(self))
    }

    /// Returns the number of outstanding calls.
    pub fn outstanding(&self) -> u32 {
        self.outstanding.load(Relaxed)
    }
}

/// A guard that counts one outstanding call until it is dropped, however the call ends.
#[derive(Debug)]
pub struct Outstanding(Arc<Load>);

impl Drop for Outstanding {
    fn drop(&mut self) {
        self.0.outstanding.fetch_sub(1, Relaxed);
    }
}
