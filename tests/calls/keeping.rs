//! Handlers that keep or pass on their request or their stream (`docs/protocol.md` §5.12.4).

use std::sync::{Arc, Mutex};

use chinwag::{Bytes, Consistency, Context, Incoming, Raw, service};
use chinwag_store::{Keyspace, MemoryStorage, StoreExtension};
use tokio::sync::oneshot;

use super::*;

const BODY_LEN: usize = 100_000;

/// A service that keeps the bytes that it gets. Its clones share them.
#[derive(Clone, Default)]
struct Shelf {
    kept: Arc<Mutex<Vec<Bytes>>>,
    keyspace: Option<Keyspace>,
}

#[service(name = "shelf")]
impl Shelf {
    #[method(name = "keep")]
    async fn keep(&self, cx: &Context, body: Bytes) {
        let part = cx.attachments().first().cloned().unwrap_or(body);
        self.kept.lock().expect("no panic").push(part);
    }

    #[method(name = "put")]
    async fn put(&self, cx: &Context, body: Bytes) -> Result<(), Status> {
        let keyspace = self.keyspace.as_ref().expect("the node has a store");
        keyspace.put(cx.stamp().to_string(), body, Consistency::None).await?;
        Ok(())
    }

    /// Sends the body to the caller's `keep`.
    #[method(name = "bounce")]
    async fn bounce(&self, cx: &Context, body: Bytes) -> Result<(), Status> {
        let caller = cx.node().expect("running").client::<Self>(cx.caller().id);
        caller.request::<ShelfKeep>(&Raw(body)).send_one_way()
    }

    /// Queues the request for `stall` of node 3.
    #[method(name = "relay")]
    async fn relay(&self, cx: &Context, body: Bytes) -> Result<(), Status> {
        let stuck = cx.node().expect("running").client::<Self>(3);
        let body = Raw(body);
        let mut request = stuck.request::<ShelfStall>(&body);
        for attachment in cx.attachments() {
            request = request.attach(attachment.clone());
        }
        request.send_one_way()
    }

    #[method(name = "stall")]
    async fn stall(&self, _held: Bytes) {
        std::future::pending::<()>().await;
    }
}

impl Shelf {
    fn count(&self) -> usize {
        self.kept.lock().expect("no panic").len()
    }

    async fn start(world: &World, count: usize, configure: Configure) -> (Vec<Node>, Self) {
        let (nodes, _) = cluster_with(world, count, configure).await;
        let shelf = Self::default();
        for node in &nodes {
            node.add_service(shelf.clone()).expect("added");
        }
        (nodes, shelf)
    }
}

/// The place of a request's bytes.
#[derive(Clone, Copy, Debug)]
enum Part {
    Body,
    Attachment,
}

impl Part {
    /// Calls `M` with `BODY_LEN` bytes in this place.
    async fn call<M>(self, client: &Client<Shelf>) -> Result<(), Status>
    where
        M: chinwag::messages::Method<Request = Raw>,
        Shelf: chinwag::server::Handler<M>,
    {
        let (bytes, empty) = (zeros(BODY_LEN), zeros(0));
        let request = match self {
            Self::Body => client.request::<M>(&bytes),
            Self::Attachment => client.request::<M>(&empty).attach(bytes.0.clone()),
        };
        request.send().await.map(drop)
    }
}

/// Lowers `held_max` to less than the tests keep.
fn little_memory(builder: Builder<OnRuntime>) -> Builder<OnRuntime> {
    builder.held_max(70 * MIB)
}

/// §5.12.4.
#[test]
#[ignore = "slow"]
fn a_handler_keeps_more_than_the_budgets() {
    for part in [Part::Body, Part::Attachment] {
        check(0..1, move |world| async move {
            let (nodes, shelf) = Shelf::start(&world, 2, little_memory).await;
            let client = nodes[0].client(2);

            for number in 0..800 {
                let kept = part.call::<ShelfKeep>(&client).await;
                kept.unwrap_or_else(|status| panic!("{part:?} {number}: {status}"));
            }
            assert_eq!(shelf.count(), 800);
        });
    }
}

/// §5.12.4.
#[test]
#[ignore = "slow"]
fn a_handler_puts_more_than_the_budget_into_a_store_in_memory() {
    check(0..1, |world| async move {
        let (nodes, _) = cluster(&world, 2).await;
        let store = StoreExtension::new(MemoryStorage::new()).replicas_at_least(1);
        let store = nodes[1].add_extension(store).await.expect("added");
        let keyspace = Some(store.keyspace("blobs").expect("a name"));
        nodes[1].add_service(Shelf { keyspace, ..Shelf::default() }).expect("added");
        let client = nodes[0].client(2);

        for number in 0..700 {
            let put = Part::Body.call::<ShelfPut>(&client).await;
            put.unwrap_or_else(|status| panic!("put {number}: {status}"));
        }
    });
}

/// §5.12.10.
#[test]
#[ignore = "slow"]
fn two_nodes_return_each_others_queued_messages() {
    check(0..1, |world| async move {
        let (nodes, shelf) = Shelf::start(&world, 2, |plain| plain).await;

        for (node, peer) in [(&nodes[0], 2), (&nodes[1], 1)] {
            let client = node.client::<Shelf>(peer);
            for _ in 0..560 {
                client.request::<ShelfBounce>(&zeros(BODY_LEN)).send_one_way().expect("accepted");
            }
        }

        let deadline = world.now() + secs(30);
        let have_returned = async || shelf.count() == 2 * 560;
        until(&world, deadline, secs(1), "all messages have returned", have_returned).await;
    });
}

/// §5.12.10.
#[test]
#[ignore = "slow"]
fn a_relay_serves_its_caller_while_its_queue_for_a_stuck_member_is_full() {
    for part in [Part::Body, Part::Attachment] {
        check(0..1, move |world| async move {
            let (nodes, _) = Shelf::start(&world, 3, |plain| plain).await;
            let relay = nodes[0].client(2);

            let status = loop {
                if let Err(status) = part.call::<ShelfRelay>(&relay).await {
                    break status;
                }
            };
            assert!(status.message.contains("messages wait for node 3"), "{part:?}: {status}");

            let calls = (0..100).map(|_| part.call::<ShelfKeep>(&relay));
            assert_all_ok(join_all(calls).await);
        });
    }
}

/// §5.12.4.
#[test]
fn a_message_is_charged_until_its_handler_ends_and_not_until_its_receipt() {
    check(0..1, |world| async move {
        let (nodes, _) = Shelf::start(&world, 2, |builder| builder.rpc(small_limits())).await;
        let client = nodes[0].client::<Shelf>(2);

        for _ in 0..20 {
            _ = client.request::<ShelfStall>(&zeros(BODY_LEN)).send_one_way();
            world.run_for(millis(200)).await;
        }

        let stats = nodes[1].stats();
        let begun =
            stats.method(chinwag::server::Role::Inbound, "shelf", "stall").expect("called").calls;
        let budget = small_limits().request_budget as usize;
        assert!(begun <= (budget / BODY_LEN) as u64, "{begun} handlers hold their message");
    });
}

/// A service that passes the stream of its one upload to the test, and returns after `wait`.
struct Passing {
    stream: Mutex<Option<oneshot::Sender<Incoming<Raw>>>>,
    wait: Duration,
}

#[service(name = "passing")]
impl Passing {
    #[method(name = "upload")]
    async fn upload(&self, cx: &Context, incoming: Incoming<Raw>) {
        let stream = self.stream.lock().expect("no panic").take();
        stream.expect("there is one upload").send(incoming).expect("the test waits");
        cx.runtime().sleep(self.wait).await;
    }
}

/// Uploads `chunks` chunks of 64 KiB to the node `to`. Returns the number that its stream yields
/// after the handler has returned, and the error that follows them.
async fn upload_to_a_task(
    world: &World,
    to: u64,
    chunks: usize,
    wait: Duration,
) -> (usize, Option<Status>) {
    let (nodes, _) = cluster(world, 2).await;
    let (stream, passed) = oneshot::channel();
    let server = nodes.iter().find(|node| node.id().get() == to).expect("a member");
    server.add_service(Passing { stream: Mutex::new(Some(stream)), wait }).expect("added");

    let mut call = PassingClient(nodes[0].client(to)).upload().await.expect("opened");
    for _ in 0..chunks {
        if let Err(status) = call.send(&zeros(64 * KIB)).await {
            assert_eq!(status.code, Code::Cancelled);
            break;
        }
    }
    call.reply().await.expect("the handler has returned");

    let mut incoming = passed.await.expect("the handler has run");
    let mut read = 0;
    loop {
        match incoming.next().await {
            Some(Ok(_)) => read += 1,
            Some(Err(status)) => return (read, Some(status)),
            None => return (read, None),
        }
    }
}

/// §5.11.
#[test]
fn an_upload_that_outlives_its_handler_ends_with_an_error() {
    for (to, wait) in [(1, secs(0)), (2, secs(0)), (1, secs(1)), (2, secs(1))] {
        check(0..1, move |world| async move {
            let (read, error) = upload_to_a_task(&world, to, 320, wait).await;

            let status = error.unwrap_or_else(|| panic!("{read} chunks seem to be all"));
            assert_eq!(status.code, Code::Cancelled);
            assert!(status.message.contains("the handler has returned"), "{status}");
        });
    }
}

/// §5.11.
#[test]
fn an_upload_that_is_finished_before_its_handler_returns_can_be_read_later() {
    for to in [1, 2] {
        check(0..1, move |world| async move {
            assert_eq!(upload_to_a_task(&world, to, 2, secs(1)).await, (2, None));
        });
    }
}
