#![expect(clippy::disallowed_types, reason = "the copy of a `HashMap` has another order")]

mod versions;

use std::cell::Cell;
use std::collections::{HashMap, HashSet};
use std::time::Duration;

use super::*;
use crate::message::codec::{CborCodec, Codec};

#[derive(PartialEq, Eq, Hash, Serialize, Deserialize)]
struct Old {
    amount: u64,
}

#[derive(PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct New<T> {
    amount: u64,
    #[serde(default)]
    extra: T,
}

const fn new<T>(extra: T) -> New<T> {
    New { amount: 1, extra }
}

/// Returns the field that a receiver of the type `R` ignores in `sent`.
#[expect(clippy::needless_pass_by_value, reason = "the cases read better without a borrow")]
fn ignored_by<R: Serialize + DeserializeOwned>(
    sent: impl Serialize + DeserializeOwned,
) -> Option<String> {
    let bytes = CborCodec::encode(&sent).expect("it encodes");
    Some(find::<R>(&bytes)?.name().to_owned())
}

fn find<R: Serialize + DeserializeOwned>(bytes: &[u8]) -> Option<IgnoredFields> {
    IgnoredFields::find(bytes, &decode::<R>(bytes).expect("it decodes"))
}

/// Returns the field of `sent` that a receiver of the type `R` ignores, and that the sender needs.
fn needed<R, S>(sent: &S) -> Option<String>
where
    R: Serialize + DeserializeOwned,
    S: Serialize + DeserializeOwned,
{
    let bytes = CborCodec::encode(sent).expect("it encodes");
    let ignored = find::<R>(&bytes).expect("a field is ignored");
    ignored.needed_by::<S>(&bytes).map(str::to_owned)
}

#[test]
fn a_field_counts_unless_it_is_null() {
    assert_eq!(ignored_by::<Old>(new(None::<u8>)), None);

    let set = [
        ignored_by::<Old>(new(Some(0))),
        ignored_by::<Old>(new(Some(false))),
        ignored_by::<Old>(new(Some(String::new()))),
        ignored_by::<Old>(new(Some(None::<u8>))),
        ignored_by::<Old>(new(Vec::<u8>::new())),
        ignored_by::<Old>(new(0.5_f32)),
        ignored_by::<Old>(new("x".repeat(300))),
        ignored_by::<Old>(new(Duration::ZERO)),
    ];
    assert!(set.iter().all(|name| name.as_deref() == Some("extra")), "{set:?}");
}

#[test]
fn a_field_is_found_wherever_serde_drops_it() {
    #[derive(Serialize, Deserialize)]
    #[serde(tag = "kind")]
    enum Tagged<T> {
        Pay(T),
    }

    #[derive(Serialize, Deserialize)]
    struct Flattened<T> {
        #[serde(flatten)]
        inner: T,
    }

    let by_key = HashMap::<_, _>::from_iter((0..30_u8).map(|key| (key, new(key == 29))));
    let found = [
        ignored_by::<Tagged<Old>>(Tagged::Pay(new(5))),
        ignored_by::<Flattened<Old>>(Flattened { inner: new(5) }),
        ignored_by::<Result<Vec<Old>, u8>>(Ok::<_, u8>(vec![new(0), new(5)])),
        ignored_by::<HashMap<u8, Old>>(by_key),
        // `Some(None)` needs the exact form.
        ignored_by::<(Option<Option<u8>>, Old)>((Some(None::<u8>), new(5))),
    ];
    assert!(found.iter().all(|name| name.as_deref() == Some("extra")), "{found:?}");
}

#[test]
fn a_known_field_is_not_reported_although_its_copy_differs() {
    #[derive(Serialize, Deserialize)]
    struct Renamed {
        amount: u64,
        #[serde(default, alias = "extra")]
        bonus: Option<u64>,
    }

    #[derive(Serialize, Deserialize)]
    struct Skipped {
        amount: u64,
        #[serde(rename = "extra", skip_serializing)]
        _extra: u64,
    }

    assert_eq!(ignored_by::<Renamed>(new(5)), None);
    assert_eq!(ignored_by::<Renamed>(Old { amount: 1 }), None);
    assert_eq!(ignored_by::<Skipped>(new(5)), None);

    let unordered = HashMap::<_, _>::from_iter((0..30).map(|key| (key.to_string(), key)));
    assert_eq!(ignored_by::<HashMap<String, u8>>(unordered), None);
}

#[test]
fn a_field_is_harmless_if_its_sender_reads_the_same_without_it() {
    assert_eq!(needed::<Old, _>(&new(0)), None);
    assert_eq!(needed::<Old, _>(&new(Duration::ZERO)), None);
    assert_eq!(needed::<Old, _>(&new(Some(0))).as_deref(), Some("extra"));
    assert_eq!(needed::<(Option<Option<u8>>, Old), _>(&(Some(None::<u8>), new(0))), None);

    let set = |last| HashSet::<_>::from_iter((0..50).map(|amount| New { amount, extra: last }));
    assert_eq!(needed::<HashSet<Old>, _>(&set(0)), None);
    assert_eq!(needed::<HashSet<Old>, _>(&set(1)).as_deref(), Some("extra"));

    // A leader's log can hold a field that its own program has removed.
    let saved = CborCodec::encode(&new(5)).expect("it encodes");
    let ignored = find::<Old>(&saved).expect("it is ignored");
    assert_eq!(ignored.needed_by::<Old>(&saved), None);

    let other = CborCodec::encode(&new(0)).expect("it encodes");
    assert_eq!(ignored.needed_by::<Old>(&other), Some("extra"), "they are of other bytes");
}

#[test]
fn a_default_in_another_order_is_not_harmless() {
    #[derive(PartialEq, Eq, Hash, Serialize, Deserialize)]
    struct Size(u32, u32);

    impl Default for Size {
        fn default() -> Self {
            Self(640, 480)
        }
    }

    #[derive(PartialEq, Eq, Hash, Serialize, Deserialize)]
    struct Sized {
        amount: u64,
        #[serde(default)]
        size: Size,
    }

    let set = |size: fn() -> Size| (0..50).map(move |amount| Sized { amount, size: size() });
    assert_eq!(needed::<HashSet<Old>, HashSet<_>>(&set(Size::default).collect()), None);

    let upright = set(|| Size(480, 640)).collect();
    assert_eq!(needed::<HashSet<Old>, HashSet<_>>(&upright).as_deref(), Some("size"));
}

#[test]
fn the_keys_of_a_large_flattened_map_are_fields() {
    #[derive(Serialize, Deserialize)]
    struct Open {
        amount: u64,
        #[serde(flatten)]
        more: BTreeMap<String, u32>,
    }

    let more = (0..1_000).map(|key| (key.to_string(), key)).collect();
    assert_eq!(needed::<Old, _>(&Open { amount: 1, more }).as_deref(), Some("0"));
}

#[test]
fn a_batch_with_a_renamed_field_takes_few_checks() {
    #[derive(Serialize, Deserialize)]
    struct Renamed {
        amount: u64,
        #[serde(alias = "extra")]
        note: String,
    }

    thread_local!(static CHECKS: Cell<u32> = const { Cell::new(0) });
    let counted = |bytes: &[u8], order: Order<'_>| {
        CHECKS.set(CHECKS.get() + 1);
        reading::<Vec<Renamed>>(bytes, order)
    };

    let batch = Vec::from_iter((0..2_000).map(|number| new(number.to_string())));
    let sent = CborCodec::encode(&batch).expect("it encodes");
    let value = decode::<Vec<Renamed>>(&sent).expect("it decodes");
    let copy = copy_of(&value, &sent).expect("it encodes");
    assert!(IgnoredFields::find_in(Item(&sent), Item(&copy), counted).is_none());
    assert_eq!(CHECKS.get(), 1);
}
