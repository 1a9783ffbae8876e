//! Catches the panics of a test, records their locations, and suppresses their messages while a
//! search repeats them.

use std::any::Any;
use std::cell::{Cell, RefCell};
use std::panic::{AssertUnwindSafe, catch_unwind, set_hook, take_hook};
use std::sync::Once;

thread_local! {
    static IS_QUIET: Cell<bool> = const { Cell::new(false) };
    static PLACE: RefCell<Option<String>> = const { RefCell::new(None) };
    static HIDDEN: RefCell<Option<String>> = const { RefCell::new(None) };
}

/// A caught panic: its payload, and its file, line and column if it began on this thread.
pub(super) struct Caught {
    pub(super) payload: Box<dyn Any + Send>,
    pub(super) place: Option<String>,
}

/// Runs `work`, and returns its result, or its panic with the location.
pub(super) fn caught<T>(work: impl FnOnce() -> T) -> Result<T, Caught> {
    watch();
    PLACE.take();
    catch_unwind(AssertUnwindSafe(work)).map_err(|payload| Caught { payload, place: PLACE.take() })
}

/// Takes the location of the last panic on this thread that other code caught inside [`caught`],
/// such as the panic of a task.
pub(super) fn place() -> Option<String> {
    PLACE.take()
}

/// Runs `work` with panic messages suppressed on this thread, so that a search reports its failure
/// only once.
pub(super) fn quietly<T>(work: impl FnOnce() -> T) -> T {
    watch();
    let was_quiet = IS_QUIET.replace(true);
    let done = work();
    IS_QUIET.set(was_quiet);
    done
}

/// Takes the message of the first panic that [`quietly`] has suppressed since the last call.
pub(super) fn take_hidden() -> Option<String> {
    HIDDEN.take()
}

#[expect(
    clippy::disallowed_methods,
    reason = "the hook is set once, looks at its own thread alone, and shows the rest as before"
)]
fn watch() {
    static HOOK: Once = Once::new();
    HOOK.call_once(|| {
        let shown = take_hook();
        set_hook(Box::new(move |panic| {
            let before = PLACE.replace(panic.location().map(ToString::to_string));
            // Always show a second panic. If the first is still unwinding, the process aborts, and
            // this message is the only output.
            if !IS_QUIET.get() || before.is_some() {
                shown(panic);
            } else {
                HIDDEN.with_borrow_mut(|first| _ = first.get_or_insert_with(|| panic.to_string()));
            }
        }));
    });
}
