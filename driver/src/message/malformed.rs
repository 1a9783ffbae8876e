//! [`Malformed`]: the error for bytes that are not the expected body.

use std::error::Error;
use std::fmt;

use chinwag_core::__driver::excerpt;

use crate::base::limits::DEPTH_MAX;

const NO_ARCHIVE: &str = "its bytes are no archive of the type that is expected";

/// The error for bytes that are not a valid body of the expected type.
///
/// Its `Display` text says where and why decoding stopped. That text is sent to the peer in a
/// [`Status`](crate::Status), so it reveals nothing about this process. With debug assertions,
/// `source` adds rkyv's own error, which includes memory addresses.
#[derive(Debug)]
pub struct Malformed {
    fault: Fault,
    found: Option<rkyv::rancor::Error>,
}

#[derive(Debug, thiserror::Error)]
pub(crate) enum Fault {
    /// The body has `len` bytes, fewer than the `len_min` that its outermost type needs.
    #[error("{NO_ARCHIVE}, which has at least {len_min} bytes, and not {len}")]
    Short { len: usize, len_min: usize },
    #[error(
        "it is nested too deeply: boxes, lists and maps may lie at most {} deep, so send a long \
         chain as one list",
        DEPTH_MAX.get() - 2
    )]
    TooDeep,
    /// Validation failed in the value that begins at byte `at`, `depth` pointers below the root.
    #[error(
        "{NO_ARCHIVE}: the value at byte {at} of {len}, at depth {depth}, has an invalid pointer, \
         length, variant or text"
    )]
    Invalid { at: usize, len: usize, depth: usize },
    /// A chunk arrived in a stream direction that carries none.
    #[error("nothing is streamed in this direction")]
    Unexpected,
    #[error("its bytes are not the {codec} that is expected: {why}")]
    Undecodable { codec: &'static str, why: String },
    #[error(
        "it was stored as a type with another layout, or by a build with other rkyv features; read \
         it as the type that it had then"
    )]
    OtherType,
}

impl Malformed {
    /// Creates the error for a failed rkyv validation. Keeps rkyv's error `found` only with debug
    /// assertions, because it is empty otherwise. Its type cannot be replaced, because programs
    /// name it in their bounds.
    pub(crate) fn of_archive(fault: Fault, found: rkyv::rancor::Error) -> Self {
        Self { fault, found: (size_of_val(&found) > 0).then_some(found) }
    }

    pub(crate) fn unexpected() -> Self {
        Self { fault: Fault::Unexpected, found: None }
    }

    pub(crate) fn of_other_type() -> Self {
        Self { fault: Fault::OtherType, found: None }
    }

    pub(crate) fn undecodable(codec: &'static str, why: &dyn fmt::Display) -> Self {
        // The full error may quote the whole body.
        let why = excerpt(why);
        Self { fault: Fault::Undecodable { codec, why }, found: None }
    }
}

impl fmt::Display for Malformed {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "malformed message: {}", self.fault)
    }
}

impl Error for Malformed {
    fn source(&self) -> Option<&(dyn Error + 'static)> {
        Some(self.found.as_ref().map_or(&self.fault, |found| found))
    }
}
