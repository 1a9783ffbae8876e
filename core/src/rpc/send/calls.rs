//! [`Calls`]: the calls made here that are open, those that wait for room too (`docs/protocol.md`
//! §5.4, §5.12.2).

use alloc::boxed::Box;
use alloc::collections::VecDeque;
use alloc::vec::Vec;
use core::num::NonZeroU32;
use core::time::Duration;

use super::overload::Overload;
use super::waiting_call::WaitingCall;
use crate::rpc::flow::shares::{CallLimits, Class, Shares};
use crate::rpc::types::config::SLOTS_MAX;
use crate::rpc::types::ids::CallId;
use crate::slots::Slots;
use crate::time::Instant;

const SLOT_BITS: u32 = SLOTS_MAX.trailing_zeros();
const GENERATIONS: u32 = 1 << (u32::BITS - SLOT_BITS);

/// Slots that take turns at least, so that ids come back late even where one call follows another
/// (§5.4.1).
const SLOTS_TURNING: u32 = 64;

/// An open call.
#[derive(Debug)]
pub(crate) struct Open {
    pub(crate) has_deadline: bool,
    pub(crate) class: Class,
    pub(crate) progress: Progress,
}

/// How far a call's request has got.
#[derive(Debug)]
pub(crate) enum Progress {
    /// It waits for the peer's hello, or for room.
    Waiting(Box<WaitingCall>),
    /// It has a slot, and this number on the wire. `position` is where in the stream its request
    /// begins; `None` while that waits in a flow. `late_timeout_ms` is its timeout if it has
    /// spent much of that waiting.
    Begun { number: u32, position: Option<u64>, late_timeout_ms: Option<NonZeroU32> },
}

#[derive(Debug)]
struct Entry {
    serial: u32,
    open: Open,
}

#[derive(Debug, Default)]
struct WireSlot {
    generation: u32,
    /// The slot in `entries` of the call that has it.
    call: Option<u32>,
}

#[derive(Debug, Default)]
pub(crate) struct Calls {
    entries: Slots<Entry>,
    serial: u32,
    wire: Vec<WireSlot>,
    /// Free slots of the wire, the longest free first.
    free: VecDeque<u32>,
    /// What the calls hold that have begun.
    pub(crate) shares: Shares,
}

impl Calls {
    /// Calls that are open.
    pub(crate) fn open_count(&self) -> u32 {
        self.entries.count()
    }

    /// Calls that have begun.
    pub(crate) fn begun_count(&self) -> u32 {
        self.shares.count()
    }

    /// Opens a call that waits.
    #[inline(always)]
    pub(crate) fn open(&mut self, open: Open) -> CallId {
        self.serial = self.serial.wrapping_add(1);
        let serial = self.serial;
        CallId { slot: self.entries.insert(Entry { serial, open }), serial }
    }

    /// Opens a call that begins at once, if it may: its id, and its number on the wire. `position`
    /// is where in the stream its request begins, if that is known.
    #[inline(always)]
    pub(crate) fn open_begun(
        &mut self,
        has_deadline: bool,
        class: Class,
        limits: CallLimits,
        position: Option<u64>,
    ) -> Option<(CallId, u32)> {
        if self.shares.lack(limits, class).is_some() {
            return None;
        }
        let number = self.take_slot(limits, class)?;
        let progress = Progress::Begun { number, position, late_timeout_ms: None };
        let call = self.open(Open { has_deadline, class, progress });
        self.wire[slot_of(number)].call = Some(call.slot);
        Some((call, number))
    }

    /// Gives an open call that waits a slot, for which [`Shares::lack`] was asked: its number on
    /// the wire, and what waited.
    pub(crate) fn begin(
        &mut self,
        now: Instant,
        call: CallId,
        limits: CallLimits,
    ) -> Option<(u32, Box<WaitingCall>)> {
        let class = self.get(call)?.class;
        let number = self.take_slot(limits, class)?;
        self.wire[slot_of(number)].call = Some(call.slot);
        let open = self.get_mut(call)?;
        let in_ms = |it: Duration| u32::try_from(it.as_millis() + 1).ok().and_then(NonZeroU32::new);
        let late_timeout_ms = open.timeout_if_late(now).and_then(in_ms);
        let begun = Progress::Begun { number, position: None, late_timeout_ms };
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
        self.shares.add(class);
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

    /// The open call with this id.
    pub(crate) fn get(&self, call: CallId) -> Option<&Open> {
        let entry = self.entries.get(call.slot())?;
        (entry.serial == call.serial).then_some(&entry.open)
    }

    /// Whether this call is open and has not begun.
    pub(crate) fn is_waiting(&self, call: CallId) -> bool {
        self.get(call).is_some_and(|open| open.number().is_none())
    }

    pub(crate) fn get_mut(&mut self, call: CallId) -> Option<&mut Open> {
        let entry = self.entries.get_mut(call.slot())?;
        (entry.serial == call.serial).then_some(&mut entry.open)
    }

    /// The open call that the peer knows by this number.
    pub(crate) fn find(&self, number: u32) -> Option<CallId> {
        let wire = self.wire.get(slot_of(number))?;
        let slot = wire.call.filter(|_| wire.generation == number >> SLOT_BITS)?;
        Some(CallId { slot, serial: self.entries.get(slot as usize)?.serial })
    }

    /// The open call that the peer knows by this number, and whether it streams.
    pub(crate) fn find_streaming(&self, number: u32) -> Option<(CallId, bool)> {
        let call = self.find(number)?;
        Some((call, self.get(call)?.class.is_streaming))
    }

    /// The handler of this call has sent something: its request counts no longer at a peer that
    /// does not report (§5.12.3). Returns whether it did until now.
    pub(crate) fn uncharge(&mut self, call: CallId) -> bool {
        let is_charged = |open: &&mut Open| open.number().is_some() && open.class.is_charged();
        let Some(open) = self.get_mut(call).filter(is_charged) else { return false };
        let before = open.class;
        open.class.charge = 0;
        self.shares.remove(before);
        self.shares.add(Class { charge: 0, ..before });
        true
    }

    /// What an open call that waits will send.
    pub(crate) fn waiting_mut(&mut self, call: CallId) -> Option<&mut WaitingCall> {
        if let Progress::Waiting(waiting) = &mut self.get_mut(call)?.progress {
            Some(waiting)
        } else {
            None
        }
    }

    /// The request of this open call begins at `position`.
    pub(crate) fn set_position(&mut self, call: CallId, at: u64) {
        if let Some(Open { progress: Progress::Begun { position, .. }, .. }) = self.get_mut(call) {
            *position = Some(at);
        }
    }

    /// Ends the open call with this id; `None` if it is not open, for whatever reason.
    #[inline(always)]
    pub(crate) fn end(&mut self, call: CallId) -> Option<Open> {
        let entry = self.entries.remove_if(call.slot, |entry| entry.serial == call.serial)?;
        if let Progress::Begun { number, .. } = entry.open.progress {
            self.wire[slot_of(number)].call = None;
            self.free.push_back(number & (SLOTS_MAX - 1));
            self.shares.remove(entry.open.class);
        }
        Some(entry.open)
    }

    /// The open call in the lowest slot from `from` on.
    pub(crate) fn next_open(&self, from: usize) -> Option<(CallId, &Open)> {
        let slot = u32::try_from(self.entries.next_used(from)?).ok()?;
        let Entry { serial, open } = self.entries.get(slot as usize)?;
        Some((CallId { slot, serial: *serial }, open))
    }
}

impl Open {
    /// Its number on the wire, once it has begun.
    pub(crate) fn number(&self) -> Option<u32> {
        if let Progress::Begun { number, .. } = self.progress { Some(number) } else { None }
    }

    /// Its timeout, if it has spent much of that waiting for room (§5.12.12).
    pub(crate) fn timeout_if_late(&self, now: Instant) -> Option<Duration> {
        match &self.progress {
            Progress::Waiting(waiting) => {
                waiting.timeout().filter(|&it| Overload::is_long_wait(now.since(waiting.since), it))
            }
            Progress::Begun { late_timeout_ms, .. } => {
                late_timeout_ms.map(|ms| Duration::from_millis(ms.get().into()))
            }
        }
    }

    /// Where in the stream its request begins, once it does.
    pub(crate) fn position(&self) -> Option<u64> {
        if let Progress::Begun { position, .. } = self.progress { position } else { None }
    }
}

fn slot_of(number: u32) -> usize {
    (number & (SLOTS_MAX - 1)) as usize
}
