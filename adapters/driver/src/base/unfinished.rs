//! [`Unfinished`]: the work on one-way messages for which a leave waits (`docs/protocol.md`
//! §5.9.5).

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::SeqCst};

use crate::base::life::Life;

/// The count of channels that keep a message, of mailboxes that have one, and of one-way handlers
/// that run. Each begins its successor's [`Work`] before its own ends, so one look is enough.
pub(crate) struct Unfinished {
    count: AtomicUsize,
    life: Arc<Life>,
}

/// One of those. Its drop may wake a leave, so no lock may be held then.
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
            self.0.life.notice_drain();
        }
    }
}
