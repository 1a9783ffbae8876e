//! Converts ordinary errors to a [`Status`], so that `?` works on them in a handler.

#[cfg(feature = "std")]
extern crate std;

use alloc::boxed::Box;
use alloc::string::ToString;
use core::error::Error;

use crate::rpc::{Code, Status};
use crate::{clock, endpoint, guest, membership, rpc, seal, select};

/// The maximum number of an error's sources included in a status. A chain of sources can be a
/// cycle.
const SOURCES_MAX: usize = 16;

impl Status {
    /// Returns a status with [`Code::AppError`], whose message is the text of `error` and of its
    /// sources. The caller sees that text. An error that is a `Status` is returned as it is.
    ///
    /// `?` does this for `io::Error`, boxed errors and chinwag's own errors. For any other, such as
    /// `anyhow::Error`, write `.map_err(Status::from_error)?`.
    ///
    /// ```
    /// use chinwag_core::rpc::{Code, Status};
    ///
    /// let status = "x".parse::<u8>().map_err(Status::from_error).unwrap_err();
    /// assert_eq!(status.code, Code::AppError);
    /// assert_eq!(status.message, "invalid digit found in string");
    /// ```
    pub fn from_error(error: impl Into<Box<dyn Error + Send + Sync>>) -> Self {
        describe(&*error.into())
    }
}

fn describe(error: &(dyn Error + 'static)) -> Status {
    if let Some(status) = error.downcast_ref::<Status>() {
        return status.clone();
    }
    let mut message = error.to_string();
    let sources = core::iter::successors(error.source(), |&source| source.source());
    for text in sources.take(SOURCES_MAX).map(ToString::to_string) {
        // Many errors print their source themselves.
        if !message.contains(&text) {
            message = message + ": " + &text;
        }
    }
    Status::new(Code::AppError, message)
}

macro_rules! boxed {
    ($($error:ty),*) => {$(
        impl From<Box<$error>> for Status {
            fn from(error: Box<$error>) -> Self {
                describe(&*error)
            }
        }
    )*};
}

boxed!(dyn Error, dyn Error + Send, dyn Error + Send + Sync);

/// Implements `From` for [`Status`] with [`Status::from_error`].
macro_rules! into_status {
    ($($error:ty),* $(,)?) => {$(
        impl From<$error> for Status {
            fn from(error: $error) -> Self {
                Self::from_error(error)
            }
        }
    )*};
}

#[cfg(feature = "std")]
into_status!(std::io::Error, clock::TimeRangeError);

into_status!(
    clock::ParseStampError,
    clock::ParseTimestampError,
    clock::TooFarAhead,
    endpoint::NoConnection,
    guest::Malformed,
    membership::AdvertiseError,
    membership::BroadcastError,
    membership::ConfigError,
    membership::EvictError,
    membership::MetadataError,
    membership::SendError,
    rpc::ConfigError,
    rpc::HeadersError,
    seal::KeyError,
    seal::ParseKeyIdError,
    select::ParseConsistencyError,
    select::SelectError,
);
