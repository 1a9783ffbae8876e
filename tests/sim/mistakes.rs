//! Mistakes in users' tests, and the message for each. A failure is reported even if it does not
//! repeat, and a run that depends on anything but its seed fails.

use std::future::{pending, poll_fn};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::task::Poll;
use std::time::Duration;

use chinwag::error::AddServiceError;
use chinwag::{Node, View, message, service};
use chinwag_sim::{World, check, secs};
use chinwag_tests::cases::{case, check_cases};
use chinwag_tests::reports::{assert_says, is_replay, nothing, replay, report};

/// The hints that every report of a nondeterministic run must contain.
const LOOK_FOR: [&str; 6] = [
    "`chinwag::sim::simulate_system!()",
    "Something outside of the seed changes the run",
    "the order of a HashMap",
    "the real clock",
    "threads",
    "keeps state from one run to the next",
];

#[message(name = "first", reply = u64)]
struct First;

/// A service that answers with the result of its function.
struct Board(Box<dyn Fn() -> u64 + Send + Sync>);

#[service(name = "board")]
impl Board {
    async fn first(&self, _: View<First>) -> u64 {
        (self.0)()
    }
}

/// Starts two nodes whose service answers with `number()`, and returns the result of one call.
async fn ask<F: Fn() -> u64 + Send + Sync + Clone + 'static>(world: World, number: F) -> u64 {
    let boot = move |node: &Node| node.add_service(Board(Box::new(number.clone())));
    let nodes = world.cluster(2, boot).await;
    world.run_for(secs(1)).await;
    nodes[0].client::<Board>(2).call(&First).await.expect("answered").to_native()
}

/// Only the first or only the second run of the seed fails. `check` must still report the failure.
#[test]
fn a_failure_that_comes_once_is_not_swallowed() {
    for runs_before in [0, 1] {
        let runs = AtomicU64::new(0);
        let text = report(0..1, |world| {
            let is_chosen = runs.fetch_add(1, Ordering::SeqCst) == runs_before;
            async move {
                world.cluster(2, nothing).await;
                world.run_for(secs(1)).await;
                assert!(!is_chosen, "failed by chance");
            }
        });
        assert_says(
            &text,
            &["seed 0 fails: test: failed by chance", "It failed once and not again"],
        );
        assert_says(&text, &["mistakes.rs:", "SIM_SEEDS=0..1 SIM_TWICE=all cargo test"]);
        assert_says(&text, &LOOK_FOR);
    }
}

/// The story fails in its first four runs, and then passes during shrinking.
#[test]
fn a_failure_that_goes_while_it_is_made_small_is_not_swallowed() {
    let runs = AtomicU64::new(0);
    let text = report(0..1, |world| {
        let fails = runs.fetch_add(1, Ordering::SeqCst) < 4;
        async move {
            world.cluster(2, nothing).await;
            world.at(secs(1)).lasting(secs(1)).loss(0.5);
            world.run_for(secs(4)).await;
            assert!(!fails, "failed for a while");
        }
    });
    assert_says(&text, &["seed 0 fails: test: failed for a while"]);
    assert_says(&text, &["It failed again in 2 of 3 more runs of the seed"]);
    assert_says(&text, &LOOK_FOR);
}

#[test]
fn the_order_of_a_hash_map_is_found() {
    #[expect(clippy::disallowed_types, reason = "the mistake that this test is about")]
    let number = || {
        let names: std::collections::HashMap<u64, u64> =
            (1..=1_000).map(|name| (name, name)).collect();
        names.into_keys().next().expect("it holds a thousand")
    };
    let text = report(0..1, |world| async move {
        ask(world, number).await;
    });
    assert_says(&text, &["seed 0 fails: determinism: two runs of this seed were not the same"]);
    assert_says(&text, &["Two runs of the seed parted:", "the last event that both runs have: {"]);
    assert_says(&text, &["the next event of one run: {", "the next event of the other: {"]);
    assert_says(&text, &LOOK_FOR);
}

#[test]
fn the_real_clock_is_found() {
    #[expect(clippy::disallowed_types, reason = "the mistake that this test is about")]
    #[expect(clippy::disallowed_methods, reason = "the mistake that this test is about")]
    let text = {
        let begun = std::time::Instant::now();
        let number =
            move || u64::try_from(begun.elapsed().as_nanos()).expect("the test is not so old");
        report(0..1, |world| async move {
            ask(world, number).await;
        })
    };
    assert_says(&text, &["seed 0 fails: determinism"]);
    assert_says(&text, &LOOK_FOR);
}

#[test]
fn a_counter_that_outlives_a_run_is_found() {
    let counter = Arc::new(AtomicU64::new(0));
    let text = report(0..1, |world| {
        let counter = counter.clone();
        async move {
            ask(world, move || counter.fetch_add(1, Ordering::SeqCst)).await;
        }
    });
    assert_says(&text, &["seed 0 fails: determinism"]);
    assert_says(&text, &LOOK_FOR);
}

/// Returns a future that a real thread completes.
fn of_a_thread() -> impl Future<Output = ()> + Send {
    let mut is_begun = false;
    let is_done = Arc::new(AtomicU64::new(0));
    poll_fn(move |cx| {
        if is_done.load(Ordering::SeqCst) > 0 {
            return Poll::Ready(());
        }
        if !is_begun {
            is_begun = true;
            let (waker, is_done) = (cx.waker().clone(), is_done.clone());
            #[expect(clippy::disallowed_methods, reason = "the mistake that this test is about")]
            std::thread::spawn(move || {
                is_done.store(1, Ordering::SeqCst);
                waker.wake();
            })
            .join()
            .expect("the thread ends");
        }
        Poll::Pending
    })
}

#[test]
fn a_task_that_another_thread_wakes_fails_the_run() {
    let line = line!() + 4;
    let text = report(0..1, |world| async move {
        let nodes = world.cluster(2, nothing).await;
        world.run_for(secs(1)).await;
        nodes[0].spawn(of_a_thread());
        world.run_for(secs(1)).await;
    });
    assert_says(&text, &["seed 0 fails: outside: ", "was woken by a thread outside of the world"]);
    assert_says(&text, &["a task of host 0", &format!("mistakes.rs:{line}:")]);
}

/// The thread outlasts the run, so it never wakes the task. The simulator must detect the wait.
#[test]
fn a_task_that_waits_for_something_outside_fails_the_run() {
    let (end, is_over) = std::sync::mpsc::channel::<()>();
    let is_over = Arc::new(std::sync::Mutex::new(is_over));
    let line = line!() + 6;
    let text = report(0..1, |world| {
        let is_over = is_over.clone();
        async move {
            let nodes = world.cluster(2, nothing).await;
            world.run_for(secs(1)).await;
            nodes[1].spawn(poll_fn(move |cx| {
                let (waker, is_over) = (cx.waker().clone(), is_over.clone());
                #[expect(clippy::disallowed_methods, reason = "the mistake of this test")]
                std::thread::spawn(move || {
                    let _ = is_over.lock().expect("no thread panics").recv();
                    waker.wake();
                });
                Poll::Pending
            }));
            world.run_for(secs(1)).await;
        }
    });
    drop(end);
    let says = "still waits for something outside of the world";
    assert_says(&text, &["seed 0 fails: outside: a task of host 1", says]);
    assert_says(&text, &[&format!("mistakes.rs:{line}:")]);
}

/// At the end of a run, a task may still wait for a simulated event, or be pending for ever.
#[test]
fn a_task_that_waits_for_something_in_the_world_fails_nothing() {
    check(0..2, |world| async move {
        let nodes = world.cluster(3, nothing).await;
        let slot = Arc::new(std::sync::Mutex::new(None));
        let kept = slot.clone();
        nodes[0].spawn(poll_fn(move |cx| {
            *kept.lock().expect("no thread panics") = Some(cx.waker().clone());
            Poll::Pending
        }));
        nodes[0].spawn(pending());
        nodes[1].spawn(nodes[1].sleep(secs(3_600)));
        let own = nodes[2].clone();
        nodes[2].spawn(async move {
            own.sleep(secs(3_600)).await;
            drop(slot);
        });
        let mut watch = nodes[1].watch();
        nodes[1].spawn(async move { while watch.next().await.is_some() {} });
        world.run_for(secs(5)).await;
    });
}

#[test]
fn a_story_that_another_thread_wakes_fails_the_run() {
    let text = report(0..1, |world| async move {
        world.cluster(2, nothing).await;
        of_a_thread().await;
        world.run_for(secs(1)).await;
    });
    assert_says(&text, &["seed 0 fails: outside: the test itself was woken by a thread outside"]);
}

#[test]
#[ignore = "slow"]
fn a_story_that_waits_in_vain_fails_the_run() {
    let text = report(0..1, |world| async move {
        world.cluster(1, nothing).await;
        pending::<()>().await;
    });
    assert_says(&text, &["seed 0 fails: test: the test waits for something that does not happen"]);
}

/// A story cannot use the timers and sockets of a tokio runtime that surrounds `check`.
#[test]
fn a_timer_of_tokio_fails_the_run_inside_of_tokio_too() {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    runtime.expect("a runtime").block_on(async {
        let text = report(0..1, |world| async move {
            let nodes = world.cluster(2, nothing).await;
            nodes[1].spawn(async { tokio::time::sleep(Duration::from_millis(1)).await });
            world.run_for(secs(1)).await;
        });
        assert_says(&text, &["seed 0 fails: ", "there is no reactor running"]);
        let text = report(0..1, |world| async move {
            world.cluster(2, nothing).await;
            drop(tokio::net::UdpSocket::bind("127.0.0.1:0").await);
        });
        assert_says(&text, &["seed 0 fails: ", "there is no reactor running"]);
    });
}

/// A panic in `boot` is reported like one in the story, with its message, location and seed.
#[test]
fn a_panic_in_what_starts_a_node_is_reported() {
    let text = report(0..1, |world| async move {
        let boot = |_: &Node| -> Result<(), AddServiceError> { panic!("no such table") };
        world.cluster(2, boot).await;
    });
    let parts =
        ["seed 0 fails: test: no such table", "mistakes.rs:", "repeat it with: SIM_REPLAY=0"];
    assert_says(&text, &parts);
}

/// A service that panics when it is dropped.
struct Unclean;

#[service(name = "unclean")]
impl Unclean {}

impl Drop for Unclean {
    fn drop(&mut self) {
        panic!("its file is still open");
    }
}

/// The service panics in its destructor, after the story has passed.
#[test]
fn a_panic_of_a_services_end_is_reported() {
    let text = report(0..1, |world| async move {
        let boot = |node: &Node| match node.id().get() {
            1 => node.add_service(Unclean),
            _ => Ok(()),
        };
        world.cluster(2, boot).await;
        world.run_for(secs(1)).await;
    });
    assert_says(&text, &["seed 0 fails: test: its file is still open", "mistakes.rs:"]);
}

/// The warnings bypass the test harness's output capture, so the test runs itself in a child
/// process to read them.
#[test]
fn a_fault_that_cannot_happen_gets_a_warning() {
    #[derive(Clone, Copy)]
    struct Setup {
        warning: &'static str,
        schedule: fn(&World),
    }

    let cases = [
        case(
            "after the end",
            [0],
            Setup {
                warning: "at 100s never begins, because the run ends first",
                schedule: |world| world.at(secs(100)).kill(0),
            },
        ),
        case(
            "after the calm",
            [1],
            Setup {
                warning: "because `calm` ends all faults first",
                schedule: |world| {
                    world.at(world.now() + secs(1)).kill(0);
                    _ = world.calm();
                },
            },
        ),
        case(
            "in the past",
            [2],
            Setup {
                warning: "at 0ns is in the past",
                schedule: |world| world.at(secs(0)).pause(1),
            },
        ),
        case(
            "a loss above 1",
            [3],
            Setup { warning: "`loss 5` at", schedule: |world| world.now_goes_wrong().loss(5.0) },
        ),
        case(
            "sides that overlap",
            [4],
            Setup {
                warning: "has a host on both sides",
                schedule: |world| world.now_goes_wrong().partition([0, 1], [1]),
            },
        ),
        case(
            "an unknown host",
            [5],
            Setup {
                warning: "names a host that does not exist",
                schedule: |world| world.now_goes_wrong().partition([0], [1, 2]),
            },
        ),
        case(
            "no mistake",
            [6],
            Setup { warning: "", schedule: |world| world.now_goes_wrong().partition([0], [1]) },
        ),
    ];

    if is_replay() {
        return check_cases(0..1, &cases, |world, setup| async move {
            world.cluster(2, nothing).await;
            (setup.schedule)(&world);
            world.run_for(secs(2)).await;
        });
    }
    for case in cases {
        let warning = case.value.warning;
        let text = replay(&case.seeds[0].to_string());
        assert_says(&text, &[warning, "did not fail"]);
        assert_eq!(text.matches("warning: ").count(), usize::from(!warning.is_empty()), "{text}");
    }
}
