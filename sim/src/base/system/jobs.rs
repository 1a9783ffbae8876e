//! The threads of blocking jobs, which take turns with the engine and sleep in virtual time.
//!
//! Only one thread of a run works at a time. The engine lends a *turn* to a job's thread, and waits
//! until that thread ends or sleeps. A *sleeper* gets its next turn when its host's clock says so.
//!
//! A sleeper can hold a lock. If the working thread waits for it, virtual time cannot pass. So that
//! thread lends its turn to the sleepers, whose sleeps then end early.

use std::cell::RefCell;
use std::mem::replace;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::time::Duration;

use chinwag_core::time::{Instant, Now};

use super::{IS_SIMULATED, System, unsimulated};
use crate::base::host::HostId;

/// The most sleeps that the jobs of an ended process get to finish. A job may loop for ever.
const LAST_SLEEPS_MAX: usize = 2_000;

thread_local! {
    static TURN: RefCell<Option<ThreadTurn>> = const { RefCell::new(None) };
}

/// A thread's right to work. Its lender waits until it is dropped.
#[derive(Debug)]
pub struct ThreadTurn {
    _lender: mpsc::Sender<!>,
}

impl ThreadTurn {
    /// Passes a turn to another thread with `give`, and waits for its end. Returns `false` if that
    /// takes more real time than `timeout`.
    pub fn lend(timeout: Duration, give: impl FnOnce(Self)) -> bool {
        unsimulated(|| {
            let (lender, ended) = mpsc::channel();
            give(Self { _lender: lender });
            ended.recv_timeout(timeout) == Err(RecvTimeoutError::Disconnected)
        })
    }

    /// Makes this the turn of the calling thread.
    pub fn begin(self) {
        TURN.set(Some(self));
    }

    /// Ends the turn of the calling thread, which then belongs to no run.
    pub fn end() {
        IS_SIMULATED.set(false);
        TURN.set(None);
    }

    /// Returns whether the calling thread has a turn.
    pub fn is_held() -> bool {
        TURN.try_with(|turn| turn.borrow().is_some()).unwrap_or(false)
    }
}

/// A job's thread that sleeps.
#[derive(Debug)]
pub(super) struct Sleeper {
    host: Option<HostId>,
    /// The clocks of its host when the sleep began.
    began: Now,
    time: Duration,
    resume: mpsc::Sender<ThreadTurn>,
}

impl Sleeper {
    fn until(&self) -> Instant {
        self.began.mono + self.time
    }

    fn wake(self, timeout: Duration) -> bool {
        ThreadTurn::lend(timeout, |turn| _ = self.resume.send(turn))
    }
}

/// Sleeps for `time`. A job's thread waits for virtual time. Any other thread cannot, and only
/// moves its host's clocks ahead.
pub fn sleep(time: Duration) {
    if time.is_zero() || !ThreadTurn::is_held() {
        System::with(|system| system.sleep(time));
        return;
    }

    let (resume, resumed) = mpsc::channel();
    let end = System::with(|system| {
        let began = system.now;
        system.sleepers.push_back(Sleeper { host: system.current, began, time, resume });
        system.host().floor.max(began.mono) + time
    });
    let Some(end) = end else { return };

    unsimulated(|| {
        TURN.set(None);
        match resumed.recv() {
            Ok(turn) => turn.begin(),
            // The process has ended, and the job must not go on.
            Err(_) => loop {
                std::thread::park();
            },
        }
    });

    // Even a sleep that has ended early takes its time by the job's clocks.
    System::with(|system| {
        let host = system.host();
        host.floor = host.floor.max(end);
    });
}

/// Returns the number of the current host's sleepers.
pub fn sleeper_count() -> usize {
    System::with(|system| own_sleepers(system).count()).unwrap_or(0)
}

/// Returns the time at which the next sleep of the current host ends.
pub fn next_wake() -> Option<Instant> {
    System::with(|system| own_sleepers(system).map(|(_, sleeper)| sleeper.until()).min())?
}

/// Lends a turn to the current host's sleeper that is due first. Returns `false` if the turn takes
/// more real time than `timeout`.
pub fn wake_next(timeout: Duration) -> bool {
    take_next().is_none_or(|sleeper| sleeper.wake(timeout))
}

/// Lets the jobs of the current host run to their ends, so that they free their threads and locks.
pub fn finish_all(timeout: Duration) {
    // Time stands still here, so a job with short sleeps would always be due first.
    let mut sleepers = std::iter::from_fn(take_oldest).take(LAST_SLEEPS_MAX);
    let _have_ended = sleepers.all(|sleeper| sleeper.wake(timeout));
    while take_oldest().is_some() {}
}

/// Returns whether a job of any host sleeps.
pub fn has_sleepers() -> bool {
    System::with(|system| !system.sleepers.is_empty()).unwrap_or(false)
}

/// Ends the oldest sleep early, because the calling thread may be waiting for that job's lock.
pub fn hurry_oldest() {
    let entered = System::with(|system| {
        let sleeper = system.sleepers.pop_front()?;
        system.note_lost_sleep(sleeper.host, sleeper.time);

        let now = if sleeper.host == system.current { system.now } else { sleeper.began };
        let own_host = replace(&mut system.current, sleeper.host);
        let own_now = replace(&mut system.now, now);
        Some((sleeper, own_host, own_now))
    });
    let Some((sleeper, own_host, own_now)) = entered.flatten() else { return };

    sleeper.wake(Duration::MAX);
    System::with(|system| {
        system.current = own_host;
        system.now = own_now;
    });
}

fn take_next() -> Option<Sleeper> {
    System::with(|system| {
        let (at, _) = own_sleepers(system).min_by_key(|(_, sleeper)| sleeper.until())?;
        system.sleepers.remove(at)
    })?
}

fn take_oldest() -> Option<Sleeper> {
    System::with(|system| {
        let (at, _) = own_sleepers(system).next()?;
        system.sleepers.remove(at)
    })?
}

/// Returns the sleepers of the current host, with their places among all.
fn own_sleepers(system: &System) -> impl Iterator<Item = (usize, &Sleeper)> {
    system.sleepers.iter().enumerate().filter(|(_, sleeper)| sleeper.host == system.current)
}
