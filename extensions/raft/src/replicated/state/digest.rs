//! Hashes CBOR regardless of the order within its maps and lists.
//!
//! Equal states can have different encodings, because a `HashMap` or a `HashSet` is encoded in an
//! order of its own. Replicas compare these hashes, so the function is part of the wire format. It
//! detects accidents, and is not cryptographic.

/// The byte that ends an item of indefinite length (RFC 8949 §3.2.1).
const BREAK: u8 = 0xff;
/// The encoded key under which [`Once`](crate::Once) saves outputs. Correct replicas can differ in
/// them, so they do not count.
const OUTPUTS_KEY: &[u8] = b"\x6fchinwag.outputs";

/// Returns the hash of the first CBOR item in `bytes`, or `None` if that is malformed. It recurses
/// once for each level of nesting, so pass only bytes that the codec has decoded.
pub(crate) fn digest(mut bytes: &[u8]) -> Option<u64> {
    item::<false>(&mut bytes)
}

/// Does the same as [`digest`], but also ignores the order of the bytes within strings. A state may
/// have encoded a `HashMap` into one.
pub(crate) fn loose_digest(mut bytes: &[u8]) -> Option<u64> {
    item::<true>(&mut bytes)
}

/// Hashes a string of bytes or of text. If `IS_LOOSE`, the order of its bytes does not count.
fn string_hash<const IS_LOOSE: bool>(string: &[u8]) -> u64 {
    if IS_LOOSE {
        string.iter().map(|&byte| mix(0, byte.into())).fold(0, u64::wrapping_add)
    } else {
        string.chunks(8).fold(string.len() as u64, |hash, chunk| mix(hash, word(chunk)))
    }
}

/// Removes one item from the front of `rest`, and returns its hash.
fn item<const IS_LOOSE: bool>(rest: &mut &[u8]) -> Option<u64> {
    let initial = *rest.split_off_first()?;
    let major = initial >> 5;
    let info = initial & 31;

    // A number, a length or a tag. `None` stands for an indefinite length.
    let argument = match info {
        0..24 => Some(u64::from(info)),
        24..28 => {
            let len: usize = 1 << (info - 24);
            Some(word(rest.split_off(..len)?))
        }
        31 => None,
        _ => return None,
    };

    let content = match (major, argument) {
        // An integer, a float, or a simple value such as `true`.
        (0 | 1 | 7, Some(number)) => number,
        // A string of bytes or of text.
        (2 | 3, Some(len)) => {
            string_hash::<IS_LOOSE>(rest.split_off(..usize::try_from(len).ok()?)?)
        }
        // A list, or the chunks of a string of indefinite length.
        (2..=4, count) => sum(rest, count, item::<IS_LOOSE>)?,
        // A map.
        (5, count) => sum(rest, count, map_entry::<IS_LOOSE>)?,
        // A tag, and the item that it marks.
        (6, Some(tag)) => mix(tag, item::<IS_LOOSE>(rest)?),
        _ => return None,
    };
    Some(mix(major.into(), content))
}

/// Removes a key and its value from the front of `rest`, and returns their hash.
fn map_entry<const IS_LOOSE: bool>(rest: &mut &[u8]) -> Option<u64> {
    let is_ignored = rest.starts_with(OUTPUTS_KEY);
    let key = item::<IS_LOOSE>(rest)?;
    let value = item::<IS_LOOSE>(rest)?;
    Some(if is_ignored { 0 } else { mix(key, value) })
}

/// Removes `count` elements from `rest`, or all up to a [`BREAK`], and adds their hashes up.
fn sum(
    rest: &mut &[u8],
    count: Option<u64>,
    element: fn(&mut &[u8]) -> Option<u64>,
) -> Option<u64> {
    let mut total = 0_u64;
    let mut done = 0;
    while has_element(rest, count, done) {
        total = total.wrapping_add(element(rest)?);
        done += 1;
    }

    // The `BREAK` belongs to this item too.
    if count.is_none() {
        rest.split_off_first()?;
    }
    Some(total)
}

/// Returns whether `rest` begins with a further element of an item, after `done` of its `count`.
fn has_element(rest: &[u8], count: Option<u64>, done: u64) -> bool {
    match count {
        Some(count) => done < count,
        None => rest.first() != Some(&BREAK),
    }
}

/// Reads up to eight bytes as a big-endian number.
fn word(bytes: &[u8]) -> u64 {
    match bytes.first_chunk() {
        Some(whole) => u64::from_be_bytes(*whole),
        None => bytes.iter().fold(0, |word, &byte| word << 8 | u64::from(byte)),
    }
}

/// Combines two numbers so that their order matters, with the finaliser of SplitMix64.
fn mix(first: u64, second: u64) -> u64 {
    let mut hash = first.wrapping_add(1).wrapping_mul(0x9e37_79b9_7f4a_7c15) ^ second;
    hash = (hash ^ (hash >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    hash = (hash ^ (hash >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    hash ^ (hash >> 31)
}

#[cfg(test)]
mod tests {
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
        for bytes in [
            &b""[..],
            b"\x1c",
            b"\xff",
            b"\x62a",
            b"\x9f\x01",
            b"\x9b\xff\xff\xff\xff\xff\xff\xff\xff",
        ] {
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
}
