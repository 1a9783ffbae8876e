//! [`Cell`]: the state of one slot under one lease.

use std::any::Any;
use std::collections::BTreeMap;
use std::mem;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::sync::{Arc, Mutex};

use chinwag::Bytes;
use chinwag::codec::{CborCodec, Codec};
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::sync::Notify;

use super::attempt::caught;
use super::checkpoints::LeaseInfo;
use crate::error::BoxError;
use crate::shared::lock;
use crate::slots::Held;

thread_local! {
    /// Whether this thread runs the closure of a [`Cell::with`].
    static IS_LOCKED: std::cell::Cell<bool> = const { std::cell::Cell::new(false) };
}

/// The state of a slot, without its type.
pub(super) trait AnyState: Any + Send {
    fn encode(&self) -> Result<Bytes, BoxError>;
}

impl<S: Serialize + DeserializeOwned + Send + 'static> AnyState for S {
    fn encode(&self) -> Result<Bytes, BoxError> {
        caught(|| CborCodec::encode(self).map(Bytes::from))
    }
}

/// Reverses [`AnyState::encode`] for a state of the type `S`.
pub(super) fn decode<S>(bytes: Bytes) -> Result<Box<dyn AnyState>, BoxError>
where
    S: Serialize + DeserializeOwned + Send + 'static,
{
    let state: S = caught(|| CborCodec::decode(bytes))?;
    Ok(Box::new(state))
}

/// A state that is ready to be served.
pub(super) struct Loaded {
    pub(super) state: Box<dyn AnyState>,
    /// Whether the state would be lost if the node crashed now.
    pub(super) is_unsaved: bool,
}

/// The cells of one name, by slot and token. So a lease never sees the state of another lease.
#[derive(Default)]
pub(super) struct Cells(Mutex<BTreeMap<(u32, u64), Arc<Cell>>>);

/// A guard that removes its cell from [`Cells`] on drop.
pub(super) struct Filed<'a> {
    cells: &'a Cells,
    pub(super) cell: Arc<Cell>,
}

impl Cells {
    /// Adds a cell without a state for `lease`.
    pub(super) fn add(&self, lease: LeaseInfo) -> Filed<'_> {
        let inner = Mutex::new(Inner { content: Content::Absent, is_unsaved: false });
        let cell = Arc::new(Cell { lease, inner, changed: Notify::new(), spoiled: Notify::new() });
        lock(&self.0).insert(cell.key(), cell.clone());
        Filed { cells: self, cell }
    }

    pub(super) fn get(&self, held: Held) -> Option<Arc<Cell>> {
        lock(&self.0).get(&(held.slot, held.token)).cloned()
    }
}

impl Drop for Filed<'_> {
    fn drop(&mut self) {
        lock(&self.cells.0).remove(&self.cell.key());
    }
}

/// The state of one slot under one lease. Its lock comes before all locks of `Shared`.
pub(super) struct Cell {
    pub(super) lease: LeaseInfo,
    inner: Mutex<Inner>,
    /// Wakes the caller of [`Cell::unsaved`].
    changed: Notify,
    /// Wakes the caller of [`Cell::spoiled`].
    spoiled: Notify,
}

struct Inner {
    content: Content,
    is_unsaved: bool,
}

enum Content {
    /// The state is being loaded.
    Absent,
    /// The state is served.
    Open(Box<dyn AnyState>),
    /// The state is being handed over in this form, and can still be saved.
    Closed(Bytes),
}

impl Cell {
    fn key(&self) -> (u32, u64) {
        (self.lease.slot(), self.lease.token())
    }

    /// Begins to serve a state.
    pub(super) fn open(&self, Loaded { state, is_unsaved }: Loaded) {
        *lock(&self.inner) = Inner { content: Content::Open(state), is_unsaved };
        self.changed.notify_one();
    }

    /// Calls `change` with the state, if that is served. A panic discards the state.
    pub(super) fn with<S: 'static, T>(&self, change: impl FnOnce(&mut S) -> T) -> Option<T> {
        let mut inner = lock(&self.inner);
        let Content::Open(state) = &mut inner.content else { return None };

        // The lease may have lapsed during the wait for the lock.
        if !self.lease.is_held() {
            return None;
        }

        let state: &mut dyn Any = &mut **state;
        let state = state.downcast_mut().expect("a `Kept<S>` loads only states of the type `S`");
        IS_LOCKED.set(true);
        let result = catch_unwind(AssertUnwindSafe(|| change(state)));
        IS_LOCKED.set(false);

        match result {
            Ok(value) => {
                self.mark(&mut inner);
                Some(value)
            }
            Err(panic) => {
                self.spoiled.notify_one();
                inner.content = Content::Absent;
                drop(inner);
                resume_unwind(panic)
            }
        }
    }

    /// Waits until a panic has discarded the state.
    pub(super) async fn spoiled(&self) {
        self.spoiled.notified().await;
    }

    /// Stops serving the state, and returns it encoded. Returns `None` if there is no state.
    pub(super) fn close(&self) -> Result<Option<Bytes>, BoxError> {
        let mut inner = lock(&self.inner);
        let Some(bytes) = mem::replace(&mut inner.content, Content::Absent).encode()? else {
            return Ok(None);
        };

        inner.content = Content::Closed(bytes.clone());
        Ok(Some(bytes))
    }

    /// Waits until the state may differ from its checkpoint.
    pub(super) async fn unsaved(&self) {
        while !lock(&self.inner).is_unsaved {
            self.changed.notified().await;
        }
    }

    /// Returns the state encoded if it is unsaved, and counts it as saved from now on.
    pub(super) fn take_unsaved(&self) -> Result<Option<Bytes>, BoxError> {
        let mut inner = lock(&self.inner);
        let is_unsaved = mem::take(&mut inner.is_unsaved);
        if is_unsaved { inner.content.encode() } else { Ok(None) }
    }

    /// Counts the state as unsaved again, after a save has failed.
    pub(super) fn mark_unsaved(&self) {
        self.mark(&mut lock(&self.inner));
    }

    fn mark(&self, inner: &mut Inner) {
        if !inner.is_unsaved {
            inner.is_unsaved = true;
            self.changed.notify_one();
        }
    }
}

impl Content {
    fn encode(&self) -> Result<Option<Bytes>, BoxError> {
        match self {
            Self::Absent => Ok(None),
            Self::Open(state) => state.encode().map(Some),
            Self::Closed(bytes) => Ok(Some(bytes.clone())),
        }
    }
}

/// Panics inside the closure of a [`Cell::with`]. A second lock would deadlock only for some keys,
/// which a test can miss.
pub(super) fn assert_unlocked() {
    assert!(!IS_LOCKED.get(), "`Kept::with` is called inside `Kept::with`, which could deadlock");
}
