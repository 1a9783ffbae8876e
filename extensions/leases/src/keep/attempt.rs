//! Runs the program's code for one slot, so that its failure affects no other slot.

use std::any::Any;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::time::Duration;

use chinwag::extension::record_caught_panic;
use futures_lite::FutureExt as _;
use futures_lite::future::or;

use super::checkpoints::LeaseInfo;
use crate::error::BoxError;
use crate::warnings::{Step, Warning};

/// The interval at which an unfinished step is logged. By default, calls give up after as long.
const SLOW: Duration = Duration::from_secs(10);

/// Runs `work`, which is `step` for `lease`. Logs its error, or its panic as an error.
pub(super) async fn once<T>(
    lease: &LeaseInfo,
    step: Step,
    work: impl Future<Output = Result<T, BoxError>>,
) -> Result<T, BoxError> {
    let warn_if_slow = async {
        let mut time = Duration::ZERO;
        loop {
            lease.runtime().sleep(SLOW).await;
            time += SLOW;
            lease.warn(Warning::Slow(step), format_args!("{step} takes over {time:?}"));
        }
    };

    let result = or(catching(work), warn_if_slow).await;
    if let Err(error) = &result {
        lease.warn(Warning::Failed(step), format_args!("{step} has failed: {error}"));
    }
    result
}

/// Repeats `work` as [`once`] runs it, until it succeeds.
pub(super) async fn until_done<T, F: Future<Output = Result<T, BoxError>>>(
    lease: &LeaseInfo,
    step: Step,
    work: impl Fn() -> F,
) -> T {
    let window = lease.term().window();
    let mut pause = window / 4;
    loop {
        if let Ok(value) = once(lease, step, work()).await {
            return value;
        }

        lease.runtime().sleep(pause).await;
        pause = (pause * 2).min(window * 2);
    }
}

/// Awaits `work`, and turns its panic into an error.
pub(super) async fn catching<T>(
    work: impl Future<Output = Result<T, BoxError>>,
) -> Result<T, BoxError> {
    AssertUnwindSafe(work).catch_unwind().await.unwrap_or_else(|panic| Err(error_of(&*panic)))
}

/// Runs `work`, and turns its panic into an error.
pub(super) fn caught<T>(work: impl FnOnce() -> Result<T, BoxError>) -> Result<T, BoxError> {
    catch_unwind(AssertUnwindSafe(work)).unwrap_or_else(|panic| Err(error_of(&*panic)))
}

fn error_of(panic: &(dyn Any + Send)) -> BoxError {
    record_caught_panic();

    let formatted = panic.downcast_ref::<String>().map(String::as_str);
    let text = formatted.or_else(|| panic.downcast_ref::<&str>().copied());
    format!("a panic: {}", text.unwrap_or("it has no message")).into()
}
