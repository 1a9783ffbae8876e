//! [`HostId`]: the number of a simulated host.

use std::fmt;
use std::ops::{Index, IndexMut};

use serde::Serialize;

/// The number of a simulated host, from 0. It also indexes a vector with one entry for each host.
///
/// Stories and fault plans name a host by a plain `u32`, which becomes a `HostId` where it enters
/// the simulator.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize)]
#[serde(transparent)]
pub struct HostId(u32);

impl HostId {
    /// A host that no world has, such as the owner of an unused address. The story, which runs
    /// on no host, draws its random choices under it.
    pub const NOWHERE: Self = Self(u32::MAX);

    /// Returns the host that a story calls `number`.
    pub const fn new(number: u32) -> Self {
        Self(number)
    }

    /// Returns the hosts of a world that has `count`, in order.
    pub fn all(
        count: usize,
    ) -> impl ExactSizeIterator<Item = Self> + DoubleEndedIterator + Clone + use<> {
        let count = u32::try_from(count).expect("a world has fewer than 2^32 hosts");
        (0..count).map(Self)
    }

    /// Returns the hosts that a story or a fault calls `numbers`.
    pub fn each(numbers: &[u32]) -> Vec<Self> {
        numbers.iter().copied().map(Self).collect()
    }

    /// Returns the number by which a story calls the host.
    pub const fn get(self) -> u32 {
        self.0
    }

    /// Returns the host's position in a table of all hosts.
    pub const fn index(self) -> usize {
        self.0 as usize
    }
}

impl From<HostId> for u64 {
    fn from(host: HostId) -> Self {
        host.0.into()
    }
}

impl<T> Index<HostId> for Vec<T> {
    type Output = T;

    fn index(&self, host: HostId) -> &T {
        &self[host.index()]
    }
}

impl<T> IndexMut<HostId> for Vec<T> {
    fn index_mut(&mut self, host: HostId) -> &mut T {
        &mut self[host.index()]
    }
}

impl fmt::Display for HostId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// Prints the bare number, because reports show lists of hosts.
impl fmt::Debug for HostId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}
