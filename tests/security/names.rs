//! The certificate of a node that has a name in place of a number.

use chinwag::{Node, NodeId};
use chinwag_sim::check;
use chinwag_tests::authority::Authority;
use chinwag_tests::echo::Echo;
use chinwag_tests::keys::secret;

#[test]
fn a_named_node_needs_the_id_of_its_name_and_its_error_shows_that_id() {
    check(0..1, |world| async move {
        let id = NodeId::from_name("db-1").get();
        let authority = Authority::new("demo", [1, id]);
        let nodes = authority.cluster(&world, 1, |node| node.add_service(Echo)).await;
        let start = async |certified| {
            let listen = (nodes[0].local_addr().ip(), 8_000).into();
            let builder = Node::builder("db-1", listen).cluster("demo").secret(secret(0));
            builder.certificates(authority.certificates(certified)).start_on(world.runtime(0)).await
        };

        let error = start(1).await.expect_err("the certificate names another node").to_string();
        assert!(error.contains(&format!("spiffe://example.org/demo/{id}")), "{error}");
        start(id).await.expect("the certificate names its id").shutdown().await;
    });
}
