//! CBOR of an enum whose variant has gained or lost its content is refused, and never misread.

use std::fmt::Debug;

use chinwag_tokio::Bytes;
use chinwag_tokio::codec::CborCodec;
use chinwag_tokio::messages::Codec;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

#[derive(Debug, PartialEq, Serialize, Deserialize)]
enum Old {
    Clear,
    Add(u8),
}

/// [`Old`], after `Clear` has gained a `T`.
#[derive(Debug, PartialEq, Serialize, Deserialize)]
enum New<T> {
    Clear(T),
    Add(u8),
}

/// A list that is written without its length, as an iterator with a filter is.
#[derive(Debug, PartialEq, Deserialize)]
struct Unsized<T>(Vec<T>);

impl<T: Serialize> Serialize for Unsized<T> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_seq(self.0.iter().filter(|_| true))
    }
}

/// Encodes `value`, and decodes its bytes as a `T`.
fn read_as<T: Serialize + DeserializeOwned>(
    value: &(impl Serialize + DeserializeOwned),
) -> Result<T, String> {
    let bytes = CborCodec::encode(value).expect("it is encoded");
    CborCodec::decode(bytes.into()).map_err(|error| error.to_string())
}

#[track_caller]
fn assert_refused(read: Result<impl Debug, String>, cause: &str) {
    let error = read.expect_err("it is refused");
    assert!(error.contains(cause), "{error}");
}

#[test]
fn a_variant_that_has_gained_content_does_not_take_the_next_element() {
    #[derive(Debug, Serialize, Deserialize)]
    struct Options {
        keep: Option<bool>,
    }

    #[derive(Debug, Serialize, Deserialize)]
    enum WithFields {
        Clear { keep: Option<bool> },
        Add(u8),
    }

    let list = Unsized(vec![Old::Clear, Old::Add(1), Old::Add(2)]);
    let cause = "the variant `Clear` has no content";
    assert_refused(read_as::<Vec<WithFields>>(&list), cause);
    assert_refused(read_as::<Vec<New<Options>>>(&list), cause);
    assert_refused(read_as::<Vec<New<Old>>>(&list), cause);
    assert_refused(read_as::<Vec<Option<New<Old>>>>(&list), cause);
}

#[test]
fn the_content_of_a_variant_that_has_lost_it_is_not_read_as_the_next_element() {
    #[derive(Debug, Serialize, Deserialize)]
    enum Open {
        Add(u8),
        #[serde(other)]
        Unknown,
    }

    let list = Unsized(vec![New::Clear(Old::Add(1)), New::Add(2)]);
    let cause = "the variant `Clear` has content";
    assert_refused(read_as::<Vec<Old>>(&list), cause);
    assert_refused(read_as::<Vec<Open>>(&list), cause);
    assert_refused(read_as::<Old>(&New::Clear(1)), cause);
}

#[test]
fn variants_that_have_kept_their_shape_are_read() {
    let list = Unsized(vec![Old::Clear, Old::Add(1), Old::Clear]);
    assert_eq!(read_as(&list), Ok(list));
    assert_eq!(read_as(&Unsized(vec![Old::Add(1)])), Ok(vec![New::<u8>::Add(1)]));

    // Another encoder may write a name in pieces.
    let pieces = Bytes::from_static(b"\x82\x7f\x62Cl\x63ear\xff\xa1\x7f\x61A\x62dd\xff\x01");
    let read: Vec<Old> = CborCodec::decode(pieces).expect("it is valid");
    assert_eq!(read, [Old::Clear, Old::Add(1)]);
}

#[test]
fn a_type_can_still_fall_back_from_an_unknown_variant() {
    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    struct Lenient(#[serde(deserialize_with = "known")] Option<Old>);

    fn known<'de, D: Deserializer<'de>>(from: D) -> Result<Option<Old>, D::Error> {
        Ok(Old::deserialize(from).ok())
    }

    let names = ["Undo", "Clear"].map(String::from).to_vec();
    assert_eq!(read_as(&names), Ok(vec![Lenient(None), Lenient(Some(Old::Clear))]));
}
