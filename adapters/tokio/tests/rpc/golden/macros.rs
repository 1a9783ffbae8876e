//! A service that uses every argument of the macros of 344bef83, against the layouts file, the
//! hashes and the archives that the release made of it. Add nothing to these declarations.

use std::collections::BTreeMap;
use std::fmt;
use std::net::SocketAddr;
use std::num::NonZeroUsize;
use std::ops::Range;
use std::time::Duration;

use chinwag_tokio::client::Headers;
use chinwag_tokio::messages::{AppError, Body, Method, Streaming, check_layouts, layouts_text};
use chinwag_tokio::server::Handler;
use chinwag_tokio::{
    Bytes, Context, Incoming, Outgoing, Raw, Service, Status, View, message, service,
};

use super::{assert_lines, golden};

#[message(crate = chinwag_tokio)]
#[layout(tag = "cents")]
struct Price(i64);

#[message]
enum Size {
    Small,
    #[layout(rename = "Big")]
    Large {
        litres: f32,
    },
    Other(String),
}

#[message]
enum Shelf {
    Low = 3,
    High,
}

#[message]
struct Tree<T> {
    leaf: T,
    branches: Vec<Tree<T>>,
}

#[message(name = "order", reply = Option<u64>, error = SoldOut, idempotent)]
struct Order {
    #[layout(rename = "cost")]
    price: Price,
    #[layout(opaque = "code/1")]
    code: [u8; 3],
    #[rkyv(with = rkyv::with::Skip)]
    _cached: u8,
    sizes: Vec<Size>,
    shelf: Shelf,
    count: usize,
    change: isize,
    packs: Option<NonZeroUsize>,
    rows: Range<u16>,
    notes: BTreeMap<char, Result<bool, (u128, f64)>>,
    from: Box<SocketAddr>,
    within: Duration,
    parts: Tree<i8>,
}

#[message(app_error = "sold out")]
#[derive(Debug)]
struct SoldOut(u32);

impl fmt::Display for SoldOut {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} are missing", self.0)
    }
}

#[message(name = "mirror", reply = usize, incoming = Raw, outgoing = Size, chunk_len_max = 1 << 17)]
struct Mirror;

#[message(name = "note")]
struct Note(String);

#[service(name = "shop", strict, crate = chinwag_tokio)]
trait Shop {
    async fn order(&self, order: View<Order>) -> Result<Option<u64>, SoldOut>;

    async fn mirror(&self, _: View<Mirror>, _: Incoming<Raw>, _: Outgoing<Size>) -> usize;

    #[method(one_way, serial)]
    async fn note(&self, note: View<Note>, cx: &Context);

    #[method(name = "weigh", idempotent, long, error = SoldOut)]
    async fn weigh(&self, bytes: Bytes) -> Result<Price, SoldOut>;

    #[method(name = "list", chunk_len_max = 1 << 18)]
    async fn list(&self, from: View<u32>, names: Outgoing<String>) -> Result<(), Status>;
}

fn archive(body: &impl Body) -> Vec<u8> {
    body.encode().expect("encoded").to_vec()
}

fn facts() -> Vec<String> {
    let order = Order {
        price: Price(-250),
        code: *b"abc",
        _cached: 9,
        sizes: vec![Size::Small, Size::Large { litres: 1.5 }, Size::Other("a very odd one".into())],
        shelf: Shelf::High,
        count: 4_000_000_000,
        change: -7,
        packs: NonZeroUsize::new(12),
        rows: 2..5,
        notes: [('a', Ok(true)), ('ß', Err((1 << 100, -0.5)))].into(),
        from: Box::new(([10, 0, 0, 1], 7000).into()),
        within: Duration::from_millis(1_500),
        parts: Tree { leaf: 1, branches: vec![Tree { leaf: -1, branches: Vec::new() }] },
    };
    let handled = [
        <ShopService as Handler<Note>>::IS_SERIAL,
        <ShopService as Handler<Note>>::IS_LONG,
        <ShopService as Handler<ShopWeigh>>::IS_SERIAL,
        <ShopService as Handler<ShopWeigh>>::IS_LONG,
    ];
    let idempotent = [Order::IDEMPOTENT, Note::IDEMPOTENT, ShopWeigh::IDEMPOTENT];
    let mut error = Headers::new();
    Status::from(SoldOut(2)).add_errors_to(&mut error).expect("short enough");
    vec![
        format!("archive of an order = {:?}", archive(&order)),
        format!("archive of a usize = {:?}", archive(&4_000_000_000_usize)),
        format!("name of the error = {}", SoldOut::NAME),
        format!("headers of the error = {:?}", Vec::from_iter(error.iter())),
        format!("is strict = {}", <ShopService as Service>::IS_STRICT),
        format!("is serial, is long = {handled:?}"),
        format!("is idempotent = {idempotent:?}"),
        format!("longest chunks = {:?}", [Mirror::CHUNK_LEN_MAX, ShopList::CHUNK_LEN_MAX]),
    ]
}

#[test]
fn the_arguments_keep_their_meaning_and_messages_their_bytes() {
    assert_lines("344bef83/messages.txt", &facts());
}

#[test]
fn layouts_keep_their_hashes_and_their_file() {
    let file = golden("344bef83/shop.layouts");
    // Read the file first, because `check_layouts` overwrites it if `CHINWAG_WRITE_LAYOUTS` is set.
    let recorded = std::fs::read_to_string(&file).expect("golden");
    let text = layouts_text::<ShopService>().expect("a service");
    assert_eq!(crate::layouts::without_signatures(&text), recorded);
    check_layouts::<ShopService>(file).expect("nothing has changed");
}

#[test]
fn the_lines_for_parameters_and_errors_do_not_change() {
    let file = golden("2667ce1b/shop.layouts");
    let recorded = std::fs::read_to_string(&file).expect("golden");
    assert_eq!(layouts_text::<ShopService>().expect("a service"), recorded);
    check_layouts::<ShopService>(file).expect("nothing has changed");
}
