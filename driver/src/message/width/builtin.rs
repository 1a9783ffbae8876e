//! [`Widths`] and [`Holds`] for the types that rkyv archives by itself.
#![expect(clippy::disallowed_types, reason = "the messages of users hold a `HashMap`")]

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet, VecDeque};
use std::marker::{PhantomData, PhantomPinned};
use std::mem::ManuallyDrop;
use std::ops::{Bound, Range, RangeFrom, RangeInclusive, RangeTo, RangeToInclusive};
use std::sync::{Arc, Weak};
use std::{ffi, net, num};

use chinwag_core::{clock, id};

use super::{TooWide, Widths, check_exact};

/// A container whose values of type argument number `AT` can be visited. For a map, 0 selects the
/// keys and 1 the values.
pub trait Holds<const AT: usize> {
    /// The type argument number `AT`.
    type Item: ?Sized;

    /// Calls `check` on each contained `Item`, and stops at the first error.
    fn each(&self, check: impl Fn(&Self::Item) -> Result<(), TooWide>) -> Result<(), TooWide>;
}

macro_rules! leaves {
    ($($type:ty),* $(,)?) => {$(impl Widths for $type {})*};
}

leaves! {
    (), bool, char, u8, u16, u32, u64, u128, i8, i16, i32, i64, i128, f32, f64,
    num::NonZeroU8, num::NonZeroU16, num::NonZeroU32, num::NonZeroU64, num::NonZeroU128,
    num::NonZeroI8, num::NonZeroI16, num::NonZeroI32, num::NonZeroI64, num::NonZeroI128,
    str, String, ffi::CStr, ffi::CString, bytes::Bytes, std::time::Duration,
    net::Ipv4Addr, net::Ipv6Addr, net::IpAddr, net::SocketAddr, net::SocketAddrV4,
    net::SocketAddrV6, std::ops::RangeFull, PhantomPinned,
    id::NodeId, id::Epoch, id::Incarnation, clock::Timestamp, clock::Stamp,
}

#[cfg(feature = "uuid")]
impl Widths for uuid::Uuid {}

impl<T: ?Sized> Widths for PhantomData<T> {}

/// The pointee is not searched in depth, because weak pointers form cycles.
impl<T: Widths + ?Sized> Widths for Weak<T> {
    const HAS_ANY: bool = T::HAS_ANY;

    fn check(&self) -> Result<(), TooWide> {
        self.upgrade().map_or(Ok(()), |value| check_exact(&*value))
    }
}

/// Implements `Holds` and `Widths` for a container. The syntax is
/// `[generics] type, name: index argument => iterable of its values, ..`.
macro_rules! container {
    (@holds [$($generics:tt)*] $type:ty, $this:ident, $at:tt $item:ident $items:expr) => {
        impl<$($generics)*> Holds<$at> for $type {
            type Item = $item;

            #[inline]
            fn each(&self, check: impl Fn(&$item) -> Result<(), TooWide>) -> Result<(), TooWide> {
                let $this = self;
                $items.into_iter().try_for_each(|item: &$item| check(item))
            }
        }
    };
    (@widths [$($generics:tt)*] $type:ty, $($at:tt $item:ident)+) => {
        impl<$($generics)*> Widths for $type where $($item: Widths),+ {
            const HAS_ANY: bool = $($item::HAS_ANY)||+;

            #[inline]
            fn check(&self) -> Result<(), TooWide> {
                $(if $item::HAS_ANY {
                    Holds::<$at>::each(self, $item::check)?;
                })+
                Ok(())
            }
        }
    };
    ($generics:tt $type:ty, $this:ident: $($at:tt $item:ident => $items:expr),+) => {
        $(container!(@holds $generics $type, $this, $at $item $items);)+
        container!(@widths $generics $type, $($at $item)+);
    };
}

container!([T][T], this: 0 T => this);
container!([T, const N: usize][T; N], this: 0 T => this);
container!([T] Vec<T>, this: 0 T => this);
container!([T] VecDeque<T>, this: 0 T => this);
container!([T] BTreeSet<T>, this: 0 T => this);
container!([T, S] HashSet<T, S>, this: 0 T => this);
container!([K, V] BTreeMap<K, V>, this: 0 K => this.keys(), 1 V => this.values());
container!([K, V, S] HashMap<K, V, S>, this: 0 K => this.keys(), 1 V => this.values());
container!([T] Option<T>, this: 0 T => this);
container!([T, E] Result<T, E>, this: 0 T => this, 1 E => this.as_ref().err());
container!([T: ?Sized] &T, this: 0 T => [*this]);
container!([T: ?Sized] Box<T>, this: 0 T => [&**this]);
container!([T: ?Sized] Arc<T>, this: 0 T => [&**this]);
container!([T: ?Sized + ToOwned] Cow<'_, T>, this: 0 T => [&**this]);
container!([T] ManuallyDrop<T>, this: 0 T => [&**this]);
container!([T] Range<T>, this: 0 T => [&this.start, &this.end]);
container!([T] RangeInclusive<T>, this: 0 T => [this.start(), this.end()]);
container!([T] RangeFrom<T>, this: 0 T => [&this.start]);
container!([T] RangeTo<T>, this: 0 T => [&this.end]);
container!([T] RangeToInclusive<T>, this: 0 T => [&this.end]);
container!([T] Bound<T>, this: 0 T => match this {
    Bound::Included(value) | Bound::Excluded(value) => Some(value),
    Bound::Unbounded => None,
});

/// Implements `Holds` and `Widths` for tuples of every length up to that of the given list.
macro_rules! tuples {
    ([$($at:tt $item:ident)*]) => {};
    ([$($at:tt $item:ident)*] $next_at:tt $next:ident $($rest:tt)*) => {
        container!(
            [$($item,)* $next] ($($item,)* $next,), this:
            $($at $item => [&this.$at],)* $next_at $next => [&this.$next_at]
        );
        tuples!([$($at $item)* $next_at $next] $($rest)*);
    };
}

tuples!([] 0 A 1 B 2 C 3 D 4 E 5 F 6 G 7 H 8 I 9 J 10 K 11 L 12 M);
