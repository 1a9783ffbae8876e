//! The service of `docs/leases.md`.

use std::collections::BTreeMap;
use std::error::Error;
use std::sync::{Arc, Mutex};

use chinwag::cluster::NodeRuntime;
use chinwag::{Node, Status, View, message, service};
use chinwag_leases::{Lease, Leases, NotHolder, Slots};

/// The counters of one slot.
#[message]
struct Shard {
    /// The token of the lease under which the counters began at zero.
    since: u64,
    counts: BTreeMap<String, u64>,
}

/// Returns the new count and `since`. If `since` changes, the shard's counters were lost.
#[message(name = "add", reply = (u64, u64))]
struct Add {
    key: String,
}

struct Counters {
    slots: Slots,
    shards: Mutex<BTreeMap<u32, Shard>>,
}

#[service(name = "counters")]
impl Counters {
    async fn add(&self, add: View<Add>) -> Result<(u64, u64), Status> {
        let mut shards = self.shards.lock().expect("no panic");
        let slot = self.slots.check(add.key.as_str())?.slot;
        let shard = shards.get_mut(&slot).ok_or_else(NotHolder::default)?;
        let count = shard.counts.entry(add.key.to_string()).or_default();
        *count += 1;
        Ok((*count, shard.since))
    }
}

/// Serves one slot until its lease is ending, and hands the slot's counters over.
async fn keep(counters: Arc<Counters>, mut lease: Lease) -> Result<(), Status> {
    let shard = match lease.inherit::<Shard>()? {
        Some(inherited) => inherited.into_owned()?,
        None => tokio::select! {
            biased;
            // A load that outlasts its lease would replace the state of a later lease.
            _ = lease.ending() => return Ok(()),
            shard = load(&lease) => shard,
        },
    };
    counters.shards.lock().expect("no panic").insert(lease.slot(), shard);
    lease.ending().await;
    let shard = counters.shards.lock().expect("no panic").remove(&lease.slot());
    if let Some(shard) = shard {
        lease.hand_over(&shard).await?;
    }
    Ok(())
}

pub(crate) fn start(node: &Node, leases: &Leases) -> Result<Slots, Box<dyn Error>> {
    let slots = leases.spread("counters", 64)?;
    let counters = Arc::new(Counters { slots: slots.clone(), shards: Mutex::default() });
    node.add_service(counters.clone())?;
    node.spawn_critical("slots", async move {
        while let Some(lease) = counters.slots.next().await {
            let slot = lease.slot();
            let kept = keep(counters.clone(), lease);
            NodeRuntime::current().spawn(async move {
                if let Err(error) = kept.await {
                    tracing::warn!(slot, %error, "the slot's counters may be lost");
                }
            });
        }
        Ok(())
    });
    Ok(slots)
}

/// Works on any node, also while the key moves.
pub(crate) async fn add(slots: &Slots, key: &str) -> Result<(u64, u64), Status> {
    Ok(CountersClient(slots.client(key)).add(&Add { key: key.into() }).await?.into_owned()?)
}

// The guide has another `load`.

/// The metadata entry of a node that needs 30 s to load a slot.
pub(crate) const SLOW_LOAD: &str = "slow load";

async fn load(lease: &Lease) -> Shard {
    let view = Node::current().map(|node| node.members());
    if view.is_some_and(|view| view.local().metadata.get(SLOW_LOAD).is_some()) {
        NodeRuntime::current().sleep(chinwag_sim::secs(30)).await;
    }
    Shard { since: lease.token(), counts: BTreeMap::new() }
}
