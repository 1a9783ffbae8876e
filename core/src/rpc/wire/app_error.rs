//! [`AppError`]: an application's own error types, beside a [`Status`] (`docs/protocol.md` §5.5.5).

use alloc::format;
use alloc::string::{String, ToString};
use core::fmt;
use core::num::NonZeroUsize;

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

/// What the keys of headers begin with that carry an error. The header with just this key has the
/// hash of the error's deep layout, so every node that passes the error on passes its hash on too.
const PREFIX: &str = "error.";

/// How deeply an error's pointers may nest: as deeply as those of any message.
const DEPTH_MAX: NonZeroUsize = NonZeroUsize::new(64).expect("64 is not zero");

/// An error of a service's own, which its callers get back as what it was.
///
/// A handler returns it with `?` or `.into()`: it becomes a [`Status`] with [`Code::AppError`],
/// whose message is what the error prints. The caller asks the status for it with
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
/// It travels as a header of the failed answer, so it has to fit the headers that the caller takes
/// ([`Config::headers_len_max`](crate::rpc::Config::headers_len_max), 8 KiB by default): one that does
/// not ends the call as [`Code::TooLarge`]. Put long data in a reply, not in an error.
pub trait AppError:
    fmt::Display
    + Sized
    + Archive<
        Archived: for<'a> CheckBytes<HighValidator<'a, Error>>
                      + Deserialize<Self, HighDeserializer<Error>>,
    > + for<'a> Serialize<HighSerializer<AlignedVec, ArenaHandle<'a>, Error>>
{
    /// Its name on the wire, at most 249 bytes: never taken from the type, which may move. An error
    /// whose layout changes needs another one if size and alignment of its archive stay the same.
    const NAME: &'static str;

    /// Its deep layout: `Some(TypeLayout::of::<Self>())` for a type that derives
    /// [`Layout`](crate::layout::Layout). Where both ends have one and they differ,
    /// [`Status::app_error`] returns `None`. Default: none.
    const LAYOUT: Option<TypeLayout> = None;

    /// The hash of [`AppError::LAYOUT`]. `#[message]` replaces this with one that keeps the result.
    #[doc(hidden)]
    fn layout_hash() -> Option<LayoutHash> {
        Self::LAYOUT.map(TypeLayout::hash)
    }

    /// Why the value was not encoded. `#[message]` replaces this with one that names the field.
    #[doc(hidden)]
    fn __explain(&self, error: &Error) -> String {
        error.to_string()
    }
}

impl<E: AppError> From<E> for Status {
    fn from(error: E) -> Self {
        let bytes = match rkyv::to_bytes::<Error>(&error) {
            Ok(bytes) => bytes,
            Err(why) => {
                let why = error.__explain(&why);
                let why = format!("the handler's error was not encoded: {why} ({error})");
                return Self::new(Code::Internal, why);
            }
        };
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
    /// The handler's own error, if this is one of type `E`: of its name, with its layout, and
    /// valid. A handler that returns a failure of a call of its own returns the error in it as
    /// well.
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

    /// Adds the handler's own errors in this status to `headers`, beside which it is about to
    /// travel; other headers of a status came with it and end here.
    ///
    /// # Errors
    /// [`HeadersError`] if they do not fit.
    pub fn add_errors_to(&self, headers: &mut Headers) -> Result<(), HeadersError> {
        let mut errors = self.headers().iter().filter(|(key, _)| key.starts_with(PREFIX));
        errors.try_for_each(|(key, value)| headers.push(key, value))
    }
}

fn key<E: AppError>() -> String {
    format!("{PREFIX}{}", E::NAME)
}

/// A hash of the archive's size and alignment, and of rkyv's format in this build, so that another
/// layout is no error of this type instead of a wrong one.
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
