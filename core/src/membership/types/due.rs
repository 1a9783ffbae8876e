//! The earliest of the machine's deadlines, and the reason for it.

use crate::time::Instant;

/// The reason for the deadline that
/// [`Membership::poll_timeout`](crate::membership::Membership::poll_timeout) returns.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[non_exhaustive]
pub enum TimeoutReason {
    /// A probe begins, repeats its ping, asks other members for help, or ends.
    Probe,
    /// A suspicion expires.
    Suspicion,
    /// A ping relayed for another member is nacked or expires.
    Relay,
    /// The address check of a claim repeats its pings or expires.
    Check,
    /// Crash detection has a step due: a ping, a dial, a verdict, or recomputing the observers.
    Refusal,
    /// The check of this node's own link has a step due, or its quarantine may end.
    Quarantine,
    /// Rumours are waiting to be gossiped.
    Gossip,
    /// A table exchange begins or times out.
    Sync,
    /// The seeds are to be looked up, or the next one tried.
    Join,
    /// Dead members are pinged, in case they are alive again.
    Reconnect,
    /// The node repeats its Leave messages, or its leave times out.
    Leave,
    /// The record of a dead or left member expires.
    Tombstone,
    /// No member has answered for a long time: the node pings some, or reports that it is cut off.
    Contact,
    /// Many members are silent, and a step of pinging all of them is due.
    RollCall,
    /// A member answers only over a connection, and datagrams are tested.
    Datagrams,
    /// No member is heard at all: the node pings them, suspects them, or declares them dead.
    Silence,
}

/// An accumulator for the earliest deadline and its reason; of equal deadlines, the first offered
/// wins. It runs several times per input, so it keeps no list. The largest instant, 584 years after
/// the node's start, means no deadline.
pub(crate) struct First {
    pub(crate) at: Instant,
    pub(crate) reason: TimeoutReason,
}

impl First {
    #[inline]
    pub(crate) fn offer(&mut self, at: Option<Instant>, reason: TimeoutReason) {
        if let Some(at) = at
            && at < self.at
        {
            *self = Self { at, reason };
        }
    }
}
