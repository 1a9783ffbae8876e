//! The layouts of rkyv's and chinwag's archived types. The strings in this file are hashed, so they
//! are part of the wire format.

use alloc::format;
use core::ffi::CStr;
use core::marker::{PhantomData, PhantomPinned};
use core::mem::ManuallyDrop;
use core::num::{NonZeroI8, NonZeroU8};

use rkyv::boxed::ArchivedBox;
use rkyv::collections::btree_map::ArchivedBTreeMap;
use rkyv::collections::btree_set::ArchivedBTreeSet;
use rkyv::collections::swiss_table::{
    ArchivedHashMap, ArchivedHashSet, ArchivedIndexMap, ArchivedIndexSet,
};
use rkyv::collections::util::Entry;
use rkyv::niche::niched_option::NichedOption;
use rkyv::niche::option_box::ArchivedOptionBox;
use rkyv::niche::{niching, option_nonzero as niched};
use rkyv::rc::{ArchivedRc, ArchivedRcWeak};
use rkyv::traits::ArchivePointee;
use rkyv::{net, ops, primitive, tuple};

use super::{Description, Layout};
use crate::{clock, id};

macro_rules! leaves {
    ($($type:ty => $kind:literal),* $(,)?) => {$(
        impl Layout for $type {
            fn describe() -> Description {
                Description::new($kind)
            }
        }
    )*};
}

leaves! {
    () => "()", bool => "bool", primitive::ArchivedChar => "char",
    u8 => "u8", primitive::ArchivedU16 => "u16", primitive::ArchivedU32 => "u32",
    primitive::ArchivedU64 => "u64", primitive::ArchivedU128 => "u128",
    i8 => "i8", primitive::ArchivedI16 => "i16", primitive::ArchivedI32 => "i32",
    primitive::ArchivedI64 => "i64", primitive::ArchivedI128 => "i128",
    primitive::ArchivedF32 => "f32", primitive::ArchivedF64 => "f64",

    NonZeroU8 => "nonzero u8", NonZeroI8 => "nonzero i8",
    primitive::ArchivedNonZeroU16 => "nonzero u16", primitive::ArchivedNonZeroI16 => "nonzero i16",
    primitive::ArchivedNonZeroU32 => "nonzero u32", primitive::ArchivedNonZeroI32 => "nonzero i32",
    primitive::ArchivedNonZeroU64 => "nonzero u64", primitive::ArchivedNonZeroI64 => "nonzero i64",
    primitive::ArchivedNonZeroU128 => "nonzero u128",
    primitive::ArchivedNonZeroI128 => "nonzero i128",

    niched::ArchivedOptionNonZeroU8 => "u8 or none",
    niched::ArchivedOptionNonZeroU16 => "u16 or none",
    niched::ArchivedOptionNonZeroU32 => "u32 or none",
    niched::ArchivedOptionNonZeroU64 => "u64 or none",
    niched::ArchivedOptionNonZeroU128 => "u128 or none",
    niched::ArchivedOptionNonZeroI8 => "i8 or none",
    niched::ArchivedOptionNonZeroI16 => "i16 or none",
    niched::ArchivedOptionNonZeroI32 => "i32 or none",
    niched::ArchivedOptionNonZeroI64 => "i64 or none",
    niched::ArchivedOptionNonZeroI128 => "i128 or none",
    niching::DefaultNiche => "default", niching::Zero => "zero", niching::NaN => "NaN",
    niching::Null => "null", niching::Bool => "bool",

    rkyv::string::ArchivedString => "string", str => "str",
    rkyv::ffi::ArchivedCString => "C string", CStr => "C str",
    rkyv::time::ArchivedDuration => "duration",
    net::ArchivedIpv4Addr => "IPv4 address", net::ArchivedIpv6Addr => "IPv6 address",
    net::ArchivedIpAddr => "IP address", net::ArchivedSocketAddr => "socket address",
    net::ArchivedSocketAddrV4 => "IPv4 socket address",
    net::ArchivedSocketAddrV6 => "IPv6 socket address",
    ops::ArchivedRangeFull => "full range", PhantomPinned => "()",

    id::ArchivedNodeId => "node id", id::ArchivedEpoch => "epoch",
    id::ArchivedIncarnation => "incarnation",
    clock::ArchivedTimestamp => "timestamp", clock::ArchivedStamp => "stamp",
}

#[cfg(feature = "uuid")]
leaves! { uuid::Uuid => "UUID" }

/// Implements `Layout` for container types. Each entry is
/// `[generics] type => kind, how<Child>(step), ...;`, where `how` is `inline` or `pointee`.
macro_rules! containers {
    ($([$($generics:tt)*] $type:ty => $kind:expr $(, $how:ident<$of:ty>($step:literal))*;)*) => {$(
        impl<$($generics)*> Layout for $type {
            fn describe() -> Description {
                Description::new($kind)$(.$how::<$of>($step))*
            }
        }
    )*};
}

containers! {
    [T: ?Sized + 'static] PhantomData<T> => "()";
    [T: Layout, const N: usize] [T; N] => format!("array of {N}"), inline<T>("[]");
    [T: Layout] [T] => "slice", inline<T>("[]");
    [T: Layout] rkyv::vec::ArchivedVec<T> => "list", pointee<T>("[]");
    [T: Layout] rkyv::option::ArchivedOption<T> => "option", inline<T>("?");
    [T: Layout, N: Layout + ?Sized] NichedOption<T, N> =>
        "niched option", inline<T>("?"), inline<N>("(niche)");
    [T: Layout, E: Layout] rkyv::result::ArchivedResult<T, E> =>
        "result", inline<T>("(ok)"), inline<E>("(error)");

    [T: Layout + ArchivePointee + ?Sized] ArchivedBox<T> => "box", pointee<T>("*");
    [T: Layout + ArchivePointee + ?Sized] ArchivedOptionBox<T> => "box or none", pointee<T>("*");
    [T: Layout + ArchivePointee + ?Sized, F: 'static] ArchivedRc<T, F> =>
        "shared", pointee<T>("*");
    [T: Layout + ArchivePointee + ?Sized, F: 'static] ArchivedRcWeak<T, F> =>
        "weak", pointee<T>("*");

    [K: Layout, V: Layout] Entry<K, V> => "entry", inline<K>("[key]"), inline<V>("[value]");
    [K: Layout, V: Layout] ArchivedHashMap<K, V> =>
        "hash map", pointee<K>("[key]"), pointee<V>("[value]");
    [K: Layout, V: Layout] ArchivedIndexMap<K, V> =>
        "index map", pointee<K>("[key]"), pointee<V>("[value]");
    [K: Layout, V: Layout, const E: usize] ArchivedBTreeMap<K, V, E> =>
        format!("B-tree map of order {E}"), pointee<K>("[key]"), pointee<V>("[value]");
    [K: Layout] ArchivedHashSet<K> => "hash set", pointee<K>("[]");
    [K: Layout] ArchivedIndexSet<K> => "index set", pointee<K>("[]");
    [K: Layout, const E: usize] ArchivedBTreeSet<K, E> =>
        format!("B-tree set of order {E}"), pointee<K>("[]");

    [T: Layout] ops::ArchivedRange<T> => "range", inline<T>("[]");
    [T: Layout] ops::ArchivedRangeInclusive<T> => "inclusive range", inline<T>("[]");
    [T: Layout] ops::ArchivedRangeFrom<T> => "range from", inline<T>("[]");
    [T: Layout] ops::ArchivedRangeTo<T> => "range to", inline<T>("[]");
    [T: Layout] ops::ArchivedRangeToInclusive<T> => "inclusive range to", inline<T>("[]");
    [T: Layout] ops::ArchivedBound<T> => "bound", inline<T>("?");
}

impl<T: Layout> Layout for ManuallyDrop<T> {
    fn describe() -> Description {
        T::describe()
    }
}

macro_rules! tuples {
    ($($name:ident($($item:ident)*))*) => {$(
        impl<$($item: Layout),*> Layout for tuple::$name<$($item),*> {
            fn describe() -> Description {
                let tuple = Description::new("tuple");
                $(
                    let step = format!(".{}", tuple.children.len());
                    let tuple = tuple.inline::<$item>(&step);
                )*
                tuple
            }
        }
    )*};
}

tuples! {
    ArchivedTuple1(A) ArchivedTuple2(A B) ArchivedTuple3(A B C) ArchivedTuple4(A B C D)
    ArchivedTuple5(A B C D E) ArchivedTuple6(A B C D E F) ArchivedTuple7(A B C D E F G)
    ArchivedTuple8(A B C D E F G H) ArchivedTuple9(A B C D E F G H I)
    ArchivedTuple10(A B C D E F G H I J) ArchivedTuple11(A B C D E F G H I J K)
    ArchivedTuple12(A B C D E F G H I J K L) ArchivedTuple13(A B C D E F G H I J K L M)
}
