//! [`Observer`]: the hook through which `chinwag-sim` follows a program's points and calls.

use std::fmt;
use std::pin::Pin;
use std::sync::OnceLock;

static OBSERVER: OnceLock<&'static dyn Observer> = OnceLock::new();

/// A delay of the task that awaits it.
pub type Stall = Pin<Box<dyn Future<Output = ()> + Send + Sync>>;

/// The simulator, as the code of a program reaches it. Outside of a simulated run, each method does
/// nothing.
pub trait Observer: Sync {
    /// Returns whether the calling thread is in a simulated run.
    fn is_running(&self) -> bool;

    /// Reports an awaited point, and returns the task's stall there, if it has one.
    fn reach_point(&self, name: &'static str) -> Option<Stall>;

    /// Reports a plain point.
    fn reach_plain_point(&self, name: &'static str);

    /// Returns whether a call that begins now must report its end.
    fn follows_calls(&self) -> bool;

    /// Returns the stall of the task that is about to see the answer of `method`, if it has one.
    fn stall_answer(&self, method: &'static str) -> Option<Stall>;

    /// Reports a failed call, as a phrase such as `calls shop.price on node 2: Unavailable`.
    fn report_failed_call(&self, phrase: fmt::Arguments<'_>);

    /// Returns whether this run has seen `part` of `cluster` founded, or `None` outside of a run.
    fn was_founded(&self, cluster: &str, part: &str) -> Option<bool>;

    /// Reports that `part` of `cluster` has been founded.
    fn report_founding(&self, cluster: &str, part: &str);
}

/// Makes `observer` that of the whole process. Later calls change nothing.
pub fn install_observer(observer: &'static dyn Observer) {
    OBSERVER.get_or_init(|| observer);
}

/// Returns the observer, which only a process that has run a simulation has.
#[inline]
pub(crate) fn installed() -> Option<&'static dyn Observer> {
    OBSERVER.get().copied()
}
