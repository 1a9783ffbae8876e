#![expect(clippy::disallowed_types, reason = "the order of a map must not change the result")]

use std::collections::HashMap;
use std::time::Duration;

use serde::Deserialize;

use super::*;
use crate::message::codec::{CborCodec, Codec};

#[derive(Serialize, Deserialize)]
struct Old {
    amount: u64,
}

#[derive(Serialize, Deserialize)]
struct New<T> {
    amount: u64,
    extra: T,
}

const fn new<T>(extra: T) -> New<T> {
    New { amount: 1, extra }
}

/// Returns the field that a receiver of the type `R` ignores in `sent`.
#[expect(clippy::needless_pass_by_value, reason = "the cases pass temporary values")]
fn ignored_by<R: Serialize + DeserializeOwned>(
    sent: impl Serialize + DeserializeOwned,
) -> Option<String> {
    let bytes = CborCodec::encode(&sent).expect("it encodes");
    ignored_field(&bytes, &decode::<R>(&bytes).expect("it decodes"))
}

#[test]
fn a_field_counts_unless_it_is_empty_zero_or_false() {
    let blank = [
        ignored_by::<Old>(new(0_u64)),
        ignored_by::<Old>(new(0.0_f64)),
        ignored_by::<Old>(new(false)),
        ignored_by::<Old>(new(())),
        ignored_by::<Old>(new(None::<u8>)),
        ignored_by::<Old>(new(String::new())),
        ignored_by::<Old>(new(Vec::<u8>::new())),
        ignored_by::<Old>(new(Duration::ZERO)),
    ];
    assert_eq!(blank, [const { None }; 8]);

    let set = [
        ignored_by::<Old>(new(1_u64 << 40)),
        ignored_by::<Old>(new(-1_i8)),
        ignored_by::<Old>(new(0.5_f32)),
        ignored_by::<Old>(new(true)),
        ignored_by::<Old>(new("x".repeat(300))),
        ignored_by::<Old>(new(vec![0_u8])),
        ignored_by::<Old>(new(Duration::from_nanos(1))),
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
