//! The warning about names of data centres that are probably a mistake.

use chinwag_tests::log::Log;

use super::*;

const WARNING: &str = "count as different data centres";

async fn named(world: &World, names: [&'static str; 3]) -> Vec<Node> {
    let configure =
        move |builder: Builder<OnRuntime>, host: u32| builder.data_center(names[host as usize]);
    cluster_of(world, 3, Config::lan(), configure).await.0
}

#[test]
fn each_node_warns_once_of_a_name_that_differs_in_case_or_is_missing() {
    for (names, count) in [
        (["eu-west", "eu-west", "EU-west"], 1),
        (["eu-west", "eu-west", ""], 1),
        (["eu-west", "us-east", ""], 1),
        (["", "", "eu-west"], 1),
        (["zürich", "zürich", "ZÜRICH"], 1),
        (["eu-west", "eu-west", "us-east"], 0),
        (["", "", ""], 0),
    ] {
        check(0..1, move |world| async move {
            let log = Log::warnings();
            let nodes = named(&world, names).await;
            nodes[2].set_metadata_entry("role", "cache").expect("it fits");
            world.run_for(secs(2)).await;

            for id in 1..=3 {
                let lines = log.of(id, WARNING);
                assert_eq!(lines.len(), count, "{names:?}: {lines:?}");
                assert!(lines.iter().all(|line| line.contains("node 3")), "{lines:?}");
            }
        });
    }
}

#[test]
fn a_mistake_that_is_repaired_and_made_again_is_reported_again() {
    check(0..1, |world| async move {
        let log = Log::warnings();
        let nodes = named(&world, ["eu-west"; 3]).await;
        for (name, count) in [("EU-west", 1), ("eu-west", 1), ("Eu-West", 2)] {
            nodes[2].set_metadata_entry("dc", name).expect("it fits");
            world.run_for(secs(2)).await;
            assert_eq!([1, 3].map(|id| log.of(id, WARNING).len()), [count; 2], "{name}");
        }
    });
}
