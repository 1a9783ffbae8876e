//! The system's clocks and randomness as a run sees them, in a program that has
//! [`simulate_system!`](crate::simulate_system).
//!
//! libc's functions can be called under any lock. So they read only the small [`System`] of their
//! thread, into which the engine copies a host's clocks before it runs that host's code.

pub mod jobs;
#[cfg_attr(
    not(all(
        target_os = "linux",
        target_env = "gnu",
        any(target_arch = "x86_64", target_arch = "aarch64"),
        target_pointer_width = "64",
        not(target_feature = "crt-static"),
        not(miri)
    )),
    path = "system/unsupported.rs"
)]
pub mod overrides;

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, VecDeque};
use std::mem::DropGuard;
use std::sync::{Arc, Mutex};
use std::thread::LocalKey;
use std::time::Duration;

use chinwag_core::rng::mix;
use chinwag_core::time::{Instant, Now};

use self::jobs::Sleeper;
use super::clock::HostClock;
use super::pool::lock;
use crate::base::host::HostId;
use crate::base::time::SimTime;

/// Gives each simulated host its own system clocks and seeded randomness. Write it once in a test
/// binary, and never in a real program.
///
/// In a story, `std::time`, `HashMap`, `rand` and random UUIDs then depend only on the seed, also
/// inside libraries. Clock faults reach them. Threads outside a run keep the real clocks and real
/// randomness, and so do threads that a story starts, other than by `spawn_blocking`.
///
/// The macro replaces libc's `clock_gettime`, `gettimeofday`, `time`, `clock_nanosleep`,
/// `nanosleep`, `getrandom`, `getentropy` and `syscall`. That works on x86-64 and aarch64 Linux
/// with a dynamically linked glibc. Elsewhere the macro does nothing, and the report of a run that
/// does not repeat says so.
///
/// - Time stands still while a task runs. So that no code hangs, `thread::sleep`, an expired wait
///   on a `Condvar` and a busy loop move the host's system clocks ahead. Those then stand still
///   until virtual time has caught up. The wait on a `Condvar` also takes its real time.
///   Such a sleep holds up none of the host's tasks, so the host gets a warning.
/// - A sleep in `spawn_blocking` or `Disk::unblock` does delay that job's result. But if other code
///   waits for a lock that a sleeping job holds, the sleeps end at once, with that warning.
/// - C's `pthread_cond_timedwait` ends at once.
/// - Keys that are generated in a run are predictable.
/// - A replay runs the story twice, because the first run of a process fills lazy statics.
/// - [`check_bytes`](crate::check_bytes) runs on the caller's thread, where `HashMap` and `rand`
///   keep their state from one input to the next. They repeat in
///   [`check_bytes_isolated`](crate::check_bytes_isolated).
#[macro_export]
macro_rules! simulate_system {
    () => {
        $crate::__override_libc!();
    };
}

/// The number of clock readings in one poll that take no time. Each further reading advances the
/// clock by a microsecond, so that a loop that waits for the clock ends.
const FREE_READINGS: u32 = 10_000;

thread_local! {
    /// Whether libc's functions answer from `SYSTEM`. It has no destructor, so it can be read while
    /// the thread ends.
    static IS_SIMULATED: Cell<bool> = const { Cell::new(false) };
    /// Whether the thread runs a job of `Disk::unblock`, in which a sleep is no mistake.
    static MAY_BLOCK: Cell<bool> = const { Cell::new(false) };
    static SYSTEM: RefCell<Option<Arc<Mutex<System>>>> = const { RefCell::new(None) };
}

/// The clocks and random streams of one run.
#[derive(Debug)]
pub struct System {
    seed: u64,
    /// The host whose code is running, or `None` while the test function itself runs.
    current: Option<HostId>,
    now: Now,
    /// The number of clock readings since the last call of `enter`.
    readings: u32,
    hosts: BTreeMap<Option<HostId>, Host>,
    /// The threads of blocking jobs that sleep, in the order in which they began to.
    sleepers: VecDeque<Sleeper>,
    /// The time that the running job of `Disk::unblock` has slept.
    unblocked_sleep: Duration,
    longest_sleep: Option<Sleep>,
}

/// A sleep or an expired wait of a host's thread that has held up nothing.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Sleep {
    pub(crate) host: HostId,
    pub(crate) time: Duration,
}

#[derive(Debug, Default)]
struct Host {
    /// The monotonic time to which sleeps have moved the host's clocks.
    floor: Instant,
    draws: u64,
}

impl System {
    /// Runs `act` on this thread's system. Returns `None` if the thread is not part of a run.
    pub fn with<T>(act: impl FnOnce(&mut Self) -> T) -> Option<T> {
        if !IS_SIMULATED.get() {
            return None;
        }

        // Switch the simulation off meanwhile: the lock and the allocator may call libc, which
        // would enter this function again.
        unsimulated(|| {
            let result = SYSTEM.try_with(|system| {
                let system = system.borrow();
                let mut system = lock(system.as_ref()?);
                Some(act(&mut system))
            });
            result.ok()?
        })
    }

    /// Counts a reading of a clock, so that a loop that waits for the clock ends.
    pub fn count_reading(&mut self) {
        self.readings = self.readings.saturating_add(1);
        if self.readings > FREE_READINGS {
            self.advance(Duration::from_micros(1));
        }
    }

    /// Returns the current host's monotonic clock and wall clock.
    pub fn read(&mut self) -> (Duration, Duration) {
        let Now { mono, wall } = self.now;
        let ahead = self.host().floor.since(mono);
        (mono.since(Instant::ZERO) + ahead, Duration::from_nanos(wall.as_nanos()) + ahead)
    }

    /// Moves the current host's clocks ahead, because its thread has blocked for `time`.
    pub fn sleep(&mut self, time: Duration) {
        self.advance(time);

        if MAY_BLOCK.get() {
            self.unblocked_sleep = self.unblocked_sleep.saturating_add(time);
        } else {
            self.note_lost_sleep(self.current, time);
        }
    }

    /// Records a sleep of `host` that has held up nothing.
    fn note_lost_sleep(&mut self, host: Option<HostId>, time: Duration) {
        let longest = self.longest_sleep.map_or(Duration::ZERO, |sleep| sleep.time);
        if let Some(host) = host
            && time > longest
        {
            self.longest_sleep = Some(Sleep { host, time });
        }
    }

    /// Fills `bytes` from the current host's stream. They are no choices of the run, which
    /// shrinking would turn into zeros.
    pub fn fill(&mut self, bytes: &mut [u8]) {
        let stream = mix(mix(!self.seed) ^ self.current.map_or(u64::MAX, u64::from));
        let host = self.host();
        for chunk in bytes.chunks_mut(8) {
            host.draws += 1;
            let word = mix(stream ^ mix(host.draws)).to_le_bytes();
            chunk.copy_from_slice(&word[..chunk.len()]);
        }
    }

    fn new(seed: u64) -> Self {
        let now = HostClock::right().read(SimTime::ZERO);
        let hosts = [(None, Host::default())].into();
        Self {
            seed,
            current: None,
            now,
            readings: 0,
            hosts,
            sleepers: VecDeque::new(),
            unblocked_sleep: Duration::ZERO,
            longest_sleep: None,
        }
    }

    fn advance(&mut self, time: Duration) {
        let now = self.now.mono;
        let host = self.host();
        host.floor = host.floor.max(now) + time;
    }

    fn host(&mut self) -> &mut Host {
        self.hosts.entry(self.current).or_default()
    }
}

/// Runs `work` with simulated clocks and randomness from `seed`. If the binary does not invoke
/// `simulate_system!`, `work` gets the real ones.
pub(crate) fn simulated<T>(seed: u64, work: impl FnOnce() -> T) -> T {
    SYSTEM.set(Some(Arc::new(Mutex::new(System::new(seed)))));
    with_flag(&IS_SIMULATED, overrides::are_linked(), work)
}

/// Runs `work` with the real clocks and randomness.
pub(crate) fn unsimulated<T>(work: impl FnOnce() -> T) -> T {
    with_flag(&IS_SIMULATED, false, work)
}

/// Runs `work` as a job of `Disk::unblock`. Returns its result, and the time that it has slept.
pub(crate) fn as_blocking_job<T>(work: impl FnOnce() -> T) -> (T, Duration) {
    let done = with_flag(&MAY_BLOCK, true, work);
    let slept = System::with(|system| std::mem::take(&mut system.unblocked_sleep));
    (done, slept.unwrap_or_default())
}

/// Returns the longest sleep of this thread's run so far.
pub(crate) fn longest_sleep() -> Option<Sleep> {
    System::with(|system| system.longest_sleep)?
}

fn with_flag<T>(flag: &'static LocalKey<Cell<bool>>, value: bool, work: impl FnOnce() -> T) -> T {
    let _restore = DropGuard::new(flag.replace(value), |outer| flag.set(outer));
    work()
}

/// Makes `host` the current one. `now` reads its clocks.
pub(crate) fn enter(host: Option<HostId>, now: impl FnOnce() -> Now) {
    System::with(|system| {
        system.current = host;
        system.now = now();
        system.readings = 0;
        // Create the host's entry now. An allocator may read the clock while it holds its own lock,
        // so a clock reading must not allocate.
        system.host();
    });
}

/// Runs `work` with the monotonic clock at zero.
#[cfg(runs_tokio)]
pub(crate) fn at_zero<T>(work: impl FnOnce() -> T) -> T {
    let saved = System::with(|system| std::mem::replace(system, System::new(mix(system.seed))));
    let done = work();
    if let Some(saved) = saved {
        System::with(|system| *system = saved);
    }
    done
}

/// Returns a function that makes a thread for blocking jobs share this thread's `System`.
#[cfg(runs_tokio)]
pub(crate) fn inherit() -> impl Fn() {
    let system = SYSTEM.with_borrow(Clone::clone);
    let is_simulated = IS_SIMULATED.get();
    move || {
        SYSTEM.set(system.clone());
        IS_SIMULATED.set(is_simulated);
    }
}
