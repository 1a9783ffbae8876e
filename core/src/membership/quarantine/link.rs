//! Whether this node's own link is bad (`docs/protocol.md` §4.16.1).
//!
//! An accusation says that one member did not get an answer. It does not say whose fault that is.
//! So the node measures: it pings many members, and counts the answers. Rejected: to count
//! accusations. In a network that loses two packets in five everywhere, members that are as well as
//! all others are accused as often as one with a bad link in a good network.

use alloc::collections::BTreeSet;
use core::time::Duration;

use smallvec::SmallVec;

use crate::id::NodeId;
use crate::membership::Cause;
use crate::time::Instant;

/// Pings that are sent evenly, over the span of a check.
const EVEN: u32 = 80;
/// Pings that are sent together at its end: if the link has become good a moment ago, they are
/// answered.
const LAST: u32 = 16;
/// Pings of a check. A round trip succeeds once in 25 times where 80 % are lost each way, once in 4
/// where half are, and once in 3 where 40 % are.
pub(crate) const PINGS: u32 = EVEN + LAST;
/// Answers that show a good link: more than a tenth. Where 80 % are lost, a bad link passes once in
/// 200 checks. Where half are, a good one fails once in 5,000, and where 40 % are, never.
pub(crate) const ANSWERS_GOOD: u32 = 10;
/// Members that have to accuse the node. With fewer, the other one's link may be the bad one.
const ACCUSERS: usize = 2;
/// Of so many others, at most one may have been accused by somebody else meanwhile. Where half of
/// all packets are lost everywhere, four in five have been.
const OTHERS_SHARE: usize = 4;

/// A check that is under way.
#[derive(Debug)]
pub(crate) struct LinkCheck {
    began: Instant,
    interval: Duration,
    /// For how long the last pings may take to be answered.
    wait: Duration,
    next_at: Instant,
    sent: u32,
    answered: u32,
    /// The first members that accuse the node.
    accusers: SmallVec<[NodeId; ACCUSERS]>,
    /// Others that are accused, and not by this node.
    others: BTreeSet<NodeId>,
    /// Whether a datagram has come from a member in the middle of the check.
    is_in_touch: bool,
}

impl LinkCheck {
    /// A check that begins at `now`, takes `span`, and waits for so long for the last answers.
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

    /// When the next ping is sent, or the check ends.
    pub(crate) const fn due(&self) -> Instant {
        self.next_at
    }

    /// Whether another ping is to be sent now. If not, the check is over.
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

    /// A ping was answered. It counts if it was `sent` for this check, and not for an earlier one.
    /// Returns whether the link is good.
    pub(crate) fn answered(&mut self, sent: Instant) -> bool {
        self.answered += u32::from(sent >= self.began);
        self.answered >= ANSWERS_GOOD
    }

    /// A datagram has come from a member.
    pub(crate) const fn heard(&mut self) {
        self.is_in_touch |= self.sent > EVEN / 4 && self.sent <= EVEN / 4 * 3;
    }

    /// These members accuse the node.
    pub(crate) fn accused(&mut self, accusers: &[NodeId]) {
        for &accuser in accusers {
            if self.accusers.len() < ACCUSERS && !self.accusers.contains(&accuser) {
                self.accusers.push(accuser);
            }
        }
    }

    /// Somebody else accuses `id`, another one of `members`.
    pub(crate) fn other_accused(&mut self, id: NodeId, members: usize) {
        // One more than are allowed says enough.
        if self.others.len() <= others_max(members) {
            self.others.insert(id);
        }
    }

    /// What is wrong with the link, now that the check is over; `None` if that is not certain.
    pub(crate) fn verdict(&self, members: usize) -> Option<Cause> {
        let is_certain = self.answered < ANSWERS_GOOD
            && self.accusers.len() == ACCUSERS
            && self.is_in_touch
            && self.others.len() <= others_max(members);
        let cause = if self.answered == 0 { Cause::OneWay } else { Cause::Lossy };
        is_certain.then_some(cause)
    }
}

/// How many others may be accused at most, in a cluster of `members`.
const fn others_max(members: usize) -> usize {
    members.saturating_sub(1) / OTHERS_SHARE
}

#[cfg(test)]
mod tests;
