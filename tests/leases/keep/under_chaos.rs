//! Counters with checkpoints in the store, under chaos, pauses and rollouts. The oracles are:
//!
//! 1. No slot has two writers.
//! 2. No count is higher than the hits that may have run.
//! 3. A leave loses nothing.
//! 4. A crash loses at most what was not yet saved.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use chinwag::codec::{CborCodec, Codec};
use chinwag::{Bytes, Node, NodeId, Status, service};
use chinwag_leases::{BoxError, Checkpoints, Kept, LeaseInfo, Leases, Slots};
use chinwag_sim::{World, millis, secs};
use chinwag_store::{RedbStorage, Storage, Store, StoreExtension};
use chinwag_tests::cases::check_cases;
use chinwag_tests::wait::until;
use chinwag_tests::{chaos, seeds};
use serde::{Deserialize, Serialize};

use super::rig::empty;

const HOSTS: u32 = 4;
const SLOTS: u32 = 6;

/// The token of a checkpoint's lease, and the number of its save.
type Version = (u64, u64);

#[derive(Default, Serialize, Deserialize)]
struct Counter {
    count: u64,
    /// The number of the last hit, among all that have run on the slot. It identifies the state.
    last_hit: u64,
}

/// The history of one slot.
#[derive(Default)]
struct History {
    /// The number of hits that were sent, without those that certainly have not run.
    may_have_run: u64,
    /// The number of hits that have run.
    hits: u64,
    /// The token and the node of the last hit.
    writer: Option<(u64, NodeId)>,
    /// The version and the last hit of each save that has begun.
    saves: Vec<(Version, u64)>,
    /// The highest version whose save has succeeded.
    saved: Option<Version>,
    /// For the token of each lease that has loaded a checkpoint, `saved` when it began to load.
    loads: BTreeMap<u64, Option<Version>>,
}

impl History {
    /// Checks `counter` as `node` finds it under the lease `token`, and counts a hit.
    fn hit(&mut self, counter: &mut Counter, (token, node): (u64, NodeId), lossless: Option<&str>) {
        let (last_token, last_node) = self.writer.unwrap_or((0, node));
        let is_alone = token > last_token || (token, node) == (last_token, last_node);
        assert!(is_alone, "a slot has two writers: node {node} after node {last_node}");

        if counter.last_hit != self.hits {
            assert!(lossless.is_none(), "hits are lost in {}", lossless.unwrap_or_default());
            self.check_loss(counter.last_hit, last_token, token);
        }

        self.hits += 1;
        self.writer = Some((token, node));
        *counter = Counter { count: counter.count + 1, last_hit: self.hits };
        assert!(counter.count <= self.may_have_run, "a count exceeds the hits that may have run");
    }

    /// Checks that the state after the hit `found` is the newest checkpoint, or a later one.
    fn check_loss(&self, found: u64, last_token: u64, token: u64) {
        let load = self.loads.range(..=token).next_back().filter(|(at, _)| **at > last_token);
        let (_, saved) = load.expect("hits are lost although no lease has loaded a checkpoint");

        let mut allowed = self.saves.iter().filter(|(version, _)| Some(*version) >= *saved);
        let is_allowed = allowed.any(|(_, hit)| *hit == found) || (saved.is_none() && found == 0);
        assert!(is_allowed, "saved hits are lost: the state of hit {found} replaces {saved:?}");
    }
}

#[derive(Default)]
struct Book {
    slots: [History; SLOTS as usize],
    /// The present event, if that must lose nothing.
    lossless: Option<&'static str>,
    /// Whether the nodes send no hits.
    is_idle: bool,
}

#[derive(Clone, Default)]
struct Ledger(Arc<Mutex<Book>>);

impl Ledger {
    fn book(&self) -> MutexGuard<'_, Book> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn edit<T>(&self, slot: u32, edit: impl FnOnce(&mut History) -> T) -> T {
        edit(&mut self.book().slots[slot as usize])
    }

    fn last_host_of(&self, slot: u32) -> u32 {
        let (_, node) = self.edit(slot, |history| history.writer).expect("the slot was hit");
        u32::try_from(node.get() - 1).expect("a small id")
    }

    /// Waits until each slot has had another hit.
    async fn until_all_are_hit(&self, world: &World) {
        self.book().is_idle = false;
        let hits = || self.book().slots.each_ref().map(|history| history.hits);
        let before = hits();
        let are_hit = async || hits().iter().zip(before).all(|(now, before)| *now > before);
        until(world, world.now() + secs(120), millis(200), "all slots are served", are_hit).await;
    }
}

/// The store, with a record of its saves and loads.
struct Recorded(Store, Ledger);

impl Checkpoints for Recorded {
    async fn save(&self, lease: &LeaseInfo, number: u64, state: Bytes) -> Result<(), BoxError> {
        let version = (lease.token(), number);
        let Counter { last_hit, .. } = CborCodec::decode(state.clone())?;
        self.1.edit(lease.slot(), |history| history.saves.push((version, last_hit)));

        self.0.save(lease, number, state).await?;
        self.1.edit(lease.slot(), |history| history.saved = history.saved.max(Some(version)));
        Ok(())
    }

    async fn load(&self, lease: &LeaseInfo) -> Result<Option<Bytes>, BoxError> {
        self.1.edit(lease.slot(), |history| history.loads.insert(lease.token(), history.saved));
        self.0.load(lease).await
    }
}

struct Counters {
    node: NodeId,
    kept: Kept<Counter>,
    ledger: Ledger,
}

#[service(name = "counters")]
impl Counters {
    #[method(name = "hit")]
    async fn hit(&self, key: u32) -> Result<(), Status> {
        let key = key.to_le_bytes();
        let held = self.kept.slots().check(key)?;
        Ok(self.kept.with(key, |counter| {
            let lossless = self.ledger.book().lossless;
            let writer = (held.token, self.node);
            self.ledger.edit(held.slot, |history| history.hit(counter, writer, lossless));
        })?)
    }
}

async fn send_hit(slots: Slots, key: u32, ledger: Ledger) {
    let slot = slots.slot_of(key.to_le_bytes());
    ledger.edit(slot, |history| history.may_have_run += 1);

    let client = CountersClient(slots.client(key.to_le_bytes()).timeout(secs(1)));
    if client.hit(key).await.is_err_and(|status| !status.may_have_run()) {
        ledger.edit(slot, |history| history.may_have_run -= 1);
    }
}

/// Serves counters and sends hits, until the disk fails.
async fn serve(world: World, node: Node, ledger: Ledger) -> chaos::Failure {
    let storage = Arc::new(RedbStorage::open_simulated(&world.disk_of(&node), "store")?);
    let store = StoreExtension::new(storage.clone()).replicas_at_least(HOSTS as usize);
    let checkpoints = Recorded(node.add_extension(store).await?, ledger.clone());

    let slots = node.add_extension(Leases::voters([1, 2, 3])).await?.spread("counters", SLOTS)?;
    let kept = slots.clone().keep_with_checkpoints(checkpoints, secs(1), empty)?;
    node.add_service(Counters { node: node.id(), kept, ledger: ledger.clone() })?;

    loop {
        node.sleep(millis(250)).await;
        storage.load_mark("any").await?;
        if !ledger.book().is_idle {
            node.spawn(send_hit(slots.clone(), world.choose(100), ledger.clone()));
        }
    }
}

/// Pauses a holder until it has an heir, and crashes that heir soon after the pause. No hit comes
/// between the two, so the last checkpoint to arrive is that of the paused holder.
async fn pause_a_holder_and_crash_its_heir(world: &World, ledger: &Ledger) {
    let slot = world.choose(SLOTS);
    world.now_goes_wrong().lasting(secs(10)).pause(ledger.last_host_of(slot));
    world.run_for(secs(8)).await;
    ledger.book().is_idle = true;
    world.run_for(millis(3_000 + u64::from(world.choose(2_000)))).await;

    world.now_goes_wrong().lasting(secs(1)).crash(ledger.last_host_of(slot));
    world.run_for(secs(2)).await;
}

async fn roll_out(world: &World) {
    let first = world.choose(HOSTS);
    for host in (first..first + HOSTS).map(|host| host % HOSTS) {
        world.now_goes_wrong().leave(host);
        let has_left = async || world.node(host).is_none();
        until(world, world.now() + secs(40), millis(100), "the node has left", has_left).await;

        world.start(host).await;
        chaos::until_all_are_ready(world, HOSTS).await;
        world.run_for(millis(world.choose(2_000).into())).await;
    }
}

/// Waits until the faults have had all their effects.
async fn settle(world: &World, ledger: &Ledger) {
    chaos::until_all_are_ready(world, HOSTS).await;
    world.run_for(secs(6)).await;
    ledger.until_all_are_hit(world).await;
}

#[test]
#[ignore = "slow"]
fn counters_lose_only_unsaved_hits_and_only_in_crashes() {
    check_cases(seeds!(quick: 2, whole: 20), &chaos::times(), |world, time| async move {
        let ledger = Ledger::default();
        let (own_world, own_ledger) = (world.clone(), ledger.clone());
        let part = move |node| serve(own_world.clone(), node, own_ledger.clone());
        chaos::run(&world, HOSTS, time, part).await;
        settle(&world, &ledger).await;

        pause_a_holder_and_crash_its_heir(&world, &ledger).await;
        settle(&world, &ledger).await;

        ledger.book().lossless = Some("a rollout");
        roll_out(&world).await;
        ledger.until_all_are_hit(&world).await;

        ledger.book().is_idle = true;
        world.run_for(secs(4)).await;
        ledger.book().lossless = Some("a crash of all hosts, two intervals after the last hit");
        for host in 0..HOSTS {
            world.now_goes_wrong().lasting(secs(1)).crash(host);
        }
        world.run_for(secs(2)).await;
        ledger.until_all_are_hit(&world).await;
    });
}
