//! [`Layouts`]: the deep layouts that a method declares, and a cache of their hashes.

use std::any::TypeId;
use std::hash::{BuildHasher, BuildHasherDefault, Hasher};
use std::sync::OnceLock;

use chinwag_core::layout::{LayoutHash, TypeLayout};
use chinwag_core::rpc::{AppError, CallPart, Fingerprint, LayoutHashes};

/// The deep layouts of the parts of a method: the value of
/// [`Message::LAYOUTS`](crate::messages::Message::LAYOUTS).
///
/// If caller and handler both know the layout of a part and it differs at any depth, the call
/// fails as [`SchemaMismatch`](crate::Code::SchemaMismatch) and does not run.
///
/// A handler's error is compared only if the method declares it, as with `error = E` of the macros.
/// Otherwise `Status::app_error` returns `None` for an error whose type has changed.
///
/// `Millis(u64)` and `Seconds(u64)` have the same layout, so a change from one to the other is not
/// detected. To detect such a change, give `Millis` a tag from the start: `#[layout(tag = "ms")]`.
/// The tag is part of the layout, so calls fail with `SchemaMismatch` after a change to `Seconds`.
///
/// Layouts are not compared if either end declares [`Layouts::NONE`]. `#[service(strict)]` refuses
/// such callers.
///
/// ```
/// use chinwag::messages::{Layouts, Message};
/// use chinwag::Layout;
///
/// #[derive(rkyv::Archive, rkyv::Serialize)]
/// #[rkyv(derive(Layout))]
/// struct Average { readings: Vec<f64> }
///
/// impl Message for Average {
///     type Reply = f64;
///     const NAME: &'static str = "average";
///     const LAYOUTS: Layouts = Layouts::of::<Self>();
/// }
/// ```
#[derive(Clone, Copy, Debug)]
pub struct Layouts {
    pub(super) request: Option<TypeLayout>,
    pub(super) reply: Option<TypeLayout>,
    pub(super) incoming: Option<TypeLayout>,
    pub(super) outgoing: Option<TypeLayout>,
    pub(super) error: Option<TypeLayout>,
}

impl Layouts {
    /// No layouts: only the method's [`Fingerprint`] is compared.
    pub const NONE: Self =
        Self { request: None, reply: None, incoming: None, outgoing: None, error: None };

    /// Adds the layout of the error that the handler returns, if it has an [`AppError::LAYOUT`].
    #[must_use]
    pub const fn with_error<E: AppError>(self) -> Self {
        Self { error: E::LAYOUT, ..self }
    }

    /// Returns these layouts, with each missing part taken from `other`.
    pub(super) const fn or(self, other: Self) -> Self {
        const fn or(one: Option<TypeLayout>, other: Option<TypeLayout>) -> Option<TypeLayout> {
            if one.is_some() { one } else { other }
        }
        Self {
            request: or(self.request, other.request),
            reply: or(self.reply, other.reply),
            incoming: or(self.incoming, other.incoming),
            outgoing: or(self.outgoing, other.outgoing),
            error: or(self.error, other.error),
        }
    }

    pub(super) const fn is_empty(&self) -> bool {
        let Self { request, reply, incoming, outgoing, error } = self;
        matches!((request, reply, incoming, outgoing, error), (None, None, None, None, None))
    }

    pub(crate) fn parts(self) -> [(CallPart, Option<TypeLayout>); 5] {
        [
            (CallPart::Request, self.request),
            (CallPart::Reply, self.reply),
            (CallPart::In, self.incoming),
            (CallPart::Out, self.outgoing),
            (CallPart::Error, self.error),
        ]
    }

    /// Returns `fingerprint` with the hashes of these layouts added. The hashes are cached by the
    /// type `Key`, so one `Key` must always be used with the same layouts.
    #[inline]
    pub(super) fn stamp<Key: 'static>(&self, fingerprint: Fingerprint) -> Fingerprint {
        fingerprint.with_layouts(self.hashes_of::<Key>())
    }

    /// Returns the hashes of these layouts. They are cached by the type `Key`, so one `Key` must
    /// always be used with the same layouts.
    #[inline]
    pub(super) fn hashes_of<Key: 'static>(&self) -> LayoutHashes {
        self.hashes(TypeId::of::<Key>())
    }

    /// Returns the cached hashes for `key`, and computes them on first use.
    ///
    /// Rust has no generic statics, so the cache is one table for the whole process. It only grows,
    /// by one entry for each type, and a look-up takes no lock.
    #[inline]
    fn hashes(&self, key: TypeId) -> LayoutHashes {
        static TABLE: [OnceLock<Box<Entry>>; BUCKETS] = [const { OnceLock::new() }; BUCKETS];
        let bucket = BuildHasherDefault::<LastByte>::new().hash_one(key).to_le_bytes()[0];
        let mut slot = &TABLE[usize::from(bucket)];
        loop {
            let entry = slot.get().map_or_else(|| self.enter(key, slot), Box::as_ref);
            if entry.key == key {
                return entry.hashes;
            }
            slot = &entry.next;
        }
    }

    /// Computes the hashes and stores them in `slot`. Returns the slot's entry, which another
    /// thread may have filled first. Hashing runs user code, so it is done before the slot is
    /// locked.
    #[cold]
    fn enter<'a>(&self, key: TypeId, slot: &'a OnceLock<Box<Entry>>) -> &'a Entry {
        let known = self.parts().into_iter().filter_map(|(part, layout)| Some((part, layout?)));
        let hashes =
            known.fold(LayoutHashes::NONE, |all, (part, layout)| all.with(part, layout.hash()));
        slot.get_or_init(|| Box::new(Entry { key, hashes, next: OnceLock::new() }))
    }
}

/// Returns the hash of the layout of `E`, which is computed once.
pub fn error_hash<E: AppError + 'static>() -> Option<LayoutHash> {
    Layouts::NONE.with_error::<E>().hashes(TypeId::of::<fn() -> E>()).get(CallPart::Error)
}

const BUCKETS: usize = 256;

struct Entry {
    key: TypeId,
    hashes: LayoutHashes,
    next: OnceLock<Box<Self>>,
}

/// A hasher that keeps only the last byte. That is enough because a `TypeId` is already a hash.
#[derive(Default)]
struct LastByte(u8);

impl Hasher for LastByte {
    #[inline]
    fn write(&mut self, bytes: &[u8]) {
        self.0 = bytes.last().copied().unwrap_or(self.0);
    }

    #[inline]
    fn finish(&self) -> u64 {
        self.0.into()
    }
}
