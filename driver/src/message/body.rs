//! Encodes and decodes bodies outside of calls, for extensions that embed their users' messages.
//!
//! Send the [`fingerprint`] beside the bytes, and compare it before you [`decode`] them. Otherwise
//! one type can be read as another.
//!
//! ```
//! use chinwag::body;
//!
//! let sent_as = body::fingerprint::<String>();
//! let bytes = body::encode(&"hello".to_owned())?;
//! assert_ne!(sent_as, body::fingerprint::<Vec<u8>>());
//! assert_eq!(*body::decode::<String>(bytes)?, *"hello");
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```

use std::error::Error;
use std::marker::PhantomData;

use bytes::Bytes;
use chinwag_core::rpc::CallPart;

use crate::base::debug_as_display;
use crate::message::layouts::Layouts;
use crate::message::malformed::Malformed;
use crate::message::method::{Body, Described, Received, half};

/// Returns the bytes that a call would send for `body`.
///
/// # Errors
/// [`EncodeError`] if the value would not arrive equal.
pub fn encode<B: Body>(body: &B) -> Result<Bytes, EncodeError> {
    body.encode().map_err(EncodeError)
}

/// Validates bytes made by [`encode`], and returns the received body. Typed bytes are copied if
/// they are not aligned to 16; [`Raw`](crate::Raw) bytes are returned as they are.
///
/// # Errors
/// [`Malformed`] if the bytes are not a valid `B`.
pub fn decode<B: Body>(bytes: Bytes) -> Result<Received<B>, Malformed> {
    B::receive(bytes)
}

/// Returns a hash of the layout of `B` at every depth, or of its codec. Builds that can read each
/// other's bytes get the same hash.
pub fn fingerprint<B: Described>() -> u64 {
    /// The cache key for the hashes of `B` alone. It differs from the key of `B` as a method.
    struct Alone<B>(PhantomData<B>);
    let deep = Layouts { request: B::DEEP, ..Layouts::NONE }.hashes_of::<Alone<B>>();
    let deep = deep.get(CallPart::Request).map_or(0, |hash| u32::from_le_bytes(hash.to_bytes()));
    (const { half::<B>("") } >> 32 << 32) | u64::from(deep)
}

/// The error for a value that cannot be encoded.
#[derive(thiserror::Error)]
#[error("the value cannot be encoded: {0}")]
pub struct EncodeError(#[source] pub(super) Box<dyn Error + Send + Sync>);

debug_as_display!(EncodeError);

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;
    use crate::message::method::Raw;

    #[test]
    fn types_of_one_size_have_different_fingerprints() {
        let all = [
            fingerprint::<u64>(),
            fingerprint::<i64>(),
            fingerprint::<Vec<u32>>(),
            fingerprint::<Vec<f32>>(),
            fingerprint::<()>(),
            fingerprint::<Raw>(),
        ];
        assert_eq!(BTreeSet::from(all).len(), all.len());
    }

    #[test]
    fn a_body_is_read_at_any_alignment_and_bad_ones_fail() {
        let bytes = encode(&vec![1_u64, 2]).expect("encoded");
        let shifted = Bytes::from([&[0], &bytes[..]].concat()).slice(1..);
        assert_eq!(decode::<Vec<u64>>(shifted).expect("valid").as_slice(), [1, 2]);
        assert!(decode::<Vec<u64>>(bytes.slice(8..)).is_err());
        #[cfg(target_pointer_width = "64")]
        assert!(encode(&usize::MAX).expect_err("too wide").to_string().contains("u64"));
    }
}
