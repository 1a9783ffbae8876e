//! Turns plain CBOR into the [exact form](super::exact), for a value that is already freed.

use cbor4ii::core::dec::{Decode as _, Error, IgnoredAny, Read as _};
use cbor4ii::core::enc::Encode as _;
use cbor4ii::core::error::Never;
use cbor4ii::core::types::{Array, Map};
use cbor4ii::core::utils::{IoWriter, SliceReader};

use super::exact::{END, LIST, MAP, Style};
use crate::message::codec::CodecError;
use crate::message::codec::fragile_parts::FragileParts;

/// The first byte of a text in chunks. Only plain CBOR has those, for a value that serde displays.
const CHUNKED_TEXT: u8 = 0x7f;

/// Returns whether `plain` has all that the exact form needs of a value with the fragile parts
/// `sent`.
pub(super) fn is_possible(sent: &FragileParts, plain: &[u8]) -> bool {
    let FragileParts { units, some_nones, wide_integers, two_forms, .. } = sent;
    let lossy = [units, some_nones, wide_integers, two_forms];

    // A type that announces a wrong length for a list or map has no valid plain CBOR.
    !sent.is_deep && lossy.iter().all(|parts| parts.is_empty()) && is_one_item(plain)
}

fn is_one_item(mut bytes: &[u8]) -> bool {
    read(&mut bytes, IgnoredAny::decode).is_ok() && bytes.is_empty()
}

/// Returns the exact form of `plain`, which must have passed [`is_possible`].
pub(super) fn to_exact(mut plain: &[u8], style: Style) -> Result<Vec<u8>, CodecError> {
    let mut exact = style.tag().to_vec();
    copy_item(&mut plain, &mut exact)?;
    Ok(exact)
}

/// Moves one item from the start of `plain` to the end of `exact`.
fn copy_item(plain: &mut &[u8], exact: &mut Vec<u8>) -> Result<(), CodecError> {
    let start = *plain;
    match start.first() {
        Some(0x80..=LIST) => {
            exact.push(LIST);
            let count = read(plain, Array::len)?;
            copy_elements(plain, count, exact)
        }
        Some(0xa0..=MAP) => {
            exact.push(MAP);
            let count = read(plain, Map::len)?.map(|entries| 2 * entries);
            copy_elements(plain, count, exact)
        }
        Some(&CHUNKED_TEXT) => {
            let text = read(plain, String::decode)?;
            Ok(text.as_str().encode(&mut IoWriter::new(exact))?)
        }
        _ => {
            read(plain, IgnoredAny::decode)?;
            exact.extend_from_slice(&start[..start.len() - plain.len()]);
            Ok(())
        }
    }
}

/// Moves `count` items, or without a count those before the end mark, and closes their list or map.
fn copy_elements(
    plain: &mut &[u8],
    count: Option<usize>,
    exact: &mut Vec<u8>,
) -> Result<(), CodecError> {
    if let Some(count) = count {
        (0..count).try_for_each(|_| copy_item(plain, exact))?;
    } else {
        while plain.first() != Some(&END) {
            copy_item(plain, exact)?;
        }
        *plain = &plain[1..];
    }

    exact.push(END);
    Ok(())
}

/// Runs `decode` on the start of `bytes`, and removes the part that it has read.
fn read<'de, T>(
    bytes: &mut &'de [u8],
    decode: fn(&mut SliceReader<'de>) -> Result<T, Error<Never>>,
) -> Result<T, CodecError> {
    let mut reader = SliceReader::new(bytes);
    let value = decode(&mut reader).map_err(|why| why.to_string())?;

    let Ok(rest) = reader.fill(bytes.len());
    *bytes = &bytes[bytes.len() - rest.as_ref().len()..];
    Ok(value)
}
