//! A model check of the driver's `TaskWaker` and `WaitList`:
//! `cargo test -p chinwag-wakers --features ecosystem`.
//!
//! Their source file is compiled here with loom's mutex and atomics, and loom runs each test in
//! every interleaving of its threads with up to three preemptions. A wake-up is lost if all threads
//! have ended, and a task has neither seen their changes nor been woken.

#[expect(dead_code, reason = "`first_of` involves no threads")]
#[path = "../src/base/sync.rs"]
mod sync;

mod primitives {
    pub(crate) use loom::sync::atomic::AtomicBool;
    pub(crate) use loom::sync::{Mutex, MutexGuard};
}

use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::task::{Wake, Waker};

use loom::sync::Mutex;
use loom::sync::atomic::AtomicUsize;
use loom::thread::{self, JoinHandle};

use self::sync::{TaskWaker, WaitList, lock};

/// Records a wake-up. Its flag is hidden from loom, so that it adds no synchronisation.
#[derive(Default)]
struct Woken(AtomicBool);

impl Wake for Woken {
    fn wake(self: Arc<Self>) {
        self.0.store(true, Relaxed);
    }
}

/// A task, as an executor sees it.
struct Task {
    woken: Arc<Woken>,
    waker: Waker,
}

impl Task {
    fn new() -> Self {
        let woken = Arc::<Woken>::default();
        Self { waker: woken.clone().into(), woken }
    }

    /// Starts a poll, which uses up all earlier wake-ups, and returns the waker for it.
    fn poll(&self) -> &Waker {
        self.woken.0.store(false, Relaxed);
        &self.waker
    }

    fn assert_woken_unless(&self, has_seen_all: bool) {
        assert!(has_seen_all || self.woken.0.load(Relaxed), "a wake-up is lost");
    }
}

/// The primitives under test, and two counters of the changes that tasks wait for.
#[derive(Default)]
struct Shared {
    task_waker: TaskWaker,
    list: WaitList,
    /// Accessed with `Relaxed`, so that only the code under test makes a change visible.
    changes: AtomicUsize,
    locked_changes: Mutex<usize>,
}

impl Shared {
    fn spawn(self: &Arc<Self>, work: impl FnOnce(&Self) + 'static) -> JoinHandle<()> {
        let shared = self.clone();
        thread::spawn(move || work(&shared))
    }

    fn change_and_wake(&self) {
        self.changes.fetch_add(1, Relaxed);
        self.task_waker.wake();
    }

    /// Checks that a race has not disabled the later wake-ups of `task`.
    fn assert_can_wake(&self, task: &Task) {
        self.task_waker.wake();
        task.assert_woken_unless(false);
    }

    fn change_and_wake_all(&self) {
        self.changes.fetch_add(1, Relaxed);
        self.list.wake_all();
    }
}

fn model(test: impl Fn(Arc<Shared>, Task) + Send + Sync + 'static) {
    let mut model = loom::model::Builder::new();
    // Three threads have too many interleavings without a bound. `LOOM_MAX_PREEMPTIONS` raises it.
    model.preemption_bound.get_or_insert(3);
    model.check(move || test(Arc::default(), Task::new()));
}

fn join(threads: impl IntoIterator<Item = JoinHandle<()>>) {
    threads.into_iter().for_each(|thread| thread.join().expect("it does not panic"));
}

#[test]
fn a_task_misses_no_change_of_two_threads() {
    model(|shared, task| {
        let threads = [(); 2].map(|()| shared.spawn(Shared::change_and_wake));
        shared.task_waker.begin(task.poll());
        shared.task_waker.begin(task.poll());
        let seen = shared.changes.load(Relaxed);
        join(threads);
        task.assert_woken_unless(seen == 2);
        shared.assert_can_wake(&task);
    });
}

#[test]
fn a_task_is_woken_through_its_latest_waker() {
    model(|shared, task| {
        let thread = shared.spawn(Shared::change_and_wake);
        shared.task_waker.begin(Waker::noop());
        shared.task_waker.begin(task.poll());
        let seen = shared.changes.load(Relaxed);
        join([thread]);
        task.assert_woken_unless(seen == 1);
        shared.assert_can_wake(&task);
    });
}

#[test]
fn a_task_misses_no_change_under_a_mutex() {
    let ways: [fn(&Shared); 2] = [
        |shared| {
            *lock(&shared.locked_changes) += 1;
            shared.task_waker.wake_after_unlock();
        },
        |shared| {
            let mut changes = lock(&shared.locked_changes);
            *changes += 1;
            let is_notified = shared.task_waker.is_notified();
            drop(changes);
            if !is_notified {
                shared.task_waker.wake();
            }
        },
    ];
    for change in ways {
        model(move |shared, task| {
            // `mute` marks the task as notified. The other thread could read that stale value after
            // `begin`, and skip its wake-up.
            shared.task_waker.mute();
            let thread = shared.spawn(move |shared| (0..2).for_each(|_| change(shared)));
            shared.task_waker.begin(task.poll());
            shared.task_waker.begin(task.poll());
            let seen = *lock(&shared.locked_changes);
            join([thread]);
            task.assert_woken_unless(seen == 2);
            shared.assert_can_wake(&task);
        });
    }
}

#[test]
fn a_task_misses_no_change_while_it_is_muted() {
    model(|shared, task| {
        let thread = shared.spawn(Shared::change_and_wake);
        shared.task_waker.begin(task.poll());
        shared.task_waker.mute();
        shared.task_waker.begin(task.poll());
        let seen = shared.changes.load(Relaxed);
        join([thread]);
        task.assert_woken_unless(seen == 1);
        shared.assert_can_wake(&task);
    });
}

#[test]
fn a_waiter_misses_no_change_while_another_comes_and_goes() {
    model(|shared, task| {
        let threads = [
            shared.spawn(|shared| (0..2).for_each(|_| shared.change_and_wake_all())),
            shared.spawn(|shared| shared.list.registration().register(Waker::noop())),
        ];
        let mut registration = shared.list.registration();
        registration.register(Waker::noop());
        registration.register(task.poll());
        let seen = shared.changes.load(Relaxed);
        join(threads);
        task.assert_woken_unless(seen == 2);
        drop(registration);
        assert_eq!(shared.list.len(), 0, "a waker has outlived its registration");
    });
}

#[test]
fn a_waiter_is_woken_by_its_key() {
    model(|shared, task| {
        let key = shared.list.insert(None, Waker::noop());
        let thread = shared.spawn(move |shared| {
            shared.changes.fetch_add(1, Relaxed);
            shared.list.wake(key);
        });
        shared.list.insert(Some(key), task.poll());
        let seen = shared.changes.load(Relaxed);
        join([thread]);
        task.assert_woken_unless(seen == 1);
    });
}
