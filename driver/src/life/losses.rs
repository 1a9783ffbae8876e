//! [`Losses`]: counts and logs the one-way messages that were accepted for sending but whose
//! handlers may never have started (`docs/protocol.md` §5.6.6).

use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};

use chinwag_core::id::NodeId;
use chinwag_core::rpc::{Lost, MailboxId};
use chinwag_core::time::Instant;

use crate::base::sync::lock;
use crate::base::warned::Warned;

#[derive(Default)]
pub(crate) struct Losses {
    /// The total number of lost messages.
    total: AtomicU64,
    warned: Mutex<Warned>,
}

impl Losses {
    pub(crate) fn total(&self) -> u64 {
        self.total.load(Ordering::SeqCst)
    }

    /// Counts a loss. Runs no user code, so it may be called under a lock.
    pub(crate) fn add(&self, lost: Lost) {
        self.total.fetch_add(lost.count, Ordering::SeqCst);
    }

    /// Logs a loss: as a warning at most once a minute per peer, mailbox and cause, and otherwise
    /// at debug level. The caller must hold no lock.
    pub(crate) fn log(&self, now: Instant, peer: NodeId, mailbox: MailboxId, lost: Lost) {
        // The logger itself may have panicked, and a second panic would abort the process.
        if std::thread::panicking() {
            return;
        }
        let text = lost.describe(peer);
        let repeats = lock(&self.warned).admit(now, &format!("{peer} {mailbox:?} {:?}", lost.why));
        match repeats {
            Some(repeats) => tracing::warn!(target: "chinwag::call", "{text}{repeats}"),
            None => tracing::debug!(target: "chinwag::call", "{text}"),
        }
    }
}
