//! The serializer of the [exact form](super::exact) of CBOR. cbor4ii writes the numbers and
//! strings.

use cbor4ii::core::utils::IoWriter;
use serde::de::value::Error;
use serde::ser::{self, Error as _, Serialize, Serializer};

use super::exact::{END, LIST, MAP, NONE, SOME, Style, UNIT};

pub(super) fn to_vec<T: Serialize>(value: &T, style: Style) -> Result<Vec<u8>, Error> {
    let mut writer = Writer { bytes: style.tag().to_vec(), style };
    value.serialize(&mut writer)?;
    Ok(writer.bytes)
}

struct Writer {
    bytes: Vec<u8>,
    style: Style,
}

/// The serializer of the elements of a list or map that is still open.
struct Elements<'a> {
    writer: &'a mut Writer,
    /// The bytes that close the list or map, and the enclosing map if it is an enum variant's.
    ends: &'static [u8],
}

impl Writer {
    fn push(&mut self, byte: u8) -> Result<(), Error> {
        self.bytes.push(byte);
        Ok(())
    }

    fn open(&mut self, kind: u8) -> Result<Elements<'_>, Error> {
        self.push(kind)?;
        Ok(Elements { writer: self, ends: &[END] })
    }

    /// Opens a list or map as the only value of a map whose key is `variant`.
    fn open_variant(&mut self, variant: &str, kind: u8) -> Result<Elements<'_>, Error> {
        self.push(MAP)?;
        self.serialize_str(variant)?;
        Ok(Elements { ends: &[END, END], ..self.open(kind)? })
    }
}

macro_rules! as_in_plain_cbor {
    ($($method:ident $type:ty),*) => {$(
        fn $method(self, value: $type) -> Result<(), Error> {
            let mut plain = cbor4ii::serde::Serializer::new(IoWriter::new(&mut self.bytes));
            plain.$method(value).map_err(Error::custom)
        }
    )*};
}

impl<'a> Serializer for &'a mut Writer {
    type Ok = ();
    type Error = Error;
    type SerializeSeq = Elements<'a>;
    type SerializeTuple = Elements<'a>;
    type SerializeTupleStruct = Elements<'a>;
    type SerializeTupleVariant = Elements<'a>;
    type SerializeMap = Elements<'a>;
    type SerializeStruct = Elements<'a>;
    type SerializeStructVariant = Elements<'a>;

    as_in_plain_cbor!(serialize_i8 i8, serialize_i16 i16, serialize_i32 i32, serialize_i64 i64);
    as_in_plain_cbor!(serialize_u8 u8, serialize_u16 u16, serialize_u32 u32, serialize_u64 u64);
    as_in_plain_cbor!(serialize_i128 i128, serialize_u128 u128);
    as_in_plain_cbor!(serialize_f32 f32, serialize_f64 f64, serialize_bool bool);
    as_in_plain_cbor!(serialize_char char, serialize_str &str, serialize_bytes &[u8]);

    fn serialize_none(self) -> Result<(), Error> {
        self.push(NONE)
    }

    fn serialize_some<T: Serialize + ?Sized>(self, value: &T) -> Result<(), Error> {
        let start = self.bytes.len();
        value.serialize(&mut *self)?;
        let content = &self.bytes[start..];
        if matches!(content, [NONE | UNIT]) || content.starts_with(SOME) {
            self.bytes.splice(start..start, SOME.iter().copied());
        }
        Ok(())
    }

    fn serialize_unit(self) -> Result<(), Error> {
        self.push(UNIT)
    }

    fn serialize_unit_struct(self, _: &str) -> Result<(), Error> {
        self.push(UNIT)
    }

    fn serialize_unit_variant(self, _: &str, _: u32, variant: &str) -> Result<(), Error> {
        self.serialize_str(variant)
    }

    fn serialize_newtype_struct<T>(self, _: &str, value: &T) -> Result<(), Error>
    where
        T: Serialize + ?Sized,
    {
        value.serialize(self)
    }

    fn serialize_newtype_variant<T: Serialize + ?Sized>(
        self,
        _: &str,
        _: u32,
        variant: &str,
        value: &T,
    ) -> Result<(), Error> {
        let mut map = self.open(MAP)?;
        ser::SerializeMap::serialize_entry(&mut map, variant, value)?;
        map.close()
    }

    fn serialize_seq(self, _: Option<usize>) -> Result<Elements<'a>, Error> {
        self.open(LIST)
    }

    fn serialize_tuple(self, _: usize) -> Result<Elements<'a>, Error> {
        self.open(LIST)
    }

    fn serialize_tuple_struct(self, _: &str, _: usize) -> Result<Elements<'a>, Error> {
        self.open(LIST)
    }

    fn serialize_tuple_variant(
        self,
        _: &str,
        _: u32,
        variant: &str,
        _: usize,
    ) -> Result<Elements<'a>, Error> {
        self.open_variant(variant, LIST)
    }

    fn serialize_map(self, _: Option<usize>) -> Result<Elements<'a>, Error> {
        self.open(MAP)
    }

    fn serialize_struct(self, _: &str, _: usize) -> Result<Elements<'a>, Error> {
        self.open(MAP)
    }

    fn serialize_struct_variant(
        self,
        _: &str,
        _: u32,
        variant: &str,
        _: usize,
    ) -> Result<Elements<'a>, Error> {
        self.open_variant(variant, MAP)
    }

    fn is_human_readable(&self) -> bool {
        self.style == Style::Readable
    }
}

impl Elements<'_> {
    fn close(self) -> Result<(), Error> {
        self.writer.bytes.extend_from_slice(self.ends);
        Ok(())
    }
}

/// Implements serde's compound serializer traits for `Elements`. Each method writes the field's
/// name, if it has one, and then the value.
macro_rules! elements {
    ($($trait:ident { $($method:ident($($name:ident)?))* })*) => {$(
        impl ser::$trait for Elements<'_> {
            type Ok = ();
            type Error = Error;

            $(fn $method<T>(&mut self, $($name: &'static str,)? value: &T) -> Result<(), Error>
            where
                T: Serialize + ?Sized,
            {
                $(self.writer.serialize_str($name)?;)?
                value.serialize(&mut *self.writer)
            })*

            fn end(self) -> Result<(), Error> {
                self.close()
            }
        }
    )*};
}

elements! {
    SerializeSeq { serialize_element() }
    SerializeTuple { serialize_element() }
    SerializeTupleStruct { serialize_field() }
    SerializeTupleVariant { serialize_field() }
    SerializeMap { serialize_key() serialize_value() }
    SerializeStruct { serialize_field(name) }
    SerializeStructVariant { serialize_field(name) }
}
