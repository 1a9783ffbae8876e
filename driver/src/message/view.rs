//! [`View`]: a message encoded with rkyv, which is validated once and then read in place.
//!
//! Validation also fails if a value is misaligned. So bytes that fail at `ALIGN` (16) are tried
//! again in a page-aligned allocation (`WIDE_ALIGN`).
#![allow(unsafe_code)] // See `Deref` and `Stop`.

use std::cmp::Ordering;
use std::fmt;
use std::hash::{Hash, Hasher};
use std::marker::PhantomData;
use std::num::NonZeroUsize;
use std::ops::Deref;
use std::sync::Arc;

use bytes::Bytes;
use rkyv::api::access_with_context;
use rkyv::api::high::HighDeserializer;
use rkyv::rancor::{Error, Failure};
use rkyv::validation::archive::ArchiveValidator;
use rkyv::validation::shared::SharedValidator;
use rkyv::validation::{ArchiveContext, Validator};
use rkyv::{Archive, Deserialize};

use crate::base::limits::DEPTH_MAX;
use crate::message::body::EncodeError;
use crate::message::cause;
use crate::message::malformed::{Fault, Malformed};
use crate::message::method::Payload;
use crate::message::sealed::Sealed;
use crate::message::width::Widths;

/// The alignment at which a message is read: that of `u128`, the widest primitive in an archive.
/// The root's own alignment is not enough, because the values that it points to may need more.
pub(crate) const ALIGN: usize = 16;

/// The alignment of the fallback copy, for messages that need more than `ALIGN`. It is a whole
/// page, because an archive does not say which alignment its nested values need.
const WIDE_ALIGN: usize = 4096;

/// An encoded message: validated once, and read in place through [`Deref`] as
/// [`Archived<T>`](rkyv::Archived). You receive one, or make one with [`View::of`].
///
/// A view is sent without being encoded again, and is a `T` on the wire. Declare `View<T>` as a
/// reply or a chunk, publish it to a topic, or send it as a request with [`ByView`](crate::ByView).
///
/// Cloning only increments a reference count. The bytes live as long as any clone does. So a
/// received view may keep a whole receive buffer alive: 16 KiB for a small message, or the message
/// with its attachments. [`View::detach`] and [`View::into_owned`] keep only the value.
///
/// A view is compared, hashed and displayed as its archived value is. `#[message(derive(..))]`
/// gives an archived type those traits. To print the value with `{:?}`, write `*view`.
///
/// A map in a view has archived keys. Look up a `String` key with a `&str`, and a `u64` with
/// `&ArchivedU64::from_native(7)`. Import that type from `chinwag::rkyv::primitive`. For
/// other keys, a `HashMap` has `get_with`, which takes your key and a function that compares it
/// with an archived one.
pub struct View<T: Archive> {
    bytes: Bytes,
    /// Whether `bytes` are known to be the view's own allocation.
    is_detached: bool,
    /// Makes the view `Send` and `Sync` exactly when an `Arc` of the archived value is.
    archived: PhantomData<Arc<T::Archived>>,
}

impl<T: Payload> View<T> {
    /// Validates `bytes` as an archive of `T` that ends where `bytes` end. It cannot tell from
    /// which type they were encoded, so read a stored view with [`View::from_stored`].
    ///
    /// Never panics. Fails when `bytes` are short, malformed, or nested deeper than [`DEPTH_MAX`].
    /// Bytes that are not aligned to 16 are copied first. Bytes from a connection are aligned, and
    /// are not copied. A type that points to a value with an alignment above 16 is also read from a
    /// copy, unless the bytes happen to be aligned well enough.
    ///
    /// A type that is itself aligned to more than 16 does not compile:
    ///
    /// ```compile_fail,E0080
    /// #[derive(rkyv::Archive, rkyv::Serialize)]
    /// #[rkyv(attr(repr(align(32))))]
    /// struct Wide(u64);
    /// let _ = chinwag::View::<Wide>::new(chinwag::Bytes::new());
    /// ```
    #[inline]
    pub fn new(bytes: Bytes) -> Result<Self, Malformed> {
        const { assert!(align_of::<T::Archived>() <= ALIGN, "a message is aligned to 16 at most") };
        let bytes = if is_at(&bytes, ALIGN) { bytes } else { aligned_copy::<ALIGN>(&bytes) };
        match Self::check(&bytes, DEPTH_MAX) {
            Ok(()) => Ok(Self { bytes, is_detached: false, archived: PhantomData }),
            Err(stop) => Self::realigned(&bytes, stop),
        }
    }

    /// Retries a failed validation on a page-aligned copy of `bytes`. rkyv's error does not say
    /// whether alignment was the cause, so malformed bytes are validated twice.
    #[cold]
    fn realigned(bytes: &Bytes, stop: Stop) -> Result<Self, Malformed> {
        let original = Original::Refused { bytes, stop };
        let bytes = checked_copy(original, Self::check, size_of::<T::Archived>())?;
        Ok(Self { bytes, is_detached: false, archived: PhantomData })
    }

    /// Encodes `value` into a view that can be kept, and sent any number of times.
    ///
    /// It only borrows the value, so it works under a lock. Release the lock before any `await`. A
    /// type without `#[message]` needs the trait `Widths`, which checks that each `usize` fits.
    ///
    /// ```
    /// # use std::sync::Mutex;
    /// # use chinwag::{Status, View};
    /// fn reply(names: &Mutex<Vec<String>>) -> Result<View<Vec<String>>, Status> {
    ///     Ok(View::of(&*names.lock().unwrap())?) // no clone of the strings
    /// }
    /// ```
    ///
    /// # Errors
    /// [`EncodeError`] if the value would not arrive equal: a `usize` does not fit, a field's
    /// wrapper fails, or the value is nested too deeply.
    pub fn of(value: &T) -> Result<Self, EncodeError>
    where
        T: Widths,
    {
        value.check().map_err(|error| EncodeError(error.into()))?;
        let packed = value.__pack().map_err(EncodeError)?;
        // A user's `Serialize` is safe code, and may write any bytes.
        Self::copied(&packed, 0).map_err(|error| EncodeError(error.into()))
    }

    /// Returns one flat copy of the view, which holds no receive buffer. That saves memory if many
    /// small views are kept. The copy is validated again. A view from here or from [`View::of`] is
    /// only cloned.
    ///
    /// Write `View::detach(&view)`. A method would hide one of that name on the archived type.
    #[must_use]
    pub fn detach(view: &Self) -> Self {
        if view.is_detached {
            return view.clone();
        }
        // Only a value that is aligned to more than a page can be invalid in the copy.
        let page_offset = view.bytes.as_ptr().addr() % WIDE_ALIGN;
        Self::copied(&view.bytes, page_offset).unwrap_or_else(|_| view.clone())
    }

    /// Validates a copy of `bytes`. If they need more than `ALIGN`, the copy begins `page_offset`
    /// bytes into a page.
    fn copied(bytes: &[u8], page_offset: usize) -> Result<Self, Malformed> {
        const { assert!(align_of::<T::Archived>() <= ALIGN, "a message is aligned to 16 at most") };
        let original = Original::Borrowed { bytes, page_offset };
        let bytes = checked_copy(original, Self::check, size_of::<T::Archived>())?;
        Ok(Self { bytes, is_detached: true, archived: PhantomData })
    }

    /// Validates `bytes` in place as an archive of `T`, nested at most `depth_max` deep.
    #[inline]
    fn check(bytes: &[u8], depth_max: NonZeroUsize) -> Result<(), Stop> {
        let archive = ArchiveValidator::with_max_depth(bytes, Some(depth_max));
        let mut validator = Validator::new(archive, SharedValidator::new());
        match access_with_context::<T::Archived, _, Error>(bytes, &mut validator) {
            Ok(_) => Ok(()),
            Err(error) => Err(Stop::of(error, bytes, &mut validator, depth_max)),
        }
    }
}

/// [`View::check`] for some type.
type Validate = fn(&[u8], NonZeroUsize) -> Result<(), Stop>;

/// The bytes that [`checked_copy`] copies.
enum Original<'a> {
    /// Bytes aligned to `ALIGN` whose validation has failed with `stop`. The copy keeps them alive,
    /// so that a request stays charged (see [`Copied`]).
    Refused { bytes: &'a Bytes, stop: Stop },
    /// Bytes that the copy must not keep alive, such as a receive buffer. If they need more than
    /// `ALIGN`, the copy begins `page_offset` bytes into a page.
    Borrowed { bytes: &'a [u8], page_offset: usize },
}

/// Returns a copy of `original` that has passed `check`. It is placed in a page-aligned allocation
/// only if validation fails at `ALIGN`. `len_min` is the size of the archived type.
fn checked_copy(
    original: Original<'_>,
    check: Validate,
    len_min: usize,
) -> Result<Bytes, Malformed> {
    let copy = match original {
        // No copy would be aligned better, so the bytes are malformed.
        Original::Refused { bytes, stop } if is_at(bytes, WIDE_ALIGN) => {
            return Err(explain(bytes, stop, check, len_min));
        }
        // This copy keeps `bytes` alive, so that a request stays charged to its budget.
        Original::Refused { bytes, .. } => aligned_copy::<WIDE_ALIGN>(bytes),
        Original::Borrowed { bytes, page_offset } => {
            let narrow_copy = copy_at::<ALIGN>(0, bytes);
            if check(&narrow_copy, DEPTH_MAX).is_ok() {
                return Ok(narrow_copy);
            }
            // The same offset within a page gives each value the alignment that it had before.
            copy_at::<WIDE_ALIGN>(page_offset, bytes)
        }
    };

    check(&copy, DEPTH_MAX).map_err(|stop| explain(&copy, stop, check, len_min))?;
    Ok(copy)
}

/// Copies `bytes` to `offset` bytes after the start of a new, aligned allocation.
fn copy_at<const ALIGN_OF: usize>(offset: usize, bytes: &[u8]) -> Bytes {
    let mut copy = rkyv::util::AlignedVec::<ALIGN_OF>::with_capacity(offset + bytes.len());
    copy.resize(offset, 0);
    copy.extend_from_slice(bytes);
    Bytes::from_owner(copy).slice(offset..)
}

/// Returns the error for `bytes`, whose validation has failed with `stop`.
fn explain(bytes: &[u8], stop: Stop, check: Validate, len_min: usize) -> Malformed {
    let len = bytes.len();
    // A failure at the depth limit has no position. Validating with one more level gives one,
    // unless the depth itself was the cause.
    let at = stop.at.or_else(|| check(bytes, DEPTH_MAX.saturating_add(1)).err()?.at);
    let fault = match at {
        _ if len < len_min => Fault::Short { len, len_min },
        Some(at) => Fault::Invalid { at, len, depth: stop.depth },
        None => Fault::TooDeep,
    };
    Malformed::of_archive(fault, stop.error)
}

impl<T: Payload<Archived: Deserialize<T, HighDeserializer<Error>>>> View<T> {
    /// Copies the message into the value that was sent.
    ///
    /// ```
    /// # fn handler(names: chinwag::View<Vec<String>>) -> Result<(), chinwag::Status> {
    /// let names: Vec<String> = names.into_owned()?;
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// A field's wrapper, such as [`AsText`](crate::with::AsText), rejects the received value.
    pub fn into_owned(self) -> Result<T, Malformed> {
        self.owned()
    }

    #[inline]
    pub(crate) fn owned(&self) -> Result<T, Malformed> {
        let read = || rkyv::deserialize::<T, Error>(&**self);
        match read() {
            Ok(value) => Ok(value),
            Err(error) => {
                Err(Malformed::undecodable("value", &cause::explain(&error, &|| drop(read()))))
            }
        }
    }
}

/// A failed validation: rkyv's error, and the position in the archive where it occurred.
struct Stop {
    error: Error,
    /// The byte offset of the innermost value being checked, or `None` at the depth limit.
    at: Option<usize>,
    /// The number of pointers between the root and that value.
    depth: usize,
}

impl Stop {
    /// Recovers the position of `error` from the `validator` that has failed. A failed validator
    /// stays inside the levels that it has entered. Entering more levels reveals where the
    /// innermost one begins, and how many remain until `depth_max`.
    #[cold]
    fn of(
        error: Error,
        bytes: &[u8],
        validator: &mut impl ArchiveContext<Failure>,
        depth_max: NonZeroUsize,
    ) -> Self {
        let start = bytes.as_ptr();
        // SAFETY: both pointers must lie in the archive that is validated, and both are its start.
        let enter = || unsafe { validator.push_subtree_range(start, start) }.ok();
        let mut levels = std::iter::from_fn(enter).take(depth_max.get());
        let at = levels.next().map(|range| range.end.saturating_sub(start.addr()));
        let left = at.map_or(0, |_| 1 + levels.count());
        Self { error, at, depth: depth_max.get().saturating_sub(left + 2) }
    }
}

impl<T: Archive> View<T> {
    /// Returns the message's underlying bytes. A byte field can be kept without a copy:
    /// `view.bytes().slice_ref(&view.body)`. It holds what the view holds; see [`View::detach`].
    pub fn bytes(&self) -> &Bytes {
        &self.bytes
    }
}

impl<T: Archive> Deref for View<T> {
    type Target = T::Archived;

    fn deref(&self) -> &T::Archived {
        // SAFETY: each constructor has validated these very bytes, at this very address,
        // as an archive of `T` whose root ends at their end. `Bytes` neither moves
        // nor changes what it holds while any handle to it lives, and offers no way to
        // write; `T::Archived: Portable` (from `Archive`) rules out interior mutability. So what
        // was valid then is valid now, for as long as `self` is borrowed.
        unsafe { rkyv::access_unchecked::<T::Archived>(&self.bytes) }
    }
}

impl<T: Archive> Clone for View<T> {
    fn clone(&self) -> Self {
        Self { bytes: self.bytes.clone(), is_detached: self.is_detached, archived: PhantomData }
    }
}

impl<T: Archive<Archived: PartialEq<U>>, U: ?Sized> PartialEq<U> for View<T> {
    fn eq(&self, other: &U) -> bool {
        **self == *other
    }
}

impl<T: Archive<Archived: Eq + PartialEq<Self>>> Eq for View<T> {}

impl<T: Archive<Archived: PartialOrd<U>>, U: ?Sized> PartialOrd<U> for View<T> {
    fn partial_cmp(&self, other: &U) -> Option<Ordering> {
        (**self).partial_cmp(other)
    }
}

impl<T: Archive<Archived: Ord + PartialOrd<Self>>> Ord for View<T> {
    fn cmp(&self, other: &Self) -> Ordering {
        (**self).cmp(other)
    }
}

impl<T: Archive<Archived: Hash>> Hash for View<T> {
    fn hash<H: Hasher>(&self, state: &mut H) {
        (**self).hash(state);
    }
}

impl<T: Archive<Archived: fmt::Display>> fmt::Display for View<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        (**self).fmt(f)
    }
}

/// Prints only the length, because archived types need not implement `Debug`. Print `*view` to see
/// the value.
impl<T: Archive> fmt::Debug for View<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "View({} bytes)", self.bytes.len())
    }
}

/// An aligned copy of a message. It holds the original bytes, so that a request stays charged
/// while its handler uses the copy (docs/protocol.md §5.12.4).
struct Copied<const ALIGN_OF: usize> {
    copy: rkyv::util::AlignedVec<ALIGN_OF>,
    _charged: Bytes,
}

impl<const ALIGN_OF: usize> AsRef<[u8]> for Copied<ALIGN_OF> {
    fn as_ref(&self) -> &[u8] {
        &self.copy
    }
}

#[inline]
fn is_at(bytes: &Bytes, align: usize) -> bool {
    bytes.as_ptr().addr().is_multiple_of(align)
}

#[cold]
fn aligned_copy<const ALIGN_OF: usize>(bytes: &Bytes) -> Bytes {
    let mut copy = rkyv::util::AlignedVec::<ALIGN_OF>::with_capacity(bytes.len());
    copy.extend_from_slice(bytes);
    Bytes::from_owner(Copied { copy, _charged: bytes.clone() })
}

#[cfg(test)]
mod tests;
