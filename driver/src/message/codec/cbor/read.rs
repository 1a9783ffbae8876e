//! The deserializer of the [exact form](super::exact) of CBOR. cbor4ii reads the numbers and
//! strings, and tracks the nesting depth.

use cbor4ii::core::dec::{Read as _, Reference};
use cbor4ii::core::error::Never;
use cbor4ii::core::utils::SliceReader;
use cbor4ii::serde::DecodeError;
use serde::de::value::MapAccessDeserializer;
use serde::de::{
    DeserializeOwned, DeserializeSeed, Deserializer, Error as _, IntoDeserializer as _, MapAccess,
    SeqAccess, Visitor,
};

use super::exact::{END, LIST, MAP, NONE, SOME, Style, UNIT};

type Error = DecodeError<Never>;

/// Decodes one value from the start of `bytes`. Returns it and the remaining bytes.
pub(super) fn from_slice<T: DeserializeOwned>(
    bytes: &[u8],
    style: Style,
) -> Result<(T, SliceReader<'_>), Error> {
    let mut reader = Reader { bytes: SliceReader::new(bytes), style };
    Ok((T::deserialize(&mut reader)?, reader.bytes))
}

struct Reader<'de> {
    bytes: SliceReader<'de>,
    style: Style,
}

impl<'de> Reader<'de> {
    fn is_at(&mut self, expected: &[u8]) -> bool {
        matches!(self.bytes.fill(expected.len()), Ok(Reference::Long(found)) if found == expected)
    }

    /// Consumes `expected` if it comes next, and returns whether it did.
    fn skip(&mut self, expected: &[u8]) -> bool {
        let is_next = self.is_at(expected);
        if is_next {
            self.bytes.advance(expected.len());
        }
        is_next
    }

    /// Runs `read` one nesting level deeper. Fails if that exceeds the depth limit.
    fn nested<T>(&mut self, read: impl FnOnce(&mut Self) -> Result<T, Error>) -> Result<T, Error> {
        if !self.bytes.step_in() {
            return Err(Error::custom("it is nested too deeply"));
        }
        let value = read(self);
        self.bytes.step_out();
        value
    }

    /// Runs `read` on the elements of the list or map that has just begun, and consumes its end.
    fn elements<T>(
        &mut self,
        read: impl FnOnce(&mut Self) -> Result<T, Error>,
    ) -> Result<T, Error> {
        let value = self.nested(read)?;
        match self.skip(&[END]) {
            true => Ok(value),
            false => Err(Error::custom("a list or map does not end where its type does")),
        }
    }

    fn plain(&mut self) -> cbor4ii::serde::Deserializer<&mut SliceReader<'de>> {
        cbor4ii::serde::Deserializer::new(&mut self.bytes)
    }
}

macro_rules! as_in_plain_cbor {
    ($($method:ident)*) => {$(
        fn $method<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
            self.plain().$method(visitor)
        }
    )*};
}

impl<'de> Deserializer<'de> for &mut Reader<'de> {
    type Error = Error;

    fn deserialize_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        if self.skip(&[LIST]) {
            self.elements(|reader| visitor.visit_seq(reader))
        } else if self.skip(&[MAP]) {
            self.elements(|reader| visitor.visit_map(reader))
        } else if self.skip(&[UNIT]) {
            visitor.visit_unit()
        } else if self.skip(SOME) {
            self.nested(|reader| visitor.visit_some(reader))
        } else {
            self.plain().deserialize_any(visitor)
        }
    }

    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        if self.skip(&[NONE]) {
            return visitor.visit_none();
        }
        self.skip(SOME);
        self.nested(|reader| visitor.visit_some(reader))
    }

    fn deserialize_newtype_struct<V: Visitor<'de>>(
        self,
        _: &'static str,
        visitor: V,
    ) -> Result<V::Value, Error> {
        visitor.visit_newtype_struct(self)
    }

    fn deserialize_enum<V: Visitor<'de>>(
        self,
        _: &'static str,
        _: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Error> {
        if self.skip(&[MAP]) {
            return self.elements(|reader| visitor.visit_enum(MapAccessDeserializer::new(reader)));
        }
        let variant: String = serde::Deserialize::deserialize(self)?;
        visitor.visit_enum(variant.into_deserializer())
    }

    as_in_plain_cbor!(deserialize_i8 deserialize_i16 deserialize_i32 deserialize_i64);
    as_in_plain_cbor!(deserialize_u8 deserialize_u16 deserialize_u32 deserialize_u64);
    as_in_plain_cbor!(deserialize_i128 deserialize_u128);

    serde::forward_to_deserialize_any! {
        bool f32 f64 char str string bytes byte_buf unit unit_struct seq tuple tuple_struct map
        struct identifier ignored_any
    }

    fn is_human_readable(&self) -> bool {
        self.style == Style::Readable
    }
}

impl<'de> SeqAccess<'de> for Reader<'de> {
    type Error = Error;

    fn next_element_seed<S>(&mut self, seed: S) -> Result<Option<S::Value>, Error>
    where
        S: DeserializeSeed<'de>,
    {
        if self.is_at(&[END]) { Ok(None) } else { seed.deserialize(self).map(Some) }
    }
}

impl<'de> MapAccess<'de> for Reader<'de> {
    type Error = Error;

    fn next_key_seed<S>(&mut self, seed: S) -> Result<Option<S::Value>, Error>
    where
        S: DeserializeSeed<'de>,
    {
        self.next_element_seed(seed)
    }

    fn next_value_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<S::Value, Error> {
        seed.deserialize(self)
    }
}
