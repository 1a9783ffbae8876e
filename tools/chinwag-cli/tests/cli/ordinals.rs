//! A cluster whose ids 1, 2 and 3 have the names `0`, `1` and `2`, as pods have ordinals.

use chinwag_admin::Admin;

use crate::cluster::{Cluster, any_port};
use crate::pods::sees;

async fn ordinals() -> Cluster {
    let mut cluster = Cluster::empty(true);
    for id in 1..=3 {
        let node = cluster.start_node(id, &(id - 1).to_string(), any_port()).await;
        node.add_extension(Admin::default()).await.expect("it is new");
        cluster.nodes.push(node);
    }
    sees(&cluster.nodes[0], 3).await;
    cluster
}

#[tokio::test(flavor = "multi_thread")]
async fn a_number_that_fits_two_members_is_refused() {
    let cluster = ordinals().await;
    let refusal = "2 is the id of one member and the name of another: write `id:2` or `name:2`";
    for command in [
        &["leave", "2"][..],
        &["evict", "2"],
        &["why", "2"],
        &["ping", "2"],
        &["stats", "2"],
        &["call", "2", "echo", "back"],
        &["status", "--without", "2"],
    ] {
        assert_eq!(cluster.fails(command).await, (1, refusal.into()), "{command:?}");
    }

    cluster.nodes[0].evict(3).expect("it is there");
    sees(&cluster.nodes[0], 2).await;
    assert_eq!(cluster.fails(&["leave", "2"]).await.1, refusal, "the dead one may be meant");
    assert!(!cluster.nodes[1].is_leaving());
}

#[tokio::test(flavor = "multi_thread")]
async fn each_printed_word_can_be_typed_back() {
    let cluster = ordinals().await;
    let table = cluster.prints(&["members"]).await;
    let rows = table.lines().skip(1).map(|row| Vec::from_iter(row.split_whitespace().take(2)));
    let rows = Vec::from_iter(rows);
    assert_eq!(rows, [["id:1", "0"], ["id:2", "name:1"], ["3", "name:2"]]);
    for (id, words) in (1..).zip(rows) {
        for word in words {
            assert_eq!(cluster.json(&["ping", word, "-c", "1"]).await[0]["id"], id, "{word}");
        }
    }

    let caches = Vec::from_iter(cluster.nodes.iter().map(|node| node.condition("cache")));
    caches[..2].iter().for_each(|cache| cache.set_ready());
    let screen = cluster.prints(&["status"]).await;
    let row = screen.lines().find(|row| row.ends_with("  cache")).expect("it is shown");
    let word = row.split_whitespace().next().expect("a member");
    assert_eq!(cluster.prints(&["leave", word]).await, "node name:2 (3) has left\n");
    assert!(!cluster.nodes[1].is_leaving());
}
