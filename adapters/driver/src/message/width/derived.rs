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
