//! The encoding of metadata (§2.5): pairs of UTF-8 key and value. Keys are sorted, unique and not
//! empty.

use super::claim::METADATA_LEN_MAX;

/// Decodes the pairs in `bytes`, or returns `None` if they are not valid metadata.
pub fn pairs(bytes: &[u8]) -> Option<Vec<(String, String)>> {
    if bytes.len() > METADATA_LEN_MAX {
        return None;
    }
    let mut rest = bytes;
    let mut pairs: Vec<(String, String)> = Vec::new();
    while !rest.is_empty() {
        let key = text(&mut rest)?;
        let value = text(&mut rest)?;
        let rises = pairs.last().is_none_or(|(last, _)| *last < key);
        if key.is_empty() || !rises {
            return None;
        }
        pairs.push((key, value));
    }
    Some(pairs)
}

/// Encodes `pairs` in the given order. Invalid pairs give bytes that [`pairs`] refuses.
pub fn bytes(pairs: &[(&str, &str)]) -> Vec<u8> {
    let mut bytes = Vec::new();
    for (key, value) in pairs {
        for text in [key, value] {
            let mut len = text.len();
            while len >= 0x80 {
                bytes.push(u8::try_from(len % 0x80).expect("less than 128") | 0x80);
                len /= 0x80;
            }
            bytes.push(u8::try_from(len).expect("less than 128"));
            bytes.extend_from_slice(text.as_bytes());
        }
    }
    bytes
}

/// Reads a varint length and that many bytes of UTF-8 (§2.1).
fn text(rest: &mut &[u8]) -> Option<String> {
    let len = usize::try_from(varint(rest)?).ok()?;
    let text = rest.get(..len)?;
    *rest = &rest[len..];
    String::from_utf8(text.to_vec()).ok()
}

/// Reads a LEB128 number of at most 32 bits, which must be in its shortest form (§2.1).
fn varint(rest: &mut &[u8]) -> Option<u32> {
    let mut value: u64 = 0;
    for at in 0..5_u32 {
        let (&byte, after) = rest.split_first()?;
        *rest = after;
        value |= u64::from(byte & 0x7f) << (7 * at);
        if byte & 0x80 == 0 {
            let is_shortest = byte != 0 || at == 0;
            return u32::try_from(value).ok().filter(|_| is_shortest);
        }
    }
    None
}
