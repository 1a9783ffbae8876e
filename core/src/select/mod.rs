//! Which members to talk to: consistency levels over an immutable [`Topology`].
//!
//! ```
//! use chinwag_core::id::NodeId;
//! use chinwag_core::select::{Consistency, NodeSelector, Picks, Spread, Topology};
//!
//! let members = [(2, "ams"), (3, "ams"), (4, "fra"), (5, "lon")];
//! let members = members.map(|(id, dc)| (NodeId::new(id), dc));
//! let topology = Topology::new(1, NodeId::new(1), "ams", members);
//! let mut picks = Picks::new();
//! Spread.select(&topology, Consistency::Two, &mut picks)?;
//! // Other data centres come first, one of each.
//! assert_eq!(picks[..], [NodeId::new(4), NodeId::new(5)]);
//! # Ok::<(), chinwag_core::select::SelectError>(())
//! ```
//!
//! A selector takes `&self` and a borrowed topology, and no lock. It does not allocate for up to
//! [`PICKS_INLINE`] picks, and beyond that only to grow the caller's [`Picks`]. Every selector
//! keeps the contract of [`NodeSelector`]. They differ in which members they prefer:
//!
//! | selector | prefers |
//! |---|---|
//! | [`Spread`] | other data centres, one member of each; all in turn. The default of `select` |
//! | [`LocalFirst`] | the local data centre, then as `Spread` |
//! | [`Nearest`] | the local data centre, then the others by their round trips |
//! | [`PowerOfTwo`] | of two at random, the one with fewer calls outstanding |
//! | [`Rendezvous`] | for one key always the same members, other than the local node |
//!
//! This module deliberately omits nested selectors (their interactions are hard to predict), and
//! caching of results (which would stop the rotation).

mod in_turn;
mod level_names;
mod load;
mod nearest;
mod picks;
mod power_of_two;
mod rendezvous;
mod spread;
#[cfg(test)]
mod tests;
mod topology;

pub use level_names::ParseConsistencyError;
pub use load::{Load, Outstanding};
pub use nearest::Nearest;
pub use picks::{IntoIter, Picks};
pub use power_of_two::PowerOfTwo;
pub use rendezvous::Rendezvous;
pub use spread::{LocalFirst, Spread};
pub use topology::{Candidate, Topology};

/// The items that only chinwag's own crates use, through [`crate::__driver`].
pub(crate) mod internal {
    pub use super::in_turn::InTurn;
}

use alloc::boxed::Box;
use core::fmt;
use core::ops::Range;

/// The number of picks that fit without a heap allocation. It covers `Three`, and `Quorum` in a
/// cluster of 16 nodes.
pub const PICKS_INLINE: usize = 8;

/// The number of members to select, and from which data centres. The local node is never selected,
/// but counts towards majorities.
///
/// Below, `total` is the number of nodes in the cluster and `len` the number in a data centre. Both
/// include the local node.
///
/// A level parses from its name, whatever its case, hyphens and underscores. With the feature
/// `serde`, it is read in the same way, and written as `"local_quorum"`.
///
/// ```
/// # use chinwag_core::select::Consistency;
/// assert_eq!("local-quorum".parse(), Ok(Consistency::LocalQuorum));
/// ```
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Consistency {
    /// No members. This level never fails.
    None,
    /// One other member.
    One,
    /// Two other members.
    Two,
    /// Three other members.
    Three,
    /// A majority of the cluster with the local node: `total / 2` others.
    Quorum,
    /// A majority of the local data centre with the local node: `len / 2` others of it.
    LocalQuorum,
    /// A majority of each data centre: `len / 2` others of the local one, `len / 2 + 1` of each
    /// other one.
    EachQuorum,
    /// All other members.
    All,
}

impl Consistency {
    /// Every level, in the order of declaration.
    pub const EVERY: [Self; 8] = [
        Self::None,
        Self::One,
        Self::Two,
        Self::Three,
        Self::Quorum,
        Self::LocalQuorum,
        Self::EachQuorum,
        Self::All,
    ];

    /// Returns the exact number of members that this level selects from the topology `on`.
    #[inline]
    pub fn required(self, on: &Topology) -> usize {
        match self {
            Self::None => 0,
            Self::One => 1,
            Self::Two => 2,
            Self::Three => 3,
            Self::Quorum => on.quorum(),
            Self::LocalQuorum => on.zone_quorum(on.local_zone()),
            Self::EachQuorum => on.zones().map(|zone| on.zone_quorum(zone)).sum(),
            Self::All => on.len(),
        }
    }
}

/// The reason why no members were selected.
#[derive(Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum SelectError {
    /// There are fewer other members than the level needs. Only `One`, `Two` and `Three` fail this
    /// way, because a majority of the live members always exists. Nothing is selected, and the
    /// rotation does not advance.
    #[error(
        "not enough live members: {required} needed besides this node, {live} there; \
         wait for them with `Node::wait_for`, or ask for fewer"
    )]
    NotEnoughNodes {
        /// The number of other live members.
        live: usize,
        /// The number of members that the level needs.
        required: usize,
    },
    /// A quorum level has picked nobody, and the caller does not count either: it is a guest, or no
    /// member of the group. A [`NodeSelector`] never returns this error.
    #[error("no quorum: the cluster, group or local data centre has no live member")]
    NoMembers,
    /// A quorum level has picked nobody, but the node may only have lost touch with the others. It
    /// is joining, is cut off, or has lost its last member by silence. `All` fails too, until the
    /// node has first joined. A [`NodeSelector`] never returns this error.
    #[error("no quorum: no member answers this node, so it is no majority by itself")]
    NoContact,
}

/// Writes the `Display` text, because a `main` that returns an error prints it with `Debug`.
impl fmt::Debug for SelectError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

/// A rule for choosing members.
///
/// Contract: on `Ok`, `out` holds exactly [`Consistency::required`] members of `on`, each once,
/// none of them the local node, and for `LocalQuorum` and `EachQuorum` as many of each data centre
/// as the level says. The selection fails only if there are not that many, and then `out` is empty.
/// The order within `out` means nothing.
///
/// A balanced call asks for `One`. If it cannot use that member, it also asks for `Two`, `Three`
/// and `All`, and tries their members in the order of `out`.
pub trait NodeSelector: Send + Sync {
    /// Clears `out` and fills it with the members of `on` that `level` asks for.
    ///
    /// # Errors
    /// [`SelectError::NotEnoughNodes`] if `on` has too few; `out` is then empty.
    fn select(&self, on: &Topology, level: Consistency, out: &mut Picks)
    -> Result<(), SelectError>;

    /// Returns whether a balanced call may pass over the selected member while that member fails
    /// or delays calls. The default is `false`, because a selector may choose a member for the data
    /// that it holds, as [`Rendezvous`] does. The other selectors of this module return `true`.
    fn allows_ejection(&self) -> bool {
        false
    }

    /// Returns the property for which the selector picks a single member.
    fn preference(&self) -> Preference {
        Preference::Unknown
    }
}

/// Lets a program choose its selector at run time. Other boxes are left out, because programs may
/// implement the trait for a box of their own type.
impl NodeSelector for Box<dyn NodeSelector + '_> {
    fn select(
        &self,
        on: &Topology,
        level: Consistency,
        out: &mut Picks,
    ) -> Result<(), SelectError> {
        (**self).select(on, level, out)
    }

    fn allows_ejection(&self) -> bool {
        (**self).allows_ejection()
    }

    fn preference(&self) -> Preference {
        (**self).preference()
    }
}

/// The property for which a selector picks a member. It tells a balanced call which other members
/// would do as well.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Preference {
    /// The selector does not say.
    Unknown,
    /// The member's data centre, within which the members take turns.
    DataCenter,
    /// The member's few outstanding calls.
    LowLoad,
    /// No property: all members take turns.
    Indifferent,
}

/// Returns `required` if the topology has at least that many other members, and an error otherwise.
#[inline]
fn feasible(on: &Topology, required: usize) -> Result<usize, SelectError> {
    let live = on.len();
    if required <= live {
        Ok(required)
    } else {
        Err(SelectError::NotEnoughNodes { live, required })
    }
}

/// Calls `take` with each range of member indices that `level` selects from, and the number of
/// members to select from that range.
#[inline]
fn for_each_range(
    on: &Topology,
    level: Consistency,
    mut take: impl FnMut(Range<usize>, usize),
) -> Result<(), SelectError> {
    let mut take_quorum = |zone| take(on.zone(zone), on.zone_quorum(zone));
    match level {
        Consistency::LocalQuorum => take_quorum(on.local_zone()),
        Consistency::EachQuorum => on.zones().for_each(take_quorum),
        _ => take(0..on.len(), feasible(on, level.required(on))?),
    }
    Ok(())
}
