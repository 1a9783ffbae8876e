//! Timers and the monotonic clock.

use std::sync::Arc;
use std::task::{Poll, Waker};
use std::time::Duration;

use chinwag::protocol::time::Instant;
use futures_lite::future::zip;

use crate::Host;
use crate::tools::{Tally, expired, poll_with, sleep_until, spawn};

const SOON: Duration = Duration::from_millis(20);
const LATER: Duration = Duration::from_millis(100);
/// A delay longer than a case's time limit, so a timer that ignores a reset fails the case.
const NEVER: Duration = Duration::from_hours(1);

/// A timer is pending before its deadline, and then ready at every poll until it is disarmed.
pub async fn a_timer_fires_when_its_time_has_come_and_stays_so(host: &dyn Host) {
    let runtime = host.runtime();
    let mut timer = runtime.timer();
    for _ in 0..2 {
        let deadline = runtime.now().mono + SOON;
        timer.reset(deadline);
        expired(&mut *timer).await;
        assert!(runtime.now().mono >= deadline, "it is never early");
        for _ in 0..3 {
            assert!(
                poll_with(Waker::noop(), |cx| timer.poll_expired(cx)).is_ready(),
                "it stays so"
            );
        }
    }
    timer.reset(Instant::FAR_FUTURE);
    assert!(poll_with(Waker::noop(), |cx| timer.poll_expired(cx)).is_pending(), "disarmed");
}

/// The earlier deadline applies even if the timer was already polled with the later one.
pub async fn a_timer_can_be_moved_earlier(host: &dyn Host) {
    let runtime = host.runtime();
    let mut timer = runtime.timer();
    timer.reset(runtime.now().mono + NEVER);
    let woken = Arc::new(Tally::default());
    assert_eq!(poll_with(&woken.into(), |cx| timer.poll_expired(cx)), Poll::Pending);
    let deadline = runtime.now().mono + SOON;
    timer.reset(deadline);
    expired(&mut *timer).await;
    assert!(runtime.now().mono >= deadline, "it is never early");
}

/// The timer must not fire at its original deadline.
pub async fn a_timer_can_be_moved_later(host: &dyn Host) {
    let runtime = host.runtime();
    let mut timer = runtime.timer();
    timer.reset(runtime.now().mono + SOON);
    let _is_armed = poll_with(Waker::noop(), |cx| timer.poll_expired(cx));
    let deadline = runtime.now().mono + LATER;
    timer.reset(deadline);
    expired(&mut *timer).await;
    assert!(runtime.now().mono >= deadline, "it is never early");
}

/// Checks that a timer fires however far in the past its deadline is.
pub async fn a_deadline_in_the_past_has_come(host: &dyn Host) {
    let runtime = host.runtime();
    sleep_until(&*runtime, runtime.now().mono + SOON).await;
    for deadline in [Instant::ZERO, runtime.now().mono] {
        sleep_until(&*runtime, deadline).await;
    }
}

/// Covers a new timer, a disarmed one, and one with a deadline in the far future.
pub async fn a_timer_without_a_deadline_never_fires(host: &dyn Host) {
    let runtime = host.runtime();
    let mut fresh = runtime.timer();
    let mut disarmed = runtime.timer();
    let mut far = runtime.timer();
    disarmed.reset(runtime.now().mono + SOON);
    let _is_armed = poll_with(Waker::noop(), |cx| disarmed.poll_expired(cx));
    disarmed.reset(Instant::FAR_FUTURE);
    far.reset(Instant::from_nanos(Instant::FAR_FUTURE.as_nanos() - 1));
    for wait in [Duration::ZERO, LATER] {
        sleep_until(&*runtime, runtime.now().mono + wait).await;
        for timer in [&mut fresh, &mut disarmed, &mut far] {
            assert!(poll_with(Waker::noop(), |cx| timer.poll_expired(cx)).is_pending());
        }
    }
}

/// A timer wakes the waker of its latest poll, so that it can move between tasks.
pub async fn the_latest_waker_is_woken(host: &dyn Host) {
    let runtime = host.runtime();
    let old = Arc::new(Tally::default());
    let new = Arc::new(Tally::default());
    let mut timer = runtime.timer();
    timer.reset(runtime.now().mono + LATER);
    assert!(poll_with(&old.into(), |cx| timer.poll_expired(cx)).is_pending());
    assert!(poll_with(&new.clone().into(), |cx| timer.poll_expired(cx)).is_pending());
    // Spurious wake-ups are allowed, so there may be several.
    let mut woken = 0;
    while poll_with(&new.clone().into(), |cx| timer.poll_expired(cx)).is_pending() {
        woken += 1;
        new.reaches(woken).await;
    }
}

/// Runs 100 tasks with different deadlines.
pub async fn many_timers_fire_each_at_its_own_time(host: &dyn Host) {
    let runtime = host.runtime();
    let start = runtime.now().mono;
    let mut tasks = Vec::new();
    for task in 0..100_u64 {
        let own = runtime.clone();
        let deadline = start + Duration::from_millis(task * 37 % 100);
        tasks.push(spawn(&*runtime, async move {
            sleep_until(&*own, deadline).await;
            own.now().mono >= deadline
        }));
    }
    for task in tasks {
        assert!(task.await, "none is early");
    }
}

/// The clock is monotonic within one task and across tasks.
pub async fn time_does_not_run_back(host: &dyn Host) {
    let runtime = host.runtime();
    let watch = |runtime: Arc<dyn chinwag::Runtime>| async move {
        let mut last = runtime.now().mono;
        for _ in 0..1_000 {
            let now = runtime.now().mono;
            assert!(now >= last);
            last = now;
            futures_lite::future::yield_now().await;
        }
        last
    };
    let ends =
        zip(spawn(&*runtime, watch(runtime.clone())), spawn(&*runtime, watch(runtime.clone())))
            .await;
    assert!(runtime.now().mono >= ends.0.max(ends.1));
    assert!(runtime.now().wall > chinwag::protocol::time::WallTime::UNIX_EPOCH);
}
