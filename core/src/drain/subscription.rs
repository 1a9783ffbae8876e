//! Decides when a leaving node cancels a download (`docs/protocol.md` §5.9.5).

use alloc::vec::Vec;
use core::time::Duration;

use crate::rpc::{Code, Status};
use crate::time::Instant;

/// The time without a read after which a download is idle.
const IDLE_AFTER: Duration = Duration::from_secs(2);

/// The number of unread bytes from which a download is not idle.
const BACKLOG_LEN_MIN: usize = 32 * 1024;

/// The state of a *download*: an outbound call that has no deadline and only reads chunks.
///
/// Such a call may never end, if it is a subscription that its method does not declare. So a leave
/// waits for it only until it is idle.
#[derive(Clone, Copy, Debug)]
pub struct Subscription {
    /// The time at which it was opened, or the application last read from it.
    pub read_at: Instant,
    /// The bytes that have arrived, and that the application has not read.
    pub unread_len: usize,
    /// Whether any message on its connection is partly received.
    pub has_partial_message: bool,
    /// Whether the peer has yet to answer this node's `GoAway`.
    pub awaits_go_away: bool,
}

impl Subscription {
    /// Returns the time from which the download is idle, or `None` if its state must change
    /// first.
    pub fn idle_at(&self) -> Option<Instant> {
        // A chunk may be on its way over a slow or stalled connection.
        if self.has_partial_message || self.awaits_go_away {
            return None;
        }
        // The sender may be waiting for a slow reader.
        if self.unread_len >= BACKLOG_LEN_MIN {
            return None;
        }
        Some(self.read_at + IDLE_AFTER)
    }
}

/// Returns the keys of the `downloads` that a leave cancels at `now`, and the earliest time at
/// which another one becomes idle.
pub fn find_idle<K>(
    now: Instant,
    downloads: impl Iterator<Item = (K, Subscription)>,
) -> (Vec<K>, Option<Instant>) {
    let idle_times = downloads.filter_map(|(key, download)| Some((key, download.idle_at()?)));
    let (idle, active): (Vec<_>, Vec<_>) = idle_times.partition(|(_, at)| *at <= now);

    let next_at = active.into_iter().map(|(_, at)| at).min();
    (idle.into_iter().map(|(key, _)| key).collect(), next_at)
}

/// Returns the status with which an idle download ends.
pub fn idle_status() -> Status {
    Status::new(Code::Cancelled, "this node is leaving, and the stream has no deadline and is idle")
}

#[cfg(test)]
mod tests {
    use super::*;

    /// §5.9.5.
    #[test]
    fn a_subscription_is_idle_2_s_after_a_read_unless_more_may_come() {
        let second = |count| Instant::ZERO + Duration::from_secs(count);
        let quiet = Subscription {
            read_at: second(5),
            unread_len: 0,
            has_partial_message: false,
            awaits_go_away: false,
        };
        for (subscription, idle_at) in [
            (quiet, Some(second(7))),
            (Subscription { unread_len: 32_767, ..quiet }, Some(second(7))),
            (Subscription { unread_len: 32_768, ..quiet }, None),
            (Subscription { has_partial_message: true, ..quiet }, None),
            (Subscription { awaits_go_away: true, ..quiet }, None),
        ] {
            assert_eq!(subscription.idle_at(), idle_at, "{subscription:?}");
        }
    }
}
