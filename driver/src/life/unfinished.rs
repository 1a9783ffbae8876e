//! [`Unfinished`]: a count of work for which a leave waits (`docs/protocol.md` §5.9.5).

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::SeqCst};

use crate::life::lifecycle::Life;

/// The count of one kind of unfinished work that delays a leave.
///
/// For one-way messages, it counts channels and mailboxes that hold messages, and running handlers.
/// Each stage starts the next stage's [`Work`] before its own ends, so the count is never zero in
/// between.
pub(crate) struct Unfinished {
    count: AtomicUsize,
    life: Arc<Life>,
}

/// A guard that counts one piece of unfinished work. Dropping it may wake a leave, so drop it with
/// no lock held.
pub(crate) struct Work(Arc<Unfinished>);

impl Unfinished {
    pub(crate) fn new(life: Arc<Life>) -> Arc<Self> {
        Arc::new(Self { count: AtomicUsize::new(0), life })
    }

    pub(crate) fn begin(self: &Arc<Self>) -> Work {
        self.count.fetch_add(1, SeqCst);
        Work(self.clone())
    }

    pub(crate) fn is_busy(&self) -> bool {
        self.count.load(SeqCst) > 0
    }
}

impl Drop for Work {
    fn drop(&mut self) {
        if self.0.count.fetch_sub(1, SeqCst) == 1 {
            self.0.life.leave.notice_work();
        }
    }
}
