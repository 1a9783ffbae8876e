//! Traffic of the registry, topics, leases, kept slots and a Raft group.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};

use chinwag_leases::{Lease, Leases, NotHolder, Slots};
use chinwag_openraft::{RedbLog, Replicated, Settings};
use chinwag_share::{Item, Registry, RegistryExtension, Subscription, Topics, TopicsExtension};
use chinwag_store::Store;
use chinwag_tokio::{Node, NodeId, Status, View, message, service};

use super::kept::Shards;
use super::{Met, Outcome, PATIENCE, PAUSE, Traffic, until};
use crate::keys::{Add, Keys};

const VOTERS: [u64; 3] = [1, 2, 3];
const SLOTS: u32 = 16;

#[message]
struct Tick {
    epoch: u64,
    round: u64,
}

/// Asks for the holder of a key's slot, and for the token of its lease.
#[message(name = "holder", reply = (u64, u64))]
struct Holder(String);

struct Holders {
    id: NodeId,
    slots: Slots,
    /// The number of calls with each key whose slot this node has held.
    calls: Mutex<BTreeMap<String, u32>>,
}

#[service(name = "holders")]
impl Holders {
    /// Refuses each key twice without a hint. The tree's callers then ask for one.
    async fn holder(&self, key: View<Holder>) -> Result<(u64, u64), Status> {
        let held = self.slots.check(key.0.as_str())?;
        let mut calls = self.calls.lock().expect("a panic ends the process");
        let count = calls.entry(key.0.to_string()).or_default();
        *count += 1;
        if *count <= 2 {
            return Err(NotHolder::default().into());
        }
        Ok((self.id.get(), held.token))
    }
}

pub struct Parts {
    node: Node,
    met: Met,
    registry: Registry,
    topics: Topics,
    leases: Leases,
    slots: Slots,
    /// The highest token that this node has seen of each slot.
    tokens: Mutex<BTreeMap<u32, u64>>,
    /// Whether this node has restarted, and no slot has come back to it with its state yet.
    awaits_state: Arc<AtomicBool>,
    shards: Shards,
    group: Replicated<Keys>,
}

impl Parts {
    pub async fn start(node: &Node, folder: &Path, store: &Store, met: &Met) -> Outcome<Self> {
        let file = folder.join(format!("{}.raft", node.id().get()));
        let awaits_state = Arc::new(AtomicBool::new(file.exists()));
        // With frequent snapshots, a replica that returns needs one from the leader.
        let (log, settings) = (RedbLog::open(file).await?, Settings::default().snapshot_every(4));
        let group = Replicated::start_with(node, VOTERS, log, Keys::default(), settings).await?;

        let topics = node.add_extension(TopicsExtension::new()).await?;
        tokio::spawn(read_ticks(topics.subscribe("ticks").await?, met.clone()));

        let leases = node.add_extension(Leases::voters(VOTERS)).await?;
        let slots = leases.spread("slots", SLOTS)?;
        let holders = Holders { id: node.id(), slots: slots.clone(), calls: Mutex::default() };
        node.add_service(holders)?;
        tokio::spawn(take_leases(slots.clone(), awaits_state.clone()));
        let shards = Shards::start(node.id(), folder, &leases, store)?;

        Ok(Self {
            node: node.clone(),
            met: met.clone(),
            registry: node.add_extension(RegistryExtension::new()).await?,
            topics,
            leases,
            slots,
            tokens: Mutex::default(),
            awaits_state,
            shards,
            group: group.timeout(PATIENCE),
        })
    }

    /// Publishes this run in the registry and on a topic, and reads the entries of the others.
    pub async fn share(&self, round: u64) -> Outcome {
        let epoch = self.node.epoch().get();
        self.registry.set("epoch", epoch.to_string())?;
        self.topics.publish("ticks", &Tick { epoch, round }).await?;
        let view = self.node.members();
        for entry in self.registry.get("epoch") {
            let epoch = view.get(entry.member).map(|member| member.epoch.get().to_string());
            if entry.text() == epoch.as_deref() {
                self.met.note(Traffic::Registry, entry.member);
            }
        }
        Ok(())
    }

    /// Calls the holder of one slot. A slot may be vacant for a while, but its token never falls.
    /// Also changes the kept slots.
    pub async fn call_slot(&self, round: u64) -> Outcome {
        self.shards.change();

        let key = format!("{}.{}.{round}", self.node.id(), self.node.epoch());
        let client = self.slots.client::<Holders>(&key).timeout(10 * PAUSE);
        let Ok(reply) = client.call(&Holder(key.clone())).await else { return Ok(()) };
        let (slot, token) = (self.slots.slot_of(&key), reply.1.to_native());
        let before = self.tokens.lock().expect("a panic ends the process").insert(slot, token);
        assert!(before <= Some(token), "the token of slot {slot} fell from {before:?} to {token}");
        self.met.note(Traffic::Slot, NodeId::new(reply.0.into()));
        Ok(())
    }

    /// Adds a key to the Raft group. A change of leader can fail one write, which is repeated.
    pub async fn write(&self, key: &str) -> Outcome {
        let add = Add { key: key.to_owned(), ..Add::default() };
        if self.group.write(add.clone()).await.is_err() {
            self.group.write(add).await?;
        }
        Ok(())
    }

    /// Waits until another voter may restart.
    pub async fn ready(&self) -> Outcome {
        self.leases.ready().await?;
        until("a slot with its state", || !self.awaits_state.load(Ordering::Relaxed)).await?;
        self.shards.check().await?;
        let all_ready = async {
            while !self.group.report().await.is_ok_and(|it| it.ready.len() == VOTERS.len()) {
                tokio::time::sleep(PAUSE).await;
            }
        };
        let waited = tokio::time::timeout(PATIENCE, all_ready).await;
        Ok(waited.map_err(|_| "waited in vain for the Raft voters")?)
    }

    /// Fails if the Raft group lacks an acknowledged key. Each begins with `+` or `-`.
    pub async fn check(&self, acked: &[&str]) -> Outcome {
        let keys = self.group.read(()).await?.keys;
        match acked.iter().find(|key| !keys.contains(&key[1..])) {
            Some(key) => Err(format!("the Raft group has lost the acknowledged {key}").into()),
            None => Ok(()),
        }
    }
}

/// Checks that the ticks of each run arrive in order, and without a hole unless a gap is reported.
async fn read_ticks(mut ticks: Subscription<Tick>, met: Met) {
    let mut last = BTreeMap::new();
    while let Some(item) = ticks.next().await {
        match item {
            Item::Message { from, body } => {
                let (epoch, round) = (body.epoch.to_native(), body.round.to_native());
                if let Some(before) = last.insert(from, (epoch, round)).filter(|it| it.0 == epoch) {
                    assert_eq!(round, before.1 + 1, "the next tick of {from}");
                }
                met.note(Traffic::Topic, from);
            }
            Item::Gap { from, .. } => drop(last.remove(&from)),
        }
    }
}

async fn take_leases(slots: Slots, awaits_state: Arc<AtomicBool>) {
    while let Some(lease) = slots.next().await {
        tokio::spawn(hold(lease, awaits_state.clone()));
    }
}

/// Holds a lease until it ends, and hands its slot and token over as the state.
async fn hold(mut lease: Lease, awaits_state: Arc<AtomicBool>) {
    if let Some(state) = lease.inherit::<(u32, u64)>().expect("a state of the same type") {
        assert!(state.0 == lease.slot() && state.1 < lease.token(), "the state of another lease");
        awaits_state.store(false, Ordering::Relaxed);
    }
    lease.ending().await;
    let state = (lease.slot(), lease.token());
    // On a busy host a lease can lapse. `ready` fails if no state at all arrives.
    let _may_have_lapsed = lease.hand_over(&state).await;
}
