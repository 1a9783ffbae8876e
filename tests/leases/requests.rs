//! The client of a slot has the builder and the options of the other clients.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};

use chinwag::client::{CallOptions, Request};
use chinwag::monitoring::TraceContext;
use chinwag::{ByView, Bytes, Code, Context, Node, Status, View, message, service};
use chinwag_leases::{Lease, NotHolder, SlotClient, Slots};
use chinwag_sim::{World, check, millis, secs};
use futures_util::future::join;

use crate::stories::{cluster, elect};

#[message(name = "echo", reply = u64)]
struct Echo;

/// A service that answers with the headers and the attachments of each request.
struct Mirror {
    slots: Slots,
    /// The number of calls that the holder still refuses.
    refusals: Arc<AtomicU32>,
}

#[service(name = "mirror")]
impl Mirror {
    /// Returns the id of the node that holds the slot.
    async fn echo(&self, cx: &Context, _echo: View<Echo>) -> Result<u64, Status> {
        self.slots.check("")?;
        if self.refusals.load(Ordering::Relaxed) > 0 {
            self.refusals.fetch_sub(1, Ordering::Relaxed);
            return Err(NotHolder::default().into());
        }

        for (key, value) in cx.headers().iter() {
            cx.set_header(key, value).expect("it fits");
        }
        for attachment in cx.attachments() {
            cx.attach(attachment.clone());
        }
        Ok(cx.runtime().id().get())
    }
}

/// Three nodes with one slot.
struct Mirrors {
    nodes: Vec<Node>,
    slots: Vec<Slots>,
    /// The hosts of the holder, and of another node.
    holder: usize,
    caller: usize,
    refusals: Arc<AtomicU32>,
    _lease: Lease,
}

impl Mirrors {
    async fn start(world: &World) -> Self {
        let (nodes, all) = cluster(world, 3).await;
        let (slots, holder, _lease) = elect(world, &all).await;
        let refusals = Arc::<AtomicU32>::default();
        for (node, slots) in nodes.iter().zip(&slots) {
            let mirror = Mirror { slots: slots.clone(), refusals: refusals.clone() };
            node.add_service(mirror).expect("added");
        }

        let holder = holder as usize;
        Self { nodes, slots, holder, caller: (holder + 1) % 3, refusals, _lease }
    }

    fn client(&self) -> SlotClient<Mirror> {
        self.slots[self.caller].client("")
    }
}

/// Sends `request` with a header and an attachment, checks that both return, and returns the id of
/// the node that has answered.
async fn reflect(request: Request<'_, SlotClient<Mirror>, Echo>) -> u64 {
    let attachment = Bytes::from(vec![7; 100_000]);
    let request = request.header("request", b"r").expect("it fits").attach(attachment.clone());

    let reply = request.send().await.expect("answered");
    assert_eq!(reply.headers.get("request"), Some(&b"r"[..]));
    assert_eq!(reply.attachments, [attachment]);
    reply.body.to_native()
}

#[test]
fn headers_and_attachments_follow_a_slot() {
    check(0..1, |world| async move {
        let mirrors = Mirrors::start(&world).await;
        let client = mirrors.client().timeout(secs(60));
        let view = View::of(&Echo).expect("encoded");

        let first = reflect(client.request::<Echo>(&Echo)).await;
        let own = mirrors.slots[mirrors.holder].client::<Mirror>("");
        assert_eq!(reflect(own.request::<Echo>(&Echo)).await, first);

        mirrors.refusals.store(3, Ordering::Relaxed);
        assert_eq!(reflect(client.by_view().request::<Echo>(&view)).await, first);
        assert_eq!(mirrors.refusals.load(Ordering::Relaxed), 0);

        mirrors.nodes[mirrors.holder].shutdown().await;
        world.run_for(millis(100)).await;
        assert_ne!(reflect(client.request::<Echo>(&Echo)).await, first);
    });
}

#[test]
fn the_headers_and_the_parent_span_of_the_client_reach_the_holder() {
    const PARENT: &str = "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01";

    check(0..1, |world| async move {
        let mirrors = Mirrors::start(&world).await;
        let parent = TraceContext::parse(PARENT.as_bytes()).expect("well formed");
        let client = mirrors.client().traced(parent).with_options(CallOptions::new());
        let client = client.header("tenant", b"old").expect("it fits");
        let client = client.set_header("tenant", b"new").expect("it fits");
        assert!(client.request::<Echo>(&Echo).header("tenant", b"again").is_err());

        let reply = client.request::<Echo>(&Echo).send().await.expect("answered");
        assert_eq!(reply.headers.get("tenant"), Some(&b"new"[..]));
        let trace = reply.headers.get("traceparent").expect("the trace has arrived");
        assert_eq!(trace[..35], PARENT.as_bytes()[..35]);
    });
}

#[test]
fn a_deadline_ends_the_retries() {
    check(0..1, |world| async move {
        let mirrors = Mirrors::start(&world).await;
        mirrors.refusals.store(u32::MAX, Ordering::Relaxed);
        let now = mirrors.nodes[mirrors.caller].now().mono;
        let client = mirrors.client().without_timeout().until(now + secs(2)).until(now + secs(9));
        let client = client.with_options(CallOptions::new());

        let began = world.now();
        let status = client.call(&Echo).await.expect_err("the holder refuses");
        assert_eq!(status.code, Code::Unavailable, "{status}");
        assert!((secs(1)..=secs(2)).contains(&(world.now() - began)));
    });
}

#[test]
fn the_latest_options_have_the_deadline_of_the_whole_call() {
    check(0..1, |world| async move {
        let mirrors = Mirrors::start(&world).await;
        let caller = &mirrors.nodes[mirrors.caller];
        let in_two_seconds = || CallOptions::new().until(caller.now().mono + secs(2));
        let client = mirrors.client().without_timeout().with_options(in_two_seconds());

        mirrors.refusals.store(u32::MAX, Ordering::Relaxed);
        let began = world.now();
        client.call(&Echo).await.expect_err("the holder refuses");
        assert!((secs(1)..=secs(2)).contains(&(world.now() - began)));

        mirrors.refusals.store(0, Ordering::Relaxed);
        world.run_for(secs(1)).await;
        client.with_options(in_two_seconds()).call(&Echo).await.expect("the deadline is new");
    });
}

#[test]
#[ignore = "slow"]
fn a_call_without_a_timeout_waits_for_a_holder_or_the_end_of_its_node() {
    check(0..1, |world| async move {
        let mirrors = Mirrors::start(&world).await;
        let client = mirrors.client().without_timeout();

        mirrors.refusals.store(u32::MAX, Ordering::Relaxed);
        let relent = async {
            world.run_for(secs(30)).await;
            mirrors.refusals.store(0, Ordering::Relaxed);
        };
        join(client.call(&Echo), relent).await.0.expect("answered");

        mirrors.nodes[mirrors.caller].shutdown().await;
        let status = client.call(&Echo).await.expect_err("its node has ended");
        assert_eq!(status.code, Code::Unavailable, "{status}");
    });
}
