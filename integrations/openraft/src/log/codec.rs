//! The CBOR of the values in a log.

use std::borrow::Borrow;
use std::{fmt, io};

use chinwag::__private::CborEncoding;
use chinwag::Bytes;
use chinwag::codec::{CborCodec, CodecError};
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
    pub(crate) const DECODABLE: Self =
        Self { encode: |value| encode_decodable::<T>(value), ..Self::SERDE };
}

impl<T> CodecFns<T> {
    pub(crate) fn encode_to_save(self, value: T) -> io::Result<Bytes> {
        (self.encode)(value)
    }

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

/// Encodes `value`, and fails unless the bytes decode again. They are decoded only once.
pub(crate) fn encode_decodable<T>(value: impl Borrow<T>) -> io::Result<Bytes>
where
    T: Serialize + DeserializeOwned,
{
    let encoding = CborEncoding::of::<T>(value.borrow()).map_err(|why| invalid("encode", &why))?;
    // An owned value is freed first, because the decoded copy is as large.
    drop(value);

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
