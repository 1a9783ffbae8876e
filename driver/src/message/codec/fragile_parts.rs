//! [`FragileParts`]: counts the *fragile* parts of a serde value, which a format may change.
//!
//! Ordinary numbers, strings, lists and structs survive every format, so most values are sent
//! unchecked. A value with a fragile part is decoded at the sender, and the fragile parts of the
//! value and of the copy are compared. That needs no `PartialEq`, and does not depend on the order
//! of a hash map. It also ignores the ordinary fields that a type drops on purpose.

use std::cell::Cell;
use std::fmt::Display;

use chinwag_core::rng::mix;
use serde::de::value::Error;
use serde::ser::{self, Error as _, Serialize, Serializer};

/// The nesting depth up to which every format decodes every value.
const DEPTH_SAFE: u32 = 100;

/// The nesting depth beyond which a scan fails, to protect the stack. No format decodes such a
/// value.
const DEPTH_MAX: u32 = 1_024;

/// The only `f32` that changes when its shortest decimal form is parsed as an `f64` and then
/// narrowed. serde parses floats that way inside tagged enums and flattened structs.
const ROUNDED_TWICE: f32 = 7.038_531e-26;

/// A summary of the parts of one value that a format may change, with a digest for each kind.
#[derive(Clone, Copy, Default, PartialEq)]
pub(super) struct FragileParts {
    /// `()` and unit structs.
    pub(super) units: PartDigest,
    /// `None` inside one or more layers of `Some`.
    pub(super) some_nones: PartDigest,
    /// `()` inside one or more layers of `Some`.
    pub(super) some_units: PartDigest,
    /// NaN and the infinities.
    pub(super) non_finite: PartDigest,
    /// `i128` and `u128` values, which serde cannot read inside tagged enums and flattened structs.
    pub(super) wide_integers: PartDigest,
    /// Occurrences of [`ROUNDED_TWICE`].
    pub(super) rounded_twice: PartDigest,
    /// Byte strings.
    pub(super) bytes: PartDigest,
    /// Map keys that are not strings.
    pub(super) odd_keys: PartDigest,
    /// The number of all map keys.
    pub(super) keys: u64,
    /// The number of maps.
    pub(super) maps: u64,
    /// The content of values that have both a readable and a compact form, such as addresses.
    pub(super) two_forms: PartDigest,
    /// Whether the value is nested deeper than [`DEPTH_SAFE`].
    pub(super) is_deep: bool,
}

/// The count and the combined hash of a value's parts of one kind. Two digests are equal if they
/// hold the same parts, in any order.
#[derive(Clone, Copy, Default)]
pub(super) struct PartDigest {
    count: u64,
    hash_sum: u64,
    /// The name of the first struct field that holds such a part, for error messages.
    field: Option<&'static str>,
}

impl FragileParts {
    /// Returns the fragile parts of `value`, serialized in its human-readable form.
    ///
    /// # Errors
    /// The value refuses to be serialized, or is nested too deeply for every format.
    pub(super) fn of<T: Serialize>(value: &T) -> Result<Self, Error> {
        let mut fragile = Self::default();
        value.serialize(Scanner::new(&mut fragile, Position::default()))?;
        Ok(fragile)
    }

    /// Returns whether `copy` differs by lost map entries: it has as many maps, fewer keys, and no
    /// more string keys than `self`.
    #[cfg(feature = "json")]
    pub(super) fn has_only_lost_entries(&self, copy: &Self) -> bool {
        let text_keys = |fragile: &Self| fragile.keys.saturating_sub(fragile.odd_keys.count);
        copy.maps == self.maps && copy.keys < self.keys && text_keys(copy) <= text_keys(self)
    }
}

impl PartDigest {
    pub(super) fn is_empty(&self) -> bool {
        self.count == 0
    }

    /// Returns a phrase for an error message that names the first part's field, or an empty string.
    pub(super) fn location(&self) -> String {
        self.field.map_or_else(String::new, |field| format!(" in the field `{field}`"))
    }

    fn add(&mut self, position: Position, content: &[u8]) {
        let hash = content.iter().fold(1, |hash, byte| mix(hash ^ u64::from(*byte)));
        self.count += 1;
        self.hash_sum = self.hash_sum.wrapping_add(hash);
        self.field = self.field.or(position.field);
    }
}

impl PartialEq for PartDigest {
    fn eq(&self, other: &Self) -> bool {
        (self.count, self.hash_sum) == (other.count, other.hash_sum)
    }
}

/// The position of a part within the whole value.
#[derive(Clone, Copy, Default)]
struct Position {
    depth: u32,
    /// The number of `Some` layers directly around the part.
    somes: u32,
    is_key: bool,
    /// The innermost struct field around the part.
    field: Option<&'static str>,
    /// Whether the part or an enclosing value has called `is_human_readable`, and so has two forms.
    has_two_forms: bool,
}

/// A serializer that writes nothing, and adds one part of a value to its [`FragileParts`].
struct Scanner<'a> {
    fragile: &'a mut FragileParts,
    position: Cell<Position>,
}

/// The serializer of the elements of a list, map or struct.
struct Elements<'a> {
    fragile: &'a mut FragileParts,
    position: Position,
}

impl<'a> Scanner<'a> {
    fn new(fragile: &'a mut FragileParts, position: Position) -> Self {
        Self { fragile, position: Cell::new(position) }
    }

    fn add(&mut self, digest: fn(&mut FragileParts) -> &mut PartDigest, content: &[u8]) {
        digest(self.fragile).add(self.position.get(), content);
    }

    fn text(mut self, content: &[u8]) -> Result<(), Error> {
        if self.position.get().has_two_forms {
            self.add(|fragile| &mut fragile.two_forms, content);
        }
        Ok(())
    }

    /// Records a part that is neither a string nor a container.
    fn scalar(mut self, content: &[u8]) -> Result<(), Error> {
        self.note_odd_key();
        self.text(content)
    }

    /// Records a part that JSON writes as `null`. If the part is inside a `Some`, adds it to the
    /// digest that `wrapped` selects.
    fn null(mut self, wrapped: fn(&mut FragileParts) -> &mut PartDigest) -> Result<(), Error> {
        let somes = self.position.get().somes;
        if somes > 0 {
            self.add(wrapped, &somes.to_le_bytes());
        }
        self.scalar(&[])
    }

    fn note_odd_key(&mut self) {
        if self.position.get().is_key {
            self.add(|fragile| &mut fragile.odd_keys, &[]);
        }
    }

    /// Returns the current position, `levels` deeper. Sets `is_deep` beyond `DEPTH_SAFE`, and fails
    /// beyond `DEPTH_MAX`.
    fn deeper(&mut self, levels: u32) -> Result<Position, Error> {
        let depth = self.position.get().depth + levels;
        if depth > DEPTH_MAX {
            return Err(Error::custom("it is nested too deeply"));
        }
        self.fragile.is_deep |= depth > DEPTH_SAFE;
        Ok(Position { depth, ..self.position.get() })
    }

    fn elements(mut self, levels: u32) -> Result<Elements<'a>, Error> {
        self.note_odd_key();
        let position = Position { somes: 0, is_key: false, ..self.deeper(levels)? };
        Ok(Elements { fragile: self.fragile, position })
    }
}

macro_rules! integers {
    ($($method:ident $type:ty),*) => {$(
        fn $method(self, number: $type) -> Result<(), Error> {
            self.scalar(&number.to_le_bytes())
        }
    )*};
}

impl<'a> Serializer for Scanner<'a> {
    type Ok = ();
    type Error = Error;
    type SerializeSeq = Elements<'a>;
    type SerializeTuple = Elements<'a>;
    type SerializeTupleStruct = Elements<'a>;
    type SerializeTupleVariant = Elements<'a>;
    type SerializeMap = Elements<'a>;
    type SerializeStruct = Elements<'a>;
    type SerializeStructVariant = Elements<'a>;

    integers!(serialize_i8 i8, serialize_i16 i16, serialize_i32 i32, serialize_i64 i64);
    integers!(serialize_u8 u8, serialize_u16 u16, serialize_u32 u32, serialize_u64 u64);

    fn serialize_i128(self, number: i128) -> Result<(), Error> {
        self.serialize_u128(number.cast_unsigned())
    }

    fn serialize_u128(mut self, number: u128) -> Result<(), Error> {
        self.add(|fragile| &mut fragile.wide_integers, &number.to_le_bytes());
        self.scalar(&number.to_le_bytes())
    }

    fn serialize_f32(mut self, number: f32) -> Result<(), Error> {
        if number.abs() == ROUNDED_TWICE {
            self.add(|fragile| &mut fragile.rounded_twice, &[]);
        }
        self.serialize_f64(number.into())
    }

    fn serialize_f64(mut self, number: f64) -> Result<(), Error> {
        let content = if number.is_nan() { f64::NAN } else { number }.to_le_bytes();
        if !number.is_finite() {
            self.add(|fragile| &mut fragile.non_finite, &content);
        }
        self.scalar(&content)
    }

    fn serialize_bool(self, value: bool) -> Result<(), Error> {
        self.scalar(&[value.into()])
    }

    fn serialize_char(self, letter: char) -> Result<(), Error> {
        self.serialize_str(letter.encode_utf8(&mut [0; 4]))
    }

    fn serialize_str(self, text: &str) -> Result<(), Error> {
        self.text(text.as_bytes())
    }

    fn collect_str<T: Display + ?Sized>(self, text: &T) -> Result<(), Error> {
        match self.position.get().has_two_forms {
            true => self.serialize_str(&text.to_string()),
            false => Ok(()),
        }
    }

    fn serialize_bytes(mut self, bytes: &[u8]) -> Result<(), Error> {
        self.add(|fragile| &mut fragile.bytes, &[]);
        self.scalar(bytes)
    }

    fn serialize_none(self) -> Result<(), Error> {
        self.null(|fragile| &mut fragile.some_nones)
    }

    fn serialize_some<T: Serialize + ?Sized>(mut self, value: &T) -> Result<(), Error> {
        let position = self.deeper(1)?;
        let position = Position { somes: position.somes + 1, ..position };
        value.serialize(Scanner::new(self.fragile, position))
    }

    fn serialize_unit(mut self) -> Result<(), Error> {
        self.add(|fragile| &mut fragile.units, &[]);
        self.null(|fragile| &mut fragile.some_units)
    }

    fn serialize_unit_struct(self, _: &'static str) -> Result<(), Error> {
        self.serialize_unit()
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

    fn serialize_newtype_variant<T>(self, _: &str, _: u32, _: &str, value: &T) -> Result<(), Error>
    where
        T: Serialize + ?Sized,
    {
        self.elements(1)?.element(value)
    }

    fn serialize_seq(self, _: Option<usize>) -> Result<Elements<'a>, Error> {
        self.elements(1)
    }

    fn serialize_tuple(self, _: usize) -> Result<Elements<'a>, Error> {
        self.elements(1)
    }

    fn serialize_tuple_struct(self, _: &str, _: usize) -> Result<Elements<'a>, Error> {
        self.elements(1)
    }

    fn serialize_tuple_variant(
        self,
        _: &str,
        _: u32,
        _: &str,
        _: usize,
    ) -> Result<Elements<'a>, Error> {
        self.elements(2)
    }

    fn serialize_map(self, _: Option<usize>) -> Result<Elements<'a>, Error> {
        self.fragile.maps += 1;
        self.elements(1)
    }

    fn serialize_struct(self, _: &str, _: usize) -> Result<Elements<'a>, Error> {
        self.elements(1)
    }

    fn serialize_struct_variant(
        self,
        _: &str,
        _: u32,
        _: &str,
        _: usize,
    ) -> Result<Elements<'a>, Error> {
        self.elements(2)
    }

    fn is_human_readable(&self) -> bool {
        self.position.set(Position { has_two_forms: true, ..self.position.get() });
        true
    }
}

impl Elements<'_> {
    fn element<T: Serialize + ?Sized>(&mut self, value: &T) -> Result<(), Error> {
        value.serialize(Scanner::new(self.fragile, self.position))
    }

    fn field<T: Serialize + ?Sized>(&mut self, name: &'static str, value: &T) -> Result<(), Error> {
        value.serialize(Scanner::new(self.fragile, Position { field: Some(name), ..self.position }))
    }
}

/// Implements serde's compound serializer traits for `Elements`. Each `$method` calls `$ours`.
macro_rules! elements {
    ($($trait:ident::$method:ident => $ours:ident($($name:ident)?);)*) => {$(
        impl ser::$trait for Elements<'_> {
            type Ok = ();
            type Error = Error;

            fn $method<T>(&mut self, $($name: &'static str,)? value: &T) -> Result<(), Error>
            where
                T: Serialize + ?Sized,
            {
                self.$ours($($name,)? value)
            }

            fn end(self) -> Result<(), Error> {
                Ok(())
            }
        }
    )*};
}

elements! {
    SerializeSeq::serialize_element => element();
    SerializeTuple::serialize_element => element();
    SerializeTupleStruct::serialize_field => element();
    SerializeTupleVariant::serialize_field => element();
    SerializeStruct::serialize_field => field(name);
    SerializeStructVariant::serialize_field => field(name);
}

impl ser::SerializeMap for Elements<'_> {
    type Ok = ();
    type Error = Error;

    fn serialize_key<T: Serialize + ?Sized>(&mut self, key: &T) -> Result<(), Error> {
        self.fragile.keys += 1;
        key.serialize(Scanner::new(self.fragile, Position { is_key: true, ..self.position }))
    }

    fn serialize_value<T: Serialize + ?Sized>(&mut self, value: &T) -> Result<(), Error> {
        self.element(value)
    }

    fn end(self) -> Result<(), Error> {
        Ok(())
    }
}
