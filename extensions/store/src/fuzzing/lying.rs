//! [`Liar`]: a fake replica that sends arbitrary values in every field of every message
//! (PROTOCOL.md §6.6). The values come from a seed in the tests here, and from the fuzzer's
//! input in the target `store_lies`.

use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use chinwag::extension::NodeExt;
use chinwag::protocol::rng::mix;
use chinwag::protocol::time::WallTime;
use chinwag::server::{Handler, Methods};
use chinwag::{Context, Node, Service, Status, Timestamp, View};

use crate::model::lock;
use crate::replica::wire::{
    Compare, Compared, Confirm, Confirmed, Doc, Fetch, Fetched, MergeRecords, Named, Purge,
    PurgeToken, RawFreshness, Read, ReadReply, Replicate, ReplicateReply, Roots, RootsReply, Scan,
    Scanned, Seqno,
};
use crate::replica::{OpenError, Replica, members};
use crate::roster::StorageId;
use crate::roster::ledger::{self, RawLedger, RawMissedPurges};
use crate::roster::participants::{RawRecord, RawRecords};
use crate::roster::raw::{RawStamp, later};
use crate::roster::summary::{self, Phase, ReplicaSummary};
use crate::sync::peers;
use crate::sync::service::StoreService;

mod honest;

pub use honest::Honest;

/// The number of keys, `0..KEYS`, that the lying replica writes but never deletes.
pub const KEYS: u64 = 6;
/// The first of three consecutive keys that the lying replica also deletes, so that there are
/// tombstones to purge.
const DELETED_KEYS: u64 = 100;
/// The pause between two requests of the lying replica.
const QUESTION_EVERY: Duration = Duration::from_millis(40);
const HOUR: Duration = Duration::from_hours(1);
/// How long the lying replica waits for the reply to a request.
const PATIENCE: Duration = Duration::from_secs(1);

fn deleted_key(at: u64) -> Vec<u8> {
    (DELETED_KEYS + at).to_be_bytes().to_vec()
}

fn is_deleted(key: &[u8]) -> bool {
    (0..3).any(|at| key == deleted_key(at))
}

/// A fake replica that sends random requests and replies, to test that honest replicas survive bad
/// input.
#[derive(Clone)]
struct Liar(Arc<Mutex<Lies>>);

/// A source of random choices: given `n`, it returns a number in `0..n`.
type Draw = Box<dyn FnMut(u64) -> u64 + Send>;

impl Liar {
    /// Makes `node` appear as a replica and answer the store's requests with random replies.
    ///
    /// The node is in the roster with `storage`. `draw(n)` supplies each random choice, in `0..n`.
    /// `honest` lists the real replicas, to which the liar later sends requests.
    fn join(
        node: &Node,
        storage: StorageId,
        honest: Vec<Arc<Replica>>,
        draw: impl FnMut(u64) -> u64 + Send + 'static,
    ) -> Result<Self, OpenError> {
        let wall = node.now().wall;
        let epoch = node.epoch().get();
        let lies = Lies { draw: Box::new(draw), wall, epoch, storage, honest };
        let liar = Self(Arc::new(Mutex::new(lies)));
        node.add_service(liar.clone()).map_err(OpenError::Service)?;
        node.set_store_entry(members::value(false)).map_err(OpenError::Metadata)?;
        Ok(liar)
    }

    /// Spawns a task that keeps sending random requests to the honest replicas.
    fn speak(&self, node: &Node) {
        let liar = self.clone();
        let speaker = node.clone();
        node.spawn(async move {
            loop {
                speaker.sleep(QUESTION_EVERY).await;
                liar.ask(&speaker).await;
            }
        });
    }

    /// Sends one random request to a random honest replica, and ignores the reply.
    async fn ask(&self, node: &Node) {
        let (to, what, keyspace) = self.draw(|lies| {
            lies.wall = node.now().wall;
            let to = lies.index(lies.honest.len());
            (lies.honest[to].me, lies.index(9), lies.keyspace())
        });
        let client = node.client::<StoreService>(to).timeout(PATIENCE);
        let summary = self.draw(Lies::summary);
        let _answer = match what {
            0 => peers::send(&client, &self.draw(|lies| replicate(lies, keyspace)), summary)
                .await
                .map(drop),
            1 => {
                let keys = self.draw(|lies| lies.some(4, Lies::named));
                peers::send(&client, &Read { keyspace, keys }, summary).await.map(drop)
            }
            2 => {
                let ledger = self.draw(Lies::ledger);
                peers::send(&client, &Roots { ledger }, summary).await.map(drop)
            }
            3 => {
                let ranges = self.draw(|lies| lies.some(70, Lies::range));
                peers::send(&client, &Compare { keyspace, ranges }, summary).await.map(drop)
            }
            4 => peers::send(&client, &self.draw(|lies| fetch(lies, keyspace)), summary)
                .await
                .map(drop),
            5 => peers::send(&client, &self.draw(|lies| confirm(lies, keyspace)), summary)
                .await
                .map(drop),
            6 => peers::send(&client, &self.draw(|lies| scan(lies, keyspace)), summary)
                .await
                .map(drop),
            8 => {
                let participants = RawRecords(self.draw(|lies| lies.some(2, Lies::raw_record)));
                peers::send(&client, &MergeRecords { participants }, summary).await.map(drop)
            }
            _ => peers::send(&client, &self.draw(|lies| purge(lies, keyspace)), summary)
                .await
                .map(drop),
        };
    }

    /// Sets a summary on the reply to `cx`, and returns the locked generator for its body.
    fn answer(&self, cx: &Context) -> MutexGuard<'_, Lies> {
        let mut lies = lock(&self.0);
        cx.set_header(summary::HEADER, &lies.summary().to_header()).expect("it is short");
        lies
    }

    /// Runs `draw` on the locked generator and returns its result. The lock is released on return,
    /// so it is not held while a message is sent.
    fn draw<T>(&self, draw: impl FnOnce(&mut Lies) -> T) -> T {
        draw(&mut lock(&self.0))
    }
}

struct Lies {
    draw: Draw,
    wall: WallTime,
    epoch: u64,
    storage: StorageId,
    honest: Vec<Arc<Replica>>,
}

impl Lies {
    fn below(&mut self, count: u64) -> u64 {
        (self.draw)(count)
    }

    fn index(&mut self, count: usize) -> usize {
        usize::try_from(self.below(count as u64)).unwrap_or(0)
    }

    fn small(&mut self) -> u32 {
        u32::try_from(self.below(4)).unwrap_or(0)
    }

    fn number(&mut self) -> u64 {
        match self.index(8) {
            0 => 0,
            1 => self.below(5),
            2 => 1 << self.below(64),
            3 => u64::MAX,
            4 => Timestamp::MAX.get(),
            5 => self.below(u64::MAX),
            _ => self.stamp(),
        }
    }

    /// Returns a random raw timestamp near the current time, or near the limits of 12 and 24 hours
    /// ahead that receivers enforce.
    fn stamp(&mut self) -> u64 {
        let ahead = [0, 1, 11, 12, 13, 23, 24, 25][self.index(8)];
        let micros = later(self.wall, HOUR * ahead).micros();
        (micros - self.below(2_000_000)) << Timestamp::COUNTER_BITS
    }

    fn is(&mut self) -> bool {
        self.index(2) == 0
    }

    fn some<T>(&mut self, max: usize, one: fn(&mut Self) -> T) -> Vec<T> {
        let count = self.index(max + 1);
        (0..count).map(|_| one(self)).collect()
    }

    fn node(&mut self) -> u64 {
        if self.is() { 1 + self.below(self.honest.len() as u64 + 3) } else { self.number() }
    }

    fn seqno(&mut self) -> Seqno {
        let epoch = if self.is() { self.epoch } else { self.number() };
        Seqno { epoch, count: self.number() }
    }

    /// Returns a summary with the roster and participants of an honest replica, so that the liar's
    /// answers count. Its phase is random.
    fn summary(&mut self) -> ReplicaSummary {
        let phase = [Phase::Joining, Phase::Behind, Phase::Ready, Phase::Ready][self.index(4)];
        let model = self.index(self.honest.len());
        ReplicaSummary { phase, storage: self.storage, ..self.honest[model].standing.summary() }
    }

    fn freshness(&mut self) -> RawFreshness {
        let token = PurgeToken { epoch: self.number(), purges: self.number() };
        RawFreshness { seqno: self.seqno(), generation: self.number().into(), token }
    }

    fn key(&mut self) -> Vec<u8> {
        match self.index(8) {
            0 => Vec::new(),
            1 => vec![7; self.index(2_000)],
            2 => deleted_key(self.below(3)),
            _ => self.below(KEYS).to_be_bytes().to_vec(),
        }
    }

    fn keyspace(&mut self) -> String {
        match self.index(8) {
            0 => String::new(),
            1 => "n".repeat(self.index(400)),
            _ => "k".to_owned(),
        }
    }

    fn version(&mut self) -> (RawStamp, u64) {
        // Half of the timestamps are plausible, so that receivers may accept them and they win.
        let stamp = if self.is() { self.stamp() } else { self.number() };
        (stamp.into(), self.node())
    }

    /// Returns a random document. Its value is derived from its version, because replicas cannot
    /// detect two values under one version (PROTOCOL.md §6.6.3).
    ///
    /// Only the three keys from `DELETED_KEYS` on get tombstones, so the test can require that the
    /// other keys survive.
    fn doc(&mut self) -> Doc {
        let raw = if self.is() { self.stamp() } else { self.number() };
        let key = self.key();
        let node = self.node();
        let hash = mix(raw ^ mix(node));
        let is_deleted = hash.is_multiple_of(4) && is_deleted(&key);
        let value = (!is_deleted).then(|| hash.to_be_bytes().to_vec());
        Doc { key, stamp: raw.into(), node, value }
    }

    /// Returns a random version of one of the three deletable keys, to be sent as a tombstone.
    fn deleted(&mut self) -> Named {
        let named = self.named();
        if is_deleted(&named.key) { named } else { Named { key: deleted_key(0), ..named } }
    }

    fn named(&mut self) -> Named {
        let (stamp, node) = self.version();
        Named { key: self.key(), stamp, node }
    }

    fn missed(&mut self) -> RawMissedPurges {
        RawMissedPurges { generation: self.number().into(), horizon: self.number().into() }
    }

    fn raw_record(&mut self) -> RawRecord {
        RawRecord {
            id: self.node(),
            storage: self.number(),
            session: self.number().into(),
            unsettled: self.number().into(),
            since: self.stamp(),
            handed_over: self.number().into(),
            deregistered: self.number().into(),
            promoted: self.number().into(),
            roster: self.number(),
            lineage: self.number(),
            dc: self.number(),
        }
    }

    fn ledger(&mut self) -> RawLedger {
        if self.is() {
            // A false claim that passes every bounds check.
            let stamp = self.stamp().min(later(self.wall, HOUR).get());
            let generation = 1 + self.below(9);
            let lie = RawMissedPurges { generation: generation.into(), horizon: stamp.into() };
            let members = (1..=self.honest.len() as u64 + 3).map(|id| (id, lie)).collect();
            let generation = generation.into();
            let wall = WallTime::from_nanos(self.number()).into();
            let watermark = self.stamp().min(later(self.wall, HOUR / 3_600).get()).into();
            let left = self.some(4, Self::node);
            let has_latest_generation = self.is();
            return RawLedger {
                members,
                left,
                rest: lie,
                has_latest_generation,
                generation,
                watermark,
                wall,
            };
        }
        RawLedger {
            members: self.some(9, |lies| (lies.node(), lies.missed())),
            left: self.some(9, Self::node),
            rest: self.missed(),
            has_latest_generation: self.is(),
            generation: self.number().into(),
            watermark: self.number().into(),
            wall: WallTime::from_nanos(self.number()).into(),
        }
    }

    /// Returns a random `store` header, possibly truncated: a byte for the sender's phase, then the
    /// ids of replicas that have supposedly left.
    fn header(&mut self) -> Vec<u8> {
        let mut header = vec![b"j1"[self.index(2)]];
        header.extend(self.some(3, Self::node).into_iter().flat_map(u64::to_le_bytes));
        header.truncate(self.index(60));
        header
    }

    fn range(&mut self) -> (u8, u64) {
        let depth = u8::try_from(self.below(20)).unwrap_or(0);
        if self.is() { (0, 0) } else { (depth, self.number()) }
    }
}

impl Service for Liar {
    const NAME: &'static str = StoreService::NAME;

    fn methods(methods: &mut Methods<Self>) {
        methods.add::<Replicate>().add::<Read>();
        methods.add::<Roots>().add::<Compare>().add::<Fetch>().add::<Scan>();
        methods.add::<Confirm>().add::<Purge>();
    }
}

impl Handler<Replicate> for Liar {
    async fn handle(&self, cx: &Context, _: View<Replicate>) -> Result<ReplicateReply, Status> {
        let mut lies = self.answer(cx);
        let token = PurgeToken { epoch: lies.number(), purges: lies.number() };
        Ok(match lies.index(5) {
            0 => ReplicateReply::Stale { token },
            1 => ReplicateReply::Forgotten,
            2 => ReplicateReply::Full,
            _ => ReplicateReply::Kept { newer: u32::try_from(lies.number() >> 32).unwrap_or(0) },
        })
    }
}

impl Handler<Read> for Liar {
    async fn handle(&self, cx: &Context, _: View<Read>) -> Result<ReadReply, Status> {
        let mut lies = self.answer(cx);
        let freshness = lies.freshness();
        let answered = lies.small();
        let newer = lies.some(3, Lies::doc);
        Ok(ReadReply { freshness, answered, newer, older: lies.some(3, Lies::small) })
    }
}

impl Handler<Roots> for Liar {
    async fn handle(&self, cx: &Context, _: View<Roots>) -> Result<RootsReply, Status> {
        let mut lies = self.answer(cx);
        cx.set_header(ledger::HEADER, &lies.header()).expect("it is short");
        let ledger = lies.ledger();
        Ok(RootsReply { ledger, roots: lies.some(3, |lies| (lies.keyspace(), lies.number())) })
    }
}

impl Handler<Compare> for Liar {
    async fn handle(&self, cx: &Context, asked: View<Compare>) -> Result<Vec<Compared>, Status> {
        let mut lies = self.answer(cx);
        let mut one = |_| {
            if lies.is() {
                let sums = if lies.is() { 16 } else { lies.index(20) };
                return Compared::Children((0..sums).map(|_| lies.number()).collect());
            }
            Compared::Listed(lies.some(9, |lies| (lies.number(), lies.number(), lies.node())))
        };
        Ok((0..asked.ranges.len()).map(&mut one).collect())
    }
}

impl Handler<Fetch> for Liar {
    async fn handle(&self, cx: &Context, _: View<Fetch>) -> Result<Fetched, Status> {
        let mut lies = self.answer(cx);
        let at = lies.small();
        let more = lies.is().then(|| (at, lies.is().then(|| lies.key())));
        Ok(Fetched { freshness: lies.freshness(), documents: lies.some(4, Lies::doc), more })
    }
}

impl Handler<Scan> for Liar {
    async fn handle(&self, cx: &Context, _: View<Scan>) -> Result<Scanned, Status> {
        let mut lies = self.answer(cx);
        let last = lies.is().then(|| lies.key());
        let total = lies.number();
        Ok(Scanned { freshness: lies.freshness(), documents: lies.some(4, Lies::doc), last, total })
    }
}

impl Handler<Confirm> for Liar {
    async fn handle(&self, cx: &Context, _: View<Confirm>) -> Result<Confirmed, Status> {
        // A voter that confirms a purge could undo that delete (PROTOCOL.md §6.6.3).
        let mut lies = lock(&self.0);
        let summary = ReplicaSummary { phase: Phase::Joining, ..lies.summary() };
        cx.set_header(summary::HEADER, &summary.to_header()).expect("it is short");

        let token = PurgeToken { epoch: lies.number(), purges: lies.number() };
        let stale = lies.is().then_some(token);
        Ok(Confirmed {
            is_held: lies.is(),
            stale,
            freshness: lies.freshness(),
            ledger: lies.ledger(),
        })
    }
}

impl Handler<Purge> for Liar {
    async fn handle(&self, _: &Context, _: View<Purge>) -> Result<(), Status> {
        Ok(())
    }
}

fn replicate(lies: &mut Lies, keyspace: String) -> Replicate {
    Replicate { freshness: lies.freshness(), keyspace, documents: lies.some(4, Lies::doc) }
}

fn fetch(lies: &mut Lies, keyspace: String) -> Fetch {
    Fetch { keyspace, ranges: lies.some(4, Lies::range), after: Some(lies.key()) }
}

fn scan(lies: &mut Lies, keyspace: String) -> Scan {
    Scan { keyspace, after: lies.is().then(|| lies.key()), held: lies.number() }
}

fn confirm(lies: &mut Lies, keyspace: String) -> Confirm {
    let freshness = lies.freshness();
    let tombstones = lies.some(4, Lies::deleted);
    let without = lies.some(6, |lies| (lies.node(), lies.missed()));
    Confirm { freshness, keyspace, tombstones, without }
}

fn purge(lies: &mut Lies, keyspace: String) -> Purge {
    let tombstones = lies.some(4, Lies::named);
    Purge { keyspace, tombstones, seqnos: lies.some(6, |lies| (lies.node(), lies.seqno())) }
}

#[cfg(test)]
mod tests {
    //! An honest majority beside a replica whose lies are drawn from the seed (PROTOCOL.md
    //! §6.6).

    use std::sync::Mutex;

    use chinwag::protocol::rng::{Rng, mix};
    use chinwag::{Bytes, Node};
    use chinwag_sim::{World, millis};
    use chinwag_tests::cases::{check_cases, in_turn};

    use super::{DELETED_KEYS, Honest, KEYS};
    use crate::Consistency;
    use crate::model::lock;

    const HONEST: u32 = 4;

    /// Users write and delete on all honest nodes.
    async fn users_write(world: &World, honest: &mut Honest) {
        let levels = [Consistency::None, Consistency::One, Consistency::Quorum];
        for number in 0..60_u64 {
            let at = world.choose(HONEST) as usize;
            let level = levels[world.choose(3) as usize];
            let put = u64::from(world.choose(u32::try_from(KEYS).expect("few")));
            let deleted = DELETED_KEYS + u64::from(world.choose(3));
            let value = Some(Bytes::from(format!("{number}")));
            honest.write(at, put, value.clone(), level).await;
            let value = if number % 3 == 0 { value } else { None };
            honest.write(at, deleted, value, level).await;
            world.run_for(millis(200)).await;
        }
    }

    /// The honest four keep every write that was acknowledged, become equal, and stay writable,
    /// while the fifth lies; PROTOCOL.md §6.6.
    #[test]
    #[ignore = "slow"]
    fn honest_replicas_outlive_a_liar() {
        // The liar may be the one that all others join by, and the one with the lowest id.
        let cases = in_turn("lying host", 0..=HONEST as usize);

        let met = Mutex::new((0, 0, 0));
        check_cases(0..8, &cases, |world, lying| {
            let met = &met;
            async move {
                let boot = |_: &Node| Ok::<(), chinwag::error::AddServiceError>(());
                let nodes = world.cluster(HONEST as usize + 1, boot).await;
                let mut rng = Rng::new(mix(world.seed()));
                let draw = move |count| rng.below_u64(count);
                let mut honest = Honest::beside_a_liar(nodes, lying, draw).await;
                users_write(&world, &mut honest).await;
                honest.become_equal().await;
                honest.take_writes().await;
                for store in &honest.stores {
                    assert!(
                        store.shared.replica.standing.state().is_voting(),
                        "nobody is forgotten"
                    );
                    let stats = store.stats();
                    let mut met = lock(met);
                    *met = (
                        met.0 + stats.refused,
                        met.1 + stats.stale,
                        met.2 + stats.exchanges_failed,
                    );
                    assert_eq!(stats.dropped, 0, "{stats:?}");
                }
            }
        });
        let (refused, stale, failed) = *lock(&met);
        println!("refused {refused}, stale {stale}, exchanges failed {failed}");
        // Whether a purge makes a message stale meanwhile is up to chance.
        assert!(refused > 0 && failed > 0, "{refused} {failed}");
    }
}
