//! Bodies in other formats than rkyv's: `Json` and `Cbor` for serde types, `Proto` for prost
//! types, and [`Encoded`] for a [`Codec`] of your own. The first three need the features `json`,
//! `cbor` and `prost`.
//!
//! Such a body is decoded once, where its handler runs, and is not read in place. It has the
//! fingerprint of [`Raw`], so a raw caller or handler can be the other end. Two ends with
//! different codecs refuse each other. Changes of the type follow the rules of the format.
//!
//! With the three codecs here, a value arrives equal or its call fails at the sender. The
//! exception is a type whose own implementation loses information, for example by skipping a field.

#[cfg(feature = "cbor")]
pub(crate) mod cbor;
#[cfg(any(feature = "cbor", feature = "json"))]
mod fragile_parts;
#[cfg(feature = "json")]
mod json;
#[cfg(feature = "prost")]
mod proto;

use std::error::Error;
use std::fmt;
use std::marker::PhantomData;
use std::ops::Deref;
use std::sync::Arc;

use bytes::Bytes;
use chinwag_core::layout::{Description, Layout, TypeLayout};

use crate::message::malformed::Malformed;
use crate::message::method::{Body, Described, Raw};
use crate::message::sealed::Sealed;

#[cfg(feature = "cbor")]
pub use cbor::{Cbor, CborCodec};
#[cfg(feature = "json")]
pub use json::{Json, JsonCodec};
#[cfg(feature = "prost")]
pub use proto::{Proto, ProtoCodec};

/// The error of a [`Codec`]. The text of a decoding error is sent to the peer.
pub type CodecError = Box<dyn Error + Send + Sync>;

/// A format for values of the type `T`.
///
/// Use it as `Encoded<T, YourCodec>`, for a request, a reply or a stream's chunks. The other end
/// must use the same codec, or [`Raw`]. A format without field names, such as postcard, can misread
/// a type that has changed.
#[diagnostic::on_unimplemented(
    message = "`{Self}` cannot encode and decode `{T}`",
    note = "`Json` and `Cbor` need serde's `Serialize` and `Deserialize`",
    note = "`Proto` needs `prost::Message` and `Default`"
)]
pub trait Codec<T>: 'static {
    /// The format's name. Both ends of a call compare it, so it must never change.
    const NAME: &'static str;

    /// Returns the bytes of `value`.
    ///
    /// # Errors
    /// The format cannot hold the value. It is not sent.
    fn encode(value: &T) -> Result<Vec<u8>, CodecError>;

    /// Decodes a value from `bytes`, which the connection limits to `message_len_max`. The bytes
    /// are untrusted: limit the depth of recursion, and do not allocate by a length that they
    /// claim.
    ///
    /// # Errors
    /// The bytes are not a valid `T` in this format.
    fn decode(bytes: Bytes) -> Result<T, CodecError>;
}

/// A `T` that is sent in the format `C`. Senders and receivers both use this type, and read the
/// value through [`Deref`]. Cloning only increments a reference count.
///
/// Like a [`View`](crate::View), a received value holds its encoded bytes. [`Encoded::into_inner`]
/// frees them.
pub struct Encoded<T, C> {
    value: Arc<T>,
    /// The encoded bytes. They count against the flow control of their connection until dropped.
    pub(crate) received: Bytes,
    codec: PhantomData<fn() -> C>,
}

impl<T, C> Encoded<T, C> {
    /// Wraps a value. It is encoded when it is sent.
    pub fn new(value: T) -> Self {
        Self::from_arc(Arc::new(value))
    }

    /// Wraps a shared value.
    pub fn from_arc(value: Arc<T>) -> Self {
        Self { value, received: Bytes::new(), codec: PhantomData }
    }

    /// Returns the value. It is cloned only if it is shared.
    pub fn into_inner(self) -> T
    where
        T: Clone,
    {
        Arc::unwrap_or_clone(self.value)
    }

    /// Returns the value, which need not be `Clone`.
    ///
    /// # Errors
    /// Returns `self` if the value is shared. A received value is shared only with its clones.
    pub fn try_into_inner(self) -> Result<T, Self> {
        let Self { value, received, codec } = self;
        Arc::try_unwrap(value).map_err(|value| Self { value, received, codec })
    }

    /// Returns the shared pointer to the value, without cloning the value.
    pub fn into_arc(self) -> Arc<T> {
        self.value
    }
}

impl<T: Send + Sync + 'static, C: Codec<T>> Body for Encoded<T, C> {
    type Received = Self;

    fn encode(&self) -> Result<Bytes, CodecError> {
        C::encode(&self.value).map(Bytes::from)
    }

    fn receive(bytes: Bytes) -> Result<Self, Malformed> {
        let value =
            C::decode(bytes.clone()).map_err(|why| Malformed::undecodable(C::NAME, &why))?;
        Ok(Self { received: bytes, ..Self::new(value) })
    }
}

impl<T: Send + Sync + 'static, C: Codec<T>> Described for Encoded<T, C> {}

impl<T: 'static, C: Codec<T>> Sealed for Encoded<T, C> {
    const LAYOUT: [usize; 2] = Raw::LAYOUT;
    const CODEC: Option<TypeLayout> = Some(TypeLayout::of_archived::<Format<T, C>>());
}

/// A marker type whose layout is the name of the codec `C`. It stands for an encoded body when
/// layouts are compared.
struct Format<T, C>(PhantomData<(T, C)>);

impl<T: 'static, C: Codec<T>> Layout for Format<T, C> {
    fn describe() -> Description {
        Description::new(format!("encoded as {}", C::NAME))
    }
}

impl<T, C> From<T> for Encoded<T, C> {
    fn from(value: T) -> Self {
        Self::new(value)
    }
}

impl<T, C> Deref for Encoded<T, C> {
    type Target = T;

    fn deref(&self) -> &T {
        &self.value
    }
}

impl<T, C> Clone for Encoded<T, C> {
    fn clone(&self) -> Self {
        Self { value: self.value.clone(), received: self.received.clone(), codec: PhantomData }
    }
}

impl<T: fmt::Debug, C> fmt::Debug for Encoded<T, C> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.value.fmt(f)
    }
}
