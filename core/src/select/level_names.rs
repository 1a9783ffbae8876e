//! The names of the [`Consistency`] levels in settings and on command lines.

use alloc::string::String;
use core::fmt;
use core::str::FromStr;

use super::Consistency;
use crate::excerpt;

/// The error for a text that is not the name of a [`Consistency`] level.
#[derive(Clone, PartialEq, Eq, thiserror::Error)]
#[error(
    "{text:?} is no consistency level: write none, one, two, three, quorum, local_quorum, \
     each_quorum or all"
)]
#[non_exhaustive]
pub struct ParseConsistencyError {
    text: String,
}

/// Writes the `Display` text, because a `main` that returns an error prints it with `Debug`.
impl fmt::Debug for ParseConsistencyError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

impl FromStr for Consistency {
    type Err = ParseConsistencyError;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let is_named = |level: &Self| letters(name(*level)).eq(letters(text));
        let level = Self::EVERY.into_iter().find(is_named);
        level.ok_or_else(|| ParseConsistencyError { text: excerpt(text) })
    }
}

#[cfg(feature = "serde")]
impl serde::Serialize for Consistency {
    fn serialize<S: serde::Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        to.serialize_str(name(*self))
    }
}

#[cfg(feature = "serde")]
impl<'de> serde::Deserialize<'de> for Consistency {
    fn deserialize<D: serde::Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        String::deserialize(from)?.parse().map_err(serde::de::Error::custom)
    }
}

const fn name(level: Consistency) -> &'static str {
    match level {
        Consistency::None => "none",
        Consistency::One => "one",
        Consistency::Two => "two",
        Consistency::Three => "three",
        Consistency::Quorum => "quorum",
        Consistency::LocalQuorum => "local_quorum",
        Consistency::EachQuorum => "each_quorum",
        Consistency::All => "all",
    }
}

/// Returns `text` in lower case, without hyphens and underscores.
fn letters(text: &str) -> impl Iterator<Item = u8> {
    text.bytes().filter(|byte| !b"-_".contains(byte)).map(|byte| byte.to_ascii_lowercase())
}
