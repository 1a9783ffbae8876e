//! Casts between a type parameter and the concrete type that it stands for. Unlike [`Any`], they
//! need no `'static` bound, which the serializers and fields of existing programs do not have.
//!
//! Each compares two constants, so an optimised build keeps only one branch.
//!
//! [`Any`]: std::any::Any
#![allow(unsafe_code)]

use std::any::TypeId;
use std::marker::PhantomData;
use std::mem::{ManuallyDrop, transmute_copy};
use std::num::{NonZeroIsize, NonZeroUsize};

/// A type without lifetimes, so that its [`TypeId`] identifies it completely.
///
/// # Safety
/// The type must have no lifetime at any depth, not even `'static`.
pub(super) unsafe trait Concrete: 'static {}

macro_rules! concrete {
    ($($type:ty),*) => {$(
        // SAFETY: no type of the list below has a lifetime.
        unsafe impl Concrete for $type {}
    )*};
}

concrete!(usize, isize, NonZeroUsize, NonZeroIsize, rkyv::rancor::Error);

// SAFETY: `Option` adds no lifetime.
unsafe impl<T: Concrete> Concrete for Option<T> {}

// SAFETY: `Vec` adds no lifetime.
unsafe impl<T: Concrete> Concrete for Vec<T> {}

/// Returns whether `T` is `C`.
#[inline]
fn is<T: ?Sized, C: Concrete>() -> bool {
    typeid::of::<T>() == TypeId::of::<C>()
}

/// A reference to a value of any type, like `&dyn Any`.
#[derive(Clone, Copy)]
pub(super) struct AnyRef<'a> {
    value: *const (),
    id: TypeId,
    lifetime: PhantomData<&'a ()>,
}

impl<'a> AnyRef<'a> {
    #[inline]
    pub(super) fn new<T: ?Sized>(value: &'a T) -> Self {
        Self { value: (&raw const *value).cast(), id: typeid::of::<T>(), lifetime: PhantomData }
    }

    /// Returns the value, if it is a `C`.
    #[inline]
    pub(super) fn to_concrete<C: Concrete>(self) -> Option<&'a C> {
        // SAFETY: the value has the type `C`, and is borrowed for `'a`.
        (self.id == TypeId::of::<C>()).then(|| unsafe { &*self.value.cast::<C>() })
    }
}

/// Returns `value` as a `T`, if `T` is `C`.
pub(super) fn from_concrete<T, C: Concrete>(value: C) -> Option<T> {
    // SAFETY: `T` and `C` are one type, and the original is not dropped.
    is::<T, C>().then(|| unsafe { transmute_copy::<C, T>(&ManuallyDrop::new(value)) })
}
