//! Decides which members a guest asks for their views, and which of them it takes as its source
//! (`docs/protocol.md` §5.15.6 to §5.15.8).

use alloc::vec::Vec;
use core::net::SocketAddr;
use core::time::Duration;

use crate::endpoint::BACKOFF_MIN;
use crate::id::NodeId;
use crate::membership::{Cause, Member, Snapshot, State};

/// The longest pause in the search for the larger side of a partition. Its members may be dead.
const LARGER_SIDE_PAUSE_MAX: Duration = Duration::from_mins(1);

/// How good a member is as a source, the best first (§5.15.7).
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Rank {
    /// It has joined other members.
    Joined,
    /// It knows no other member, and looks for none.
    Alone,
    /// It is joining or cut off.
    Isolated,
}

/// A possible source, judged by the whole view that it has sent.
#[derive(Clone, Copy, Debug)]
pub struct Candidate {
    live: usize,
    is_isolated: bool,
}

impl Candidate {
    /// Describes the sender of `offered`, the snapshot of a [`View`](super::View). `is_isolated`
    /// says whether any of its chunks was [marked so](super::is_isolated).
    pub fn new(offered: &Snapshot, is_isolated: bool) -> Self {
        Self { live: offered.live(), is_isolated }
    }

    /// Returns how good the member is as a source.
    pub fn rank(self) -> Rank {
        if self.is_isolated {
            Rank::Isolated
        } else if self.live <= 1 {
            Rank::Alone
        } else {
            Rank::Joined
        }
    }

    /// Returns whether a guest whose view is `current` should move to this member (§5.15.8).
    pub fn is_on_larger_side(self, current: &Snapshot) -> bool {
        self.rank() == Rank::Joined && self.live > current.live()
    }
}

/// Returns the addresses that a guest asks while its `source` is joining or cut off (§5.15.6).
pub fn alternatives(view: &Snapshot, source: Option<NodeId>) -> Vec<SocketAddr> {
    // A source that is cut off takes the others for dead, sooner or later.
    let gone = view.gone().iter().map(|gone| &gone.member);
    let dead = gone.filter(|member| member.state == State::Dead);
    let others = view.members().iter().chain(dead).filter(|member| Some(member.id) != source);
    others.map(|member| member.addr).collect()
}

/// Returns the members that others have declared dead because they did not answer. A guest may
/// still reach them.
pub fn silent_members(view: &Snapshot) -> impl Iterator<Item = &Member> {
    view.gone().iter().map(|gone| &gone.member).filter(|member| has_died_by_silence(member))
}

fn has_died_by_silence(member: &Member) -> bool {
    let Some(death) = &member.death else { return false };
    // A member in quarantine has declared its own death.
    let is_quarantined = death.observers.contains(&member.id);
    matches!(death.cause, Cause::Silence | Cause::OneWay) && !is_quarantined
}

/// The [`silent_members`] of a view, if they outnumber the live ones. They may be the larger side
/// of a partition (§5.15.8).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SilentMajority(Vec<SocketAddr>);

impl SilentMajority {
    /// Returns `None` unless `view` has more silent members than live ones.
    pub fn of(view: &Snapshot) -> Option<Self> {
        let addrs = Vec::from_iter(silent_members(view).map(|member| member.addr));
        (addrs.len() > view.live()).then_some(Self(addrs))
    }

    /// Returns the endless sequence of addresses to ask, each with the pause that follows if the
    /// guest does not move there. The member that died last comes first.
    pub fn attempts(&self) -> impl Iterator<Item = (SocketAddr, Duration)> {
        let double = |pause: &Duration| Some(LARGER_SIDE_PAUSE_MAX.min(2 * *pause));
        let pauses = core::iter::successors(Some(BACKOFF_MIN), double);
        self.0.iter().copied().rev().cycle().zip(pauses)
    }
}

#[cfg(test)]
mod tests;
