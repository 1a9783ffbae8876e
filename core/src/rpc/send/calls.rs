//! [`Calls`]: the table of open outbound calls, including those that wait for capacity
//! (`docs/protocol.md` §5.4, §5.12.2).

use alloc::boxed::Box;
use alloc::collections::VecDeque;
use alloc::vec::Vec;

use super::waiting_call::WaitingCall;
use crate::rpc::flow::depth_quotas::{CallLimits, Class, DepthQuotas};
use crate::rpc::types::config::SLOTS_MAX;
use crate::rpc::types::ids::CallId;
use crate::slots::Slots;

const SLOT_BITS: u32 = SLOTS_MAX.trailing_zeros();
const GENERATIONS: u32 = 1 << (u32::BITS - SLOT_BITS);

/// The minimum number of call slots used in rotation, so that call ids on the wire repeat late even
/// if only one call is open at a time (§5.4.1).
const SLOTS_TURNING: u32 = 64;

/// The state of an outbound call that has not ended.
#[derive(Debug)]
pub(crate) struct Open {
    pub(crate) has_deadline: bool,
    pub(crate) class: Class,
    pub(crate) progress: Progress,
}

/// The sending state of a call's request.
#[derive(Debug)]
pub(crate) enum Progress {
    /// The request waits for the peer's hello, or for capacity.
    Waiting(Box<WaitingCall>),
    /// The call has a slot, and `number` is its id on the wire. `position` is the request's offset
    /// in the outgoing byte stream; `None` while it is still queued.
    Begun { number: u32, position: Option<u64> },
}

#[derive(Debug)]
struct Entry {
    serial: u32,
    open: Open,
}

#[derive(Debug, Default)]
struct WireSlot {
    generation: u32,
    /// The index in `entries` of the call whose id on the wire encodes this slot.
    call: Option<u32>,
}

#[derive(Debug, Default)]
pub(crate) struct Calls {
    entries: Slots<Entry>,
    serial: u32,
    wire: Vec<WireSlot>,
    /// Indexes of the unused slots for call ids on the wire, in the order in which they were freed.
    free: VecDeque<u32>,
    /// The call slots and the bytes of the peer's budgets that the calls in progress use.
    pub(crate) quotas: DepthQuotas,
}

impl Calls {
    /// Returns the number of open calls, including those that wait for capacity.
    pub(crate) fn open_count(&self) -> u32 {
        self.entries.count()
    }

    /// Returns the number of open calls that no longer wait for capacity, and so have an id on the
    /// wire.
    pub(crate) fn begun_count(&self) -> u32 {
        self.quotas.count()
    }

    /// Adds a call to the table and returns its new local id. Assigns no id on the wire.
    #[inline(always)]
    pub(crate) fn open(&mut self, open: Open) -> CallId {
        self.serial = self.serial.wrapping_add(1);
        let serial = self.serial;
        CallId { slot: self.entries.insert(Entry { serial, open }), serial }
    }

    /// Opens a call that begins at once, and returns its local id and its id on the wire. Returns
    /// `None` if `limits` do not let it begin now. `position` is the request's offset in the
    /// outgoing byte stream, if known.
    #[inline(always)]
    pub(crate) fn open_begun(
        &mut self,
        has_deadline: bool,
        class: Class,
        limits: CallLimits,
        position: Option<u64>,
    ) -> Option<(CallId, u32)> {
        if self.quotas.blocked_by(limits, class).is_some() {
            return None;
        }
        let number = self.take_slot(limits, class)?;
        let progress = Progress::Begun { number, position };
        let call = self.open(Open { has_deadline, class, progress });
        self.wire[slot_of(number)].call = Some(call.slot);
        Some((call, number))
    }

    /// Starts a call that waited for capacity. Returns its new id on the wire and its stored
    /// request. Check [`DepthQuotas::blocked_by`] first.
    pub(crate) fn begin(
        &mut self,
        call: CallId,
        limits: CallLimits,
    ) -> Option<(u32, Box<WaitingCall>)> {
        let class = self.get(call)?.class;
        let number = self.take_slot(limits, class)?;
        self.wire[slot_of(number)].call = Some(call.slot);
        let open = self.get_mut(call)?;
        let begun = Progress::Begun { number, position: None };
        match core::mem::replace(&mut open.progress, begun) {
            Progress::Waiting(waiting) => Some((number, waiting)),
            Progress::Begun { .. } => None,
        }
    }

    #[inline(always)]
    fn take_slot(&mut self, limits: CallLimits, class: Class) -> Option<u32> {
        let slot = self.free_slot(limits.in_flight_max.min(SLOTS_MAX))?;
        let entry = &mut self.wire[slot as usize];
        entry.generation = (entry.generation + 1) % GENERATIONS;
        self.quotas.add(class);
        Some(entry.generation << SLOT_BITS | slot)
    }

    #[inline(always)]
    fn free_slot(&mut self, limit: u32) -> Option<u32> {
        let known = u32::try_from(self.wire.len()).unwrap_or(SLOTS_MAX);
        if known < limit && self.free.len() < SLOTS_TURNING as usize {
            self.wire.push(WireSlot::default());
            return Some(known);
        }
        self.free.pop_front()
    }

    /// Returns the call's state, or `None` if it has ended.
    pub(crate) fn get(&self, call: CallId) -> Option<&Open> {
        let entry = self.entries.get(call.slot())?;
        (entry.serial == call.serial).then_some(&entry.open)
    }

    /// Returns whether the call is open and still waits for capacity or for the peer's hello.
    pub(crate) fn is_waiting(&self, call: CallId) -> bool {
        self.get(call).is_some_and(|open| open.number().is_none())
    }

    pub(crate) fn get_mut(&mut self, call: CallId) -> Option<&mut Open> {
        let entry = self.entries.get_mut(call.slot())?;
        (entry.serial == call.serial).then_some(&mut entry.open)
    }

    /// Returns the open call whose id on the wire is `number`.
    pub(crate) fn find(&self, number: u32) -> Option<CallId> {
        let wire = self.wire.get(slot_of(number))?;
        // The slot may have been reused, and `number` then belongs to an earlier call.
        if wire.generation != number >> SLOT_BITS {
            return None;
        }
        let slot = wire.call?;
        Some(CallId { slot, serial: self.entries.get(slot as usize)?.serial })
    }

    /// Returns the open call whose id on the wire is `number`, and whether it is a stream.
    pub(crate) fn find_streaming(&self, number: u32) -> Option<(CallId, bool)> {
        let call = self.find(number)?;
        Some((call, self.get(call)?.class.is_streaming))
    }

    /// Returns the stored request of a call that still waits for capacity.
    pub(crate) fn waiting_mut(&mut self, call: CallId) -> Option<&mut WaitingCall> {
        if let Progress::Waiting(waiting) = &mut self.get_mut(call)?.progress {
            Some(waiting)
        } else {
            None
        }
    }

    /// Records `at` as the offset of the call's request in the outgoing byte stream.
    pub(crate) fn set_position(&mut self, call: CallId, at: u64) {
        if let Some(Open { progress: Progress::Begun { position, .. }, .. }) = self.get_mut(call) {
            *position = Some(at);
        }
    }

    /// Removes the call, frees the capacity that it used, and returns its entry. Returns `None` if
    /// it is not open.
    #[inline(always)]
    pub(crate) fn end(&mut self, call: CallId) -> Option<Open> {
        let entry = self.entries.remove_if(call.slot, |entry| entry.serial == call.serial)?;
        if let Progress::Begun { number, .. } = entry.open.progress {
            self.wire[slot_of(number)].call = None;
            self.free.push_back(number & (SLOTS_MAX - 1));
            self.quotas.remove(entry.open.class);
        }
        Some(entry.open)
    }

    /// Returns the first open call whose table index is at least `from`.
    pub(crate) fn next_open(&self, from: usize) -> Option<(CallId, &Open)> {
        let slot = u32::try_from(self.entries.next_used(from)?).ok()?;
        let Entry { serial, open } = self.entries.get(slot as usize)?;
        Some((CallId { slot, serial: *serial }, open))
    }
}

impl Open {
    /// Returns the call's id on the wire, or `None` while it waits for a slot.
    pub(crate) fn number(&self) -> Option<u32> {
        if let Progress::Begun { number, .. } = self.progress { Some(number) } else { None }
    }

    /// Returns the stored request, if the call still waits for capacity.
    pub(crate) fn waiting(&self) -> Option<&WaitingCall> {
        if let Progress::Waiting(waiting) = &self.progress { Some(waiting) } else { None }
    }

    /// Returns the request's offset in the outgoing byte stream, or `None` if it has not reached
    /// the frame buffer yet.
    pub(crate) fn position(&self) -> Option<u64> {
        if let Progress::Begun { position, .. } = self.progress { position } else { None }
    }
}

fn slot_of(number: u32) -> usize {
    (number & (SLOTS_MAX - 1)) as usize
}
