//! Fails the test binary if simulated code calls `std::process::exit`. With the status 0, that call
//! would end all tests with success.
//!
//! The call cannot be undone, so a handler of `atexit` reports it and aborts. libc has run the
//! thread's destructors by then, so the handler reads only thread-local values that have none.

use std::cell::Cell;
use std::ffi::c_int;
use std::io::Write as _;
use std::sync::Once;

thread_local! {
    static RUN: Cell<Option<Run>> = const { Cell::new(None) };
    /// The host whose code the thread runs, or `None` for the story.
    static HOST: Cell<Option<u32>> = const { Cell::new(None) };
}

/// The run to which a thread belongs.
#[derive(Clone, Copy)]
struct Run {
    seed: u64,
    /// The id of the real process. A forked child has another one, and may exit.
    process_id: u32,
}

/// A guard that forbids exits on its thread until it is dropped.
pub(crate) struct NoExit {
    previous: Option<Run>,
}

impl NoExit {
    pub(crate) fn begin(seed: u64) -> Self {
        install_handler();
        let run = Run { seed, process_id: std::process::id() };
        Self { previous: RUN.replace(Some(run)) }
    }
}

impl Drop for NoExit {
    fn drop(&mut self) {
        RUN.set(self.previous);
    }
}

/// Attributes an exit on this thread to `host`, or to the story for `None`.
pub(crate) fn attribute_to(host: Option<u32>) {
    HOST.set(host);
}

/// Returns a function that forbids exits on another thread, if they are forbidden on this one.
#[cfg(runs_tokio)]
pub(crate) fn inherit() -> impl Fn() {
    let run = RUN.get();
    move || RUN.set(run)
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
    let Some(Run { seed, process_id }) = RUN.get() else { return };
    if process_id != std::process::id() {
        return;
    }

    let caller = HOST.get().map_or("the story".to_owned(), |host| format!("host {host}"));
    let line = format!(
        "chinwag-sim: seed {seed} fails: {caller} calls `std::process::exit`, which ends all tests \
         of this binary. Return a result instead, and exit only in the real `main`.\n"
    );
    _ = std::io::stderr().write_all(line.as_bytes());

    // A fuzzer saves its input at an abort, but not at `_exit`.
    std::process::abort();
}
