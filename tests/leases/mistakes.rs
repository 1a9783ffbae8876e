//! Wrong settings and wrong use get an error or a warning that names the cause.

use std::assert_matches;
use std::fmt::Display;

use chinwag::{Code, Node, Raw};
use chinwag_leases::limits::{NAMES_MAX, SLOTS_MAX};
use chinwag_leases::{HandOverError, Leases};
use chinwag_sim::{check, millis, secs};
use chinwag_tests::log::Log;

use crate::stories::{cluster, elect, host};

#[track_caller]
fn assert_fails<T>(result: Result<T, impl Display>, text: &str) {
    let error = result.err().expect("it fails").to_string();
    assert!(error.contains(text), "{error}");
}

#[test]
#[ignore = "slow"]
fn values_beyond_the_limits_are_refused() {
    check(0..1, |world| async move {
        let node = &world.cluster(1, |_: &Node| Ok::<(), String>(())).await[0];
        for voters in [vec![], vec![1, 2, 1], (0..16).collect::<Vec<u64>>()] {
            assert_fails(node.add_extension(Leases::voters(voters)).await, "1 to 15 different");
        }
        for term in [millis(0), std::time::Duration::MAX] {
            assert_fails(node.add_extension(Leases::voters([1]).term(term)).await, "100ms..=600s");
        }
        let leases = node.add_extension(Leases::voters([1, 2])).await.expect("nothing was left");
        assert_fails(node.add_extension(Leases::voters([1, 2])).await, "has leases already");
        assert_fails(leases.spread("jobs", 0), "1 to 4096 slots, not 0");
        assert_fails(leases.spread("jobs", SLOTS_MAX + 1), "not 4097");
        assert_fails(leases.spread("", 1), "1 to 128 bytes, not 0");
        assert_fails(leases.spread(&"n".repeat(129), 1), "not 129");

        node.set_metadata_entry("a", &"x".repeat(250)).expect("it fits");
        node.set_metadata_entry("b", &"x".repeat(245)).expect("it fits");
        assert_fails(leases.spread("0", 1), "cannot be announced");
        node.set_metadata(chinwag::cluster::Metadata::new()).expect("it fits");
        let names = (0..NAMES_MAX).map(|name| leases.spread(&name.to_string(), 1).expect("added"));
        let _names: Vec<_> = names.collect();
        assert_fails(leases.spread("more", 1), "use more slots");
        assert_fails(leases.observe("0", 2), "with 1 slots");

        assert_fails(leases.ready().await, "voter 2: ");
        node.leave().await.expect("it runs");
        assert_fails(leases.observe("late", 1), "the node is leaving");
    });
}

#[test]
#[ignore = "slow"]
fn other_voters_and_another_count_are_refused_by_name() {
    check(0..1, |world| async move {
        let warnings = Log::warnings();
        let boot = |node: Node| async move {
            let term = secs(if node.id().get() == 4 { 5 } else { 4 });
            node.add_extension(Leases::voters([3, 2, 1]).term(term)).await
        };
        let (_, all) = world.cluster_of(4, boot).await;
        let spread = |host, count| all.get(host).expect("it runs").spread("jobs", count);
        let first = spread(0, 8).expect("added");
        world.run_for(secs(6)).await;
        let others = [spread(1, 9), spread(3, 8)].map(|slots| slots.expect("added"));
        world.run_for(secs(16)).await;
        assert!(first.check("a").is_ok() && others.iter().all(|it| it.check("a").is_err()));
        // One line for each voter, and one for the stall.
        assert_eq!(warnings.of(2, "with a count of 8 slots").len(), 4);
        assert_eq!(warnings.of(4, "has the voters [1, 2, 3] and the term 4s").len(), 4);
        let is_ready = |host| world.node(host).expect("it runs").readiness().is_ready();
        assert_eq!([0, 1, 2, 3].map(is_ready), [true, false, true, false]);
        assert_fails(all.get(1).expect("it runs").ready().await, "with a count of 8 slots");
        assert_fails(all.get(3).expect("it runs").ready().await, "lease settings differ");

        drop(first);
        world.run_for(secs(2)).await;
        assert!(others[0].check("a").is_ok(), "the count changes once no slot is held");
        assert!(is_ready(1));
    });
}

#[test]
fn a_lease_that_ignores_its_end_is_taken_away() {
    check(0..1, |world| async move {
        let (warnings, (_, all)) = (Log::warnings(), cluster(&world, 3).await);
        let (slots, leader, lease) = elect(&world, &all).await;
        slots[leader as usize].withdraw();
        world.run_for(millis(4_900)).await;
        assert!(lease.is_held());
        world.run_for(millis(700)).await;
        assert!(!lease.is_held() && slots.iter().any(|it| it.check("").is_ok()));
        assert_eq!(warnings.of((leader + 1).into(), "neither dropped nor handed over").len(), 1);
    });
}

#[test]
fn the_warning_about_a_lost_state_names_the_layout() {
    check(0..1, |world| async move {
        let warnings = Log::warnings();
        let (_, all) = cluster(&world, 3).await;
        let (slots, leader, lease) = elect(&world, &all).await;
        slots[leader as usize].withdraw();
        let heir = lease.hand_over(&7_u64).await.expect("two are left");

        let mut lease = slots[host(heir) as usize].next().await.expect("it competes");
        assert!(lease.inherit::<i64>().is_err());
        drop(lease);
        assert_eq!(
            warnings.of(heir.get(), "never taken: it has another layout than `i64`").len(),
            1
        );
    });
}

#[test]
fn a_state_of_another_type_or_size_or_without_an_heir_is_an_error() {
    check(0..1, |world| async move {
        let (_, all) = cluster(&world, 3).await;
        let (slots, leader, lease) = elect(&world, &all).await;
        let withdraw = |host: u32| slots[host as usize].withdraw();
        withdraw(leader);
        let heir = host(lease.hand_over(&7_u64).await.expect("two are left"));
        let mut lease = slots[heir as usize].next().await.expect("it competes");
        assert_fails(lease.inherit::<i64>(), "another layout than `i64`");
        assert_eq!(*lease.inherit::<u64>().expect("a u64").expect("it is kept"), 7);

        withdraw(heir);
        let error = lease.hand_over(&Raw::from(vec![0; 17 << 20])).await;
        assert_matches!(error, Err(HandOverError::Failed(_, it)) if it.code == Code::TooLarge);

        let last = 3 - leader - heir;
        let lease = slots[last as usize].next().await.expect("it competes");
        withdraw(last);
        assert_fails(lease.hand_over(&7_u64).await, "no node is left");
    });
}
