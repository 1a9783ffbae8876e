//! Identifiers of nodes and clusters: [`NodeId`], [`Epoch`], [`Incarnation`] and [`Fence`].

use core::fmt;

use crate::time::WallTime;

/// The identity of a node, which stays the same across restarts (`docs/protocol.md` §1.1).
///
/// Ids are compared as integers. Two live nodes must not share one; see the `Conflict` event.
#[derive(
    Clone,
    Copy,
    PartialEq,
    Eq,
    PartialOrd,
    Ord,
    Hash,
    rkyv::Archive,
    rkyv::Serialize,
    rkyv::Deserialize,
)]
#[rkyv(derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash))]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize), serde(transparent))]
pub struct NodeId(u64);

impl NodeId {
    /// Wraps an integer as a node id.
    pub const fn new(id: u64) -> Self {
        Self(id)
    }

    /// Derives an id from a name, such as a host name. The same name gives the same id on every
    /// node and in every version.
    ///
    /// The hash is 64-bit FNV-1a followed by [`mix`](crate::rng::mix), so that similar names give
    /// unrelated ids.
    pub const fn from_name(name: &str) -> Self {
        Self(crate::rng::mix(fnv1a(name.as_bytes())))
    }

    /// Returns the id as an integer.
    pub const fn get(self) -> u64 {
        self.0
    }
}

impl From<u64> for NodeId {
    fn from(id: u64) -> Self {
        Self(id)
    }
}

impl From<NodeId> for u64 {
    fn from(id: NodeId) -> Self {
        id.0
    }
}

impl From<&str> for NodeId {
    fn from(name: &str) -> Self {
        Self::from_name(name)
    }
}

impl fmt::Debug for NodeId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "n{}", self.0)
    }
}

impl fmt::Display for NodeId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.0)
    }
}

/// The identifier of one run (process lifetime) of a node: the wall-clock milliseconds at its
/// start, in 47 bits (`docs/protocol.md` §1, §1.2).
#[derive(
    Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash, rkyv::Archive, rkyv::Serialize,
)]
#[rkyv(derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash))]
#[cfg_attr(feature = "serde", derive(serde::Serialize), serde(transparent))]
pub struct Epoch(u64);

impl Epoch {
    /// The largest epoch that is valid on the wire.
    pub const MAX: Self = Self((1 << 47) - 1);

    /// Returns the epoch of a node that starts at `wall`.
    pub const fn at(wall: WallTime) -> Self {
        Self::new(wall.as_millis())
    }

    /// Creates an epoch from milliseconds since the UNIX epoch, capped at [`Epoch::MAX`].
    pub const fn new(millis: u64) -> Self {
        if millis > Self::MAX.0 { Self::MAX } else { Self(millis) }
    }

    /// Returns the milliseconds since the UNIX epoch.
    pub const fn get(self) -> u64 {
        self.0
    }

    /// Returns the epoch one millisecond later, or `None` at the end of the range.
    pub const fn next(self) -> Option<Self> {
        if self.0 >= Self::MAX.0 { None } else { Some(Self(self.0 + 1)) }
    }

    /// Returns the new epoch for a node at epoch `own` that must supersede `self`
    /// (`docs/protocol.md` §4.2), or `None` if `self` is [`Epoch::MAX`]. The result depends on
    /// `own`, so two nodes that supersede the same epoch collide only once in 1,024 times.
    pub const fn passed_by(self, own: Self) -> Option<Self> {
        match self.next() {
            Some(next) => Some(Self::new(next.0 + own.0 % 1_024)),
            None => None,
        }
    }
}

impl fmt::Debug for Epoch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "e{}", self.0)
    }
}

impl fmt::Display for Epoch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.0)
    }
}

/// The version of a node's state within one epoch. Only the node itself raises it, to refute a
/// suspicion or to change its metadata (`docs/protocol.md` §1.3).
#[derive(
    Clone,
    Copy,
    Default,
    PartialEq,
    Eq,
    PartialOrd,
    Ord,
    Hash,
    rkyv::Archive,
    rkyv::Serialize,
    rkyv::Deserialize,
)]
#[rkyv(derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash))]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize), serde(transparent))]
pub struct Incarnation(u32);

impl Incarnation {
    /// The first incarnation of an epoch.
    pub const ZERO: Self = Self(0);
    /// The greatest incarnation. A node that would have to exceed it starts a new epoch.
    pub const MAX: Self = Self(u32::MAX);

    /// Wraps an integer as an incarnation.
    pub const fn new(count: u32) -> Self {
        Self(count)
    }

    /// Returns the incarnation as a number.
    pub const fn get(self) -> u32 {
        self.0
    }
}

impl fmt::Debug for Incarnation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "i{}", self.0)
    }
}

impl fmt::Display for Incarnation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.0)
    }
}

/// Implements `to_native`, conversion, comparison and formatting for the rkyv-archived form of a
/// type, in terms of the native type.
macro_rules! read_in_place {
    ($archived:ty, $native:ty, |$name:ident| $value:expr) => {
        impl $archived {
            /// Converts the archived value to its native type.
            pub const fn to_native(self) -> $native {
                let $name = self;
                $value
            }
        }

        impl From<$archived> for $native {
            fn from(archived: $archived) -> Self {
                archived.to_native()
            }
        }

        // Compare only in this direction. With a second `PartialEq` on the native type, programs
        // that write `id == 1.into()` or `ids == []` would no longer compile.
        impl PartialEq<$native> for $archived {
            fn eq(&self, other: &$native) -> bool {
                self.to_native() == *other
            }
        }

        impl PartialOrd<$native> for $archived {
            fn partial_cmp(&self, other: &$native) -> Option<core::cmp::Ordering> {
                self.to_native().partial_cmp(other)
            }
        }

        impl fmt::Debug for $archived {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                fmt::Debug::fmt(&self.to_native(), f)
            }
        }

        impl fmt::Display for $archived {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                fmt::Display::fmt(&self.to_native(), f)
            }
        }
    };
}

pub(crate) use read_in_place;

read_in_place!(ArchivedNodeId, NodeId, |archived| NodeId(archived.0.to_native()));
read_in_place!(ArchivedEpoch, Epoch, |archived| Epoch::new(archived.0.to_native()));
read_in_place!(ArchivedIncarnation, Incarnation, |archived| Incarnation(archived.0.to_native()));

/// Caps the epoch, as [`Epoch::new`] does.
impl<D: rkyv::rancor::Fallible + ?Sized> rkyv::Deserialize<Epoch, D> for ArchivedEpoch {
    fn deserialize(&self, _: &mut D) -> Result<Epoch, D::Error> {
        Ok(self.to_native())
    }
}

/// Refuses a number above [`Epoch::MAX`].
#[cfg(feature = "serde")]
impl<'de> serde::Deserialize<'de> for Epoch {
    fn deserialize<D: serde::Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        let epoch = Some(Self(u64::deserialize(from)?)).filter(|epoch| *epoch <= Self::MAX);
        epoch.ok_or_else(|| serde::de::Error::custom("an epoch has 47 bits"))
    }
}

/// The hash of a cluster's name. Every datagram and hello carries it, so that traffic from other
/// clusters is rejected (`docs/protocol.md` §1.4).
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub struct Fence(u64);

impl Fence {
    /// Returns the fence of the cluster called `name`.
    pub const fn of(name: &str) -> Self {
        Self(crate::rng::mix(fnv1a(name.as_bytes())))
    }

    /// Wraps `raw`, as read from the wire.
    pub const fn from_raw(raw: u64) -> Self {
        Self(raw)
    }

    /// Returns the raw value, as sent on the wire.
    pub const fn get(self) -> u64 {
        self.0
    }
}

impl fmt::Debug for Fence {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Fence({:016x})", self.0)
    }
}

/// Returns the 64-bit FNV-1a hash of `bytes` (Fowler, Noll, Vo; offset basis 0xcbf29ce484222325,
/// prime 0x100000001b3).
pub const fn fnv1a(bytes: &[u8]) -> u64 {
    fnv1a_from(0xcbf2_9ce4_8422_2325, bytes)
}

/// Continues an [`fnv1a`] `hash` with more `bytes`, so that parts can be hashed without joining
/// them.
pub const fn fnv1a_from(mut hash: u64, bytes: &[u8]) -> u64 {
    let mut at = 0;
    while at < bytes.len() {
        hash = (hash ^ bytes[at] as u64).wrapping_mul(0x0000_0100_0000_01b3);
        at += 1;
    }
    hash
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fnv1a_matches_its_published_vectors() {
        assert_eq!(fnv1a(b""), 0xcbf2_9ce4_8422_2325);
        assert_eq!(fnv1a(b"a"), 0xaf63_dc4c_8601_ec8c);
        assert_eq!(fnv1a(b"foobar"), 0x8594_4171_f739_67e8);
    }

    #[test]
    fn epochs_stay_in_47_bits() {
        assert_eq!(Epoch::new(u64::MAX), Epoch::MAX);
        assert_eq!(Epoch::MAX.next(), None);
        assert_eq!(Epoch::new(5).next(), Some(Epoch::new(6)));
    }

    /// `docs/protocol.md` §1.1
    #[test]
    fn names_give_stable_distinct_ids() {
        assert_eq!(NodeId::from_name("alpha"), NodeId::from("alpha"));
        assert_ne!(NodeId::from_name("alpha"), NodeId::from_name("alphb"));
        assert_ne!(Fence::of("a"), Fence::of("b"));
    }
}
