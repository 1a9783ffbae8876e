//! Calls of a node to itself, on a runtime that the test drives.

use std::net::SocketAddr;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;

use chinwag_core::rpc::{Code, MethodName, Status};

use crate::base::runtime::fake::FakeRuntime;
use crate::call::client::Client;
use crate::link::stream_halves::{Incoming, Outgoing};
use crate::message::layouts::Layouts;
use crate::message::method::{Message, Never, Raw, Streaming};
use crate::message::view::View;
use crate::node::handle::Node;
use crate::serve::context::Context;
use crate::serve::registry::{MethodCache, Registry};
use crate::serve::service::{Handler, Methods, Service, StreamHandler};
use crate::stats::counters::Role;

/// A request whose handler calls itself recursively this many times. The innermost handler returns
/// the depth that a further call would have.
#[derive(rkyv::Archive, rkyv::Serialize)]
struct Dive {
    times: u32,
}

impl Message for Dive {
    type Reply = u8;
    const NAME: &'static str = "dive";
    const LAYOUTS: Layouts = Layouts::NONE;
}

/// Its handler answers once it has sent more than the window of a stream holds.
#[derive(rkyv::Archive, rkyv::Serialize)]
struct Flood;

impl Message for Flood {
    type Reply = ();
    const NAME: &'static str = "flood";
    const LAYOUTS: Layouts = Layouts::NONE;
}

impl Streaming for Flood {
    type In = Never;
    type Out = Raw;
}

struct Water;

impl Service for Water {
    const NAME: &'static str = "water";

    fn methods(methods: &mut Methods<Self>) {
        methods.add::<Dive>().add_stream::<Flood>();
    }
}

impl Handler<Dive> for Water {
    async fn handle(&self, cx: &Context, dive: View<Dive>) -> Result<u8, Status> {
        let Some(times) = dive.times.to_native().checked_sub(1) else {
            return Ok(cx.depth_within());
        };
        let client: Client<Self> = cx.client(1);
        client.call(&Dive { times }).await.map(|depth| *depth)
    }
}

impl StreamHandler<Flood> for Water {
    async fn handle(
        &self,
        _: &Context,
        _: View<Flood>,
        _: Incoming<Never>,
        mut outgoing: Outgoing<Raw>,
    ) -> Result<(), Status> {
        for _ in 0..10 {
            outgoing.send(&vec![1; 60_000].into()).await?;
        }
        Ok(())
    }
}

fn node(runtime: &Arc<FakeRuntime>) -> Node {
    let listen: SocketAddr = ([10, 0, 0, 1], 1).into();
    let start = Node::builder(1, listen).cluster("test").insecure().start_on(runtime.clone());
    let node = runtime.block_on(start).expect("it starts");
    node.add_service(Water).expect("added");
    node
}

/// §5.12.3. The deeper a call is, the more of the request budget it may use.
#[test]
fn a_handlers_call_is_one_deeper_than_its_own() {
    let runtime = Arc::<FakeRuntime>::default();
    let node = node(&runtime);
    let client = node.client::<Water>(1);
    for (times, depth) in [(0, 1), (2, 3), (300, 255)] {
        let answered = runtime.block_on(client.call(&Dive { times })).expect("answered");
        assert_eq!(*answered, depth, "{times} calls within the first one");
    }
}

#[test]
fn a_caller_that_waits_for_the_answer_alone_does_not_hold_up_the_handler() {
    let runtime = Arc::<FakeRuntime>::default();
    let node = node(&runtime);
    let stream = runtime.block_on(node.client::<Water>(1).open(&Flood)).expect("open");
    runtime.run();
    runtime.block_on(stream.reply()).expect("answered");
}

#[test]
fn a_stream_that_is_not_opened_is_counted_as_a_call_that_failed() {
    let runtime = Arc::<FakeRuntime>::default();
    let node = node(&runtime);
    assert!(node.remove_service::<Water>());
    runtime.block_on(node.client::<Water>(1).open(&Flood)).map(drop).expect_err("not offered");
    let stats = node.stats();
    let flood = stats.method(Role::Outbound, "water", "flood").expect("it was called");
    assert_eq!((flood.calls, flood.in_flight), (1, 0));
    assert_eq!(flood.errors, [(Code::UnknownService, 1)]);
}

#[test]
fn a_stream_that_is_dropped_is_counted_as_cancelled_at_both_ends() {
    let runtime = Arc::<FakeRuntime>::default();
    let node = node(&runtime);
    let stream = runtime.block_on(node.client::<Water>(1).open(&Flood)).expect("open");
    runtime.run();
    drop(stream);
    runtime.run();
    let stats = node.stats();
    for role in [Role::Outbound, Role::Inbound] {
        let flood = stats.method(role, "water", "flood").expect("it was called");
        assert_eq!(
            (flood.in_flight, &flood.errors[..]),
            (0, &[(Code::Cancelled, 1)][..]),
            "{role:?}"
        );
    }
}

/// Answers are counted at the end of a batch, so their methods must still be in the cache then.
#[test]
fn a_look_up_keeps_the_methods_with_higher_numbers() {
    let registry = Registry::default();
    let runtime = std::sync::Arc::<crate::base::runtime::fake::FakeRuntime>::default();
    registry.add(Water, &crate::health::condition::Conditions::new(runtime)).expect("added");
    let fingerprint = <Dive as crate::message::method::Method>::FINGERPRINT;
    let mut cache = MethodCache::default();
    for id in [3, 1] {
        let name = MethodName { service: "water", method: "dive", fingerprint };
        assert!(cache.find(&registry, id, name, crate::base::proof::Proof::Nothing).is_ok());
    }
    assert!(cache.meter(3).is_some());
}

#[test]
fn a_service_that_panics_in_its_drop_does_not_stop_the_shutdown() {
    struct Bomb;
    impl Service for Bomb {
        const NAME: &'static str = "bomb";
        fn methods(methods: &mut Methods<Self>) {
            methods.add::<Dive>();
        }
    }
    impl Handler<Dive> for Bomb {
        async fn handle(&self, _: &Context, _: View<Dive>) -> Result<u8, Status> {
            Ok(0)
        }
    }
    impl Drop for Bomb {
        fn drop(&mut self) {
            panic!("as the test asks");
        }
    }
    let runtime = Arc::<FakeRuntime>::default();
    let start = Node::builder(1, ([127, 0, 0, 1], 1).into()).start_on(runtime.clone());
    let node = runtime.block_on(start).expect("it starts");
    node.add_service(Bomb).expect("added");
    let owned = Arc::new(());
    let held = owned.clone();
    node.spawn(async move {
        let _held = held;
        std::future::pending::<()>().await;
    });
    runtime.run();
    let shut_down = || runtime.block_on(node.shutdown());
    assert!(catch_unwind(AssertUnwindSafe(shut_down)).is_err(), "the panic is not hidden");
    shut_down();
    assert_eq!(Arc::strong_count(&owned), 1, "the tasks of the node have ended");
}

/// If calls that end at once never yielded, a loop of them would keep its thread, and the node's
/// shutdown would wait for ever.
#[test]
fn calls_that_end_at_once_yield_now_and_then() {
    let runtime = Arc::<FakeRuntime>::default();
    let start = Node::builder(1, ([127, 0, 0, 1], 1).into()).start_on(runtime.clone());
    let node = runtime.block_on(start).expect("it starts");
    node.add_service(Water).expect("added");
    let [own, absent] = [1, 2].map(|id| node.client::<Water>(id));
    let dive = Dive { times: 0 };
    for kind in 0..4 {
        let calls = std::pin::pin!(async {
            for _ in 0..=crate::base::limits::STREAK_MAX {
                match kind {
                    0 => drop(own.call(&dive).await),
                    1 => drop(absent.call(&dive).await),
                    2 => drop(absent.open(&Flood).await),
                    _ => drop(node.balanced::<Water>().call(&dive).await),
                }
            }
        });
        let cx = &mut std::task::Context::from_waker(std::task::Waker::noop());
        assert!(calls.poll(cx).is_pending(), "kind {kind}");
    }
}
