//! [`Sealed`]: the part of a [`Body`] that only this crate uses. Other crates cannot name the
//! trait, so they cannot add a kind of body.

use chinwag_core::layout::TypeLayout;
use rkyv::Archived;

use crate::message::archive::Packed;
use crate::message::method::{Body, Never, Payload, Raw};
use crate::message::view::View;
use crate::message::{archive, width};

pub trait Sealed {
    /// The size and alignment of the archived type, in bytes. They are part of a method's
    /// fingerprint.
    const LAYOUT: [usize; 2];

    /// Whether a stream direction of this type carries chunks. It is `false` only for [`Never`].
    const IS_CHUNK: bool = true;

    /// Whether received bytes are validated. Raw bytes are not.
    const IS_VALIDATED: bool = true;

    /// The deep layout that names an encoded body's codec. It applies even if the method declares
    /// no layouts.
    const CODEC: Option<TypeLayout> = None;

    /// Like `encode`, but may leave the bytes in the thread's scratch buffer. It is for senders
    /// that pass them to a connection at once.
    #[inline]
    fn __pack(&self) -> Result<Packed, Box<dyn std::error::Error + Send + Sync>>
    where
        Self: Body,
    {
        self.encode().map(Packed::from)
    }
}

impl<T: Payload> Sealed for T {
    const LAYOUT: [usize; 2] = [size_of::<Archived<T>>(), align_of::<Archived<T>>()];

    #[cfg_attr(not(debug_assertions), inline(always))]
    fn __pack(&self) -> Result<Packed, Box<dyn std::error::Error + Send + Sync>> {
        width::check_exact(self)?;
        match archive::pack(self) {
            Ok(packed) => Ok(packed),
            Err(error) => Err(archive::explain_payload(self, &error).into()),
        }
    }
}

impl<T: Payload> Sealed for View<T> {
    const LAYOUT: [usize; 2] = T::LAYOUT;
}

impl Sealed for Never {
    /// The layout of an empty type such as `()`. It differs from that of raw bytes.
    const LAYOUT: [usize; 2] = [0, 1];
    const IS_CHUNK: bool = false;
}

impl Sealed for Raw {
    /// No archived type has an alignment of 0, so this cannot match a typed body.
    const LAYOUT: [usize; 2] = [0, 0];
    const IS_VALIDATED: bool = false;
}
