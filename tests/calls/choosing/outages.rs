//! A key keeps its owner while that member serves any method (`docs/protocol.md` §5.5.10).

use std::assert_matches;

use chinwag::extension::blame_part;
use chinwag::monitoring::Condition;
use chinwag::{Incoming, Outgoing};
use futures_lite::future::or;

use super::*;

/// Each method answers with the id of its node. Only `count` needs no condition `bank`.
struct Till {
    /// The node on which `refund` fails because of the bank.
    faulty: Option<NodeId>,
}

#[service(name = "till", needs = ["disk"])]
impl Till {
    #[method(name = "count")]
    async fn count(&self, cx: &Context) -> u64 {
        cx.runtime().id().get()
    }

    #[method(name = "pay", needs = ["bank"])]
    async fn pay(&self, cx: &Context) -> u64 {
        cx.runtime().id().get()
    }

    #[method(name = "refund", idempotent, needs = ["bank"])]
    async fn refund(&self, cx: &Context, part: String) -> Result<u64, Status> {
        if self.faulty == Some(cx.runtime().id()) {
            return Err(blame_part(Status::new(Code::AppError, "it is broken"), &part));
        }
        Ok(cx.runtime().id().get())
    }

    #[method(name = "import", needs = ["bank"])]
    async fn import(&self, cx: &Context, _bills: Incoming<u8>) -> u64 {
        cx.runtime().id().get()
    }

    #[method(name = "follow", subscription, needs = ["bank"])]
    async fn follow(&self, cx: &Context, mut ids: Outgoing<u64>) -> Result<(), Status> {
        ids.send(&cx.runtime().id().get()).await?;
        std::future::pending().await
    }
}

/// Starts three tills. Returns the conditions `disk` and `bank` of node 2, which have never been
/// met, and for a key of that node a client on each of the first two nodes.
async fn tills(world: &World, faulty: Option<NodeId>) -> (Vec<Node>, [Condition; 2], [Tills; 2]) {
    let nodes = bare(world, 3).await;
    let conditions = |node: &Node| ["disk", "bank"].map(|name| node.condition(name));
    let of_owner = conditions(&nodes[1]);
    for node in [&nodes[0], &nodes[2]] {
        conditions(node).iter().for_each(Condition::set_ready);
    }
    for node in &nodes {
        node.add_service(Till { faulty }).expect("added");
    }

    let is_owned = |key: &[u8; 1]| nodes[0].owners(key, 1).expect("one")[0].get() == 2;
    let key = (0..=255).map(|key| [key]).find(is_owned).expect("it owns a key");
    let clients = [0, 1].map(|host| TillClient(nodes[host].balanced().by_key(key)));
    (nodes, of_owner, clients)
}

type Tills = TillClient<Balanced<Till>>;

/// Returns the member that serves `pay`, `import` and `follow`, or the code of each failure.
async fn bank_servers(client: &Tills) -> [Result<u64, Code>; 3] {
    let paid = client.pay().await.map(|id| id.to_native());
    let imported = async { Ok(client.import().await?.reply().await?.body.to_native()) }.await;
    let followed =
        async { Ok(client.follow().await?.next().await.expect("one")?.to_native()) }.await;

    let code_of = |status: Status| {
        assert!(!status.may_have_run(), "{status}");
        status.code
    };
    [paid, imported, followed].map(|result| result.map_err(code_of))
}

#[test]
fn a_key_stays_while_its_owner_refuses_some_methods_and_moves_when_it_refuses_all() {
    check(0..1, |world| async move {
        let (_nodes, [disk, bank], clients) = tills(&world, None).await;
        let assert_stays = async || {
            for client in &clients {
                assert_eq!(*client.count().await.expect("it needs no bank"), 2);
                assert_eq!(bank_servers(client).await, [Err(Code::Unavailable); 3]);
            }
        };

        // The bank is starting.
        disk.set_ready();
        assert_stays().await;

        // It has an outage.
        bank.set_ready();
        bank.set_waiting("it is closed");
        world.run_for(secs(6)).await;
        assert_stays().await;

        disk.set_waiting("it is full");
        world.run_for(secs(6)).await;
        for client in &clients {
            let next = client.count().await.expect("the key moves").to_native();
            assert_ne!(next, 2);
            assert_eq!(*client.pay().await.expect("the key moves"), next);
        }
    });
}

#[test]
fn a_call_without_a_key_still_goes_on_to_another_member() {
    check(0..1, |world| async move {
        let (nodes, [disk, _], _) = tills(&world, None).await;
        disk.set_ready();

        let client = TillClient(nodes[0].balanced());
        for _each_member in 0..3 {
            assert_eq!(bank_servers(&client).await, [Ok(3); 3]);
        }
    });
}

#[test]
fn a_members_fault_moves_a_key_only_if_every_method_needs_the_failed_part() {
    check(0..1, |world| async move {
        let (_nodes, conditions, clients) = tills(&world, Some(2.into())).await;
        conditions.iter().for_each(Condition::set_ready);

        for client in &clients {
            let status = client.refund("bank".into()).await.expect_err("the key stays");
            assert_eq!(status.message, "it is broken");
            assert_ne!(*client.refund("disk".into()).await.expect("the key moves"), 2);
        }
    });
}

#[test]
fn a_subscription_goes_where_the_other_calls_of_its_key_go() {
    check(0..1, |world| async move {
        let (_nodes, [disk, bank], [client, _]) = tills(&world, None).await;
        let follow = async || {
            let mut call = client.follow().await.expect("it opens");
            let server = call.next().await.expect("one").expect("it is served").to_native();
            (call, server)
        };

        // The owner takes its key back, although it still refuses the subscription.
        let (mut call, server) = follow().await;
        assert_ne!(server, 2);
        disk.set_ready();
        let stays = world.run_for(secs(3)).map(|()| None);
        assert_matches!(or(call.next(), stays).await, Some(Err(_)));

        // An outage of that method alone ends the subscription, and sends it nowhere else.
        bank.set_ready();
        let (mut call, server) = follow().await;
        assert_eq!(server, 2);
        bank.set_waiting("it is closed");
        let stays = world.run_for(secs(10)).map(|()| None);
        assert_matches!(or(call.next(), stays).await, Some(Err(_)));
        assert_eq!(bank_servers(&client).await, [Err(Code::Unavailable); 3]);
    });
}
