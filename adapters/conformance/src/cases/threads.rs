//! Use of a runtime and a node from threads outside that runtime.

use std::future::poll_fn;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use chinwag::{Runtime, View, service};
use futures_lite::future::yield_now;

use crate::Host;
use crate::patient_nodes::{cluster, start};
use crate::probe::{Hang, Probe, builder, echo, patient, sees};
use crate::tools::{
    elsewhere, expired, on_another_thread, poll_and_drop, receive, send, sleep_until, spawn,
    takes_a_port_again, udp,
};

const A_MOMENT: Duration = Duration::from_millis(5);

/// Checks the clock, seeds, timers and `spawn` on a thread outside the runtime.
pub async fn time_and_tasks_work_on_any_thread(host: &dyn Host) {
    let runtime = host.runtime();
    let before = runtime.now().mono;
    elsewhere(async {
        assert!(runtime.now().mono >= before, "all threads have one clock");
        assert_ne!(runtime.seed(), runtime.seed());
        assert_eq!(spawn(&*runtime, async { 7 }).await, 7);
        let deadline = runtime.now().mono + A_MOMENT;
        sleep_until(&*runtime, deadline).await;
        assert!(runtime.now().mono >= deadline);
    })
    .await;
}

/// A timer is armed on one thread and awaited or dropped on another one, in both directions.
pub async fn a_timer_moves_between_threads(host: &dyn Host) {
    let runtime = host.runtime();
    let mut timer = runtime.timer();
    for starts_at_home in [true, false] {
        timer.reset(runtime.now().mono + Duration::from_hours(1));
        let deadline = runtime.now().mono + A_MOMENT;
        if starts_at_home {
            assert!(poll_and_drop(expired(&mut *timer)).is_pending());
            on_another_thread(|| timer.reset(deadline));
            elsewhere(expired(&mut *timer)).await;
        } else {
            assert!(on_another_thread(|| poll_and_drop(expired(&mut *timer))).is_pending());
            timer.reset(deadline);
            expired(&mut *timer).await;
        }
        assert!(runtime.now().mono >= deadline);
    }
    timer.reset(runtime.now().mono + Duration::from_hours(1));
    assert!(poll_and_drop(expired(&mut *timer)).is_pending());
    on_another_thread(|| drop(timer));
}

/// Sockets bound on another thread work in the runtime's tasks. Dropping them frees their ports,
/// even with a receive or an accept pending.
pub async fn sockets_are_bound_and_dropped_on_any_thread(host: &dyn Host) {
    let runtime = host.runtime();
    let any = host.addr();
    takes_a_port_again(async || {
        let mut socket = elsewhere(async { runtime.bind_udp(any).await }).await.expect("bound");
        let mut listener = elsewhere(async { runtime.listen(any).await }).await.expect("bound");
        let own = &mut socket;
        let other = &mut listener;
        let addrs = on_another_thread(move || (own.local_addr(), other.local_addr()));
        let udp_addr = addrs.0.expect("bound");
        let tcp_addr = addrs.1.expect("bound");
        let (mut sender, from) = udp(host).await;
        send(&mut *sender, b"hello", udp_addr).await.expect("sent");
        let mut buf = [0; 10];
        assert_eq!(receive(&mut *socket, &mut buf).await, (5, from));
        assert!(poll_and_drop(receive(&mut *socket, &mut buf)).is_pending());
        assert!(poll_and_drop(poll_fn(|cx| listener.poll_accept(cx))).is_pending());
        on_another_thread(|| drop((socket, listener)));
        runtime.bind_udp(udp_addr).await?;
        runtime.listen(tcp_addr).await.map(drop)
    })
    .await;
}

/// Covers the start, waits, calls, tasks, the leave and the shutdown.
pub async fn a_node_is_used_from_a_second_thread(host: &dyn Host) {
    let first = cluster(host, 1).await.remove(0).0;
    let builder = builder(host, 2).cluster("test").config(patient());
    let builder = builder.seeds([first.advertised_addr().to_string()]);
    let runtime = host.runtime();
    elsewhere(async {
        let node = builder.start_on(runtime).await.expect("starts");
        node.add_service(Probe::default()).expect("added");
        sees(&node, 1).await;
        node.sleep(A_MOMENT).await;
        assert_eq!(echo(&node, 1).await, Ok((2, 1)));
        assert_eq!(echo(&node, 2).await, Ok((2, 2)));
        assert_eq!(node.runtime().spawn(async { 7 }).await, Ok(7));
        node.leave().await.expect("leaves");
        node.shutdown().await;
    })
    .await;
    sees(&first, 0).await;
}

/// Handlers are polled, and services dropped, only where [`Runtime::is_here`] is true, whichever
/// thread calls the node, removes a service or ends the node.
pub async fn services_stay_where_the_runtime_is(host: &dyn Host) {
    for ending in 0..3 {
        let node = start(host, 1, &[]).await;
        let seen = Arc::new(Mutex::new(Vec::new()));
        node.add_service(Homebody { runtime: host.runtime(), seen: seen.clone() }).expect("added");
        elsewhere(async {
            node.client::<Homebody>(1).call(&Hang).await.expect("answered");
            match ending {
                0 => assert!(node.remove_service::<Homebody>()),
                1 => node.abort(),
                _ => {}
            }
            node.shutdown().await;
        })
        .await;
        let seen = seen.lock().expect("nobody panics with it");
        assert_eq!(*seen, [("poll", true), ("poll", true), ("drop", true)], "ending {ending}");
    }
}

/// A service that records whether it is used inside its runtime.
struct Homebody {
    runtime: Arc<dyn Runtime>,
    seen: Arc<Mutex<Vec<(&'static str, bool)>>>,
}

impl Homebody {
    fn record(&self, what: &'static str) {
        self.seen.lock().expect("nobody panics with it").push((what, self.runtime.is_here()));
    }
}

#[service(name = "homebody")]
impl Homebody {
    async fn hang(&self, _: View<Hang>) {
        self.record("poll");
        yield_now().await;
        self.record("poll");
    }
}

impl Drop for Homebody {
    fn drop(&mut self) {
        self.record("drop");
    }
}
