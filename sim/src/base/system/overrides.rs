//! The replacements of libc's functions. On a thread of a run they answer from its [`System`], and
//! elsewhere they call libc's own.
//!
//! The macro exports them under libc's names. It is no Cargo feature, because Cargo could unify a
//! feature into a real program.

#![expect(unsafe_code, reason = "these functions take the place of C functions")]
#![expect(clippy::missing_safety_doc, reason = "each has the contract of its namesake in libc")]

use std::ffi::{c_int, c_long, c_uint, c_void};
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicPtr};
use std::time::Duration;

pub use libc::{timespec, timeval};

use super::{System, jobs, unsimulated};

pub(crate) const ADVICE: &str = "Write `chinwag::sim::simulate_system!();` once in this test \
    binary, so that std's hash maps, clocks and randomness follow the seed.";

/// The real time after which a wait for a lock is blamed on a job that sleeps. Threads outside of
/// the run hold their locks for a shorter time.
const LOCK_PATIENCE: Duration = Duration::from_millis(50);

static ARE_LINKED: AtomicBool = AtomicBool::new(false);

/// Exports the functions of this module under their names.
#[doc(hidden)]
#[macro_export]
macro_rules! __override_libc {
    () => {
        const _: () = {
            use $crate::__internals::base::system::overrides::{timespec, timeval};
            $crate::__override_libc! {
                clock_gettime(clock: i32, time: *mut timespec) -> i32;
                clock_nanosleep(clock: i32, flags: i32, time: *const timespec, left: *mut timespec)
                    -> i32;
                nanosleep(time: *const timespec, left: *mut timespec) -> i32;
                gettimeofday(time: *mut timeval, zone: *mut ::core::ffi::c_void) -> i32;
                time(seconds: *mut i64) -> i64;
                getentropy(bytes: *mut u8, len: usize) -> i32;
                getrandom(bytes: *mut u8, len: usize, flags: u32) -> isize;
                syscall(number: i64, a: usize, b: usize, c: usize, d: usize, e: usize, f: usize)
                    -> i64;
            }
        };
    };
    ($($name:ident($($argument:ident: $type:ty),*) -> $result:ty;)+) => {$(
        // This lint may one day demand that `syscall` be variadic, as it is in libc. Stable Rust
        // cannot define a variadic function.
        #[allow(unknown_lints, invalid_runtime_symbol_definitions)]
        #[unsafe(no_mangle)]
        unsafe extern "C" fn $name($($argument: $type),*) -> $result {
            // SAFETY: Both functions have the contract of the one in libc.
            unsafe { $crate::__internals::base::system::overrides::$name($($argument),*) }
        }
    )+};
}

/// Returns libc's own function `$name`, which must have the type `$type`. The address is not cached
/// in a `OnceLock`, because waiting for one calls the overridden `syscall`.
macro_rules! original {
    ($name:literal as $type:ty) => {{
        static ADDRESS: AtomicPtr<c_void> = AtomicPtr::new(std::ptr::null_mut());
        if ADDRESS.load(Relaxed).is_null() {
            ADDRESS.store(libc::dlsym(libc::RTLD_NEXT, $name.as_ptr()), Relaxed);
        }
        std::mem::transmute::<*mut c_void, Option<$type>>(ADDRESS.load(Relaxed))
            .expect("glibc has had all these functions since version 2.25")
    }};
}

/// Returns whether the binary invokes `simulate_system!`. It finds out by reading the clock: the
/// override of `clock_gettime` sets `ARE_LINKED`.
#[expect(clippy::disallowed_methods, clippy::disallowed_types, reason = "the reading is not used")]
pub(crate) fn are_linked() -> bool {
    unsimulated(std::time::Instant::now);
    ARE_LINKED.load(Relaxed)
}

/// Reads a clock of the current host.
pub unsafe fn clock_gettime(clock: c_int, time: *mut timespec) -> c_int {
    type Function = unsafe extern "C" fn(c_int, *mut timespec) -> c_int;

    if !ARE_LINKED.load(Relaxed) {
        ARE_LINKED.store(true, Relaxed);
    }

    System::with(System::count_reading);
    let Some(now) = read(clock) else {
        // SAFETY: The type is that of the manual page, and the arguments are the caller's.
        return unsafe { original!(c"clock_gettime" as Function)(clock, time) };
    };

    // SAFETY: The caller passes a pointer that is valid for writes.
    unsafe { time.write(to_timespec(now)) };
    0
}

/// Reads the wall clock of the current host, in microseconds.
pub unsafe fn gettimeofday(time: *mut timeval, zone: *mut c_void) -> c_int {
    type Function = unsafe extern "C" fn(*mut timeval, *mut c_void) -> c_int;
    // SAFETY: The type is that of the manual page, and the arguments are the caller's.
    let result = unsafe { original!(c"gettimeofday" as Function)(time, zone) };

    System::with(System::count_reading);
    if let Some(now) = read(libc::CLOCK_REALTIME).map(to_timespec)
        && !time.is_null()
    {
        // SAFETY: The caller passes a pointer that is null or valid for writes.
        unsafe { time.write(timeval { tv_sec: now.tv_sec, tv_usec: now.tv_nsec / 1_000 }) };
    }
    result
}

/// Reads the wall clock of the current host, in seconds.
pub unsafe fn time(seconds: *mut libc::time_t) -> libc::time_t {
    type Function = unsafe extern "C" fn(*mut libc::time_t) -> libc::time_t;
    System::with(System::count_reading);
    let Some(now) = read(libc::CLOCK_REALTIME).map(to_timespec) else {
        // SAFETY: The type is that of the manual page, and the argument is the caller's.
        return unsafe { original!(c"time" as Function)(seconds) };
    };

    if !seconds.is_null() {
        // SAFETY: The caller passes a pointer that is null or valid for writes.
        unsafe { seconds.write(now.tv_sec) };
    }
    now.tv_sec
}

/// Sleeps as [`jobs::sleep`] does.
pub unsafe fn clock_nanosleep(
    clock: c_int,
    flags: c_int,
    time: *const timespec,
    left: *mut timespec,
) -> c_int {
    type Function = unsafe extern "C" fn(c_int, c_int, *const timespec, *mut timespec) -> c_int;
    // SAFETY: The caller passes a pointer that is valid for reads.
    let Some(span) = (unsafe { span_of(time, clock, flags & libc::TIMER_ABSTIME != 0) }) else {
        // SAFETY: The type is that of the manual page, and the arguments are the caller's.
        return unsafe { original!(c"clock_nanosleep" as Function)(clock, flags, time, left) };
    };
    jobs::sleep(span);
    0
}

/// Sleeps as [`jobs::sleep`] does.
pub unsafe fn nanosleep(time: *const timespec, left: *mut timespec) -> c_int {
    type Function = unsafe extern "C" fn(*const timespec, *mut timespec) -> c_int;
    // SAFETY: The caller passes a pointer that is valid for reads.
    let Some(span) = (unsafe { span_of(time, libc::CLOCK_MONOTONIC, false) }) else {
        // SAFETY: The type is that of the manual page, and the arguments are the caller's.
        return unsafe { original!(c"nanosleep" as Function)(time, left) };
    };
    jobs::sleep(span);
    0
}

/// Draws bytes from the current host's stream.
pub unsafe fn getrandom(bytes: *mut u8, len: usize, flags: c_uint) -> isize {
    type Function = unsafe extern "C" fn(*mut u8, usize, c_uint) -> isize;
    // SAFETY: The caller passes `len` writable bytes, and the type is that of the manual page.
    unsafe {
        fill(bytes, len).unwrap_or_else(|| original!(c"getrandom" as Function)(bytes, len, flags))
    }
}

/// Draws bytes from the current host's stream. libc refuses a request for more than 256.
pub unsafe fn getentropy(bytes: *mut u8, len: usize) -> c_int {
    type Function = unsafe extern "C" fn(*mut u8, usize) -> c_int;
    // SAFETY: The caller passes `len` writable bytes.
    if len <= 256 && unsafe { fill(bytes, len) }.is_some() {
        return 0;
    }
    // SAFETY: The type is that of the manual page, and the arguments are the caller's.
    unsafe { original!(c"getentropy" as Function)(bytes, len) }
}

/// Handles two system calls that crates make directly: `getrandom`, and a futex's wait.
///
/// libc's function is variadic. On both supported targets, variadic integers travel like fixed
/// ones, and glibc also reads six words however many were passed. Rust does not define the absent
/// ones, so they are only passed on.
pub unsafe fn syscall(
    number: c_long,
    a: usize,
    b: usize,
    c: usize,
    d: usize,
    e: usize,
    f: usize,
) -> c_long {
    type Function = unsafe extern "C" fn(c_long, ...) -> c_long;
    // SAFETY: The type is that of the manual page. The arguments are the caller's, except that
    // `futex_wait` replaces the pointer to the timeout with a valid one.
    let call = |d: usize| unsafe { original!(c"syscall" as Function)(number, a, b, c, d, e, f) };

    let result = match number {
        // SAFETY: The first two arguments are those of `getrandom`.
        libc::SYS_getrandom => unsafe { fill(a as *mut u8, b) }.map(|len| len as c_long),
        #[expect(clippy::cast_possible_truncation, reason = "the caller has passed an `int`")]
        // SAFETY: These are the operation and the timeout of a futex call.
        libc::SYS_futex => unsafe { futex_wait(b as c_int, d as *const timespec, call) },
        _ => None,
    };
    result.unwrap_or_else(|| call(d))
}

/// If `operation` is a wait in a run, calls `wait` with the address of a real timeout.
///
/// A timed wait gets an equally long one, since another thread may end the wait. If it expires, it
/// counts as a sleep. A wait without a timeout is left to the system once no job sleeps.
unsafe fn futex_wait(
    operation: c_int,
    timeout: *const timespec,
    wait: impl Fn(usize) -> c_long,
) -> Option<c_long> {
    let is_deadline = match operation & libc::FUTEX_CMD_MASK {
        libc::FUTEX_WAIT => false,
        libc::FUTEX_WAIT_BITSET => true,
        _ => return None,
    };

    let is_wall = operation & libc::FUTEX_CLOCK_REALTIME != 0;
    let clock = if is_wall { libc::CLOCK_REALTIME } else { libc::CLOCK_MONOTONIC };

    // Returns the result of a wait for the real time `span`, or `None` if that time has passed.
    let wait_for = |span: Duration| {
        // The caller's deadline is in simulated time, so the real one starts from the real clock.
        let mut start = to_timespec(Duration::ZERO);
        if is_deadline {
            // SAFETY: `start` is valid for writes.
            unsimulated(|| unsafe { clock_gettime(clock, &raw mut start) });
        }
        let real = to_timespec(to_duration(start).unwrap_or_default().saturating_add(span));

        let result = wait(&raw const real as usize);
        let error = std::io::Error::last_os_error().raw_os_error();
        if result < 0 && error == Some(libc::ETIMEDOUT) { None } else { Some(result) }
    };
    if timeout.is_null() {
        return wait_for_lock(wait_for);
    }

    // SAFETY: For these two operations, a timeout is valid for reads.
    let span = unsafe { span_of(timeout, clock, is_deadline) }?;
    if let Some(result) = wait_for(span) {
        return Some(result);
    }

    jobs::sleep(span);
    // SAFETY: The thread's `errno` is always valid. Taking a lock may have changed it.
    unsafe { libc::__errno_location().write(libc::ETIMEDOUT) };
    Some(-1)
}

/// Ends the sleeps of jobs, one after another, until `wait_for` returns a result or no job sleeps.
fn wait_for_lock(wait_for: impl Fn(Duration) -> Option<c_long>) -> Option<c_long> {
    let mut patience = LOCK_PATIENCE;
    while jobs::has_sleepers() {
        if let Some(result) = wait_for(patience) {
            return Some(result);
        }
        jobs::hurry_oldest();
        patience = Duration::ZERO;
    }
    None
}

/// In a run, fills the `len` writable `bytes` and returns their number. An empty request, with
/// which crates probe for the call, is left to the system.
unsafe fn fill(bytes: *mut u8, len: usize) -> Option<isize> {
    let count = isize::try_from(len).ok().filter(|count| *count > 0)?;
    System::with(|system| {
        // SAFETY: The bytes are writable, and are initialised before they form a slice.
        system.fill(unsafe {
            bytes.write_bytes(0, len);
            std::slice::from_raw_parts_mut(bytes, len)
        });
        count
    })
}

/// In a run, returns how long a wait for `time` lasts. `time` must be null or valid for reads.
unsafe fn span_of(time: *const timespec, clock: c_int, is_deadline: bool) -> Option<Duration> {
    let now = read(clock)?;
    // SAFETY: The caller vouches for the pointer.
    let time = to_duration(*unsafe { time.as_ref() }?)?;
    Some(if is_deadline { time.saturating_sub(now) } else { time })
}

/// In a run, reads `clock`, unless it counts CPU time.
fn read(clock: c_int) -> Option<Duration> {
    let (monotonic, wall) = System::with(System::read)?;
    match clock {
        libc::CLOCK_REALTIME | libc::CLOCK_REALTIME_COARSE => Some(wall),
        libc::CLOCK_MONOTONIC
        | libc::CLOCK_MONOTONIC_COARSE
        | libc::CLOCK_MONOTONIC_RAW
        | libc::CLOCK_BOOTTIME => Some(monotonic),
        _ => None,
    }
}

fn to_duration(time: timespec) -> Option<Duration> {
    Some(Duration::new(time.tv_sec.try_into().ok()?, time.tv_nsec.try_into().ok()?))
}

fn to_timespec(time: Duration) -> timespec {
    let tv_sec = time.as_secs().try_into().unwrap_or(i64::MAX);
    timespec { tv_sec, tv_nsec: time.subsec_nanos().into() }
}
