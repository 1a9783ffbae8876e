//! Finds the `usize` and `isize` values that an archive cannot hold. rkyv casts them to 32 bits
//! without a check, so they are checked before it sees them.
//!
//! | where the number is | what checks it |
//! |---|---|
//! | in a field of a `#[message]` type | the type's `Serialize`, with [`check_field`] |
//! | in another body of a method that a macro declares | the method's `__check_*` functions |
//! | alone, or in one `Option` or `Vec`, as any body | `Body::encode`, with [`check_exact`] |
//! | in a value that becomes a view | `View::of`, with [`Widths`] |
//! | in a field of another type that derives `Layout` | the compiler, with [`derived`] |
//!
//! No bound on a body or a field may require [`Widths`], since types of other crates lack it. So
//! [`plan`] finds out at compile time how much of a type can be searched.

use std::any::TypeId;
use std::num::{NonZeroIsize, NonZeroUsize};

use rkyv::primitive::{FixedIsize, FixedUsize};
use rkyv::rancor;

use crate::message::cast::AnyRef;
use crate::message::{cast, cause};

mod builtin;
pub(crate) mod derived;
pub(crate) mod plan;

/// The error for a `usize` or `isize` value that does not fit its narrower archived type.
#[derive(Clone, Copy, Debug, thiserror::Error)]
#[error(
    "{}the `{from}` {value} does not fit the {bits} bits that it has in a message: use `{wide}`",
    .field.map(|field| format!("in `{field}`, ")).unwrap_or_default(),
    bits = FixedUsize::BITS
)]
pub struct TooWide {
    field: Option<&'static str>,
    value: i128,
    /// The name of the number's type. `wide` names the type to use instead, which holds all values.
    from: &'static str,
    wide: &'static str,
}

/// A function that searches a `T` for a `usize` or `isize` that is too wide to archive. It is
/// `None` if there is nothing to check in `T`.
pub type Check<T> = Option<fn(&T) -> Result<(), TooWide>>;

/// A type in which [`View::of`](crate::View::of) can find each `usize` and `isize` that does not
/// fit its archived width. `#[message]` types and the standard types implement it.
///
/// For a type that derives rkyv's traits itself, write `impl Widths for Mine {}`. That checks
/// nothing, so do it only if the type holds no such number.
#[diagnostic::on_unimplemented(
    message = "`{Self}` cannot be searched for a `usize` that is too large to send",
    note = "put `#[message]` on it, or put it into a field of a message",
    note = "if it is your own type and holds no `usize` or `isize`, write an empty `impl Widths`"
)]
pub trait Widths {
    /// Whether the type can contain a `usize` or `isize` to check.
    #[doc(hidden)]
    const HAS_ANY: bool = false;

    /// Fails with the first `usize` or `isize` that does not fit its archived width. A `#[message]`
    /// type checks only its type parameters here, because its `Serialize` checks the rest.
    #[doc(hidden)]
    #[inline]
    fn check(&self) -> Result<(), TooWide> {
        Ok(())
    }
}

macro_rules! numbers {
    ($($type:ident as $plain:ty => $fixed:ty, $wide:literal;)*) => {
        $(impl Widths for $type {
            const HAS_ANY: bool = true;

            #[inline]
            fn check(&self) -> Result<(), TooWide> {
                let value = <$plain>::from(*self);
                if <$fixed>::try_from(value).is_ok() {
                    return Ok(());
                }
                let from = stringify!($type);
                Err(TooWide { field: None, value: value as i128, from, wide: $wide })
            }
        })*

        #[cfg_attr(not(debug_assertions), inline(always))]
        fn is_exact_id(id: TypeId) -> bool {
            $(id == TypeId::of::<$type>() || id == TypeId::of::<Option<$type>>()
                || id == TypeId::of::<Vec<$type>>())||*
        }

        #[cfg_attr(not(debug_assertions), inline(always))]
        fn check_any(value: AnyRef<'_>) -> Result<(), TooWide> {
            $(
                let one = value.to_concrete::<$type>();
                let optional = value.to_concrete::<Option<$type>>().into_iter().flatten();
                let listed = value.to_concrete::<Vec<$type>>().into_iter().flatten();
                one.into_iter().chain(optional).chain(listed).try_for_each(Widths::check)?;
            )*
            Ok(())
        }
    };
}

numbers! {
    usize as usize => FixedUsize, "u64";
    isize as isize => FixedIsize, "i64";
    NonZeroUsize as usize => FixedUsize, "NonZeroU64";
    NonZeroIsize as isize => FixedIsize, "NonZeroI64";
}

/// Returns whether `T` is one of the types that [`check_exact`] checks.
#[inline]
pub(super) fn is_exact<T: ?Sized>() -> bool {
    is_exact_id(typeid::of::<T>())
}

/// Checks `value` if `T` is exactly a pointer-sized integer, or an `Option` or a `Vec` of one. Any
/// other type passes.
#[inline]
pub(super) fn check_exact<T: ?Sized>(value: &T) -> Result<(), TooWide> {
    if is_exact::<T>() { check_any(AnyRef::new(value)) } else { Ok(()) }
}

/// Runs the width `check` on `value`. Passes if there is no check.
#[inline]
pub(crate) fn check<T: ?Sized>(check: Check<T>, value: &T) -> Result<(), TooWide> {
    match check {
        Some(check) => check(value),
        None => Ok(()),
    }
}

/// Runs the width check `search` on `value`. An error names `field`, unless it already names a
/// nested field.
#[inline]
pub fn check_named<T: ?Sized>(
    search: Check<T>,
    value: &T,
    field: &'static str,
) -> Result<(), TooWide> {
    match check(search, value) {
        Ok(()) => Ok(()),
        Err(found) => Err(TooWide { field: found.field.or(Some(field)), ..found }),
    }
}

/// Runs the width check `search` on a field, for a serializer whose error type is `E`. It can only
/// fail if `E` is `rancor::Error`, which chinwag uses: a bound on `E` would break programs that
/// serialize a message generically.
#[inline]
pub fn check_field<T: ?Sized, E>(
    search: Check<T>,
    value: &T,
    field: &'static str,
) -> Result<(), E> {
    match check_named(search, value, field) {
        Ok(()) => Ok(()),
        Err(found) => refuse(&found),
    }
}

#[cold]
fn refuse<E>(found: &TooWide) -> Result<(), E> {
    cause::in_field(found.field.unwrap_or_default());
    let error: rancor::Error = cause::fail(TooWide { field: None, ..*found });
    cast::from_concrete(error).map_or(Ok(()), Err)
}
