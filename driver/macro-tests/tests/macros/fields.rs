//! The types that `#[message]` takes, and what a received value can do.
#![deny(warnings)]

use std::assert_matches;
use std::collections::{BTreeSet, HashMap};
use std::net::Ipv4Addr;
use std::num::NonZeroU32;
use std::path::PathBuf;
use std::time::{Duration, SystemTime};

use chinwag_tokio::cluster::{Epoch, Incarnation, Stamp};
use chinwag_tokio::codec::CborCodec;
use chinwag_tokio::messages::{Body, Cbor, Json, Payload, TypeLayout};
use chinwag_tokio::with::{AsEncoded, AsString, AsText, AsUnixTime, AsVec, Map};
use chinwag_tokio::{Bytes, NodeId, Timestamp, View, message, rkyv};
use serde::{Deserialize, Serialize};
use uuid::Uuid;

#[track_caller]
fn received<T: Payload>(value: &T) -> View<T> {
    View::new(value.encode().expect("encoded")).expect("valid")
}

#[message(derive(Debug, PartialEq))]
#[derive(Clone, Serialize, Deserialize)]
struct Own {
    node: NodeId,
    run: (Epoch, Incarnation),
    time: Timestamp,
    stamp: Stamp,
    bytes: Bytes,
    seen: HashMap<NodeId, Timestamp>,
}

#[test]
fn the_types_of_chinwag_are_fields() {
    let (node, time) = (NodeId::new(u64::MAX), Timestamp::from_raw(u64::MAX - 1));
    let own = Own {
        node,
        run: (Epoch::MAX, Incarnation::new(3)),
        time,
        stamp: Stamp { time, node },
        bytes: Bytes::from_static(b"\0\xff"),
        seen: [(node, time), (NodeId::new(1), Timestamp::default())].into(),
    };
    let view = received(&own);
    assert_eq!((view.node.to_native(), view.stamp.to_native()), (node, own.stamp));
    assert!(view.seen[&view.node] == time && view.bytes == own.bytes);
    assert_eq!(view.stamp.to_string(), own.stamp.to_string());
    assert_eq!(view.into_owned().expect("read"), own);

    let json = Json::new(own.clone()).encode().expect("encoded");
    assert_eq!(*Json::<Own>::receive(json).expect("decoded"), own);
    let cbor = Cbor::new(own.clone()).encode().expect("encoded");
    assert_eq!(*Cbor::<Own>::receive(cbor).expect("decoded"), own);
    assert!(Json::<Epoch>::receive(u64::MAX.to_string().into()).is_err());
    assert_ne!(TypeLayout::of::<NodeId>().hash(), TypeLayout::of::<Timestamp>().hash());
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
struct Settings {
    retries: usize,
}

#[message(derive(Debug))]
#[derive(Clone, PartialEq)]
struct Foreign {
    id: Uuid,
    #[rkyv(with = AsString)]
    path: PathBuf,
    #[rkyv(with = Map<AsUnixTime>)]
    times: Vec<SystemTime>,
    #[rkyv(with = AsText)]
    text: Uuid,
    #[rkyv(with = AsEncoded<CborCodec>)]
    settings: Settings,
}

#[test]
fn a_foreign_type_takes_one_attribute_or_feature() {
    let foreign = Foreign {
        id: Uuid::from_u128(7),
        path: "/var/é".into(),
        times: vec![SystemTime::UNIX_EPOCH + Duration::new(1 << 33, 5)],
        text: Uuid::max(),
        settings: Settings { retries: usize::MAX },
    };
    let view = received(&foreign);
    assert!(view.id == foreign.id && view.path == "/var/é");
    assert_eq!(view.settings.decode().expect("decoded"), foreign.settings);
    assert_eq!(view.into_owned().expect("read"), foreign);

    let early = Foreign { times: vec![SystemTime::UNIX_EPOCH - Duration::new(1, 0)], ..foreign };
    let why = early.encode().expect_err("too early").to_string();
    assert_eq!(why, "in `Foreign.times`, a time lies before 1970");
}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
struct OldExtras {}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
struct NewExtras {
    #[serde(default)]
    priority: u32,
}

#[message]
struct OldOrder {
    price: u64,
    #[rkyv(with = AsEncoded<CborCodec>)]
    extras: OldExtras,
}

#[message]
struct NewOrder {
    price: u64,
    #[rkyv(with = AsEncoded<CborCodec>)]
    extras: NewExtras,
}

#[test]
fn old_and_new_messages_read_each_other_after_an_encoded_field_has_grown() {
    assert_eq!(TypeLayout::of::<OldOrder>().hash(), TypeLayout::of::<NewOrder>().hash());

    let old = OldOrder { price: 5, extras: OldExtras {} };
    let as_new = View::<NewOrder>::new(old.encode().expect("encoded")).expect("valid");
    assert_eq!(as_new.price.to_native(), 5);
    assert_eq!(as_new.extras.decode().expect("decoded"), NewExtras { priority: 0 });

    let new = NewOrder { price: 7, extras: NewExtras { priority: 3 } };
    let as_old = View::<OldOrder>::new(new.encode().expect("encoded")).expect("valid");
    assert_eq!(as_old.price.to_native(), 7);
    assert_eq!(as_old.extras.decode().expect("decoded"), OldExtras {});
    assert_eq!(received(&new).extras.decode().expect("decoded"), new.extras);
}

#[message]
#[derive(Debug)]
struct Address {
    #[rkyv(with = AsText)]
    ip: Ipv4Addr,
}

#[message]
struct AddressAsText {
    ip: String,
}

#[test]
fn text_that_does_not_parse_is_an_error_of_the_owned_value() {
    let bytes = AddressAsText { ip: "home".into() }.encode().expect("encoded");
    let failed = View::<Address>::new(bytes).and_then(View::into_owned).expect_err("no address");
    assert!(failed.to_string().contains("Ipv4Addr`: invalid IPv4 address syntax"), "{failed}");
}

#[message(derive(Debug, PartialEq, Eq, PartialOrd, Ord, Hash))]
#[derive(Clone, Debug)]
enum Key {
    Root,
    Named { name: String, parts: Vec<u32> },
}

#[message(derive(Debug, PartialEq, Eq, Hash))]
struct Pair<T> {
    both: [T; 2],
}

#[message(derive(Debug, PartialEq))]
struct Index(HashMap<Key, u8>);

#[test]
fn derives_reach_the_received_value() {
    let key = Key::Named { name: "a".into(), parts: vec![1] };
    let (view, root) = (received(&key), received(&Key::Root));
    assert_eq!(format!("{:?}", *view), format!("{key:?}"));
    assert!(view == key && *view == key && view != Key::Root && *view != *root);
    assert!(view == received(&key) && root < view);
    assert_eq!(HashMap::from([(view.clone(), 1), (root.clone(), 2)])[&received(&key)], 1);
    assert_eq!(BTreeSet::from([view.clone(), root.clone()]).first(), Some(&root));
    assert_eq!(received(&Index([(key, 1), (Key::Root, 2)].into())).0.get(&*view), Some(&1));

    let pair = received(&Pair { both: [1_u32, 2] });
    assert_eq!(format!("{:?}", *pair), "ArchivedPair { both: [1, 2] }");
    assert!(pair == pair.clone() && received(&5_u32) == 5);
}

#[message(derive(Debug, PartialEq))]
struct Nested<const N: usize> {
    digest: [u8; N],
    children: Vec<Self>,
}

const TEAPOT: u16 = 418;

#[message(derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord))]
#[repr(u16)]
enum Http {
    Teapot = TEAPOT,
    Continue = 100,
    Last = 255,
    Next,
}

#[message(derive(Clone, Copy))]
enum Small {
    One = 1 << 7,
    Next,
}

#[message(derive(Clone, Copy))]
enum Mask {
    All = !0,
}

#[test]
fn self_const_parameters_and_wide_discriminants_compile() {
    let nested =
        Nested { digest: [1, 2], children: vec![Nested { digest: [3, 4], children: vec![] }] };
    assert_eq!(received(&nested).into_owned().expect("read"), nested);
    assert_ne!(TypeLayout::of::<Nested<2>>().hash(), TypeLayout::of::<Nested<3>>().hash());

    let all = vec![Http::Continue, Http::Last, Http::Next, Http::Teapot];
    assert!(received(&all).is_sorted() && Http::Teapot as u16 == 418);
    assert_eq!(received(&all).into_owned().expect("read"), all);
    let tags = [*received(&Small::One) as u8, *received(&Small::Next) as u8];
    assert_eq!((tags, *received(&Mask::All) as u8), ([128, 129], 255));
}

/// A public enum whose variants have named fields.
#[message(derive(Debug, PartialEq))]
#[layout(tag = "shape")]
pub enum Shape<T> {
    /// A circle.
    #[layout(rename = "Round")]
    Circle {
        /// Its radius.
        #[cfg_attr(all(), layout(rename = "r"))]
        radius: T,
        /// A field that is always compiled out.
        #[cfg(any())]
        absent: NoSuchType,
    },
    /// Several shapes.
    Group(Vec<Self>, usize),
}

#[message]
#[layout(tag = "shape")]
enum PrivateShape {
    Round { r: u16 },
    Group(Vec<PrivateShape>, usize),
}

#[test]
fn a_public_enum_has_the_archive_of_a_private_one() {
    let shape = Shape::Group(vec![Shape::Circle { radius: 5_u16 }], 1);
    let private = PrivateShape::Group(vec![PrivateShape::Round { r: 5 }], 1);
    assert_eq!(shape.encode().expect("encoded"), private.encode().expect("encoded"));
    assert_eq!(TypeLayout::of::<Shape<u16>>().hash(), TypeLayout::of::<PrivateShape>().hash());
    assert_matches!(*received(&shape), ArchivedShape::Group(..));
    assert_eq!(received(&shape).into_owned().expect("read"), shape);
    let _: Option<<Shape<u8> as rkyv::Archive>::Resolver> = None::<ShapeResolver<u8>>;
}

#[message]
struct Even(Option<Box<Odd>>, usize);

#[message]
struct Odd(#[rkyv(omit_bounds)] Box<Even>);

#[test]
fn two_types_can_contain_each_other() {
    let even = Even(Some(Box::new(Odd(Box::new(Even(None, 2))))), 0);
    assert_eq!(received(&even).0.as_ref().map(|odd| odd.0.1.to_native()), Some(2));
}

/// rkyv's own options, on the kind of enum whose archived type the macro declares.
#[message]
#[rkyv(compare(PartialEq, PartialOrd), derive(Debug), attr(non_exhaustive), resolver = Pending)]
pub enum Level {
    /// A level.
    At {
        /// Its height.
        #[rkyv(attr(doc(alias = "altitude")))]
        height: u32,
    },
    /// No level.
    Unknown,
}

#[message]
struct Niched(#[rkyv(niche)] NonZeroU32);

#[message]
struct Slot(#[rkyv(with = rkyv::with::DefaultNiche)] Option<Niched>);

#[test]
fn the_options_of_rkyv_still_apply() {
    let level = received(&Level::At { height: 2 });
    assert!(*level == Level::At { height: 2 } && *level < Level::Unknown);
    assert_eq!(format!("{:?}", *level), "At { height: 2 }");
    assert!(size_of::<Pending>() <= 1 && size_of::<ArchivedSlot>() == 4);
    assert!(received(&Slot(None)).0.is_none());
}

#[test]
fn comparisons_of_ids_still_infer_their_types() {
    assert_eq!(NodeId::new(1), 1.into());
    assert_eq!(Vec::<Stamp>::new(), []);
}

#[message(derive(Clone, Default, Debug, PartialEq, Eq, Hash))]
struct Tags(#[rkyv(with = AsVec)] BTreeSet<String>);

#[test]
fn a_derive_that_no_archive_can_have_reaches_the_owned_type() {
    let tags = Tags(["a".into()].into());
    assert!(received(&tags.clone()) == received(&tags) && received(&Tags::default()).0.is_empty());
}

#[message(name = "retired")]
#[deprecated]
struct Retired {
    value: usize,
}

#[message]
struct Aging(#[deprecated] u8);

#[message]
enum Changed {
    #[deprecated]
    Old { value: u8 },
    Kept {
        #[deprecated]
        value: u8,
    },
}

#[message]
struct Partly {
    #[deprecated]
    value: u8,
}

#[test]
#[expect(deprecated, reason = "only a use warns, and not the definition")]
fn a_deprecated_message_is_still_sent() {
    assert_eq!(received(&Retired { value: 1 }).value, 1);
    assert_eq!((received(&Aging(2)).0, received(&Partly { value: 3 }).value), (2, 3));
    assert!(matches!(*received(&Changed::Old { value: 4 }), ArchivedChanged::Old { value: 4 }));
}
