//! [`Slots`]: gives each write of a handle a slot that no other write uses at that time.

use std::mem::DropGuard;
use std::sync::{Arc, Mutex};

use super::table::{SessionId, WriteId};
use crate::lock;

/// The number of slots in a session. With the number of sessions, it bounds the table's size.
const SLOTS_PER_SESSION: u8 = 64;

/// A session, as its slots share it.
#[derive(Default)]
pub(super) struct SharedSession {
    /// Its id, once it is open.
    pub(super) id: Mutex<Option<SessionId>>,
    /// The lock of the task that opens it.
    pub(super) opening: tokio::sync::Mutex<()>,
}

/// The free slots of one handle for one group. The most recently used is taken first, because the
/// group is the least likely to have forgotten its session.
#[derive(Default)]
pub(crate) struct Slots(Mutex<Vec<Slot>>);

/// A place in a session for one write at a time.
pub(super) struct Slot {
    pub(super) session: Arc<SharedSession>,
    number: u8,
    /// The sequence number of the latest write.
    sequence: u64,
}

impl Slots {
    /// Takes a slot for a new write, until the guard is dropped. If none is free, adds those of a
    /// session that is not open yet.
    pub(super) fn take(&self) -> DropGuard<Slot, impl FnOnce(Slot)> {
        let mut free = lock(&self.0);
        if free.is_empty() {
            let session = Arc::<SharedSession>::default();
            let slot = |number| Slot { session: session.clone(), number, sequence: 0 };
            free.extend((0..SLOTS_PER_SESSION).rev().map(slot));
        }

        let mut slot = free.pop().expect("slots were just added");
        // A write uses its number up even if it is cancelled, since a copy of it can still arrive.
        slot.sequence += 1;
        DropGuard::new(slot, |slot| lock(&self.0).push(slot))
    }
}

impl Slot {
    pub(super) fn write_id(&self, session: SessionId) -> WriteId {
        WriteId(session, self.number, self.sequence)
    }
}
