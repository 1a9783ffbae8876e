//! A state machine whose values have many serde shapes. The codec chooses one of three forms of
//! CBOR by a typed round trip, so code that loses a value's type changes these bytes.
//!
//! Golden files hold these types and values. Never change them.

use std::collections::BTreeMap;
use std::ffi::CString;
use std::net::IpAddr;

use chinwag::codec::CborCodec;
use chinwag::messages::Codec;
use chinwag_openraft::{Once, StateMachine};
use serde::{Deserialize, Serialize};

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(super) enum Shape {
    Bare,
    Unit(()),
    Options(Option<Option<u8>>),
    Numbers(i64, f32, f64),
    Wide(u128, i128),
    /// serde writes the first as a byte string, and the second as a list.
    Bytes(CString, Vec<u8>),
    Keys(BTreeMap<(i8, bool), char>),
    Addr(IpAddr),
    Tagged(Tagged),
    Untagged(Vec<Untagged>),
    Flattened {
        id: u8,
        #[serde(flatten)]
        rest: BTreeMap<String, IpAddr>,
    },
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(tag = "kind")]
pub(super) enum Tagged {
    Route { to: IpAddr },
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(untagged)]
pub(super) enum Untagged {
    List(Vec<u8>),
    Unit(()),
    Text(String),
}

pub(super) fn shapes() -> Vec<Shape> {
    let addr = IpAddr::from([10, 0, 0, 1]);
    let untagged = vec![Untagged::List(vec![]), Untagged::Unit(()), Untagged::Text("é".into())];
    vec![
        Shape::Bare,
        Shape::Unit(()),
        Shape::Options(None),
        Shape::Numbers(i64::MIN, 1.5, f64::INFINITY),
        Shape::Wide(u128::MAX, i128::MIN),
        Shape::Bytes(c"\x01\xff".into(), vec![1, 255]),
        Shape::Keys([((-1, true), 'k')].into()),
        Shape::Addr(addr),
        Shape::Tagged(Tagged::Route { to: addr }),
        Shape::Untagged(untagged),
        Shape::Flattened { id: 1, rest: [("to".into(), addr)].into() },
        Shape::Options(Some(None)),
    ]
}

/// The list of all applied commands. Each command is its own output.
pub(super) struct Shapes(Vec<Shape>);

impl StateMachine for Shapes {
    const NAME: &'static str = "shapes";
    type Command = Shape;
    type Output = Shape;
    type Query = Shape;
    /// The query, and its positions in the list.
    type Answer = (Shape, Vec<usize>);
    type Snapshot = Vec<Shape>;

    fn apply(&mut self, shape: Shape) -> Shape {
        self.0.push(shape.clone());
        shape
    }

    fn query(&self, shape: Shape) -> Self::Answer {
        let positions = (0..self.0.len()).filter(|&at| self.0[at] == shape).collect();
        (shape, positions)
    }

    fn snapshot(&self) -> Vec<Shape> {
        self.0.clone()
    }

    fn restore(&mut self, shapes: Vec<Shape>) {
        self.0 = shapes;
    }
}

/// [`Shapes`] with or without [`Once`].
pub(super) trait Kind: StateMachine<Query = Shape, Answer = (Shape, Vec<usize>)> {
    /// The folder of its golden files.
    const FOLDER: &str;

    fn empty() -> Self;

    /// Returns the command that adds `shape` at `position` of the list.
    fn command(position: usize, shape: Shape) -> Self::Command;

    fn shape_in(output: Self::Output) -> Shape;
}

impl Kind for Shapes {
    const FOLDER: &str = "plain";

    fn empty() -> Self {
        Self(Vec::new())
    }

    fn command(_: usize, shape: Shape) -> Shape {
        shape
    }

    fn shape_in(output: Shape) -> Shape {
        output
    }
}

/// The id of the session that is open in the golden files. `Sessions` would open a random one.
const SESSION: (u64, u64) = (1, 7);

/// The commands and outputs of [`Once`], whose own types cannot be named.
#[derive(Serialize, Deserialize)]
enum OfOnce {
    /// The session, the slot and the sequence number of a write, and its command.
    InSession(((u64, u64), usize, usize), Shape),
    Output(Shape),
}

impl Kind for Once<Shapes> {
    const FOLDER: &str = "once";

    fn empty() -> Self {
        Self::new(Shapes::empty())
    }

    /// Each shape has its own slot, so that a snapshot holds an output of each.
    fn command(position: usize, shape: Shape) -> Self::Command {
        let slot = position % shapes().len();
        convert(&OfOnce::InSession((SESSION, slot, position + 1), shape))
    }

    fn shape_in(output: Self::Output) -> Shape {
        let OfOnce::Output(shape) = convert(&output) else { panic!("it is no output") };
        shape
    }
}

fn convert<T, U>(value: &T) -> U
where
    CborCodec: Codec<T> + Codec<U>,
{
    let bytes = <CborCodec as Codec<T>>::encode(value).expect("encoded");
    CborCodec::decode(bytes.into()).expect("decoded")
}
