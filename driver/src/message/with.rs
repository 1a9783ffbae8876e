//! Wrappers for the fields of a message whose types rkyv does not know. Write one as
//! `#[rkyv(with = AsText)]` on the field.
//!
//! | the field | wrapper | read in place as |
//! |---|---|---|
//! | `PathBuf`, `OsString` | [`AsString`] | a string |
//! | `SystemTime` | [`AsUnixTime`] | the time since 1970 |
//! | a type with `Display` and `FromStr` | [`AsText`] | a string |
//! | a serde or prost type | [`AsEncoded`] | bytes |
//! | an `Option`, a `Vec` or an array of those | [`Map`], as in `Map<AsText>` | the container |
//! | a map of those | [`MapKV`], as in `MapKV<Identity, AsText>` | the map |
//! | a set or a map whose archive lacks a derived trait | [`AsVec`] | a list |
//! | a field that is not sent | [`Skip`] | nothing |
//!
//! # Where a `usize` is truncated
//!
//! A `usize` or an `isize` travels as 32 bits. A larger value fails at its sender, but it is
//! truncated without an error in these places:
//!
//! - in a type that derives rkyv's traits itself, or an alias or generic message that contains one.
//!   With `#[derive(Layout)]`, the compiler refuses the number, unless an alias or a type parameter
//!   puts it beside or inside a further such type;
//! - behind a `Weak` or your own wrapper, or in another crate's container that is no list or hash
//!   map;
//! - in a hand-written method's body or a named message's type parameter, unless that type is the
//!   number itself, an `Option` or `Vec` of it, or a message.

use std::fmt::Display;
use std::marker::PhantomData;
use std::str::FromStr;

use bytes::Bytes;
use chinwag_core::layout::{Description, Layout};
use rkyv::Place;
use rkyv::rancor::{Fallible, Source};
use rkyv::ser::{Allocator, Writer};
use rkyv::string::{ArchivedString, StringResolver};
use rkyv::vec::{ArchivedVec, VecResolver};
use rkyv::with::{ArchiveWith, DeserializeWith, SerializeWith};
pub use rkyv::with::{AsString, AsUnixTime, AsVec, Identity, Map, MapKV, Skip};

use crate::message::cause;
use crate::message::codec::Codec;

/// Sends a field as the text that its `Display` writes and its `FromStr` reads. A value whose text
/// cannot be read back is not sent.
#[derive(Clone, Copy, Debug)]
pub struct AsText;

impl<T> ArchiveWith<T> for AsText
where
    T: Display + FromStr,
{
    type Archived = ArchivedString;
    type Resolver = (String, StringResolver);

    fn resolve_with(_: &T, (text, resolver): Self::Resolver, out: Place<ArchivedString>) {
        ArchivedString::resolve_from_str(&text, resolver, out);
    }
}

impl<T, S> SerializeWith<T, S> for AsText
where
    T: Display + FromStr<Err: Display>,
    S: Fallible<Error: Source> + Writer + ?Sized,
{
    fn serialize_with(value: &T, serializer: &mut S) -> Result<Self::Resolver, S::Error> {
        let text = value.to_string();
        parse::<T, S::Error>(&text)?;
        let resolver = ArchivedString::serialize_from_str(&text, serializer)?;
        Ok((text, resolver))
    }
}

impl<T, D> DeserializeWith<ArchivedString, T, D> for AsText
where
    T: FromStr<Err: Display>,
    D: Fallible<Error: Source> + ?Sized,
{
    fn deserialize_with(text: &ArchivedString, _: &mut D) -> Result<T, D::Error> {
        parse(text)
    }
}

fn parse<T: FromStr<Err: Display>, E: Source>(text: &str) -> Result<T, E> {
    text.parse().map_err(|why| {
        cause::fail(format_args!("the text is no `{}`: {why}", std::any::type_name::<T>()))
    })
}

/// Sends a field in the format of the [`Codec`] `C`, as in `AsEncoded<CborCodec>`. The layout has
/// the codec's name. Changes of the field's type follow the rules of the format.
#[derive(Debug)]
pub struct AsEncoded<C>(PhantomData<C>);

/// The archived form of a field with [`AsEncoded`]: its encoded bytes.
#[derive(rkyv::Portable, rkyv::bytecheck::CheckBytes)]
#[bytecheck(crate = rkyv::bytecheck)]
#[repr(C)]
pub struct ArchivedEncoded<T, C> {
    bytes: ArchivedVec<u8>,
    codec: PhantomData<fn() -> (T, C)>,
}

impl<T, C: Codec<T>> ArchivedEncoded<T, C> {
    /// Decodes the field.
    ///
    /// # Errors
    /// The bytes are not a valid `T` in the format `C`.
    pub fn decode(&self) -> Result<T, crate::message::codec::CodecError> {
        C::decode(Bytes::copy_from_slice(&self.bytes))
    }
}

impl<T, C> std::fmt::Debug for ArchivedEncoded<T, C> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Encoded({} bytes)", self.bytes.len())
    }
}

impl<T: 'static, C: Codec<T>> Layout for ArchivedEncoded<T, C> {
    fn describe() -> Description {
        Description::new(format!("field encoded as {}", C::NAME))
    }
}

impl<T, C: Codec<T>> ArchiveWith<T> for AsEncoded<C> {
    type Archived = ArchivedEncoded<T, C>;
    type Resolver = (usize, VecResolver);

    fn resolve_with(_: &T, (len, resolver): Self::Resolver, out: Place<Self::Archived>) {
        rkyv::munge::munge!(let ArchivedEncoded { bytes, codec: _ } = out);
        ArchivedVec::resolve_from_len(len, resolver, bytes);
    }
}

impl<T, C: Codec<T>, S> SerializeWith<T, S> for AsEncoded<C>
where
    S: Fallible<Error: Source> + Allocator + Writer + ?Sized,
{
    fn serialize_with(value: &T, serializer: &mut S) -> Result<Self::Resolver, S::Error> {
        let bytes = C::encode(value).map_err(cause::fail::<S::Error>)?;
        Ok((bytes.len(), ArchivedVec::serialize_from_slice(&bytes, serializer)?))
    }
}

impl<T, C: Codec<T>, D> DeserializeWith<ArchivedEncoded<T, C>, T, D> for AsEncoded<C>
where
    D: Fallible<Error: Source> + ?Sized,
{
    fn deserialize_with(field: &ArchivedEncoded<T, C>, _: &mut D) -> Result<T, D::Error> {
        field.decode().map_err(cause::fail)
    }
}
