//! [`EventLoop`]: a tokio runtime that does nothing by itself. Only this file uses tokio's unstable
//! API.

use std::collections::BTreeMap;
use std::path::Path;
use std::pin::pin;
use std::sync::atomic::AtomicU32;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, LazyLock, Mutex, mpsc};
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use chinwag::protocol::time::Instant;
use tokio::runtime::{Builder, Handle, RngSeed, RuntimeMetrics, TaskMeta, event_loop};
use tokio::task::{Id, coop};

use super::BLOCKS_MAX;
use crate::base::host::HostId;
use crate::base::panics::{self, Panic};
use crate::base::pool::{isolated, lock};
use crate::base::system::jobs::{self, ThreadTurn};
use crate::base::time::SimTime;
use crate::base::{exits, system};
use crate::node::observer::Scope;
use crate::node::spin::Polls;
use crate::node::waiting::WaitingTask;

/// A seeded tokio runtime whose clock, tasks and blocking jobs advance only when the engine drives
/// them.
pub(crate) struct EventLoop {
    /// The runtime, which is `None` only during `drop`.
    runtime: Option<event_loop::EventLoop>,
    metrics: RuntimeMetrics,
    /// The reading of the host's monotonic clock to which tokio's clock has been moved.
    now: Instant,
    /// The sender of turns to new blocking threads, each with the scope of its jobs.
    turns: mpsc::Sender<(ThreadTurn, Option<Scope>)>,
    /// The sender whose drop ends the *anchor*, a blocking job that only waits. While any job runs,
    /// tokio does not skip to its next timer.
    _anchor: mpsc::Sender<()>,
    waker: Arc<Mutex<Option<Waker>>>,
    panic: Arc<Mutex<Option<Panic>>>,
    /// The operation at which the next task that is polled yields, or 0 for none.
    yields_at: Arc<AtomicU32>,
    activity: Arc<Mutex<Activity>>,
}

impl EventLoop {
    pub(crate) fn new(seed: u64) -> Self {
        let waker = Arc::new(Mutex::new(None::<Waker>));
        let panic = Arc::new(Mutex::new(None));
        let yields_at = Arc::new(AtomicU32::new(0));
        let activity = Arc::new(Mutex::new(Activity::default()));

        let mut builder = paused();
        builder
            .rng_seed(RngSeed::from_bytes(&seed.to_le_bytes()))
            // Tasks that the engine has spawned or woken wait in the global queue. They go first,
            // or a task that yields would always run again before them.
            .global_queue_interval(1);
        let turns = Self::set_thread_hooks(&mut builder);

        let woken = waker.clone();
        builder.on_work_available(move || lock(&woken).iter().for_each(Waker::wake_by_ref));
        Self::set_task_hooks(&mut builder, &activity, yields_at.clone(), panic.clone());

        // tokio's clock starts at the reading of `std::time::Instant`. Make that reading zero,
        // because the first `tick` adds all the time that has passed on the host.
        let runtime = system::at_zero(|| builder.build_event_loop())
            .expect("a runtime without I/O needs nothing from the system");

        let (anchor, ended) = mpsc::channel();
        runtime.handle().spawn_blocking(move || {
            ThreadTurn::end();
            _ = ended.recv();
        });
        ThreadTurn::lend(Duration::MAX, |turn| _ = turns.send((turn, None)));

        Self {
            metrics: runtime.handle().metrics(),
            runtime: Some(runtime),
            now: Instant::ZERO,
            turns,
            _anchor: anchor,
            waker,
            panic,
            yields_at,
            activity,
        }
    }

    /// Makes each blocking thread wait for a turn when it starts, and returns the sender of those.
    /// No thread stays idle, because tokio would give it the next job without a turn.
    fn set_thread_hooks(builder: &mut Builder) -> mpsc::Sender<(ThreadTurn, Option<Scope>)> {
        let set_quietness = panics::inherit_quietness();
        let set_system = system::inherit();
        let forbid_exits = exits::inherit();
        let (sender, turns) = mpsc::channel::<(ThreadTurn, Option<Scope>)>();
        let turns = Mutex::new(turns);

        builder.thread_keep_alive(Duration::ZERO).on_thread_stop(ThreadTurn::end);
        builder.on_thread_start(move || {
            set_quietness();
            forbid_exits();

            // This fails if the runtime has ended first.
            let Ok((turn, scope)) = lock(&turns).recv() else { return };
            turn.begin();
            Scope::replace(scope);
            set_system();
        });
        sender
    }

    /// Adds the hooks that record each task's activity, preempt it, and keep the first panic.
    fn set_task_hooks(
        builder: &mut Builder,
        activity: &Arc<Mutex<Activity>>,
        yields_at: Arc<AtomicU32>,
        first_panic: Arc<Mutex<Option<Panic>>>,
    ) {
        let activity_at_spawn = activity.clone();
        builder.on_task_spawn(move |_| lock(&activity_at_spawn).has_spawned = true);

        let activity_at_poll = activity.clone();
        builder.on_before_task_poll(move |task| {
            lock(&activity_at_poll).record_poll(task);
            limit_budget(&yields_at);
        });

        // Attribute the latest panic to the task that ends next. tokio's `unhandled_panic` option
        // would be exact, but it loses the message, and drops all tasks while their sockets are
        // open.
        let activity_at_end = activity.clone();
        builder.on_task_terminate(move |task| {
            lock(&activity_at_end).record_end(task);
            if let Some(panic) = panics::take_last() {
                lock(&first_panic).get_or_insert(panic);
            }
        });
    }

    /// Sets the waker that is called when code outside of this runtime gives it work.
    pub(super) fn set_waker(&self, waker: Waker) {
        *lock(&self.waker) = Some(waker);
    }

    /// Makes the next task or `call` yield at this `operation` of tokio, which counts from 1.
    /// With 0, it is not preempted.
    pub(super) fn preempt_next(&self, operation: u32) {
        self.yields_at.store(operation, Relaxed);
    }

    /// Sets the time that is recorded for the next polls.
    pub(super) fn set_true_time(&self, now: SimTime) {
        lock(&self.activity).now = now;
    }

    /// Returns the unfinished tasks, as those of `host`.
    pub(super) fn waiting_tasks(&self, host: Option<HostId>) -> Vec<WaitingTask> {
        lock(&self.activity).tasks.values().map(|task| WaitingTask { host, ..*task }).collect()
    }

    pub(super) fn has_used_real_disk(&self) -> bool {
        lock(&self.activity).has_used_real_disk
    }

    /// Moves the clock to `now`, and runs `work` in the runtime's context. `work` has the budget of
    /// a tokio task, so that a loop over a channel that is always ready yields.
    pub(super) fn call<T>(&mut self, now: Instant, work: impl FnOnce() -> T) -> T {
        if now != self.now {
            self.tick(now, 0, || ());
        }

        let yields_at = self.yields_at.clone();
        self.runtime().handle().block_on(async {
            limit_budget(&yields_at);
            work()
        })
    }

    /// Moves the clock to `now`, runs `work` in the runtime's context, fires the due timers, and
    /// polls at most `tasks` ready tasks.
    pub(crate) fn tick<T>(&mut self, now: Instant, tasks: usize, work: impl FnOnce() -> T) -> T {
        let passed = now.since(self.now);
        self.now = now;

        if tasks > 0 {
            // Forget any earlier caught panic, so that it is not attributed to the next task.
            panics::take_last();
        }

        let (_, done) = self.runtime().tick_with(tasks, || {
            if !passed.is_zero() {
                // The first poll moves the clock. The rest of that future only yields.
                _ = pin!(tokio::time::advance(passed))
                    .poll(&mut Context::from_waker(Waker::noop()));
            }
            work()
        });
        done
    }

    /// Returns the time until the runtime has work, or `None` if it has no timer.
    pub(super) fn next_sleep(&mut self) -> Option<Duration> {
        let of_jobs = jobs::next_wake().map(|at| at.since(self.now));
        self.runtime().next_sleep().into_iter().chain(of_jobs).min()
    }

    /// Takes the first panic that has ended a task or a blocking job.
    pub(super) fn take_panic(&self) -> Option<Panic> {
        lock(&self.panic).take()
    }

    /// Returns whether a task was ever spawned, or a blocking job waits.
    pub(crate) fn has_spawned(&self) -> bool {
        lock(&self.activity).has_spawned || self.has_blocking_jobs()
    }

    /// Returns whether a blocking thread waits for a turn.
    pub(super) fn has_blocking_jobs(&self) -> bool {
        self.has_due_sleeper() || self.has_new_thread()
    }

    /// Lends a turn to one blocking thread. It runs the queued jobs in order, until one sleeps.
    /// Returns `false` if that takes more real time than `timeout`.
    pub(super) fn run_blocking_jobs(&mut self, timeout: Duration) -> bool {
        if self.has_due_sleeper() {
            return jobs::wake_next(timeout);
        }
        ThreadTurn::lend(timeout, |turn| _ = self.turns.send((turn, Scope::current())))
    }

    fn has_due_sleeper(&self) -> bool {
        jobs::next_wake().is_some_and(|at| at <= self.now)
    }

    /// Returns whether there is a thread besides those of the anchor and the sleepers.
    fn has_new_thread(&self) -> bool {
        self.metrics.num_blocking_threads() > 1 + jobs::sleeper_count()
    }

    fn runtime(&mut self) -> &mut event_loop::EventLoop {
        self.runtime.as_mut().expect("only `drop` takes it")
    }
}

impl Drop for EventLoop {
    fn drop(&mut self) {
        // Remove the waker first. Dropping `_anchor` ends a job on another thread, and the engine
        // would report the resulting wake-up as one from outside the simulation.
        lock(&self.waker).take();
        jobs::finish_all(BLOCKS_MAX);

        if let Some(runtime) = self.runtime.take() {
            runtime.shutdown_background();
        }
    }
}

/// The facts that tokio's hooks report about the tasks of one runtime.
#[derive(Default)]
struct Activity {
    now: SimTime,
    tasks: BTreeMap<Id, WaitingTask>,
    has_spawned: bool,
    has_used_real_disk: bool,
}

impl Activity {
    fn record_poll(&mut self, task: &TaskMeta<'_>) {
        let spawned_at = task.spawned_at();
        let new = WaitingTask { host: None, spawned_at, polls: Polls::default() };
        let waiting = self.tasks.entry(task.id()).or_insert(new);
        waiting.polls.record(self.now);
    }

    fn record_end(&mut self, task: &TaskMeta<'_>) {
        self.tasks.remove(&task.id());

        // Each operation of `tokio::fs` is a blocking job that this module of tokio spawns.
        let file = task.spawned_at().file();
        let is_in_fs = Path::new(file).parent().is_some_and(|folder| folder.ends_with("src/fs"));
        self.has_used_real_disk |= is_in_fs && file.contains("tokio");
    }
}

/// Enters a tokio runtime that has already shut down, until the result is dropped. Code outside of
/// living processes runs in it, so that a `tokio::spawn` in a `Drop` neither panics nor runs.
pub(crate) fn enter_ended_runtime() -> impl Sized {
    // Build the runtime on another thread. Each `HashMap` created on this thread would change the
    // iteration order of the run's later maps.
    static ENDED: LazyLock<Handle> = LazyLock::new(|| {
        isolated(|| {
            let runtime =
                paused().build().expect("a runtime without I/O needs nothing from the system");
            let handle = runtime.handle().clone();
            runtime.shutdown_background();
            handle
        })
    });
    ENDED.enter()
}

/// Returns whether the calling code runs in a task of tokio.
pub(crate) fn is_in_tokio_task() -> bool {
    tokio::task::try_id().is_some()
}

/// Reduces the current task's cooperative budget, so that the task yields at its tokio operation
/// number `operation`. Does nothing for 0.
fn limit_budget(operation: &AtomicU32) {
    let Some(left) = operation.swap(0, Relaxed).checked_sub(1) else { return };

    let mut units = Vec::new();
    for _ in (0..u8::MAX).take_while(|_| coop::has_budget_remaining()) {
        if let Poll::Ready(unit) = coop::poll_proceed(&mut Context::from_waker(Waker::noop())) {
            units.push(unit);
        }
    }

    // tokio has no way to set the budget, so the loop above has taken all its units. Give `left` of
    // them back, by dropping them without `made_progress`.
    for (unit, returned) in units.into_iter().rev().zip(0..) {
        if returned >= left {
            unit.made_progress();
        }
    }
}

fn paused() -> Builder {
    let mut builder = Builder::new_current_thread();
    builder.enable_time().start_paused(true);
    builder
}
