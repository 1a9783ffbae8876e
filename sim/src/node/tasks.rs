//! The task scheduler of a deterministic, single-threaded executor.
//!
//! Each process has a queue of woken tasks, and processes run in rotation. A random choice picks
//! the task within a queue; the default (0) is the one that has waited longest. Wakers only record
//! the woken task, so they may be called from any thread and under any lock.

use std::collections::VecDeque;
use std::panic::Location;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Condvar, Mutex, OnceLock, PoisonError, Weak};
use std::task::{Wake, Waker};
use std::thread::{self, ThreadId};

use chinwag::runtime::BoxFuture;

use super::spin::Polls;
use super::waiting::WaitingTask;
use crate::base::host::HostId;
use crate::base::pool::lock;
use crate::base::system::jobs::ThreadTurn;
use crate::base::time::SimTime;

/// How many tasks at the front of a queue the scheduler picks from. A larger number would not reach
/// more orders, because the other tasks move up next.
pub(crate) const PICKED_FROM_MAX: usize = 8;

/// The id of a task: its slot, and the generation of that slot (`turn`), which rises on reuse.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct TaskId {
    slot: usize,
    turn: u64,
}

/// The shared record of wake-ups that the executor has not collected yet.
#[derive(Default)]
pub(crate) struct Wakeups {
    woken: Mutex<Woken>,
    condvar: Condvar,
    /// The only thread that may call wakers. If it is unset, any thread may.
    home: OnceLock<ThreadId>,
    /// A description of the first wake-up from a thread other than `home`.
    outside: OnceLock<String>,
    /// Whether `home` waits for tokio's blocking thread, which may call wakers meanwhile.
    allows_other_threads: AtomicBool,
    /// Whether the tokio runtime of the test itself has work.
    story_pump: AtomicBool,
}

#[derive(Default)]
pub(crate) struct Woken {
    pub(crate) tasks: Vec<TaskId>,
    /// Whether the test's own future was woken. That future runs on no host.
    pub(crate) story: bool,
    /// Whether a task was spawned.
    pub(crate) has_new_work: bool,
}

impl Wakeups {
    pub(crate) fn take(&self, into: &mut Woken) {
        let mut woken = lock(&self.woken);
        into.tasks.append(&mut woken.tasks);
        into.story |= std::mem::take(&mut woken.story);
        into.has_new_work |= std::mem::take(&mut woken.has_new_work);
    }

    /// Returns whether the test's future was woken since the last call of `take`.
    pub(super) fn has_story_wakeup(&self) -> bool {
        lock(&self.woken).story
    }

    /// Makes the calling thread the only one that may call wakers. Others are reported by
    /// `outside`.
    pub(crate) fn pin_to_thread(&self) {
        let _is_set_already = self.home.set(thread::current().id());
    }

    /// Returns a description of the first wake-up from a foreign thread, if there was one.
    pub(crate) fn outside(&self) -> Option<&str> {
        self.outside.get().map(String::as_str)
    }

    /// Lets other threads call wakers during `wait`. The run stays deterministic if only one thread
    /// works at a time.
    pub(super) fn allow_other_threads<T>(&self, wait: impl FnOnce() -> T) -> T {
        self.allows_other_threads.store(true, Ordering::SeqCst);
        let done = wait();
        self.allows_other_threads.store(false, Ordering::SeqCst);
        done
    }

    /// Puts the woken tasks into an order that does not depend on the order of their wake-ups.
    pub(super) fn sort(&self) {
        lock(&self.woken).tasks.sort_by_key(|task| (task.slot, task.turn));
    }

    /// Records the wake-up if it is the first from a foreign thread. `who` names the woken task.
    fn check_thread(&self, who: impl FnOnce() -> String) {
        let Some(home) = self.home.get() else { return };
        let is_allowed = self.allows_other_threads.load(Ordering::SeqCst);
        if *home == thread::current().id() || is_allowed || ThreadTurn::is_held() {
            return;
        }

        self.outside
            .get_or_init(|| format!("{} was woken by a thread outside of the world", who()));
    }

    /// Wakes the executor's thread from `wait`. Skipped after `pin_to_thread`: that thread never
    /// waits, and each notification would cost a system call.
    fn notify(&self) {
        if self.home.get().is_none() {
            self.condvar.notify_one();
        }
    }

    /// Blocks the thread, in real time, until another thread wakes or spawns a task, or wakes the
    /// test.
    pub(crate) fn wait(&self) {
        let woken = lock(&self.woken);
        let is_quiet =
            |woken: &mut Woken| woken.tasks.is_empty() && !woken.story && !woken.has_new_work;
        drop(self.condvar.wait_while(woken, is_quiet).unwrap_or_else(PoisonError::into_inner));
    }

    /// Returns the waker of the test's own future.
    pub(crate) fn story(self: &Arc<Self>) -> Waker {
        Arc::new(StoryWaker(self.clone())).into()
    }

    /// Returns the waker for the test's tokio tasks. It does not wake the test's own future, which
    /// would then never count as stuck.
    pub(super) fn story_pump(self: &Arc<Self>) -> Waker {
        Arc::new(StoryPumpWaker(self.clone())).into()
    }

    /// Returns whether [`Wakeups::story_pump`] was woken since the last call.
    pub(super) fn take_story_pump(&self) -> bool {
        self.story_pump.swap(false, Ordering::SeqCst)
    }

    /// Wakes the executor because a task was spawned. It does not wake the test's future.
    pub(crate) fn wake_world(&self) {
        lock(&self.woken).has_new_work = true;
        self.notify();
    }

    pub(crate) fn wake_story(&self) {
        lock(&self.woken).story = true;
        self.notify();
    }
}

struct StoryWaker(Arc<Wakeups>);

impl Wake for StoryWaker {
    fn wake(self: Arc<Self>) {
        self.0.check_thread(|| "the test itself".into());
        self.0.wake_story();
    }
}

struct StoryPumpWaker(Arc<Wakeups>);

impl Wake for StoryPumpWaker {
    fn wake(self: Arc<Self>) {
        self.0.check_thread(|| "a tokio task of the test".into());
        self.0.story_pump.store(true, Ordering::SeqCst);
    }
}

/// The code that has spawned a task.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Origin {
    Driver(&'static Location<'static>),
    User(&'static Location<'static>),
    /// The [bridge](super::bridge), which spawns one task per process to run its tokio tasks.
    Pump,
}

struct TaskWaker {
    task: TaskId,
    host: HostId,
    origin: Origin,
    is_notified: AtomicBool,
    wakeups: Arc<Wakeups>,
}

impl TaskWaker {
    /// Returns a description of the task for error messages: its node and where it was spawned.
    fn name(&self) -> String {
        match self.origin {
            Origin::Driver(place) | Origin::User(place) => {
                format!("a task of host {}, started at {place},", self.host)
            }
            Origin::Pump => format!("a tokio task of host {}", self.host),
        }
    }
}

impl Wake for TaskWaker {
    fn wake(self: Arc<Self>) {
        self.wakeups.check_thread(|| self.name());
        if !self.is_notified.swap(true, Ordering::SeqCst) {
            lock(&self.wakeups.woken).tasks.push(self.task);
            self.wakeups.notify();
        }
    }
}

/// A weak handle of an unfinished user task, with its description. It is inspected after the whole
/// simulation has been dropped.
pub(crate) struct Unended(Weak<TaskWaker>, String);

impl Unended {
    /// Returns an error message if the task's waker is still alive. The task then waits for
    /// something outside the simulation.
    pub(crate) fn waits_outside(&self) -> Option<String> {
        if self.0.strong_count() == 0 {
            return None;
        }
        Some(format!("{} still waits for something outside of the world", self.1))
    }
}

/// A task that was taken out of its slot to be polled.
pub(crate) struct Running {
    pub(crate) id: TaskId,
    pub(crate) host: HostId,
    pub(crate) future: BoxFuture<()>,
    task_waker: Arc<TaskWaker>,
}

impl Running {
    /// Returns the waker for this poll. From now on, a wake-up queues the task again.
    pub(crate) fn begin(&self) -> Waker {
        self.task_waker.is_notified.store(false, Ordering::SeqCst);
        self.task_waker.clone().into()
    }
}

struct Task {
    host: HostId,
    /// The task's future, or `None` while it is being polled.
    future: Option<BoxFuture<()>>,
    polls: Polls,
    task_waker: Arc<TaskWaker>,
}

#[derive(Default)]
struct Slot {
    turn: u64,
    task: Option<Task>,
}

impl Slot {
    /// Returns the task `id`, unless it has ended.
    fn task_of(&mut self, id: TaskId) -> Option<&mut Task> {
        if self.turn == id.turn { self.task.as_mut() } else { None }
    }
}

/// All tasks of a simulation, and the queues of the woken ones.
pub(crate) struct Tasks {
    slots: Vec<Slot>,
    free: Vec<usize>,
    /// The queue of woken tasks of each host.
    queues: Vec<VecDeque<TaskId>>,
    /// The hosts with a non-empty queue, in the order in which they run next.
    turns: VecDeque<HostId>,
    wakeups: Arc<Wakeups>,
}

impl Tasks {
    pub(crate) fn new(hosts: usize, wakeups: Arc<Wakeups>) -> Self {
        Self {
            slots: Vec::new(),
            free: Vec::new(),
            queues: vec![VecDeque::new(); hosts],
            turns: VecDeque::new(),
            wakeups,
        }
    }

    /// Adds a task on `host`, and queues it for its first poll. Returns its id and its waker.
    pub(crate) fn spawn(
        &mut self,
        host: HostId,
        future: BoxFuture<()>,
        origin: Origin,
    ) -> (TaskId, Waker) {
        let slot = self.free.pop().unwrap_or_else(|| {
            self.slots.push(Slot::default());
            self.slots.len() - 1
        });
        let id = TaskId { slot, turn: self.slots[slot].turn };

        let task_waker = Arc::new(TaskWaker {
            task: id,
            host,
            origin,
            // The task is queued below, so a wake-up before its first poll must not queue it again.
            is_notified: AtomicBool::new(true),
            wakeups: self.wakeups.clone(),
        });
        let waker = task_waker.clone().into();

        self.slots[slot].task =
            Some(Task { host, future: Some(future), polls: Polls::default(), task_waker });
        self.enqueue(id);
        (id, waker)
    }

    pub(super) const fn has_ever_spawned(&self) -> bool {
        !self.slots.is_empty()
    }

    /// Appends a woken task to its host's queue, unless the task has ended.
    pub(crate) fn enqueue(&mut self, id: TaskId) {
        let Some(task) = self.slots[id.slot].task_of(id) else { return };
        let queue = &mut self.queues[task.host];
        if queue.is_empty() {
            self.turns.push_back(task.host);
        }
        queue.push_back(id);
    }

    /// Returns the next host in the rotation for which `runs` is true, and the length of its queue.
    pub(crate) fn next_host(&self, runs: impl Fn(HostId) -> bool) -> Option<(HostId, usize)> {
        let host = self.turns.iter().copied().find(|&host| runs(host))?;
        Some((host, self.queues[host].len()))
    }

    /// Takes the task at index `place` out of the queue of `host` to poll it, and moves the host to
    /// the end of the rotation. Returns `None` if the task has ended.
    pub(crate) fn begin(&mut self, host: HostId, place: usize, now: SimTime) -> Option<Running> {
        let queue = &mut self.queues[host];
        let id = queue.remove(place);
        self.turns.retain(|&other| other != host);
        if !queue.is_empty() {
            self.turns.push_back(host);
        }

        // A task may have ended after it was queued.
        let id = id?;
        let task = self.slots[id.slot].task_of(id)?;
        task.polls.record(now);
        let future = task.future.take()?;
        Some(Running { id, host, future, task_waker: task.task_waker.clone() })
    }

    /// Stores a pending task again after a poll. If the task was killed meanwhile, returns its
    /// future for the caller to drop.
    pub(crate) fn keep(&mut self, running: Running) -> Option<BoxFuture<()>> {
        let Some(task) = self.slots[running.id.slot].task_of(running.id) else {
            return Some(running.future);
        };
        task.future = Some(running.future);
        None
    }

    /// Frees the slot of a finished task.
    pub(crate) fn end(&mut self, id: TaskId) {
        let slot = &mut self.slots[id.slot];
        if slot.turn == id.turn && slot.task.take().is_some() {
            slot.turn += 1;
            self.free.push(id.slot);
        }
    }

    /// Removes all tasks of `host`, and returns their futures. Drop those only when no lock is
    /// held.
    pub(crate) fn kill(&mut self, host: HostId) -> Vec<BoxFuture<()>> {
        let mut killed = Vec::new();
        for (slot, entry) in self.slots.iter_mut().enumerate() {
            if entry.task.as_ref().is_some_and(|task| task.host == host) {
                entry.turn += 1;
                killed.extend(entry.task.take().and_then(|task| task.future));
                self.free.push(slot);
            }
        }

        self.queues[host].clear();
        self.turns.retain(|&other| other != host);
        killed
    }

    /// Returns the unfinished tasks that user code has spawned on nodes.
    pub(crate) fn of_users(&self) -> Vec<Unended> {
        let wakers = self.unfinished().map(|task| &task.task_waker);
        let of_users = wakers.filter(|task_waker| matches!(task_waker.origin, Origin::User(_)));
        of_users.map(|task_waker| Unended(Arc::downgrade(task_waker), task_waker.name())).collect()
    }

    /// Returns the same tasks as [`Tasks::of_users`], for the report of a stuck test.
    pub(super) fn waiting(&self) -> Vec<WaitingTask> {
        let mut waiting = Vec::new();
        for task in self.unfinished() {
            if let Origin::User(spawned_at) = task.task_waker.origin {
                waiting.push(WaitingTask { host: Some(task.host), spawned_at, polls: task.polls });
            }
        }
        waiting
    }

    /// Returns the host of a spinning task that the driver or the cluster has spawned.
    pub(super) fn find_spinning_of_driver(&self, now: SimTime) -> Option<HostId> {
        let is_of_driver = |task: &Task| matches!(task.task_waker.origin, Origin::Driver(_));
        let spinning =
            self.unfinished().find(|task| is_of_driver(task) && task.polls.spins(now))?;
        Some(spinning.host)
    }

    /// Returns a description of each unfinished task on `host`, except the pump, which never ends.
    pub(crate) fn names_of(&self, host: HostId) -> Vec<String> {
        let on_host = self.unfinished().filter(|task| task.host == host);
        let named = on_host.filter(|task| task.task_waker.origin != Origin::Pump);
        named.map(|task| task.task_waker.name()).collect()
    }

    fn unfinished(&self) -> impl Iterator<Item = &Task> {
        self.slots.iter().filter_map(|slot| slot.task.as_ref())
    }
}
