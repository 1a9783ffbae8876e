//! The simulator's side of the driver's hook for points and calls.

use std::cell::RefCell;
use std::fmt;
use std::future::pending;
use std::sync::{Arc, Weak};

use chinwag::__private::simulated::{Observer, Stall, install_observer};

use super::engine::Inner;
use super::runtime::VirtualTimer;
use crate::base::trace::Topic;

thread_local! {
    static CURRENT: RefCell<Option<Scope>> = const { RefCell::new(None) };
}

/// The world and the host whose code a thread runs.
#[derive(Clone)]
pub(super) struct Scope {
    world: Weak<Inner>,
    /// The host, or `None` for the story.
    host: Option<u32>,
}

impl Scope {
    pub(super) fn new(world: &Arc<Inner>, host: Option<u32>) -> Self {
        install_observer(&CurrentWorld);
        Self { world: Arc::downgrade(world), host }
    }

    pub(super) fn current() -> Option<Self> {
        CURRENT.try_with(|current| current.borrow().clone()).ok()?
    }

    /// Makes `scope` that of this thread, and returns the previous one.
    pub(super) fn replace(scope: Option<Self>) -> Option<Self> {
        CURRENT.replace(scope)
    }

    /// Runs `work` in this scope.
    pub(super) fn enter<T>(self, work: impl FnOnce() -> T) -> T {
        struct Restore(Option<Scope>);

        impl Drop for Restore {
            fn drop(&mut self) {
                Scope::replace(self.0.take());
            }
        }

        let _restore = Restore(Self::replace(Some(self)));
        work()
    }
}

/// The observer that passes each report to the world of the calling thread.
struct CurrentWorld;

impl Observer for CurrentWorld {
    fn reach_point(&self, name: &'static str) -> Option<Stall> {
        let (world, host) = current()?;
        world.state().reach_point(host, name);

        let host = host?;
        if world.state().host_state(host).has_crashed_at_point {
            return Some(Box::pin(pending()));
        }
        stall(&world, host, name, format_args!("at {name:?}"))
    }

    fn reach_plain_point(&self, name: &'static str) {
        if let Some((world, host)) = current() {
            world.state().reach_point(host, name);
        }
    }

    fn follows_calls(&self) -> bool {
        let Some((world, host)) = current() else { return false };
        let mut state = world.state();
        state.trace.is_on() || host.is_some_and(|host| state.host_state(host).stalls.are_on())
    }

    fn stall_answer(&self, method: &'static str) -> Option<Stall> {
        let (world, host) = current()?;
        stall(&world, host?, method, format_args!("at an answer of {method:?}"))
    }

    fn report_failed_call(&self, phrase: fmt::Arguments<'_>) {
        if let Some((world, host)) = current() {
            world.state().log_activity(host, Topic::FailedCall, phrase);
        }
    }
}

fn current() -> Option<(Arc<Inner>, Option<u32>)> {
    let Scope { world, host } = Scope::current()?;
    Some((world.upgrade()?, host))
}

/// Returns the stall of the running task of `host` at `place`, if it draws one. The `phrase`
/// describes that place.
fn stall(
    world: &Arc<Inner>,
    host: u32,
    place: &'static str,
    phrase: fmt::Arguments<'_>,
) -> Option<Stall> {
    let time = world.state().draw_stall(host, place)?;
    let timer = VirtualTimer::new(world, None);

    let mut state = world.state();
    state.begin_stall(host, place, time, timer.id());
    state.log_activity(Some(host), Topic::Stall, format_args!("stalls for {time:?} {phrase}"));
    Some(Box::pin(timer))
}
