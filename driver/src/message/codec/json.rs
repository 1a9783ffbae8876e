//! [`Json`]: serde types as JSON.

use bytes::Bytes;
use chinwag_core::__driver::excerpt;
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::fragile_parts::{FragileParts, PartDigest};
use super::{Codec, CodecError, Encoded};

/// A serde type as JSON, nested at most 127 deep.
///
/// A value that JSON would change is not sent: NaN, infinity, `Some(None)`, `Some(())`, or a map
/// with numbers as keys inside a tagged enum. `Cbor` holds all of those.
///
/// If any crate in the build enables the feature `arbitrary_precision` of `serde_json`, the
/// receiver cannot decode a float inside a tagged, untagged or flattened type.
pub type Json<T> = Encoded<T, JsonCodec>;

/// The codec of [`Json`].
#[derive(Clone, Copy, Debug)]
pub enum JsonCodec {}

impl<T: Serialize + DeserializeOwned> Codec<T> for JsonCodec {
    const NAME: &'static str = "JSON";

    fn encode(value: &T) -> Result<Vec<u8>, CodecError> {
        let sent = FragileParts::of(value)?;
        let bytes = serde_json::to_vec(value)?;
        if !sent.is_deep && changeable_parts(&sent).iter().all(|(parts, _)| parts.is_empty()) {
            return Ok(bytes);
        }

        // JSON may have changed the value, so decode it here as the receiver would.
        match serde_json::from_slice::<T>(&bytes) {
            Ok(copy) => compare(&sent, FragileParts::of(&copy)?).map(|()| bytes),
            Err(_) if !sent.non_finite.is_empty() => Err(cannot_hold(&sent.non_finite, NON_FINITE)),
            Err(why) => Err(format!("its JSON cannot be read back: {}", excerpt(why)).into()),
        }
    }

    fn decode(bytes: Bytes) -> Result<T, CodecError> {
        serde_json::from_slice(&bytes).map_err(shortened)
    }
}

/// Returns `why`, or an excerpt of it if it is long. Only the former can be downcast.
fn shortened(why: serde_json::Error) -> CodecError {
    let short = excerpt(&why);
    if short == why.to_string() { why.into() } else { short.into() }
}

const NON_FINITE: &str = "NaN or infinity";

/// Returns the digests of the parts that JSON may change, each with a name for errors.
fn changeable_parts(fragile: &FragileParts) -> [(&PartDigest, &'static str); 7] {
    [
        (&fragile.non_finite, NON_FINITE),
        (&fragile.some_nones, "`Some(None)`"),
        (&fragile.some_units, "`Some` of `()` or of null"),
        (&fragile.wide_integers, "the 128-bit integer"),
        (&fragile.rounded_twice, "the `f32`"),
        (&fragile.bytes, "the byte string"),
        (&fragile.odd_keys, "the keys of the map"),
    ]
}

/// Compares the fragile parts of a value and of its decoded `copy`. Fails if JSON has changed a
/// part.
fn compare(sent: &FragileParts, mut copy: FragileParts) -> Result<(), CodecError> {
    // Ignore lost map entries. JSON never drops any, so the type's own serde code has dropped them.
    // A map that is missing entirely is not ignored: a flattened `Option` becomes `None` if its
    // keys cannot be read.
    if sent.has_only_lost_entries(&copy) {
        copy.odd_keys = sent.odd_keys;
    }
    let mut pairs = changeable_parts(sent).into_iter().zip(changeable_parts(&copy));
    match pairs.find(|((sent, _), (copy, _))| !sent.is_empty() && sent != copy) {
        Some(((parts, name), _)) => Err(cannot_hold(parts, name)),
        None => Ok(()),
    }
}

fn cannot_hold(parts: &PartDigest, name: &str) -> CodecError {
    format!("JSON cannot hold {name}{}", parts.location()).into()
}
