//! Inputs that the node task must forward, and actions that it must not take.

use std::task::{Context, Waker};

use chinwag_core::__driver::drain::Drain;
use chinwag_core::membership::TimeoutReason;

use super::*;
use crate::base::limits::{DATAGRAMS_PER_TURN_MAX, DATAGRAMS_WAITING_MAX, TURNS_MAX};
use crate::base::logged::logged;
use crate::life::inbox::{DialFailure, DialFailureKind};
use crate::node::drain;

fn start(runtime: &Arc<FakeRuntime>, id: u16, seeds: &[&str]) -> Node {
    let builder =
        Node::builder(u64::from(id), ([10, 0, 0, 1], id).into()).seeds(seeds.iter().copied());
    let node = runtime
        .block_on(builder.cluster("test").insecure().start_on(runtime.clone()))
        .expect("it starts");
    runtime.run();
    node
}

#[test]
fn a_task_that_yields_in_a_flood_comes_back_by_itself() {
    let runtime = Arc::default();
    let node = start(&runtime, 1, &[]);
    let flood = vec![(vec![0], node.local_addr()); 3 * TURNS_MAX * DATAGRAMS_PER_TURN_MAX];
    lock(&runtime.udp.to_node).extend(flood);
    runtime.run();
    assert_eq!(lock(&runtime.udp.to_node).len(), 0);
}

#[test]
fn a_node_without_seeds_does_not_try_to_join() {
    let node = start(&Arc::default(), 1, &[]);
    let reason = node.shared().membership(|it| it.timeout_reason()).expect("a member");
    assert_ne!(reason, Some(TimeoutReason::Join));
}

#[test]
fn a_node_that_never_had_company_does_not_log_that_it_has_lost_it() {
    let lines = logged(|| {
        let runtime = Arc::default();
        let _node = start(&runtime, 1, &[OTHER]);
        for _ in 0..60 {
            runtime.advance(Duration::from_secs(1));
            runtime.run();
        }
    });
    let has = |text| lines.iter().any(|line| line.contains(text));
    assert!(has("no seed has answered") && !has("the last other member"), "{lines:#?}");
}

/// §4.11.
#[test]
fn a_leave_does_not_wait_for_a_member_whose_host_refuses() {
    for is_refused in [true, false] {
        let pair = Pair::new();
        let shared = pair.node.shared();
        drain::begin(shared, Drain::leave);
        // The member does not answer datagrams, so it is dialled.
        for _ in 0..2 {
            pair.runtime.advance(Config::lan().gossip_interval);
            pair.runtime.run();
        }
        let addr = pair.other.local().addr;
        let kind = if is_refused { DialFailureKind::NoListener } else { DialFailureKind::Unknown };
        shared.node.inbox.post_dial_failure(DialFailure { addr, why: String::new(), kind });
        pair.runtime.run();
        assert_eq!(shared.membership(|it| it.poll_timeout().is_none()), Some(is_refused));
    }
}

/// §5.9.5.
#[test]
fn a_connection_that_opens_during_a_leave_goes_away_too() {
    let runtime = Arc::default();
    let nodes = [1, 2].map(|id| start(&runtime, id, &[]));
    let [near, far] = nodes.each_ref().map(Node::shared);
    let to = Destination::new(nodes[1].local_addr(), None);
    let link = near.links.find_or_dial(runtime.now(), to).expect("a link");
    runtime.run();
    let cx = &mut Context::from_waker(Waker::noop());
    let mut leave = pin!(nodes[0].leave());
    assert!(leave.as_mut().poll(cx).is_pending());
    let stream = lock(&runtime.dialed).pop().expect("it was dialled");
    far.links.accept(runtime.now(), Box::new(stream));
    runtime.run();
    assert!(leave.as_mut().poll(cx).is_pending());
    runtime.run();
    assert!(leave.as_mut().poll(cx).is_ready() && link.is_leaving());
}

/// The node task wakes whoever waits for a leave. A waker is user code, as a log's subscriber is.
#[test]
fn a_panic_in_the_node_task_ends_the_node() {
    struct Panics;
    impl std::task::Wake for Panics {
        fn wake(self: Arc<Self>) {
            panic!("as the test asks");
        }
    }
    let runtime = Arc::<FakeRuntime>::default();
    let node = node_with(&runtime, &[]);
    let waker = Arc::new(Panics).into();
    drain::begin(node.shared(), Drain::leave);
    let mut registration = node.shared().node.life.leave.waiters.registration();
    registration.register(&waker);
    assert!(std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| runtime.run())).is_err());
    assert!(node.shared().node.life.is_closed());
}

#[test]
fn a_full_udp_socket_holds_up_no_dial_and_loses_no_datagram() {
    let pair = Pair::new();
    *lock(&pair.runtime.udp.is_full) = true;
    for text in ["first", "second"] {
        pair.node.send(2, text.as_bytes()).expect("accepted");
    }
    pair.runtime.run();

    let seed = "10.0.0.3:3";
    pair.node.add_seed(seed).expect("a seed");
    pair.runtime.run();
    assert!(dialed(&pair.runtime).contains(&seed.into()), "the join goes over TCP");

    *lock(&pair.runtime.udp.is_full) = false;
    pair.runtime.run();
    let sent = std::mem::take(&mut *lock(&pair.runtime.udp.from_node));
    let place = |text: &str| {
        sent.iter().position(|(datagram, _)| String::from_utf8_lossy(datagram).contains(text))
    };
    assert!(place("first").expect("it is sent") < place("second").expect("it is sent"));
    assert_eq!(pair.node.stats().datagrams_unsent, 0);
}

#[test]
fn datagrams_beyond_the_queue_of_a_full_socket_are_counted_as_unsent() {
    let pair = Pair::new();
    *lock(&pair.runtime.udp.is_full) = true;
    for _ in 0..DATAGRAMS_WAITING_MAX + 5 {
        pair.node.send(2, b"hello").expect("accepted");
        pair.runtime.run();
    }
    assert_eq!(pair.node.stats().datagrams_unsent, 5);
}

#[test]
fn a_connection_that_ends_before_its_accept_is_no_lack_of_descriptors() {
    use std::io::ErrorKind::{ConnectionAborted, ConnectionReset, OutOfMemory};
    let runtime = Arc::<FakeRuntime>::default();
    let node = start(&runtime, 1, &[]);

    lock(&runtime.accept_errors).extend([OutOfMemory, ConnectionReset, ConnectionAborted]);
    runtime.run();
    assert_eq!(*lock(&runtime.accept_errors), [], "the listener has not paused");
    assert_eq!(node.stats().accepts_failed, 1);
}

#[test]
fn a_health_check_names_its_charset() {
    let node = start(&Arc::default(), 1, &[]);
    for path in ["/live", "/health", "/ready"] {
        let answer = node.http_response(path).expect("a route");
        assert_eq!(answer.content_type, "text/plain; charset=utf-8");
    }
}
