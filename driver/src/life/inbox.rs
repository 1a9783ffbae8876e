//! [`Inbox`]: the queues through which other tasks report to the node task.

use std::io;
use std::net::SocketAddr;
use std::sync::Mutex;

use chinwag_core::endpoint::Report;

use crate::base::limits::{INBOX_FAILURES_MAX, INBOX_FRAMES_MAX};
use crate::base::sync::{TaskWaker, lock};

/// The reports and results queued for the node task (the task that runs membership), and its waker.
#[derive(Default)]
pub(crate) struct Inbox {
    /// Wakes the node task whenever it has new work.
    pub(crate) task_waker: TaskWaker,
    arrivals: Mutex<Arrivals>,
}

/// A failed attempt to connect to an address.
pub(crate) struct DialFailure {
    pub(crate) addr: SocketAddr,
    /// The text of the operating system's error, or of the reason why the connection closed before
    /// the peer's hello.
    pub(crate) why: String,
    pub(crate) kind: DialFailureKind,
}

/// The evidence that a failed dial gives about its address.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum DialFailureKind {
    /// The host refused the connection, so nothing listens there.
    NoListener,
    /// A peer answered, but its credentials, cluster or protocol do not fit those of this node.
    Mismatch,
    /// The dial timed out, or the connection ended without a reason.
    Unknown,
}

/// The contents of an [`Inbox`].
#[derive(Default)]
pub(crate) struct Arrivals {
    /// Reports for the endpoint, in one bounded queue per kind, so that a flood of one kind cannot
    /// displace another.
    pub(crate) reports: [Vec<Report>; 5],
    /// The failed attempts to connect.
    pub(crate) dial_failures: Vec<DialFailure>,
    /// The results of finished seed lookups, each with the number of its lookup.
    pub(crate) lookups: Vec<(u64, io::Result<Vec<SocketAddr>>)>,
    /// Whether the user has changed the list of seeds.
    pub(crate) has_new_seeds: bool,
}

impl Arrivals {
    pub(crate) fn is_empty(&self) -> bool {
        self.reports.iter().all(Vec::is_empty)
            && self.dial_failures.is_empty()
            && self.lookups.is_empty()
            && !self.has_new_seeds
    }
}

impl Inbox {
    /// Queues a report for the endpoint and wakes the node task. Drops the report and returns
    /// `false` if the queue for its kind is full.
    pub(crate) fn report(&self, report: Report) -> bool {
        let (kind, len_max) = match report {
            Report::Lost(_) | Report::Closed(_) => (0, INBOX_FAILURES_MAX),
            Report::Probed(..) => (1, INBOX_FAILURES_MAX),
            Report::Gossip(..) => (2, INBOX_FRAMES_MAX),
            Report::Undelivered(_) => (3, INBOX_FAILURES_MAX),
            _ => (4, INBOX_FAILURES_MAX),
        };
        self.post(|arrivals| push(&mut arrivals.reports[kind], report, len_max))
    }

    /// Queues a failed dial, possibly to a seed, and wakes the node task. Drops the failure if the
    /// queue is full.
    pub(crate) fn post_dial_failure(&self, failure: DialFailure) {
        self.post(|arrivals| push(&mut arrivals.dial_failures, failure, INBOX_FAILURES_MAX));
    }

    /// Queues the result of seed lookup `number` and wakes the node task. The queue needs no limit,
    /// because at most [`LOOKUPS_MAX`](crate::limits::LOOKUPS_MAX) lookups run at once.
    pub(crate) fn post_lookup(&self, number: u64, answer: io::Result<Vec<SocketAddr>>) {
        self.post(|arrivals| {
            arrivals.lookups.push((number, answer));
            true
        });
    }

    /// Notifies the node task that the list of seeds has changed.
    pub(crate) fn post_new_seeds(&self) {
        self.post(|arrivals| {
            arrivals.has_new_seeds = true;
            true
        });
    }

    /// Empties the inbox and returns its contents.
    pub(crate) fn take(&self) -> Arrivals {
        std::mem::take(&mut lock(&self.arrivals))
    }

    fn post(&self, add: impl FnOnce(&mut Arrivals) -> bool) -> bool {
        let is_added = add(&mut lock(&self.arrivals));
        if is_added {
            self.task_waker.wake();
        }
        is_added
    }
}

/// Adds `item` unless `list` is full, and returns whether it did.
fn push<T>(list: &mut Vec<T>, item: T, len_max: usize) -> bool {
    let has_room = list.len() < len_max;
    if has_room {
        list.push(item);
    }
    has_room
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use chinwag_core::membership::{Destination, StreamPeer};

    use super::*;

    #[test]
    fn each_list_is_bounded_by_itself_and_taking_empties_all() {
        let inbox = Inbox::default();
        let addr: SocketAddr = ([127, 0, 0, 1], 1).into();
        let peer = StreamPeer { id: 1.into(), epoch: chinwag_core::id::Epoch::new(1), addr };
        let gossip = || Report::Gossip(peer, Bytes::new());
        for _ in 0..INBOX_FRAMES_MAX {
            assert!(inbox.report(gossip()));
        }
        assert!(!inbox.report(gossip()), "the frame that is one too many is shed");
        for _ in 0..=INBOX_FAILURES_MAX {
            inbox.report(Report::Undelivered(Destination::new(addr, None)));
            inbox.report(Report::Foreign(addr, "other".into()));
            let why = String::from("refused");
            inbox.post_dial_failure(DialFailure { addr, why, kind: DialFailureKind::NoListener });
        }
        let taken = inbox.take();
        let lens = [0, 0, INBOX_FRAMES_MAX, INBOX_FAILURES_MAX, INBOX_FAILURES_MAX];
        assert_eq!(taken.reports.each_ref().map(Vec::len), lens);
        assert_eq!(taken.dial_failures.len(), INBOX_FAILURES_MAX);
        assert!(inbox.take().is_empty());
        assert!(inbox.report(gossip()), "there is room again");
    }
}
