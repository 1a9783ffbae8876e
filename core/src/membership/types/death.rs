//! The cause of a member's death, and the members that observed it (`docs/protocol.md` §4.14).

use alloc::vec::Vec;
use core::fmt;

use crate::id::NodeId;

/// The reason why a member was declared dead.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize), serde(rename_all = "snake_case"))]
#[non_exhaustive]
pub enum Cause {
    /// The member answered no pings until its suspicion expired (`docs/protocol.md` §4.5).
    Silence = 0,
    /// The member's process has ended: its host refuses connections to it.
    Refused = 1,
    /// Another run of the same id, usually a restart, has replaced the member.
    Superseded = 2,
    /// An operator has removed the member.
    Evicted = 3,
    /// The member is in quarantine, because most packets to and from it are lost
    /// (`docs/protocol.md` §4.16).
    Lossy = 4,
    /// The member's link works in one direction only: it can send or receive, but not both. With
    /// quarantine on, it stays out until the link is repaired.
    OneWay = 5,
    /// The member is in quarantine, because it fell silent and returned more than once.
    Flapping = 6,
}

impl Cause {
    /// Returns the cause's lower-case name, as used in logs, timelines and the `agent` example.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Silence => "silence",
            Self::Refused => "refused",
            Self::Superseded => "superseded",
            Self::Evicted => "evicted",
            Self::Lossy => "lossy",
            Self::OneWay => "one_way",
            Self::Flapping => "flapping",
        }
    }

    /// Returns whether the cause is a bad link, which leads to quarantine. Such a member returns by
    /// itself once its link has been good for long enough (`docs/protocol.md` §4.16).
    pub const fn is_quarantine(self) -> bool {
        matches!(self, Self::Lossy | Self::OneWay | Self::Flapping)
    }

    /// Returns the cause's code on the wire (§2.5).
    pub(crate) const fn code(self) -> u8 {
        self as u8
    }

    /// Returns the cause with this wire code; `None` for an unknown code from a later version.
    pub(crate) const fn from_code(code: u8) -> Option<Self> {
        match code {
            0 => Some(Self::Silence),
            1 => Some(Self::Refused),
            2 => Some(Self::Superseded),
            3 => Some(Self::Evicted),
            4 => Some(Self::Lossy),
            5 => Some(Self::OneWay),
            6 => Some(Self::Flapping),
            _ => None,
        }
    }
}

impl fmt::Display for Cause {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

/// The cause of a member's death, and the members that observed it.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize))]
#[non_exhaustive]
pub struct Death {
    /// The reason why the member was declared dead.
    pub cause: Cause,
    /// The members whose probes failed or whose connections were refused, at most 8. For an
    /// eviction it is the evicting node, and for a quarantine the member itself. Empty if another
    /// run replaced the member, or if the node that reported the death did not know them.
    pub observers: Vec<NodeId>,
}

impl Death {
    /// Creates a death with this `cause` and these `observers`.
    pub fn new(cause: Cause, observers: impl IntoIterator<Item = NodeId>) -> Self {
        Self { cause, observers: observers.into_iter().collect() }
    }
}

/// Returns whether a death is the member `id`'s own announcement that it withdraws for a bad link:
/// it has such a cause, and `id` as its only reporter in `observers` (`docs/protocol.md` §4.16).
pub(crate) fn is_own_word(id: NodeId, cause: Option<Cause>, observers: &[NodeId]) -> bool {
    cause.is_some_and(Cause::is_quarantine) && observers == [id]
}

/// Formats the cause and the observers: `refused, seen by 3 and 7`.
impl fmt::Display for Death {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.cause.name())?;
        for (at, observer) in self.observers.iter().enumerate() {
            let gap = match at {
                0 => ", seen by ",
                at if at + 1 == self.observers.len() => " and ",
                _ => ", ",
            };
            write!(f, "{gap}{observer}")?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use alloc::string::ToString;

    use super::*;

    #[test]
    fn a_death_names_its_cause_and_observers() {
        let death = |cause, ids: &[u64]| Death::new(cause, ids.iter().copied().map(NodeId::new));
        assert_eq!(death(Cause::Superseded, &[]).to_string(), "superseded");
        assert_eq!(death(Cause::Silence, &[3]).to_string(), "silence, seen by 3");
        assert_eq!(death(Cause::Refused, &[3, 7]).to_string(), "refused, seen by 3 and 7");
        assert_eq!(death(Cause::Refused, &[3, 7, 9]).to_string(), "refused, seen by 3, 7 and 9");
    }

    #[test]
    fn every_cause_has_a_number() {
        for code in 0..=u8::MAX {
            let cause = Cause::from_code(code);
            assert_eq!(cause.is_some(), code < 7, "{code}");
            assert!(cause.is_none_or(|cause| cause.code() == code));
        }
    }
}
