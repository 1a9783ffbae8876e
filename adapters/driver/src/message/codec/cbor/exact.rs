//! The bytes of the exact form of CBOR. It is valid CBOR (RFC 8949), and differs from the plain
//! form in four ways:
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

/// The form that is asked of values which have two, such as addresses.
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

    /// Returns the style and the content of `bytes`, or `None` if they are plain CBOR.
    pub(super) fn strip(bytes: &[u8]) -> Option<(Self, &[u8])> {
        let strip = |style: Self| Some((style, bytes.strip_prefix(style.tag())?));
        strip(Self::Compact).or_else(|| strip(Self::Readable))
    }
}
