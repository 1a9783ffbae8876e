//! Byte strings in the body of a record: a length of 4 bytes, and then the bytes.

use bytes::{Buf, BufMut, Bytes};

/// Appends `field` to `body`.
///
/// # Errors
/// It has 4 GiB or more, which redb could not store either.
pub fn put(body: &mut Vec<u8>, field: &[u8]) -> Result<(), redb::Error> {
    let len = field.len().try_into().map_err(|_| redb::Error::ValueTooLarge(field.len()))?;
    body.put_u32_le(len);
    body.put_slice(field);
    Ok(())
}

/// Removes a field from the start of `body`. Returns `None` if the body ends too early.
pub fn take(body: &mut Bytes) -> Option<Bytes> {
    let len = body.try_get_u32_le().ok()? as usize;
    (len <= body.len()).then(|| body.split_to(len))
}

/// Like [`take`], for a field that must be UTF-8.
pub fn take_text(body: &mut Bytes) -> Option<String> {
    String::from_utf8(take(body)?.to_vec()).ok()
}
