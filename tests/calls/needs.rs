//! Services and methods that need a condition of their node (`docs/protocol.md` §5.5.6).

use chinwag::error::AddServiceError;
use chinwag::monitoring::Condition;
use chinwag::select::Spread;
use chinwag::{Outgoing, service};

use super::*;

struct Shop;

#[service(name = "shop", needs = ["disk"], handlers_max = 10)]
impl Shop {
    #[method(name = "price")]
    async fn price(&self) {}

    #[method(name = "buy", needs = ["bank"])]
    async fn buy(&self) {}

    #[method(name = "bills", needs = ["bank"])]
    async fn bills(&self, mut bills: Outgoing<u8>) -> Result<(), Status> {
        bills.send(&1).await
    }

    #[method(name = "tip", one_way, needs = ["bank"])]
    async fn tip(&self) {}
}

fn met(node: &Node, name: &str) -> Condition {
    let condition = node.condition(name);
    condition.set_ready();
    condition
}

/// Adds the shop to `node`, and returns its conditions `disk` and `bank`.
fn open_shop(node: &Node) -> [Condition; 2] {
    let conditions = ["disk", "bank"].map(|name| met(node, name));
    node.add_service(std::sync::Arc::new(Shop)).expect("it has its conditions");
    conditions
}

/// Returns the value of `chinwag_condition_refusing` for `condition`.
fn gauge(node: &Node, condition: &str) -> Option<u8> {
    let mut page = String::new();
    node.stats().to_openmetrics(&mut page);
    let series = format!("chinwag_condition_refusing{{condition=\"{condition}\"}} ");
    page.lines().find_map(|line| line.strip_prefix(&series)?.parse().ok())
}

#[track_caller]
fn assert_refused_for<T: std::fmt::Debug>(result: Result<T, Status>, reason: &str) {
    let status = result.expect_err("it is refused");
    assert!(status.code == Code::Unavailable && !status.may_have_run(), "{status}");
    assert!(status.message.contains(reason), "{status}");
}

#[test]
fn only_the_methods_that_need_a_condition_are_refused_after_five_seconds() {
    check(0..1, |world| async move {
        let (nodes, _) = cluster(&world, 2).await;
        let [disk, bank] = open_shop(&nodes[1]);
        let shops = [0, 1].map(|host| ShopClient(nodes[host].client(2)));
        bank.set_waiting("it is closed");
        world.run_for(millis(4_900)).await;
        shops[0].buy().await.expect("the outage is short so far");
        world.run_for(millis(100)).await;
        for shop in &shops {
            assert_refused_for(shop.buy().await, "bank is waiting: it is closed");
            assert_refused_for(shop.bills().await.expect("sent").reply().await, "bank");
            let mut sender = ShopClient(shop.0.sender());
            sender.tip().await.expect("it is accepted");
            sender.0.flush().await.expect_err("the loss is reported");
            shop.price().await.expect("it needs no bank");
        }

        bank.set_ready();
        disk.set_failed("it is full");
        world.run_for(secs(5)).await;
        assert_refused_for(shops[0].price().await, "disk has failed: it is full");
        assert_refused_for(shops[0].buy().await, "disk has failed");
        call(nodes[0].client(2), answering(1)).await.expect("another service needs nothing");
    });
}

#[test]
fn a_condition_that_flaps_counts_as_unmet_until_it_is_steady() {
    check(0..1, |world| async move {
        let (nodes, _) = cluster(&world, 2).await;
        let [_, bank] = open_shop(&nodes[1]);
        let shop = ShopClient(nodes[0].client(2));
        let flap = async |unmet, met| {
            bank.set_waiting("it is closed");
            world.run_for(unmet).await;
            bank.set_ready();
            world.run_for(met).await;
        };
        flap(secs(4), secs(5)).await;
        flap(secs(4), secs(1)).await;
        shop.buy().await.expect("separate outages do not add up");
        flap(secs(1), millis(4_900)).await;
        assert_refused_for(shop.buy().await, "bank has only just recovered");
        assert_eq!([gauge(&nodes[1], "bank"), gauge(&nodes[1], "disk")], [Some(1), Some(0)]);
        world.run_for(millis(100)).await;
        shop.buy().await.expect("it is steady");
        assert_eq!(gauge(&nodes[1], "bank"), Some(0));
    });
}

#[test]
fn only_a_condition_that_is_needed_is_reported_as_refusing() {
    check(0..1, |world| async move {
        let (nodes, _) = cluster(&world, 1).await;
        nodes[0].condition("cache");
        world.run_for(secs(5)).await;
        assert_eq!(gauge(&nodes[0], "cache"), None);
        assert_refused_for(nodes[0].check_need("cache"), "it is starting");
        assert_eq!(gauge(&nodes[0], "cache"), Some(1));
    });
}

#[test]
fn a_long_start_delays_no_call_once_it_is_over() {
    check(0..1, |world| async move {
        let (nodes, _) = cluster(&world, 1).await;
        let [disk, _] = ["disk", "bank"].map(|name| nodes[0].condition(name));
        nodes[0].add_service(Shop).expect("it has its conditions");
        let shop = ShopClient(nodes[0].client(1));
        world.run_for(secs(9)).await;
        assert_refused_for(shop.price().await, "it is starting");
        disk.set_ready();
        shop.price().await.expect("it has started");
    });
}

#[test]
#[ignore = "slow"]
fn balanced_calls_go_elsewhere_and_fail_with_the_reason_if_all_refuse() {
    check(0..1, |world| async move {
        let (nodes, _) = cluster(&world, 4).await;
        let banks = [1, 2, 3].map(|host| open_shop(&nodes[host])[1].clone());
        let shop = ShopClient(nodes[0].balanced().selector(Spread));
        banks[0].set_waiting("it is closed");
        banks[1].set_waiting("it is closed");
        world.run_for(secs(5)).await;
        for _ in 0..1_000 {
            shop.buy().await.expect("one member serves, and the retries are free");
        }
        banks[2].set_waiting("it is closed");
        world.run_for(secs(5)).await;
        for _ in 0..10 {
            assert_refused_for(shop.buy().await, "bank is waiting: it is closed");
        }
    });
}

#[test]
fn a_name_that_no_condition_has_is_an_error() {
    check(0..1, |world| async move {
        let (nodes, _) = cluster(&world, 1).await;
        let node = &nodes[0];
        for condition in ["disk", "bank"] {
            let error = AddServiceError::UnknownCondition { service: "shop", condition };
            assert_eq!(node.add_service(Shop), Err(error));
            assert_refused_for(node.check_need(condition), "no condition");
            met(node, condition);
        }
        node.add_service(Shop).expect("it has its conditions");
        let shop = ShopClient(node.client(1));

        node.condition("disk").set_waiting("it is slow");
        world.run_for(secs(3)).await;
        let disk = node.condition("disk");
        shop.price().await.expect("the outage is short so far");
        world.run_for(secs(2)).await;
        assert_refused_for(shop.price().await, "disk is waiting");

        disk.remove();
        assert_refused_for(shop.price().await, "no condition \"disk\"");
        met(node, "disk");
        shop.price().await.expect("the condition is back");
    });
}
