//! A type with every shape of serde's data model and every representation of enums, in any nesting.
//! Its serde implementation is lossless, so any loss comes from the codec.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv6Addr, SocketAddr};
use std::time::Duration;

use chinwag_tokio::Bytes;
use chinwag_tokio::protocol::rng::Rng;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) enum Shape {
    Bare,
    NoElements(),
    NoFields {},
    Unit(()),
    Marker(Marker),
    Signed(i8, i16, i32, i64),
    Unsigned(u8, u16, u32, u64),
    I128(i128),
    U128(u128),
    F32(f32),
    F64(Option<f64>),
    Text(bool, char, String),
    Bytes(Bytes),
    Options(Option<Option<Option<u8>>>),
    MaybeUnit(Option<()>),
    Outcome(Result<(), String>),
    Address(SocketAddr, Duration),
    Json(Option<Value>),
    Maybe(Option<Box<Shape>>),
    List(Vec<Shape>),
    ByNumber(BTreeMap<i32, Shape>),
    ByAddress(BTreeMap<IpAddr, u8>),
    ByPair(BTreeMap<(bool, Option<u8>), u8>),
    ByUnit(BTreeMap<Option<()>, u8>),
    Internal(Box<Internal>),
    Adjacent(Box<Adjacent>),
    Untagged(Box<Untagged>),
    Flat(Box<Flat>),
    FlatNumbers {
        #[serde(flatten)]
        numbers: BTreeMap<u16, u8>,
    },
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Marker;

#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(tag = "kind")]
pub(super) enum Internal {
    Bare,
    Marker(Marker),
    Fields { inner: Shape },
    Newtype(Fields),
}

#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(tag = "kind", content = "content")]
pub(super) enum Adjacent {
    Bare,
    Newtype(Shape),
    Pair(Shape, ()),
}

#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(untagged)]
pub(super) enum Untagged {
    List(Vec<Shape>),
    Bare,
    Address(SocketAddr),
    Fields { inner: Shape },
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Fields {
    inner: Shape,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Flat {
    #[serde(flatten)]
    fields: Fields,
    #[serde(flatten)]
    variant: Shape,
}

/// Draws shapes from a seed.
pub(super) struct Generator(pub(super) Rng);

impl Generator {
    /// Returns a shape with at most `depth` shapes inside each other.
    pub(super) fn shape(&mut self, depth: u32) -> Shape {
        if depth == 0 || self.below(4) == 0 {
            return self.leaf();
        }
        let mut inner = || self.shape(depth - 1);
        let (one, two) = (inner(), inner());
        match self.below(13) {
            0 => Shape::Maybe(self.maybe(one.into())),
            1 => Shape::List(vec![one, two]),
            2 => Shape::ByNumber([(self.pick([-1, 0, i32::MAX]), one)].into()),
            3 => Shape::Internal(self.pick([Internal::Bare, Internal::Marker(Marker)]).into()),
            4 => Shape::Internal(Internal::Fields { inner: one }.into()),
            5 => Shape::Internal(Internal::Newtype(Fields { inner: one }).into()),
            6 => Shape::Adjacent(self.pick([Adjacent::Bare, Adjacent::Newtype(one)]).into()),
            7 => Shape::Adjacent(Adjacent::Pair(one, ()).into()),
            8 => Shape::Untagged(Untagged::List(self.pick([vec![], vec![one]])).into()),
            9 => {
                let address = Untagged::Address(self.address());
                Shape::Untagged(self.pick([Untagged::Bare, address]).into())
            }
            10 => Shape::Untagged(Untagged::Fields { inner: one }.into()),
            _ => Shape::Flat(Flat { fields: Fields { inner: one }, variant: two }.into()),
        }
    }

    #[expect(clippy::cast_possible_truncation, reason = "any bits will do")]
    fn leaf(&mut self) -> Shape {
        let any = self.0.next_u64();
        let bits = self.pick([0, 1, u64::MAX, 1 << 63, any]);
        let (single, double) = (f32::from_bits(any as u32), f64::from_bits(any));
        match self.below(19) {
            0 => self.pick([Shape::Bare, Shape::NoElements(), Shape::NoFields {}]),
            1 => self.pick([Shape::Unit(()), Shape::Marker(Marker)]),
            2 => Shape::Signed(bits as i8, bits as i16, bits as i32, bits as i64),
            3 => Shape::Unsigned(bits as u8, bits as u16, bits as u32, bits),
            4 => Shape::I128(self.pick([0, -1, i128::MIN, i128::MAX, -i128::from(bits)])),
            5 => Shape::U128(self.pick([u128::MAX, bits.into()])),
            6 => Shape::F32(self.pick([-0.0, 0.1, 7.038_531e-26, f32::INFINITY, single])),
            7 => {
                let number = self.pick([-0.0, 1.0, f64::NAN, f64::NEG_INFINITY, double]);
                Shape::F64(self.maybe(number))
            }
            8 => {
                let text = self.pick(["", "null", "\"\n\u{0}", "1"]).repeat(any as usize % 100);
                Shape::Text(any & 1 == 1, self.pick(['a', '\0', '🦀']), text)
            }
            9 => Shape::Bytes(self.pick([vec![], any.to_le_bytes().to_vec()]).into()),
            10 => {
                Shape::Options(self.pick([None, Some(None), Some(Some(None)), Some(Some(Some(1)))]))
            }
            11 => Shape::MaybeUnit(self.maybe(())),
            12 => Shape::Outcome(self.pick([Ok(()), Err("why".into())])),
            13 => Shape::Address(self.address(), Duration::from_nanos(bits)),
            14 => {
                let values = [json!(null), json!([]), json!({"a": null}), json!([[], null, bits])];
                let value = self.pick(values);
                Shape::Json(self.maybe(value))
            }
            15 => Shape::ByAddress([(self.address().ip(), 1)].into()),
            16 => Shape::ByPair([((true, self.maybe(1)), 1)].into()),
            17 => Shape::ByUnit([(None, 1), (self.maybe(()), 2)].into()),
            _ => Shape::FlatNumbers { numbers: self.maybe((7, 1)).into_iter().collect() },
        }
    }

    fn address(&mut self) -> SocketAddr {
        let ip = self.pick([IpAddr::from([10, 0, 0, 1]), Ipv6Addr::LOCALHOST.into()]);
        SocketAddr::new(ip, 7946)
    }

    fn maybe<T>(&mut self, value: T) -> Option<T> {
        (self.below(3) > 0).then_some(value)
    }

    fn pick<T, const N: usize>(&mut self, choices: [T; N]) -> T {
        choices.into_iter().nth(self.below(N)).expect("below the length")
    }

    fn below(&mut self, bound: usize) -> usize {
        usize::try_from(self.0.below_u64(bound as u64)).expect("below a usize")
    }
}
