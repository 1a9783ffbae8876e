//! Three of four nodes reload a revocation list that names the fourth, and one then evicts it.

use chinwag::monitoring::Health;
use chinwag::{Config, Node};
use chinwag_sim::{World, check, secs};
use chinwag_tests::authority::{Authority, FOR_EVER, reload};
use chinwag_tests::keys::secret;

use super::cluster::bare;

/// Starts four nodes on one host. The simulator does not judge them, so it accepts that the fourth
/// takes the others for dead.
async fn cluster(world: &World, authority: &Authority, config: &Config) -> Vec<Node> {
    let (ip, mut nodes) = (bare(world, 1).await[0].local_addr().ip(), Vec::new());
    for (id, port) in (1..=4_u64).zip(8_001..) {
        let builder = Node::builder(id, (ip, port).into()).config(config.clone()).cluster("demo");
        let builder = builder.secret(secret(0)).certificates(authority.certificates(id));
        let node = builder.seeds([format!("{ip}:8001")]).start_on(world.runtime(0)).await;
        nodes.push(node.expect("it starts"));
    }
    for node in &nodes {
        node.wait_for(|view| view.live() == 4, secs(30)).await.expect("they meet");
    }
    nodes
}

/// The fourth node cannot hear of its eviction, so it still lists the others.
#[test]
#[ignore = "slow"]
fn an_evicted_node_that_only_the_others_know_as_revoked_is_not_ready() {
    for preset in [Config::lan, Config::wan] {
        check(0..2, |world| async move {
            let authority = Authority::new("demo", 1..=4);
            let nodes = cluster(&world, &authority, &preset()).await;
            world.run_for(secs(3)).await;
            authority.revoke(&[4]);
            reload(&nodes[..3]);
            nodes[0].evict(nodes[3].id()).expect("a member");
            world.run_for(secs(1)).await;
            assert!(!nodes[3].readiness().is_ready(), "the closed connections have told it");
            for _ in 0..3 {
                world.run_for(secs(10)).await;
                assert_eq!(nodes[3].readiness().health, Health::CertificateRevoked);
                assert!(nodes[..3].iter().all(|node| node.members().live() == 3));
            }
        });
    }
}

#[test]
fn a_new_certificate_ends_the_revocation_at_once() {
    check(0..1, |world| async move {
        let authority = Authority::new("demo", 1..=4);
        let nodes = cluster(&world, &authority, &Config::lan()).await;
        world.run_for(secs(3)).await;
        authority.revoke(&[4]);
        reload(&nodes[..3]);
        world.run_for(secs(1)).await;
        assert_eq!(nodes[3].health(), Health::CertificateRevoked);
        authority.issue(4, 14, FOR_EVER);
        reload(&nodes[3..]);
        assert_ne!(nodes[3].health(), Health::CertificateRevoked);
    });
}
