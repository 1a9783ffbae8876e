//! Seeded values of many shapes, most of them near the limits of their types.

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet, VecDeque};
use std::hash::Hash;
use std::net::{Ipv6Addr, SocketAddr, SocketAddrV6};
use std::num::{NonZeroIsize, NonZeroUsize};
use std::ops::{Bound, Range, RangeInclusive};
use std::sync::Arc;
use std::time::Duration;

use chinwag_tokio::cluster::{Epoch, Stamp};
use chinwag_tokio::protocol::rng::Rng;
use chinwag_tokio::{Bytes, NodeId, Timestamp};

pub(super) struct Dice {
    rng: Rng,
    /// Whether a `usize` or an `isize` outside of 32 bits has been drawn.
    pub(super) has_wide: bool,
}

impl Dice {
    pub(super) fn new(seed: u64) -> Self {
        Self { rng: Rng::new(seed), has_wide: false }
    }

    pub(super) fn below(&mut self, bound: usize) -> usize {
        self.rng.index(bound)
    }

    /// Returns random bits, or a number at or beside a power of two, with either sign.
    fn bits(&mut self) -> [u8; 16] {
        let power = 1_i128 << [0, 7, 8, 15, 16, 31, 32, 63, 64, 126][self.below(10)];
        let near = (power + [-1, 0, 1][self.below(3)]) * [1, 1, -1][self.below(3)];
        let random = i128::from(self.rng.next_u64()) << 64 | i128::from(self.rng.next_u64());
        if self.below(4) == 0 { random } else { near }.to_le_bytes()
    }

    fn list<T: Draw, C: FromIterator<T>>(&mut self) -> C {
        (0..self.below(4)).map(|_| T::draw(self)).collect()
    }

    /// Returns entries whose keys differ, so that a map keeps every value that was drawn.
    fn entries<K: Draw + PartialEq, V: Draw, C: FromIterator<(K, V)>>(&mut self) -> C {
        let mut entries = Vec::<(K, V)>::new();
        for key in self.list::<K, Vec<K>>() {
            if entries.iter().all(|(other, _)| *other != key) {
                entries.push((key, V::draw(self)));
            }
        }
        entries.into_iter().collect()
    }
}

pub(super) trait Draw {
    fn draw(dice: &mut Dice) -> Self;
}

/// Implements `Draw` for each line of the form `[generics] type => |dice| value;`.
macro_rules! draw {
    ($([$($generics:tt)*] $type:ty => |$dice:pat_param| $value:expr;)*) => {$(
        impl<$($generics)*> Draw for $type {
            fn draw($dice: &mut Dice) -> Self {
                $value
            }
        }
    )*};
}

pub(super) use draw;

macro_rules! numbers {
    ($($type:ty)*) => {$(draw! {
        [] $type => |dice| Self::from_le_bytes(*dice.bits().first_chunk().expect("short enough"));
    })*};
}

numbers!(u8 u16 u32 u64 u128 i8 i16 i32 i64 i128 f32 f64);

macro_rules! sizes {
    ($($type:ty, $nonzero:ty: $narrow:ty, $wide:ty;)*) => {$(draw! {
        [] $type => |dice| {
            let is_any = dice.below(3) == 0;
            let value = if is_any { Draw::draw(dice) } else { <$narrow>::draw(dice).into() };
            dice.has_wide |= <$narrow as TryFrom<$wide>>::try_from(value).is_err();
            Self::try_from(value).expect("a 64-bit host")
        };
        [] $nonzero => |dice| Self::new(Draw::draw(dice)).unwrap_or(Self::new(1).expect("not 0"));
    })*};
}

sizes! {
    usize, NonZeroUsize: u32, u64;
    isize, NonZeroIsize: i32, i64;
}

draw! {
    [] () => |_| {};
    [] bool => |dice| dice.below(2) == 0;
    [] char => |dice| ['\0', 'a', 'é', '\u{ffff}', char::MAX][dice.below(5)];
    [] String => |dice| dice.list::<char, String>().repeat(dice.below(5));
    [] Bytes => |dice| dice.list::<u8, _>();
    [] Duration => |dice| Self::new(Draw::draw(dice), u32::draw(dice) % 1_000_000_000);
    [] SocketAddr => |dice| match Draw::draw(dice) {
        true => (<[u8; 4]>::draw(dice), u16::draw(dice)).into(),
        false => {
            let (ip, port, flow, scope): (u128, _, _, _) = Draw::draw(dice);
            SocketAddrV6::new(Ipv6Addr::from(ip), port, flow, scope).into()
        }
    };
    [] NodeId => |dice| Self::new(Draw::draw(dice));
    [] Epoch => |dice| Self::new(Draw::draw(dice));
    [] Stamp => |dice| Self { time: Timestamp::from_raw(Draw::draw(dice)), node: Draw::draw(dice) };
    [T: Draw] Option<T> => |dice| (dice.below(3) > 0).then(|| T::draw(dice));
    [T: Draw, E: Draw] Result<T, E> => |dice| Option::draw(dice).ok_or_else(|| E::draw(dice));
    [T: Draw] Bound<T> => |dice| Option::draw(dice).map_or(Self::Unbounded, Self::Excluded);
    [T: Draw] Range<T> => |dice| T::draw(dice)..T::draw(dice);
    [T: Draw] RangeInclusive<T> => |dice| T::draw(dice)..=T::draw(dice);
    [T: Draw] Box<T> => |dice| Self::new(T::draw(dice));
    [T: Draw] Arc<T> => |dice| Self::new(T::draw(dice));
    [T: Draw] Box<[T]> => |dice| dice.list::<T, _>();
    [T: Draw, const N: usize] [T; N] => |dice| std::array::from_fn(|_| T::draw(dice));
    [T: Draw] Vec<T> => |dice| dice.list::<T, _>();
    [T: Draw] VecDeque<T> => |dice| dice.list::<T, _>();
    [T: Draw + Ord] BTreeSet<T> => |dice| dice.list::<T, _>();
    [T: Draw + Hash + Eq] HashSet<T> => |dice| dice.list::<T, _>();
    [K: Draw + Ord, V: Draw] BTreeMap<K, V> => |dice| dice.entries::<K, V, _>();
    [K: Draw + Hash + Eq, V: Draw] HashMap<K, V> => |dice| dice.entries::<K, V, _>();
    [A: Draw, B: Draw] (A, B) => |dice| (A::draw(dice), B::draw(dice));
    [A: Draw, B: Draw, C: Draw, D: Draw] (A, B, C, D) =>
        |dice| (A::draw(dice), B::draw(dice), C::draw(dice), D::draw(dice));
}
