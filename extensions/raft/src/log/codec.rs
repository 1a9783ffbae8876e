//! The CBOR of the values in a log.

use std::{fmt, io};

use chinwag::Bytes;
use chinwag::codec::{CborCodec, CodecError};
use chinwag::extension::CborEncoding;
use chinwag::messages::Codec;
use serde::Serialize;
use serde::de::DeserializeOwned;

/// The functions that turn a `T` into CBOR and back, for a `T` that may hide its real type.
pub(crate) struct CodecFns<T> {
    pub(crate) encode: fn(T) -> io::Result<Bytes>,
    pub(crate) decode: fn(Bytes) -> Result<T, CodecError>,
}

impl<T: Serialize + DeserializeOwned> CodecFns<T> {
    /// The codec of the type `T` itself.
    pub(crate) const SERDE: Self =
        Self { encode: |value| encode(&value), decode: CborCodec::decode };

    /// Like `SERDE`, but it encodes with [`encode_decodable`].
    pub(crate) const DECODABLE: Self = Self { encode: encode_decodable, ..Self::SERDE };
}

impl<T> CodecFns<T> {
    pub(crate) fn decode_saved(self, bytes: Bytes) -> io::Result<T> {
        (self.decode)(bytes).map_err(|why| invalid("decode", &why))
    }
}

impl<T> Clone for CodecFns<T> {
    fn clone(&self) -> Self {
        *self
    }
}

impl<T> Copy for CodecFns<T> {}

pub(crate) fn encode<T: Serialize + DeserializeOwned>(value: &T) -> io::Result<Bytes> {
    CborCodec::encode(value).map(Bytes::from).map_err(|why| invalid("encode", &why))
}

/// Encodes and frees `value`, and fails unless the bytes decode again.
pub(crate) fn encode_decodable<T: Serialize + DeserializeOwned>(value: T) -> io::Result<Bytes> {
    decodable::<T>(CborEncoding::of_owned(value))
}

/// Returns the length of the CBOR of `value`, and fails unless it decodes again.
pub(crate) fn decodable_len<T: Serialize + DeserializeOwned>(value: &T) -> io::Result<usize> {
    Ok(decodable::<T>(CborEncoding::of(value))?.len())
}

/// Returns the bytes of `encoding` if they decode. It decodes them unless the codec has.
fn decodable<T: Serialize + DeserializeOwned>(
    encoding: Result<CborEncoding, CodecError>,
) -> io::Result<Bytes> {
    let encoding = encoding.map_err(|why| invalid("encode", &why))?;
    let bytes = Bytes::from(encoding.bytes);
    if !encoding.is_read_back {
        decode::<T>(bytes.clone())?;
    }
    Ok(bytes)
}

pub(crate) fn decode<T: Serialize + DeserializeOwned>(bytes: Bytes) -> io::Result<T> {
    CborCodec::decode(bytes).map_err(|why| invalid("decode", &why))
}

fn invalid(verb: &str, why: &dyn fmt::Display) -> io::Error {
    let text = format!("CBOR does not {verb} a command or a snapshot: {why}");
    io::Error::new(io::ErrorKind::InvalidData, text)
}
