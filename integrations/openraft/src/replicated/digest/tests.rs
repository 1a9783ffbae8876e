use std::collections::{BTreeMap, BTreeSet};

use serde::Serialize;
use serde::de::DeserializeOwned;

use super::digest;
use crate::log::encode;

fn of<T: Serialize + DeserializeOwned>(value: &T) -> u64 {
    digest(&encode(value).expect("encoded")).expect("well-formed")
}

#[test]
fn the_order_in_maps_and_lists_does_not_count() {
    assert_eq!(of(&vec![1, 2, 300]), of(&vec![300, 1, 2]));
    // {1: 2, 3: 4}, and the same pairs in the other order with an indefinite length.
    assert_eq!(digest(b"\xa2\x01\x02\x03\x04"), digest(b"\xbf\x03\x04\x01\x02\xff"));
}

#[test]
fn different_values_have_different_hashes() {
    let hashes = [
        of(&0),
        of(&-1),
        of(&0.5),
        of(&u128::MAX),
        of(&None::<u8>),
        of(&Some(None::<u8>)),
        of(&String::new()),
        of(&"\0".to_owned()),
        of(&"a long text, 1".to_owned()),
        of(&"a long text, 2".to_owned()),
        of(&Vec::<u8>::new()),
        of(&vec![0]),
        of(&vec![0, 0]),
        of(&vec![vec![1, 2], vec![3]]),
        of(&vec![vec![1], vec![2, 3]]),
        of(&BTreeMap::from([(1, 2), (3, 4)])),
        of(&BTreeMap::from([(1, 4), (3, 2)])),
        of(&BTreeMap::from([(2, 1), (4, 3)])),
    ];
    assert_eq!(BTreeSet::from(hashes).len(), hashes.len());
}

#[test]
fn malformed_bytes_have_no_hash() {
    for bytes in
        [&b""[..], b"\x1c", b"\xff", b"\x62a", b"\x9f\x01", b"\x9b\xff\xff\xff\xff\xff\xff\xff\xff"]
    {
        assert_eq!(digest(bytes), None, "{bytes:?}");
    }
}

/// Replicas of different releases compare their hashes.
#[test]
fn the_hash_never_changes() {
    assert_eq!(
        of(&BTreeMap::from([("colours".to_owned(), vec![1, -70_000])])),
        0x28a6_775e_caeb_1705
    );
}
