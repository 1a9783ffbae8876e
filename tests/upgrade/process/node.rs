//! One node of the rolling upgrade, under load. This file is compiled against the release and
//! against the tree. Half of the calls and streams are background calls.
//!
//! Arguments: `ID PORT FOLDER [SEED]...`. It prints `listening PORT`, `opened COUNT` with the
//! number of entries in its file, `acked +KEY` or `acked -KEY` for each acknowledged write or
//! delete, and `failed WHY`. Each of these commands on stdin is answered with `done COUNT`:
//!
//! | command | what the node does |
//! |---|---|
//! | `load` | waits for three replicas, and starts to send every kind of traffic |
//! | `meet` | waits until every kind of traffic has worked again with both other nodes |
//! | `read ±KEY...` | reads the keys at `Quorum`, and waits until its own replica has them |
//! | `leave` | ends the load, and leaves the cluster |

mod kept;
mod letters;
mod parts;

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::{Duration, Instant};

use chinwag_admin::Admin;
use chinwag_store::{Keyspace, RedbStorage, Storage, Store, StoreExtension};
use chinwag_tokio::cluster::Cause;
use chinwag_tokio::messages::{Layouts, Message, Streaming};
use chinwag_tokio::security::SecurityMode;
use chinwag_tokio::server::{Handler, Methods, StreamHandler};
use chinwag_tokio::{
    Builder, Bytes, Client, Config, Consistency, Context, Event, Incoming, Node, NodeId, Outgoing,
    Secret, Service, Status, Tokio, View, Watch,
};
use tokio::task::JoinSet;
use tokio::time::sleep;

use crate::Outcome;

/// The longest wait for anything. The host may be very busy.
const PATIENCE: Duration = Duration::from_mins(1);
/// The time between two rounds of one kind of traffic.
const PAUSE: Duration = Duration::from_millis(100);
const KEYSPACE: &str = "rolling";

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Traffic {
    Call,
    OneWay,
    Stream,
    Broadcast,
    Direct,
    Letters,
    Registry,
    Topic,
    Slot,
}

/// The kinds of traffic that have worked with each peer since `meet` began.
#[derive(Clone, Default)]
struct Met(Arc<Mutex<BTreeSet<(Traffic, NodeId)>>>);

impl Met {
    fn lock(&self) -> MutexGuard<'_, BTreeSet<(Traffic, NodeId)>> {
        self.0.lock().expect("a panic ends the process")
    }

    fn note(&self, traffic: Traffic, peer: NodeId) {
        self.lock().insert((traffic, peer));
    }

    fn missing(&self, local: NodeId) -> Vec<(Traffic, NodeId)> {
        use Traffic::{Broadcast, Call, Direct, Letters, OneWay, Registry, Slot, Stream, Topic};
        let kinds = [Call, OneWay, Stream, Broadcast, Direct, Letters, Registry, Topic, Slot];
        let peers = (1..=3).map(NodeId::new).filter(|&peer| peer != local);
        let all = peers.flat_map(|peer| kinds.iter().map(move |&kind| (kind, peer)));
        all.filter(|pair| !self.lock().contains(pair)).collect()
    }
}

#[derive(rkyv::Archive, rkyv::Serialize)]
struct Echo(String);

impl Message for Echo {
    type Reply = (u64, String);
    const NAME: &'static str = "echo";
    const LAYOUTS: Layouts = Layouts::NONE;
}

#[derive(rkyv::Archive, rkyv::Serialize)]
struct Note(u32);

impl Message for Note {
    type Reply = ();
    const NAME: &'static str = "note";
    const LAYOUTS: Layouts = Layouts::NONE;
}

#[derive(rkyv::Archive, rkyv::Serialize)]
struct Mirror(u32);

impl Message for Mirror {
    type Reply = u32;
    const NAME: &'static str = "mirror";
    const LAYOUTS: Layouts = Layouts::NONE;
}

impl Streaming for Mirror {
    type In = String;
    type Out = String;
}

struct Echoes(NodeId, Met);

impl Service for Echoes {
    const NAME: &'static str = "echoes";

    fn methods(methods: &mut Methods<Self>) {
        methods.add::<Echo>();
        methods.add::<Note>();
        methods.add_stream::<Mirror>();
    }
}

impl Handler<Echo> for Echoes {
    async fn handle(&self, _: &Context, echo: View<Echo>) -> Result<(u64, String), Status> {
        Ok((self.0.get(), echo.0.to_string()))
    }
}

impl Handler<Note> for Echoes {
    async fn handle(&self, cx: &Context, _: View<Note>) -> Result<(), Status> {
        self.1.note(Traffic::OneWay, cx.caller().id);
        Ok(())
    }
}

impl StreamHandler<Mirror> for Echoes {
    async fn handle(
        &self,
        _: &Context,
        _: View<Mirror>,
        mut incoming: Incoming<String>,
        mut outgoing: Outgoing<String>,
    ) -> Result<u32, Status> {
        let mut count = 0;
        while let Some(chunk) = incoming.next().await {
            outgoing.send(&chunk?.to_string()).await?;
            count += 1;
        }
        Ok(count)
    }
}

#[derive(Clone)]
struct Worker {
    node: Node,
    store: Store,
    keyspace: Keyspace,
    parts: Arc<parts::Parts>,
    met: Met,
    is_leaving: Arc<AtomicBool>,
}

impl Worker {
    /// Makes a burst of calls, one of which travels in fragments. Another node is always there to
    /// take them, so none may fail.
    async fn calls(&self) -> Outcome {
        let mut calls = JoinSet::new();
        for len in [100_000, 100_001, 10_000, 10_001].into_iter().chain(0..10) {
            let (balanced, met) = (self.node.balanced::<Echoes>(), self.met.clone());
            let balanced = if len % 2 == 1 { balanced.background() } else { balanced };
            calls.spawn(async move {
                let echo = Echo("e".repeat(len));
                let reply = balanced.call(&echo).await?;
                assert!(reply.1 == echo.0, "the echo of {len} bytes differs");
                met.note(Traffic::Call, NodeId::new(reply.0.into()));
                Ok::<(), Status>(())
            });
        }
        Ok(calls.join_all().await.into_iter().collect::<Result<(), Status>>()?)
    }

    /// Sends everything that names its receiver. A peer that leaves or starts may refuse it.
    async fn streams_and_messages(&self) -> Outcome {
        self.node.broadcast(b"to all")?;
        for peer in self.node.members().members().iter().map(|member| member.id) {
            // `meet` fails if they never arrive.
            let _may_be_gone = self.node.send(peer, b"to one");
            let _may_be_gone = self.node.client::<Echoes>(peer).one_way(&Note(1));
            match self.streams(peer).await {
                Ok(()) => self.met.note(Traffic::Stream, peer),
                Err(status) if !status.may_have_run() => {}
                Err(status) => return Err(status.into()),
            }
        }
        Ok(())
    }

    async fn streams(&self, peer: NodeId) -> Result<(), Status> {
        Self::stream(self.node.client(peer).background()).await?;
        Self::stream(self.node.client(peer)).await
    }

    /// Mirrors small and large chunks, with more bytes than a stream may send without credit.
    async fn stream(client: Client<Echoes>) -> Result<(), Status> {
        let mut call = client.open(&Mirror(1)).await?;
        for len in [100, 40_000].repeat(8) {
            let chunk = "m".repeat(len);
            // If the call has ended, its reply says why.
            if call.send(&chunk).await.is_err() {
                break;
            }
            let Some(mirrored) = call.next().await else { break };
            assert!(*mirrored? == chunk, "a chunk differs");
        }
        call.finish();
        assert_eq!(call.reply().await?.body.to_native(), 16, "chunks that arrived");
        Ok(())
    }

    /// Writes a new key at `Quorum`, and deletes every fourth key again.
    async fn write(&self, round: u64) -> Outcome {
        let key = format!("{}.{}.{round}", self.node.id(), self.node.epoch());
        self.keyspace.put(key.as_str(), value_of(&key), Consistency::Quorum).await?;
        let is_deleted = round.is_multiple_of(4);
        if is_deleted {
            self.keyspace.delete(key.as_str(), Consistency::Quorum).await?;
        }
        self.parts.write(&key).await?;
        println!("acked {}{key}", if is_deleted { '-' } else { '+' });
        Ok(())
    }

    async fn load(&self, tasks: &mut JoinSet<()>) -> Outcome {
        until("three replicas", || self.store.replicas().len() == 2 && self.store.is_ready())
            .await?;
        self.repeat(tasks, "a call", |it, _| async move { it.calls().await });
        self.repeat(tasks, "a stream", |it, _| async move { it.streams_and_messages().await });
        self.repeat(tasks, "a letter", |it, round| async move { letters::post(&it, round).await });
        self.repeat(tasks, "sharing", |it, round| async move { it.parts.share(round).await });
        self.repeat(tasks, "a slot", |it, round| async move { it.parts.call_slot(round).await });
        self.repeat(tasks, "a write", |it, round| async move { it.write(round).await });
        Ok(())
    }

    fn repeat<F: Future<Output = Outcome> + Send>(
        &self,
        tasks: &mut JoinSet<()>,
        what: &'static str,
        work: impl Fn(Self, u64) -> F + Send + 'static,
    ) {
        let worker = self.clone();
        tasks.spawn(async move {
            for round in (0..).take_while(|_| !worker.is_leaving.load(Ordering::Relaxed)) {
                if let Err(error) = work(worker.clone(), round).await {
                    println!("failed {what}: {error}");
                }
                sleep(PAUSE).await;
            }
        });
    }

    async fn meet(&self) -> Outcome {
        self.met.lock().clear();
        let missing = || self.met.missing(self.node.id());
        let met = until("traffic", || missing().is_empty()).await;
        met.map_err(|error| format!("{error}: {:?}", missing()))?;
        self.parts.ready().await?;
        let exchanges = self.store.stats().exchanges;
        until("exchanges of the store", || self.store.stats().exchanges >= exchanges + 2).await?;
        // All processes share one wall clock, so a refused timestamp was misread.
        assert_eq!(self.node.clock().refused_count(), 0, "refused timestamps");
        let stats = self.node.stats().membership;
        match stats.malformed + stats.foreign_version + stats.foreign_cluster {
            0 => Ok(()),
            _ => Err(format!("gossip was not understood: {stats:?}").into()),
        }
    }

    async fn read(&self, acked: &[&str]) -> Outcome {
        self.parts.check(acked).await?;
        for acked in acked.chunks(500) {
            // The local replica first: a read at `Quorum` could repair it.
            let began = Instant::now();
            while let Some(key) = self.first_lost(acked, Consistency::None).await? {
                if began.elapsed() > PATIENCE {
                    return Err(format!("the replica did not catch up with {key}").into());
                }
                sleep(PAUSE).await;
            }
            if let Some(key) = self.first_lost(acked, Consistency::Quorum).await? {
                return Err(format!("the acknowledged {key} is lost").into());
            }
        }
        Ok(())
    }

    async fn first_lost(&self, acked: &[&str], level: Consistency) -> Outcome<Option<String>> {
        let values = self.keyspace.get_many(acked.iter().map(|key| &key[1..]), level).await?;
        let is_lost = |key: &str, value| value != key.strip_prefix('+').map(value_of);
        let lost = acked.iter().zip(values).find(|(key, value)| is_lost(key, value.clone()));
        Ok(lost.map(|(key, _)| (*key).to_owned()))
    }
}

fn value_of(key: &str) -> Bytes {
    format!("the value of {key}").into()
}

async fn until(what: &str, holds: impl Fn() -> bool) -> Outcome {
    let began = Instant::now();
    while !holds() {
        if began.elapsed() > PATIENCE {
            return Err(format!("waited in vain for {what}").into());
        }
        sleep(Duration::from_millis(20)).await;
    }
    Ok(())
}

async fn follow(mut watch: Watch, met: Met) {
    while let Some(event) = watch.next().await {
        match event {
            Event::Broadcast { from, .. } => met.note(Traffic::Broadcast, from),
            Event::Message { from, .. } => met.note(Traffic::Direct, from),
            // The next run of a node can be known before its leave is.
            Event::Died(member)
                if member.death.as_ref().is_some_and(|it| it.cause == Cause::Superseded) => {}
            Event::Died(_) | Event::Conflict { .. } | Event::ForeignCluster { .. } => {
                println!("failed {event:?}");
            }
            _ => {}
        }
    }
}

/// How a node protects its traffic.
#[derive(Clone, Copy)]
pub enum Protection {
    /// It has a secret, and listens on loopback.
    Secret,
    /// It has no secret, and listens on all interfaces.
    Insecure,
    /// It has a secret but accepts plaintext, and listens on all interfaces.
    Transitional,
}

/// Stands in for the method of the same name in a release that starts without it.
#[allow(dead_code, reason = "the tree's builder has its own")]
trait Insecure: Sized {
    fn insecure(self) -> Self {
        self
    }
}

impl Insecure for Builder<Tokio> {}

impl Protection {
    fn builder(self, id: u64, port: u16, secret: Secret) -> Builder<Tokio> {
        let loopback = SocketAddr::from(([127, 0, 0, 1], port));
        let exposed = || Node::builder(id, ([0, 0, 0, 0], port).into()).advertise(loopback);
        match self {
            Self::Secret => Node::builder(id, loopback).secret(secret),
            Self::Insecure => exposed().insecure(),
            Self::Transitional => exposed().secret(secret).security(SecurityMode::Transitional),
        }
    }
}

async fn start(args: &[String], protection: Protection) -> Outcome<Worker> {
    let [id, port, folder, seeds @ ..] = args else { return Err("ID PORT FOLDER".into()) };
    let (folder, met) = (PathBuf::from(folder), Met::default());
    let secret = folder.join("secret");
    if !secret.exists() {
        Secret::generate()?.write_new(&secret)?;
    }
    let storage = RedbStorage::open(folder.join(format!("{id}.redb"))).await?;
    let mut entries = 0;
    for keyspace in [KEYSPACE, kept::KEYSPACE] {
        entries += storage.scan(keyspace, None, 1_000_000).await?.len();
    }
    println!("opened {entries}");
    let (node, watch) = protection
        .builder(id.parse()?, port.parse()?, Secret::from_file(secret)?)
        .config(Config { pause_forgiven: PATIENCE / 3, ..Config::local() })
        .cluster("rolling")
        .seeds(seeds)
        .call_timeout(PATIENCE)
        .start_watched()
        .await?;
    tokio::spawn(follow(watch, met.clone()));
    node.add_service(Echoes(node.id(), met.clone()))?;
    node.add_service(letters::Postbox::default())?;
    node.add_extension(Admin::default()).await?;
    let replica = StoreExtension::new(storage).replicas_at_least(3).timeout(PATIENCE);
    let store = node.add_extension(replica.exchange_interval(3 * PAUSE)).await?;
    let parts = Arc::new(parts::Parts::start(&node, &folder, &store, &met).await?);
    println!("listening {}", node.local_addr().port());
    let keyspace = store.keyspace(KEYSPACE)?;
    Ok(Worker { node, store, keyspace, parts, met, is_leaving: Arc::default() })
}

#[tokio::main(worker_threads = 2)]
pub async fn run(args: &[String], protection: Protection) -> Outcome {
    let worker = start(args, protection).await?;
    let mut tasks = JoinSet::new();
    // This blocks the main thread alone. The end of stdin ends the node.
    for line in std::io::stdin().lines() {
        let line = line?;
        let words: Vec<&str> = line.split_whitespace().collect();
        match words[..] {
            ["load"] => worker.load(&mut tasks).await?,
            ["meet"] => worker.meet().await?,
            ["read", ref acked @ ..] => worker.read(acked).await?,
            ["leave"] => {
                worker.is_leaving.store(true, Ordering::Relaxed);
                while tasks.join_next().await.is_some() {}
            }
            _ => return Err(format!("no such command: {line}").into()),
        }
        let stats = worker.store.stats();
        if line == "leave" {
            worker.node.leave().await?;
        }
        println!("done {}", stats.documents + stats.tombstones);
    }
    Ok(())
}
