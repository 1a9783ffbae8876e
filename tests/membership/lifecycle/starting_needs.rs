//! Methods and slots that need a condition which has never been met (`docs/protocol.md` §5.5.6).

use chinwag::monitoring::Condition;
use chinwag::{Code, Context, Incoming, Node, NodeId, NodeRuntime, Status, service};
use chinwag_leases::Leases;
use chinwag_sim::{check, millis, secs};
use chinwag_tests::life::parts::Parts;
use chinwag_tests::log::Log;

use super::cluster::bare;

struct Catalogue;

#[service(name = "catalogue", needs = ["cache"])]
impl Catalogue {
    #[method(name = "look up")]
    async fn look_up(&self, cx: &Context) -> u64 {
        cx.runtime().id().get()
    }

    #[method(name = "import")]
    async fn import(&self, cx: &Context, mut items: Incoming<u8>) -> Result<u64, Status> {
        while items.next().await.transpose()?.is_some() {}
        Ok(cx.runtime().id().get())
    }
}

/// Adds the catalogue to `node`, and returns its condition, which is not met yet.
fn start_catalogue(node: &Node) -> Condition {
    let cache = node.condition("cache");
    cache.set_waiting("it is being filled");
    node.add_service(Catalogue).expect("it has its condition");
    cache
}

/// Returns the members that answer a call and an upload with `key`.
async fn answering(caller: &Node, key: u8) -> [NodeId; 2] {
    let catalogue = CatalogueClient(caller.balanced().by_key([key]));
    let called = catalogue.look_up().await.expect("a member answers");

    let mut upload = catalogue.import().await.expect("a member takes it");
    upload.send(&1).await.expect("sent");
    let uploaded = upload.reply().await.expect("the member answers");

    [called.to_native().into(), uploaded.body.to_native().into()]
}

#[test]
fn calls_are_refused_exactly_until_the_condition_is_first_met() {
    check(0..1, |world| async move {
        let nodes = bare(&world, 2).await;
        let cache = start_catalogue(&nodes[1]);
        let clients = [0, 1].map(|host| CatalogueClient(nodes[host].client(2)));

        for client in &clients {
            let refusal = client.look_up().await.expect_err("the cache is empty");
            assert_eq!((refusal.code, refusal.may_have_run()), (Code::Unavailable, false));
            assert!(refusal.message.ends_with("cache is waiting: it is being filled"), "{refusal}");
            assert_eq!(nodes[1].check_need("cache").expect_err("unmet").message, refusal.message);
        }
        assert!(nodes[1].stats().needs[0].is_refusing);

        cache.set_ready();
        clients[0].look_up().await.expect("the cache is full");

        cache.set_waiting("it is being refreshed");
        world.run_for(secs(4)).await;
        clients[0].look_up().await.expect("a later outage has its grace period");
    });
}

#[test]
fn balanced_calls_pass_over_starting_members_for_free_and_return_at_once() {
    check(0..1, |world| async move {
        let nodes = bare(&world, 6).await;
        let caches = Vec::from_iter(nodes.iter().map(start_catalogue));
        caches[5].set_ready();
        for key in 0..8 {
            assert_eq!(answering(&nodes[0], key).await, [nodes[5].id(); 2]);
        }

        caches.iter().for_each(Condition::set_ready);
        for key in 0..8 {
            let owner = nodes[0].owners([key], 1).expect("a member")[0];
            assert_eq!(answering(&nodes[0], key).await, [owner; 2]);
        }
    });
}

#[test]
fn slots_are_taken_only_after_the_condition_is_first_met() {
    check(0..1, |world| async move {
        let log = Log::warnings();
        let nodes = bare(&world, 1).await;
        let leases = nodes[0].add_extension(Leases::voters([1])).await.expect("added");
        nodes[0].ready(secs(30)).await.expect("it grants leases");

        let cache = nodes[0].condition("cache");
        let slots = leases.spread("jobs", 1).and_then(|it| it.needs(["cache"])).expect("known");
        let own = slots.clone();
        nodes[0].spawn(async move {
            while let Some(lease) = own.next().await {
                NodeRuntime::current().spawn(async move { lease.ending().await });
            }
        });

        world.run_for(secs(4)).await;
        assert!(slots.check("key").is_err());

        cache.set_ready();
        world.run_for(secs(2)).await;
        assert!(slots.check("key").is_ok());
        assert_eq!(log.take(""), [""; 0], "a start is no reason to warn");
    });
}

#[test]
#[ignore = "slow"]
fn a_node_inherits_slots_as_soon_as_its_condition_is_first_met() {
    check(0..1, |world| async move {
        let nodes = bare(&world, 2).await;
        let compete = async |node: &Node| {
            let leases = node.add_extension(Leases::voters([2])).await.expect("added");
            let cache = node.condition("cache");
            (leases.spread("jobs", 1).and_then(|it| it.needs(["cache"])).expect("known"), cache)
        };
        let (old, old_cache) = compete(&nodes[0]).await;
        let (new, new_cache) = compete(&nodes[1]).await;
        old_cache.set_ready();
        let mut lease = old.next().await.expect("it is the only candidate");

        // The withdrawal wakes the new node's task too, so it must have arrived earlier.
        old.withdraw();
        world.run_for(millis(1_250)).await;

        new_cache.set_ready();
        assert_eq!(lease.hand_over(&7_u64).await.ok(), Some(nodes[1].id()));

        lease = new.next().await.expect("it competes");
        assert!(lease.inherit::<u64>().expect("the same type").is_some());
    });
}

#[test]
fn the_shipped_extensions_admit_calls_for_the_first_five_seconds() {
    check(0..1, |world| async move {
        let nodes = bare(&world, 1).await;
        let _parts = Parts::add_to(&nodes[0]).await.expect("they start");
        let unmet = nodes[0].readiness().unmet;
        assert!(unmet.len() >= 3, "{unmet:?}");

        world.run_for(millis(100)).await;
        for condition in nodes[0].stats().conditions {
            assert_eq!(nodes[0].check_need(&condition.name), Ok(()));
        }
    });
}
