//! `LocalQuorum` in a data centre that has only one voter (PROTOCOL.md §6.3.8).

use chinwag::Consistency::{LocalQuorum, None as Local};
use chinwag_sim::{check, secs};
use chinwag_store::IsKept;
use chinwag_tests::cases::{case, check_cases};

use crate::deployment::{Deployment, End, Shape};

type Site = fn(u32) -> &'static str;

const MISSPELT: Site = |host| if host == 2 { "EU" } else { "eu" };

/// Writes 100 keys, each on one replica, and reads each at once on the next. Returns the number of
/// reads that miss their write, and of writes with only one copy.
async fn misses_and_lone_copies(deployment: &Deployment) -> (usize, usize) {
    let mut misses = 0;
    let mut lone_copies = 0;
    for key in 0..100 {
        let writer = deployment.keyspace(key % deployment.hosts);
        let written = writer.put(u64::from(key), "x", LocalQuorum).await.expect("all run");
        lone_copies += usize::from(written.replicas.len() == 1);

        let reader = deployment.keyspace((key + 1) % deployment.hosts);
        let found = reader.get(u64::from(key), LocalQuorum).await.expect("all run");
        misses += usize::from(found.is_none());
    }
    (misses, lone_copies)
}

#[test]
#[ignore = "slow"]
fn one_node_with_another_name_misses_no_write() {
    let first_named: Site = |host| if host == 0 { "eu" } else { "" };
    let last_unnamed: Site = |host| if host == 2 { "" } else { "eu" };
    let cases = [
        case("misspelt among three", [0], (3, MISSPELT)),
        case("misspelt among five", [1], (5, MISSPELT)),
        case("the start of a rollout", [2], (3, first_named)),
        case("the end of a rollout", [3], (3, last_unnamed)),
    ];
    check_cases(0..4, &cases, |world, (count, site)| async move {
        let shape = Shape { site, ..Shape::new(count, count) };
        let deployment = Deployment::start(&world, shape).await;
        assert_eq!(misses_and_lone_copies(&deployment).await, (0, 0));
    });
}

#[test]
fn an_edge_site_with_one_replica_writes_alone_only_at_none() {
    check(0..1, |world| async move {
        let shape = Shape { site: MISSPELT, ..Shape::new(3, 3) };
        let deployment = Deployment::start(&world, shape).await;
        deployment.down([0, 1], End::Crash).await;
        deployment.sees(2, 0).await;
        world.run_for(secs(5)).await;

        let edge = deployment.keyspace(2);
        let refusal = edge.put(1, "x", LocalQuorum).await.expect_err("it needs a majority");
        assert_eq!(refusal.is_kept(), IsKept::No);
        edge.put(1, "x", Local).await.expect("it needs no other replica");
    });
}

#[test]
fn the_only_voter_of_a_store_is_a_local_quorum() {
    check(0..1, |world| async move {
        let deployment = Deployment::start(&world, Shape::new(1, 1)).await;
        assert_eq!(misses_and_lone_copies(&deployment).await, (0, 100));
    });
}
