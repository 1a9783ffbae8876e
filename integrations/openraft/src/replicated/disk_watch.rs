//! [`DiskWatch`]: tells the operator about a disk that hangs, or that is too slow for an election.

use std::time::Duration;

use chinwag::protocol::time::Instant;

use super::TARGET;
use super::shared::Shared;

/// The least time between two warnings about slow syncs.
const WARN_EVERY: Duration = Duration::from_secs(60);

/// The state of one replica's disk, as it was last logged.
#[derive(Default)]
pub(super) struct DiskWatch {
    is_hung: bool,
    /// The time of the last warning about slow syncs, and the log's transactions until then.
    warned: Option<(Instant, u64)>,
}

impl DiskWatch {
    /// Logs when the disk begins to hang, when it works again, and while its syncs are slow.
    pub(super) fn log(&mut self, shared: &Shared, now: Instant) {
        let group = shared.name.machine;
        let shard = shared.name.shard;
        let file = shared.log.path().display();

        let hung = hung_disk(shared, now);
        if std::mem::replace(&mut self.is_hung, hung.is_some()) != self.is_hung {
            match hung {
                Some(text) => tracing::warn!(target: TARGET, group, shard, %file, "{text}"),
                None => {
                    tracing::info!(target: TARGET, group, shard, "the replica's disk works again");
                }
            }
        }

        let transactions = shared.log.transactions();
        let is_due =
            self.warned.is_none_or(|(at, seen)| now.since(at) >= WARN_EVERY && transactions > seen);
        if is_due && let Some(text) = slow_disk(shared) {
            self.warned = Some((now, transactions));
            let sync_time = shared.log.sync_time();
            tracing::warn!(target: TARGET, group, shard, %file, ?sync_time, "{text}");
        }
    }
}

/// Describes the replica's disk if it hangs.
pub(super) fn hung_disk(shared: &Shared, now: Instant) -> Option<String> {
    shared.is_disk_hung(now).then(|| {
        format!("the replica's disk has completed no write for {:?}", shared.stalls.stall_max)
    })
}

/// Describes the replica's disk if its syncs take longer than an election allows.
pub(super) fn slow_disk(shared: &Shared) -> Option<String> {
    (shared.log.sync_time() > shared.sync_time_max).then(|| {
        format!(
            "the replica's disk takes over {:?} to sync, so elections can fail; use a faster disk, \
             or raise `election_timeout`",
            shared.sync_time_max
        )
    })
}
