//! [`Proto`]: prost types as protobuf.

use bytes::Bytes;
use prost::encoding::{WireType, decode_key, decode_varint};

use super::{Codec, CodecError, Encoded};

/// The nesting depth up to which prost decodes every message. prost's limit is a little higher.
const DEPTH_SAFE: usize = 90;

/// A prost type as protobuf, nested at most 100 deep. A deeper value is not sent. But prost first
/// encodes it without any limit, so a value with thousands of levels overflows the sender's stack.
///
/// The limit is prost's. If any crate in the build enables prost's feature `no-recursion-limit`,
/// there is none, and a peer can overflow the stack.
pub type Proto<T> = Encoded<T, ProtoCodec>;

/// The codec of [`Proto`].
#[derive(Clone, Copy, Debug)]
pub enum ProtoCodec {}

impl<T: prost::Message + Default> Codec<T> for ProtoCodec {
    const NAME: &'static str = "protobuf";

    fn encode(value: &T) -> Result<Vec<u8>, CodecError> {
        let bytes = value.encode_to_vec();
        if may_be_deeper(&bytes, DEPTH_SAFE) && T::decode(&bytes[..]).is_err() {
            return Err("it is nested too deeply for protobuf".into());
        }
        Ok(bytes)
    }

    fn decode(bytes: Bytes) -> Result<T, CodecError> {
        Ok(T::decode(bytes)?)
    }
}

/// Returns whether the protobuf fields in `bytes` may be nested more than `levels` deep. Without
/// the schema a string can look like a message, so `true` may be a false positive.
fn may_be_deeper(mut bytes: &[u8], mut levels: usize) -> bool {
    // Every level takes at least one byte, so shorter input cannot be too deep.
    while bytes.len() > levels {
        // Bytes that do not parse as fields are a string's content, which nests nothing.
        let Ok((_, wire_type)) = decode_key(&mut bytes) else { return false };
        let len = match wire_type {
            WireType::Varint => decode_varint(&mut bytes).ok().map(|_| 0),
            WireType::ThirtyTwoBit => Some(4),
            WireType::SixtyFourBit => Some(8),
            WireType::LengthDelimited => prost::decode_length_delimiter(&mut bytes).ok(),
            WireType::StartGroup | WireType::EndGroup => Some(0),
        };
        let Some((content, rest)) = len.and_then(|len| bytes.split_at_checked(len)) else {
            return false;
        };

        // A nested message lies within `content`. A group has no length: its fields follow in
        // `rest`, up to its end marker.
        match (wire_type, levels) {
            (WireType::LengthDelimited | WireType::StartGroup, 0) => return true,
            (WireType::LengthDelimited, _) if may_be_deeper(content, levels - 1) => return true,
            (WireType::StartGroup, _) => levels -= 1,
            (WireType::EndGroup, _) => levels = DEPTH_SAFE.min(levels + 1),
            _ => {}
        }
        bytes = rest;
    }
    false
}
