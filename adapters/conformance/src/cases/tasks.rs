//! Tasks and their wake-ups.

use std::cell::Cell;
use std::future::poll_fn;
use std::mem::DropGuard;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, mpsc};
use std::task::{Poll, Waker};
use std::time::Duration;

use chinwag::Runtime;
use futures_lite::future::{yield_now, zip};

use crate::Host;
use crate::tools::{Tally, spawn};

/// The time for which a task may keep another from running, on the runtime's clock.
const STARVES_MAX: Duration = Duration::from_secs(30);

/// Runs a chain of 100 tasks, each spawned by the previous one.
pub async fn tasks_spawn_tasks(host: &dyn Host) {
    fn generation(runtime: &Arc<dyn Runtime>, left: usize, ended: Arc<Tally>) {
        let own = runtime.clone();
        runtime.spawn(Box::pin(async move {
            if left > 1 {
                generation(&own, left - 1, ended.clone());
            }
            ended.add();
        }));
    }
    let ended = Arc::new(Tally::default());
    generation(&host.runtime(), 100, ended.clone());
    ended.reaches(100).await;
}

/// `spawn` must not poll the task, so that callers can hold a lock around it.
pub async fn a_task_is_not_polled_inside_spawn(host: &dyn Host) {
    thread_local! {
        static IS_SPAWNING: Cell<bool> = const { Cell::new(false) };
    }
    let runtime = host.runtime();
    let own = runtime.clone();
    // This runs once outside a task and once inside one.
    let spawns = move || {
        IS_SPAWNING.set(true);
        let inside = spawn(&*own, async { IS_SPAWNING.get() });
        IS_SPAWNING.set(false);
        inside
    };
    assert!(!spawns().await, "polled by whoever spawned it");
    let inside = spawn(&*runtime, async move { spawns().await });
    assert!(!inside.await, "polled by the task that spawned it");
}

/// A channel for one value. `put` waits while it is full, and `take` while it is empty.
#[derive(Default)]
struct Slot(Mutex<(Option<u32>, Option<Waker>)>);

impl Slot {
    async fn put(&self, value: u32) {
        self.turn(|slot| slot.is_none().then(|| *slot = Some(value))).await;
    }

    async fn take(&self) -> u32 {
        self.turn(Option::take).await
    }

    async fn turn<T>(&self, mut attempt: impl FnMut(&mut Option<u32>) -> Option<T>) -> T {
        poll_fn(|cx| {
            let mut slot = self.0.lock().expect("nobody panics with it");
            let Some(done) = attempt(&mut slot.0) else {
                slot.1 = Some(cx.waker().clone());
                return Poll::Pending;
            };
            let other = slot.1.take();
            drop(slot);
            other.into_iter().for_each(Waker::wake);
            Poll::Ready(done)
        })
        .await
    }
}

/// Two tasks hand each other ten thousand values through one slot: a single lost wake-up stops
/// both.
pub async fn no_wake_up_is_lost(host: &dyn Host) {
    const COUNT: u32 = 10_000;
    let runtime = host.runtime();
    let slot = Arc::new(Slot::default());
    let putter = slot.clone();
    let taker = slot;
    let puts = spawn(&*runtime, async move {
        for value in 0..COUNT {
            putter.put(value).await;
        }
    });
    let takes = spawn(&*runtime, async move {
        for value in 0..COUNT {
            if taker.take().await != value {
                return false;
            }
        }
        true
    });
    assert!(zip(puts, takes).await.1, "each once, in order");
}

/// Other tasks still run while one task wakes itself at every poll.
pub async fn a_task_that_is_always_ready_starves_nobody(host: &dyn Host) {
    let runtime = host.runtime();
    let own = runtime.clone();
    let busy = spawn(&*runtime, async move {
        let has_run = Arc::new(AtomicBool::new(false));
        let signal = has_run.clone();
        own.spawn(Box::pin(async move { signal.store(true, Ordering::SeqCst) }));
        let deadline = own.now().mono + STARVES_MAX;
        while !has_run.load(Ordering::SeqCst) && own.now().mono < deadline {
            yield_now().await;
        }
        has_run.load(Ordering::SeqCst)
    });
    assert!(
        busy.await,
        "a task that wakes itself has starved another for {STARVES_MAX:?}: queue a woken task \
         behind those that are ready"
    );
}

/// After a task panics, other tasks keep running and new ones can be spawned.
pub async fn a_task_that_panics_ends_alone(host: &dyn Host) {
    let runtime = host.runtime();
    let dropped = Arc::new(Tally::default());
    let go_on = Arc::new(Tally::default());
    let waiting = go_on.clone();
    let other = spawn(&*runtime, async move { waiting.reaches(1).await });
    let guard = DropGuard::new(dropped.clone(), |dropped| dropped.add());
    runtime.spawn(Box::pin(async move {
        let _guard = guard;
        yield_now().await;
        panic!("on purpose");
    }));
    dropped.reaches(1).await;
    go_on.add();
    other.await;
    assert_eq!(spawn(&*runtime, async { 7 }).await, 7);
}

/// A thread outside the runtime can wake a task.
#[expect(clippy::disallowed_methods, reason = "a thread that no runtime knows")]
pub async fn a_task_is_woken_from_another_thread(host: &dyn Host) {
    let runtime = host.runtime();
    let tally = Arc::new(Tally::default());
    let (wanted, hears) = mpsc::channel();
    let signal = tally.clone();
    let counted = tally;
    let stranger = std::thread::spawn(move || hears.iter().for_each(|()| signal.add()));
    let counts = spawn(&*runtime, async move {
        for count in 1..=1_000 {
            if wanted.send(()).is_err() {
                return false;
            }
            counted.reaches(count).await;
        }
        true
    });
    assert!(counts.await, "the stranger listens to the end");
    stranger.join().expect("no panic");
}
