//! [`SlowSyncs`]: the faults that delay the syncs of one disk, and the code that waits for them.
//!
//! Each fault that is active when a sync begins *holds* that sync: for the fault's time, or until
//! the fault ends. The sync returns when no fault holds it any more.

use std::collections::BTreeMap;
use std::time::Duration;

use chinwag::protocol::time::Instant;

use super::HostDisk;
use crate::base::choices::{Odds, Site};
use crate::base::time::SimTime;
use crate::node::environment::Environment;
use crate::node::events::HostEvent;
use crate::node::timers::Timers;

/// The longest time of a slow sync. It outlasts any test, and sums of it do not overflow.
const SYNC_TIME_MAX: Duration = Duration::from_hours(365 * 24);
/// The number of times, from short to long, among which a varying fault draws for each sync.
const STEPS: u32 = 8;

#[derive(Debug, Default)]
pub(super) struct SlowSyncs {
    /// The active faults, by their numbers.
    faults: BTreeMap<usize, SyncTime>,
    /// The holds on the syncs of the running `Disk::unblock` call.
    of_running_job: Holds,
    waits: Vec<Wait>,
}

/// The time for which a fault holds each sync.
#[derive(Clone, Copy, Debug)]
pub(in crate::node) enum SyncTime {
    Exactly(Duration),
    UpTo(Duration),
}

/// The time for which each fault holds a series of syncs, by the fault's number.
#[derive(Debug, Default)]
struct Holds(BTreeMap<usize, Duration>);

/// A wait for a series of syncs.
#[derive(Debug)]
struct Wait {
    waiter: Waiter,
    begins_at: SimTime,
    holds: Holds,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Waiter {
    /// The thread of the process.
    Process,
    /// A call of `Disk::unblock`, with its timer.
    Job(u64),
}

impl Holds {
    fn longest(&self) -> Duration {
        self.0.values().copied().max().unwrap_or_default()
    }

    /// Appends the syncs of `later` to the series.
    fn append(&mut self, later: Self) {
        for (number, time) in later.0 {
            let sum = self.0.entry(number).or_default();
            *sum = sum.saturating_add(time);
        }
    }
}

impl Wait {
    fn ends_at(&self) -> SimTime {
        self.begins_at + self.holds.longest()
    }
}

impl SlowSyncs {
    /// Returns the time that the syncs of the running `Disk::unblock` call have taken.
    pub(super) fn time_of_running_job(&self) -> Duration {
        self.of_running_job.longest()
    }

    /// Forgets the wait of a process that has died.
    pub(super) fn forget_process(&mut self) {
        self.waits.retain(|wait| wait.waiter != Waiter::Process);
    }

    /// Adds a wait. Further syncs of a process that still waits prolong its one wait.
    fn add(&mut self, now: SimTime, new: Wait) {
        self.waits.retain(|wait| wait.ends_at() > now);
        match self.waits.iter_mut().find(|wait| wait.waiter == new.waiter) {
            Some(wait) => wait.holds.append(new.holds),
            None => self.waits.push(new),
        }
    }

    /// Removes the holds of fault `number`. Returns the waits that this shortens, with their ends.
    fn release(&mut self, now: SimTime, number: usize) -> Vec<(Waiter, SimTime)> {
        let mut shortened = Vec::new();
        for wait in &mut self.waits {
            let old_end = wait.ends_at();
            wait.holds.0.remove(&number);

            let new_end = wait.ends_at().max(now);
            if new_end < old_end {
                shortened.push((wait.waiter, new_end));
            }
        }
        shortened
    }

    fn has_exact_fault(&self) -> bool {
        self.faults.values().any(|time| matches!(time, SyncTime::Exactly(_)))
    }
}

impl HostDisk {
    pub(in crate::node) fn begin_slow_syncs(&mut self, number: usize, time: SyncTime) {
        self.slow_syncs.faults.insert(number, time);
    }

    /// Ends fault `number`, if it makes the syncs slow, and releases those that it holds.
    pub(super) fn end_slow_syncs(
        &mut self,
        env: &mut Environment,
        timers: &mut Timers,
        number: usize,
    ) {
        let Some(ended) = self.slow_syncs.faults.remove(&number) else { return };
        if matches!(ended, SyncTime::Exactly(_)) && !self.slow_syncs.has_exact_fault() {
            self.finish_syncs(env, timers);
            return;
        }

        for (waiter, at) in self.slow_syncs.release(env.now, number) {
            self.pending_syncs.save_by(at);
            match waiter {
                Waiter::Process => self.unblock_process(env, at),
                Waiter::Job(timer) => timers.expire_by(env, timer, instant(at)),
            }
        }
    }

    /// Lets all syncs return now, also those that wait behind other slow operations.
    fn finish_syncs(&mut self, env: &mut Environment, timers: &mut Timers) {
        let now = env.now;
        self.pending_syncs.finish();
        if self.blocks_until > now {
            self.blocks_until = now;
            env.host_mut(self.host).stalled_until = now;
        }

        for wait in std::mem::take(&mut self.slow_syncs.waits) {
            if let Waiter::Job(timer) = wait.waiter {
                timers.expire(env, timer);
            }
        }
    }

    fn unblock_process(&mut self, env: &mut Environment, at: SimTime) {
        self.blocks_until = at.min(self.blocks_until);

        let host = env.host_mut(self.host);
        host.stalled_until = at.min(host.stalled_until);
        env.queue.push(at, HostEvent::StallEnds);
    }

    /// Adds the time of one sync, if syncs are slow. It blocks the thread of the process, or inside
    /// `Disk::unblock` only delays the awaiting task.
    pub(super) fn wait_for_sync(&mut self, env: &mut Environment) {
        let holds = self.draw_holds(env);
        if holds.0.is_empty() {
            return;
        }
        if self.unblocked > 0 {
            self.slow_syncs.of_running_job.append(holds);
            return;
        }

        let now = env.now;
        let wait = Wait { waiter: Waiter::Process, begins_at: self.blocks_until.max(now), holds };
        self.blocks_until = wait.ends_at();
        self.slow_syncs.add(now, wait);
        env.stall(self.host, self.blocks_until.since(now));
    }

    /// Returns the time at which the work that has just run in `Disk::unblock` ends. The end of a
    /// fault that holds its syncs lets `timer` expire earlier.
    pub(crate) fn end_of_job(&mut self, now: SimTime, timer: u64) -> Instant {
        let holds = std::mem::take(&mut self.slow_syncs.of_running_job);
        if holds.longest().is_zero() {
            return instant(self.idle_at);
        }

        let wait = Wait { waiter: Waiter::Job(timer), begins_at: self.idle_at.max(now), holds };
        let end = wait.ends_at();
        self.slow_syncs.add(now, wait);
        instant(end)
    }

    /// Returns the holds on a sync that begins now.
    fn draw_holds(&self, env: &mut Environment) -> Holds {
        let mut holds = Holds::default();
        for (&number, &time) in &self.slow_syncs.faults {
            let time = match time {
                SyncTime::Exactly(time) => time.min(SYNC_TIME_MAX),
                SyncTime::UpTo(_) if env.is_any_terminating() => continue,
                SyncTime::UpTo(time_max) => {
                    let step = 1 + env.choose(Site::Disk, self.host, 1, Odds::up_to(STEPS - 1));
                    time_max * step / STEPS
                }
            };
            holds.0.insert(number, time);
        }
        holds
    }
}

fn instant(at: SimTime) -> Instant {
    Instant::ZERO + at.elapsed()
}
