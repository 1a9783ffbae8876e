//! [`JoinMark`]: whether a replica is *joining*, that is, still catching up before it may vote, and
//! how far it has copied (PROTOCOL.md §6.4.6).
//!
//! D is added to the roster, and restarts before it has caught up. The roster lists D, so without
//! this mark (a metadata record of the storage), D would vote at once. The mark says "joining" from
//! a new storage's first start until the replica may vote, and again whenever it loses its vote.
//!
//! A joining replica first copies each keyspace from a voter, in key order. The mark also has the
//! last copied key, so that the copy goes on from there after a restart.
//!
//! The [glossary](crate::glossary) defines the other terms.

use std::collections::BTreeMap;

use chinwag::Bytes;

use crate::model::key::Key;

/// The name of the storage record (mark) that holds the join progress. A new layout needs a new
/// name, so that an earlier release can still open the storage.
pub(crate) const MARK: &str = "v1.join";

/// A replica's saved join progress: whether it is still joining, and where each copy resumes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct JoinMark {
    pub(crate) is_joining: bool,
    /// The last copied key of each keyspace whose initial copy is unfinished.
    pub(crate) copied: BTreeMap<String, Key>,
}

impl JoinMark {
    /// Encodes the join progress: one byte for the phase, then each keyspace name and key, each
    /// prefixed with a two-byte length.
    pub(crate) fn to_mark(&self) -> Bytes {
        let mut mark = vec![if self.is_joining { b'j' } else { b'1' }];
        for field in self.copied.iter().flat_map(|(name, key)| [name.as_bytes(), key.as_bytes()]) {
            let len = u16::try_from(field.len()).expect("names and keys are checked to be shorter");
            mark.extend(len.to_le_bytes());
            mark.extend(field);
        }
        mark.into()
    }

    /// Decodes the join progress, or returns `None` if the bytes are invalid. Release 0.1.2 writes
    /// the phase `f` for a replica that has accepted writes alone. That replica is joining if
    /// `has_met_others`, and otherwise a voter.
    pub(crate) fn from_mark(mark: &[u8], has_met_others: bool) -> Option<Self> {
        let (phase, mut rest) = mark.split_first()?;
        let is_joining = match phase {
            b'j' => true,
            b'f' => has_met_others,
            b'1' => false,
            _ => return None,
        };

        let mut copied = BTreeMap::new();
        while !rest.is_empty() {
            let name = str::from_utf8(split_field(&mut rest)?).ok()?;
            let key = Key::try_from(split_field(&mut rest)?).ok()?;
            copied.insert(name.to_owned(), key);
        }
        Some(Self { is_joining, copied })
    }
}

/// Removes a field with its two-byte length from the front of `rest`, and returns the field.
/// Returns `None` if the bytes end too early.
fn split_field<'a>(rest: &mut &'a [u8]) -> Option<&'a [u8]> {
    let (len, after) = rest.split_first_chunk()?;
    let (field, after) = after.split_at_checked(u16::from_le_bytes(*len).into())?;
    *rest = after;
    Some(field)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_mark_has_fixed_bytes_and_damage_is_refused() {
        let key = Key::try_from(&b"key"[..]).expect("a key");
        let join = JoinMark { is_joining: true, copied: [("k".to_owned(), key)].into() };
        let mark = join.to_mark();
        assert_eq!(mark, &b"j\x01\0k\x03\0key"[..]);
        assert_eq!(JoinMark::from_mark(&mark, false), Some(join));
        for len in (0..mark.len()).filter(|len| *len != 1) {
            assert_eq!(JoinMark::from_mark(&mark[..len], false), None, "{len}");
        }
        let is_joining = |mark, has_met| Some(JoinMark::from_mark(mark, has_met)?.is_joining);
        assert_eq!([is_joining(b"1", true), is_joining(b"x", true)], [Some(false), None]);
        assert_eq!([is_joining(b"f", false), is_joining(b"f", true)], [Some(false), Some(true)]);
    }
}
