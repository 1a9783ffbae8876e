//! The sender of a payload, and the route by which a claim arrived (`docs/protocol.md` §2.3, §4.2).

use crate::membership::shared::outbox::{Destination, Plane};
use crate::membership::table::Table;
use crate::membership::table::ring::Slot;
use crate::membership::types::member::Rank;
use crate::wire::datagram::Run;
use crate::wire::update::Update;

/// The sender of the payload that is being processed.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Speaker {
    pub(crate) run: Run,
    /// The destination for replies: the source of the datagram, or the sender's connection.
    pub(crate) reply: Destination,
    pub(crate) plane: Plane,
    /// The table slot of the sender's id, if the table has it, even as dead or left.
    pub(crate) slot: Option<Slot>,
    /// Whether the source is verified: the payload came over a connection, from the member's
    /// advertised address, or from one that has answered a ping. Only then may a reply be longer
    /// than the request.
    pub(crate) is_proven: bool,
}

impl Speaker {
    /// Returns the route of claims attached to this sender's messages: `Link` if they came over a
    /// live member's connection, and otherwise `Gossip`.
    #[inline]
    pub(crate) fn via(&self, table: &Table) -> Via {
        let is_link = self.plane == Plane::Stream && table.find_live(self.run).is_some();
        if is_link { Via::Link } else { Via::Gossip }
    }
}

/// The route by which a claim arrived. It decides how far the claim is trusted, and whether it is
/// gossiped on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Via {
    /// The claim was attached to another message. It is gossiped on.
    Gossip,
    /// The claim was gossiped over a live member's connection, which is trusted more than a
    /// datagram. A reported crash is then accepted at once (§4.15.5).
    Link,
    /// The claim came in a transfer of a peer's member table. It is gossiped on only while few
    /// rumours are queued (§4.7).
    Transfer,
    /// The claim came in a transfer of a live member's table, over that member's connection, so it
    /// is trusted more (§4.9).
    MemberTransfer,
    /// The claim came in the first member table that this node received on joining. It is not
    /// gossiped on, because the cluster knows it.
    FirstTransfer,
    /// The claim came from the node that it is about, in that node's request for the member table
    /// (§4.8).
    FirstHand,
    /// The claim was set aside, and pings to the addresses involved have now confirmed it (§4.9).
    Decided,
}

/// Returns the rank of `update`: its epoch, incarnation and state, by which claims are ordered
/// (§4.2).
pub(crate) fn rank(update: &Update<'_>) -> Rank {
    Rank { epoch: update.epoch, incarnation: update.incarnation, state: update.state }
}
