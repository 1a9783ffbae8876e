//! Fails the test binary if simulated code calls `std::process::exit`. With the status 0, that call
//! would end all tests with success.
//!
//! The call cannot be undone, so a handler of `atexit` reports it and aborts. libc has run the
//! thread's destructors by then, so the handler reads only thread-local values that have none.

use std::cell::Cell;
use std::ffi::c_int;
use std::io::Write as _;
use std::mem::DropGuard;
use std::sync::Once;
use std::sync::atomic::{AtomicU32, AtomicUsize, Ordering};

use crate::base::host::HostId;

/// The number of runs in progress. A thread that a story starts inherits no thread-local value, so
/// only this count shows that its exit cuts a run short.
static RUNS: AtomicUsize = AtomicUsize::new(0);

/// The id of the real process. A forked child has another one, and may exit.
static PROCESS_ID: AtomicU32 = AtomicU32::new(0);

thread_local! {
    /// The seed of the run to which the thread belongs.
    static SEED: Cell<Option<u64>> = const { Cell::new(None) };
    /// The host whose code the thread runs, or `None` for the story.
    static HOST: Cell<Option<HostId>> = const { Cell::new(None) };
}

/// Forbids exits in the run of `seed`, until the returned guard is dropped.
pub(crate) fn forbid(seed: u64) -> impl Drop {
    install_handler();
    PROCESS_ID.store(std::process::id(), Ordering::SeqCst);
    RUNS.fetch_add(1, Ordering::SeqCst);

    DropGuard::new(SEED.replace(Some(seed)), |previous| {
        SEED.set(previous);
        RUNS.fetch_sub(1, Ordering::SeqCst);
    })
}

/// Attributes an exit on this thread to `host`, or to the story for `None`.
pub(crate) fn attribute_to(host: Option<HostId>) {
    HOST.set(host);
}

/// Returns a function that forbids exits on another thread, if they are forbidden on this one.
#[cfg(runs_tokio)]
pub(crate) fn inherit() -> impl Fn() {
    let seed = SEED.get();
    move || SEED.set(seed)
}

#[expect(unsafe_code, reason = "std has no hook for the exit of a process")]
fn install_handler() {
    // SAFETY: This is the signature in the C standard, and the function accepts any handler.
    unsafe extern "C" {
        safe fn atexit(handler: extern "C" fn()) -> c_int;
    }

    // On Windows, `std::process::exit` runs no handlers.
    if cfg!(all(unix, not(miri))) {
        static INSTALLED: Once = Once::new();
        INSTALLED.call_once(|| assert_eq!(atexit(abort_in_run), 0, "`atexit` has no memory"));
    }
}

extern "C" fn abort_in_run() {
    if PROCESS_ID.load(Ordering::SeqCst) != std::process::id() {
        return;
    }

    let culprit = match (SEED.get(), HOST.get()) {
        (Some(seed), Some(host)) => format!("seed {seed} fails: host {host}"),
        (Some(seed), None) => format!("seed {seed} fails: the story"),
        // No story has started the main thread, so it may end a run that it has abandoned.
        (None, _) if RUNS.load(Ordering::SeqCst) == 0 || may_be_main_thread() => return,
        (None, _) => "a run fails: a thread".to_owned(),
    };
    let line = format!(
        "chinwag-sim: {culprit} calls `std::process::exit`, which ends all tests of this binary. \
         Return a result instead, and exit only in the real `main`.\n"
    );
    _ = std::io::stderr().write_all(line.as_bytes());

    // A fuzzer saves its input at an abort, but not at `_exit`.
    std::process::abort();
}

/// Returns `false` if the system says that this is not the main thread. `std::thread::current` may
/// panic during an exit.
#[allow(unsafe_code, reason = "std cannot identify the main thread")]
fn may_be_main_thread() -> bool {
    #[cfg(target_os = "linux")]
    {
        // SAFETY: This system call takes no arguments, and always succeeds.
        let thread_id = unsafe { libc::syscall(libc::SYS_gettid) };
        u32::try_from(thread_id) == Ok(std::process::id())
    }
    #[cfg(target_os = "macos")]
    {
        // SAFETY: This is the signature in `pthread.h`.
        unsafe extern "C" {
            safe fn pthread_main_np() -> c_int;
        }
        pthread_main_np() != 0
    }
    #[cfg(not(any(target_os = "linux", target_os = "macos")))]
    true
}
