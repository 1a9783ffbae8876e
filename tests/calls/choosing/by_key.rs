//! `Balanced::by_key`.

use super::cache::{Cache, get, put};
use super::*;

#[test]
fn the_guide_shows_the_tested_code() {
    let (_, code) = include_str!("cache.rs").split_once("\n\n").expect("it has a heading");
    let guide = include_str!("../../../docs/owners.md").replace('\r', "");
    assert!(guide.contains(&code.replace("pub(crate) ", "")));
}

#[test]
fn every_node_and_a_guest_read_what_one_node_has_written() {
    check(0..2, |world| async move {
        let nodes = world.cluster(3, |node: &Node| node.add_service(Cache::default())).await;
        let guest = guest(&world, 0, &nodes[0]).await;
        let caches = Vec::from_iter(nodes.iter().map(Node::balanced).chain([guest.balanced()]));
        for number in 0..20 {
            let key = number.to_string();
            put(&caches[number % 4], &key, key.clone()).await.expect("stored");
            for cache in &caches {
                assert_eq!(get(cache, &key).await, Ok(Some(key.clone())));
            }
        }
    });
}

#[test]
fn a_key_goes_to_its_first_owner_in_the_cluster_or_the_group() {
    check(0..2, |world| async move {
        let (nodes, _) = cluster(&world, 4).await;
        for node in &nodes {
            let group = node.group(|member| member.id.get() > 1);
            for key in (0..10u8).map(|key| [key]) {
                let client = node.balanced().by_key(key);
                assert_eq!(server(&client).await, Ok(node.owners(key, 1).expect("one")[0]));
                let owner = group.owners(key, 1).expect("one")[0];
                assert_eq!(server(&client.among(&group)).await, Ok(owner));
            }
        }
    });
}

#[test]
fn an_unreachable_owner_is_passed_over_for_the_next_one() {
    check(0..2, |world| async move {
        let (nodes, _) = cluster(&world, 3).await;
        let owners = |key: &[u8; 1]| nodes[0].owners(key, 2).expect("two");
        let key = (0..).map(|key| [key]).find(|key| owners(key)[0].get() == 3).expect("a key");
        let second = owners(&key)[1];
        world.now_goes_wrong().kill(2);
        world.run_for(millis(5)).await;
        assert_eq!(server(&nodes[0].balanced().by_key(key)).await, Ok(second));
    });
}

#[test]
fn a_leaving_node_chooses_itself_until_its_announcement_and_when_no_other_is_left() {
    check(0..2, |world| async move {
        let (nodes, worker) = cluster(&world, 2).await;
        let is_own = |key: &[u8; 1]| nodes[0].owners(key, 1).expect("one")[0] == nodes[0].id();
        let key = (0..).map(|key| [key]).find(is_own).expect("a key");
        let client = nodes[0].balanced().by_key(key);
        let guard = nodes[0].work_guard("test").expect("in time");
        let calls = async {
            world.run_for(secs(1)).await;
            assert_eq!(server(&client).await, Ok(nodes[0].id()), "the guard delays it");

            world.run_for(secs(5)).await;
            assert_eq!(server(&client).await, Ok(nodes[1].id()), "it is announced");

            nodes[1].remove_service::<Worker>();
            assert_eq!(server(&client).await, Ok(nodes[0].id()), "the other lacks the service");

            nodes[1].add_service(worker).expect("added");
            assert_eq!(server(&client).await, Ok(nodes[1].id()), "the other has it again");

            leave_and_shut_down(&nodes[1]).await;
            assert_eq!(server(&client).await, Ok(nodes[0].id()), "the other has left");
            drop(guard);
        };
        join(leave_and_shut_down(&nodes[0]), calls).await;
    });
}

#[test]
fn no_call_fails_while_all_nodes_leave_together() {
    check(seeds!(quick: 2, whole: 20), |world| async move {
        let (nodes, _) = cluster(&world, 5).await;
        let work_and_leave = async |node: &Node| {
            let guard = node.work_guard("test").expect("in time");
            let client = node.balanced();
            let work = async {
                world.run_for(millis(4_800)).await;
                let call = async |key: u64| server(&client.by_key(key.to_le_bytes())).await;
                assert_all_ok(paced(&world, 20 + 10 * u64::from(world.choose(5)), call).await);
                drop(guard);
            };
            join(leave_and_shut_down(node), work).await;
        };
        join_all(nodes.iter().map(work_and_leave)).await;
    });
}

#[test]
#[ignore = "slow"]
fn calls_fail_for_at_most_two_seconds_when_the_owner_loses_its_host_or_its_link() {
    let faults: [fn(&World); 3] = [
        |world| world.now_goes_wrong().power_off(2),
        |world| world.now_goes_wrong().partition([0], [2]),
        |world| world.now_goes_wrong().one_way([2], [0]),
    ];
    for fault in faults {
        check(0..1, move |world| async move {
            let (nodes, _) = cluster(&world, 4).await;
            let is_third = |key: &[u8; 1]| nodes[0].owners(key, 1).expect("one")[0].get() == 3;
            let key = (0..).map(|key| [key]).find(is_third).expect("a key");
            let second = nodes[0].owners(key, 2).expect("two")[1];
            let client = nodes[0].balanced().timeout(secs(1)).by_key(key);
            assert_eq!(server(&client).await.map(NodeId::get), Ok(3));

            fault(&world);
            let call = async |tenths: u64| {
                world.run_for(millis(10 + 100 * tenths)).await;
                server(&client).await
            };
            let results = join_all((0..300).map(call)).await;
            let last_astray = results.iter().rposition(|result| *result != Ok(second));
            assert!(last_astray < Some(20), "call {last_astray:?} of ten a second: {results:?}");
        });
    }
}

#[test]
fn an_owner_whose_handlers_hang_keeps_its_keys() {
    check(0..1, |world| async move {
        let (nodes, worker) = cluster(&world, 3).await;
        let is_third = |key: &[u8; 1]| nodes[0].owners(key, 1).expect("one")[0].get() == 3;
        let key = (0..).map(|key| [key]).find(is_third).expect("a key");
        let client = WorkerClient(nodes[0].balanced().timeout(secs(1)).by_key(key));
        paced(&world, 200, async |_| client.poll().await.expect_err("it hangs")).await;

        let stats = nodes[2].stats();
        let polls =
            stats.method(chinwag::server::Role::Inbound, "worker", "poll").expect("offered");
        assert_eq!((polls.calls, worker.begun(0).len()), (200, 200));
    });
}
