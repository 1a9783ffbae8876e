//! Runs tokio code in the simulator. The story and each process get a tokio runtime whose clock
//! moves only with that of its host, and all their code runs in the context of that runtime.
//!
//! One task of the engine per process, the *pump*, stands for all tokio tasks of that process. It
//! is woken when one of them is ready or a tokio timer is due, and each of its polls runs one tokio
//! task. So pauses, busy loops and oracles treat tokio's tasks like all others.

#[cfg_attr(not(runs_tokio), path = "bridge/unavailable.rs")]
mod event_loop;

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::mem::DropGuard;
use std::sync::Arc;
use std::task::{Context, Waker};
use std::time::Duration;

use chinwag::protocol::time::Instant;
use chinwag::runtime::Timer;
pub(crate) use event_loop::{EventLoop, enter_ended_runtime, is_in_tokio_task};

use super::engine::Inner;
use super::runtime::{Virtual, VirtualTimer};
use super::tasks::{Origin, TaskId};
use super::waiting::WaitingTask;
use crate::base::host::HostId;
use crate::base::panics::Panic;

/// The real time that the engine waits for the jobs of `spawn_blocking` that one poll has queued.
pub(crate) const BLOCKS_MAX: Duration = Duration::from_secs(if cfg!(test) { 1 } else { 60 });

thread_local! {
    static CURRENT: RefCell<Option<Owner>> = const { RefCell::new(None) };
}

/// The owner of a tokio runtime.
#[derive(Clone)]
pub(crate) enum Owner {
    Story,
    Process(Arc<Virtual>),
}

impl Owner {
    /// Returns the owner of the runtime in which the calling code runs.
    pub(crate) fn current() -> Option<Self> {
        CURRENT.with_borrow(Clone::clone)
    }

    fn enter<T>(&self, work: impl FnOnce() -> T) -> T {
        CURRENT.set(Some(self.clone()));
        let _exit = DropGuard::new((), |()| CURRENT.set(None));
        work()
    }
}

/// The reason for entering a runtime, which decides whether a tokio task runs.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Entry {
    /// A poll of the test's own future, or a callback such as `boot`.
    Call,
    /// A poll of this task of the engine. It may be the pump, which runs a process's tokio tasks.
    Task(TaskId),
    /// A poll that runs one of the test's own tokio tasks. It has no `TaskId`, because each task of
    /// the engine belongs to a host, and the test has none.
    StoryPump,
}

/// A failure of tokio code, which ends the run. A `host` of `None` means the test itself.
pub(crate) enum TokioFailure {
    Panic {
        host: Option<HostId>,
        panic: Panic,
    },
    /// A job of `spawn_blocking` has not ended within [`BLOCKS_MAX`].
    Blocked {
        host: Option<HostId>,
    },
}

/// The tokio runtimes of one world.
pub(super) struct Bridge {
    world: Arc<Inner>,
    /// The runtimes of living processes by host, and that of the test itself under `None`.
    runtimes: BTreeMap<Option<HostId>, Attached>,
    pub(super) failure: Option<TokioFailure>,
    /// Whether a task or a blocking job was spawned on any runtime.
    pub(super) has_spawned: bool,
}

impl Bridge {
    pub(super) fn new(world: &Arc<Inner>, story: EventLoop) -> Self {
        let pump = world.wakeups.story_pump();
        let timer = VirtualTimer::new(world, None);
        let story = Attached::new(story, Owner::Story, (Entry::StoryPump, pump), timer);
        let runtimes = [(None, story)].into();
        Self { world: world.clone(), runtimes, failure: None, has_spawned: false }
    }

    /// Runs `work` in the runtime of the living process on `host`, or of the test for `None`. Then
    /// runs the blocking jobs that `work` has queued.
    pub(super) fn enter<T>(
        &mut self,
        host: Option<HostId>,
        entry: Entry,
        work: impl FnOnce() -> T,
    ) -> T {
        let world = &self.world;
        let runtime = self.runtimes.entry(host).or_insert_with(|| {
            Attached::of_process(world, host.expect("the story's runtime comes with the bridge"))
        });
        let now = world.state().env.now_of(host).mono;

        let event_loop = &mut runtime.event_loop;
        let operation = if entry == Entry::Call {
            0
        } else {
            let state = &mut *world.state();
            state.scheduler.draw_preemption(&mut state.env, host)
        };
        event_loop.preempt_next(operation);
        event_loop.set_true_time(world.state().env.now);

        // Only a poll of the pump runs a task of tokio.
        let is_pump = entry == runtime.pumped_by;
        let done = runtime.owner.enter(|| {
            if is_pump { event_loop.tick(now, 1, work) } else { event_loop.call(now, work) }
        });
        self.has_spawned = self.has_spawned || event_loop.has_spawned();

        // The engine waits for each blocking thread, so that only one thread works at a time.
        while event_loop.has_blocking_jobs() && self.failure.is_none() {
            let have_ended =
                world.wakeups.allow_other_threads(|| event_loop.run_blocking_jobs(BLOCKS_MAX));
            if !have_ended {
                self.failure = Some(TokioFailure::Blocked { host });
            }
        }

        // Ignore a panic after a crash: a real process would not have run that far.
        if let Some(panic) = event_loop.take_panic()
            && !host.is_some_and(|host| world.state().has_crashed(host))
        {
            self.failure.get_or_insert(TokioFailure::Panic { host, panic });
        }
        if let Some(host) = host
            && event_loop.has_used_real_disk()
        {
            world.state().host_state(host).has_used_real_disk = true;
        }

        runtime.schedule_pump(now);
        done
    }

    pub(super) fn waiting_tasks(&self) -> impl Iterator<Item = WaitingTask> {
        self.runtimes.iter().flat_map(|(host, runtime)| runtime.event_loop.waiting_tasks(*host))
    }

    /// Removes the runtime of `host`. Dropping it drops its tasks in a nondeterministic order.
    pub(super) fn remove(&mut self, host: Option<HostId>) -> Option<EventLoop> {
        self.runtimes.remove(&host).map(|runtime| runtime.event_loop)
    }
}

/// A tokio runtime with the pump and the timer through which the engine drives it.
struct Attached {
    event_loop: EventLoop,
    owner: Owner,
    pumped_by: Entry,
    pump: Waker,
    /// The timer that wakes the pump at `deadline`, when the next timer of tokio is due.
    timer: VirtualTimer,
    deadline: Instant,
}

impl Attached {
    fn new(
        event_loop: EventLoop,
        owner: Owner,
        (pumped_by, pump): (Entry, Waker),
        timer: VirtualTimer,
    ) -> Self {
        event_loop.set_waker(pump.clone());
        Self { event_loop, owner, pumped_by, pump, timer, deadline: Instant::FAR_FUTURE }
    }

    fn of_process(world: &Arc<Inner>, host: HostId) -> Self {
        let timer = VirtualTimer::new(world, Some(host));
        let state = &mut *world.state();
        let process = Virtual::new(world.clone(), host, state.host_state(host).process);

        // The pump's future does nothing itself. `Bridge::enter` runs a tokio task at each poll.
        let (task, pump) =
            state.scheduler.tasks.spawn(host, Box::pin(std::future::pending()), Origin::Pump);
        let event_loop = EventLoop::new(state.env.seed_of(host));
        Self::new(event_loop, Owner::Process(process), (Entry::Task(task), pump), timer)
    }

    /// Wakes the pump if the runtime has work at `now`, or else sets the timer for its next work.
    fn schedule_pump(&mut self, now: Instant) {
        let deadline = match self.event_loop.next_sleep() {
            Some(sleep) => now + sleep,
            None => Instant::FAR_FUTURE,
        };

        if deadline == now {
            self.pump.wake_by_ref();
        } else if deadline != self.deadline {
            self.deadline = deadline;
            self.timer.reset(deadline);
            // This poll registers the pump as the timer's waker.
            _ = self.timer.poll_expired(&mut Context::from_waker(&self.pump));
        }
    }
}
