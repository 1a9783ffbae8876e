//! [`AppError`]: an application's own error types, carried in a [`Status`] (`docs/protocol.md`
//! §5.5.5).

use alloc::format;
use alloc::string::{String, ToString};
use core::fmt;
use core::num::NonZeroUsize;

use bytes::Bytes;
use rkyv::api::access_with_context;
use rkyv::api::high::{HighDeserializer, HighSerializer, HighValidator, deserialize};
use rkyv::bytecheck::CheckBytes;
use rkyv::rancor::Error;
use rkyv::ser::allocator::ArenaHandle;
use rkyv::util::AlignedVec;
use rkyv::validation::Validator;
use rkyv::validation::archive::ArchiveValidator;
use rkyv::validation::shared::SharedValidator;
use rkyv::{Archive, Deserialize, Serialize};

use crate::id::{fnv1a, fnv1a_from};
use crate::layout::{LayoutHash, TypeLayout};
use crate::rpc::types::headers::{Headers, HeadersError};
use crate::rpc::types::status::{Code, Status};

/// The prefix of the header keys that carry an application error. The header with exactly this key
/// holds the hash of the error's fields and variants, so a node that forwards the error forwards
/// its hash too.
const PREFIX: &str = "error.";

/// The empty header of an [outage](Status::is_outage). It has the prefix of errors, so that every
/// release forwards it.
const OUTAGE: &str = "error.chinwag.outage";

/// The maximum nesting depth of pointers in an archived error. It is the same as for messages.
const DEPTH_MAX: NonZeroUsize = NonZeroUsize::new(64).expect("64 is not zero");

/// A service's own error type, which callers receive as a typed value.
///
/// A handler returns it with `?` or `.into()`. It becomes a [`Status`] with [`Code::AppError`],
/// whose message is the error's `Display` text. The caller recovers the value with
/// [`Status::app_error`].
///
/// ```
/// use chinwag_core::rpc::{AppError, Code, Status};
/// use rkyv::{Archive, Deserialize, Serialize};
///
/// #[derive(Archive, Serialize, Deserialize, Debug, PartialEq)]
/// enum BankError {
///     NoAccount,
///     Overdrawn { missing: u64 },
/// }
///
/// impl AppError for BankError {
///     const NAME: &'static str = "bank";
/// }
///
/// impl std::fmt::Display for BankError { // or a derive of thiserror, displaydoc, …
///     fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
///         match self {
///             Self::NoAccount => write!(f, "there is no such account"),
///             Self::Overdrawn { missing } => write!(f, "{missing} are missing"),
///         }
///     }
/// }
///
/// let status: Status = BankError::Overdrawn { missing: 5 }.into();
/// assert_eq!((status.code, &*status.message), (Code::AppError, "5 are missing"));
/// assert_eq!(status.app_error(), Some(BankError::Overdrawn { missing: 5 }));
/// ```
///
/// The error travels in a header of the failed response, so it must fit the caller's
/// [`Config::headers_len_max`](crate::rpc::Config::headers_len_max), 8 KiB by default. A larger
/// error ends the call as [`Code::TooLarge`]. Put long data in a reply, not in an error.
pub trait AppError:
    fmt::Display
    + Sized
    + Archive<
        Archived: for<'a> CheckBytes<HighValidator<'a, Error>>
                      + Deserialize<Self, HighDeserializer<Error>>,
    > + for<'a> Serialize<HighSerializer<AlignedVec, ArenaHandle<'a>, Error>>
{
    /// The error's name on the wire, at most 249 bytes. It is explicit, so that the Rust type can
    /// be moved or renamed. Choose a new name if the layout changes while the archived size and
    /// alignment stay the same.
    const NAME: &'static str;

    /// The error's deep layout: `Some(TypeLayout::of::<Self>())` for a type that derives
    /// [`Layout`](crate::layout::Layout). If both ends have a layout and they differ,
    /// [`Status::app_error`] returns `None`. Default: none.
    const LAYOUT: Option<TypeLayout> = None;

    /// Returns the hash of [`AppError::LAYOUT`]. `#[message]` overrides this to cache the result.
    fn layout_hash() -> Option<LayoutHash> {
        Self::LAYOUT.map(TypeLayout::hash)
    }

    /// Returns the error's archive. `#[message]` overrides this to limit the depth of a recursive
    /// type.
    #[doc(hidden)]
    fn __to_bytes(&self) -> Result<Bytes, Error> {
        rkyv::to_bytes::<Error>(self).map(|bytes| Bytes::copy_from_slice(&bytes))
    }

    /// Returns text that explains why encoding failed. `#[message]` overrides this to name the
    /// field.
    #[doc(hidden)]
    fn __explain(&self, error: &Error) -> String {
        error.to_string()
    }
}

impl<E: AppError> From<E> for Status {
    fn from(error: E) -> Self {
        let bytes = match error.__to_bytes() {
            Ok(bytes) => bytes,
            Err(why) => {
                let why = error.__explain(&why);
                let why = format!("the handler's error was not encoded: {why} ({error})");
                return Self::new(Code::Internal, why);
            }
        };

        // The archive follows a hash of its size, alignment and format. Another header has the hash
        // of its fields and variants, if known. The caller ignores the error if a hash differs.
        let mut value = layout::<E>().to_le_bytes().to_vec();
        value.extend_from_slice(&bytes);
        let headers = Headers::new().with(&key::<E>(), &value);
        let headers = match E::layout_hash() {
            Some(hash) => headers.and_then(|headers| headers.with(PREFIX, &hash.to_bytes())),
            None => headers,
        };

        match headers {
            Ok(headers) => Self::new(Code::AppError, error.to_string()).with_headers(headers),
            Err(why) => Self::new(
                Code::TooLarge,
                format!("the handler's error `{}` has {} bytes: {why}", E::NAME, bytes.len()),
            ),
        }
    }
}

impl Status {
    /// Returns the handler's error, if this status carries a valid one with the name and layout of
    /// `E`. A handler that returns the status of a failed nested call forwards its error too.
    pub fn app_error<E: AppError>(&self) -> Option<E> {
        let (known, bytes) = self.headers().get(&key::<E>())?.split_first_chunk::<4>()?;
        let deep = self.headers().get(PREFIX).and_then(LayoutHash::from_bytes);
        let differs = deep.zip(E::layout_hash()).is_some_and(|(theirs, own)| theirs != own);
        if differs || u32::from_le_bytes(*known) != layout::<E>() {
            return None;
        }
        let mut aligned = AlignedVec::<16>::with_capacity(bytes.len());
        aligned.extend_from_slice(bytes);
        let archive = ArchiveValidator::with_max_depth(&aligned, Some(DEPTH_MAX));
        let mut validator = Validator::new(archive, SharedValidator::new());
        let archived =
            access_with_context::<E::Archived, _, Error>(&aligned, &mut validator).ok()?;
        deserialize::<E, Error>(archived).ok()
    }

    /// Returns whether the handler has failed because the store, the leases or the registry could
    /// not serve it. The request was not at fault, so it may succeed later. Check
    /// [`may_have_run`](Self::may_have_run) before you repeat it.
    ///
    /// The code does not show this, because it is usually `AppError`, as for the handler's own
    /// errors. The conversion of such an error into a `Status` sets the mark, as `?` in a handler
    /// does. A handler that returns the status of a nested call forwards it.
    pub fn is_outage(&self) -> bool {
        self.headers().get(OUTAGE).is_some()
    }

    /// Returns this status, marked as an [outage](Self::is_outage).
    #[must_use]
    pub fn in_outage(self) -> Self {
        match self.headers().clone().with(OUTAGE, &[]) {
            Ok(headers) => self.with_headers(headers),
            // The status has the mark already, or no room for it.
            Err(_) => self,
        }
    }

    /// Copies the headers that carry this status's application errors to `headers`, which will be
    /// sent with it. They replace those of the same name. The status's other headers are not
    /// forwarded.
    ///
    /// # Errors
    /// [`HeadersError`] if they do not fit. `headers` is then unchanged.
    pub fn add_errors_to(&self, headers: &mut Headers) -> Result<(), HeadersError> {
        let mut errors = Headers::new();
        for (key, value) in self.headers().iter().filter(|(key, _)| key.starts_with(PREFIX)) {
            // If a peer has repeated a key, `app_error` reads the first value.
            if errors.get(key).is_none() {
                errors.push(key, value)?;
            }
        }

        let mut all = headers.clone();
        errors.iter().try_for_each(|(key, value)| all.set(key, value))?;
        *headers = all;
        Ok(())
    }
}

fn key<E: AppError>() -> String {
    format!("{PREFIX}{}", E::NAME)
}

/// Returns a hash of the archived size and alignment of `E`, and of this build's rkyv format. An
/// error with another hash is ignored instead of being misread.
fn layout<E: AppError>() -> u32 {
    let parts = [
        size_of::<E::Archived>(),
        align_of::<E::Archived>(),
        super::hello::archive_format().into(),
    ];
    let hash =
        parts.iter().fold(fnv1a(&[]), |hash, part| fnv1a_from(hash, &(*part as u64).to_le_bytes()));
    (hash >> 32) as u32
}

#[cfg(test)]
mod tests;
