//! [`Shares`]: what the open calls hold at the peer, whether one more may begin, and whether a
//! wait for room is certain to end (`docs/protocol.md` §5.12.2, §5.12.3).
//!
//! A handler waits only for deeper calls. So each depth leaves room for the deeper ones, and the
//! first call of a depth may go beyond its share. A call that waits for calls at least as deep as
//! itself is then part of no cycle.

use super::charges::share_of_budget;
use crate::rpc::types::config::{BRIEF_SLOTS, SLOTS_MAX};
use crate::rpc::types::sizes::LEVELS;

/// What decides which slots, and how much of the peer's budgets, a call may have.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Class {
    pub(crate) is_streaming: bool,
    /// Whether it streams without a deadline, and so may never end.
    pub(crate) is_endless: bool,
    /// Whether it has the slots of calls with a long timeout or none, if the slots are divided.
    pub(crate) is_patient: bool,
    /// Calls around it.
    pub(crate) depth: u8,
    /// What its request is charged at the peer; 0 for one of at most 8 KiB.
    pub(crate) charge: u32,
    /// What the peer reserves for its chunks; 0 if it sends none.
    pub(crate) reserve: u32,
}

/// What both ends, and what waits for the socket, allow the calls made here.
#[derive(Clone, Copy, Debug)]
pub(crate) struct CallLimits {
    pub(crate) in_flight_max: u32,
    pub(crate) request_budget: u32,
    /// `None` if the peer does not report its room.
    pub(crate) reported: Option<Reported>,
    /// So much waits for the socket that no further small request begins, or no large one.
    pub(crate) holds_small: bool,
    pub(crate) holds_large: bool,
}

/// What is known of a peer that reports its room.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Reported {
    /// Bytes of its request budget that it holds at most.
    pub(crate) held: u64,
    /// What its largest message is charged.
    pub(crate) charge_max: u32,
    /// Its `stream_reserve_max`.
    pub(crate) reserve_max: u32,
}

/// What a call waits for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Lack {
    Slot,
    StreamSlot,
    Budget,
    /// The reserve of the chunks that it sends.
    PeerReserve,
    /// The reserve of the chunks that it receives.
    OwnReserve,
    Socket,
}

/// What some calls hold together.
#[derive(Clone, Copy, Debug, Default)]
struct Tally {
    calls: u32,
    streams: u32,
    /// The patient ones among those calls and streams.
    patient_calls: u32,
    patient_streams: u32,
    charged: u64,
    reserved: u64,
}

/// What the calls hold that have begun.
#[derive(Debug, Default)]
pub(crate) struct Shares {
    all: Tally,
    levels: [Tally; LEVELS],
    /// The part of each level that may never end.
    endless: [Tally; LEVELS],
}

impl Shares {
    /// Calls that have begun.
    pub(crate) fn count(&self) -> u32 {
        self.all.calls
    }

    /// A call begins.
    #[inline(always)]
    pub(crate) fn add(&mut self, class: Class) {
        self.change(class, Tally::plus);
    }

    /// A call that was added ends.
    #[inline(always)]
    pub(crate) fn remove(&mut self, class: Class) {
        self.change(class, Tally::minus);
    }

    #[inline(always)]
    fn change(&mut self, class: Class, change: impl Fn(Tally, Tally) -> Tally) {
        let (level, one) = (class.level(), Tally::of(class));
        self.all = change(self.all, one);
        self.levels[level] = change(self.levels[level], one);
        if class.is_endless {
            self.endless[level] = change(self.endless[level], one);
        }
    }

    /// What keeps a call of this class from beginning, if anything does.
    #[inline(always)]
    pub(crate) fn lack(&self, limits: CallLimits, class: Class) -> Option<Lack> {
        let own = self.levels[class.level()];
        let is_held = match class.is_charged() {
            true => limits.holds_large && own.charged > 0,
            false => limits.holds_small,
        };
        self.all.lack(own, limits, class).or(is_held.then_some(Lack::Socket))
    }

    /// Whether a call that lacks this could wait for ever: it would not fit even if all calls had
    /// ended that are at least as deep and certain to end.
    pub(crate) fn may_stall(&self, limits: CallLimits, class: Class, lack: Lack) -> bool {
        let level = class.level();
        if lack == Lack::Socket || level == LEVELS - 1 {
            // Calls of the last level may wait for each other.
            return lack != Lack::Socket;
        }
        let of_levels = self.levels[level..].iter().zip(&self.endless[level..]);
        let ending = of_levels
            .fold(Tally::default(), |ending, (&all, &endless)| ending.plus(all.minus(endless)));
        if lack == Lack::OwnReserve {
            return ending.streams == 0;
        }
        let rest = self.all.minus(ending);
        let reported = limits.reported.map(|reported| {
            let held = reported.held.saturating_sub(ending.charged);
            Reported { held: held.max(reported.held.min(rest.charged)), ..reported }
        });
        rest.lack(self.endless[level], CallLimits { reported, ..limits }, class).is_some()
    }
}

impl Tally {
    #[inline]
    fn of(class: Class) -> Self {
        let (charged, reserved) = (class.charge.into(), class.reserve.into());
        let (streams, patient_calls) = (class.is_streaming.into(), class.is_patient.into());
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

    /// The calls and the streams among these that share slots with a call of this class.
    #[inline(always)]
    fn rivals(self, limits: CallLimits, class: Class) -> (u32, u32) {
        match (limits.is_divided(), class.is_patient) {
            (false, _) => (self.calls, self.streams),
            (true, false) => (self.calls - self.patient_calls, self.streams - self.patient_streams),
            (true, true) => (self.patient_calls, self.patient_streams),
        }
    }

    /// What a call lacks at the peer beside these calls, of which `own` are those of its level.
    #[inline(always)]
    fn lack(self, own: Self, limits: CallLimits, class: Class) -> Option<Lack> {
        let (limit, level) = (limits.slots_of(class), class.level());
        let (calls, streams) = self.rivals(limits, class);
        let (own_calls, own_streams) = own.rivals(limits, class);
        let is_first = if class.is_streaming { own_streams == 0 } else { own_calls == own_streams };
        let deeper = u32::try_from(LEVELS - 1 - level).expect("there are few levels");
        let left = limit.saturating_sub(streams) >> (level + 2);
        let left = if is_first || deeper == 0 { left.min(deeper) } else { left };
        // Three quarters, rounded up.
        let has_stream_slot = streams < limit - limit / 4 || is_first && level > 0;
        if class.is_streaming && !has_stream_slot {
            Some(Lack::StreamSlot)
        } else if limit.saturating_sub(calls) <= left {
            Some(Lack::Slot)
        } else if class.is_charged() && !self.fits_budget(own.charged == 0, limits, class) {
            Some(Lack::Budget)
        } else if class.reserve > 0 && !self.fits_reserves(is_first, limits, class) {
            Some(Lack::PeerReserve)
        } else {
            None
        }
    }

    fn fits_budget(self, is_first: bool, limits: CallLimits, class: Class) -> bool {
        let (budget, charge) = (limits.request_budget, u64::from(class.charge));
        let share = share_of_budget(budget as usize, class.depth) as u64;
        match limits.reported {
            Some(Reported { held, charge_max, .. }) if is_first => {
                held + charge <= u64::from(budget) + class.level() as u64 * u64::from(charge_max)
            }
            Some(Reported { held, .. }) => held + charge <= share,
            // An estimate. The last quarter is for requests that are answered and not dropped yet.
            None => {
                let most = if is_first { share } else { share / 4 * 3 };
                self.charged == 0 || self.charged + charge <= most
            }
        }
    }

    /// The last eighth is for streams that have ended, and whose chunks the peer still holds.
    fn fits_reserves(self, is_first: bool, limits: CallLimits, class: Class) -> bool {
        let Some(Reported { reserve_max, .. }) = limits.reported else { return true };
        let most = if is_first { reserve_max } else { reserve_max - reserve_max / 8 };
        self.reserved == 0 || self.reserved + u64::from(class.reserve) <= u64::from(most)
    }
}

impl CallLimits {
    /// Whether patient calls have slots of their own.
    #[inline(always)]
    fn is_divided(self) -> bool {
        self.in_flight_max == SLOTS_MAX
    }

    /// The slots that a call of this class shares with others.
    #[inline(always)]
    fn slots_of(self, class: Class) -> u32 {
        match (self.is_divided(), class.is_patient) {
            (false, _) => self.in_flight_max,
            (true, false) => BRIEF_SLOTS,
            (true, true) => SLOTS_MAX - BRIEF_SLOTS,
        }
    }

    /// Whether a one-way message that is charged so much may be sent. One-way messages have the
    /// share of depth 0. The first may go beyond that, and leaves room for the largest call.
    pub(crate) fn fits_one_way(self, charge: u32, is_first: bool) -> bool {
        let Some(Reported { held, charge_max, .. }) = self.reported else { return true };
        let budget = self.request_budget;
        let share = share_of_budget(budget as usize, 0) as u64;
        let most = if is_first { budget.saturating_sub(charge_max) } else { 0 };
        charge == 0 || held + u64::from(charge) <= share.max(most.into())
    }
}

impl Class {
    pub(crate) fn level(self) -> usize {
        usize::from(self.depth).min(LEVELS - 1)
    }

    /// Whether its request is charged.
    pub(crate) fn is_charged(self) -> bool {
        self.charge > 0
    }
}

impl Lack {
    /// What is full, with the name of its setting.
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
            Self::Socket => "too much waits to be written to the peer (`outbound_len_max`)",
        }
    }
}

#[cfg(test)]
mod tests;
