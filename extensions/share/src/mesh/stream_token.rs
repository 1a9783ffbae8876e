//! [`StreamToken`]: the identity of the task that is responsible for one stream.

use super::protocol::{Run, TaskWaker};

/// The identity of the task that is responsible for one stream. The task checks that its token is
/// still current each time it locks the mesh, because another task may have replaced it.
#[derive(Clone)]
pub(super) struct StreamToken {
    /// The member at the other end of the stream.
    pub(super) run: Run,
    pub(super) number: u64,
    /// The waker of the task that holds this token.
    pub(super) waker: TaskWaker,
}

/// A counter that gives each stream token a unique number.
#[derive(Default)]
pub(super) struct TokenCounter(u64);

impl TokenCounter {
    pub(super) fn issue(&mut self, run: Run, waker: TaskWaker) -> StreamToken {
        self.0 += 1;
        StreamToken { run, number: self.0, waker }
    }
}
