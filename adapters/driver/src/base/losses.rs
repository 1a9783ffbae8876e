//! [`Losses`]: the one-way messages that were accepted and may not have begun, kept for
//! [`Client::flush`](crate::Client::flush).

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, OnceLock};

use chinwag_core::id::NodeId;
use chinwag_core::rpc::{Code, Loss, Status};

use crate::base::limits::LOSSES_MAX;
use crate::base::sync::lock;

/// The last loss on the way to each member. It outlives the connection that had it.
#[derive(Default)]
pub(crate) struct Losses {
    /// Rises with each loss.
    serial: AtomicU64,
    by_peer: Mutex<BTreeMap<NodeId, Lost>>,
}

struct Lost {
    serial: u64,
    /// Messages since the last report before this loss.
    count: u64,
    why: Loss,
    is_reported: bool,
}

/// Since when one client has sent, or when it was last told of losses. A later loss is reported to
/// it, even if another client has been told already. Clones share it once it is set, which only a
/// client pays for that sends.
#[derive(Clone, Debug, Default)]
pub(crate) struct Since(OnceLock<Arc<AtomicU64>>);

impl Losses {
    pub(crate) fn add(&self, peer: NodeId, count: u64, why: Loss) {
        let mut by_peer = lock(&self.by_peer);
        let serial = self.serial.fetch_add(1, Ordering::SeqCst) + 1;
        let before = by_peer.get(&peer).filter(|lost| !lost.is_reported).map_or(0, |it| it.count);
        by_peer.insert(peer, Lost { serial, count: before + count, why, is_reported: false });
        if by_peer.len() > LOSSES_MAX {
            by_peer.retain(|_, lost| lost.serial + LOSSES_MAX as u64 / 2 > serial);
        }
    }

    /// Notes that a client sends, or begins to flush.
    #[inline]
    pub(crate) fn watch<'a>(&self, since: &'a Since) -> &'a AtomicU64 {
        since.0.get_or_init(|| Arc::new(self.serial.load(Ordering::SeqCst).into()))
    }

    /// Reports the losses on the way to `peer` of which nobody, or not this client, was told.
    pub(crate) fn report(&self, peer: NodeId, since: &Since) -> Result<(), Status> {
        let mut by_peer = lock(&self.by_peer);
        let since = self.watch(since).swap(self.serial.load(Ordering::SeqCst), Ordering::Relaxed);
        let is_news = |lost: &&mut Lost| !lost.is_reported || lost.serial > since;
        let Some(lost) = by_peer.get_mut(&peer).filter(is_news) else { return Ok(()) };
        lost.is_reported = true;
        let Lost { count, why, .. } = *lost;
        let code = match why {
            Loss::Expired => Code::DeadlineExceeded,
            Loss::Unfit => Code::TooLarge,
            Loss::Closed => Code::ConnectionLost,
            _ => Code::Unavailable,
        };
        let text = format!(
            "{count} of the one-way messages to node {peer} may not have begun; the last one \
             because {why}"
        );
        Err(Status::new(code, text).having_run())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_loss_is_reported_once_to_each_client_that_sent_before_it() {
        let (losses, peer) = (Losses::default(), NodeId::new(2));
        let [one, other, fresh] = <[Since; 3]>::default();
        [&one, &other].into_iter().for_each(|since| _ = losses.watch(since));
        losses.add(peer, 3, Loss::Closed);
        assert_eq!(losses.report(NodeId::new(3), &Since::default()), Ok(()));
        for since in [&one, &other] {
            let status = losses.report(peer, &since.clone()).expect_err("lost");
            assert!(status.code == Code::ConnectionLost && status.message.starts_with("3 of"));
            assert_eq!(losses.report(peer, since), Ok(()));
        }
        assert_eq!(losses.report(peer, &fresh), Ok(()));
        losses.add(peer, 1, Loss::Dropped);
        assert!(losses.report(peer, &Since::default()).is_err(), "nobody was told of this one");
    }

    #[test]
    fn the_oldest_losses_are_forgotten() {
        let losses = Losses::default();
        (0..3 * LOSSES_MAX as u64).for_each(|id| losses.add(NodeId::new(id), 1, Loss::Closed));
        assert!((LOSSES_MAX / 2..=LOSSES_MAX).contains(&lock(&losses.by_peer).len()));
    }
}
