//! A guest calls the holders of slots.

use chinwag::client::NodeOrGuest;
use chinwag::{Code, Config, Guest};
use chinwag_leases::{GuestSlots, Leases};
use chinwag_sim::{World, check, millis, secs};
use chinwag_tests::reports::assert_says;
use futures_util::future::join_all;

use crate::hits::{Cluster, Hit, HitsClient, Refusal, SLOTS, keys};
use crate::stories::cluster;

/// Connects a guest on host 0. It has the id of a member, which must not hide that member.
pub(crate) async fn guest(world: &World) -> Guest {
    let seed = world.node(0).expect("it runs").advertised_addr();
    let builder = Guest::builder_at([seed]).cluster(Config::lan().cluster);
    builder.id(2).connect_on(world.runtime(0)).await.expect("it connects")
}

pub(crate) fn observe(guest: &Guest) -> GuestSlots {
    Leases::voters([3, 1, 2]).observe(guest, "hits", SLOTS).expect("within the limits")
}

async fn hit_all(slots: &GuestSlots) -> Vec<u64> {
    let hit = async |key: String| {
        let runs = HitsClient(slots.client(&key)).hit(&Hit(key.clone())).await;
        runs.expect("answered").to_native()
    };
    join_all(keys(30).into_iter().map(hit)).await
}

#[test]
#[ignore = "slow"]
fn a_guest_follows_slots_through_a_restart_and_a_death() {
    check(0..1, |world| async move {
        let cluster = Cluster::start(&world, Refusal::Default).await;
        // The handle alone keeps the guest alive.
        let slots = observe(&guest(&world).await);
        assert_eq!(hit_all(&slots).await, [1; 30]);

        cluster.restart(2).await;
        for round in 2..12 {
            let began = world.now();
            assert_eq!(hit_all(&slots).await, [round; 30]);
            assert!(world.now() - began < millis(100), "a call has stalled");
            world.run_for(millis(500)).await;
        }

        world.now_goes_wrong().kill(1);
        world.run_for(millis(100)).await;
        assert_eq!(hit_all(&slots).await, [12; 30]);
    });
}

#[test]
fn a_guest_names_the_same_holders_as_a_member_even_with_outdated_voters() {
    check(0..1, |world| async move {
        let cluster = Cluster::start(&world, Refusal::OfCheck).await;
        let (member, guest) = (cluster.slots(0), guest(&world).await);
        let node = NodeOrGuest::from(world.node(1).expect("it runs"));
        let outdated = Leases::voters([1, 2, 9]).observe(&guest, "hits", SLOTS).expect("valid");

        for slots in [observe(&guest), observe(&node), outdated] {
            assert_eq!((slots.count(), slots.slot_of("a")), (SLOTS, member.slot_of("a")));
            for slot in 0..=SLOTS {
                assert_eq!(slots.holder(slot), member.holder(slot), "slot {slot}");
            }
        }
    });
}

#[test]
#[ignore = "slow"]
fn a_guest_finds_an_elected_leader_that_does_not_rank_first() {
    check(0..1, |world| async move {
        let (nodes, all) = cluster(&world, 3).await;
        let guest = guest(&world).await;

        // One of the three nodes wins each name, whatever its rank.
        let mut held = Vec::new();
        for (winner, name) in (0..6).map(|at| (at % 3, format!("leader {at}"))) {
            let first = all[winner].elect(&name).expect("opened");
            let lease = first.next().await.expect("it competes");
            let others = Vec::from_iter(all.iter().map(|it| it.elect(&name).expect("opened")));
            world.run_for(secs(1)).await;

            let slots = Leases::voters([1, 2, 3]).observe(&guest, &name, 1).expect("valid");
            assert_eq!(slots.holder(0), Some(nodes[winner].id()), "{name}");
            held.push((lease, others));
        }
    });
}

#[test]
fn the_mistakes_of_a_guest_get_errors_that_name_them() {
    check(0..1, |world| async move {
        Cluster::start(&world, Refusal::OfCheck).await;
        let guest = guest(&world).await;
        let open = |voters: &[u64], name, count| {
            Leases::voters(voters.iter().copied()).observe(&guest, name, count)
        };
        for (opened, why) in [
            (open(&[], "hits", 1), "different voters"),
            (open(&[1], "", 1), "the name of a lease"),
            (open(&[1], "hits", 0), "slots, not 0"),
        ] {
            assert_says(&opened.expect_err("it is invalid").to_string(), &[why]);
        }

        let hit = async |slots: GuestSlots| {
            let client = HitsClient(slots.client("a").timeout(secs(1)));
            let status = client.hit(&Hit("a".into())).await.expect_err("it fails");
            assert_eq!((status.code, status.may_have_run()), (Code::Unavailable, false));
            status.message
        };
        let other_count = open(&[1, 2, 3], "hits", SLOTS + 1).expect("valid");
        assert_says(&hit(other_count).await, &["competes with this count"]);

        guest.shutdown().await;
        assert_eq!(hit(observe(&guest)).await, "the node has ended");
    });
}
