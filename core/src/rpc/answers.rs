//! [`Answers`]: the window of the large answers that come in (`docs/protocol.md` §5.12.7).

use alloc::collections::VecDeque;
use alloc::sync::Arc;
use core::time::Duration;

use super::budget::{ALL_OF_IT, Budget, Charge};
use super::charges::{charge_of_message, is_large};
use super::config::Config;
use super::credit::{Inflow, Overdrawn};
use super::event::CallId;
use super::frame::{FrameHeader, Kind};
use super::stream::{Held, HeldKind};
use crate::time::Instant;

/// How long answers that nobody takes may take up the whole window before it is made larger.
const WIDEN_AFTER: Duration = Duration::from_millis(100);

/// The number of the window in a grant.
pub(super) const ANSWERS: u16 = 3;

/// What the peer may send of large answers, and which of them the application has not taken.
#[derive(Debug)]
pub(super) struct Answers {
    pub(super) window: Inflow,
    /// What the window may grow to.
    window_max: u64,
    /// What it is beyond its first size.
    growth: Charge,
    /// It has grown as far as it may, or as its node has room at present.
    is_widest: bool,
    /// Answers that nobody has taken, oldest first.
    untaken: VecDeque<Untaken>,
    serial: u64,
    /// How long one that nobody takes may keep others out.
    wait_max: Duration,
    pub(super) is_grant_due: bool,
}

/// A large answer that the application has not taken.
#[derive(Debug)]
struct Untaken {
    serial: u64,
    call: CallId,
    since: Instant,
    charge: u32,
}

impl Answers {
    /// The window, which draws on the budget of its node as it grows.
    pub(super) fn new(config: &Config, node: Option<&Arc<Budget>>, now: Instant) -> Self {
        let growth = Budget::within(usize::MAX, node.cloned());
        Self {
            window: Inflow::new(config.response_window, now),
            window_max: config.response_window_max.into(),
            growth: growth.draw(0, ALL_OF_IT).expect("nothing always fits"),
            is_widest: false,
            untaken: VecDeque::new(),
            serial: 0,
            wait_max: config.answer_wait_max,
            is_grant_due: false,
        }
    }

    /// An answer begins. What it takes of the window can make a grant due of what is released
    /// already: those who answer callers that are not slow must not wait for the slow ones' next
    /// release (§5.12.8).
    pub(super) fn begin(&mut self, header: FrameHeader) -> Result<(), Overdrawn> {
        self.window.begin(charge_of_message(header))?;
        self.is_grant_due |= self.window.is_shared_grant_due();
        Ok(())
    }

    /// A message will not be taken by anybody. If it is a large answer, it has begun.
    pub(super) fn refuse(&mut self, now: Instant, header: FrameHeader, trip: Option<Duration>) {
        if header.kind == Kind::Response && is_large(header) {
            self.release(now, charge_of_message(header), trip);
        }
    }

    /// An answer is whole: what the application holds until it takes it.
    pub(super) fn hold(&mut self, now: Instant, call: CallId, charge: u32) -> Held {
        self.serial += 1;
        let serial = self.serial;
        self.untaken.push_back(Untaken { serial, call, since: now, charge });
        Held(HeldKind::Answer { serial, charge })
    }

    /// An answer that was held has been taken, or dropped: what it was charged, if it was not taken
    /// before.
    pub(super) fn take(&mut self, serial: u64) -> u32 {
        let at = self.untaken.binary_search_by_key(&serial, |untaken| untaken.serial);
        let taken = at.ok().and_then(|at| self.untaken.remove(at));
        taken.map_or(0, |taken| taken.charge)
    }

    /// The window has room for as much again.
    pub(super) fn release(&mut self, now: Instant, charge: u32, round_trip: Option<Duration>) {
        if charge == 0 {
            return;
        }
        if self.window.release(now, charge, round_trip) {
            self.widen();
        }
        // The node may have room again, too.
        self.is_widest = false;
        self.is_grant_due |= self.window.is_shared_grant_due();
    }

    /// Doubles the window, as far as it may.
    fn widen(&mut self) {
        let old = self.window.window();
        let wanted = (2 * old).min(self.window_max).max(old);
        let has_room = usize::try_from(wanted - old).is_ok_and(|more| self.growth.add(more));
        if has_room {
            self.window.widen(wanted);
        }
        self.is_widest = !has_room || wanted == old;
    }

    /// When something is to be done about answers that nobody takes, if others may wait for their
    /// room: the window is made larger, and once it is as large as can be, the oldest is dropped.
    pub(super) fn next_at(&self) -> Option<Instant> {
        let oldest = self.untaken.front().filter(|_| self.window.is_exhausted())?;
        let widen_after = WIDEN_AFTER.min(self.wait_max);
        Some(oldest.since + if self.is_widest { self.wait_max } else { widen_after })
    }

    /// Makes room for answers that wait for the room of those that nobody takes. Returns the call
    /// whose answer had to be dropped, if one had.
    pub(super) fn make_room(&mut self, now: Instant, trip: Option<Duration>) -> Option<CallId> {
        while self.next_at().is_some_and(|at| at <= now)
            && let Some(&Untaken { serial, call, .. }) = self.untaken.front()
        {
            // The node may have got room since the last time.
            let was_widest = self.is_widest;
            self.widen();
            if was_widest && self.is_widest {
                let charge = self.take(serial);
                self.release(now, charge, trip);
                return Some(call);
            }
            self.is_grant_due |= self.window.is_shared_grant_due();
        }
        None
    }

    /// The grant that is due: the header of its frame, and the total.
    pub(super) fn take_grant(&mut self) -> Option<(FrameHeader, u64)> {
        self.is_grant_due = false;
        let header = FrameHeader { code: ANSWERS, ..FrameHeader::new(Kind::Credit, 0) };
        self.window.is_shared_grant_due().then(|| (header, self.window.grant()))
    }

    /// Every call is over.
    pub(super) fn clear(&mut self) {
        self.untaken.clear();
        self.is_grant_due = false;
    }
}

#[cfg(test)]
mod tests;
