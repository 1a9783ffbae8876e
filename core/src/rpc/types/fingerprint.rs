//! The hashes that caller and handler compare before a call runs: a [`Fingerprint`], and optional
//! [`LayoutHashes`] (`docs/protocol.md` §5.2.5).

use alloc::vec::Vec;
use core::fmt;

use crate::layout::LayoutHash;

/// A hash of a method's request and reply layout. A call runs only if caller and handler have the
/// same fingerprint.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub struct Fingerprint {
    raw: u64,
    layouts: LayoutHashes,
}

impl Fingerprint {
    /// Returns the fingerprint with the value `raw`, and without hashes of deep layouts.
    pub const fn new(raw: u64) -> Self {
        Self { raw, layouts: LayoutHashes::NONE }
    }

    /// Returns the fingerprint as a number, which does not depend on its deep layouts.
    pub const fn get(self) -> u64 {
        self.raw
    }

    /// Returns the fingerprint with these hashes of deep layouts. They are sent once per
    /// connection, and the peer reads them with
    /// [`Connection::method_layouts`](crate::rpc::Connection::method_layouts).
    #[must_use]
    pub const fn with_layouts(self, layouts: LayoutHashes) -> Self {
        Self { layouts, ..self }
    }

    /// Returns the hashes of the deep layouts.
    pub const fn layouts(self) -> LayoutHashes {
        self.layouts
    }
}

impl fmt::Debug for Fingerprint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Fingerprint({:016x}", self.raw)?;
        self.layouts.iter().try_for_each(|(part, hash)| write!(f, ", {part} {hash}"))?;
        f.write_str(")")
    }
}

/// A typed part of a call, such as its request or its reply. The discriminants are the tags on the
/// wire.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum CallPart {
    /// The request.
    Request = 1,
    /// The reply.
    Reply = 2,
    /// The chunks that the caller sends.
    In = 3,
    /// The chunks that the handler sends.
    Out = 4,
    /// The handler's own error.
    Error = 5,
}

impl CallPart {
    const ALL: [Self; 5] = [Self::Request, Self::Reply, Self::In, Self::Out, Self::Error];
}

impl fmt::Display for CallPart {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Request => "request",
            Self::Reply => "reply",
            Self::In => "incoming chunk",
            Self::Out => "outgoing chunk",
            Self::Error => "error",
        })
    }
}

/// The hash of the deep layout (all fields and variants, at every depth) of each part of a method
/// whose layout is known.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct LayoutHashes([Option<LayoutHash>; CallPart::ALL.len()]);

impl LayoutHashes {
    /// The value without any hash.
    pub const NONE: Self = Self([None; CallPart::ALL.len()]);

    /// Returns these hashes, with the hash of `part` set to `hash`.
    #[must_use]
    pub const fn with(mut self, part: CallPart, hash: LayoutHash) -> Self {
        self.0[part as usize - 1] = Some(hash);
        self
    }

    /// Returns the hash of `part`, if its layout is known.
    pub const fn get(self, part: CallPart) -> Option<LayoutHash> {
        self.0[part as usize - 1]
    }

    /// Returns the parts for which both sides have a hash, and the hashes differ. A call is refused
    /// if there is any such part.
    pub fn differing(self, other: Self) -> impl Iterator<Item = CallPart> {
        let differs = move |(part, hash)| (other.get(part)? != hash).then_some(part);
        self.iter().filter_map(differs)
    }

    /// Returns the parts whose layout is known here and not to `other`.
    pub fn unknown_to(self, other: Self) -> impl Iterator<Item = CallPart> {
        self.iter().map(|(part, _)| part).filter(move |&part| other.get(part).is_none())
    }

    fn iter(self) -> impl Iterator<Item = (CallPart, LayoutHash)> {
        CallPart::ALL.into_iter().filter_map(move |part| Some((part, self.get(part)?)))
    }

    /// Appends a tag, a length and the layout hash for each part of the call (request, reply, …)
    /// that has one.
    pub(crate) fn encode(self, out: &mut Vec<u8>) {
        for (part, hash) in self.iter() {
            out.extend_from_slice(&[part as u8, 4]);
            out.extend_from_slice(&hash.to_bytes());
        }
    }

    /// Decodes the layout hashes at the end of a method's definition (`Intern` frame). Skips
    /// unknown and malformed entries.
    pub(crate) fn decode(mut bytes: &[u8]) -> Self {
        let mut hashes = Self::NONE;
        while let [tag, len, rest @ ..] = bytes
            && let Some((value, rest)) = rest.split_at_checked(usize::from(*len))
        {
            let part = CallPart::ALL.into_iter().find(|&part| part as u8 == *tag);
            if let Some((part, hash)) = part.zip(LayoutHash::from_bytes(value)) {
                hashes = hashes.with(part, hash);
            }
            bytes = rest;
        }
        hashes
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn hash(byte: u8) -> LayoutHash {
        LayoutHash::from_bytes(&[byte, 0, 0, 0]).expect("not zero")
    }

    #[test]
    fn hashes_are_tagged_and_unknown_bytes_are_skipped() {
        let reply = LayoutHashes::NONE.with(CallPart::Reply, hash(7));
        let mut bytes = Vec::new();
        reply.with(CallPart::Error, hash(9)).encode(&mut bytes);
        assert_eq!(bytes, [2, 4, 7, 0, 0, 0, 5, 4, 9, 0, 0, 0]);
        for (bytes, read) in [
            (&bytes[..], reply.with(CallPart::Error, hash(9))),
            (&bytes[..11], reply),
            (&[99, 1, 1, 2, 4, 7, 0, 0, 0], reply),
            (&[2, 3, 7, 0, 0], LayoutHashes::NONE),
            (&[2, 4, 0, 0, 0, 0], LayoutHashes::NONE),
            (&[], LayoutHashes::NONE),
        ] {
            assert_eq!(LayoutHashes::decode(bytes), read, "{bytes:?}");
        }
    }

    #[test]
    fn only_parts_that_both_know_can_differ() {
        let both = LayoutHashes::NONE.with(CallPart::Request, hash(1));
        let ours = both.with(CallPart::Reply, hash(2)).with(CallPart::In, hash(3));
        let theirs = both.with(CallPart::Reply, hash(4)).with(CallPart::Out, hash(5));
        assert!(ours.differing(theirs).eq([CallPart::Reply]));
        assert!(ours.unknown_to(theirs).eq([CallPart::In]));
    }
}
