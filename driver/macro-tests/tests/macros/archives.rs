//! Tests that each archived body arrives equal, or that its call fails at the sender. The call
//! fails exactly if the body holds a `usize` or an `isize` that does not fit in 32 bits.
#![expect(clippy::type_complexity, reason = "deep types are the subject")]

mod draw;

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet, VecDeque};
use std::fmt::{self, Debug};
use std::net::SocketAddr;
use std::num::{NonZeroIsize, NonZeroUsize};
use std::ops::{Bound, Range, RangeInclusive};
use std::sync::Arc;
use std::time::Duration;

use chinwag_tokio::cluster::{Epoch, Stamp};
use chinwag_tokio::messages::Body;
use chinwag_tokio::{Bytes, Code, Layout, NodeId, Status, message, rkyv, service};

use self::draw::{Dice, Draw, draw};
use crate::cluster;

const SEEDS: u64 = 200;

#[message]
#[derive(Debug, PartialEq)]
struct Page<T> {
    items: Vec<T>,
}

#[message]
#[derive(Debug, PartialEq)]
enum Tree {
    Empty,
    Leaf(usize),
    Fork { weight: isize, children: Vec<Self> },
}

/// A type that derives rkyv's traits directly, without `#[message]`.
#[derive(rkyv::Archive, rkyv::Serialize, rkyv::Deserialize, Debug, PartialEq)]
#[rkyv(crate = rkyv, derive(Layout))]
struct Foreign(u8);

type Lengths = Vec<Option<(String, usize)>>;
type Both<T> = (T, Vec<isize>);

draw! {
    [T: Draw] Page<T> => |dice| Self { items: Draw::draw(dice) };
    [] Foreign => |dice| Self(Draw::draw(dice));
    [] Tree => |dice| match dice.below(4) {
        0 => Self::Empty,
        1 => Self::Fork { weight: Draw::draw(dice), children: Draw::draw(dice) },
        _ => Self::Leaf(Draw::draw(dice)),
    };
}

/// Returns the value of `seed`, and whether it must be refused.
fn drawn<T: Draw>(seed: u64) -> (T, bool) {
    let mut dice = Dice::new(seed);
    (T::draw(&mut dice), dice.has_wide)
}

/// Checks that the value of `seed` arrived equal, or was refused if it does not fit in 32 bits.
/// `part` names the part of the call in the failure message.
#[track_caller]
fn judge<T: Draw + Debug + PartialEq>(part: &str, seed: u64, arrived: Result<T, String>) {
    let (sent, is_wide) = drawn::<T>(seed);
    let case = format!("{part} of seed {seed}: {sent:?} became {arrived:?}");
    match arrived {
        // NaN is unequal to itself.
        Ok(value) => assert!(
            !is_wide && (value == sent || format!("{value:?}") == format!("{sent:?}")),
            "{case}"
        ),
        Err(why) => assert!(is_wide && why.contains("does not fit the 32 bits"), "{case}"),
    }
}

#[test]
#[should_panic(expected = "became Ok")]
fn the_judge_sees_a_value_that_was_cut() {
    for seed in 0..SEEDS {
        judge("a cast", seed, Ok(drawn::<usize>(seed).0 & 0xffff_ffff));
    }
}

/// Sends each shape as a field, in an error, and alone as a request and as a reply.
macro_rules! shapes {
    ($($name:ident: $type:ty,)*) => {$(
        mod $name {
            use super::*;

            #[message(app_error = "holder")]
            struct Holder {
                value: $type,
            }

            impl fmt::Display for Holder {
                fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                    f.write_str("a holder")
                }
            }

            struct Peer;

            #[service(name = "peer")]
            impl Peer {
                #[method(name = "take")]
                async fn take(&self, seed: u64, value: $type) {
                    judge("the request", seed, Ok(value));
                }

                #[method(name = "give", reply = $type)]
                async fn give(&self, seed: u64) -> $type {
                    drawn(seed).0
                }
            }

            #[tokio::test]
            async fn arrives_equal_or_is_not_sent() {
                let [one, two] = cluster().await;
                two.add_service(Peer).expect("added");
                let peer = PeerClient(one.client(2));
                for seed in 0..SEEDS {
                    let holder = Holder { value: drawn(seed).0 };
                    let sent = holder.encode().map_err(|why| why.to_string());
                    let view = sent.map(|bytes| Holder::receive(bytes).expect("valid"));
                    judge("a field", seed, view.map(|it| it.into_owned().expect("read").value));

                    let status = Status::from(holder);
                    let error = status.app_error::<Holder>().map(|it| it.value);
                    judge("an error", seed, error.ok_or(status.message));

                    if let Err(status) = peer.take(seed, drawn(seed).0).await {
                        assert!(status.never_sent() && status.code == Code::Internal, "{status}");
                        judge::<$type>("the request", seed, Err(status.message));
                    }

                    let reply = peer.give(seed).await.map(|it| it.into_owned().expect("read"));
                    judge("the reply", seed, reply.map_err(|status| status.message));
                }
            }
        }
    )*};
}

shapes! {
    integers: ((u8, u16, u32, u64), (i8, i16, i32, i64), u128, i128),
    others: ((f32, f64), (bool, char, String, ()), Option<Option<()>>, (Duration, SocketAddr)),
    own: (HashMap<NodeId, Stamp>, Epoch, Bytes, usize),
    alone: usize,
    nonzero: (NonZeroUsize, Option<NonZeroIsize>),
    nested: Result<Vec<Option<Box<isize>>>, [Arc<usize>; 2]>,
    lists: (VecDeque<usize>, Box<[isize]>, BTreeSet<usize>, HashSet<NonZeroUsize>),
    maps: (BTreeMap<(isize, bool), f32>, BTreeMap<Option<()>, Vec<usize>>),
    hashed: HashMap<Vec<usize>, HashMap<(), isize>>,
    ranges: (Range<usize>, RangeInclusive<isize>, Bound<usize>, Range<u64>),
    aliases: (Lengths, Both<u8>),
    generic: (Page<usize>, Page<Page<(u8, NonZeroUsize)>>, Page<Tree>, Page<Foreign>),
    recursive: Option<Tree>,
    beside_foreign: Vec<(Foreign, Result<Foreign, Lengths>)>,
}
