//! [`Picks`]: the members that a selector chose.

use alloc::vec::Vec;
use core::fmt;
use core::ops::{Deref, DerefMut};

use smallvec::SmallVec;

use super::PICKS_INLINE;
use crate::id::NodeId;

/// The ids of the selected members, in the selector's order. The caller owns the list and can reuse
/// it: a [`NodeSelector`](super::NodeSelector) clears and fills it. Up to [`PICKS_INLINE`] members
/// need no heap allocation.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct Picks {
    members: SmallVec<NodeId, PICKS_INLINE>,
}

impl Picks {
    /// Returns an empty list of members.
    pub fn new() -> Self {
        Self::default()
    }

    /// Returns an empty list with capacity for `count` members.
    pub fn with_capacity(count: usize) -> Self {
        Self { members: SmallVec::with_capacity(count) }
    }

    /// Reserves capacity for `additional` more members.
    pub fn reserve(&mut self, additional: usize) {
        self.members.reserve(additional);
    }

    /// Returns whether the list has outgrown its inline storage and uses the heap.
    #[cfg(test)]
    pub(super) fn has_spilled(&self) -> bool {
        self.members.spilled()
    }

    /// Adds a member at the end.
    #[inline]
    pub fn push(&mut self, member: NodeId) {
        self.members.push(member);
    }

    /// Removes all members.
    #[inline]
    pub fn clear(&mut self) {
        self.members.clear();
    }

    /// Keeps the first `count` members, and removes the others.
    pub fn truncate(&mut self, count: usize) {
        self.members.truncate(count);
    }

    /// Returns the members as a mutable slice, for example to reorder them.
    pub fn as_mut_slice(&mut self) -> &mut [NodeId] {
        &mut self.members
    }

    /// Returns the members as a slice.
    pub fn as_slice(&self) -> &[NodeId] {
        &self.members
    }

    /// Keeps the members for which `keeps` returns true, in their order.
    pub fn retain(&mut self, keeps: impl FnMut(&mut NodeId) -> bool) {
        self.members.retain_mut(keeps);
    }

    /// Removes the last member and returns it.
    pub fn pop(&mut self) -> Option<NodeId> {
        self.members.pop()
    }

    /// Adds members at the end.
    pub fn extend_from_slice(&mut self, members: &[NodeId]) {
        self.members.extend_from_slice_copy(members);
    }

    /// Returns the members as a vector.
    pub fn into_vec(self) -> Vec<NodeId> {
        self.members.into_vec()
    }
}

impl DerefMut for Picks {
    fn deref_mut(&mut self) -> &mut [NodeId] {
        &mut self.members
    }
}

impl Deref for Picks {
    type Target = [NodeId];

    fn deref(&self) -> &[NodeId] {
        &self.members
    }
}

impl Extend<NodeId> for Picks {
    fn extend<I: IntoIterator<Item = NodeId>>(&mut self, members: I) {
        self.members.extend(members);
    }
}

impl FromIterator<NodeId> for Picks {
    fn from_iter<I: IntoIterator<Item = NodeId>>(members: I) -> Self {
        Self { members: members.into_iter().collect() }
    }
}

impl IntoIterator for Picks {
    type Item = NodeId;
    type IntoIter = IntoIter;

    fn into_iter(self) -> IntoIter {
        IntoIter { members: self.members.into_iter() }
    }
}

impl<'a> IntoIterator for &'a Picks {
    type Item = &'a NodeId;
    type IntoIter = core::slice::Iter<'a, NodeId>;

    fn into_iter(self) -> Self::IntoIter {
        self.members.iter()
    }
}

/// An owning iterator over the members of [`Picks`].
#[derive(Clone, Debug)]
pub struct IntoIter {
    members: smallvec::IntoIter<NodeId, PICKS_INLINE>,
}

impl Iterator for IntoIter {
    type Item = NodeId;

    fn next(&mut self) -> Option<NodeId> {
        self.members.next()
    }

    fn size_hint(&self) -> (usize, Option<usize>) {
        self.members.size_hint()
    }
}

impl ExactSizeIterator for IntoIter {}

impl fmt::Debug for Picks {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.members.fmt(f)
    }
}
