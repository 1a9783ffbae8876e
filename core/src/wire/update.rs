//! The wire format of an update, which is a claim about one member's state (`docs/protocol.md`
//! §2.5).

use alloc::vec::Vec;
use core::fmt;
use core::net::SocketAddr;

use smallvec::SmallVec;

use crate::id::{Epoch, Incarnation, NodeId};
use crate::membership::{Cause, Death};
use crate::wire::{Reader, check, put};

const STATE_BITS: u8 = 0b11;
const HAS_DETAILS: u8 = 1 << 2;
const DETAILS_ARE_OLDER: u8 = 1 << 3;
const HAS_AGE: u8 = 1 << 4;
const HAS_CAUSE: u8 = 1 << 5;

/// The maximum number of distinct accusers in a suspicion, and of observers of a death.
pub const ACCUSERS_MAX: usize = 8;
/// The maximum length of an encoded [`Metadata`](crate::membership::Metadata), in bytes. An update
/// with that much metadata must still fit in one datagram beside a ping and other updates.
pub const METADATA_LEN_MAX: usize = 512;

/// The believed state of a member. Within one incarnation, a later variant overrides an earlier one
/// (`docs/protocol.md` §4.2).
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize), serde(rename_all = "snake_case"))]
pub enum State {
    /// The member answers.
    Alive,
    /// A probe of the member has failed. The member can refute that until the suspicion times out.
    Suspect,
    /// The member's suspicion timed out, or its host refuses connections. The member is remembered,
    /// so that stale gossip does not bring it back.
    Dead,
    /// The member announced that it leaves.
    Left,
}

impl State {
    /// Returns whether a member in this state is in the view: [`Alive`](Self::Alive) or
    /// [`Suspect`](Self::Suspect).
    pub const fn is_live(self) -> bool {
        matches!(self, Self::Alive | Self::Suspect)
    }

    /// Returns the state's name in lower case, as the `agent` example prints it.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Alive => "alive",
            Self::Suspect => "suspect",
            Self::Dead => "dead",
            Self::Left => "left",
        }
    }
}

impl fmt::Display for State {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

/// The ids of the members that suspect a member, or on whose evidence it was declared dead.
pub(crate) type Accusers = SmallVec<NodeId, 4>;

/// A gossiped claim that member `id` was in `state` at the given epoch (start time) and incarnation
/// (a counter that the member raises to override older claims).
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Update<'a> {
    pub(crate) id: NodeId,
    pub(crate) epoch: Epoch,
    pub(crate) incarnation: Incarnation,
    pub(crate) state: State,
    /// For a suspect, the distinct members whose probes failed. For a dead member with a cause, the
    /// members on whose evidence it was declared dead.
    pub(crate) accusers: Accusers,
    /// The cause of death, if the member is dead and the sender knows why.
    pub(crate) cause: Option<Cause>,
    /// The seconds since a dead or left member died or left, if the sender knows when.
    pub(crate) age: Option<u32>,
    /// The member's address, versions and metadata. Always present if the state is alive.
    pub(crate) details: Option<Details<'a>>,
}

/// The part of an update that only the member itself can set: address, versions and metadata.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Details<'a> {
    /// The incarnation (the member's own version counter) in which it published these details. It
    /// is at most the update's.
    pub(crate) incarnation: Incarnation,
    /// The protocol versions that the member supports: the lowest in bits 4 to 6, and the highest
    /// in bits 0 to 3. Bit 7 is [`REFUSAL_COUNTS`](crate::wire::REFUSAL_COUNTS).
    pub(crate) versions: u8,
    pub(crate) addr: SocketAddr,
    /// The encoded [`Metadata`](crate::membership::Metadata), not yet validated.
    pub(crate) metadata: &'a [u8],
}

impl<'a> Update<'a> {
    /// Appends the encoded update and its checksum to `out`.
    pub(crate) fn encode(&self, out: &mut Vec<u8>) {
        let has_older_details =
            self.details.is_some_and(|details| details.incarnation != self.incarnation);
        let cause = if self.state == State::Dead { self.cause } else { None };

        let mut flags = self.state as u8;
        flags |= if self.details.is_some() { HAS_DETAILS } else { 0 };
        flags |= if has_older_details { DETAILS_ARE_OLDER } else { 0 };
        flags |= if self.age.is_some() { HAS_AGE } else { 0 };
        flags |= if cause.is_some() { HAS_CAUSE } else { 0 };

        let begin = out.len();
        out.push(flags);
        put::u64(out, self.id.get());
        put::u48(out, self.epoch.get());
        put::varint(out, self.incarnation.get());

        // The state and the flags tell the reader which of these fields are present.
        if self.state == State::Suspect {
            self.encode_accusers(out);
        }
        if let Some(age) = self.age {
            put::varint(out, age);
        }
        if let Some(details) = &self.details {
            if has_older_details {
                put::varint(out, details.incarnation.get());
            }
            out.push(details.versions);
            put::addr(out, details.addr);
            put::slice(out, details.metadata);
        }
        if let Some(cause) = cause {
            out.push(cause.code());
            // For a dead member, the list holds the observers of its death.
            self.encode_accusers(out);
        }

        // A flipped bit can pass UDP's checksum, so each claim has its own (§2.5.1).
        put::u32(out, check(&out[begin..]));
    }

    fn encode_accusers(&self, out: &mut Vec<u8>) {
        let count = self.accusers.len().min(ACCUSERS_MAX);
        out.push(u8::try_from(count).expect("ACCUSERS_MAX is 8"));
        for accuser in &self.accusers[..count] {
            put::u64(out, accuser.get());
        }
    }

    /// Returns the cause of the member's death and the members on whose evidence it was declared,
    /// or `None` if the update has no cause.
    pub(crate) fn death(&self) -> Option<Death> {
        self.cause.map(|cause| Death::new(cause, self.accusers.iter().copied()))
    }

    /// Decodes an update, or returns `None` if it is malformed or its checksum is wrong. Leaves
    /// trailing bytes unread, because later versions may add fields.
    #[inline(always)]
    pub(crate) fn decode(reader: &mut Reader<'a>) -> Option<Self> {
        let begin = reader.rest();
        let flags = reader.u8()?;
        let state = match flags & STATE_BITS {
            0 => State::Alive,
            1 => State::Suspect,
            2 => State::Dead,
            _ => State::Left,
        };
        let id = NodeId::new(reader.u64()?);
        let epoch = decode_epoch(reader)?;
        let incarnation = Incarnation::new(reader.varint()?);

        let mut accusers = Accusers::new();
        if state == State::Suspect {
            accusers = decode_accusers(reader)?;
        }
        let age = if flags & HAS_AGE != 0 { Some(reader.varint()?) } else { None };
        let details = if flags & HAS_DETAILS != 0 {
            Some(Details::decode(reader, flags, incarnation)?)
        } else {
            None
        };

        // A claim that a member is alive must have the details of that same incarnation (§2.5).
        if state == State::Alive && details.is_none_or(|details| details.incarnation != incarnation)
        {
            return None;
        }

        let mut cause = None;
        if flags & HAS_CAUSE != 0 && state == State::Dead {
            cause = Cause::from_code(reader.u8()?);
            let observers = decode_accusers(reader)?;
            // A cause from a later version decodes as `None`. Its observers are then dropped too.
            accusers = if cause.is_some() { observers } else { accusers };
        }

        // The checksum covers all bytes of the claim before it (§2.5.1).
        let claim = &begin[..begin.len() - reader.rest().len()];
        if reader.u32()? != check(claim) {
            return None;
        }
        Some(Self { id, epoch, incarnation, state, accusers, cause, age, details })
    }
}

fn decode_accusers(reader: &mut Reader<'_>) -> Option<Accusers> {
    let count = usize::from(reader.u8()?);
    if count > ACCUSERS_MAX {
        return None;
    }
    (0..count).map(|_| reader.u64().map(NodeId::new)).collect()
}

impl<'a> Details<'a> {
    #[inline(always)]
    fn decode(reader: &mut Reader<'a>, flags: u8, claimed: Incarnation) -> Option<Self> {
        let incarnation = if flags & DETAILS_ARE_OLDER != 0 {
            Incarnation::new(reader.varint()?)
        } else {
            claimed
        };
        let versions = reader.u8()?;
        let addr = reader.addr()?;
        let metadata = reader.slice()?;
        let is_sound =
            incarnation <= claimed && metadata.len() <= METADATA_LEN_MAX && addr.port() != 0;
        is_sound.then_some(Self { incarnation, versions, addr, metadata })
    }
}

/// Decodes an epoch (a node's start time). Returns `None` above 47 bits, because no later epoch
/// could supersede such a value (§1).
pub(crate) fn decode_epoch(reader: &mut Reader<'_>) -> Option<Epoch> {
    let raw = reader.u48()?;
    (raw <= Epoch::MAX.get()).then(|| Epoch::new(raw))
}

#[cfg(test)]
pub(in crate::wire) mod tests;
