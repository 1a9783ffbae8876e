//! User code never runs while a lock of the node is held: neither the drop of what a user hands
//! in, nor a waker. Each value here calls both nodes from its drop, and a waker from its wake too.
//! Under a lock that is a deadlock, and the story does not end.

use std::future::Future;
use std::pin::{Pin, pin};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, mpsc};
use std::task::{Context as Task, Poll, Wake, Waker};
use std::time::Duration;

use chinwag_conformance::probe::{PATIENCE, patient, sees};
use chinwag_conformance::tools::eventually;
use chinwag_tokio::chinwag::Node;
use chinwag_tokio::cluster::SeedProvider;
use chinwag_tokio::cluster::WeakNode;
use chinwag_tokio::protocol::rpc;
use chinwag_tokio::protocol::select::{Consistency, NodeSelector, Picks, SelectError, Topology};
use chinwag_tokio::runtime::BoxFuture;
use chinwag_tokio::server::{Interceptor, Role};
use chinwag_tokio::{
    Bytes, Client, Context, Incoming, Outgoing, Raw, Runtime, Status, Tokio, View, message, service,
};

/// Weak references to both nodes, and the number of values that have called them.
#[derive(Clone, Default)]
struct Nodes {
    nodes: Vec<WeakNode>,
    count: Arc<AtomicUsize>,
}

impl Nodes {
    /// Calls both nodes in every way that takes a lock, and waits for nothing.
    fn poke(&self) {
        for node in self.nodes.iter().filter_map(WeakNode::upgrade) {
            for peer in [1, 2] {
                let client = node.client::<Plain>(peer).timeout(PATIENCE);
                drop(client.one_way(&Note(1)));
                let mut call = pin!(client.call(&Note(2)));
                let _dropped = call.as_mut().poll(&mut Task::from_waker(Waker::noop()));
            }
            drop((node.stats(), node.members(), node.watch(), node.seeds()));
            drop(node.select(Consistency::One));
            let _ = node.set_metadata_entry("poked", "yes");
            node.remove_service::<Absent>();
        }
        self.count.fetch_add(1, Ordering::SeqCst);
    }

    fn count(&self) -> usize {
        self.count.load(Ordering::SeqCst)
    }

    fn poker(&self) -> Poker {
        Poker(self.clone())
    }

    /// Bytes whose owner calls the nodes when it is dropped.
    fn bytes(&self, len: usize) -> Bytes {
        Bytes::from_owner(Owner { bytes: vec![7; len], _poker: self.poker() })
    }
}

/// Calls the nodes when it is dropped.
struct Poker(Nodes);

impl Drop for Poker {
    fn drop(&mut self) {
        self.0.poke();
    }
}

struct Owner {
    bytes: Vec<u8>,
    _poker: Poker,
}

impl AsRef<[u8]> for Owner {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

impl Interceptor for Poker {}

impl NodeSelector for Poker {
    fn select(&self, _: &Topology, _: Consistency, out: &mut Picks) -> Result<(), SelectError> {
        out.clear();
        Ok(())
    }
}

/// A waker that calls the nodes when it is woken, and when its last holder drops it.
struct PokingWaker {
    poker: Poker,
    inner: Waker,
}

impl Wake for PokingWaker {
    fn wake(self: Arc<Self>) {
        self.poker.0.poke();
        self.inner.wake_by_ref();
    }
}

/// Polls a future with a new [`PokingWaker`] each time, so that the node holds its last reference.
struct Poked<F>(Pin<Box<F>>, Nodes);

impl<F: Future> Future for Poked<F> {
    type Output = F::Output;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Task<'_>) -> Poll<F::Output> {
        let waker = PokingWaker { poker: self.1.poker(), inner: cx.waker().clone() };
        self.0.as_mut().poll(&mut Task::from_waker(&Arc::new(waker).into()))
    }
}

fn poked<F: Future>(nodes: &Nodes, future: F) -> Poked<F> {
    Poked(Box::pin(future), nodes.clone())
}

#[message(name = "note", reply = u64)]
struct Note(u64);

/// The service that the dropped values call.
#[derive(Clone)]
struct Plain;

#[service(name = "plain")]
impl Plain {
    async fn note(&self, note: View<Note>) -> u64 {
        note.0.to_native()
    }
}

struct Absent;

#[service(name = "absent")]
impl Absent {}

/// A service that calls the nodes when it is dropped.
struct Owning(Poker);

#[service(name = "owning")]
impl Owning {
    /// Answers with bytes that call the nodes on drop. A request of one byte is never answered.
    #[method(name = "blob", marker = Blob)]
    async fn blob(&self, cx: &Context, request: Bytes) -> Raw {
        if request.len() == 1 {
            std::future::pending::<()>().await;
        }
        cx.attach(self.0.0.bytes(20_000));
        Raw(self.0.0.bytes(request.len()))
    }

    /// Answers each chunk with bytes that call the nodes on drop. Hangs if the request is empty.
    #[method(name = "echo", marker = Echo)]
    async fn echo(
        &self,
        request: Bytes,
        mut incoming: Incoming<Raw>,
        mut outgoing: Outgoing<Raw>,
    ) -> Result<Raw, Status> {
        if request.is_empty() {
            std::future::pending::<()>().await;
        }
        while let Some(chunk) = incoming.next().await {
            outgoing.send(&Raw(self.0.0.bytes(chunk?.len()))).await?;
        }
        Ok(Raw::default())
    }
}

/// Runs a story with two nodes on threads of its own, and fails if it does not end.
#[expect(clippy::disallowed_methods, reason = "a deadlock is seen from another thread alone")]
fn story<F: Future<Output = ()>>(of: impl FnOnce(Node, Node, Nodes) -> F + Send + 'static) {
    let (done, ended) = mpsc::channel();
    let thread = std::thread::spawn(move || {
        let runtime =
            tokio::runtime::Builder::new_multi_thread().worker_threads(4).enable_all().build();
        runtime.expect("a runtime").block_on(async {
            let one = start(1, &[]).await;
            let two = start(2, &[&one]).await;
            let nodes = Nodes { nodes: vec![one.downgrade(), two.downgrade()], ..Nodes::default() };
            for node in [&one, &two] {
                node.add_service(Plain).expect("added");
                node.add_service(Owning(nodes.poker())).expect("added");
                sees(node, 1).await;
            }
            of(one, two, nodes).await;
        });
        let _ = done.send(());
    });
    match ended.recv_timeout(2 * PATIENCE) {
        Err(mpsc::RecvTimeoutError::Timeout) => panic!("a thread waits for a lock that it holds"),
        _ => thread.join().expect("no panic"),
    }
}

async fn start(id: u64, seeds: &[&Node]) -> Node {
    let seeds = seeds.iter().map(|node| node.advertised_addr().to_string());
    let rpc = rpc::Config { in_flight_max: 32, ..rpc::Config::default() };
    let runtime: Arc<dyn Runtime> = Arc::new(Tokio::new(tokio::runtime::Handle::current()));
    let node = Node::builder(id, ([127, 0, 0, 1], 0).into()).cluster("test");
    node.config(patient()).rpc(rpc).seeds(seeds).start_on(runtime).await.expect("starts")
}

fn owning(node: &Node, peer: u64) -> Client<Owning> {
    node.client::<Owning>(peer).timeout(PATIENCE)
}

/// Waits until `count` values have called the nodes.
async fn have_poked(nodes: &Nodes, count: usize) {
    let runtime = Tokio::new(tokio::runtime::Handle::current());
    eventually(&runtime, || nodes.count() >= count).await;
}

/// Covers requests, answers and attachments that are sent, cancelled or refused.
#[test]
fn owners_of_messages_are_dropped_where_nothing_is_locked() {
    story(|one, two, nodes| async move {
        let _lives_on = two;
        let mut expected = 0;
        // To the other node, and to itself.
        for peer in [2, 1] {
            for round in 0..40_u64 {
                let (client, body) = (owning(&one, peer), Raw(nodes.bytes(300_000)));
                let beside = nodes.bytes(9_000);
                let call = tokio::spawn(async move {
                    drop(client.request::<Blob>(&body).attach(beside).send().await);
                });
                if round % 2 == 0 {
                    tokio::time::sleep(Duration::from_micros(100 * round)).await;
                    call.abort();
                }
                drop(call.await);
                expected += 2;
            }
        }
        // The calls exceed the capacity, so some are cancelled in the wait queue.
        let calls: Vec<_> = (0..100)
            .map(|_| {
                let (client, body) = (owning(&one, 2), Raw(nodes.bytes(1)));
                let beside = nodes.bytes(10_000);
                tokio::spawn(async move {
                    drop(client.request::<Blob>(&body).attach(beside).send().await);
                })
            })
            .collect();
        tokio::task::yield_now().await;
        calls.iter().for_each(tokio::task::JoinHandle::abort);
        for call in calls {
            drop(call.await);
        }
        expected += 200;
        // These calls are cancelled while the send queue holds the last reference to their answers.
        for _ in 0..5 {
            let calls: Vec<_> = (0..16)
                .map(|_| {
                    let (client, body) = (owning(&one, 2), Raw(vec![1; 1 << 20].into()));
                    tokio::spawn(async move {
                        drop(client.request::<Blob>(&body).send().await);
                    })
                })
                .collect();
            tokio::time::sleep(Duration::from_millis(12)).await;
            calls.iter().for_each(tokio::task::JoinHandle::abort);
            for call in calls {
                drop(call.await);
            }
        }
        // These calls are refused: too large, to an unknown node, or past their deadline.
        let large = Raw(nodes.bytes(20 << 20));
        drop(owning(&one, 2).request::<Blob>(&large).send().await);
        drop(owning(&one, 9).request::<Blob>(&Raw(nodes.bytes(10))).send().await);
        let late = owning(&one, 2).timeout(Duration::ZERO);
        drop(late.request::<Blob>(&Raw(nodes.bytes(10_000))).send().await);
        drop(large);
        expected += 3;
        have_poked(&nodes, expected).await;
    });
}

/// Covers chunks in both directions, of completed and of cancelled streams.
#[test]
#[ignore = "slow"]
fn owners_of_chunks_are_dropped_where_nothing_is_locked() {
    story(|one, two, nodes| async move {
        let _lives_on = two;
        let mut expected = 0;
        for peer in [2, 1] {
            for round in 0..20 {
                let request = if round % 4 == 3 { Raw::default() } else { Raw(vec![1].into()) };
                let client = owning(&one, peer);
                let mut echo = client.request::<Echo>(&request).open().await.expect("open");
                let given_up = round % 2 == 1;
                for _ in 0..20 {
                    let chunk = Raw(nodes.bytes(60_000));
                    let send = echo.send(&chunk);
                    expected += 1;
                    if given_up {
                        // A blocked send is cancelled too.
                        drop(tokio::time::timeout(Duration::from_millis(2), send).await);
                    } else {
                        send.await.expect("sent");
                        echo.next().await.expect("a chunk").expect("well");
                    }
                }
            }
        }
        // Many streams are cancelled while their echoed chunks are queued.
        for _ in 0..5 {
            let mut open = Vec::new();
            for _ in 0..20 {
                let request = Raw(vec![1].into());
                let call = owning(&one, 2).request::<Echo>(&request).open().await;
                let mut echo = call.expect("open");
                echo.send(&Raw(nodes.bytes(60_000))).await.expect("sent");
                open.push(echo);
            }
            expected += 20;
            tokio::time::sleep(Duration::from_millis(2)).await;
            drop(open);
        }
        have_poked(&nodes, expected).await;
    });
}

/// Covers values that are dropped when a connection or a node ends.
#[test]
fn what_a_node_holds_is_dropped_where_nothing_is_locked() {
    story(|one, two, nodes| async move {
        // Values that live as long as the node have a separate counter.
        let of_node = Nodes { count: Arc::default(), ..nodes.clone() };
        one.add_interceptor(Role::Outbound, of_node.poker());
        one.add_interceptor(Role::Inbound, of_node.poker());
        one.set_selector(nodes.poker());
        one.set_selector(of_node.poker());
        have_poked(&nodes, 1).await;
        assert!(one.add_service(Owning(nodes.poker())).is_err(), "there is one");
        have_poked(&nodes, 2).await;
        assert!(one.remove_service::<Owning>());
        have_poked(&nodes, 3).await;
        // When the peer ends, these calls are queued, in transit or held by handlers.
        let calls: Vec<_> = (0..100)
            .map(|at| {
                let (client, len) = (owning(&one, 2), if at % 2 == 0 { 1 } else { 700_000 });
                let body = Raw(nodes.bytes(len));
                tokio::spawn(async move { drop(client.request::<Blob>(&body).send().await) })
            })
            .collect();
        // One-way messages, whose bytes nobody else holds.
        for _ in 0..20 {
            let body = Raw(nodes.bytes(300_000));
            owning(&one, 2).request::<Blob>(&body).send_one_way().expect("taken");
        }
        tokio::task::yield_now().await;
        two.shutdown().await;
        for call in calls {
            call.await.expect("no panic");
        }
        have_poked(&nodes, 124).await;
        one.shutdown().await;
        drop((one, two));
        have_poked(&of_node, 3).await;
    });
}

impl SeedProvider for Poker {
    fn addresses(&self) -> BoxFuture<std::io::Result<Vec<std::net::SocketAddr>>> {
        Nodes { count: Arc::default(), ..self.0.clone() }.poke();
        Box::pin(async { Ok(Vec::new()) })
    }
}

#[test]
fn providers_are_asked_and_dropped_where_nothing_is_locked() {
    story(|one, two, nodes| async move {
        let _lives_on = two;
        one.add_seed_provider("poker", nodes.poker());
        while one.stats().lookups_failed == 0 {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
        one.add_seed_provider("poker", nodes.poker());
        have_poked(&nodes, 1).await;
        assert!(one.remove_seed("poker"));
        have_poked(&nodes, 2).await;
    });
}

/// Wakers of every future that waits.
#[test]
#[ignore = "slow"]
fn wakers_are_cloned_dropped_and_woken_where_nothing_is_locked() {
    story(|one, two, nodes| async move {
        for peer in [2, 1] {
            let client = owning(&one, peer);
            for _ in 0..10 {
                let body = Raw(vec![1; 100_000].into());
                poked(&nodes, client.request::<Blob>(&body).send()).await.expect("answered");
                let request = Raw(vec![1].into());
                let open = client.request::<Echo>(&request).open();
                let mut echo = poked(&nodes, open).await.expect("open");
                for _ in 0..5 {
                    poked(&nodes, echo.send(&body_of(60_000))).await.expect("sent");
                    poked(&nodes, echo.next()).await.expect("a chunk").expect("well");
                }
                poked(&nodes, echo.reply()).await.expect("answered");
                // Cancel a read and several sends while they wait.
                let mut idle = client.request::<Echo>(&Raw::default()).open().await.expect("open");
                let wait = Duration::from_millis(1);
                drop(tokio::time::timeout(wait, poked(&nodes, idle.next())).await);
                for _ in 0..6 {
                    let chunk = body_of(60_000);
                    let send = poked(&nodes, idle.send(&chunk));
                    drop(tokio::time::timeout(wait, send).await);
                }
            }
        }
        let mut watch = one.watch();
        drop(tokio::time::timeout(Duration::from_millis(1), poked(&nodes, watch.next())).await);
        let wait = one.wait_for(|view| view.members().len() == 7, Duration::from_millis(5));
        poked(&nodes, wait).await.expect_err("there are two");
        let before = nodes.count();
        poked(&nodes, two.leave()).await.expect("left");
        poked(&nodes, two.shutdown()).await;
        assert!(nodes.count() > before && before > 100, "wakers have been used");
    });
}

fn body_of(len: usize) -> Raw {
    Raw(vec![1; len].into())
}
