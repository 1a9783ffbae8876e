//! Why a member is dead, and who saw it (`docs/protocol.md` §4.14).

use alloc::vec::Vec;
use core::fmt;

use crate::id::NodeId;

/// What a member was declared dead for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize), serde(rename_all = "snake_case"))]
#[non_exhaustive]
pub enum Cause {
    /// Its pings went unanswered for as long as is forgiven (`docs/protocol.md` §4.5).
    Silence = 0,
    /// Its process has ended: its host refuses connections to it.
    Refused = 1,
    /// Another run of the same id has taken its place: a later one, as a rule.
    Superseded = 2,
    /// An operator has removed it.
    Evicted = 3,
    /// It is in quarantine: most of what it sends and of what is sent to it gets lost
    /// (`docs/protocol.md` §4.16).
    Lossy = 4,
    /// Its link works one way only: it is heard, or it hears, and does not answer. It stays in
    /// quarantine until that is over.
    OneWay = 5,
    /// It is in quarantine: it fell silent and came back more than once.
    Flapping = 6,
}

impl Cause {
    /// The cause in lower case, as logs, the `agent` example and timelines have it.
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

    /// Whether a member that dies of it may be well soon, and comes back by itself once it has been
    /// well for long enough (`docs/protocol.md` §4.16).
    pub const fn is_quarantine(self) -> bool {
        matches!(self, Self::Lossy | Self::OneWay | Self::Flapping)
    }

    /// Its number on the wire (§2.5).
    pub(crate) const fn code(self) -> u8 {
        self as u8
    }

    /// The cause with this number; `None` for one of a later version.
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

/// How a run of a member ended.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize))]
#[non_exhaustive]
pub struct Death {
    /// The reason why the member was declared dead.
    pub cause: Cause,
    /// The members that saw it, at most [`ACCUSERS_MAX`](crate::membership::ACCUSERS_MAX): those
    /// whose probes failed, or whose connections were refused. Empty if the member's own next run
    /// said so, and where whoever passed the death on did not know.
    pub observers: Vec<NodeId>,
}

impl Death {
    /// A death for `cause` that `observers` saw.
    pub fn new(cause: Cause, observers: impl IntoIterator<Item = NodeId>) -> Self {
        Self { cause, observers: observers.into_iter().collect() }
    }
}

/// Whether the member `id` itself says that it is dead: it is in quarantine, and names itself as
/// the one who saw it (`docs/protocol.md` §4.16).
pub(crate) fn is_own_word(id: NodeId, cause: Option<Cause>, observers: &[NodeId]) -> bool {
    cause.is_some_and(Cause::is_quarantine) && observers == [id]
}

/// The cause, and who saw it: `refused, seen by 3 and 7`.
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
