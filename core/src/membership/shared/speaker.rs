//! Who sent a payload, and how a claim came (`docs/protocol.md` §2.3, §4.2).

use crate::membership::shared::outbox::{Destination, Plane};
use crate::membership::table::Table;
use crate::membership::table::ring::Slot;
use crate::membership::types::member::Rank;
use crate::wire::datagram::Run;
use crate::wire::update::Update;

/// Who sent the payload that is being read.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Speaker {
    pub(crate) run: Run,
    /// Where it can be answered: the source of its datagram, or its connection.
    pub(crate) reply: Destination,
    pub(crate) plane: Plane,
    /// Its record, if it is a member or was one.
    pub(crate) slot: Option<Slot>,
    /// Whether the answer may be longer than the question: the payload came from the address that
    /// its member record names, or over a connection.
    pub(crate) is_proven: bool,
}

impl Speaker {
    /// How claims beside other messages of the speaker come.
    pub(crate) fn via(&self, table: &Table) -> Via {
        let is_link = self.plane == Plane::Stream && table.find_live(self.run).is_some();
        if is_link { Via::Link } else { Via::Gossip }
    }
}

/// How a claim came.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Via {
    /// Beside other messages: worth gossiping.
    Gossip,
    /// The same, over the connection of a live member at its run: a death by refusal is believed
    /// (§4.15.5).
    Link,
    /// In a table transfer: gossiped only while few rumours wait (§4.7).
    Transfer,
    /// In a table transfer, over the connection of a live member at its run (§4.9).
    MemberTransfer,
    /// In the first table that a joiner gets: everybody else knows it already.
    FirstTransfer,
    /// From the member itself, which asks for the table (§4.8).
    FirstHand,
    /// After the addresses that were asked have answered: it is taken (§4.9).
    Decided,
}

impl Via {
    /// Whether it came in a table transfer, of whatever kind.
    pub(crate) const fn is_transfer(self) -> bool {
        matches!(self, Self::Transfer | Self::MemberTransfer | Self::FirstTransfer)
    }
}

/// The place of a claim in the order of claims (§4.2).
pub(crate) fn rank(update: &Update<'_>) -> Rank {
    Rank { epoch: update.epoch, incarnation: update.incarnation, state: update.state }
}
