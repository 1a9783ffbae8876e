//! [`Inbound`]: the table of the peer's calls that this side has not answered yet
//! (`docs/protocol.md` §5.4).

use crate::rpc::types::config::SLOTS_MAX;
use crate::rpc::types::ids::InboundId;
use crate::rpc::types::priority::Priority;
use crate::slots::Slots;

#[derive(Clone, Copy, Debug)]
struct Entry {
    id: InboundId,
    ends: Ends,
}

/// Flags for the extra state that must be removed when an inbound call ends: a deadline, a stream.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Ends {
    pub(crate) has_deadline: bool,
    pub(crate) is_streaming: bool,
}

/// The peer's open calls, indexed by slot. The caller picks the slot, so a lookup is an array
/// access, and the number of slots limits the concurrent calls.
#[derive(Debug)]
pub(crate) struct Inbound {
    slots: Slots<Entry>,
    slots_max: u32,
    serial: u32,
}

impl Inbound {
    pub(crate) fn new(slots_max: u32) -> Self {
        Self { slots: Slots::default(), slots_max, serial: 0 }
    }

    /// Returns the number of calls that are not answered yet.
    pub(crate) fn open_count(&self) -> u32 {
        self.slots.count()
    }

    /// Returns whether the peer may open a call with the wire id `call`: the table slot that the id
    /// encodes is within the limit and free.
    pub(crate) fn has_room(&self, call: u32) -> bool {
        slot(call) < self.slots_max as usize && self.slots.get(slot(call)).is_none()
    }

    /// Opens the call with the wire id `call`, and returns its local id. Check
    /// [`Inbound::has_room`] first.
    #[inline]
    pub(crate) fn open(&mut self, call: u32, priority: Priority, ends: Ends) -> InboundId {
        debug_assert!(self.has_room(call), "the slot is free");
        self.serial = self.serial.wrapping_add(1);
        let id = InboundId::new(call, self.serial, priority);
        self.slots.put(slot(call), Entry { id, ends });
        id
    }

    /// Returns whether the call still awaits its response.
    pub(crate) fn is_open(&self, id: InboundId) -> bool {
        self.slots.get(id.slot()).is_some_and(|entry| entry.id == id)
    }

    /// Returns the open call whose id on the wire is `call`, and whether it is a stream.
    pub(crate) fn find(&self, call: u32) -> Option<(InboundId, bool)> {
        let entry = self.slots.get(slot(call))?;
        (entry.id.call == call).then_some((entry.id, entry.ends.is_streaming))
    }

    /// Removes the call, and returns whether it has a deadline or a stream to clean up. Returns
    /// `None` if it has ended already.
    pub(crate) fn end(&mut self, id: InboundId) -> Option<Ends> {
        Some(self.slots.take_if(id.slot(), |entry| entry.id == id)?.ends)
    }

    pub(crate) fn clear(&mut self) {
        self.slots = Slots::default();
    }
}

fn slot(call: u32) -> usize {
    (call & (SLOTS_MAX - 1)) as usize
}
