//! Batches of calls to kept slots, from a guest and from a handler.

use std::error::Error;

use chinwag::server::Role;
use chinwag::{Client, Node, NodeRuntime, Status, View, message, service};
use chinwag_leases::{BoxError, Kept, Leases, Loading, NotHolder};
use chinwag_sim::{check, millis, secs};

use super::rig::Counts;
use crate::guests::{guest, observe};
use crate::hits::{SLOTS, keys};

#[message(name = "add", reply = Vec<Result<u64, NotHolder>>)]
struct Add(Vec<String>);

/// Keys that the receiver sends on to their holders.
#[message(name = "relay", reply = Vec<u64>)]
struct Relay(Vec<String>);

struct Counters(Kept<Counts>);

#[service(name = "counters")]
impl Counters {
    async fn add(&self, add: View<Add>) -> Vec<Result<u64, NotHolder>> {
        add.0.iter().map(|key| self.0.with(key.as_str(), |counts| count(counts, key))).collect()
    }

    async fn relay(&self, relay: View<Relay>) -> Result<Vec<u64>, Status> {
        let batch = self.0.slots().batch(relay.into_owned()?.0, |key| key);
        let sums = batch.call(|client, keys| async move { send(client, keys).await }).await;
        sums.into_iter().collect()
    }
}

fn count(counts: &mut Counts, key: &str) -> u64 {
    *counts.entry(key.into()).and_modify(|sum| *sum += 1).or_insert(1)
}

async fn send(
    client: Client<Counters>,
    keys: Vec<String>,
) -> Result<Vec<Result<u64, NotHolder>>, Status> {
    Ok(CountersClient(client).add(&Add(keys)).await?.into_owned()?)
}

async fn load(_: Loading) -> Result<Counts, BoxError> {
    NodeRuntime::current().sleep(secs(4)).await;
    Ok(Counts::new())
}

async fn serve(node: Node) -> Result<(), Box<dyn Error>> {
    let leases = node.add_extension(Leases::voters([1, 2, 3])).await?;
    Ok(node.add_service(Counters(leases.spread("hits", SLOTS)?.keep(load)?))?)
}

#[test]
#[ignore = "slow"]
fn a_batch_waits_at_the_holders_that_load_and_asks_for_no_others() {
    check(0..1, |world| async move {
        let (nodes, _) = world.cluster_of(3, serve).await;
        world.run_for(secs(7)).await;
        let slots = observe(&guest(&world).await);

        let began = world.now();
        assert_eq!(slots.batch(keys(100), |key| key).call(send).await, vec![Ok(1); 100]);
        assert!(world.now() - began > secs(1), "the slots were loaded already");

        for node in nodes {
            let stats = node.stats();
            let hints = stats.method(Role::Inbound, "chinwag.leases", "hints");
            assert_eq!(hints.map_or(0, |hints| hints.calls), 0);
        }
    });
}

#[test]
#[ignore = "slow"]
fn each_key_is_counted_once_while_a_holder_leaves_and_returns() {
    check(0..2, |world| async move {
        let (nodes, _) = world.cluster_of(3, serve).await;
        let slots = observe(&guest(&world).await);
        let gateway = CountersClient(nodes[1].client(1));
        drop(nodes);
        world.run_for(secs(11)).await;

        world.now_goes_wrong().delay(millis(5), millis(10));
        world.at(world.now() + millis(world.choose(500).into())).lasting(secs(1)).leave(2);
        let end = world.now() + secs(8);
        for sum in (1..).step_by(2).take_while(|_| world.now() < end) {
            assert_eq!(slots.batch(keys(40), |key| key).call(send).await, vec![Ok(sum); 40]);

            let sums = gateway.relay(&Relay(keys(40))).await.expect("answered");
            assert_eq!(sums.into_owned().expect("valid"), [sum + 1; 40]);
            world.run_for(millis(50)).await;
        }

        let held = world.node(2).expect("it is back").stats().extension("chinwag_leases_held");
        assert!(held > Some(0), "no slot has returned");
    });
}
