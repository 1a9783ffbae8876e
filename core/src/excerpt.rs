//! [`excerpt()`]: the part of a bad input that an error quotes.

use alloc::format;
use alloc::string::{String, ToString as _};
use core::fmt::Display;

/// The most characters of an excerpt. Every valid name fits, and so does a usual error of a parser.
const LEN_MAX: usize = 300;

/// Returns the text of `input`, with its middle replaced by `…` if it has over 300 characters.
///
/// Both ends stay, because a parser's error has its quotation in the middle, and its reason at the
/// end.
pub fn excerpt(input: impl Display) -> String {
    let text = input.to_string();
    let count = text.chars().count();
    if count <= LEN_MAX {
        return text;
    }

    let start: String = text.chars().take(LEN_MAX / 2 - 1).collect();
    let end: String = text.chars().skip(count - LEN_MAX / 2).collect();
    format!("{start}…{end}")
}
