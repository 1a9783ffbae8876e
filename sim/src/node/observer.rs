//! The simulator's side of the driver's hook for points and calls.

use std::cell::RefCell;
use std::fmt;
use std::future::pending;
use std::mem::DropGuard;
use std::sync::{Arc, Weak};

use chinwag::__private::simulated::{Observer, Stall, install_observer};

use super::engine::Inner;
use super::runtime::stall;
use super::stalls::Place;
use crate::base::exits;
use crate::base::host::HostId;

thread_local! {
    static CURRENT: RefCell<Option<Scope>> = const { RefCell::new(None) };
}

/// The world and the host whose code a thread runs.
#[derive(Clone)]
pub(super) struct Scope {
    world: Weak<Inner>,
    /// The host, or `None` for the story.
    host: Option<HostId>,
}

impl Scope {
    pub(super) fn new(world: &Arc<Inner>, host: Option<HostId>) -> Self {
        install_observer(&CurrentWorld);
        Self { world: Arc::downgrade(world), host }
    }

    pub(super) fn current() -> Option<Self> {
        CURRENT.try_with(|current| current.borrow().clone()).ok()?
    }

    /// Makes `scope` that of this thread, and returns the previous one.
    pub(super) fn replace(scope: Option<Self>) -> Option<Self> {
        exits::attribute_to(scope.as_ref().and_then(|scope| scope.host));
        CURRENT.replace(scope)
    }

    /// Runs `work` in this scope.
    pub(super) fn enter<T>(self, work: impl FnOnce() -> T) -> T {
        let _restore = DropGuard::new(Self::replace(Some(self)), |outer| _ = Self::replace(outer));
        work()
    }
}

/// The observer that passes each report to the world of the calling thread.
struct CurrentWorld;

impl Observer for CurrentWorld {
    fn is_running(&self) -> bool {
        current().is_some()
    }

    fn reach_point(&self, name: &'static str) -> Option<Stall> {
        let (world, host) = current()?;
        world.state().reach_point(host, name);

        let host = host?;
        if world.state().host_state(host).has_crashed_at_point {
            return Some(Box::pin(pending()));
        }
        stall(&world, host, Place::Point(name))
    }

    fn reach_plain_point(&self, name: &'static str) {
        if let Some((world, host)) = current() {
            world.state().reach_point(host, name);
        }
    }

    fn follows_calls(&self) -> bool {
        let Some((world, host)) = current() else { return false };
        let state = world.state();
        state.env.recorder.trace.is_on() || host.is_some_and(|host| state.stalls.are_on(host))
    }

    fn stall_answer(&self, method: &'static str) -> Option<Stall> {
        let (world, host) = current()?;
        stall(&world, host?, Place::Answer(method))
    }

    fn report_failed_call(&self, phrase: fmt::Arguments<'_>) {
        if let Some((world, host)) = current() {
            world.state().log_failed_call(host, phrase);
        }
    }

    fn was_founded(&self, cluster: &str, part: &str) -> Option<bool> {
        let (world, _) = current()?;
        let key = (cluster.to_owned(), part.to_owned());
        Some(world.state().founded_parts.contains(&key))
    }

    fn report_founding(&self, cluster: &str, part: &str) {
        if let Some((world, _)) = current() {
            world.state().founded_parts.insert((cluster.to_owned(), part.to_owned()));
        }
    }
}

fn current() -> Option<(Arc<Inner>, Option<HostId>)> {
    let Scope { world, host } = Scope::current()?;
    Some((world.upgrade()?, host))
}
