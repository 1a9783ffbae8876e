//! Chooses at compile time how to search a field for too wide `usize` and `isize` values (its
//! *plan*), without any bound on the field's type.
//!
//! A macro writes `Of::<T>::TYPE.at::<0>().plan(..)` for each type argument that it sees. Method
//! resolution follows [`Deref`] from one *probe* (a candidate plan) to the next, until the bounds
//! of a `plan` hold:
//!
//! | probe | the type | the plan |
//! |---|---|---|
//! | [`AsKnown`] | has [`Widths`], also behind an alias | searches all of it |
//! | [`AsContainer`] | is a container of unknown or generic types | applies the argument's plan |
//! | [`AsCollection`] | is a list or a map of another crate | iterates over it |
//! | [`AsDerived`] | is generic, and derives `Layout` | does not compile if a number would be cut |
//! | [`AsUnknown`] | is any other, such as a type parameter | checks it if it is, say, a `usize` |
//!
//! All of these types are empty, and the closures only carry types: nothing calls them.

use std::marker::PhantomData;
use std::ops::Deref;
use std::sync::atomic::{AtomicIsize, AtomicUsize, Ordering};
use std::sync::{Mutex, RwLock};

use rkyv::collections::swiss_table as tables;
use rkyv::niche::niching::DefaultNiche;
use rkyv::{Archive, with};

use super::builtin::Holds;
use super::derived::{DerivedGeneric, refuse_cut};
use super::{Check, TooWide, Widths, check_exact, is_exact};

/// A strategy to search a `T` for too wide `usize` and `isize` values. rkyv's wrappers are plans
/// too, for the fields that they archive.
pub trait Plan<T: ?Sized> {
    /// Whether this plan can find a `usize` or `isize` in a `T`, as far as the compiler knows.
    const HAS_KNOWN: bool;

    /// Returns whether this plan can find any `usize` or `isize` in a `T`.
    fn has_any() -> bool;

    /// Fails with the first `usize` or `isize` in `value` that does not fit its archived width.
    fn check(value: &T) -> Result<(), TooWide>;
}

/// A marker for the type `T`, from which macro code starts to choose a plan.
pub struct Of<T: ?Sized>(PhantomData<T>);

impl<T: ?Sized> Of<T> {
    /// The only value of this marker type.
    pub const TYPE: Self = Self(PhantomData);

    /// Returns the first probe for type argument number `AT` of `T`.
    #[inline]
    pub fn at<const AT: usize>(&self) -> AsKnown<T, AT> {
        AsKnown(AsContainer(AsCollection(AsDerived(AsUnknown(PhantomData)))))
    }

    /// Returns the first probe for a field with `#[rkyv(with = W)]`.
    #[inline]
    pub fn with<W>(&self) -> WithKnown<T, W> {
        WithKnown(WithUnknown(PhantomData))
    }

    /// Returns the plan that looks no deeper into `T`. It checks `T` only if that is a `usize` or
    /// `isize`, or an `Option` or a `Vec` of one.
    #[inline]
    pub fn exact(self) -> Planned<T, Exact<0>> {
        Planned(PhantomData)
    }
}

/// A marker that the plan `P` was chosen for the type `T`.
pub struct Planned<T: ?Sized, P>(PhantomData<(P, T)>);

impl<T: ?Sized, P: Plan<T>> Planned<T, P> {
    /// Combines this plan with `Q`, the plan for another type argument of `T`.
    #[inline]
    pub fn and<Q>(self, _: Planned<T, Q>) -> Planned<T, (P, Q)> {
        Planned(PhantomData)
    }

    /// Returns the plan's check function, or `None` if it can find nothing in a `T`.
    #[inline]
    pub fn check(self) -> Check<T> {
        if P::has_any() { Some(P::check) } else { None }
    }
}

/// The first probe. It applies if `T` implements `Widths`.
pub struct AsKnown<T: ?Sized, const AT: usize>(AsContainer<T, AT>);
/// The second probe. It applies if `T` is a known container (`Holds`) of other types.
pub struct AsContainer<T: ?Sized, const AT: usize>(AsCollection<T, AT>);
/// The third probe. It applies if `T` is an iterable collection from another crate.
pub struct AsCollection<T: ?Sized, const AT: usize>(AsDerived<T, AT>);
/// The fourth probe. It applies if `T` is generic, and derives `Layout` without `#[message]`.
pub struct AsDerived<T: ?Sized, const AT: usize>(AsUnknown<T, AT>);
/// The last probe. It applies to every type, but checks only a `usize` or `isize`, or an `Option`
/// or a `Vec` of one.
pub struct AsUnknown<T: ?Sized, const AT: usize>(PhantomData<T>);

/// Defines a probe's `plan` method, and its `Deref` to the next probe. The syntax is
/// `probe [bounds] |type to descend into| plan, else next probe`.
macro_rules! probe {
    ($probe:ident [$($bounds:tt)*] |$item:ty| $plan:ty $(, else $next:ident)?) => {
        impl<T: ?Sized, const AT: usize> $probe<T, AT> where $($bounds)* {
            /// Returns this probe's plan. The closure is never called: its type supplies `P`, the
            /// plan of the type argument.
            #[inline]
            pub fn plan<P>(
                &self,
                _: impl FnOnce(Of<$item>) -> Planned<$item, P>,
            ) -> Planned<T, $plan> {
                Planned(PhantomData)
            }
        }

        $(impl<T: ?Sized, const AT: usize> Deref for $probe<T, AT> {
            type Target = $next<T, AT>;

            #[inline]
            fn deref(&self) -> &Self::Target {
                &self.0
            }
        })?
    };
}

probe!(AsKnown [T: Widths] |()| Whole<AT>, else AsContainer);
probe!(AsContainer [T: Holds<AT>] |<T as Holds<AT>>::Item| Each<AT, P>, else AsCollection);
probe!(AsCollection [Iterated<AT>: Plan<T>] |()| Iterated<AT>, else AsDerived);
probe!(AsDerived [Refusing: Plan<T>] |()| Refusing, else AsUnknown);
probe!(AsUnknown [] |()| Exact<AT>);

/// The first probe of a field with a wrapper. It applies if the wrapper `W` is a `Plan`.
pub struct WithKnown<T: ?Sized, W>(WithUnknown<T, W>);
/// The fallback probe of a field with an unknown wrapper. Such a wrapper chooses its own integer
/// widths, so the field is not searched.
pub struct WithUnknown<T: ?Sized, W>(PhantomData<(W, T)>);

impl<T: ?Sized, W: Plan<T>> WithKnown<T, W> {
    /// Returns the wrapper `W` as the field's plan.
    #[inline]
    pub fn plan(&self) -> Planned<T, W> {
        Planned(PhantomData)
    }
}

impl<T: ?Sized, W> WithUnknown<T, W> {
    /// Returns the plan that skips the field.
    #[inline]
    pub fn plan(&self) -> Planned<T, with::Skip> {
        Planned(PhantomData)
    }
}

impl<T: ?Sized, W> Deref for WithKnown<T, W> {
    type Target = WithUnknown<T, W>;

    #[inline]
    fn deref(&self) -> &Self::Target {
        &self.0
    }
}

/// The plan that searches the whole value through `Widths`. Like `Exact` and `Iterated`, it acts
/// only if `AT` is 0, so that a type with several arguments is searched once.
pub struct Whole<const AT: usize>;
/// The plan that checks the value only if [`check_exact`] knows its type.
pub struct Exact<const AT: usize>;
/// The plan that iterates over a collection, and searches each item.
pub struct Iterated<const AT: usize>;
/// The plan that applies `P` to each contained value of type argument number `AT`.
pub struct Each<const AT: usize, P>(PhantomData<P>);
/// The plan for a value that no code can search. It compiles only if there is nothing to find.
pub struct Refusing;

/// Implements `Plan`. The syntax is `[generics] plan, type [bounds]: has_known, |value| check;`.
/// After `has_known`, `or` adds the part of `has_any` that is no constant.
macro_rules! plans {
    ($([$($generics:tt)*] $plan:ty, $type:ty [$($bounds:tt)*]:
        $has_known:expr, $(or $has_more:expr,)? |$value:ident| $check:expr;)*) => {$(
        impl<$($generics)*> Plan<$type> for $plan where $($bounds)* {
            const HAS_KNOWN: bool = $has_known;

            #[inline]
            fn has_any() -> bool {
                <Self as Plan<$type>>::HAS_KNOWN $(|| $has_more)?
            }

            #[inline]
            fn check($value: &$type) -> Result<(), TooWide> {
                if <Self as Plan<$type>>::has_any() { $check } else { Ok(()) }
            }
        }
    )*};
}

plans! {
    [T: ?Sized, const AT: usize] Whole<AT>, T [T: Widths]:
        AT == 0 && T::HAS_ANY, |value| value.check();
    [T: ?Sized, const AT: usize] Exact<AT>, T []:
        false, or AT == 0 && is_exact::<T>(), |value| check_exact(value);
    [T, const AT: usize] Iterated<AT>, T
        [T: Archive<Archived: Collection>, for<'a> &'a T: IntoIterator<Item: Widths>]:
        AT == 0 && <&T as IntoIterator>::Item::HAS_ANY,
        |value| value.into_iter().try_for_each(|item| Widths::check(&item));
    [T: ?Sized, P, const AT: usize] Each<AT, P>, T [T: Holds<AT>, P: Plan<T::Item>]:
        P::HAS_KNOWN, or P::has_any(), |value| value.each(P::check);
    [T: ?Sized, P, Q] (P, Q), T [P: Plan<T>, Q: Plan<T>]:
        P::HAS_KNOWN || Q::HAS_KNOWN, or P::has_any() || Q::has_any(),
        |value| P::check(value).and_then(|()| Q::check(value));
    [T] Refusing, T [T: Archive<Archived: DerivedGeneric>]:
        { refuse_cut::<T::Archived>(); false }, |_value| Ok(());

    // Skip a poisoned lock: rkyv reports it when it serializes the value.
    [T] with::Lock, Mutex<T> [T: Widths]:
        T::HAS_ANY, |lock| lock.lock().map_or(Ok(()), |value| value.check());
    [T] with::Lock, RwLock<T> [T: Widths]:
        T::HAS_ANY, |lock| lock.read().map_or(Ok(()), |value| value.check());
    [O] with::AtomicLoad<O>, AtomicUsize []:
        true, |atomic| atomic.load(Ordering::Relaxed).check();
    [O] with::AtomicLoad<O>, AtomicIsize []:
        true, |atomic| atomic.load(Ordering::Relaxed).check();
}

/// Implements `Plan` for rkyv wrappers, by delegation. The syntax is `[generics] wrapper => plan;`.
macro_rules! wrappers {
    ($([$($generics:tt)*] $wrapper:ty => $plan:ty;)*) => {$(
        plans! {
            [T: ?Sized, $($generics)*] $wrapper, T [$plan: Plan<T>]:
                <$plan as Plan<T>>::HAS_KNOWN, or <$plan as Plan<T>>::has_any(),
                |value| <$plan as Plan<T>>::check(value);
        }
    )*};
}

wrappers! {
    [] with::Identity => Whole<0>;
    [] with::AsBox => Whole<0>;
    [] with::AsOwned => Whole<0>;
    [] with::AsVec => Whole<0>;
    [] with::Unshare => Whole<0>;
    [] with::Niche => Whole<0>;
    [] DefaultNiche => Whole<0>;
    [N: ?Sized] with::NicheInto<N> => Whole<0>;
    [W] with::Map<W> => Each<0, W>;
    [W, N: ?Sized] with::MapNiche<W, N> => Each<0, W>;
    [K, V] with::MapKV<K, V> => (Each<0, K>, Each<1, V>);
    [] with::Skip => Nothing;
    [] with::AsString => Nothing;
    [] with::AsUnixTime => Nothing;
    [] crate::message::with::AsText => Nothing;
    [C] crate::message::with::AsEncoded<C> => Nothing;
}

/// The plan that checks nothing, for values whose numbers are not archived as numbers. It works
/// because `Exact<AT>` does nothing unless `AT` is 0.
type Nothing = Exact<1>;

/// An archived collection that stores its items in their ordinary archived form.
pub trait Collection {}

impl<T> Collection for rkyv::vec::ArchivedVec<T> {}
impl<K> Collection for tables::ArchivedHashSet<K> {}
impl<K> Collection for tables::ArchivedIndexSet<K> {}
impl<K, V> Collection for tables::ArchivedHashMap<K, V> {}
impl<K, V> Collection for tables::ArchivedIndexMap<K, V> {}
