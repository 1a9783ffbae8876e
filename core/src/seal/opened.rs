//! The results of opening a received datagram: [`Opened`], a refusal, and their counters.

use super::Salt;
use super::keyring::KeyId;
use crate::clock::Timestamp;
use crate::id::{Epoch, NodeId};

/// The counters of a [`Seal`](super::Seal).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize))]
#[non_exhaustive]
pub struct Stats {
    /// The number of datagrams sealed.
    pub sealed: u64,
    /// The number of datagrams opened.
    pub opened: u64,
    /// The number of opened datagrams that may have been replays, so that only their pings were
    /// answered.
    pub unproven: u64,
    /// The number of plaintext datagrams refused.
    pub plain: u64,
    /// The number of plaintext datagrams accepted in
    /// [`Mode::Transitional`](super::Mode::Transitional).
    pub plain_in: u64,
    /// The number of plaintext datagrams sent in [`Mode::Transitional`](super::Mode::Transitional).
    pub plain_out: u64,
    /// The number of sealed datagrams that were too short, had a counter of 0, or did not match
    /// their session's key or sender.
    pub malformed: u64,
    /// The number of datagrams sealed with a key that this node does not have.
    pub unknown_key: u64,
    /// The number of datagrams refused as duplicates, or as too old for the replay check.
    pub replayed: u64,
    /// The number of datagrams with a wrong tag: forged, damaged, or sealed for another node.
    pub forged: u64,
}

/// The description of an accepted datagram. The plain payload stays in the caller's buffer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Opened {
    /// The length in bytes of the plain payload, which starts at the front of the buffer.
    pub(super) len: usize,
    /// The sender, key and counter of an encrypted datagram, or `None` if the datagram was
    /// plaintext.
    pub(super) by: Option<SealedBy>,
    pub(super) is_proven: bool,
}

/// The origin of an encrypted datagram: its sender, the key and salt used, and its counter and
/// timestamp.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct SealedBy {
    pub(super) salt: Salt,
    pub(super) key_id: KeyId,
    pub(super) counter: u32,
    pub(super) stamp: Timestamp,
    pub(super) sender: NodeId,
    pub(super) epoch: Epoch,
}

impl Opened {
    /// Returns the plain payload within `datagram`, the buffer that was opened in place.
    pub fn payload<'a>(&self, datagram: &'a [u8]) -> &'a [u8] {
        &datagram[..self.len]
    }

    /// Returns whether the datagram was sealed. Always `true` in
    /// [`Mode::Required`](super::Mode::Required).
    pub fn is_sealed(&self) -> bool {
        self.by.is_some()
    }

    /// Returns `false` if the datagram is sealed and may be a replay. In that case, pass it to
    /// [`Membership::handle_unproven`](crate::membership::Membership::handle_unproven), and call
    /// [`Seal::prove`](super::Seal::prove) if that returns `true`.
    pub fn is_proven(&self) -> bool {
        self.is_proven
    }
}

/// The reason why a datagram was rejected. The refusal is counted, and the datagram is dropped.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Refusal {
    /// The datagram is plaintext, and encryption is required.
    Plain,
    /// The datagram is too short, its counter is 0, or its session has another key or sender.
    Malformed,
    /// The datagram is sealed with a key that this node does not have.
    UnknownKey(KeyId),
    /// The datagram's counter was seen before, or the datagram is too old for the replay check.
    Replayed,
    /// The datagram's authentication tag is wrong.
    Forged,
}
