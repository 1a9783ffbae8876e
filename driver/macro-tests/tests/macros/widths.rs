//! A `usize` that does not fit in 32 bits: the error text, and cases that `archives` omits.

use std::collections::BTreeMap;
use std::marker::PhantomData;
use std::num::NonZeroUsize;
use std::path::PathBuf;
use std::sync::Mutex;
use std::sync::atomic::AtomicUsize;

use chinwag_tokio::__private::DerivedGeneric;
use chinwag_tokio::messages::Body;
use chinwag_tokio::rkyv::rancor::{Failure, Fallible};
use chinwag_tokio::rkyv::with::{AsBox, AtomicLoad, Lock, Niche, Relaxed};
use chinwag_tokio::with::{AsString, AsText, Identity, Map, MapKV, Skip};
use chinwag_tokio::{Incoming, Layout, Outgoing, Status, View, message, rkyv, service};

use crate::cluster;

const WIDE: usize = 6_000_000_000;

#[track_caller]
fn refusal(body: &impl Body) -> String {
    body.encode().expect_err("refused").to_string()
}

#[message]
enum Item {
    File { len: usize },
    Count(NonZeroUsize),
}

#[message(name = "order")]
struct Order {
    items: Vec<Item>,
}

#[message(name = "put")]
struct Put<T> {
    values: BTreeMap<u8, T>,
}

#[test]
fn the_error_names_the_innermost_field() {
    assert_eq!(
        refusal(&Order { items: vec![Item::File { len: 1 }, Item::File { len: WIDE }] }),
        "in `Item::File.len`, the `usize` 6000000000 does not fit the 32 bits that it has in a \
         message: use `u64`"
    );
    let count = Item::Count(NonZeroUsize::new(1 << 32).expect("not zero"));
    assert!(refusal(&count).starts_with("in `Item::Count.0`, the `NonZeroUsize` 4294967296 "));
    assert!(refusal(&Put { values: [(0, WIDE)].into() }).starts_with("in `Put.values`, "));
    assert!(refusal(&Put { values: [(0, vec![WIDE])].into() }).starts_with("in `Put.values`, "));
}

#[test]
fn a_number_is_checked_without_any_macro() {
    assert!(refusal(&WIDE).starts_with("the `usize` 6000000000 "));
    assert!(refusal(&Some(isize::MIN)).ends_with("use `i64`"));
    assert!(refusal(&vec![NonZeroUsize::MAX]).ends_with("use `NonZeroU64`"));
}

#[message]
#[derive(Default)]
struct Wrapped {
    #[rkyv(with = Niche)]
    niched: Option<NonZeroUsize>,
    #[rkyv(with = AsBox)]
    boxed: usize,
    #[rkyv(with = MapKV<AsString, Identity>)]
    sizes: BTreeMap<PathBuf, usize>,
    #[rkyv(with = Lock)]
    locked: Mutex<usize>,
    #[rkyv(with = AtomicLoad<Relaxed>)]
    atomic: AtomicUsize,
    #[rkyv(with = Skip)]
    skipped: usize,
    #[rkyv(with = AsText)]
    text: usize,
}

#[test]
fn a_wrapper_is_searched_if_it_archives_the_number() {
    let cases = [
        ("niched", Wrapped { niched: NonZeroUsize::new(1 << 32), ..Wrapped::default() }),
        ("boxed", Wrapped { boxed: WIDE, ..Wrapped::default() }),
        ("sizes", Wrapped { sizes: [("a".into(), WIDE)].into(), ..Wrapped::default() }),
        ("locked", Wrapped { locked: WIDE.into(), ..Wrapped::default() }),
        ("atomic", Wrapped { atomic: WIDE.into(), ..Wrapped::default() }),
    ];
    for (field, wrapped) in cases {
        assert!(refusal(&wrapped).starts_with(&format!("in `Wrapped.{field}`, the ")), "{field}");
    }
    let sent = Wrapped { skipped: WIDE, text: WIDE, ..Wrapped::default() }.encode().expect("sent");
    assert_eq!(Wrapped::receive(sent).and_then(View::into_owned).expect("valid").text, WIDE);
}

mod other_crate {
    pub(super) struct Size(pub(super) usize);
}

#[message]
#[rkyv(remote = other_crate::Size)]
struct SizeDefinition(usize);

impl From<SizeDefinition> for other_crate::Size {
    fn from(size: SizeDefinition) -> Self {
        Self(size.0)
    }
}

#[message]
struct Remote(#[rkyv(with = SizeDefinition)] other_crate::Size);

#[test]
fn a_remote_definition_is_searched() {
    assert!(refusal(&Remote(other_crate::Size(WIDE))).starts_with("in `SizeDefinition.0`, "));
    let sent = Remote(other_crate::Size(7)).encode().expect("sent");
    assert_eq!(Remote::receive(sent).and_then(View::into_owned).expect("valid").0.0, 7);
}

#[message]
#[derive(Clone, Copy)]
struct Point(usize, u32);

#[message]
struct Pixel(u8, u8);

#[derive(rkyv::Archive, rkyv::Serialize)]
#[rkyv(crate = rkyv)]
struct BarePoint(usize, u32);

#[test]
fn the_check_adds_no_bound_and_changes_no_byte() {
    fn is_serialized_by_any<S: Fallible + ?Sized>() {
        _ = <Point as rkyv::Serialize<S>>::serialize;
    }
    is_serialized_by_any::<rkyv::rancor::Strategy<(), Failure>>();
    assert_eq!(Point(7, 8).encode().expect("sent"), BarePoint(7, 8).encode().expect("sent"));
    assert!(<Pixel as rkyv::Archive>::COPY_OPTIMIZATION.is_enabled());
}

/// Without `#[message]`, a type can have a `usize` only where none is archived.
#[derive(Default, rkyv::Archive, rkyv::Serialize, rkyv::Deserialize)]
#[rkyv(crate = rkyv, derive(Layout))]
struct Derived {
    #[rkyv(with = Skip)]
    skipped: usize,
    #[rkyv(with = Map<AsText>)]
    text: Option<usize>,
    marker: PhantomData<usize>,
    array: [u8; size_of::<usize>()],
}

#[derive(rkyv::Archive, rkyv::Serialize)]
#[rkyv(crate = rkyv, derive(Layout))]
struct DerivedAround(Vec<Point>);

#[test]
fn a_type_with_a_derived_layout_compiles_if_no_number_can_be_cut() {
    let sent = Derived { text: Some(WIDE), ..Derived::default() }.encode().expect("sent");
    assert_eq!(Derived::receive(sent).and_then(View::into_owned).expect("valid").text, Some(WIDE));
    assert!(refusal(&DerivedAround(vec![Point(WIDE, 0)])).starts_with("in `Point.0`, "));
}

#[derive(rkyv::Archive, rkyv::Serialize, rkyv::Deserialize)]
#[rkyv(crate = rkyv, derive(Layout))]
struct Page<T, Mark = ()> {
    items: Vec<T>,
    mark: PhantomData<Mark>,
}

#[message]
struct Pages(Page<Point>, Page<u64, usize>);

/// A doc test of `DerivedGeneric` shows that a message with such a number does not compile.
#[test]
fn a_generic_type_with_a_derived_layout_is_refused_only_if_an_argument_would_be_cut() {
    fn may_be_cut<T: rkyv::Archive<Archived: DerivedGeneric>>() -> bool {
        T::Archived::MAY_BE_CUT
    }
    fn page<T, Mark>(item: T) -> Page<T, Mark> {
        Page { items: vec![item], mark: PhantomData }
    }

    assert!(may_be_cut::<Page<usize>>());
    assert!(may_be_cut::<Page<(String, Option<isize>)>>());
    assert!(refusal(&Pages(page(Point(WIDE, 0)), page(0))).starts_with("in `Point.0`, "));
}

#[message(name = "relay", reply = String, incoming = (u8, usize), outgoing = Vec<Vec<usize>>)]
struct Relay;

#[message(name = "measure", reply = (bool, usize))]
struct Measure;

struct Streams;

#[service(name = "streams")]
impl Streams {
    async fn relay(
        &self,
        _: View<Relay>,
        mut from: Incoming<(u8, usize)>,
        mut to: Outgoing<Vec<Vec<usize>>>,
    ) -> Result<String, Status> {
        let (_, first) = from.next().await.expect("a chunk")?.into_owned()?;
        let refused = to.send(&vec![vec![WIDE]]).await.expect_err("too wide");
        to.send(&vec![vec![first]]).await?;
        Ok(refused.message)
    }

    async fn measure(&self, _: View<Measure>) -> (bool, usize) {
        (true, WIDE)
    }

    #[method(name = "seek", one_way)]
    async fn seek(&self, _from: usize, _to: usize) {}
}

#[tokio::test]
async fn chunks_replies_and_parameters_are_checked() -> Result<(), Status> {
    let [one, two] = cluster().await;
    two.add_service(Streams)?;
    let streams = StreamsClient(one.client(2));
    let mut relay = streams.relay(&Relay).await?;
    let refused = relay.send(&(0, WIDE)).await.expect_err("too wide");
    assert!(refused.message.starts_with("chunk not encoded: the `usize` 6000000000 "), "{refused}");
    relay.send(&(0, 5)).await?;
    assert_eq!(relay.next().await.expect("a chunk")?.into_owned()?, [[5]]);
    assert_eq!(*relay.reply().await?.body, *refused.message);

    let failed = streams.measure(&Measure).await.expect_err("too wide");
    assert!(failed.message.starts_with("reply not encoded: the `usize`") && failed.may_have_run());
    let unsent = streams.seek(0, WIDE).await.expect_err("too wide");
    assert!(unsent.message.contains("in `_to`, ") && unsent.never_sent(), "{unsent}");
    Ok(())
}
