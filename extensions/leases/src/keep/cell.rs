//! [`Cell`]: the state of one slot under one lease.

use std::any::Any;
use std::collections::BTreeMap;
use std::mem::{self, DropGuard};
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::sync::{Arc, Mutex, MutexGuard};

use chinwag::Bytes;
use chinwag::protocol::time::Instant;
use tokio::sync::{Notify, oneshot};

use super::changes::{Changes, Confirmation, Need};
use super::checkpoints::LeaseInfo;
use super::state::AnyState;
use crate::error::BoxError;
use crate::shared::lock;
use crate::slots::Held;

thread_local! {
    /// Whether this thread runs a closure of the program under the lock of a cell.
    static IS_LOCKED: std::cell::Cell<bool> = const { std::cell::Cell::new(false) };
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

impl Cells {
    /// Adds a cell without a state for `lease`. Dropping the result removes the cell, and fails its
    /// commits.
    pub(super) fn add(&self, lease: LeaseInfo) -> DropGuard<Arc<Cell>, impl FnOnce(Arc<Cell>)> {
        let inner = Mutex::new(Inner { content: Content::Absent, changes: Changes::default() });
        let saver_waker = Notify::new();
        let keeper_waker = Notify::new();
        let cell = Arc::new(Cell { lease, inner, saver_waker, keeper_waker });

        lock(&self.0).insert(cell.key(), cell.clone());
        DropGuard::new(cell, |cell| {
            lock(&self.0).remove(&cell.key());
            cell.fail_commits();
        })
    }

    pub(super) fn get(&self, held: Held) -> Option<Arc<Cell>> {
        lock(&self.0).get(&(held.slot, held.token)).cloned()
    }

    /// Returns all cells, in the order of their slots.
    pub(super) fn all(&self) -> Vec<Arc<Cell>> {
        lock(&self.0).values().cloned().collect()
    }
}

/// The state of one slot under one lease. Its lock comes before all locks of `Shared`.
pub(super) struct Cell {
    pub(super) lease: LeaseInfo,
    inner: Mutex<Inner>,
    /// Wakes the caller of [`Cell::needs_save`].
    saver_waker: Notify,
    /// Wakes the caller of [`Cell::emptied`] or [`Cell::commits_ended`].
    keeper_waker: Notify,
}

struct Inner {
    content: Content,
    changes: Changes,
}

enum Content {
    /// The state is being loaded, or is gone.
    Absent,
    /// The state is served.
    Open(Box<dyn AnyState>),
    /// The state has arrived or is leaving in this form. It is not served, but can be saved.
    Encoded(Bytes),
    /// The state is no longer served and cannot be encoded, so only this node's next lease can
    /// take it.
    Stranded(Box<dyn AnyState>),
}

/// # The program's side
impl Cell {
    /// Calls `read` with the state, if that is served.
    pub(super) fn read<S: 'static, T>(&self, read: impl FnOnce(&S) -> T) -> Option<T> {
        let mut inner = lock(&self.inner);
        let state = self.served(&mut inner)?;
        let result = call_locked(|| read(state));

        drop(inner);
        Some(result.unwrap_or_else(|panic| resume_unwind(panic)))
    }

    /// Calls `change` with the state, if that is served. A panic discards the state.
    pub(super) fn with<S: 'static, T>(&self, change: impl FnOnce(&mut S) -> T) -> Option<T> {
        self.change(change).map(|(value, _)| value)
    }

    /// Works like [`Cell::with`], and also returns a receiver for the result of the next save.
    pub(super) fn commit<S: 'static, T>(
        &self,
        change: impl FnOnce(&mut S) -> T,
    ) -> Option<(T, oneshot::Receiver<Confirmation>)> {
        let (value, mut inner) = self.change(change)?;
        Some((value, self.edit(&mut inner, Changes::add_commit)))
    }

    /// Calls `change` and marks the state as changed. Returns with the lock still held.
    fn change<S: 'static, T>(
        &self,
        change: impl FnOnce(&mut S) -> T,
    ) -> Option<(T, MutexGuard<'_, Inner>)> {
        let mut inner = lock(&self.inner);
        let state = self.served(&mut inner)?;

        match call_locked(|| change(state)) {
            Ok(value) => {
                self.mark(&mut inner);
                Some((value, inner))
            }
            Err(panic) => {
                self.empty(&mut inner);
                drop(inner);
                resume_unwind(panic)
            }
        }
    }

    fn served<'a, S: 'static>(&self, inner: &'a mut Inner) -> Option<&'a mut S> {
        let Content::Open(state) = &mut inner.content else { return None };

        // The lease may have lapsed during the wait for the lock.
        if !self.lease.is_held() {
            return None;
        }

        let state: &mut dyn Any = &mut **state;
        Some(state.downcast_mut().expect("a `Kept<S>` loads only states of the type `S`"))
    }
}

/// # The keeper's side
impl Cell {
    /// Takes in a state that was handed over, so that it is saved even if it cannot be read.
    pub(super) fn receive(&self, bytes: Bytes) {
        let mut inner = lock(&self.inner);
        inner.content = Content::Encoded(bytes);
        self.mark(&mut inner);
    }

    /// Begins to serve a state.
    pub(super) fn open(&self, Loaded { state, is_unsaved }: Loaded) {
        let mut inner = lock(&self.inner);
        inner.content = Content::Open(state);
        if is_unsaved {
            self.mark(&mut inner);
        }
    }

    /// Begins to serve the state that is stranded in `earlier`. Returns whether there was one.
    pub(super) fn open_stranded(&self, earlier: &Self) -> bool {
        let mut theirs = lock(&earlier.inner);
        if !matches!(theirs.content, Content::Stranded(_)) {
            return false;
        }

        let since = theirs.changes.unsaved_since();
        let Content::Stranded(state) = earlier.empty(&mut theirs) else { return false };
        drop(theirs);

        let mut inner = lock(&self.inner);
        inner.content = Content::Open(state);
        if let Some(since) = since {
            self.edit(&mut inner, |changes| changes.add(|| since));
        }
        true
    }

    /// Stops serving the state, and returns it encoded. Returns `None` if there is no state. After
    /// an error, the state is stranded in this cell.
    pub(super) fn close(&self) -> Result<Option<Bytes>, BoxError> {
        let mut inner = lock(&self.inner);
        let encoded = inner.content.encode();

        inner.content = match (mem::replace(&mut inner.content, Content::Absent), &encoded) {
            (_, Ok(Some(bytes))) => Content::Encoded(bytes.clone()),
            (Content::Open(state), _) => Content::Stranded(state),
            (other, _) => other,
        };
        encoded
    }

    /// Drops the state and its changes, because another lease has them now.
    pub(super) fn forget(&self) {
        self.empty(&mut lock(&self.inner));
    }

    /// Waits until the cell has no state, as after a panic of a closure.
    pub(super) async fn emptied(&self) {
        while !matches!(lock(&self.inner).content, Content::Absent) {
            self.keeper_waker.notified().await;
        }
    }

    pub(super) fn has_commits(&self) -> bool {
        lock(&self.inner).changes.has_commits()
    }

    /// Waits until no commit waits for a save. The state must no longer be served.
    pub(super) async fn commits_ended(&self) {
        while self.has_commits() {
            self.keeper_waker.notified().await;
        }
    }

    pub(super) fn fail_commits(&self) {
        lock(&self.inner).changes.fail_commits();
    }

    /// Makes the saver save once more, without waiting for the interval.
    pub(super) fn make_last_call(&self) {
        self.edit(&mut lock(&self.inner), Changes::make_last_call);
    }
}

/// # The saver's side
impl Cell {
    /// Waits until the need for a save is at least `least`, and returns it.
    pub(super) async fn needs_save(&self, least: Need) -> Need {
        loop {
            let need = lock(&self.inner).changes.need();
            if need >= least {
                return need;
            }
            self.saver_waker.notified().await;
        }
    }

    /// Returns the state encoded, if it may have changed. Call [`Cell::end_save`] afterwards.
    pub(super) fn begin_save(&self) -> Result<Option<Bytes>, BoxError> {
        let mut inner = lock(&self.inner);
        if inner.changes.begin_save() { inner.content.encode() } else { Ok(None) }
    }

    /// Gives `confirmation` to the commits of the save that has ended. Returns their number.
    pub(super) fn end_save(&self, is_saved: bool, confirmation: &Confirmation) -> usize {
        let mut inner = lock(&self.inner);
        if !matches!(inner.content, Content::Open(_)) {
            self.keeper_waker.notify_one();
        }
        inner.changes.end_save(is_saved, confirmation)
    }

    /// Returns the time of the oldest change that is not saved, if there is one.
    pub(super) fn unsaved_since(&self) -> Option<Instant> {
        lock(&self.inner).changes.unsaved_since()
    }
}

impl Cell {
    fn key(&self) -> (u32, u64) {
        (self.lease.slot(), self.lease.token())
    }

    fn mark(&self, inner: &mut Inner) {
        self.edit(inner, |changes| changes.add(|| self.lease.runtime().now().mono));
    }

    /// Calls `edit` with the changes, and wakes the saver if a save has become more pressing.
    fn edit<T>(&self, inner: &mut Inner, edit: impl FnOnce(&mut Changes) -> T) -> T {
        let need = inner.changes.need();
        let result = edit(&mut inner.changes);
        if inner.changes.need() > need {
            self.saver_waker.notify_one();
        }
        result
    }

    /// Removes and returns the content, and forgets its changes.
    fn empty(&self, inner: &mut Inner) -> Content {
        inner.changes.clear();
        self.keeper_waker.notify_one();
        mem::replace(&mut inner.content, Content::Absent)
    }
}

impl Content {
    fn encode(&self) -> Result<Option<Bytes>, BoxError> {
        match self {
            Self::Absent => Ok(None),
            Self::Open(state) | Self::Stranded(state) => state.encode().map(Some),
            Self::Encoded(bytes) => Ok(Some(bytes.clone())),
        }
    }
}

/// Calls a closure of the program under the lock of a cell, and catches its panic.
fn call_locked<T>(closure: impl FnOnce() -> T) -> std::thread::Result<T> {
    IS_LOCKED.set(true);
    let result = catch_unwind(AssertUnwindSafe(closure));
    IS_LOCKED.set(false);
    result
}

/// Panics inside a closure that has a state. A second lock would deadlock only for some keys, which
/// a test can miss.
pub(super) fn assert_unlocked() {
    assert!(!IS_LOCKED.get(), "a state is used inside `Kept`'s own closure, which could deadlock");
}
