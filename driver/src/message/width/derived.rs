//! Lets `#[derive(Layout)]` refuse a field whose `usize` or `isize` rkyv would cut. Without
//! `#[message]`, no code checks such a number when it is sent.

use std::marker::PhantomData;

use rkyv::primitive::FixedUsize;

use super::plan::Plan;

/// A marker for a field of the type `T`, which the rkyv wrapper `W` archives.
pub struct FieldOf<T: ?Sized, W>(PhantomData<(W, T)>);

impl<T: ?Sized, W: Plan<T>> FieldOf<T, W> {
    /// Whether the field can hold a number that its archive cannot.
    pub const MAY_BE_CUT: bool = W::HAS_KNOWN && FixedUsize::BITS < u64::BITS;
}

/// The fallback for a field that cannot be searched. An inherent constant hides this one.
pub trait Unsearched {
    /// Whether the field is known to hold a number that its archive cannot.
    const MAY_BE_CUT: bool = false;
}

impl<T: ?Sized, W> Unsearched for FieldOf<T, W> {}

/// The archive of a generic type that derives `Layout` without `#[message]`. A message or a service
/// that names such a type does not compile if a number in it would be cut:
///
/// ```compile_fail,E0080
/// use chinwag::messages::Body;
/// use chinwag::{Layout, message};
///
/// #[derive(rkyv::Archive, rkyv::Serialize, rkyv::Deserialize)]
/// #[rkyv(derive(Layout))]
/// struct Page<T>(Vec<T>);
///
/// #[message]
/// struct Sizes(Page<usize>);
///
/// _ = Sizes(Page(vec![5 << 30])).encode();
/// ```
pub trait DerivedGeneric {
    /// Whether a type argument brings a number into a field that its archive cannot hold.
    const MAY_BE_CUT: bool;
}

/// Stops the build if a number in a `T` would be cut.
pub(super) const fn refuse_cut<T: DerivedGeneric>() {
    assert!(
        !T::MAY_BE_CUT,
        "a `usize` or an `isize` in a type argument would be cut to 32 bits: put `#[message]` on \
         the generic type, which checks the number, or use `u32` or `i32`, which keeps the bytes"
    );
}
