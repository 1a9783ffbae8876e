//! The stored form of a [`View`]: a header with the fingerprint of its type, and then its archive.
//!
//! An archive is read from its end, and the header keeps its alignment. So [`View::new`], and with
//! it release 0.2.0, reads the stored form too, but without a check.

use bytes::Bytes;

use crate::message::body::fingerprint;
use crate::message::malformed::Malformed;
use crate::message::method::{Described, Payload};
use crate::message::view::{ALIGN, View};

/// The first bytes of the header. The fingerprint follows, in little-endian order. They are no
/// UTF-8, because a bare archive often begins with a user's text.
const MAGIC: [u8; 8] = *b"\xffview\x01\xc1\x9e";

const HEADER_LEN: usize = MAGIC.len() + size_of::<u64>();
const _: () = assert!(HEADER_LEN == ALIGN);

/// Returns the stored form of the view: 16 bytes with the fingerprint of `T`, and a copy of the
/// view's bytes. [`View::from_stored`] reads it.
impl<T: Payload + Described> From<&View<T>> for Bytes {
    fn from(view: &View<T>) -> Self {
        [&MAGIC[..], &fingerprint::<T>().to_le_bytes(), view.bytes()].concat().into()
    }
}

/// As for a reference to the view.
impl<T: Payload + Described> From<View<T>> for Bytes {
    fn from(view: View<T>) -> Self {
        Self::from(&view)
    }
}

impl<T: Payload + Described> View<T> {
    /// Reads a view that was put into the store or the registry, or converted into [`Bytes`].
    ///
    /// ```
    /// use chinwag::{Bytes, View};
    ///
    /// let stored = Bytes::from(View::of(&7_u32)?);
    /// assert_eq!(View::<u32>::from_stored(stored.clone())?.to_native(), 7);
    /// assert!(View::<f32>::from_stored(stored).is_err());
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    ///
    /// Bare bytes, such as those of [`View::bytes`], have no fingerprint. They are only validated,
    /// as by [`View::new`], and can be misread.
    ///
    /// # Errors
    /// [`Malformed`] if the view was stored as a type with another layout, or is not valid.
    pub fn from_stored(bytes: Bytes) -> Result<Self, Malformed> {
        Self::new(archive_in(bytes, fingerprint::<T>())?)
    }
}

/// Returns `bytes` without their header. Fails if that has another fingerprint than `expected`.
fn archive_in(mut bytes: Bytes, expected: u64) -> Result<Bytes, Malformed> {
    let Some(found) = bytes.strip_prefix(&MAGIC).and_then(<[u8]>::first_chunk) else {
        return Ok(bytes);
    };
    if u64::from_le_bytes(*found) != expected {
        return Err(Malformed::of_other_type());
    }
    Ok(bytes.split_off(HEADER_LEN))
}
