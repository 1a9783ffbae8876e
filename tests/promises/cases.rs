//! One small program for each way in which a promise was once broken. They have default settings,
//! unless they say otherwise.

mod closing;
mod load;
mod messages;

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use chinwag::{
    Builder, Bytes, Client, Config, Context, Guest, Node, OnRuntime, Outgoing, Raw, Secret, Status,
    View, message, service,
};
use chinwag_sim::fault::Quality;
use chinwag_sim::{World, secs};
use tokio::sync::Semaphore;

/// A numbered piece of work that takes its handler `millis`.
#[message]
#[derive(Clone, Copy)]
struct Work {
    number: u32,
    millis: u32,
}

fn work(number: u32, millis: u32) -> Work {
    Work { number, millis }
}

/// A numbered message of any length, which `Client::one_way` can queue.
#[message(name = "parcel")]
struct Parcel {
    number: u32,
    content: Vec<u8>,
}

/// The numbers of the handlers that have begun, in order, and of those that ran to their end.
#[derive(Default)]
struct Seen {
    begun: Vec<u32>,
    finished: BTreeSet<u32>,
}

/// What the services of a node have seen, and the gate at which long polls wait.
#[derive(Clone)]
struct Journal {
    seen: Arc<Mutex<Seen>>,
    gate: Arc<Semaphore>,
}

impl Journal {
    fn new() -> Self {
        Self { seen: Arc::default(), gate: Arc::new(Semaphore::new(0)) }
    }

    fn seen(&self) -> MutexGuard<'_, Seen> {
        self.seen.lock().expect("not poisoned")
    }

    fn begun(&self) -> Vec<u32> {
        self.seen().begun.clone()
    }

    async fn handle(&self, cx: &Context, work: &View<Work>) {
        let (number, millis) = (work.number.to_native(), work.millis.to_native());
        self.seen().begun.push(number);
        if millis > 0 {
            cx.runtime().sleep(Duration::from_millis(millis.into())).await;
        }
        self.seen().finished.insert(number);
    }
}

struct Worker(Journal);

#[service(name = "worker")]
impl Worker {
    #[method(name = "call")]
    async fn call(&self, cx: &Context, work: View<Work>) {
        self.0.handle(cx, &work).await;
    }

    #[method(name = "note", one_way)]
    async fn note(&self, cx: &Context, work: View<Work>) {
        self.0.handle(cx, &work).await;
    }

    #[method(name = "long", one_way, long)]
    async fn long(&self, cx: &Context, work: View<Work>) {
        self.0.handle(cx, &work).await;
    }

    #[method(name = "job", one_way, serial)]
    async fn job(&self, cx: &Context, work: View<Work>) {
        self.0.handle(cx, &work).await;
    }

    /// Takes 10 ms for bytes that begin with their number.
    #[method(name = "store", one_way, serial)]
    async fn store(&self, cx: &Context, bytes: Bytes) {
        let number = u32::from_le_bytes(*bytes.first_chunk().expect("a number"));
        self.0.seen().begun.push(number);
        cx.runtime().sleep(Duration::from_millis(10)).await;
    }

    #[method(one_way, serial)]
    async fn parcel(&self, cx: &Context, parcel: View<Parcel>) {
        self.0.seen().begun.push(parcel.number.to_native());
        cx.runtime().sleep(Duration::from_millis(10)).await;
    }

    #[method(name = "fetch")]
    async fn fetch(&self, len: View<u32>) -> Raw {
        self.0.seen().begun.push(0);
        vec![7; len.to_native() as usize].into()
    }

    /// Sends `number` chunks of 50,000 bytes.
    #[method(name = "download")]
    async fn download(&self, number: View<u32>, mut out: Outgoing<Raw>) -> Result<(), Status> {
        for _ in 0..number.to_native() {
            out.send(&Bytes::from_static(&[7; 50_000]).into()).await?;
        }
        Ok(())
    }

    /// Sends a chunk of each length, a second apart.
    #[method(name = "trickle")]
    async fn trickle(
        &self,
        cx: &Context,
        lens: View<[u32; 3]>,
        mut out: Outgoing<Raw>,
    ) -> Result<(), Status> {
        for len in lens.iter() {
            out.send(&vec![7; len.to_native() as usize].into()).await?;
            cx.runtime().sleep(secs(1)).await;
        }
        Ok(())
    }

    /// Waits until the gate is opened.
    #[method(name = "poll")]
    async fn poll(&self) {
        self.0.seen().begun.push(0);
        self.0.gate.acquire().await.expect_err("it has no permits, and is closed in the end");
    }

    /// Sends one chunk when the gate is opened.
    #[method(name = "subscribe")]
    async fn subscribe(&self, mut news: Outgoing<u8>) -> Result<(), Status> {
        self.poll().await;
        news.send(&1).await
    }

    #[method(name = "open")]
    async fn open(&self) {
        self.0.gate.close();
    }
}

/// A service that takes one message at a time.
struct Actor(Journal);

#[service(name = "actor", own_mailbox)]
impl Actor {
    #[method(name = "job", one_way, serial)]
    async fn job(&self, cx: &Context, work: View<Work>) {
        self.0.handle(cx, &work).await;
    }
}

fn secret(number: u8) -> Secret {
    Secret::from_bytes([number; 32])
}

/// Two encrypted nodes. The server runs a [`Worker`].
struct Pair {
    world: World,
    caller: Node,
    server: Node,
    journal: Journal,
}

impl Pair {
    async fn start(world: &World) -> Self {
        Self::start_with(world, Config::lan(), |builder| builder).await
    }

    async fn start_with(
        world: &World,
        config: Config,
        configure: fn(Builder<OnRuntime>) -> Builder<OnRuntime>,
    ) -> Self {
        let configure = move |builder: Builder<OnRuntime>, _| configure(builder.secret(secret(0)));
        let nodes = world.cluster_with(2, config, configure, |_| Ok::<(), String>(())).await;
        let ([caller, server], journal) = (nodes.try_into().expect("two"), Journal::new());
        let pair = Self { world: world.clone(), caller, server, journal };
        pair.server.add_service(Worker(pair.journal.clone())).expect("added");
        pair
    }

    fn client(&self) -> Client<Worker> {
        self.caller.client(self.server.id())
    }

    fn worker(&self) -> WorkerClient {
        WorkerClient(self.client())
    }

    /// Returns a client whose calls wait for as long as it takes.
    fn patient(&self) -> WorkerClient {
        WorkerClient(self.client().without_timeout())
    }

    /// Connects a guest on the caller's host.
    async fn guest(&self) -> Guest {
        self.guest_on(0).await
    }

    async fn guest_on(&self, host: u32) -> Guest {
        let guest = Guest::builder([self.server.advertised_addr().to_string()]).secret(secret(0));
        guest.connect_on(self.world.runtime(host)).await.expect("it is let in")
    }

    /// Resets every connection that carries a byte in the next few milliseconds.
    async fn reset(&self) {
        let (quality, time) = (Quality { reset: 1_000_000, ..Quality::default() }, secs(1) / 50);
        self.world.now_goes_wrong().lasting(time).links(quality);
        self.world.run_for(time).await;
    }

    /// Installs a new secret on both nodes, and uses it.
    fn use_new_key(&self) {
        let keys = [&self.server, &self.caller].map(|node| node.security().expect("encrypted"));
        let new = keys.each_ref().map(|keys| keys.install(&secret(1)).expect("there is room"));
        keys.iter().for_each(|keys| keys.use_key(new[0]).expect("installed"));
    }

    /// Changes the secret in the three steps of `docs/security.md`.
    async fn rotate(&self) {
        let old = self.server.security().expect("encrypted").key_in_use();
        self.use_new_key();
        self.world.run_for(secs(3)).await;
        for node in [&self.server, &self.caller] {
            node.security().expect("encrypted").remove(old).expect("nobody uses it");
        }
    }

    async fn server_leaves(&self) {
        self.server.leave().await.expect("it leaves");
        self.server.shutdown().await;
    }
}

/// Asserts that exactly the handlers `0..count` have begun, in that order.
#[track_caller]
fn assert_in_order(begun: &[u32], count: u32) {
    let wrong = (0..).zip(begun).position(|(wanted, &number)| wanted != number);
    let around = wrong.map(|at| &begun[at.saturating_sub(2)..begun.len().min(at + 3)]);
    assert_eq!((around, begun.len()), (None, count as usize));
}
