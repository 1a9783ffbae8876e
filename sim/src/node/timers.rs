//! [`Timers`]: the timers of all hosts, and those of the story.

use std::collections::BTreeMap;
use std::task::Waker;
use std::time::Duration;

use chinwag::protocol::time::Instant;

use super::environment::Environment;
use super::events::HostEvent;
use crate::base::choices::{Odds, Site};
use crate::base::host::HostId;
use crate::base::time::SimTime;

/// The true time (146 years) from which on a timer is not queued, because no run lasts so long.
const HORIZON: SimTime = SimTime::from_nanos(1 << 62);

/// The shortest interval between spurious wake-ups under an `EarlyTimers` fault.
const EARLY_EVERY: Duration = Duration::from_millis(500);

/// All timers, by their ids.
#[derive(Default)]
pub(crate) struct Timers(BTreeMap<u64, Timing>);

/// The state of one timer. It uses the clock of `host`, or true time if `host` is `None`.
struct Timing {
    host: Option<HostId>,
    deadline: Instant,
    /// The true time of this timer's valid entry in the event queue, or `NEVER` if it has none.
    /// Entries for other times are stale.
    queued_at: SimTime,
    /// Whether the story sleeps on this timer for so long that it could seem stuck.
    is_long_sleep: bool,
    waker: Option<Waker>,
}

impl Timers {
    /// Adds a timer without a deadline, and returns its id.
    pub(super) fn add(&mut self, env: &mut Environment, host: Option<HostId>) -> u64 {
        let id = env.next_id();
        let timing = Timing {
            host,
            deadline: Instant::FAR_FUTURE,
            queued_at: SimTime::NEVER,
            is_long_sleep: false,
            waker: None,
        };
        self.0.insert(id, timing);
        id
    }

    pub(super) fn remove(&mut self, id: u64) {
        self.0.remove(&id);
    }

    pub(super) fn contains(&self, id: u64) -> bool {
        self.0.contains_key(&id)
    }

    pub(super) fn reset(&mut self, env: &mut Environment, id: u64, deadline: Instant) {
        if let Some(timing) = self.0.get_mut(&id) {
            timing.deadline = deadline;
            timing.waker = None;
            timing.queue(env, id);
        }
    }

    /// Makes the timer `id` expire now, and wakes its task.
    pub(super) fn expire(&mut self, env: &mut Environment, id: u64) {
        self.expire_by(env, id, Instant::ZERO);
    }

    /// Makes the timer `id` expire at `deadline`, unless it does so earlier.
    pub(super) fn expire_by(&mut self, env: &mut Environment, id: u64, deadline: Instant) {
        if let Some(timing) = self.0.get_mut(&id) {
            timing.deadline = deadline.min(timing.deadline);
            timing.queue(env, id);
        }
    }

    /// Returns whether the timer `id` has expired, and stores `waker` if it has not.
    pub(super) fn has_expired(&mut self, env: &Environment, id: u64, waker: &Waker) -> bool {
        let Some(timing) = self.0.get_mut(&id) else { return false };
        if timing.is_due(env) {
            return true;
        }

        timing.waker = Some(waker.clone());
        false
    }

    /// Makes the timer `id` count for [`Timers::end_of_long_sleeps`].
    pub(super) fn mark_as_long_sleep(&mut self, id: u64) {
        if let Some(timing) = self.0.get_mut(&id) {
            timing.is_long_sleep = true;
        }
    }

    /// Returns the true time at which the last of the story's long sleeps ends, if one will.
    pub(crate) fn end_of_long_sleeps(&self) -> Option<SimTime> {
        let sleeps = self.0.values().filter(|timing| timing.is_long_sleep);
        sleeps.map(|timing| timing.queued_at).filter(|at| *at < HORIZON).max()
    }

    /// Handles the event that was queued for the timer `id` and the true time `at`.
    pub(super) fn handle_event(&mut self, env: &mut Environment, id: u64, at: SimTime) {
        let Some(timing) = self.0.get_mut(&id) else { return };
        if timing.queued_at != at {
            return;
        }
        timing.queued_at = SimTime::NEVER;

        if timing.is_due(env) {
            env.wakers.extend(timing.waker.take());
        } else {
            // The deadline has moved to a later time since the event was queued.
            timing.queue(env, id);
        }
    }

    /// Reschedules all timers of `host` after its clock has changed.
    pub(super) fn requeue(&mut self, env: &mut Environment, host: HostId) {
        for (&id, timing) in self.0.iter_mut().filter(|(_, timing)| timing.host == Some(host)) {
            timing.queued_at = SimTime::NEVER;
            timing.queue(env, id);
        }
    }

    /// Spuriously wakes all tasks that wait for a timer of `host`. Schedules a repeat while the
    /// `EarlyTimers` fault lasts.
    pub(super) fn wake_early(&self, env: &mut Environment, host: HostId) {
        let of_host = self.0.values().filter(|timing| timing.host == Some(host));
        // Clone the waker: the timer still needs it for the real expiry.
        let wakers = Vec::from_iter(of_host.filter_map(|timing| timing.waker.clone()));
        if !wakers.is_empty() {
            env.network.count_fault("early_timers");
        }
        env.wakers.extend(wakers);

        if env.host(host).conditions.has_early_timers() {
            let jitter_ms = env.choose(Site::EarlyWake, host, 0, Odds::up_to(256));
            let at = env.now + EARLY_EVERY + Duration::from_millis(jitter_ms.into());
            env.queue.push(at, HostEvent::Spurious(host));
        }
    }
}

impl Timing {
    fn is_due(&self, env: &Environment) -> bool {
        self.deadline != Instant::FAR_FUTURE && env.now_of(self.host).mono >= self.deadline
    }

    /// Queues an event for the deadline of this timer, unless it already has one that is no later.
    fn queue(&mut self, env: &mut Environment, id: u64) {
        let at = env.clock_of(self.host).true_time(self.deadline).max(env.now);
        if self.deadline != Instant::FAR_FUTURE && at < self.queued_at.min(HORIZON) {
            self.queued_at = at;
            env.queue.push(at, HostEvent::Timer(id));
        }
    }
}
