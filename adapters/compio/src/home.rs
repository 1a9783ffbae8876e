//! [`Home`]: the way from any thread to the thread of a compio runtime.
//!
//! compio's tasks and timers can be made on their own thread only. So one task there, the porter,
//! takes tasks from a queue, and waits for the earliest of all deadlines.

use std::collections::BTreeMap;
use std::fmt;
use std::future::{Future, poll_fn};
use std::pin::Pin;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll, Waker};
use std::thread::{self, ThreadId};
use std::time::Duration;

use chinwag::protocol::time::Instant;
use chinwag::runtime::{BoxFuture, Timer};
use compio::runtime::Runtime;

/// The porter sleeps no longer than this at a time, so that every deadline fits the system's clock.
const SLEEP_MAX: Duration = Duration::from_hours(24);

/// A handle of the porter, which ends when the last clone is dropped.
#[derive(Clone)]
pub(crate) struct Home(Arc<Handle>);

struct Handle(Arc<Shared>);

#[expect(clippy::disallowed_types, reason = "this is where time comes from")]
struct Shared {
    thread: ThreadId,
    origin: std::time::Instant,
    timers_made: AtomicU64,
    /// Tasks and wakers are users' code: they are dropped and woken while this is not locked.
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    tasks: Vec<BoxFuture<()>>,
    /// By deadline, and by the number of the timer.
    timers: BTreeMap<(Instant, u64), Waker>,
    porter: Option<Waker>,
    /// When the porter wakes by itself.
    wakes_at: Option<Instant>,
    /// No handle is left, or the runtime has dropped the porter.
    has_ended: bool,
}

impl Home {
    #[expect(
        clippy::disallowed_methods,
        clippy::disallowed_types,
        reason = "this is where time comes from"
    )]
    pub(crate) fn start(runtime: &Runtime) -> Self {
        let shared = Arc::new(Shared {
            thread: thread::current().id(),
            origin: std::time::Instant::now(),
            timers_made: AtomicU64::new(0),
            state: Mutex::default(),
        });
        let mut porter = Porter { shared: shared.clone(), sleep: None };
        runtime.spawn(poll_fn(move |cx| porter.poll(cx))).detach();
        Self(Arc::new(Handle(shared)))
    }

    pub(crate) fn now(&self) -> Instant {
        self.shared().now()
    }

    /// Whether this is the runtime's thread, and compio's functions work on it now.
    pub(crate) fn is_here(&self) -> bool {
        thread::current().id() == self.shared().thread && Runtime::try_with_current(|_| ()).is_ok()
    }

    pub(crate) fn spawn(&self, task: BoxFuture<()>) {
        drop(self.try_spawn(task));
    }

    /// Gives the task back if the runtime has ended.
    pub(crate) fn try_spawn(&self, task: BoxFuture<()>) -> Result<(), BoxFuture<()>> {
        let porter = {
            let mut state = self.shared().state();
            if state.has_ended {
                return Err(task);
            }
            state.tasks.push(task);
            state.porter.take()
        };
        porter.into_iter().for_each(Waker::wake);
        Ok(())
    }

    pub(crate) fn timer(&self) -> HomeTimer {
        let number = self.shared().timers_made.fetch_add(1, Ordering::Relaxed);
        HomeTimer { home: self.clone(), key: (Instant::FAR_FUTURE, number), has_yielded: false }
    }

    fn shared(&self) -> &Shared {
        &self.0.0
    }
}

impl fmt::Debug for Home {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.shared().thread.fmt(f)
    }
}

impl Drop for Handle {
    fn drop(&mut self) {
        let porter = {
            let mut state = self.0.state();
            state.has_ended = true;
            state.porter.take()
        };
        porter.into_iter().for_each(Waker::wake);
    }
}

impl Shared {
    fn now(&self) -> Instant {
        Instant::ZERO + self.origin.elapsed()
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

type Sleep = Pin<Box<dyn Future<Output = ()>>>;

struct Porter {
    shared: Arc<Shared>,
    /// compio's timer, and the deadline that it is for.
    sleep: Option<(Instant, Sleep)>,
}

impl Porter {
    fn poll(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        loop {
            let now = self.shared.now();
            let waker = cx.waker().clone();
            let mut state = self.shared.state();
            let mut due = Vec::new();
            while let Some(first) = state.timers.first_entry().filter(|timer| timer.key().0 <= now)
            {
                due.push(first.remove());
            }
            let wakes_at = state.timers.keys().next().map(|key| key.0.min(now + SLEEP_MAX));
            state.wakes_at = wakes_at;
            state.porter = Some(waker);
            let tasks = std::mem::take(&mut state.tasks);
            let has_ended = state.has_ended;
            drop(state);
            due.into_iter().for_each(Waker::wake);
            tasks.into_iter().for_each(|task| compio::runtime::spawn(task).detach());
            if has_ended {
                return Poll::Ready(());
            }
            let Some(at) = wakes_at else { return Poll::Pending };
            let (_, sleep) = match &mut self.sleep {
                Some(sleep) if sleep.0 == at => sleep,
                other => other.insert((at, Box::pin(compio::time::sleep(at.since(now))))),
            };
            std::task::ready!(sleep.as_mut().poll(cx));
            self.sleep = None;
        }
    }
}

/// The runtime has ended: so do the tasks that it has not seen, and all timers expire.
impl Drop for Porter {
    fn drop(&mut self) {
        let ended = State { has_ended: true, ..State::default() };
        let State { tasks, timers, .. } = std::mem::replace(&mut *self.shared.state(), ended);
        drop(tasks);
        timers.into_values().for_each(Waker::wake);
    }
}

/// A timer that any thread may use.
pub(crate) struct HomeTimer {
    home: Home,
    key: (Instant, u64),
    /// Whether the last poll has yielded, after the runtime has ended.
    has_yielded: bool,
}

impl HomeTimer {
    /// Expires at every second poll, so that a task of another runtime that sleeps in a loop yields.
    fn poll_after_the_end(&mut self, waker: Waker) -> Poll<()> {
        if std::mem::take(&mut self.has_yielded) {
            return Poll::Ready(());
        }
        self.has_yielded = true;
        waker.wake();
        Poll::Pending
    }
}

impl Timer for HomeTimer {
    fn reset(&mut self, deadline: Instant) {
        if self.key.0 != Instant::FAR_FUTURE {
            let _removed = { self.home.shared().state().timers.remove(&self.key) };
        }
        self.key.0 = deadline;
    }

    fn poll_expired(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        let deadline = self.key.0;
        if deadline == Instant::FAR_FUTURE {
            return Poll::Pending;
        }
        if deadline <= self.home.now() {
            return Poll::Ready(());
        }
        let waker = cx.waker().clone();
        let (_replaced, porter) = {
            let mut state = self.home.shared().state();
            if state.has_ended {
                drop(state);
                return self.poll_after_the_end(waker);
            }
            let is_earliest = state.wakes_at.is_none_or(|at| deadline < at);
            (state.timers.insert(self.key, waker), state.porter.take_if(|_| is_earliest))
        };
        porter.into_iter().for_each(Waker::wake);
        Poll::Pending
    }
}

impl Drop for HomeTimer {
    fn drop(&mut self) {
        self.reset(Instant::FAR_FUTURE);
    }
}
