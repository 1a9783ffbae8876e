//! Catches the panics of a test, records their locations, and suppresses their messages while a
//! search repeats them.

use std::any::Any;
use std::cell::{Cell, RefCell};
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind, set_hook, take_hook};
use std::sync::Once;

/// Parts of the messages with which tokio panics when a test misuses it, each with its remedy.
const TOKIO_REMEDIES: [(&str, &str); 3] = [
    (
        "there is no reactor running",
        "To run tokio code, begin the story with `world.use_tokio().await`. It needs the feature \
         `tokio` of chinwag.",
    ),
    (
        // tokio has the same message for signals and for sockets.
        "context was found, but IO is disabled",
        "The simulator has no real signals or sockets.\n  Signals: In place of `tokio::signal`, \
         let your program take a future, and pass it `Process::terminated` of \
         `World::processes`.\n  Sockets: Use `chinwag::sim::net` in place of `tokio::net`. For \
         UDP, use `Runtime::bind_udp` of `world.runtime(host)`. In place of reqwest, use hyper \
         with a connector.",
    ),
    (
        "context was found, but it is being shutdown",
        "This timer belongs to a process that has ended. Wait for it only in that process.",
    ),
];

thread_local! {
    static IS_QUIET: Cell<bool> = const { Cell::new(false) };
    static LAST: RefCell<Option<Panic>> = const { RefCell::new(None) };
    static MISUSE: RefCell<Option<Panic>> = const { RefCell::new(None) };
}

/// A panic: its message, and its file, line and column if they are known.
#[derive(Clone)]
pub(crate) struct Panic {
    pub(crate) message: String,
    pub(crate) place: Option<String>,
}

/// Runs `work`, and returns its result, or its panic with the location.
pub(crate) fn caught<T>(work: impl FnOnce() -> T) -> Result<T, Panic> {
    watch();
    LAST.take();
    MISUSE.take();
    catch_unwind(AssertUnwindSafe(work)).map_err(|payload| Panic {
        message: message(&*payload),
        place: take_last().and_then(|last| last.place),
    })
}

/// Takes the last panic on this thread that other code caught inside [`caught`], such as the panic
/// of a task.
pub(crate) fn take_last() -> Option<Panic> {
    LAST.take()
}

/// Returns the panic that [`take_last`] would take.
pub(crate) fn last() -> Option<Panic> {
    LAST.with_borrow(Clone::clone)
}

/// Takes the last panic inside [`caught`] by which tokio has reported a misuse.
pub(crate) fn take_tokio_misuse() -> Option<Panic> {
    MISUSE.take()
}

/// Panics without a location or a backtrace, for a failure that no line of code has caused.
pub(crate) fn raise(message: String) -> ! {
    LAST.set(Some(Panic { message: message.clone(), place: None }));
    resume_unwind(Box::new(message))
}

/// Returns the message of a panic payload, or a placeholder if the payload is not a string. Adds
/// the remedy for a misuse of tokio.
pub(crate) fn message(panic: &(dyn Any + Send)) -> String {
    let text = panic.downcast_ref::<&str>().copied();
    let text = text.or_else(|| panic.downcast_ref::<String>().map(String::as_str));
    let text = text.unwrap_or("a panic without words");

    match remedy(text) {
        Some(remedy) => format!("{text}\n  {remedy}"),
        None => text.into(),
    }
}

fn remedy(message: &str) -> Option<&'static str> {
    TOKIO_REMEDIES.iter().find(|(part, _)| message.contains(part)).map(|&(_, remedy)| remedy)
}

/// Runs `work` with panic messages suppressed on this thread, so that a search reports its failure
/// only once.
pub(crate) fn quietly<T>(work: impl FnOnce() -> T) -> T {
    watch();
    let was_quiet = IS_QUIET.replace(true);
    let done = work();
    IS_QUIET.set(was_quiet);
    done
}

/// Returns a function that makes another thread suppress panic messages if this thread does.
pub(crate) fn inherit_quietness() -> impl Fn() {
    let is_quiet = IS_QUIET.get();
    move || IS_QUIET.set(is_quiet)
}

/// Installs the panic hook that records each panic for its thread, unless it is installed.
#[expect(
    clippy::disallowed_methods,
    reason = "the hook is set once, looks at its own thread alone, and shows the rest as before"
)]
fn watch() {
    static HOOK: Once = Once::new();
    HOOK.call_once(|| {
        let shown = take_hook();
        set_hook(Box::new(move |panic| {
            let place = panic.location().map(ToString::to_string);
            let last = Panic { message: message(panic.payload()), place };
            if remedy(&last.message).is_some() {
                MISUSE.set(Some(last.clone()));
            }
            let before = LAST.replace(Some(last));

            // Always show a second panic. If the first is still unwinding, the process aborts, and
            // this message is the only output.
            if !IS_QUIET.get() || before.is_some() {
                shown(panic);
            }
        }));
    });
}
