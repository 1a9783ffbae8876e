//! Claims, which are statements about a member's state (§2.5), and the ways in which they arrive.

use std::net::SocketAddr;

/// §1.2: the last epoch, 47 bits of milliseconds.
pub const EPOCH_MAX: u64 = (1 << 47) - 1;

/// §2.5: the most accusers in one claim.
pub(super) const ACCUSERS_MAX: usize = 8;

/// §2.5: the longest metadata, in bytes.
pub(super) const METADATA_LEN_MAX: usize = 512;

/// The state of a member, in the order of §4.2.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum State {
    /// The member is in the view.
    Alive,
    /// The member is in the view, and is suspected.
    Suspect,
    /// A tombstone: the member did not refute a suspicion in time.
    Dead,
    /// A tombstone: the member announced its leave.
    Left,
}

impl State {
    /// §4.1: alive and suspect members are live.
    pub fn is_live(self) -> bool {
        self <= State::Suspect
    }
}

/// The address, versions and metadata that a member announced in one incarnation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Details {
    /// The incarnation in which the member announced them.
    pub incarnation: u32,
    /// The address of the member.
    pub address: SocketAddr,
    /// The lowest and the highest protocol version it speaks.
    pub versions: (u8, u8),
    /// The content of the metadata slice as on the wire; see
    /// [`metadata::pairs`](super::metadata::pairs).
    pub metadata: Vec<u8>,
}

/// A claim about one member (§2.5).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Claim {
    /// The id of the member that the claim is about.
    pub id: u64,
    /// The epoch of the member's run.
    pub epoch: u64,
    /// The incarnation of the member.
    pub incarnation: u32,
    /// The claimed state.
    pub state: State,
    /// For a suspect member, the ids of the nodes whose probes failed.
    pub accusers: Vec<u64>,
    /// For a dead member, whether its host refused a connection (§4.14).
    pub is_refused: bool,
    /// For a dead member, whether it declared itself dead to go into quarantine (§4.16).
    pub is_own_word: bool,
    /// Seconds since the death or departure.
    pub age: Option<u64>,
    /// The details that the member announced, if the claim carries them.
    pub details: Option<Details>,
}

impl Claim {
    /// Returns whether a decoder must reject the claim (§1.2, §2.5).
    pub fn malformed(&self) -> bool {
        let details_are = match &self.details {
            None => self.state == State::Alive,
            Some(details) => {
                details.incarnation > self.incarnation
                    || (self.state == State::Alive && details.incarnation != self.incarnation)
                    || details.address.port() == 0
                    || details.metadata.len() > METADATA_LEN_MAX
            }
        };
        self.epoch > EPOCH_MAX || self.accusers.len() > ACCUSERS_MAX || details_are
    }

    /// Returns whether the claim is an eviction: a death in the last incarnation (§4.9.8).
    pub(super) fn is_eviction(&self) -> bool {
        self.rank() == (u32::MAX, State::Dead)
    }

    /// Returns the key by which claims about one run are ordered (§4.2).
    pub(super) fn rank(&self) -> (u32, State) {
        (self.incarnation, self.state)
    }
}

/// The way by which a claim arrives.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Origin {
    /// In an Update message of a datagram or a gossip frame, whoever sent it.
    Gossip,
    /// In an Update message over the connection of a live member's held run (§4.15.5).
    Link,
    /// After a `SyncChunk` or a `SyncBusy`.
    Transfer,
    /// In a table transfer over the connection of a live member's held run (§4.9).
    MemberTransfer,
    /// In the member's own request for the table (§4.9).
    FirstHand,
    /// From an address check that has accepted the claim (§4.9.2).
    Decided,
}

impl Origin {
    /// Returns whether the claim is neither the member's own request nor checked (§4.9.4).
    pub(super) fn is_second_hand(self) -> bool {
        !matches!(self, Origin::FirstHand | Origin::Decided)
    }
}
