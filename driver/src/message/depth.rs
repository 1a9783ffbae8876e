//! Limits the depth of a recursive `#[message]` type at its sender. rkyv serializes a value by
//! recursion, so a long chain would overflow the stack before any receiver could refuse it.
//!
//! Each value of such a type holds a [`Level`] while it is visited. The levels are counted for each
//! type, because a type contains itself only behind a pointer, and the receiver counts pointers. A
//! common count would refuse types that contain each other too early.
//!
//! Only chinwag's own serializer has the limit. It has the same type as the one of
//! `rkyv::to_bytes`, so it is known by its address.

use std::any::TypeId;
use std::cell::{Cell, RefCell};
use std::mem::DropGuard;

use rkyv::rancor;

use crate::base::limits::DEPTH_MAX;
use crate::message::malformed::Fault;
use crate::message::{cast, cause};

/// The most values of one type that a receiver accepts within each other. Its validation takes one
/// level for each, and never uses the last one.
const LEVELS_MAX: usize = DEPTH_MAX.get() - 1;

thread_local! {
    /// The address of the serializer that packs a message on this thread, or 0.
    static PACKER: Cell<usize> = const { Cell::new(0) };

    /// The recursive values that this thread is visiting. The innermost one is last.
    static OPEN: RefCell<Vec<(Visit, TypeId)>> = const { RefCell::new(Vec::new()) };
}

/// A recursion through a message.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Visit {
    /// The serializer at this address writes it.
    Packing(usize),
    /// It is searched for a `usize` that is too wide.
    Search,
}

/// Marks `serializer` as chinwag's own, until the returned guard is dropped.
#[inline]
pub(super) fn begin_packing<S>(serializer: &S) -> impl Drop + use<S> {
    // Serializing runs user code, which may pack another message.
    let outer = PACKER.replace(std::ptr::from_ref(serializer).addr());
    DropGuard::new(outer, |outer| PACKER.set(outer))
}

/// A guard that counts one value of a recursive type while it is visited.
pub struct Level(());

impl Level {
    /// Counts a `T` that `serializer` is about to write, if that is chinwag's own. Fails if no
    /// receiver would accept the message.
    #[inline]
    pub fn to_serialize<T: ?Sized, S: rancor::Fallible + ?Sized>(
        serializer: &S,
    ) -> Result<Option<Self>, S::Error> {
        let address = std::ptr::from_ref(serializer).addr();
        if address != PACKER.get() {
            return Ok(None);
        }

        match Self::enter(Visit::Packing(address), typeid::of::<T>()) {
            Some(level) => Ok(Some(level)),
            None => cast::from_concrete(too_deep()).map_or(Ok(None), Err),
        }
    }

    /// Counts a `T` that is about to be searched. Returns `None` if it lies too deep. The search
    /// can skip it then: either its message is refused, or a shorter path leads to it too.
    #[inline]
    pub fn to_search<T: ?Sized>() -> Option<Self> {
        Self::enter(Visit::Search, typeid::of::<T>())
    }

    fn enter(visit: Visit, id: TypeId) -> Option<Self> {
        let entry = (visit, id);
        let push = |open: &RefCell<Vec<_>>| {
            let mut open = open.borrow_mut();
            let count = || open.iter().filter(|other| **other == entry).count();
            let has_room = open.len() < LEVELS_MAX || count() < LEVELS_MAX;
            if has_room {
                open.push(entry);
            }
            has_room
        };

        // A thread that is exiting has lost its list, and counts nothing.
        let has_room = OPEN.try_with(push).unwrap_or(true);
        if has_room { Some(Self(())) } else { None }
    }
}

impl Drop for Level {
    fn drop(&mut self) {
        _ = OPEN.try_with(|open| open.borrow_mut().pop());
    }
}

#[cold]
fn too_deep() -> rancor::Error {
    cause::fail(Fault::TooDeep)
}
