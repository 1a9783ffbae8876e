//! tower's layers and tokio-util's timers on simulated time.

use std::time::Duration;

use chinwag::Node;
use chinwag_sim::{millis, secs};
use chinwag_tests::twice::twice_with_tokio;
use futures_util::StreamExt;
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;
use tokio_util::time::DelayQueue;
use tower::timeout::error::Elapsed;
use tower::{ServiceBuilder, ServiceExt};

/// Runs `work` in a simulated process, and asserts the virtual time that it takes.
fn assert_takes<F: Future<Output = ()> + Send + 'static>(time: Duration, work: fn() -> F) {
    twice_with_tokio(0..2, |world| async move {
        let nodes = world.cluster(1, |_: &Node| Ok::<(), !>(())).await;
        let began = world.now();
        nodes[0].runtime().spawn(work()).await.expect("the node runs");
        assert_eq!(world.now() - began, time);
    });
}

#[test]
fn tower_buffers_limits_and_times_out() {
    assert_takes(millis(2_300), || async {
        let layers = ServiceBuilder::new().buffer(4).rate_limit(2, secs(1)).timeout(millis(300));
        let service = layers.service_fn(|time| async move {
            sleep(time).await;
            Ok::<(), !>(())
        });
        let began = Instant::now();
        for ends_at in [10, 20, 1_010, 1_020] {
            service.clone().oneshot(millis(10)).await.expect("in time");
            assert_eq!(began.elapsed(), millis(ends_at));
        }
        let late = service.oneshot(secs(1)).await;
        assert!(late.is_err_and(|error| error.is::<Elapsed>()));
    });
}

#[test]
fn a_delay_queue_yields_in_order_until_a_token_cancels_it() {
    assert_takes(secs(5), || async {
        let (token, mut queue) = (CancellationToken::new(), DelayQueue::new());
        for delay in [3, 1, 9, 2] {
            queue.insert(delay, secs(delay));
        }
        let due = queue.map(|it| it.into_inner()).take_until(token.child_token().cancelled_owned());
        let due = tokio::spawn(due.collect::<Vec<_>>());
        sleep(secs(5)).await;
        token.cancel();
        assert_eq!(due.await.expect("it ends"), [1, 2, 3]);
    });
}
