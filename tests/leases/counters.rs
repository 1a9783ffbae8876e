//! The service of `docs/leases.md`.

use std::{collections::BTreeMap, error::Error};

use chinwag::leases::{BoxError, Kept, Leases, Loading, Slots};
use chinwag::{Node, Status, View, message, service};

#[derive(serde::Serialize, serde::Deserialize)]
struct Shard {
    since: u64, // the token of the lease under which the counts began at zero
    counts: BTreeMap<String, u64>,
}

#[message(name = "add", reply = (u64, u64))]
struct Add(String);

struct Counters(Kept<Shard>);

#[service(name = "counters")]
impl Counters {
    async fn add(&self, add: View<Add>) -> Result<(u64, u64), Status> {
        Ok(self.0.with(add.0.as_str(), |shard| {
            let count = shard.counts.entry(add.0.to_string()).or_default();
            *count += 1;
            (*count, shard.since)
        })?)
    }
}

pub(crate) fn start(node: &Node, leases: &Leases) -> Result<Slots, Box<dyn Error>> {
    let shards = leases.spread("counters", 64)?.keep(load)?;
    node.add_service(Counters(shards.clone()))?;
    Ok(shards.slots().clone())
}

pub(crate) async fn add(slots: &Slots, key: &str) -> Result<(u64, u64), Status> {
    Ok(CountersClient(slots.client(key)).add(&Add(key.into())).await?.into_owned()?)
}

// The guide has another `load`.

/// The metadata entry of a node that needs 30 s to load a slot.
pub(crate) const SLOW_LOAD: &str = "slow load";

async fn load(slot: Loading) -> Result<Shard, BoxError> {
    let view = Node::current().map(|node| node.members());
    if view.is_some_and(|view| view.local().metadata.get(SLOW_LOAD).is_some()) {
        chinwag::NodeRuntime::current().sleep(chinwag::sim::secs(30)).await;
    }
    Ok(Shard { since: slot.token(), counts: BTreeMap::new() })
}
