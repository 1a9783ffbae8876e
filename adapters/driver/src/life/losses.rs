//! [`Losses`]: the one-way messages that were accepted for sending but whose handlers may never
//! have started. [`Client::flush`](crate::Client::flush) reports them (`docs/protocol.md` §5.6.6).

use std::collections::BTreeMap;
use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};

use chinwag_core::id::NodeId;
use chinwag_core::rpc::{Lost, MailboxId, Status};
use chinwag_core::time::Instant;

use crate::base::limits::LOSSES_MAX;
use crate::base::sync::lock;
use crate::base::warned::Warned;

/// The latest loss of outgoing one-way messages, for each peer and mailbox. An entry outlives the
/// channel that lost the messages.
#[derive(Default)]
pub(crate) struct Losses {
    /// The total number of lost messages. It also serves as a logical clock that orders the losses.
    total: AtomicU64,
    by_mailbox: Mutex<BTreeMap<(NodeId, MailboxId), Entry>>,
    warned: Mutex<Warned>,
}

struct Entry {
    /// The value of `Losses::total` just after this loss.
    at: u64,
    /// The latest loss. Its count includes earlier losses that no flush has reported.
    lost: Lost,
    is_reported: bool,
}

/// The node's total of lost messages when a client was created or last flushed. The client's next
/// flush reports any later loss, even if another client has already seen it.
#[derive(Debug)]
pub(crate) struct Since(AtomicU64);

impl Losses {
    pub(crate) fn total(&self) -> u64 {
        self.total.load(Ordering::SeqCst)
    }

    /// Returns the current total of lost messages, as the starting point for a new client.
    #[inline]
    pub(crate) fn since_now(&self) -> Since {
        Since(self.total().into())
    }

    /// Records that one-way messages to `mailbox` of `peer` were lost. Runs no user code, so it may
    /// be called under a lock.
    pub(crate) fn add(&self, peer: NodeId, mailbox: MailboxId, mut lost: Lost) {
        let mut by_mailbox = lock(&self.by_mailbox);
        let at = self.total.fetch_add(lost.count, Ordering::SeqCst) + lost.count;

        let unreported = by_mailbox.get(&(peer, mailbox)).filter(|entry| !entry.is_reported);
        lost.count += unreported.map_or(0, |entry| entry.lost.count);
        by_mailbox.insert((peer, mailbox), Entry { at, lost, is_reported: false });

        // Forget the older half of the entries when there are too many.
        if by_mailbox.len() > LOSSES_MAX {
            let mut times: Vec<u64> = by_mailbox.values().map(|entry| entry.at).collect();
            let (_, &mut median, _) = times.select_nth_unstable(LOSSES_MAX / 2);
            by_mailbox.retain(|_, entry| entry.at >= median);
        }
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

    /// Returns an error if messages to `mailbox` of `peer` were lost after `since`, or were lost
    /// earlier and never reported. Advances `since` to the present.
    pub(crate) fn report(
        &self,
        peer: NodeId,
        mailbox: MailboxId,
        since: &Since,
    ) -> Result<(), Status> {
        let mut by_mailbox = lock(&self.by_mailbox);
        let since = since.0.swap(self.total(), Ordering::Relaxed);

        // Each client that existed at the time of a loss gets it. A later client gets it only if no
        // other has, so that no loss goes unreported (§5.6.6).
        let is_news = |entry: &&mut Entry| !entry.is_reported || entry.at > since;
        let Some(entry) = by_mailbox.get_mut(&(peer, mailbox)).filter(is_news) else {
            return Ok(());
        };
        entry.is_reported = true;
        Err(entry.lost.to_status(peer))
    }
}

#[cfg(test)]
mod tests {
    use chinwag_core::rpc::{Code, Loss};

    use super::*;

    const SHARED: MailboxId = MailboxId::SHARED;

    #[test]
    fn s5_6_6_a_loss_is_reported_once_to_each_client_that_was_made_before_it() {
        let losses = Losses::default();
        let peer = NodeId::new(2);
        let clients = [losses.since_now(), losses.since_now()];
        losses.add(peer, SHARED, Lost::new(3, Loss::Gone));
        assert_eq!(losses.report(NodeId::new(3), SHARED, &losses.since_now()), Ok(()));
        assert_eq!(losses.report(peer, MailboxId::of_service("a"), &losses.since_now()), Ok(()));
        for since in &clients {
            let status = losses.report(peer, SHARED, since).expect_err("lost");
            assert!(status.code == Code::ConnectionLost && status.message.starts_with("3 of"));
            assert_eq!(losses.report(peer, SHARED, since), Ok(()));
        }
        assert_eq!(losses.report(peer, SHARED, &losses.since_now()), Ok(()));
        losses.add(peer, SHARED, Lost::new(1, Loss::Dropped));
        assert!(losses.report(peer, SHARED, &losses.since_now()).is_err(), "no client was told");
        assert_eq!(losses.total(), 4);
    }

    #[test]
    fn the_oldest_losses_are_forgotten() {
        let losses = Losses::default();
        for id in 0..3 * LOSSES_MAX as u64 {
            losses.add(NodeId::new(id), SHARED, Lost::new(1_000, Loss::Gone));
        }
        assert!((LOSSES_MAX / 2..=LOSSES_MAX).contains(&lock(&losses.by_mailbox).len()));
    }
}
