//! Chooses at compile time how the value of a field is searched, with no bound on its type.
//!
//! A macro writes `Of::<T>::TYPE.at::<0>().plan(..)` for each type argument that it sees. Method
//! resolution follows [`Deref`] from one probe to the next, until the bounds of a `plan` hold:
//!
//! | probe | the type | the plan |
//! |---|---|---|
//! | [`AsKnown`] | has [`Widths`], also behind an alias | searches all of it |
//! | [`AsContainer`] | is a container of unknown or generic types | applies the argument's plan |
//! | [`AsCollection`] | is a list or a map of another crate | iterates over it |
//! | [`AsUnknown`] | is any other, such as a type parameter | compares its id with the numbers' |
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
use super::{Check, TooWide, Widths, check_exact, is_exact};

/// A way to search a `T`. rkyv's wrappers are plans too, for the fields that they archive.
pub trait Plan<T: ?Sized> {
    /// Returns whether a search can find anything.
    fn has_any() -> bool;

    /// Returns the first number that does not fit.
    fn check(value: &T) -> Result<(), TooWide>;
}

/// The type `T`, before a plan is chosen.
pub struct Of<T: ?Sized>(PhantomData<T>);

impl<T: ?Sized> Of<T> {
    /// The only value.
    pub const TYPE: Self = Self(PhantomData);

    /// Begins to probe the type argument number `AT`.
    #[inline]
    pub fn at<const AT: usize>(&self) -> AsKnown<T, AT> {
        AsKnown(AsContainer(AsCollection(AsUnknown(PhantomData))))
    }

    /// Begins to probe a field with `#[rkyv(with = W)]`.
    #[inline]
    pub fn with<W>(&self) -> WithKnown<T, W> {
        WithKnown(WithUnknown(PhantomData))
    }

    /// Ends the descent.
    #[inline]
    pub fn exact(self) -> Planned<T, Exact<0>> {
        Planned(PhantomData)
    }
}

/// The plan `P` for the type `T`.
pub struct Planned<T: ?Sized, P>(PhantomData<(P, T)>);

impl<T: ?Sized, P: Plan<T>> Planned<T, P> {
    /// Adds the plan for another type argument.
    #[inline]
    pub fn and<Q>(self, _: Planned<T, Q>) -> Planned<T, (P, Q)> {
        Planned(PhantomData)
    }

    /// Returns the search.
    #[inline]
    pub fn check(self) -> Check<T> {
        if P::has_any() { Some(P::check) } else { None }
    }
}

/// The first probe.
pub struct AsKnown<T: ?Sized, const AT: usize>(AsContainer<T, AT>);
/// The second probe.
pub struct AsContainer<T: ?Sized, const AT: usize>(AsCollection<T, AT>);
/// The third probe.
pub struct AsCollection<T: ?Sized, const AT: usize>(AsUnknown<T, AT>);
/// The last probe.
pub struct AsUnknown<T: ?Sized, const AT: usize>(PhantomData<T>);

/// `probe [its bounds] |the type that it descends into| plan, else the next probe`
macro_rules! probe {
    ($probe:ident [$($bounds:tt)*] |$item:ty| $plan:ty $(, else $next:ident)?) => {
        impl<T: ?Sized, const AT: usize> $probe<T, AT> where $($bounds)* {
            /// Returns the plan. The closure has that of the type argument.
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
probe!(AsCollection [Iterated<AT>: Plan<T>] |()| Iterated<AT>, else AsUnknown);
probe!(AsUnknown [] |()| Exact<AT>);

/// The first probe of a field with a wrapper.
pub struct WithKnown<T: ?Sized, W>(WithUnknown<T, W>);
/// The last one. A wrapper of the user's chooses its own widths, so its field is not searched.
pub struct WithUnknown<T: ?Sized, W>(PhantomData<(W, T)>);

impl<T: ?Sized, W: Plan<T>> WithKnown<T, W> {
    /// Returns the plan.
    #[inline]
    pub fn plan(&self) -> Planned<T, W> {
        Planned(PhantomData)
    }
}

impl<T: ?Sized, W> WithUnknown<T, W> {
    /// Returns the plan.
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

/// Searches the whole type. Like the next two, it does so once: as the plan of argument 0.
pub struct Whole<const AT: usize>;
/// Searches the type if [`check_exact`] knows it.
pub struct Exact<const AT: usize>;
/// Searches the items of a collection.
pub struct Iterated<const AT: usize>;
/// Applies `P` to the values of one type argument.
pub struct Each<const AT: usize, P>(PhantomData<P>);

/// `[generics] plan, type [bounds]: whether it has any, |value| search;`
macro_rules! plans {
    ($([$($generics:tt)*] $plan:ty, $type:ty [$($bounds:tt)*]:
        $has_any:expr, |$value:ident| $check:expr;)*) => {$(
        impl<$($generics)*> Plan<$type> for $plan where $($bounds)* {
            #[inline]
            fn has_any() -> bool {
                $has_any
            }

            #[inline]
            fn check($value: &$type) -> Result<(), TooWide> {
                if <Self as Plan<$type>>::has_any() { $check } else { Ok(()) }
            }
        }
    )*};
}

plans! {
    [T: ?Sized, const AT: usize] Whole<AT>, T [T: Widths]: AT == 0 && T::HAS_ANY, |it| it.check();
    [T: ?Sized, const AT: usize] Exact<AT>, T []: AT == 0 && is_exact::<T>(), |it| check_exact(it);
    [T, const AT: usize] Iterated<AT>, T
        [T: Archive<Archived: Collection>, for<'a> &'a T: IntoIterator<Item: Widths>]:
        AT == 0 && <&T as IntoIterator>::Item::HAS_ANY,
        |it| it.into_iter().try_for_each(|item| Widths::check(&item));
    [T: ?Sized, P, const AT: usize] Each<AT, P>, T [T: Holds<AT>, P: Plan<T::Item>]:
        P::has_any(), |it| it.each(P::check);
    [T: ?Sized, P, Q] (P, Q), T [P: Plan<T>, Q: Plan<T>]:
        P::has_any() || Q::has_any(), |it| P::check(it).and_then(|()| Q::check(it));

    // A poisoned lock is rkyv's to report.
    [T] with::Lock, Mutex<T> [T: Widths]:
        T::HAS_ANY, |it| it.lock().map_or(Ok(()), |it| it.check());
    [T] with::Lock, RwLock<T> [T: Widths]:
        T::HAS_ANY, |it| it.read().map_or(Ok(()), |it| it.check());
    [O] with::AtomicLoad<O>, AtomicUsize []: true, |it| it.load(Ordering::Relaxed).check();
    [O] with::AtomicLoad<O>, AtomicIsize []: true, |it| it.load(Ordering::Relaxed).check();
}

/// `[generics] wrapper => the plan that it follows;`
macro_rules! wrappers {
    ($([$($generics:tt)*] $wrapper:ty => $plan:ty;)*) => {$(
        plans! {
            [T: ?Sized, $($generics)*] $wrapper, T [$plan: Plan<T>]:
                <$plan as Plan<T>>::has_any(), |it| <$plan as Plan<T>>::check(it);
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

/// The plan for a value whose numbers do not reach the archive as numbers.
type Nothing = Exact<1>;

/// An archived collection, whose items are archived as they are.
pub trait Collection {}

impl<T> Collection for rkyv::vec::ArchivedVec<T> {}
impl<K> Collection for tables::ArchivedHashSet<K> {}
impl<K> Collection for tables::ArchivedIndexSet<K> {}
impl<K, V> Collection for tables::ArchivedHashMap<K, V> {}
impl<K, V> Collection for tables::ArchivedIndexMap<K, V> {}
