//! `chinwag status`, and the refusals of `leave` and `evict`.

use chinwag_admin::Admin;
use chinwag_tokio::service;

use crate::cluster::{Cluster, ended, texts};
use crate::store::two_of_three;

#[tokio::test(flavor = "multi_thread")]
async fn a_departure_that_costs_a_majority_can_be_foreseen_and_needs_force() {
    for command in ["leave", "evict"] {
        let cluster = Cluster::start(true, Some(Admin::default())).await;
        let _stores = two_of_three(&cluster).await;
        let screen = cluster.prints(&["status", "--without", "db-3"]).await;
        for text in ["on db-3: it was closed", "degraded  2/3", "waiting for db-3"] {
            assert!(screen.contains(text), "{screen}");
        }
        let foreseen = cluster.fails(&["status", "--without", "db-2"]).await;
        assert_eq!(foreseen, (1, "without db-2: store cannot serve".into()));
        let (_, mistyped) = cluster.fails(&["status", "--without", "db2"]).await;
        assert!(mistyped.starts_with("no live member has the name db2"), "{mistyped}");

        // The third node has no vote to lose, so this prints no warning.
        cluster.prints(&[command, "db-3"]).await;
        let (code, why) = cluster.fails(&[command, "db-2"]).await;
        assert!(code == 1 && why.contains("no majority for store") && why.contains("`--force`"));
        assert!(!cluster.nodes[1].is_leaving(), "nothing was sent");

        let output = ended(cluster.command(&[command, "db-2", "--force"])).await;
        let warning = "warning: without node db-2 (2), there is no majority for store\n";
        assert_eq!((output.status.code(), &*texts(&output).1), (Some(0), warning));
        assert_eq!(cluster.fails(&["status"]).await, (1, "store cannot serve".into()));
    }
}

/// An admin service of another version, which has no method for the status.
struct OtherVersion;

#[service(name = "chinwag.admin")]
impl OtherVersion {
    #[method(name = "other")]
    async fn other(&self) {}
}

#[tokio::test(flavor = "multi_thread")]
async fn members_that_cannot_report_are_unknown() {
    let cluster = Cluster::start(true, None).await;
    cluster.nodes[1].add_service(OtherVersion).expect("it is new");
    assert_eq!(cluster.fails(&["status"]).await, (1, "no member is known to be healthy".into()));
    cluster.nodes[0].add_extension(Admin::ReadOnly).await.expect("it is new");
    let lines = cluster.json(&["status"]).await;
    assert_eq!(
        Vec::from_iter(lines.iter().map(|it| &it["state"])),
        ["ready", "unknown", "unknown"]
    );
    assert!(lines[1]["reason"].to_string().contains("another version"), "{lines:?}");
    let (code, why) = cluster.fails(&["status", "--without", "2"]).await;
    assert!(code == 1 && why.contains("the votes of db-2 are unknown"), "{why}");
}
