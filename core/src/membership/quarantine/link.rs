//! The link check: measures whether the local node's own network link is bad (`docs/protocol.md`
//! §4.16.1).
//!
//! An accusation shows that one member got no answer, but not whose link is at fault. So the node
//! pings many members, and counts the answers.
//!
//! Rejected alternative: counting accusations. With 40 % loss everywhere, an ordinary member is
//! accused as often as a member with a bad link in a good network.

use alloc::collections::BTreeSet;
use core::time::Duration;

use smallvec::SmallVec;

use crate::id::NodeId;
use crate::membership::Cause;
use crate::time::Instant;

/// The number of pings that are spread evenly over a check of the local node's own network link.
const EVEN: u32 = 80;
/// The number of pings sent together at the end of a check of the local network link. They detect a
/// link that has just recovered.
const LAST: u32 = 16;
/// The total number of pings in a check of the local network link.
pub(crate) const PINGS: u32 = EVEN + LAST;
/// The number of acks that show a good link: over a tenth of the pings. A bad link, with 80 % loss
/// each way, gets an ack for one ping in 25, and passes once in 200 checks. A link with 50 % loss
/// gets one in 4, and fails once in 5,000 checks. With 40 % loss, it practically never fails.
pub(crate) const ANSWERS_GOOD: u32 = 10;
/// The number of distinct accusers needed to judge the local link bad. A single accuser's own link
/// may be the bad one.
const ACCUSERS: usize = 2;
/// The local link is judged bad only if at most one in this many other members was accused during
/// the check. With 50 % loss everywhere, four in five are accused.
const OTHERS_SHARE: usize = 4;

/// A running measurement of the local node's own link: it pings random members and counts their
/// acks.
#[derive(Debug)]
pub(crate) struct LinkCheck {
    began: Instant,
    interval: Duration,
    /// The time to wait for acks after the last ping.
    wait: Duration,
    next_at: Instant,
    sent: u32,
    answered: u32,
    /// The first distinct members that accused the local node during the check, up to `ACCUSERS`.
    accusers: SmallVec<NodeId, ACCUSERS>,
    /// The other members that third nodes accused during the link check. Many of them show that the
    /// fault is not local.
    others: BTreeSet<NodeId>,
    /// Whether a member's datagram arrived in the middle half of the check, so the node is not
    /// simply cut off.
    is_in_touch: bool,
}

impl LinkCheck {
    /// Creates a check that spreads its pings over `span` from `now`, and then allows `wait` for
    /// the last acks.
    pub(crate) fn new(now: Instant, span: Duration, wait: Duration) -> Self {
        Self {
            began: now,
            interval: span / EVEN,
            wait,
            next_at: now,
            sent: 0,
            answered: 0,
            accusers: SmallVec::new(),
            others: BTreeSet::new(),
            is_in_touch: false,
        }
    }

    /// Returns the time of the next ping, or of the check's end.
    pub(crate) const fn due(&self) -> Instant {
        self.next_at
    }

    /// Counts one more ping, schedules the next, and returns `true`: the caller sends the ping.
    /// Returns `false` if all pings have been sent, so the check is over.
    pub(crate) fn goes_on(&mut self, now: Instant) -> bool {
        if self.sent == PINGS {
            return false;
        }
        self.sent += 1;
        self.next_at = match self.sent {
            ..=EVEN => now + self.interval,
            PINGS => now + self.wait,
            _ => now,
        };
        true
    }

    /// Counts the ack of a ping sent at `sent`, unless that was before this check began. Returns
    /// whether enough acks have arrived to show a good link.
    pub(crate) fn answered(&mut self, sent: Instant) -> bool {
        self.answered += u32::from(sent >= self.began);
        self.answered >= ANSWERS_GOOD
    }

    /// Notes that a member's datagram has arrived, which shows that the node is not cut off. Counts
    /// only in the middle half of the link check.
    pub(crate) const fn heard(&mut self) {
        self.is_in_touch |= self.sent > EVEN / 4 && self.sent <= EVEN / 4 * 3;
    }

    /// Records `accusers` as accusing the local node, up to `ACCUSERS` distinct members.
    pub(crate) fn accused(&mut self, accusers: &[NodeId]) {
        for &accuser in accusers {
            if self.accusers.len() < ACCUSERS && !self.accusers.contains(&accuser) {
                self.accusers.push(accuser);
            }
        }
    }

    /// Records that a third node accuses the member `id`. `members` is the cluster's size, which
    /// bounds the set.
    pub(crate) fn other_accused(&mut self, id: NodeId, members: usize) {
        // One entry over the limit is enough to decide the verdict.
        if self.others.len() <= others_max(members) {
            self.others.insert(id);
        }
    }

    /// Returns the fault of the local link after the check: `OneWay` without any ack, and otherwise
    /// `Lossy`. Returns `None` if the link is good or the fault may lie elsewhere.
    pub(crate) fn verdict(&self, members: usize) -> Option<Cause> {
        let is_certain = self.answered < ANSWERS_GOOD
            && self.accusers.len() == ACCUSERS
            && self.is_in_touch
            && self.others.len() <= others_max(members);
        let cause = if self.answered == 0 { Cause::OneWay } else { Cause::Lossy };
        is_certain.then_some(cause)
    }
}

/// Returns how many other members may be accused, in a cluster of `members`, before the fault
/// counts as network-wide.
const fn others_max(members: usize) -> usize {
    members.saturating_sub(1) / OTHERS_SHARE
}

#[cfg(test)]
mod tests;
