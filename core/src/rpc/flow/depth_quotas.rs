//! [`DepthQuotas`]: tracks the peer's capacity that open calls use. It decides whether another call
//! may begin, and whether a wait for capacity is certain to end (`docs/protocol.md` §5.12.2,
//! §5.12.3).
//!
//! A call's depth is the number of handlers that it is nested in, so a handler waits only for
//! deeper calls. Each depth therefore leaves capacity for the deeper ones. The first call of a
//! depth may exceed its quota, so that each depth can make progress. A call that waits only for
//! calls at least as deep as itself cannot deadlock.
//!
//! A *level* is a depth, except that the last level also holds all greater depths. An *endless*
//! stream has no deadline. A *reserve* is memory that a receiver sets aside for the chunks of a
//! stream.

use alloc::collections::BTreeMap;
use core::num::NonZeroU32;

use super::receive_budgets::share_of_budget;
use crate::id::fnv1a;
use crate::rpc::types::config::{BRIEF_SLOTS, SLOTS_MAX};
use crate::rpc::types::priority::{ByPriority, Priority};
use crate::rpc::types::sizes::LEVELS;

/// The properties of a call that determine which call slots, and how much of the peer's budgets, it
/// may use.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Class {
    pub(crate) is_streaming: bool,
    /// Whether the call is a stream without a deadline, and so may never end.
    pub(crate) is_endless: bool,
    /// Whether the call has over 10 s left, or no deadline. Such calls have their own pool of slots
    /// if both ends have `SLOTS_MAX` slots. Always `false` if this side has fewer.
    pub(crate) is_patient: bool,
    /// The number of handlers that the call is nested in.
    pub(crate) depth: u8,
    /// Bytes that the request counts against the peer's request budget; 0 if it has at most 8 KiB.
    pub(crate) charge: u32,
    /// Bytes that the peer reserves for the caller's chunks; 0 if the caller sends none.
    pub(crate) reserve: u32,
    /// The call's service, if it is *isolated*: it may use only a share of the peer's capacity, so
    /// that other services are not blocked (§5.12.13).
    pub(crate) isolated: Option<ServiceHash>,
    pub(crate) priority: Priority,
}

/// Calls that have their own queues, and leave as much of the peer's capacity free as they use:
/// those of one isolated service (§5.12.13), or background calls (§5.16.4), or those that are both.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Group {
    service: Option<ServiceHash>,
    priority: Priority,
}

/// The hash of a service's name. A collision is harmless: the two services then share one quota.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct ServiceHash(NonZeroU32);

impl ServiceHash {
    pub(crate) fn of(service: &str) -> Self {
        Self(NonZeroU32::MIN | (fnv1a(service.as_bytes()) >> 32) as u32)
    }
}

/// The current limits on starting outbound calls, from both ends' settings and the send backlog.
#[derive(Clone, Copy, Debug)]
pub(crate) struct CallLimits {
    pub(crate) in_flight_max: u32,
    pub(crate) request_budget: u32,
    /// An upper bound on the bytes in use in the peer's request budget.
    pub(crate) held: u64,
    /// Bytes of request budget that the largest message accepted by the peer would use.
    pub(crate) charge_max: u32,
    /// The peer's `stream_reserve_max`: the bytes that it reserves for incoming chunks of all
    /// streams.
    pub(crate) reserve_max: u32,
    /// Whether the send backlog is so long that new small requests must wait. `holds_large` is the
    /// same for the large requests of each priority.
    pub(crate) holds_small: bool,
    pub(crate) holds_large: ByPriority<bool>,
}

/// The resource that a waiting call is blocked on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum BlockedBy {
    Slot,
    StreamSlot,
    Budget,
    /// Memory at the peer for the chunks that the call will send.
    PeerReserve,
    /// Memory on this node for the chunks that the call will receive.
    OwnReserve,
    Socket,
    /// The part of the peer's capacity that one isolated service may use. A service is isolated if
    /// it limits its running handlers.
    ServiceShare,
    /// The part of the peer's capacity that background calls may use.
    BackgroundShare,
}

/// The slots and the bytes of the peer's budgets that a set of calls uses.
#[derive(Clone, Copy, Debug, Default)]
struct QuotaUsage {
    calls: u32,
    streams: u32,
    /// The number of `calls` that have a long timeout or none. `patient_streams` is the same for
    /// `streams`.
    patient_calls: u32,
    patient_streams: u32,
    charged: u64,
    reserved: u64,
}

/// The call slots and the bytes of the peer's budgets that outbound calls in progress use, in total
/// and per depth (the number of handlers that a call is nested in).
#[derive(Debug, Default)]
pub(crate) struct DepthQuotas {
    all: QuotaUsage,
    levels: [QuotaUsage; LEVELS],
    /// The slots and bytes used by streams without a deadline, which may never free them. They are
    /// included in the same entry of `levels`.
    endless: [QuotaUsage; LEVELS],
    /// The slots and bytes used by background calls. They are included in the same entry of
    /// `levels`.
    background: [QuotaUsage; LEVELS],
    /// The part of `background` that is also part of `endless`.
    endless_background: [QuotaUsage; LEVELS],
    /// The slots and bytes that each group uses at each level, if it uses any.
    groups: BTreeMap<(Group, usize), QuotaUsage>,
}

impl DepthQuotas {
    /// Returns the number of outbound calls in progress, without those that wait for capacity.
    pub(crate) fn count(&self) -> u32 {
        self.all.calls
    }

    /// Counts the call slot and the bytes of the peer's budgets that a starting call uses.
    #[inline(always)]
    pub(crate) fn add(&mut self, class: Class) {
        self.change(class, QuotaUsage::plus);
    }

    /// Stops counting the call slot and budget bytes of a call that was counted with `add`.
    #[inline(always)]
    pub(crate) fn remove(&mut self, class: Class) {
        self.change(class, QuotaUsage::minus);
    }

    #[inline(always)]
    fn change(&mut self, class: Class, change: impl Fn(QuotaUsage, QuotaUsage) -> QuotaUsage) {
        let level = class.level();
        let one = QuotaUsage::of(class);
        self.all = change(self.all, one);
        self.levels[level] = change(self.levels[level], one);
        if class.is_endless {
            self.endless[level] = change(self.endless[level], one);
        }
        if let Some(group) = class.group() {
            self.change_group(group, class, change);
        }
    }

    #[cold]
    fn change_group(
        &mut self,
        group: Group,
        class: Class,
        change: impl Fn(QuotaUsage, QuotaUsage) -> QuotaUsage,
    ) {
        let level = class.level();
        let one = QuotaUsage::of(class);
        if class.priority == Priority::Background {
            self.background[level] = change(self.background[level], one);
            if class.is_endless {
                self.endless_background[level] = change(self.endless_background[level], one);
            }
        }

        let before = self.groups.remove(&(group, level)).unwrap_or_default();
        let after = change(before, one);
        if after.calls > 0 {
            self.groups.insert((group, level), after);
        }
    }

    /// Returns the resource that blocks a new call of this class, or `None` if the call may begin.
    #[inline(always)]
    pub(crate) fn blocked_by(&self, limits: CallLimits, class: Class) -> Option<BlockedBy> {
        let own = self.level_of(class);
        let is_held_by_socket = match class.is_charged() {
            true => limits.holds_large[class.priority] && own.charged > 0,
            false => limits.holds_small,
        };
        let blocked_by = self
            .all
            .blocked_by(own, limits, class)
            .or(is_held_by_socket.then_some(BlockedBy::Socket));

        match class.group() {
            Some(group) => blocked_by.or_else(|| self.blocked_by_share(group, limits, class)),
            None => blocked_by,
        }
    }

    /// Returns the open calls that decide whether a call of this `class` is the first of its depth.
    ///
    /// For a large request, only the large requests of its own priority count. So each priority
    /// can begin one, however many of the other are open (§5.16.4).
    #[inline(always)]
    fn level_of(&self, class: Class) -> QuotaUsage {
        let level = self.levels[class.level()];
        if !class.is_charged() {
            return level;
        }

        let in_background = self.background[class.level()].charged;
        let charged = match class.priority {
            Priority::Normal => level.charged - in_background,
            Priority::Background => in_background,
        };
        QuotaUsage { charged, ..level }
    }

    /// Returns the share that the call would exceed, if any. The check counts the open calls of its
    /// `group` twice, so the group leaves as much of each resource free as it uses.
    #[cold]
    fn blocked_by_share(
        &self,
        group: Group,
        limits: CallLimits,
        class: Class,
    ) -> Option<BlockedBy> {
        let used = *self.groups.get(&(group, class.level()))?;
        let limits = limits.with_more_held(used.charged);
        self.all.plus(used).blocked_by(self.level_of(class), limits, class)?;

        match group.priority {
            Priority::Normal => Some(BlockedBy::ServiceShare),
            Priority::Background => Some(BlockedBy::BackgroundShare),
        }
    }

    /// Returns whether a call could wait forever for the resource `blocked_by`.
    ///
    /// Only calls that are nested in at least as many handlers are sure to end, and of those not
    /// the streams without a deadline. The result is `true` if the capacity that they free would
    /// not be enough.
    pub(crate) fn may_stall(
        &self,
        limits: CallLimits,
        class: Class,
        blocked_by: BlockedBy,
    ) -> bool {
        let level = class.level();
        if blocked_by == BlockedBy::Socket {
            // Both ends always read, so the socket drains (§5.12.10).
            return false;
        }
        if level == LEVELS - 1 {
            // The last level holds all greater depths, so its calls may wait for each other.
            return true;
        }

        let ending = self.sure_to_end(level);
        if blocked_by == BlockedBy::OwnReserve {
            // Only a stream that ends can free the memory of a receive window.
            return ending.streams == 0;
        }

        // Check the call again as if those calls had ended. The peer would then hold less of its
        // request budget, but still the requests of the remaining calls.
        let remaining = self.all.minus(ending);
        let held_afterwards = limits.held.saturating_sub(ending.charged);
        let held_min = limits.held.min(remaining.charged);
        let limits = CallLimits { held: held_afterwards.max(held_min), ..limits };

        // For the share of background calls, those that remain count twice.
        let doubled = match blocked_by {
            BlockedBy::BackgroundShare => self.endless_background[level],
            _ => QuotaUsage::default(),
        };
        let limits = limits.with_more_held(doubled.charged);
        // Of the calls at this level only the endless streams would remain, so they decide whether
        // the call is the first of its depth.
        remaining.plus(doubled).blocked_by(self.endless[level], limits, class).is_some()
    }

    /// Returns the open calls that are sure to end while a call at `level` waits: those that are at
    /// least as deep, except streams without a deadline.
    fn sure_to_end(&self, level: usize) -> QuotaUsage {
        let of_levels = self.levels[level..].iter().zip(&self.endless[level..]);
        of_levels
            .fold(QuotaUsage::default(), |ending, (&all, &endless)| ending.plus(all.minus(endless)))
    }
}

impl QuotaUsage {
    #[inline]
    fn of(class: Class) -> Self {
        let charged = class.charge.into();
        let reserved = class.reserve.into();
        let streams = class.is_streaming.into();
        let patient_calls = class.is_patient.into();
        let patient_streams = streams & patient_calls;
        Self { calls: 1, streams, patient_calls, patient_streams, charged, reserved }
    }

    #[inline]
    fn plus(self, other: Self) -> Self {
        Self {
            calls: self.calls + other.calls,
            streams: self.streams + other.streams,
            patient_calls: self.patient_calls + other.patient_calls,
            patient_streams: self.patient_streams + other.patient_streams,
            charged: self.charged + other.charged,
            reserved: self.reserved + other.reserved,
        }
    }

    #[inline]
    fn minus(self, other: Self) -> Self {
        Self {
            calls: self.calls - other.calls,
            streams: self.streams - other.streams,
            patient_calls: self.patient_calls - other.patient_calls,
            patient_streams: self.patient_streams - other.patient_streams,
            charged: self.charged - other.charged,
            reserved: self.reserved - other.reserved,
        }
    }

    /// Returns the numbers of calls and of streams counted here that compete with `class` for call
    /// slots. Calls with short and long timeouts may have separate pools.
    #[inline(always)]
    fn rivals(self, limits: CallLimits, class: Class) -> (u32, u32) {
        match (limits.is_divided(), class.is_patient) {
            (false, _) => (self.calls, self.streams),
            (true, false) => (self.calls - self.patient_calls, self.streams - self.patient_streams),
            (true, true) => (self.patient_calls, self.patient_streams),
        }
    }

    /// Returns the resource that a new call would lack at the peer while the calls counted here
    /// are open. `own` counts the open calls that are nested in as many handlers as the new one.
    #[inline(always)]
    fn blocked_by(self, own: Self, limits: CallLimits, class: Class) -> Option<BlockedBy> {
        let limit = limits.slots_of(class);
        let level = class.level();
        let (calls, streams) = self.rivals(limits, class);
        let (own_calls, own_streams) = own.rivals(limits, class);

        // A call is the first of its depth if no other of its kind, streaming or unary, is open.
        let is_first = if class.is_streaming { own_streams == 0 } else { own_calls == own_streams };

        // Depth d leaves 1/2^(d+2) of the slots without a stream free for deeper calls. A first
        // call leaves at most one for each deeper level, and the last level leaves none.
        let deeper_levels = u32::try_from(LEVELS - 1 - level).expect("there are few levels");
        let fraction = limit.saturating_sub(streams) >> (level + 2);
        let kept_free =
            if is_first || deeper_levels == 0 { fraction.min(deeper_levels) } else { fraction };

        // Streams may use three quarters of the slots, rounded up. The first stream of a nested
        // depth may exceed that, because the streams that are open may be waiting for it.
        let has_stream_slot = streams < limit - limit / 4 || (is_first && level > 0);

        if class.is_streaming && !has_stream_slot {
            Some(BlockedBy::StreamSlot)
        } else if limit.saturating_sub(calls) <= kept_free {
            Some(BlockedBy::Slot)
        } else if class.is_charged() && !limits.fits_budget(class, own.charged == 0) {
            Some(BlockedBy::Budget)
        } else if class.reserve > 0 && !self.fits_reserves(is_first, limits, class) {
            Some(BlockedBy::PeerReserve)
        } else {
            None
        }
    }

    /// Returns whether the peer can reserve memory for this stream's chunks.
    ///
    /// Unless the stream is the first at its depth (the number of handlers that it is nested in),
    /// an eighth of the limit is left for ended streams whose chunks the peer still holds.
    fn fits_reserves(self, is_first: bool, limits: CallLimits, class: Class) -> bool {
        let reserve_max = limits.reserve_max;
        let most = if is_first { reserve_max } else { reserve_max - reserve_max / 8 };
        self.reserved == 0 || self.reserved + u64::from(class.reserve) <= u64::from(most)
    }
}

impl CallLimits {
    /// Returns the limits as if the peer held `charged` more bytes of requests.
    fn with_more_held(self, charged: u64) -> Self {
        Self { held: self.held + charged, ..self }
    }

    /// Returns whether the slots form two pools: one for calls with a short timeout, and one for
    /// calls with a long timeout or none.
    #[inline(always)]
    fn is_divided(self) -> bool {
        self.in_flight_max == SLOTS_MAX
    }

    /// Returns the number of call slots in the pool that a call of this class uses. Calls with
    /// short and long timeouts may have separate pools.
    #[inline(always)]
    fn slots_of(self, class: Class) -> u32 {
        match (self.is_divided(), class.is_patient) {
            (false, _) => self.in_flight_max,
            (true, false) => BRIEF_SLOTS,
            (true, true) => SLOTS_MAX - BRIEF_SLOTS,
        }
    }

    /// Returns whether a large request fits the peer's request budget (§5.12.3). `is_first` says
    /// that no other large request of its depth and priority is open.
    fn fits_budget(self, class: Class, is_first: bool) -> bool {
        let most = if is_first {
            // The first request may exceed the budget by one largest message for each shallower
            // level, so that it fits beside the requests of those levels.
            u64::from(self.request_budget) + class.level() as u64 * u64::from(self.charge_max)
        } else {
            share_of_budget(self.request_budget as usize, class.depth) as u64
        };
        self.held + u64::from(class.charge) <= most
    }

    /// Returns whether a one-way message of `charge` bytes fits the peer's request budget.
    ///
    /// One-way messages may fill half of the budget, like calls made outside any handler. With
    /// `is_first` (no earlier message to its mailbox is unacknowledged), the message may also use
    /// the rest, except the space for one largest call.
    pub(crate) fn fits_one_way(self, charge: u32, is_first: bool) -> bool {
        let Self { held, charge_max, request_budget: budget, .. } = self;
        let share = share_of_budget(budget as usize, 0) as u64;
        let most = if is_first { budget.saturating_sub(charge_max) } else { 0 };
        charge == 0 || held + u64::from(charge) <= share.max(most.into())
    }
}

impl Class {
    /// Returns the call's group, or `None` for a normal call to a service that is not isolated.
    #[inline(always)]
    pub(crate) fn group(self) -> Option<Group> {
        let is_grouped = self.isolated.is_some() || self.priority == Priority::Background;
        is_grouped.then_some(Group { service: self.isolated, priority: self.priority })
    }

    pub(crate) fn level(self) -> usize {
        usize::from(self.depth).min(LEVELS - 1)
    }

    /// Returns whether the request is large enough to count against the peer's request budget.
    pub(crate) fn is_charged(self) -> bool {
        self.charge > 0
    }
}

impl BlockedBy {
    /// Returns error text that names the exhausted resource and its setting.
    pub(crate) const fn text(self) -> &'static str {
        match self {
            Self::Slot => "as many calls are open to the peer as may be (`in_flight_max`)",
            Self::StreamSlot => {
                "as many streams are open to the peer as may be (three quarters of `in_flight_max`)"
            }
            Self::Budget => "the peer holds as much of requests as it may (`request_budget`)",
            Self::PeerReserve => {
                "the peer has promised streams as much as it may (`stream_reserve_max`)"
            }
            Self::OwnReserve => {
                "this node has promised streams as much as it may (`stream_reserve_max`, `held_max`)"
            }
            // The service limits its running handlers, and the open calls to it have used their
            // share of the peer's capacity (§5.12.13).
            Self::ServiceShare => "as many calls wait at the service as may (`handlers_max`)",
            Self::BackgroundShare => {
                "background calls use their half of `in_flight_max`, `request_budget` or \
                 `stream_reserve_max`"
            }
            Self::Socket => "too much waits to be written to the peer (`outbound_len_max`)",
        }
    }
}

#[cfg(test)]
mod tests;
