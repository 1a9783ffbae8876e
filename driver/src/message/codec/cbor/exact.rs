//! The *exact form* of CBOR, which preserves values that plain CBOR would change. It is valid CBOR
//! (RFC 8949), and differs from the plain form in four ways:
//!
//! - It begins with the tag of its [`Style`], which a plain decoder refuses.
//! - A unit is `undefined`.
//! - `Some` is written as a tag if its content is `null`, `undefined` or another such tag.
//! - Every list and map has an indefinite length.

pub(super) const LIST: u8 = 0x9f;
pub(super) const MAP: u8 = 0xbf;
pub(super) const END: u8 = 0xff;
pub(super) const NONE: u8 = 0xf6;
pub(super) const UNIT: u8 = 0xf7;
pub(super) const SOME: &[u8] = b"\xdachws";

/// The serde representation used for types that have a compact and a human-readable one, such as IP
/// addresses.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Style {
    Compact,
    Readable,
}

impl Style {
    pub(super) fn tag(self) -> &'static [u8] {
        match self {
            Self::Compact => b"\xdachwc",
            Self::Readable => b"\xdachwr",
        }
    }

    /// Splits the style's tag off `bytes`, and returns the style and the rest. Returns `None` for
    /// plain CBOR.
    pub(super) fn strip(bytes: &[u8]) -> Option<(Self, &[u8])> {
        let strip = |style: Self| Some((style, bytes.strip_prefix(style.tag())?));
        strip(Self::Compact).or_else(|| strip(Self::Readable))
    }
}
