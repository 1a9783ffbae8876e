//! Methods and slots that need the condition `set-up`.

use chinwag::{Code, Node, NodeRuntime, service};
use chinwag_leases::Leases;
use chinwag_sim::{check, millis, secs};
use chinwag_tests::log::Log;
use futures_util::future::join;

use super::cluster::bare;

struct Shop;

#[service(name = "shop")]
impl Shop {
    #[method(name = "price", needs = ["set-up"])]
    async fn price(&self) {}
}

fn is_refusing(node: &Node) -> bool {
    node.stats().needs.iter().any(|need| need.is_refusing)
}

#[test]
fn a_method_is_refused_exactly_during_the_set_up() {
    for seconds in [1, 20] {
        check(0..1, move |world| async move {
            let nodes = bare(&world, 2).await;
            let shop = ShopClient(nodes[1].client(1));
            let set_up = async {
                nodes[0].add_service(Shop)?;
                for _ in 0..seconds {
                    let refusal = shop.price().await.expect_err("it is refused");
                    assert_eq!((refusal.code, refusal.may_have_run()), (Code::Unavailable, false));
                    assert!(is_refusing(&nodes[0]));
                    world.run_for(secs(1)).await;
                }
                Ok(())
            };
            let stop = async {
                while !nodes[0].readiness().is_ready() {
                    world.run_for(millis(1)).await;
                }
                shop.price().await.expect("the set-up has ended");
                assert!(nodes[0].stats().conditions.is_empty() && !is_refusing(&nodes[0]));

                nodes[0].remove_service::<Shop>();
                nodes[0].add_service(Shop).expect("it can be added later too");
                shop.price().await.expect("answered");
            };
            nodes[0].run(set_up, stop).await.expect("it was stopped");
        });
    }
}

#[test]
fn a_programs_own_condition_of_that_name_is_like_any_other() {
    check(0..1, |world| async move {
        let nodes = bare(&world, 1).await;
        let condition = nodes[0].condition("set-up");
        nodes[0].check_need("set-up").expect_err("it has never been met");
        condition.set_ready();
        assert_eq!(nodes[0].check_need("set-up"), Ok(()));
        condition.remove();
        nodes[0].check_need("set-up").expect_err("there is no such condition");
    });
}

#[test]
fn slots_are_taken_only_after_the_set_up() {
    check(0..1, |world| async move {
        let log = Log::warnings();
        let nodes = bare(&world, 1).await;
        let leases = nodes[0].add_extension(Leases::voters([1])).await.expect("added");
        nodes[0].ready(secs(30)).await.expect("it grants leases");
        let observer = leases.observe("jobs", 1).expect("a new name");
        let set_up = async {
            let slots = leases.spread("jobs", 1)?.needs(["set-up"])?;
            nodes[0].spawn_critical("slots", async move {
                while let Some(lease) = slots.next().await {
                    NodeRuntime::current().spawn(async move { lease.ending().await });
                }
                Ok(())
            });
            world.run_for(secs(4)).await;
            Ok(())
        };
        let checks = async {
            world.run_for(secs(3)).await;
            assert!(observer.check("key").is_err());
            world.run_for(secs(3)).await;
            assert!(observer.check("key").is_ok());
            leases.spread("later", 1).and_then(|slots| slots.needs(["set-up"])).expect("known");
        };
        let running = nodes[0].run(set_up, world.run_for(secs(10)));
        join(running, checks).await.0.expect("it was stopped");
        assert_eq!(log.take(""), [""; 0]);
    });
}
