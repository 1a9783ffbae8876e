//! The replacement of `event_loop.rs` in a build without the feature `tokio` or without
//! `--cfg tokio_unstable`. Its type has no values, so the rest of the crate needs no conditions.

use std::task::Waker;
use std::time::Duration;

use chinwag::protocol::time::Instant;

use crate::base::host::HostId;
use crate::base::panics::Panic;
use crate::base::time::SimTime;
use crate::node::waiting::WaitingTask;

pub(crate) struct EventLoop(!);

impl EventLoop {
    pub(crate) fn new(_seed: u64) -> Self {
        panic!(
            "`World::use_tokio` needs `--cfg tokio_unstable`. Put these lines into \
             `.cargo/config.toml` in the root of your workspace:\n\n\
             [build]\n\
             rustflags = [\"--cfg\", \"tokio_unstable\"]\n\n\
             Cargo ignores them if `RUSTFLAGS` or a `[target]` table sets flags. Then add the flag \
             there."
        )
    }

    pub(super) fn set_waker(&self, _: Waker) {
        match self.0 {}
    }

    pub(super) fn preempt_next(&self, _: u32) {
        match self.0 {}
    }

    pub(super) fn set_true_time(&self, _: SimTime) {
        match self.0 {}
    }

    pub(super) fn waiting_tasks(&self, _: Option<HostId>) -> Vec<WaitingTask> {
        match self.0 {}
    }

    pub(super) fn has_used_real_disk(&self) -> bool {
        match self.0 {}
    }

    pub(super) fn call<T>(&mut self, _: Instant, _: impl FnOnce() -> T) -> T {
        match self.0 {}
    }

    pub(crate) fn tick<T>(&mut self, _: Instant, _: usize, _: impl FnOnce() -> T) -> T {
        match self.0 {}
    }

    pub(super) fn next_sleep(&mut self) -> Option<Duration> {
        match self.0 {}
    }

    pub(super) fn take_panic(&self) -> Option<Panic> {
        match self.0 {}
    }

    pub(crate) fn has_spawned(&self) -> bool {
        match self.0 {}
    }

    pub(super) fn has_blocking_jobs(&self) -> bool {
        match self.0 {}
    }

    pub(super) fn run_blocking_jobs(&mut self, _: Duration) -> bool {
        match self.0 {}
    }
}

pub(crate) fn enter_ended_runtime() -> impl Sized {}

pub(crate) fn is_in_tokio_task() -> bool {
    false
}
