//! Compares the bytes and layout hashes of the three codecs with those of the releases
//! (`tests/upgrade/golden/README.md`).

use std::collections::BTreeMap;
use std::fmt::Debug;
use std::net::SocketAddr;
use std::path::Path;

use chinwag_tokio::codec::{CborCodec, JsonCodec, ProtoCodec};
use chinwag_tokio::messages::{Cbor, Codec, Json, Proto, layouts_text};
use chinwag_tokio::service;
use serde::{Deserialize, Serialize};

#[derive(Debug, PartialEq, Serialize, Deserialize)]
enum Shape {
    Point,
    Circle(f32),
    Line(i8, u64),
    Text { words: String },
}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
#[serde(tag = "kind")]
enum Tagged {
    Plain,
    Sized { width: u16 },
}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
struct Marker;

#[derive(Debug, PartialEq, Serialize, Deserialize)]
struct Drawing {
    shapes: Vec<Shape>,
    tagged: [Tagged; 2],
    layers: BTreeMap<u32, Option<bool>>,
    from: SocketAddr,
    saved: Result<(), char>,
    marker: Marker,
    scale: (f64, i128),
}

#[derive(PartialEq, prost::Message)]
struct Row {
    #[prost(string, tag = "1")]
    name: String,
    #[prost(sint64, repeated, tag = "2")]
    cells: Vec<i64>,
}

struct Codecs;

#[service(name = "codecs")]
impl Codecs {
    #[method(name = "json")]
    async fn json(&self, _: Json<Drawing>) {}

    #[method(name = "cbor")]
    async fn cbor(&self, _: Cbor<Drawing>) {}

    #[method(name = "proto")]
    async fn proto(&self, _: Proto<Row>) {}
}

fn golden(file: &str) -> Vec<u8> {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../tests/upgrade/golden");
    std::fs::read(folder.join(file)).expect("a golden file")
}

#[track_caller]
fn assert_golden<C: Codec<T>, T: Debug + PartialEq>(file: &str, value: &T) {
    assert_eq!(C::encode(value).expect("encoded"), golden(file), "{file}");
    assert_eq!(&C::decode(golden(file).into()).expect("decoded"), value, "{file}");
}

#[test]
fn values_keep_their_bytes() {
    let words = "größe".to_owned();
    let drawing = Drawing {
        shapes: vec![
            Shape::Point,
            Shape::Circle(0.5),
            Shape::Line(-1, 1 << 60),
            Shape::Text { words },
        ],
        tagged: [Tagged::Plain, Tagged::Sized { width: 300 }],
        layers: [(1, Some(true)), (70_000, None)].into(),
        from: ([10, 0, 0, 1], 7000).into(),
        saved: Ok(()),
        marker: Marker,
        scale: (0.1, -(1 << 100)),
    };
    assert_golden::<JsonCodec, _>("344bef83/codecs/drawing.json", &drawing);
    assert_golden::<CborCodec, _>("344bef83/codecs/drawing.cbor", &drawing);
    assert_golden::<ProtoCodec, _>(
        "344bef83/codecs/row.pb",
        &Row { name: "ada".into(), cells: vec![-1, 300] },
    );
}

#[test]
fn values_that_plain_cbor_cannot_hold_keep_their_tagged_bytes() {
    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    #[serde(tag = "kind")]
    enum Peer {
        At { addr: SocketAddr, unit: () },
    }

    let nested = (Some(None::<u8>), Some(Some(())), vec![Some(7)], BTreeMap::from([(1, Marker)]));
    assert_golden::<CborCodec, _>("b9e977b3/codecs/compact.cbor", &nested);
    let peer = Peer::At { addr: ([10, 0, 0, 1], 7000).into(), unit: () };
    assert_golden::<CborCodec, _>("b9e977b3/codecs/readable.cbor", &peer);
}

#[test]
fn codecs_keep_their_layout_hashes() {
    let text = layouts_text::<Codecs>().expect("a service");
    let is_of_body = |line: &&str| !line.ends_with(" returned error: status\n");
    let text: String = text.split_inclusive('\n').filter(is_of_body).collect();
    assert_eq!(text, String::from_utf8(golden("344bef83/codecs/codecs.layouts")).expect("text"));
}
