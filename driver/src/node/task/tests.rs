//! The node task, on a runtime whose time and datagrams the test controls.

mod duties;
#[cfg(feature = "secure")]
mod secure;

use std::assert_matches;
use std::net::SocketAddr;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use chinwag_core::clock::{SharedHlc, Timestamp};
use chinwag_core::endpoint::Report;
use chinwag_core::id::Epoch;
use chinwag_core::membership::{
    Config, Destination, Local, Member, Membership, Metadata, Plane, State, StreamPeer,
};
use chinwag_core::rpc;

use crate::base::limits::{BIND_ATTEMPTS_MAX, LOOKUPS_MAX};
use crate::base::runtime::Runtime;
use crate::base::runtime::fake::FakeRuntime;
use crate::base::sync::lock;
use crate::call::target::Target;
use crate::node::builder::{Builder, OnRuntime};
use crate::node::handle::Node;
use crate::node::start_error::StartError;

/// A node, and the membership state machine of the only other member, which the test drives.
struct Pair {
    runtime: Arc<FakeRuntime>,
    node: Node,
    other: Membership,
}

const OTHER: &str = "10.0.0.1:2";

impl Pair {
    /// Returns a pair whose members see each other.
    fn new() -> Self {
        Self::with(Metadata::new(), |start| start)
    }

    /// Returns a pair whose other member has `metadata`. `set` configures the node.
    fn with(
        metadata: Metadata,
        set: impl FnOnce(Builder<OnRuntime>) -> Builder<OnRuntime>,
    ) -> Self {
        let runtime = Arc::<FakeRuntime>::default();
        let listen: SocketAddr = "10.0.0.1:1".parse().expect("an address");
        let config = Config { cluster: "test".into(), ..Config::lan() };
        let start = set(Node::builder(1, listen).insecure().config(config.clone()));
        let node = runtime.block_on(start.start_on(runtime.clone())).expect("it starts");
        let local = Local {
            id: 2.into(),
            epoch: Epoch::at(runtime.now().wall),
            addr: OTHER.parse().expect("an address"),
            metadata,
        };
        let clock = Arc::new(SharedHlc::new(Duration::from_millis(500)));
        let other = Membership::new(config, local, clock, 1, runtime.now()).expect("it is valid");
        let mut pair = Self { runtime, node, other };
        pair.other.join(pair.runtime.now());
        pair.other.handle_seeds(pair.runtime.now(), &[listen]);
        for _ in 0..2_000 {
            if pair.state().is_some() {
                return pair;
            }
            pair.step(Duration::from_millis(10));
        }
        panic!("the two do not see each other");
    }

    /// Returns the other member's state in the node's view.
    fn state(&self) -> Option<State> {
        self.node.members().get(2.into()).map(|member| member.state)
    }

    /// Advances time, runs both members, and delivers their messages.
    fn step(&mut self, time: Duration) {
        self.runtime.advance(time);
        self.runtime.run();
        self.hear_node();
        self.other.handle_timeout(self.runtime.now());
        self.answer();
        self.runtime.run();
    }

    /// Delivers the node's output to the other member. Returns whether there was any.
    fn hear_node(&mut self) -> bool {
        let sent = std::mem::take(&mut *lock(&self.runtime.udp.from_node));
        for (datagram, _) in &sent {
            self.other.handle_datagram(self.runtime.now(), self.node.local_addr(), datagram);
        }
        !sent.is_empty()
    }

    /// Puts the datagrams that the other member sends into the node's socket, and hands its frames
    /// to the node as a connection would.
    fn answer(&mut self) {
        self.answer_on(&[Plane::Datagram, Plane::Stream]);
    }

    /// Delivers the other member's output on `planes`, and drops the rest.
    fn answer_on(&mut self, planes: &[Plane]) {
        let Member { id, epoch, addr, .. } = self.other.local();
        let mut bytes = Vec::new();
        while let Some(transmit) = self.other.poll_transmit(self.runtime.now(), &mut bytes) {
            let sent = bytes.clone();
            match transmit.plane {
                plane if !planes.contains(&plane) => {}
                Plane::Datagram => lock(&self.runtime.udp.to_node).push_back((sent, addr)),
                Plane::Stream => {
                    let peer = StreamPeer { id, epoch, addr };
                    assert!(
                        self.node.shared().node.inbox.report(Report::Gossip(peer, sent.into()))
                    );
                }
            }
        }
    }

    /// Runs until the node has just sent something that the other has not answered.
    fn run_to_a_ping(&mut self) {
        for _ in 0..2_000 {
            self.runtime.advance(Duration::from_millis(10));
            self.runtime.run();
            if !lock(&self.runtime.udp.from_node).is_empty() {
                return;
            }
        }
        panic!("the node sends nothing");
    }
}

const STEP: Duration = Duration::from_millis(10);

/// Returns the number of steps from an unanswered ping until the other member is suspected.
fn steps_to_a_suspicion() -> usize {
    let mut pair = Pair::new();
    pair.run_to_a_ping();
    for steps in 1..2_000 {
        pair.runtime.advance(STEP);
        pair.runtime.run();
        if pair.state() == Some(State::Suspect) {
            return steps;
        }
    }
    panic!("a member that does not answer is not suspected");
}

/// After a pause of the process, an ack and its timeout can both be ready. The ack is read first,
/// so that the other member is not suspected (`docs/protocol.md` §4.4).
#[test]
fn datagrams_that_wait_are_read_before_timeouts_are_handled() {
    let steps = steps_to_a_suspicion();
    let mut pair = Pair::new();
    pair.run_to_a_ping();
    for _ in 1..steps {
        pair.runtime.advance(STEP);
        pair.runtime.run();
    }
    assert!(pair.hear_node(), "the ping, which is answered now");
    pair.answer();
    pair.runtime.advance(STEP);
    pair.runtime.run();
    assert_eq!(pair.state(), Some(State::Alive));
}

/// After a stall a runtime may not know yet that the answer waits in the socket.
#[test]
fn after_a_stall_the_socket_is_read_again_before_timeouts_are_handled() {
    let steps = steps_to_a_suspicion();
    let mut pair = Pair::new();
    pair.run_to_a_ping();
    for _ in 1..steps {
        pair.runtime.advance(STEP);
        pair.runtime.run();
    }
    assert!(pair.hear_node(), "the ping, which is answered now");
    pair.answer_on(&[Plane::Datagram]);
    *lock(&pair.runtime.udp.seems_empty) = true;
    pair.runtime.advance(5 * STEP);
    pair.runtime.run();
    assert_eq!(pair.node.stats().membership.probes_failed, 0);
}

/// The system picks a TCP port without asking whether the UDP port is free or reserved. The node
/// retries only those two errors, and only for port 0.
#[test]
fn a_port_whose_udp_is_taken_is_tried_again() {
    use std::io::ErrorKind::{AddrInUse, OutOfMemory, PermissionDenied};
    for (listen, refusal, starts) in [
        ("10.0.0.1:0", AddrInUse, true),
        ("10.0.0.1:0", PermissionDenied, true),
        ("10.0.0.1:0", OutOfMemory, false),
        ("10.0.0.1:7", PermissionDenied, false),
        ("10.0.0.1:7", AddrInUse, false),
    ] {
        let runtime = Arc::<FakeRuntime>::default();
        lock(&runtime.refusals).push(refusal);
        let listen: SocketAddr = listen.parse().expect("an address");
        let start = Node::builder(1, listen).cluster("test").insecure().start_on(runtime.clone());
        let port = runtime.block_on(start).map(|node| node.local_addr().port());
        assert_eq!(port.is_ok(), starts, "{listen}, {refusal}");
        // Ports are reserved in blocks, so after a reserved port the node picks a port itself.
        assert!(
            port.is_err() || port.is_ok_and(|port| port >= 49_152) == (refusal == PermissionDenied)
        );
    }
    let runtime = Arc::<FakeRuntime>::default();
    lock(&runtime.refusals).extend([AddrInUse; BIND_ATTEMPTS_MAX]);
    let listen: SocketAddr = "10.0.0.1:0".parse().expect("an address");
    let start = Node::builder(1, listen).cluster("test").insecure().start_on(runtime.clone());
    let started = runtime.block_on(start);
    assert_matches!(started, Err(StartError::Bind { .. }), "not without end: {started:?}");
}

/// A node on a fake runtime that was started with these seeds.
fn node_with(runtime: &Arc<FakeRuntime>, seeds: &[&str]) -> Node {
    let listen: SocketAddr = "10.0.0.1:1".parse().expect("an address");
    let start = Node::builder(1, listen).cluster("test").insecure().seeds(seeds.iter().copied());
    let node = runtime.block_on(start.start_on(runtime.clone())).expect("it starts");
    runtime.run();
    node
}

fn pass(runtime: &FakeRuntime, seconds: u64) {
    for _ in 0..seconds * 10 {
        runtime.advance(Duration::from_millis(100));
        runtime.run();
    }
}

/// Closes the dialled connections, and returns their addresses.
fn dialed(runtime: &FakeRuntime) -> Vec<String> {
    lock(&runtime.dialed).drain(..).map(|stream| stream.peer.to_string()).collect()
}

/// `docs/protocol.md` §4.8.3: look-ups run concurrently, each with a timeout, and each answer is
/// used when it comes.
#[test]
fn a_name_whose_server_is_silent_holds_up_nobody() {
    let runtime = Arc::<FakeRuntime>::default();
    let db = "10.0.0.2:2".parse().expect("an address");
    lock(&runtime.names).insert("db:2".into(), vec![db]);
    let node = node_with(&runtime, &["silent:1", "db:2", "10.0.0.3:3"]);
    let mut at_once = dialed(&runtime);
    at_once.sort();
    assert_eq!(at_once, ["10.0.0.2:2", "10.0.0.3:3"]);
    pass(&runtime, 9);
    let asked = |name: &str| lock(&runtime.asked).iter().filter(|asked| *asked == name).count();
    assert_eq!(asked("silent:1"), 1, "one look-up of a name at a time");
    assert!(asked("db:2") > 3, "the others are looked up in each round");
    assert_eq!(node.stats().lookups_failed, 0);
    pass(&runtime, 15);
    assert_eq!(node.stats().lookups_failed, 1);
    assert_eq!(asked("silent:1"), 2, "asked again");
    lock(&runtime.names).insert("silent:1".into(), vec!["10.0.0.4:4".parse().expect("one")]);
    pass(&runtime, 30);
    assert!(dialed(&runtime).iter().any(|addr| addr == "10.0.0.4:4"), "once it is answered");
    assert!(node.stats().seed_dials_failed > 0, "of what was dialled, nobody answered");
}

/// `docs/protocol.md` §4.8.3: concurrent look-ups are limited, but every name gets one.
#[test]
fn many_names_are_looked_up_a_few_at_a_time() {
    let runtime = Arc::<FakeRuntime>::default();
    let names: Vec<String> = (0..LOOKUPS_MAX * 2).map(|at| format!("db-{at}:1")).collect();
    let names: Vec<&str> = names.iter().map(String::as_str).collect();
    let node = node_with(&runtime, &names);
    assert_eq!(lock(&runtime.asked).len(), LOOKUPS_MAX, "none of them is answered");
    pass(&runtime, 11);
    let asked: std::collections::BTreeSet<_> = lock(&runtime.asked).iter().cloned().collect();
    assert_eq!(asked.len(), LOOKUPS_MAX * 2);
    assert_eq!(node.stats().lookups_failed, LOOKUPS_MAX as u64);
}

#[test]
fn seeds_come_and_go_while_the_node_runs() {
    let runtime = Arc::<FakeRuntime>::default();
    let node = node_with(&runtime, &[]);
    pass(&runtime, 5);
    assert_eq!(dialed(&runtime).len(), 0, "nobody asked it to join");
    let error = node.add_seed("10.0.0.2").expect_err("it has no port");
    assert_eq!(error.to_string(), "the seed \"10.0.0.2\" is not `host:port`: it has no port");
    node.add_seed("10.0.0.2:2").expect("a seed");
    node.add_seed_provider("instances", || async {
        Ok(vec!["10.0.0.3:3".parse().expect("an address")])
    });
    assert_eq!(node.seeds(), ["10.0.0.2:2", "instances"]);
    runtime.run();
    let mut at_once = dialed(&runtime);
    at_once.sort();
    assert_eq!(at_once, ["10.0.0.2:2", "10.0.0.3:3"]);
    pass(&runtime, 20);
    assert!(dialed(&runtime).contains(&"10.0.0.2:2".into()), "it is tried again");
    assert!(node.remove_seed("10.0.0.2:2"));
    assert!(!node.remove_seed("10.0.0.2:2"), "it is not there any more");
    // A dial to the removed seed may still wait for its backoff. Let it happen, and discard it.
    pass(&runtime, 10);
    dialed(&runtime);
    pass(&runtime, 60);
    let later = dialed(&runtime);
    assert!(!later.is_empty() && later.iter().all(|addr| addr == "10.0.0.3:3"), "{later:?}");
}

/// A provider that fails, at once or in its future, is counted and asked again.
#[test]
fn a_provider_that_fails_is_asked_again() {
    let runtime = Arc::<FakeRuntime>::default();
    let node = node_with(&runtime, &[]);
    let asked = Arc::new(std::sync::atomic::AtomicUsize::new(0));
    let counted = asked.clone();
    node.add_seed_provider("instances", move || {
        counted.fetch_add(1, std::sync::atomic::Ordering::SeqCst);
        async { Err(std::io::Error::other("the registry is away")) }
    });
    pass(&runtime, 20);
    let asked = asked.load(std::sync::atomic::Ordering::SeqCst);
    assert!(asked > 3, "{asked}");
    assert_eq!(node.stats().lookups_failed, asked as u64);
}

/// A look-up that ends without an answer, for example because its provider panics, counts as
/// failed. The seed is then looked up again.
#[test]
fn a_look_up_that_panics_is_one_that_failed() {
    let runtime = Arc::<FakeRuntime>::default();
    let node = node_with(&runtime, &[]);
    node.add_seed_provider("broken", || async { panic!("the provider is broken") });
    let polled = std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| runtime.run()));
    assert!(polled.is_err(), "the provider has been asked");
    // The panic has ended all tasks of the fake runtime. A real runtime would lose only one task.
    let left = node.shared().node.inbox.take().lookups;
    assert!(left.iter().any(|(_, answer)| answer.is_err()), "{left:?}");
}

/// `docs/protocol.md` §3.4: by default, a timestamp may be at most 500 ms ahead.
#[test]
fn a_stamp_from_the_future_is_refused_and_a_bound_given() {
    let runtime = Arc::<FakeRuntime>::default();
    let clock = node_with(&runtime, &[]).clock();
    let ahead = |ms| Timestamp::at(runtime.now().wall + Duration::from_millis(ms));
    assert!(clock.observe(ahead(499)).is_ok());
    assert!(clock.observe(ahead(502)).is_err());
    assert!(clock.persist_bound().is_some_and(|bound| bound > clock.last()));
}

/// Members of a group take turns over all calls, so the group has one topology for each view.
#[test]
fn a_group_is_made_once_for_each_view() {
    let runtime = Arc::<FakeRuntime>::default();
    let node = node_with(&runtime, &[]);
    let group = node.group(|_| true);
    assert!(Arc::ptr_eq(&group.topology(), &group.topology()));
}

#[test]
fn of_several_deadlines_the_earliest_counts() {
    let runtime = Arc::<FakeRuntime>::default();
    let node = node_with(&runtime, &[]);
    let mut target = Target::new(node.shared().clone(), 2.into(), 0);
    let now = runtime.now().mono;
    for seconds in [3, 1, 2] {
        target.options = target.options.until(now + Duration::from_secs(seconds));
    }
    assert_eq!(target.deadline(now), Some(now + Duration::from_secs(1)));
}

/// §5.9.5. A peer that may have this node's hello may call, so a leave waits for its go-away, but
/// not for longer than `keepalive_calls`.
#[test]
fn a_leave_waits_so_long_for_a_silent_peer() {
    let runtime = Arc::<FakeRuntime>::default();
    let rpc = rpc::Config { hello_timeout: Duration::from_mins(1), ..rpc::Config::default() };
    let listen: SocketAddr = "10.0.0.1:1".parse().expect("an address");
    let start = Node::builder(1, listen).cluster("test").insecure().rpc(rpc);
    let node = runtime.block_on(start.start_on(runtime.clone())).expect("it starts");
    let to = Destination::new(OTHER.parse().expect("an address"), None);
    node.shared().links.find_or_dial(runtime.now(), to).expect("a link");
    runtime.run();
    let mut leave = pin!(node.leave());
    let mut is_pending = || {
        runtime.run();
        let is_pending = runtime.poll(leave.as_mut()).is_pending();
        runtime.advance(Duration::from_millis(100));
        is_pending
    };
    let steps = (0..1_000).take_while(|_| is_pending()).count();
    assert_eq!(steps, 50, "5 s");
}

/// docs/protocol.md §4.15.7: if a node advertises another host's address, a refused connection
/// there does not come from the node's kernel.
#[test]
fn refusals_count_only_at_an_address_of_the_own_host_and_never_on_windows() {
    for is_own in [true, false] {
        let runtime = Arc::<FakeRuntime>::default();
        lock(&runtime.foreign).extend((!is_own).then_some(std::net::IpAddr::from([10, 0, 0, 9])));
        let start = Node::builder(1, ([10, 0, 0, 1], 1).into()).cluster("test").insecure();
        let start = start.advertise(([10, 0, 0, 9], 1).into()).start_on(runtime.clone());
        let node = runtime.block_on(start).expect("it starts");
        let counts = is_own && !cfg!(windows);
        assert_eq!(node.shared().membership(|it| it.config().refusals), Some(counts));
    }
}

#[test]
fn datagrams_beyond_the_own_limit_arrive_whole_after_the_first() {
    let pair = Pair::new();
    let arrives = |len: usize| {
        let before = pair.node.stats().membership.datagram_bytes_in;
        let from = OTHER.parse().expect("an address");
        lock(&pair.runtime.udp.to_node).push_back((vec![7; len], from));
        pair.runtime.run();
        pair.node.stats().membership.datagram_bytes_in - before
    };
    assert_eq!([1_400, 9_000, 9_000, 65_507].map(arrives), [1_400, 0, 9_000, 65_507]);
}
