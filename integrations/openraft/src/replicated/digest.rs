//! Hashes CBOR regardless of the order within its maps and lists.
//!
//! Equal states can have different encodings, because a `HashMap` or a `HashSet` is encoded in an
//! order of its own. Replicas compare these hashes, so the function is part of the wire format. It
//! detects accidents, and is not cryptographic.

/// The byte that ends an item of indefinite length (RFC 8949 §3.2.1).
const BREAK: u8 = 0xff;

/// Returns the hash of the first CBOR item in `bytes`, or `None` if that is malformed. It recurses
/// once for each level of nesting, so pass only bytes that the codec has decoded.
pub(super) fn digest(mut bytes: &[u8]) -> Option<u64> {
    item(&mut bytes)
}

/// Removes one item from the front of `rest`, and returns its hash.
fn item(rest: &mut &[u8]) -> Option<u64> {
    let initial = *rest.split_off_first()?;
    let (major, info) = (initial >> 5, initial & 31);
    // A number, a length or a tag. `None` stands for an indefinite length.
    let argument = match info {
        0..24 => Some(u64::from(info)),
        24..28 => Some(word(rest.split_off(..1 << (info - 24))?)),
        31 => None,
        _ => return None,
    };
    let content = match (major, argument) {
        (0 | 1 | 7, Some(number)) => number,
        (2 | 3, Some(len)) => {
            let text = rest.split_off(..usize::try_from(len).ok()?)?;
            text.chunks(8).fold(len, |hash, chunk| mix(hash, word(chunk)))
        }
        (2..=4, count) => sum(rest, count, item)?,
        (5, count) => sum(rest, count, |rest| Some(mix(item(rest)?, item(rest)?)))?,
        (6, Some(tag)) => mix(tag, item(rest)?),
        _ => return None,
    };
    Some(mix(major.into(), content))
}

/// Removes `count` elements from `rest`, or all up to a [`BREAK`], and adds their hashes up.
fn sum(
    rest: &mut &[u8],
    count: Option<u64>,
    element: fn(&mut &[u8]) -> Option<u64>,
) -> Option<u64> {
    let (mut total, mut done) = (0_u64, 0);
    while count.map_or(rest.first() != Some(&BREAK), |count| done < count) {
        (total, done) = (total.wrapping_add(element(rest)?), done + 1);
    }
    if count.is_none() {
        rest.split_off_first()?;
    }
    Some(total)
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
mod tests;
