//! [`Phase`]: whether a replica votes on reads, and how that is stored and sent (docs/protocol.md
//! §6.3.11).

use std::collections::{BTreeMap, BTreeSet};

use chinwag::{Bytes, NodeId};

use crate::model::key::Key;

/// How far a replica has come since its storage was empty. It falls only if the storage is lost.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Phase {
    /// It has not caught up with other replicas yet.
    Joining,
    /// It is joining, and has taken a write while it knew of no other replica. So it may hold the
    /// only copy of an acknowledged write.
    Founding,
    /// It has caught up once. Replicas of releases without phases count as voting.
    #[default]
    Voting,
}

impl Phase {
    /// Returns the value of the metadata entry `store`. All values have one byte, so a change
    /// always fits.
    pub(crate) const fn as_str(self) -> &'static str {
        match self {
            Self::Joining => "j",
            Self::Founding => "f",
            Self::Voting => "1",
        }
    }

    /// Reads the first byte of a metadata entry or a header.
    pub(crate) fn parse(value: &[u8]) -> Self {
        match value.first() {
            Some(&(b'j' | BLANK)) => Self::Joining,
            Some(b'f') => Self::Founding,
            _ => Self::Voting,
        }
    }
}

/// The name of the header in which a replica says its phase. Beside a roster, the ids of the
/// leavers that are not removed yet follow.
pub(crate) const HEADER: &str = "store";

/// Stands for the phase in the header of a replica that is joining and holds nothing.
const BLANK: u8 = b'e';

/// Leavers in a header. They fit into the least room that a node may have for headers.
const WAITING_MAX: usize = 16;

/// Returns the header that goes with a roster.
pub(crate) fn header(phase: Phase, is_empty: bool, waiting: &[NodeId]) -> Vec<u8> {
    let is_blank = is_empty && phase == Phase::Joining;
    let mut header = if is_blank { vec![BLANK] } else { phase.as_str().as_bytes().to_vec() };
    if waiting.len() > WAITING_MAX {
        header.push(0);
    } else {
        header.extend(waiting.iter().flat_map(|node| node.get().to_le_bytes()));
    }
    header
}

/// Returns whether the sender of `header` is joining and holds nothing.
pub(crate) fn is_blank(header: &[u8]) -> bool {
    header.first() == Some(&BLANK)
}

/// Returns those of `left` that the sender of `header` has removed. A header that is not a whole
/// list of ids removes nobody.
pub(crate) fn removed(header: &[u8], left: &BTreeSet<NodeId>) -> BTreeSet<NodeId> {
    let (ids, rest) = header.get(1..).unwrap_or_default().as_chunks();
    if header.is_empty() || !rest.is_empty() || ids.len() > WAITING_MAX {
        return BTreeSet::new();
    }
    let is_waiting = |node: &NodeId| ids.contains(&node.get().to_le_bytes());
    left.iter().copied().filter(|node| !is_waiting(node)).collect()
}

/// The name of the mark. Another layout gets another name, so that an earlier release still opens
/// the storage.
pub(crate) const MARK: &str = "v1.join";

/// What a replica remembers of joining.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct JoinMark {
    pub(crate) phase: Phase,
    /// The last key that was copied of each keyspace whose copy is under way.
    pub(crate) copied: BTreeMap<String, Key>,
}

impl JoinMark {
    /// Returns the phase as one byte, and then each keyspace and key behind a length of two bytes.
    pub(crate) fn to_mark(&self) -> Bytes {
        let mut mark = self.phase.as_str().as_bytes().to_vec();
        for field in self.copied.iter().flat_map(|(name, key)| [name.as_bytes(), key.as_bytes()]) {
            let len = u16::try_from(field.len()).expect("names and keys are checked to be shorter");
            mark.extend(len.to_le_bytes());
            mark.extend(field);
        }
        mark.into()
    }

    /// Reads a mark; `None` if the bytes are none.
    pub(crate) fn from_mark(mark: &[u8]) -> Option<Self> {
        fn field<'a>(rest: &mut &'a [u8]) -> Option<&'a [u8]> {
            let (len, after) = rest.split_first_chunk()?;
            let (field, after) = after.split_at_checked(u16::from_le_bytes(*len).into())?;
            *rest = after;
            Some(field)
        }
        let phase = Phase::parse(mark);
        let mut rest = mark.strip_prefix(phase.as_str().as_bytes())?;
        let mut copied = BTreeMap::new();
        while !rest.is_empty() {
            let name = str::from_utf8(field(&mut rest)?).ok()?;
            copied.insert(name.to_owned(), Key::try_from(field(&mut rest)?).ok()?);
        }
        Some(Self { phase, copied })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_mark_has_fixed_bytes_and_damage_is_refused() {
        let key = Key::try_from(&b"key"[..]).expect("a key");
        let join = JoinMark { phase: Phase::Founding, copied: [("k".to_owned(), key)].into() };
        let mark = join.to_mark();
        assert_eq!(mark, &b"f\x01\0k\x03\0key"[..]);
        assert_eq!(JoinMark::from_mark(&mark), Some(join));
        assert_eq!(JoinMark::from_mark(b"1"), Some(JoinMark::default()));
        for len in (0..mark.len()).filter(|len| *len != 1) {
            assert_eq!(JoinMark::from_mark(&mark[..len]), None, "{len}");
        }
        assert_eq!(JoinMark::from_mark(b"x"), None);
    }

    /// docs/protocol.md §6.3.12.
    #[test]
    fn a_header_tells_waiting_leavers_from_removed_ones() {
        let ids: Vec<NodeId> = (1..=20).map(NodeId::new).collect();
        let left: BTreeSet<NodeId> = ids.iter().copied().collect();
        for (waiting, count) in [(0, 20), (3, 17), (WAITING_MAX, 4), (WAITING_MAX + 1, 0)] {
            let header = header(Phase::Joining, waiting == 3, &ids[..waiting]);
            assert_eq!(is_blank(&header), waiting == 3);
            assert_eq!(Phase::parse(&header), Phase::Joining);
            assert!(removed(&header, &left).iter().eq(&ids[20 - count..]), "{waiting}");
        }
        assert!(removed(b"", &left).is_empty() && removed(b"1abc", &left).is_empty());
    }
}
