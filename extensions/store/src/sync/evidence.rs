//! [`Evidence`]: the finished comparisons with voters, and whether they began after a roster change
//! was asked for (PROTOCOL.md §6.8.3).
//!
//! A *comparison* is a complete anti-entropy exchange. It brings the writes that the peer held when
//! it began, but perhaps no later ones. Suppose that A compares itself with B. Then B and C store
//! the key `k` at `Quorum`, while A lags. C dies and is forgotten. If the old comparison counted, A
//! would accept C's removal without `k`. When B is forgotten next, the only voter lacks `k`.
//!
//! The invariant is that a comparison counts for a change only if it ran under the present roster,
//! and began after the change's *request* first arrived here.
//!
//! A request is a random id that all of a proposer's ballots for one change share. A local counter,
//! the `Tick`, orders the arrivals of requests and the starts of comparisons, so no clock is
//! involved. A newer roster discards both. Nothing is saved, so a replica compares again after a
//! restart.

use std::collections::{BTreeMap, BTreeSet};

use chinwag::NodeId;
use chinwag::client::Headers;

use crate::roster::RosterId;
use crate::roster::raw::Invalid;

/// The name of the message header that carries a [`RequestId`].
pub(crate) const HEADER: &str = "request";

/// A position in the order of one replica's events.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Tick(u64);

/// The random id of a request for a roster change. All ballots for that request carry it, so that a
/// comparison may take longer than one ballot.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct RequestId(pub(crate) u64);

impl RequestId {
    /// Reads the id from a message's headers.
    pub(crate) fn of(headers: &Headers) -> Result<Self, Invalid> {
        let header = headers.get(HEADER).unwrap_or_default();
        let bytes = header.first_chunk().ok_or(Invalid("the header `request`"))?;
        Ok(Self(u64::from_le_bytes(*bytes)))
    }
}

/// A replica's comparisons and the requests that it has received. Only those under the latest
/// roster are kept.
#[derive(Default)]
pub(crate) struct Evidence {
    now: Tick,
    roster: RosterId,
    /// The start of the latest finished comparison with each voter.
    compared: BTreeMap<NodeId, Tick>,
    /// The latest request of each proposer, and its first arrival.
    requests: BTreeMap<NodeId, (RequestId, Tick)>,
}

impl Evidence {
    /// Returns a tick that is later than all earlier ones.
    pub(crate) const fn tick(&mut self) -> Tick {
        self.now.0 += 1;
        self.now
    }

    /// Records that a comparison with the voter `peer`, which started at `begun`, has finished.
    pub(crate) fn note_compared(&mut self, roster: RosterId, peer: NodeId, begun: Tick) {
        if self.advance_to(roster) {
            self.compared.insert(peer, begun);
        }
    }

    pub(crate) fn discard_comparisons(&mut self) {
        self.compared.clear();
    }

    /// Records a ballot for the request `id`, and returns when that request first arrived.
    pub(crate) fn note_request(&mut self, roster: RosterId, from: NodeId, id: RequestId) -> Tick {
        let now = self.tick();
        // The ballot is for an outdated roster, under which no comparison counts.
        if !self.advance_to(roster) {
            return now;
        }

        let known = self.requests.entry(from).or_insert((id, now));
        // A further ballot of the same request keeps the first arrival. A new request replaces it.
        if known.0 != id {
            *known = (id, now);
        }
        known.1
    }

    /// Returns when the latest request under `roster` arrived.
    pub(crate) fn latest_request(&self, roster: RosterId) -> Option<Tick> {
        if roster != self.roster {
            return None;
        }
        self.requests.values().map(|(_, arrived)| *arrived).max()
    }

    /// Returns the voters with which a comparison under `roster` began after `since`, and finished.
    pub(crate) fn compared(&self, roster: RosterId, since: Tick) -> BTreeSet<NodeId> {
        if roster != self.roster {
            return BTreeSet::new();
        }
        let fresh = self.compared.iter().filter(|(_, began)| **began > since);
        fresh.map(|(id, _)| *id).collect()
    }

    /// Discards all records if `roster` is newer than theirs. Returns whether it is the latest
    /// roster.
    fn advance_to(&mut self, roster: RosterId) -> bool {
        if roster > self.roster {
            *self = Self { now: self.now, roster, ..Self::default() };
        }
        roster == self.roster
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_comparison_counts_for_the_requests_that_arrived_before_it_began() {
        let mut evidence = Evidence::default();
        let peer = NodeId::new(2);
        let roster = RosterId { number: 1, ..RosterId::default() };
        let counts = |evidence: &mut Evidence, roster, request| {
            let arrived = evidence.note_request(roster, peer, RequestId(request));
            evidence.compared(roster, arrived).contains(&peer)
        };
        let early = evidence.tick();
        assert!(!counts(&mut evidence, roster, 7));
        evidence.note_compared(roster, peer, early);
        assert!(!counts(&mut evidence, roster, 7), "it only ended after the request");
        let late = evidence.tick();
        evidence.note_compared(roster, peer, late);
        assert!(counts(&mut evidence, roster, 7), "a further ballot");
        assert!(!counts(&mut evidence, RosterId::default(), 7), "another roster");
        assert!(!counts(&mut evidence, roster, 8), "a further request");
    }
}
