use chinwag::error::AddServiceError;
use chinwag::extension::NodeExt;
use chinwag::protocol::time::WallTime;
use chinwag::server::{Handler, Methods};
use chinwag::{Context, Node, Service, View};
use chinwag_sim::{World, check, millis, secs};

use super::transfer::TOO_LONG;
use super::*;
use crate::limits::{EXCHANGE_TIMEOUTS_MAX, KEYSPACES_HELD_MAX};
use crate::model::document::Version;
use crate::model::key::Key;
use crate::model::range::hash_of;
use crate::replica::wire::{
    self, Compare, Compared, Doc, Fetch, Fetched, PurgeToken, RawFreshness, Replicate, Roots,
    RootsReply, Scan, Scanned, Seqno,
};
use crate::roster::ledger::{self, Ledger};
use crate::roster::raw::later;
use crate::roster::summary;
use crate::sync::peers;
use crate::sync::service::StoreService;
use crate::{Consistency, Document, MemoryStorage, Storage, Store, StoreExtension};

/// Returns the summary of a fake peer in `phase`, which has the roster and the participants of
/// `store`.
fn summary_beside(store: &Store, phase: Phase) -> ReplicaSummary {
    ReplicaSummary {
        phase,
        storage: StorageId(2),
        session: 0,
        ..store.shared.replica.standing.summary()
    }
}

/// Sets that summary on the reply to `cx`.
fn attach_summary(cx: &Context, store: &Store, phase: Phase) {
    cx.set_header(summary::HEADER, &summary_beside(store, phase).to_header()).expect("it is short");
}

/// Returns the answer to `Scan` that leaves all documents to the comparison.
fn nothing_scanned() -> Scanned {
    let seqno = Seqno { epoch: 1, count: 1 };
    let freshness = RawFreshness { seqno, generation: 0.into(), token: PurgeToken::default() };
    Scanned { freshness, documents: Vec::new(), last: None, total: 0 }
}

/// How a peer answers wrongly.
#[derive(Clone, Copy, Debug)]
enum Lie {
    Keyspaces,
    Name,
    Answers,
    Sums,
    Endless,
    Entries,
    Hashes,
    Documents,
    Beyond,
    Again,
}

const LIES: [Lie; 10] = [
    Lie::Keyspaces,
    Lie::Name,
    Lie::Answers,
    Lie::Sums,
    Lie::Endless,
    Lie::Entries,
    Lie::Hashes,
    Lie::Documents,
    Lie::Beyond,
    Lie::Again,
];

/// A fake store service that gives invalid answers.
struct Liar(Lie, Store);

impl Service for Liar {
    const NAME: &'static str = StoreService::NAME;
    fn methods(methods: &mut Methods<Self>) {
        methods.add::<Roots>().add::<Compare>().add::<Fetch>().add::<Scan>();
    }
}

impl Handler<Roots> for Liar {
    async fn handle(&self, cx: &Context, _: View<Roots>) -> Result<RootsReply, Status> {
        attach_summary(cx, &self.1, Phase::Ready);
        let count = if matches!(self.0, Lie::Keyspaces) { KEYSPACES_HELD_MAX + 1 } else { 1 };
        let name = |at: usize| {
            if matches!(self.0, Lie::Name) {
                String::new()
            } else if at == 0 {
                "k".to_owned()
            } else {
                at.to_string()
            }
        };
        Ok(RootsReply {
            ledger: Ledger::default().to_raw(WallTime::from_nanos(0)),
            roots: (0..count).map(|at| (name(at), 7)).collect(),
        })
    }
}

impl Handler<Compare> for Liar {
    async fn handle(&self, cx: &Context, asked: View<Compare>) -> Result<Vec<Compared>, Status> {
        attach_summary(cx, &self.1, Phase::Ready);
        Ok(match self.0 {
            Lie::Answers => Vec::new(),
            Lie::Sums => vec![Compared::Children(vec![1; 15]); asked.ranges.len()],
            Lie::Endless => vec![Compared::Children(vec![1; 16]); asked.ranges.len()],
            Lie::Entries => vec![Compared::Listed(vec![(5, 1, 1); 17]); asked.ranges.len()],
            Lie::Hashes => {
                let other = |start: u64| Compared::Listed(vec![(!start, 1, 1)]);
                // No hash is outside the root range, so make the caller descend one level first.
                let answer = |range: &rkyv::Archived<(u8, u64)>| {
                    if range.0 == 0 {
                        Compared::Children(vec![1; 16])
                    } else {
                        other(range.1.to_native())
                    }
                };
                asked.ranges.iter().map(answer).collect()
            }
            _ => vec![Compared::Listed(vec![(5, 1, 1)]); asked.ranges.len()],
        })
    }
}

impl Handler<Scan> for Liar {
    async fn handle(&self, cx: &Context, _: View<Scan>) -> Result<Scanned, Status> {
        attach_summary(cx, &self.1, Phase::Ready);
        Ok(nothing_scanned())
    }
}

impl Handler<Fetch> for Liar {
    async fn handle(&self, cx: &Context, _: View<Fetch>) -> Result<Fetched, Status> {
        attach_summary(cx, &self.1, Phase::Ready);
        let stamp = if matches!(self.0, Lie::Documents) { 0_u64 } else { 5 };
        let more = match self.0 {
            Lie::Beyond => Some((9, None)),
            Lie::Again => Some((0, None)),
            _ => None,
        };
        let documents = vec![Doc { key: vec![1], stamp: stamp.into(), node: 1, value: None }];
        let seqno = Seqno { epoch: 1, count: 1 };
        let freshness = RawFreshness { seqno, generation: 0.into(), token: PurgeToken::default() };
        Ok(Fetched { freshness, documents, more })
    }
}

/// The exchange must fail within 5 s, and leave the local documents unchanged.
#[test]
#[ignore = "slow"]
fn a_peer_that_answers_nonsense_is_given_up() {
    for lie in LIES {
        check(0..1, |world| async move {
            let nodes = world.cluster(2, |_: &Node| Ok::<(), AddServiceError>(())).await;
            let store = nodes[0]
                .add_extension(StoreExtension::new(MemoryStorage::new()).replicas_at_least(1))
                .await
                .expect("it starts");
            nodes[1].add_service(Liar(lie, store.clone())).expect("added");
            let keyspace = store.keyspace("k").expect("a name");
            for key in 0..100_u64 {
                keyspace.put(key, "to stay", Consistency::None).await.expect("local");
            }
            let begun = world.now();
            let error = Exchange::run(&store.shared, nodes[1].id(), ExchangeGoal::Equalise)
                .await
                .expect_err("a lie");
            assert!(error.message.contains("not allowed"), "{lie:?}: {error}");
            assert!(world.now() - begun < secs(5), "{lie:?}");
            assert_eq!(store.stats().documents, 100, "{lie:?}");
            let is_invalid = !error.message.contains("moves nothing");
            assert_eq!(store.stats().refused, u64::from(is_invalid), "{lie:?}: {error}");
        });
    }
}

/// A fake replica that refuses every call, and so is always due for another exchange.
struct Refusing;

impl Service for Refusing {
    const NAME: &'static str = StoreService::NAME;
    fn methods(methods: &mut Methods<Self>) {
        methods.add::<Roots>();
    }
}

impl Handler<Roots> for Refusing {
    async fn handle(&self, _: &Context, _: View<Roots>) -> Result<RootsReply, Status> {
        Err(Status::new(Code::AppError, peers::NOT_A_REPLICA))
    }
}

/// PROTOCOL.md §6.4.3: exchanges with other peers continue, so a document that only one replica
/// received still reaches the second.
#[test]
#[ignore = "slow"]
fn a_replica_that_refuses_everything_holds_up_nobody() {
    check(0..5, |world| async move {
        let nodes = world.cluster(3, |_: &Node| Ok::<(), AddServiceError>(())).await;
        nodes[2].add_service(Refusing).expect("added");
        nodes[2].set_store_entry("2").expect("room");
        let open = async |node: &Node| {
            let extension = StoreExtension::new(MemoryStorage::new())
                .replicas_at_least(1)
                .exchange_interval(secs(1));
            node.add_extension(extension).await.expect("it starts")
        };
        let one = open(&nodes[0]).await;
        let two = open(&nodes[1]).await;
        world.run_for(secs(20)).await;
        let seqno = Seqno { epoch: nodes[2].epoch().get(), count: 1 };
        let freshness = RawFreshness { seqno, generation: 0.into(), token: PurgeToken::default() };
        let doc = Doc { key: vec![1], stamp: 7.into(), node: 3, value: Some(vec![7]) };
        let message = Replicate { freshness, keyspace: "k".into(), documents: vec![doc] };
        let client = nodes[2].client::<StoreService>(1);
        peers::send(&client, &message, summary_beside(&one, Phase::Ready)).await.expect("taken");
        assert_eq!(one.stats().documents, 1);
        world.run_for(secs(10)).await;
        assert_eq!(two.stats().documents, 1, "{:?}", two.stats());
    });
}

/// PROTOCOL.md §6.2.3: a document whose timestamp is too far ahead for a replica does not delay the
/// other documents.
#[test]
#[ignore = "slow"]
fn a_document_of_tomorrow_waits_alone() {
    check(0..3, |world| async move {
        let nodes = world.cluster(3, |_: &Node| Ok::<(), AddServiceError>(())).await;
        nodes[2].set_store_entry("2").expect("room");
        let open = async |node: &Node| {
            let extension = StoreExtension::new(MemoryStorage::new())
                .replicas_at_least(1)
                .exchange_interval(secs(1));
            node.add_extension(extension).await.expect("it starts")
        };
        let one = open(&nodes[0]).await;
        world.run_for(secs(5)).await;
        let seqno = Seqno { epoch: nodes[2].epoch().get(), count: 1 };
        let freshness = RawFreshness { seqno, generation: 0.into(), token: PurgeToken::default() };
        let tomorrow = later(nodes[0].now().wall, crate::model::limits::STAMP_AHEAD_MAX);
        let doc = |key: u8, stamp: u64| Doc {
            key: vec![key],
            stamp: stamp.into(),
            node: 3,
            value: Some(vec![key]),
        };
        let documents = vec![doc(1, 7), doc(2, tomorrow.get()), doc(3, 7)];
        let message = Replicate { freshness, keyspace: "k".into(), documents };
        let client = nodes[2].client::<StoreService>(1);
        peers::send(&client, &message, summary_beside(&one, Phase::Ready)).await.expect("taken");
        assert_eq!(one.stats().documents, 3);
        // With its clock 30 s behind, host 1 sees document 2 as beyond `STAMP_AHEAD_MAX`.
        world.now_goes_wrong().lasting(secs(60)).clock(1, chinwag_sim::step_back(secs(30)));
        let two = open(&nodes[1]).await;
        world.run_for(secs(5)).await;
        assert_eq!((two.stats().documents, two.stats().refused), (2, 0), "{:?}", two.stats());
        world.run_for(secs(120)).await;
        assert_eq!(two.stats().documents, 3, "its time has come");
    });
}

/// A fake replica that answers each fetch slowly with one new document, and always claims more.
struct Dripping(Node, Store);

impl Service for Dripping {
    const NAME: &'static str = StoreService::NAME;
    fn methods(methods: &mut Methods<Self>) {
        methods.add::<Roots>().add::<Fetch>().add::<Scan>();
    }
}

impl Handler<Roots> for Dripping {
    async fn handle(&self, cx: &Context, _: View<Roots>) -> Result<RootsReply, Status> {
        attach_summary(cx, &self.1, Phase::Ready);
        let ledger = Ledger::default().to_raw(self.0.now().wall);
        Ok(RootsReply { ledger, roots: vec![("k".to_owned(), 7)] })
    }
}

impl Handler<Scan> for Dripping {
    async fn handle(&self, cx: &Context, _: View<Scan>) -> Result<Scanned, Status> {
        attach_summary(cx, &self.1, Phase::Ready);
        Ok(nothing_scanned())
    }
}

impl Handler<Fetch> for Dripping {
    async fn handle(&self, cx: &Context, asked: View<Fetch>) -> Result<Fetched, Status> {
        attach_summary(cx, &self.1, Phase::Ready);
        let place = |key: Key| (hash_of(&key), key);
        let after = asked.after.as_ref().map(|key| place(wire::key(key).expect("it was a key")));
        let next =
            (0..1_000_u64).map(|key| place(key.into())).filter(|it| Some(it) > after.as_ref());
        let key = next.min().expect("there are enough").1.as_bytes().to_vec();
        self.0.sleep(millis(50)).await;
        let seqno = Seqno { epoch: 1, count: 1 };
        let freshness = RawFreshness { seqno, generation: 0.into(), token: PurgeToken::default() };
        let doc = Doc { key: key.clone(), stamp: 5.into(), node: 2, value: Some(vec![7]) };
        Ok(Fetched { freshness, documents: vec![doc], more: Some((0, Some(key))) })
    }
}

/// PROTOCOL.md §6.4.5: an exchange ends even if the peer always has another document.
#[test]
#[ignore = "slow"]
fn a_peer_that_always_has_more_holds_no_exchange_for_ever() {
    check(0..1, |world| async move {
        let nodes = world.cluster(2, |_: &Node| Ok::<(), AddServiceError>(())).await;
        let extension =
            StoreExtension::new(MemoryStorage::new()).replicas_at_least(1).timeout(secs(1));
        let store = nodes[0].add_extension(extension).await.expect("it starts");
        nodes[1].add_service(Dripping(nodes[1].clone(), store.clone())).expect("added");
        let begun = world.now();
        let error = Exchange::run(&store.shared, nodes[1].id(), ExchangeGoal::Equalise).await;
        assert_eq!(error.expect_err("it does not end").message, TOO_LONG);
        let took = world.now() - begun;
        assert!(took < secs(1) * (EXCHANGE_TIMEOUTS_MAX + 1), "{took:?}");
        assert!(store.stats().documents > 100, "what came stays: {:?}", store.stats());
    });
}

/// Returns a storage with a document for each key, and no saved join phase, as in a legacy store.
async fn filled(keys: impl Iterator<Item = u64>, stamp: u64) -> MemoryStorage {
    let version = Version { stamp: Timestamp::from_raw(stamp), node: 1.into() };
    let documents = keys.map(|key| (key.into(), Document { version, value: Some("x".into()) }));
    let storage = MemoryStorage::new();
    storage.merge("k", documents.collect()).await.expect("infallible");
    storage
}

/// Opens a store on each of two nodes. In a legacy store, the second has purged without the first.
async fn forgotten_and_other(world: &World, storages: [MemoryStorage; 2]) -> [Store; 2] {
    let nodes = world.cluster(2, |_: &Node| Ok::<(), AddServiceError>(())).await;
    let open = async |at: usize| {
        let mut ledger = Ledger::default();
        ledger.note_running(nodes[1 - at].id());
        if at == 1 {
            ledger.raise_watermark(Timestamp::from_raw(5), |_| false);
        }
        storages[at].save_mark(ledger::MARK, ledger.to_mark()).await.expect("infallible");
        let extension =
            StoreExtension::new(storages[at].clone()).replicas_at_least(1).timeout(millis(100));
        let store = nodes[at].add_extension(extension.exchange_interval(secs(3_600))).await;
        store.expect("it starts")
    };
    [open(0).await, open(1).await]
}

/// PROTOCOL.md §6.5.6, §6.9.5.
#[test]
fn an_upgraded_replica_drops_what_was_purged_without_it() {
    check(0..3, |world| async move {
        let storages = [filled(0..10, 2).await, filled(0..3, 2).await];
        // The other replica holds this key in an older version.
        let older = filled(3..4, 1).await.get("k", &[3.into()]).await.expect("infallible");
        let older = older.into_iter().flatten().map(|document| (3.into(), document));
        storages[1].merge("k", older.collect()).await.expect("infallible");
        let [back, other] = forgotten_and_other(&world, storages).await;
        world.run_for(secs(5)).await;
        assert!(back.is_ready() && back.shared.replica.standing.state().is_voting());
        assert_eq!((back.stats().dropped, back.stats().documents), (7, 4));
        assert_eq!((back.digests(), other.stats().dropped), (other.digests(), 0));
    });
}

/// PROTOCOL.md §6.4.5: while a forgotten replica looks for purged documents to drop, its own writes
/// remain as differences. Here, comparing them exceeds the time limit of one exchange.
#[test]
#[ignore = "slow"]
fn an_exchange_goes_on_where_the_last_one_has_stopped() {
    check(0..1, |world| async move {
        let storages = [filled(0..12_000, 9).await, filled(0..6_000, 9).await];
        let [back, _other] = forgotten_and_other(&world, storages).await;
        world.now_goes_wrong().delay(millis(25), millis(0));
        let until = world.now() + secs(20);
        while back.shared.replica.standing.state().ledger.generation == 0 {
            assert!(world.now() < until, "{:?}", back.stats());
            world.run_for(millis(20)).await;
        }
        assert!(back.stats().exchanges_failed > 0 && back.stats().dropped == 0);
    });
}

/// PROTOCOL.md §6.4.5: if a peer loses its storage during an exchange, its empty answers must not
/// count as those of the original voter.
#[test]
fn a_peer_that_is_emptied_meanwhile_ends_the_exchange() {
    check(0..1, |world| async move {
        let nodes = world.cluster(2, |_: &Node| Ok::<(), AddServiceError>(())).await;
        let extension = StoreExtension::new(filled(0..10, 1).await).replicas_at_least(1);
        let store = nodes[0].add_extension(extension).await.expect("it starts");
        nodes[1].add_service(Emptied(store.clone())).expect("added");
        let error = Exchange::run(&store.shared, nodes[1].id(), ExchangeGoal::Equalise)
            .await
            .expect_err("it is emptied");
        assert_eq!(error.message, EMPTIED);
    });
}

struct Emptied(Store);

impl Service for Emptied {
    const NAME: &'static str = StoreService::NAME;
    fn methods(methods: &mut Methods<Self>) {
        methods.add::<Roots>().add::<Compare>();
    }
}

impl Handler<Roots> for Emptied {
    async fn handle(&self, cx: &Context, _: View<Roots>) -> Result<RootsReply, Status> {
        attach_summary(cx, &self.0, Phase::Ready);
        let ledger = Ledger::default().to_raw(WallTime::from_nanos(0));
        Ok(RootsReply { ledger, roots: vec![("k".to_owned(), 7)] })
    }
}

impl Handler<Compare> for Emptied {
    async fn handle(&self, cx: &Context, _: View<Compare>) -> Result<Vec<Compared>, Status> {
        attach_summary(cx, &self.0, Phase::Joining);
        Ok(vec![Compared::Listed(Vec::new())])
    }
}
