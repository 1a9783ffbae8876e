//! [`Cbor`]: serde types as CBOR.
//!
//! Plain CBOR is the output of cbor4ii. It has the same bytes for `()` and an empty list, and for
//! `None` and `Some(None)`. It also asks types for their compact form, but serde expects the
//! readable one inside tagged enums and flattened structs. A value that plain CBOR would change is
//! sent in the [exact] form instead, which is CBOR with tags that keep such values distinct.
//!
//! [`FragileParts`] counts and hashes the parts of a value that a format may change. Comparing two
//! of them detects a change without `PartialEq`.

mod exact;
pub(crate) mod ignored;
mod plain;
mod read;
mod transcode;
mod write;

use bytes::Bytes;
use cbor4ii::core::dec::{self, Read as _, Reference};
use cbor4ii::core::error::Never;
use cbor4ii::serde::DecodeError;
use chinwag_core::__driver::excerpt;
use serde::Serialize;
use serde::de::DeserializeOwned;

use self::exact::Style;
use super::fragile_parts::FragileParts;
use super::{Codec, CodecError, Encoded};

/// A serde type as CBOR, nested at most 256 deep. Like JSON, it sends the names of fields and
/// variants, so they cannot be confused. Unlike JSON, it supports byte strings, every float, nested
/// options, and maps with any key.
///
/// A value that plain CBOR would change, such as `Some(None)`, is sent in a tagged form.
///
/// The three tags of that form are not registered with IANA.
pub type Cbor<T> = Encoded<T, CborCodec>;

/// The codec of [`Cbor`].
#[derive(Clone, Copy, Debug)]
pub enum CborCodec {}

impl<T: Serialize + DeserializeOwned> Codec<T> for CborCodec {
    const NAME: &'static str = "CBOR";

    fn encode(value: &T) -> Result<Vec<u8>, CodecError> {
        Ok(CborEncoding::of(value)?.bytes)
    }

    fn decode(bytes: Bytes) -> Result<T, CodecError> {
        decode(&bytes)
    }
}

/// The result of [`CborCodec::encode`], for a caller that must know that the bytes decode.
pub struct CborEncoding {
    /// The CBOR of the value.
    pub bytes: Vec<u8>,
    /// Whether the codec has decoded `bytes` already, to choose their form.
    pub is_read_back: bool,
}

impl CborEncoding {
    /// Encodes `value`.
    ///
    /// # Errors
    /// The value would not arrive equal.
    pub fn of<T: Serialize + DeserializeOwned>(value: &T) -> Result<Self, CodecError> {
        let (sent, plain) = to_plain(value)?;
        let exact = |_: &[u8], style| Ok(write::to_vec(value, style)?);
        Self::checked(&sent, plain, &exact, arrival::<T>)
    }

    /// Like [`CborEncoding::of`], with the same bytes. If it can, it frees `value` before it
    /// decodes them, because the decoded copy is as large.
    ///
    /// # Errors
    /// The value would not arrive equal.
    pub fn of_owned<T: Serialize + DeserializeOwned>(value: T) -> Result<Self, CodecError> {
        let (sent, plain) = to_plain(&value)?;
        if is_fragile(&sent) && transcode::is_possible(&sent, &plain) {
            drop(value);
            return Self::checked(&sent, plain, &transcode::to_exact, arrival::<T>);
        }

        let exact = |_: &[u8], style| Ok(write::to_vec(&value, style)?);
        Self::checked(&sent, plain, &exact, arrival::<T>)
    }

    /// Returns `plain`, or for a fragile value the result of [`choose_form`].
    fn checked(
        sent: &FragileParts,
        plain: Vec<u8>,
        exact: &ToExact<'_>,
        arrival: fn(&[u8]) -> Result<FragileParts, CodecError>,
    ) -> Result<Self, CodecError> {
        if !is_fragile(sent) {
            return Ok(Self { bytes: plain, is_read_back: false });
        }
        Ok(Self { bytes: choose_form(sent, plain, exact, arrival)?, is_read_back: true })
    }
}

/// A function that returns a value in the exact form. It gets the value's plain CBOR.
type ToExact<'a> = dyn Fn(&[u8], Style) -> Result<Vec<u8>, CodecError> + 'a;

/// Returns the fragile parts of `value`, and its plain CBOR.
fn to_plain<T: Serialize>(value: &T) -> Result<(FragileParts, Vec<u8>), CodecError> {
    let sent = fragile_parts_of(value)?;
    let plain = cbor4ii::serde::to_vec(Vec::new(), value).map_err(|why| why.to_string())?;
    Ok((sent, plain))
}

/// Decodes `bytes`, and returns the fragile parts of the result.
fn arrival<T: Serialize + DeserializeOwned>(bytes: &[u8]) -> Result<FragileParts, CodecError> {
    fragile_parts_of(&decode::<T>(bytes)?)
}

/// Returns whether a round trip through plain CBOR may change any of the `fragile` parts.
fn is_fragile(fragile: &FragileParts) -> bool {
    let FragileParts { units, some_nones, wide_integers, bytes, odd_keys, two_forms, .. } = fragile;
    let parts = [units, some_nones, wide_integers, bytes, odd_keys, two_forms];
    fragile.is_deep || parts.iter().any(|parts| !parts.is_empty())
}

/// Returns `value` in the first form that survives a round trip: `plain`, exact compact, or exact
/// readable. Compares each decoded copy with `sent`, the fragile parts of `value`.
fn choose_form(
    sent: &FragileParts,
    plain: Vec<u8>,
    exact: &ToExact<'_>,
    arrival: fn(&[u8]) -> Result<FragileParts, CodecError>,
) -> Result<Vec<u8>, CodecError> {
    // Plain CBOR comes first, because any decoder reads it, and stored values have that form.
    let plain_arrival = arrival(&plain).ok();
    if plain_arrival.as_ref() == Some(sent) {
        return Ok(plain);
    }

    let compact = exact(&plain, Style::Compact)?;
    if arrival(&compact).is_ok_and(|arrival| arrival == *sent) {
        return Ok(compact);
    }

    // serde expects the readable form inside tagged enums and flattened structs.
    let readable = exact(&plain, Style::Readable)?;
    let copy = arrival(&readable).map_err(|why| format!("its CBOR cannot be read back: {why}"))?;
    if copy == *sent {
        return Ok(readable);
    }

    // No form preserves the value. Name the part that changes, if it is one of the known cases.
    if !sent.wide_integers.is_empty() && copy.wide_integers != sent.wide_integers {
        let location = sent.wide_integers.location();
        Err(format!("serde cannot read the 128-bit integer{location} back").into())
    } else if !sent.bytes.is_empty() && copy.bytes != sent.bytes {
        let location = sent.bytes.location();
        Err(format!("the byte string{location} would arrive as another value").into())
    } else if plain_arrival == Some(copy) {
        // The plain and the readable copy agree, so the type itself makes the change, for example
        // by skipping a field when it decodes. The exact form would not help.
        Ok(plain)
    } else {
        Err("it would arrive as another value; check the type's untagged variants".into())
    }
}

/// Returns the fragile parts of `value`, but zeroes the counts of maps and keys, which CBOR never
/// changes.
fn fragile_parts_of<T: Serialize>(value: &T) -> Result<FragileParts, CodecError> {
    Ok(FragileParts { keys: 0, maps: 0, ..FragileParts::of(value)? })
}

fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, CodecError> {
    let (value, mut rest) = match Style::strip(bytes) {
        Some((style, content)) => read::from_slice(content, style),
        None => plain::from_slice(bytes),
    }
    .map_err(describe)?;
    match rest.fill(1) {
        Ok(Reference::Long([])) => Ok(value),
        _ => Err("bytes follow the value".into()),
    }
}

fn describe(why: DecodeError<Never>) -> String {
    match why {
        DecodeError::Core(dec::Error::DepthOverflow { .. }) => "it is nested too deeply".into(),
        DecodeError::Custom(why) => excerpt(why),
        why => why.to_string(),
    }
}
