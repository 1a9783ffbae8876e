//! A member that changes its role keeps its data centre, and all watchers hear of the change.

use chinwag::cluster::{Metadata, State};
use chinwag::{Consistency, Event, Watch};

use super::*;

fn role(name: &str) -> Metadata {
    Metadata::new().with("role", name).expect("it is short")
}

/// Returns the metadata of node 1 as node 2 sees it a second from now.
async fn published(world: &World, nodes: &[Node]) -> Metadata {
    world.run_for(secs(1)).await;
    nodes[1].members().get(nodes[0].id()).expect("a member").metadata.clone()
}

async fn in_europe(world: &World) -> Vec<Node> {
    cluster_with(world, 3, |builder| builder.data_center("eu").name("web")).await.0
}

#[test]
fn new_metadata_keeps_the_data_centre_and_replaces_the_name() {
    check(0..1, |world| async move {
        let nodes = in_europe(&world).await;
        nodes[0].set_metadata(role("db")).expect("it fits");

        let seen = published(&world, &nodes).await;
        assert_eq!((seen.data_center(), seen.name(), seen.get("role")), ("eu", "", Some("db")));
        assert_eq!(nodes[0].select(Consistency::LocalQuorum).expect("a majority").len(), 1);
    });
}

#[test]
fn an_edited_copy_moves_a_node_and_a_removal_ends_its_data_centre() {
    check(0..1, |world| async move {
        let nodes = in_europe(&world).await;
        let copy = nodes[0].members().local().metadata.without("name");
        nodes[0].set_metadata(copy.with("dc", "us").expect("it is short")).expect("it fits");
        let seen = published(&world, &nodes).await;
        assert_eq!((seen.data_center(), seen.name()), ("us", ""));

        nodes[0].remove_metadata_entry("dc").expect("it runs");
        nodes[0].set_metadata(role("db")).expect("it fits");
        assert_eq!(published(&world, &nodes).await, role("db"));
    });
}

/// Returns the names of the queued events about `member`, each with the role that it carries.
fn roles_in_events(watch: &mut Watch, member: NodeId) -> Vec<String> {
    let describe = |event: Event| {
        let subject = event.member().filter(|subject| subject.id == member)?;
        Some(format!("{} {}", event.name(), subject.metadata.get("role").unwrap_or("-")))
    };
    std::iter::from_fn(|| watch.try_next()).filter_map(describe).collect()
}

/// §4.13.
#[test]
fn updated_follows_a_recovery_exactly_if_the_metadata_differs() {
    for changes_role in [true, false] {
        check(0..1, move |world| async move {
            world.spare_hosts(1);
            let nodes = bare(&world, 3).await;
            let guest = guest(&world, 3, &nodes[1]).await;
            let mut watches = [nodes[1].watch(), guest.watch()];
            let id = nodes[0].id();

            world.now_goes_wrong().lasting(secs(4)).partition([0], [1, 2, 3]);
            let is_suspected = |view: &chinwag::cluster::Snapshot| {
                view.get(id).is_some_and(|member| member.state == State::Suspect)
            };
            nodes[1].wait_for(is_suspected, secs(4)).await.expect("it is suspected");
            if changes_role {
                nodes[0].set_metadata_entry("role", "db").expect("it fits");
            }
            world.run_for(secs(8)).await;

            for watch in &mut watches {
                let events = roles_in_events(watch, id);
                if changes_role {
                    assert_eq!(events[..3], ["suspected -", "recovered db", "updated db"]);
                } else {
                    assert_eq!(events, ["suspected -", "recovered -"]);
                }
            }
        });
    }
}
