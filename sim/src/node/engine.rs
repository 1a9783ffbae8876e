//! [`Engine`]: runs a node-level simulation, one task poll or one event at a time.

use std::future::Future;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard, OnceLock};
use std::task::{Context, Poll};
use std::time::Duration;

use chinwag::__private::simulated;
use chinwag::Runtime;

use super::bridge::{Bridge, Entry, EventLoop, TokioFailure};
use super::observer::Scope;
use super::program::ProgramProcess;
use super::runtime::Virtual;
use super::spin::SPINS_AFTER;
use super::state::State;
use super::tasks::{Running, Unended, Wakeups};
use super::waiting::{self, WaitingTask, owner};
use crate::base::choices::Choices;
use crate::base::host::HostId;
use crate::base::panics::{self, message};
use crate::base::pool::lock;
use crate::base::system;
use crate::base::time::SimTime;
use crate::checker::{Check, Oracle, Violation};

/// The state that the engine shares with all simulated runtimes, sockets and timers.
pub(crate) struct Inner {
    state: Mutex<State>,
    pub(super) wakeups: Arc<Wakeups>,
}

impl Inner {
    pub(crate) fn state(&self) -> MutexGuard<'_, State> {
        lock(&self.state)
    }

    /// Wakes the engine's thread, so that it sees new work such as a spawned task.
    pub(crate) fn notify(&self) {
        self.wakeups.wake_world();
    }
}

/// The outcome of one step of the engine.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum EngineStep {
    /// A task of this host was polled.
    Ran(HostId),
    /// The next event was handled, or the story still has work at this instant.
    Progressed,
    /// No task can run, and no event is due by the given time.
    Idle,
}

/// A world of simulated hosts with virtual time and a virtual network, and the executor that runs
/// their tasks on the calling thread.
///
/// Dropping the engine drops all its tasks.
pub struct Engine {
    inner: Arc<Inner>,
    /// The tokio runtimes, if the test has asked for them.
    bridge: OnceLock<Mutex<Bridge>>,
}

impl Engine {
    /// Creates a world of `hosts` hosts without tasks. The seeds of processes derive from `seed`.
    /// All other random decisions come from `choices`.
    pub fn new(hosts: usize, seed: u64, choices: Box<dyn Choices>) -> Self {
        let wakeups = Arc::new(Wakeups::default());
        let state = Mutex::new(State::new(hosts, seed, choices, wakeups.clone()));
        Self { inner: Arc::new(Inner { state, wakeups }), bridge: OnceLock::new() }
    }

    /// Returns the runtime of the current process on `host`.
    ///
    /// # Panics
    /// If there is no such host.
    pub fn runtime(&self, host: HostId) -> Arc<dyn Runtime> {
        let process = self.inner.state().env.hosts[host].process;
        Virtual::new(self.inner.clone(), host, process)
    }

    /// Returns the address of `host`, with port 0.
    pub fn addr(&self, host: HostId) -> std::net::SocketAddr {
        crate::network::addr(host, 0)
    }

    /// Takes the tape, from which the run can be replayed. It holds the random choices that differ
    /// from the default answer 0. Returns `None` if no tape is recorded.
    pub fn take_tape(&self) -> Option<crate::base::choices::Tape> {
        self.with(|state| state.env.random.choices.take_tape())
    }

    /// Runs the simulation until the future `story` completes, and returns its output. If the
    /// simulation runs out of work, waits without a timeout for a wake-up from another thread.
    pub fn block_on<T>(&self, mut story: Pin<Box<dyn Future<Output = T> + '_>>) -> T {
        self.begin_story();
        loop {
            if let Some(done) = self.poll_story(story.as_mut()) {
                return done;
            }
            if self.turn(SimTime::NEVER) == EngineStep::Idle && !self.is_any_woken() {
                self.inner.wakeups.wait();
            }
        }
    }

    /// Pins the simulation to the calling thread: a wake-up from any other thread makes
    /// [`Engine::check_outside`] fail.
    pub(crate) fn pin_to_thread(&self) {
        self.inner.wakeups.pin_to_thread();
    }

    /// Fails if another thread has woken a task or the test. Such a run cannot be reproduced from
    /// its seed.
    pub(crate) fn check_outside(&self) -> Check {
        match self.inner.wakeups.outside() {
            None => Ok(()),
            Some(detail) => Err(Violation { oracle: Oracle::Outside, detail: detail.into() }),
        }
    }

    /// Returns the unfinished tasks that user code has spawned on nodes.
    pub(crate) fn tasks_of_users(&self) -> Vec<Unended> {
        self.inner.state().scheduler.tasks.of_users()
    }

    /// Returns whether any task or blocking job was spawned. The start of a host spawns one.
    pub(crate) fn has_spawned(&self) -> bool {
        let has_tokio_tasks = self.bridge.get().is_some_and(|bridge| lock(bridge).has_spawned);
        has_tokio_tasks || self.inner.state().scheduler.tasks.has_ever_spawned()
    }

    /// Lists the unfinished tasks of user code, with those of tokio.
    pub(crate) fn describe_waiting_tasks(&self) -> String {
        waiting::describe(&self.waiting_tasks())
    }

    /// Names a task that spins, as the subject of a sentence for a report. It searches only after
    /// [`SPINS_AFTER`] of busy virtual time, and then restarts that count.
    pub(crate) fn find_spinning_task(&self) -> Option<String> {
        let mut state = self.inner.state();
        if state.scheduler.busy_for < SPINS_AFTER {
            return None;
        }

        state.scheduler.busy_for = Duration::ZERO;
        let now = state.env.now;
        drop(state);

        if let Some(task) = self.waiting_tasks().iter().find(|task| task.polls.spins(now)) {
            let owner = owner(task.host);
            return Some(format!("a task of {owner}, spawned at {},", task.spawned_at));
        }
        let host = self.inner.state().scheduler.tasks.find_spinning_of_driver(now)?;
        Some(format!("the main function or a handler of host {host}"))
    }

    fn waiting_tasks(&self) -> Vec<WaitingTask> {
        let mut tasks = self.inner.state().scheduler.tasks.waiting();
        if let Some(bridge) = self.bridge.get() {
            tasks.extend(lock(bridge).waiting_tasks());
        }
        tasks
    }

    pub(crate) fn inner(&self) -> &Arc<Inner> {
        &self.inner
    }

    /// Runs `act` on the locked state, then fires the wakers and drops the tasks that it has
    /// queued.
    pub(crate) fn with<T>(&self, act: impl FnOnce(&mut State) -> T) -> T {
        let done = act(&mut self.inner.state());
        self.run_deferred();
        done
    }

    /// Gives each process a tokio runtime from now on. `story` is the runtime of the test itself.
    pub(crate) fn use_tokio(&self, story: EventLoop) {
        self.inner.state().scheduler.uses_tokio = true;
        self.bridge.get_or_init(|| Mutex::new(Bridge::new(&self.inner, story)));
    }

    pub(crate) fn uses_tokio(&self) -> bool {
        self.bridge.get().is_some()
    }

    pub(crate) fn take_tokio_failure(&self) -> Option<TokioFailure> {
        lock(self.bridge.get()?).failure.take()
    }

    /// Runs `work` as code of the living process on `host`: in its tokio runtime if it has one, and
    /// with the host and virtual time set for log lines. `None` means the test itself.
    pub(crate) fn enter<T>(&self, host: Option<HostId>, work: impl FnOnce() -> T) -> T {
        self.enter_for(Entry::Call, host, work)
    }

    fn enter_for<T>(&self, entry: Entry, host: Option<HostId>, work: impl FnOnce() -> T) -> T {
        let runs_programs = self.inner.state().programs.are_used;
        let work_in_runtime = || match self.bridge.get() {
            Some(bridge) => lock(bridge).enter(host, entry, work),
            None => work(),
        };

        // Forget a panic from the drop of a dead process's handlers.
        simulated::take_caught_panic();
        let done = self.enter_host_context(host, || match host {
            Some(host) if runs_programs => {
                let process = ProgramProcess { world: self.inner.clone(), host };
                simulated::enter(Arc::new(process), work_in_runtime)
            }
            _ => work_in_runtime(),
        });

        if simulated::take_caught_panic() {
            self.record_caught_panic(host);
        }
        done
    }

    /// Records the panic that chinwag has just caught in code of `host`. It ignores the panic if
    /// any host has crashed in this poll, because a real process would not have run that far.
    fn record_caught_panic(&self, host: Option<HostId>) {
        let mut state = self.inner.state();
        let mut hosts = HostId::all(state.env.hosts.len());
        if !hosts.any(|other| state.has_crashed(other)) {
            state.diagnostics.caught_panic = panics::last().map(|panic| (host, panic));
        }
    }

    /// Runs `work` with the clocks and the log span of `host`, but does not enter its tokio
    /// runtime. The code of a process that has ended gets only this context.
    pub(crate) fn enter_host_context<T>(
        &self,
        host: Option<HostId>,
        work: impl FnOnce() -> T,
    ) -> T {
        system::enter(host, || self.inner.state().env.now_of(host));
        let moment = self.inner.state().moment(host);
        Scope::new(&self.inner, host).enter(|| moment.enter(work))
    }

    /// Returns whether a task or the test is woken, or a task was spawned since the last call.
    pub fn is_any_woken(&self) -> bool {
        let state = &mut *self.inner.state();
        self.inner.wakeups.take(&mut state.scheduler.woken);
        let has_new_work = std::mem::take(&mut state.scheduler.woken.has_new_work);
        has_new_work || state.scheduler.woken.story || !state.scheduler.woken.tasks.is_empty()
    }

    /// Returns whether the test's future is woken, so that [`Engine::poll_story`] will poll it.
    pub(crate) fn is_story_woken(&self) -> bool {
        let state = &mut *self.inner.state();
        self.inner.wakeups.take(&mut state.scheduler.woken);
        state.scheduler.woken.story
    }

    /// Marks a new test future as woken, so that the next [`Engine::poll_story`] polls it.
    pub fn begin_story(&self) {
        self.inner.state().scheduler.woken.story = true;
    }

    /// Polls the test's future `story` if it was woken. Returns its output if it has completed.
    pub fn poll_story<T>(&self, story: Pin<&mut (dyn Future<Output = T> + '_)>) -> Option<T> {
        if !self.is_story_woken() {
            return None;
        }
        self.inner.state().scheduler.woken.story = false;

        let waker = self.inner.wakeups.story();
        let polled = self.enter(None, || story.poll(&mut Context::from_waker(&waker)));

        let has_yielded = self.inner.wakeups.has_story_wakeup();
        self.inner.state().scheduler.story_yields.record_poll(has_yielded);
        self.run_deferred();

        match polled {
            Poll::Ready(done) => Some(done),
            Poll::Pending => None,
        }
    }

    /// Polls one woken task. If none can run, handles the next event that is due by `until`.
    pub(crate) fn turn(&self, until: SimTime) -> EngineStep {
        let is_story_active = self.uses_tokio() && self.pump_story();

        let turn = match self.pick_task(until) {
            Some(running) => self
                .enter_for(Entry::Task(running.id), Some(running.host), || self.poll_task(running)),
            None if is_story_active => EngineStep::Progressed,
            None if self.inner.state().scheduler.story_yields.take_free_yield() => {
                EngineStep::Progressed
            }
            None if self.inner.state().handle_next_event(until) => EngineStep::Progressed,
            None => EngineStep::Idle,
        };

        self.run_deferred();
        turn
    }

    /// Returns the next task to poll. If tasks never stop running, a little time passes first.
    fn pick_task(&self, until: SimTime) -> Option<Running> {
        let state = &mut *self.inner.state();
        self.inner.wakeups.take(&mut state.scheduler.woken);
        if state.scheduler.is_busy() {
            state.advance_while_busy(until);
        }
        state.scheduler.pick(&mut state.env)
    }

    /// Runs one of the test's own tokio tasks, if one is ready. Returns whether the test has work
    /// at this instant, in which case time must not jump to the next event.
    fn pump_story(&self) -> bool {
        let is_due = self.inner.wakeups.take_story_pump();
        if is_due {
            // Entering the runtime for this reason polls one ready tokio task.
            self.enter_for(Entry::StoryPump, None, || ());
        }

        let is_active = is_due || self.is_story_woken();
        if is_active {
            let mut state = self.inner.state();
            state.scheduler.polls_at_once += 1;
            state.scheduler.polled_last = None;
        }
        is_active
    }

    fn poll_task(&self, mut running: Running) -> EngineStep {
        let id = running.id;
        let host = running.host;
        let waker = running.begin();
        let mut cx = Context::from_waker(&waker);

        // Unwind safety: a future that has panicked is dropped and never polled again.
        let polled = catch_unwind(AssertUnwindSafe(|| running.future.as_mut().poll(&mut cx)));
        if let Ok(Poll::Pending) = polled {
            let future_if_killed = self.inner.state().scheduler.tasks.keep(running);
            discard(future_if_killed);
            return EngineStep::Ran(host);
        }

        discard(running.future);
        let mut state = self.inner.state();
        state.scheduler.tasks.end(id);
        // Ignore a panic after a crash: a real process would not have run that far.
        if let Err(panic) = polled
            && !state.has_crashed(host)
        {
            state.diagnostics.panics.push((host, message(&*panic)));
        }
        EngineStep::Ran(host)
    }

    /// Fires the queued wakers and drops the queued dead tasks, without holding the state's lock.
    pub(crate) fn run_deferred(&self) {
        loop {
            let (wakers, trash) = {
                let state = &mut *self.inner.state();
                (std::mem::take(&mut state.env.wakers), std::mem::take(&mut state.scheduler.trash))
            };
            if wakers.is_empty() && trash.is_empty() {
                return;
            }

            wakers.into_iter().for_each(std::task::Waker::wake);
            for (host, task) in trash {
                self.discard_dead(Some(host), task);
            }
        }
    }

    /// Drops the tokio runtime of `host`, if it has one. tokio drops its tasks in a
    /// nondeterministic order, which must not affect the run. The caller must therefore close their
    /// sockets first, and this function sorts the wake-ups that the drops cause.
    pub(super) fn end_tokio(&self, host: Option<HostId>) {
        if let Some(runtime) = self.bridge.get().and_then(|bridge| lock(bridge).remove(host)) {
            self.discard_dead(host, runtime);
            self.inner.wakeups.sort();
        }
    }

    /// Drops `tasks` of a process that has ended. Their destructors cannot use a disk.
    fn discard_dead(&self, host: Option<HostId>, tasks: impl Sized) {
        self.inner.state().scheduler.is_discarding = true;
        self.enter_host_context(host, || discard(tasks));
        self.inner.state().scheduler.is_discarding = false;
    }
}

impl Drop for Engine {
    fn drop(&mut self) {
        self.end_tokio(None);
        let hosts = self.inner.state().env.hosts.len();
        let sends_reset = false;
        for host in HostId::all(hosts) {
            self.kill(host, sends_reset);
        }

        // Node handles may outlive the engine. They must not keep its wakers alive.
        let rest = self.inner.state().forget();
        drop(rest);
    }
}

/// Drops a task's future. Ignores a panic in its destructor, which has no owner to report to.
fn discard(task: impl Sized) {
    let _panicked_or_not = catch_unwind(AssertUnwindSafe(|| drop(task)));
}
