//! [`Inbound`]: the peer's calls that wait for an answer (`docs/protocol.md` §5.4).

use crate::rpc::types::config::SLOTS_MAX;
use crate::rpc::types::ids::InboundId;
use crate::slots::Slots;

#[derive(Clone, Copy, Debug)]
struct Entry {
    id: InboundId,
    ends: Ends,
}

/// What ends with a call.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Ends {
    pub(crate) has_deadline: bool,
    pub(crate) is_streaming: bool,
}

/// Open calls by slot. The caller picks the slot, so finding a call is indexing, and the number of
/// slots is the limit.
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

    /// Calls that wait for an answer.
    pub(crate) fn open_count(&self) -> u32 {
        self.slots.count()
    }

    /// Whether the peer may use the slot of this id now.
    pub(crate) fn has_room(&self, call: u32) -> bool {
        slot(call) < self.slots_max as usize && self.slots.get(slot(call)).is_none()
    }

    /// Opens a call; [`Inbound::has_room`] was asked.
    #[inline]
    pub(crate) fn open(&mut self, call: u32, ends: Ends) -> InboundId {
        debug_assert!(self.has_room(call), "the slot is free");
        self.serial = self.serial.wrapping_add(1);
        let id = InboundId { call, serial: self.serial };
        self.slots.put(slot(call), Entry { id, ends });
        id
    }

    /// Whether this call waits for an answer.
    pub(crate) fn is_open(&self, id: InboundId) -> bool {
        self.slots.get(id.slot()).is_some_and(|entry| entry.id == id)
    }

    /// The open call the peer means by `call`, and whether it streams.
    pub(crate) fn find(&self, call: u32) -> Option<(InboundId, bool)> {
        let entry = self.slots.get(slot(call))?;
        (entry.id.call == call).then_some((entry.id, entry.ends.is_streaming))
    }

    /// Ends this call; `None` if it is over.
    pub(crate) fn end(&mut self, id: InboundId) -> Option<Ends> {
        Some(self.slots.take_if(id.slot(), |entry| entry.id == id)?.ends)
    }

    /// Every call is over.
    pub(crate) fn clear(&mut self) {
        self.slots = Slots::default();
    }
}

fn slot(call: u32) -> usize {
    (call & (SLOTS_MAX - 1)) as usize
}
