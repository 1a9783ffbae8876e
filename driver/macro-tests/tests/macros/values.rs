//! A serde or prost value arrives equal, or its call fails at the sender. A value that a plain
//! encoder and decoder carry unchanged has the bytes of that encoder.

mod shapes;

use std::collections::{BTreeMap, HashMap};
use std::fmt::Debug;
use std::net::SocketAddr;

use chinwag_tokio::codec::{CborCodec, JsonCodec, ProtoCodec};
use chinwag_tokio::messages::{Cbor, Codec, Json};
use chinwag_tokio::protocol::rng::Rng;
use chinwag_tokio::{Bytes, Code, Status, service};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::json;

use self::shapes::{Generator, Shape};
use crate::cluster;

struct Echo;

#[service(name = "echo")]
impl Echo {
    #[method(name = "json")]
    async fn json(&self, shape: Json<Shape>) -> Json<Shape> {
        shape
    }

    #[method(name = "cbor")]
    async fn cbor(&self, shape: Cbor<Shape>) -> Cbor<Shape> {
        shape
    }
}

fn shape(seed: u64) -> Shape {
    Generator(Rng::new(seed)).shape((seed % 4) as u32)
}

/// Compares by `Debug`, so that NaN equals itself and zero has a sign.
fn is_same<T: Debug>(one: &T, other: &T) -> bool {
    format!("{one:?}") == format!("{other:?}")
}

/// Returns the plain JSON of `value`, if that carries it unchanged.
fn plain_json<T: Serialize + DeserializeOwned + Debug>(value: &T) -> Option<Vec<u8>> {
    let bytes = serde_json::to_vec(value).ok()?;
    is_same(value, &serde_json::from_slice(&bytes).ok()?).then_some(bytes)
}

/// Returns the plain CBOR of `value`, if that carries it unchanged.
fn plain_cbor<T: Serialize + DeserializeOwned + Debug>(value: &T) -> Option<Vec<u8>> {
    let bytes = cbor4ii::serde::to_vec(Vec::new(), value).ok()?;
    is_same(value, &cbor4ii::serde::from_slice(&bytes).ok()?).then_some(bytes)
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Outcome {
    Plain,
    Tagged,
    Refused,
}

/// Checks that `value` decodes equal unless the encoder refuses it, and that its encoding is
/// `plain` if that is given.
#[track_caller]
fn send<T: Debug, C: Codec<T>>(value: &T, plain: Option<Vec<u8>>) -> Outcome {
    let encoded = C::encode(value);
    let outcome = if plain.is_some() { Outcome::Plain } else { Outcome::Tagged };
    if let Some(plain) = plain {
        assert!(encoded.as_ref().is_ok_and(|it| *it == plain), "{value:?} became {encoded:?}");
    }
    let Ok(bytes) = encoded else { return Outcome::Refused };
    let copy = C::decode(bytes.into());
    assert!(copy.as_ref().is_ok_and(|copy| is_same(value, copy)), "{value:?} arrived as {copy:?}");
    outcome
}

#[track_caller]
fn as_json<T: Serialize + DeserializeOwned + Debug>(value: &T) -> Outcome {
    send::<T, JsonCodec>(value, plain_json(value))
}

#[track_caller]
fn as_cbor<T: Serialize + DeserializeOwned + Debug>(value: &T) -> Outcome {
    send::<T, CborCodec>(value, plain_cbor(value))
}

#[test]
fn every_shape_arrives_equal_or_is_not_sent() {
    let mut counts = BTreeMap::<_, u32>::new();
    for value in (0..20_000).map(shape) {
        let (json, cbor) = (as_json(&value), as_cbor(&value));
        // serde itself cannot read a wide integer inside a tagged enum or a flattened struct.
        let is_wide = ["I128", "U128"].iter().any(|name| format!("{value:?}").contains(name));
        assert!(cbor != Outcome::Refused || is_wide, "CBOR can hold {value:?}");
        *counts.entry(("JSON", json)).or_default() += 1;
        *counts.entry(("CBOR", cbor)).or_default() += 1;
    }
    assert!(counts.len() == 5 && counts.values().all(|count| *count > 500), "{counts:?}");
}

#[tokio::test]
async fn a_call_returns_its_value_or_fails_before_it_is_sent() {
    fn check(sent: &Shape, echo: Result<Shape, Status>) -> bool {
        let has_arrived = echo.is_ok();
        match echo {
            Ok(echo) => assert!(is_same(sent, &echo), "{sent:?} came back as {echo:?}"),
            Err(status) => {
                assert_eq!((status.code, status.may_have_run()), (Code::Internal, false));
                assert!(status.message.starts_with("request not encoded"), "{status}");
            }
        }
        has_arrived
    }
    let [one, two] = cluster().await;
    two.add_service(Echo).expect("added");
    let (echo, mut arrived) = (EchoClient(one.client(2)), 0);
    for value in (0..200).map(shape) {
        let json = echo.json(&value.clone().into()).await.map(Json::into_inner);
        let cbor = echo.cbor(&value.clone().into()).await.map(Cbor::into_inner);
        arrived += u32::from(check(&value, json)) + u32::from(check(&value, cbor));
    }
    assert!((200..400).contains(&arrived), "{arrived}");
}

#[derive(Debug, Serialize, Deserialize)]
#[serde(tag = "kind")]
enum Tagged<T> {
    Only { value: T },
}

#[test]
fn cbor_carries_what_its_plain_form_would_change() {
    let address: SocketAddr = "10.0.0.1:7946".parse().expect("an address");
    assert_eq!(as_cbor(&address), Outcome::Plain);
    assert_eq!(as_cbor(&Tagged::Only { value: address }), Outcome::Tagged);
    assert_eq!(as_cbor(&Tagged::Only { value: Ok::<(), u8>(()) }), Outcome::Tagged);
    assert_eq!(as_cbor(&json!({"a": null})), Outcome::Tagged);
    assert_eq!(as_cbor(&Some(None::<u8>)), Outcome::Tagged);
    // The compact form of an address has no scope.
    assert_eq!(as_cbor(&"[fe80::1%3]:1".parse::<SocketAddr>().expect("scoped")), Outcome::Tagged);
}

#[test]
fn the_tagged_form_is_fixed_and_a_plain_decoder_refuses_it() {
    let bytes = CborCodec::encode(&(Some(None::<u8>), json!({"a": null}))).expect("encoded");
    assert_eq!(bytes, b"\xdachwc\x9f\xdachws\xf6\xbf\x61a\xf7\xff\xff");
    assert!(cbor4ii::serde::from_slice::<serde_json::Value>(&bytes).is_err());
    assert!(cbor4ii::serde::from_slice::<Option<(u8, u8)>>(&bytes).is_err());
}

#[test]
fn damaged_tagged_bytes_are_an_error() {
    let decode = |bytes: &[u8]| <CborCodec as Codec<Shape>>::decode(Bytes::copy_from_slice(bytes));
    for value in (0..300).map(shape) {
        let Ok(bytes) = CborCodec::encode(&value) else { continue };
        assert!((0..bytes.len()).all(|len| decode(&bytes[..len]).is_err()), "{value:?}");
        assert!(decode(&[&bytes[..], &[0]].concat()).is_err(), "{value:?}");
    }
    for level in [&b"\x9f"[..], b"\xbf\x60", b"\xdachws"] {
        let bytes = [b"\xdachwr", &level.repeat(200_000)[..]].concat();
        let refused = <CborCodec as Codec<serde_json::Value>>::decode(bytes.into());
        assert_eq!(refused.expect_err("too deep").to_string(), "it is nested too deeply");
    }
}

#[test]
fn a_refusal_names_the_cause_and_the_field() {
    fn why<T, C: Codec<T>>(value: &T) -> String {
        C::encode(value).expect_err("refused").to_string()
    }
    let nan = "JSON cannot hold NaN or infinity";
    assert_eq!(why::<_, JsonCodec>(&Some(f64::NAN)), nan);
    let infinite = Tagged::Only { value: f32::INFINITY };
    assert_eq!(why::<_, JsonCodec>(&infinite), format!("{nan} in the field `value`"));
    assert_eq!(why::<_, JsonCodec>(&Some(None::<u8>)), "JSON cannot hold `Some(None)`");
    assert!(why::<_, CborCodec>(&Tagged::Only { value: 1_u128 }).contains("u128 is not supported"));
}

#[test]
fn a_type_that_would_take_the_value_for_another_variant_is_refused() {
    #[derive(Debug, Serialize, Deserialize)]
    #[serde(untagged)]
    enum Either {
        ByNumber(BTreeMap<u8, u8>),
        ByName(BTreeMap<String, u8>),
        Wide(u128),
        Float(f64),
    }
    let by_number = Either::ByNumber([(1, 1)].into());
    assert_eq!((as_json(&by_number), as_cbor(&by_number)), (Outcome::Refused, Outcome::Plain));
    let wide = Either::Wide(7);
    assert_eq!((as_json(&wide), as_cbor(&wide)), (Outcome::Refused, Outcome::Refused));

    #[derive(Debug, Serialize, Deserialize)]
    #[serde(untagged)]
    enum Content {
        Text(String),
        Bytes(Bytes),
    }
    assert_eq!(as_cbor(&Content::Bytes(b"abc"[..].into())), Outcome::Refused);
    assert_eq!(as_cbor(&Content::Bytes(b"\xff"[..].into())), Outcome::Plain);
}

/// serde turns every error inside a flattened `Option` into `None`.
#[test]
fn a_flattened_option_does_not_become_none() {
    #[derive(Debug, Serialize, Deserialize)]
    struct Inner {
        shape: Shape,
    }
    #[derive(Debug, Serialize, Deserialize)]
    struct Outer {
        #[serde(flatten)]
        inner: Option<Inner>,
    }
    let outer = |shape| Outer { inner: Some(Inner { shape }) };
    let by_number = outer(Shape::ByNumber([(1, Shape::Bare)].into()));
    assert_eq!((as_json(&by_number), as_cbor(&by_number)), (Outcome::Refused, Outcome::Plain));
    for value in (0..3_000).map(shape).map(outer) {
        as_json(&value);
        as_cbor(&value);
    }
}

#[test]
fn a_type_that_drops_fields_or_reads_null_as_nan_is_sent_as_it_is() {
    #[derive(Serialize, Deserialize)]
    struct Lossy {
        by_number: HashMap<u32, ()>,
        #[serde(skip_deserializing)]
        cache: HashMap<u32, ()>,
        #[serde(deserialize_with = "null_as_nan")]
        ratio: f64,
    }
    fn null_as_nan<'de, D: serde::Deserializer<'de>>(from: D) -> Result<f64, D::Error> {
        Ok(Option::deserialize(from)?.unwrap_or(f64::NAN))
    }
    let numbers = || (0..50).map(|number| (number, ())).collect();
    let mut value = Lossy { by_number: numbers(), cache: numbers(), ratio: f64::NAN };
    assert_eq!(JsonCodec::encode(&value).ok(), serde_json::to_vec(&value).ok());
    assert_eq!(CborCodec::encode(&value).ok(), cbor4ii::serde::to_vec(Vec::new(), &value).ok());
    value.ratio = f64::INFINITY;
    assert!(JsonCodec::encode(&value).is_err(), "it would arrive as NaN");
}

#[derive(Clone, PartialEq, Serialize, Deserialize, prost::Message)]
struct Chain {
    #[prost(message, optional, boxed, tag = "1")]
    rest: Option<Box<Chain>>,
    #[prost(string, tag = "2")]
    text: String,
}

#[test]
fn a_value_that_is_too_deep_for_its_receiver_is_not_sent() {
    let mut deepest = BTreeMap::new();
    // As a protobuf tag, the byte `c` starts a group. Inside a string it must not count as nesting.
    let mut chain = Chain { rest: None, text: "c".repeat(200) };
    for depth in 1..140 {
        let bytes = prost::Message::encode_to_vec(&chain);
        let plain = <Chain as prost::Message>::decode(&bytes[..]).is_ok().then_some(bytes);
        let proto = send::<_, ProtoCodec>(&chain, plain);
        for sent in [("JSON", as_json(&chain)), ("CBOR", as_cbor(&chain)), ("protobuf", proto)] {
            if sent.1 != Outcome::Refused {
                deepest.insert(sent.0, depth);
            }
        }
        chain = Chain { rest: Some(chain.into()), text: String::new() };
    }
    // CBOR counts an option as a level, and protobuf does not count the root.
    assert_eq!(deepest, [("CBOR", 128), ("JSON", 127), ("protobuf", 101)].into());
}

#[test]
fn an_error_of_json_quotes_only_a_part_of_a_long_input() {
    let json = JsonCodec::encode(&"é".repeat(100_000)).expect("encoded");
    let error = <JsonCodec as Codec<u8>>::decode(json.into()).expect_err("it is no number");

    let text = error.to_string();
    assert!(text.contains("expected u8"), "{text}");
    assert!(text.chars().count() <= 1_000);
}
