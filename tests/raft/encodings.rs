//! The check that the CBOR of a snapshot decodes: its cost, and that it changes no byte.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::net::Ipv4Addr;

use chinwag::codec::CborCodec;
use chinwag::extension::CborEncoding;
use chinwag::messages::Codec;
use chinwag_openraft::{RedbLog, Replicated, StateMachine};
use chinwag_sim::check;
use serde::de::{DeserializeOwned, Error as _};
use serde::ser::SerializeSeq as _;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::founding::nodes;
use crate::group::FILE;

thread_local! {
    /// The number of times that this thread has decoded a [`Counted`].
    static DECODED: Cell<usize> = const { Cell::new(0) };
    /// The number of [`Counted`] values that exist.
    static ALIVE: Cell<usize> = const { Cell::new(0) };
    /// The highest value of [`ALIVE`].
    static ALIVE_PEAK: Cell<usize> = const { Cell::new(0) };
}

#[derive(Serialize)]
struct Counted(u8);

impl Default for Counted {
    fn default() -> Self {
        ALIVE.set(ALIVE.get() + 1);
        ALIVE_PEAK.set(ALIVE_PEAK.get().max(ALIVE.get()));
        Self(0)
    }
}

impl Clone for Counted {
    fn clone(&self) -> Self {
        Self::default()
    }
}

impl Drop for Counted {
    fn drop(&mut self) {
        ALIVE.set(ALIVE.get() - 1);
    }
}

impl<'de> Deserialize<'de> for Counted {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        DECODED.set(DECODED.get() + 1);
        u8::deserialize(from).map(|_| Self::default())
    }
}

/// A map with integer keys, which the codec reads back when it encodes it.
#[derive(Clone, Default, Serialize, Deserialize)]
struct Accounts(BTreeMap<u64, u64>, Counted);

impl StateMachine for Accounts {
    const NAME: &'static str = "accounts";
    type Command = u64;
    type Output = ();
    type Query = ();
    type Answer = ();
    type Snapshot = Self;

    fn apply(&mut self, account: u64) {
        *self.0.entry(account).or_default() += 1;
    }

    fn query(&self, (): ()) {}

    fn snapshot(&self) -> Self {
        self.clone()
    }

    fn restore(&mut self, snapshot: Self) {
        *self = snapshot;
    }
}

#[test]
fn a_snapshot_with_integer_keys_is_freed_and_then_decoded_once() {
    check(0..1, |world| async move {
        nodes(&world, 1).await;
        let node = world.node(0).expect("it runs");
        let log = RedbLog::open_simulated(&world.disk_of(&node), FILE).expect("it opens");
        let group = Replicated::start(&node, [1], log, Accounts::default()).await.expect("started");
        group.write(7).await.expect("written");

        DECODED.set(0);
        ALIVE_PEAK.set(0);
        group.backup("data/backup").await.expect("taken");
        assert_eq!(DECODED.get(), 1);
        assert_eq!(ALIVE_PEAK.get(), 2, "the state, and one copy at a time");
    });
}

/// A value that decodes only from the readable exact form, and is written as a displayed text.
#[derive(Clone)]
struct Readable;

impl Serialize for Readable {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        to.collect_str(&format_args!("{}-{}", "é".repeat(300), 7))
    }
}

impl<'de> Deserialize<'de> for Readable {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        if !from.is_human_readable() {
            return Err(D::Error::custom("it has no compact form"));
        }
        String::deserialize(from).map(|_| Self)
    }
}

/// A list that announces a wrong length, which only the exact form ignores.
#[derive(Clone, Deserialize)]
struct Miscounted(Vec<u8>);

impl Serialize for Miscounted {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        let mut list = to.serialize_seq(Some(2))?;
        self.0.iter().try_for_each(|item| list.serialize_element(item))?;
        list.end()
    }
}

#[derive(Clone, Serialize, Deserialize)]
enum Shape {
    Bare,
    One(Option<i64>),
    Two(f32, f64),
    Named { letter: char, is_set: bool, bytes: std::ffi::CString },
    Flat(Flat),
}

#[derive(Clone, Serialize, Deserialize)]
struct Flat {
    #[serde(flatten)]
    rest: BTreeMap<String, Vec<u64>>,
}

/// Checks a map with integer keys and `value`, alone and beside a part that needs the exact form.
fn assert_same_bytes<T: Clone + Serialize + DeserializeOwned>(value: T) {
    fn compare<T: Serialize + DeserializeOwned>(value: T) {
        let expected = CborCodec::encode(&value).expect("encoded");
        assert_eq!(CborEncoding::of_owned(value).expect("encoded").bytes, expected);
    }

    let map = BTreeMap::from([(1_u64, value)]);
    compare(map.clone());
    compare((map, Readable));
}

#[test]
fn freeing_a_snapshot_early_changes_no_byte() {
    let rest = BTreeMap::from([("empty".into(), vec![]), ("long".into(), (0..300).collect())]);
    assert_same_bytes(vec![
        Shape::Bare,
        Shape::One(None),
        Shape::One(Some(i64::MIN)),
        Shape::Two(0.1, f64::NAN),
        Shape::Named { letter: 'é', is_set: true, bytes: c"bytes".into() },
        Shape::Flat(Flat { rest }),
    ]);

    assert_same_bytes(((), Some(None::<u8>), u128::MAX));
    assert_same_bytes(Ipv4Addr::LOCALHOST);
    assert_same_bytes(Miscounted(vec![1]));
    assert_same_bytes(Miscounted(vec![1, 2, 3]));
}
