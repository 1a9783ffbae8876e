//! A program ends when its `main` returns, whatever its tasks repeat.
//!
//! These cases drop their host, so they run with [`run_ending`](crate::run_ending).

use std::cell::Cell;
use std::mem::DropGuard;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, mpsc};
use std::task::Waker;
use std::time::Duration;

use crate::Host;
use crate::guests::guest;
use crate::loops::Loop;
use crate::patient_nodes::cluster;
use crate::tools::{Tally, poll_with, spawn};

/// Starts a new host at each call.
pub type MakeHost<'a> = &'a dyn Fn() -> Box<dyn Host>;

/// The looping tasks on each node.
const TASKS: usize = 20;

/// The real time in which a woken task must run or be dropped.
const TASK_ENDS_WITHIN: Duration = Duration::from_secs(20);

/// Wakes a task after its host was dropped. An executor that has ended must have dropped the task,
/// and a global one must run it. Neither may do so inside the waker.
pub fn a_task_runs_or_is_dropped_after_its_host_has_ended(make: MakeHost<'_>) {
    thread_local! {
        static IS_WAKING: Cell<bool> = const { Cell::new(false) };
    }
    let host = make();
    let steps = Arc::new(Tally::default());
    let own_steps = steps.clone();
    let (sender, dropped) = mpsc::channel::<bool>();
    host.runtime().spawn(Box::pin(async move {
        // Sends at its drop whether that happens inside the waker.
        let _guard = DropGuard::new(sender, |sender| _ = sender.send(IS_WAKING.get()));
        own_steps.add();
        own_steps.reaches(2).await;
    }));
    host.block_on(Box::pin(steps.reaches(1)));
    drop(host);
    IS_WAKING.set(true);
    steps.add();
    IS_WAKING.set(false);
    let Ok(was_in_waker) = dropped.recv_timeout(TASK_ENDS_WITHIN) else {
        panic!("a task has leaked: a runtime that ends must drop its tasks");
    };
    assert!(!was_in_waker, "a waker has dropped its task: the runtime must do that when it ends");
}

/// Checks that a timer with a far deadline is never ready at two polls in a row, whether or not it
/// is reset between them.
pub fn a_timer_yields_after_its_runtime_has_ended(make: MakeHost<'_>) {
    let host = make();
    let runtime = host.runtime();
    // An adapter may notice the end of its runtime by the drop of a task that waits.
    runtime.spawn(Box::pin(std::future::pending()));
    host.block_on(Box::pin(spawn(&*runtime, async {})));
    let mut timer = runtime.timer();
    drop(host);
    let mut was_ready = true;
    for poll in 0..12 {
        if poll % 3 == 0 {
            timer.reset(runtime.now().mono + Duration::from_hours(1));
        }
        let is_ready = poll_with(Waker::noop(), |cx| timer.poll_expired(cx)).is_ready();
        assert!(!(is_ready && was_ready), "the timer expires without a yield, at poll {poll}");
        was_ready = is_ready;
    }
}

/// Drops the host while twenty tasks on each of three nodes repeat sleeps, calls and watches, and a
/// guest follows the members. The drop must return.
pub fn a_program_with_looping_tasks_ends(make: MakeHost<'_>) {
    // Whether a task is being polled at the end of its runtime is a matter of chance.
    for _ in 0..3 {
        let host = make();
        let has_ended = Arc::new(AtomicBool::new(false));
        host.block_on(Box::pin(start_loops(&*host, &has_ended)));
        drop(host);
        // A global executor outlives its host, and would keep the tasks.
        has_ended.store(true, Ordering::SeqCst);
    }
}

async fn start_loops(host: &dyn Host, has_ended: &Arc<AtomicBool>) {
    let nodes = cluster(host, 3).await;
    let begun = Arc::new(Tally::default());
    let guest = guest(host, &[&nodes[0].0]).await.expect("connected");
    let kinds = Loop::ON_TIMERS.into_iter().chain(Loop::ON_NODES).cycle();
    for (node, _) in &nodes {
        for (number, kind) in kinds.clone().take(TASKS).enumerate() {
            let own = node.clone();
            let guest = guest.clone();
            let begun = begun.clone();
            let has_ended = has_ended.clone();
            let task = async move {
                begun.add();
                let looping = kind.run(&own, &guest, || !has_ended.load(Ordering::SeqCst));
                looping.await;
                // The other tasks may wait for the node, and keep it alive.
                own.abort();
                guest.shutdown().await;
            };
            // Each kind runs once as a task of the node, and once as a task of the program.
            if number < TASKS / 2 {
                node.spawn(task);
            } else {
                host.runtime().spawn(Box::pin(task));
            }
        }
    }
    begun.reaches(nodes.len() * TASKS).await;
}
