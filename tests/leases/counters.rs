//! The service of `docs/sharding.md`.

use std::collections::BTreeMap;
use std::error::Error;
use std::sync::{Arc, Mutex};

use chinwag::cluster::NodeRuntime;
use chinwag::{Node, Status, View, message, service};
use chinwag_leases::{Lease, Leases, NotHolder, Slots};

type Shard = BTreeMap<String, u64>;

#[message(name = "add", reply = u64)]
struct Add {
    key: String,
}

struct Counters {
    slots: Slots,
    shards: Mutex<BTreeMap<u32, Shard>>,
}

#[service(name = "counters")]
impl Counters {
    async fn add(&self, add: View<Add>) -> Result<u64, Status> {
        let mut shards = self.shards.lock().expect("no panic");
        let slot = self.slots.check(add.key.as_str())?.slot;
        let shard = shards.get_mut(&slot).ok_or_else(NotHolder::default)?;
        Ok(*shard.entry(add.key.to_string()).and_modify(|sum| *sum += 1).or_insert(1))
    }
}

/// Serves one slot until its lease is ending, and hands the slot's counters over.
async fn keep(counters: Arc<Counters>, mut lease: Lease) -> Result<(), Status> {
    let shard = lease.inherit::<Shard>()?.map(View::into_owned).transpose()?;
    counters.shards.lock().expect("no panic").insert(lease.slot(), shard.unwrap_or_default());
    lease.ending().await;
    let shard = counters.shards.lock().expect("no panic").remove(&lease.slot());
    lease.hand_over(&shard.unwrap_or_default()).await?;
    Ok(())
}

pub(crate) async fn start(node: &Node) -> Result<Slots, Box<dyn Error>> {
    let leases = node.add_extension(Leases::voters([1, 2, 3])).await?;
    let slots = leases.spread("counters", 64)?;
    let counters = Arc::new(Counters { slots: slots.clone(), shards: Mutex::default() });
    node.add_service(counters.clone())?;
    node.spawn(async move {
        while let Some(lease) = counters.slots.next().await {
            NodeRuntime::current().spawn(keep(counters.clone(), lease));
        }
    });
    Ok(slots)
}

/// Works on any node, also while the key moves.
pub(crate) async fn add(slots: &Slots, key: &str) -> Result<u64, Status> {
    Ok(CountersClient(slots.client(key)).add(&Add { key: key.into() }).await?.to_native())
}
