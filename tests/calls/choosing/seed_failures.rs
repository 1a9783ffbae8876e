//! The reason why a node has not found its seed.

use chinwag::error::WaitError;

use super::*;

#[test]
fn a_seed_says_why_it_was_not_found_until_it_is_a_member() {
    check(0..1, |world| async move {
        let (nodes, _) = cluster_with(&world, 1, encrypted).await;
        let ip = nodes[0].local_addr().ip();
        let start = async |id: u16, seeds: Vec<String>| {
            let builder = Node::builder(u64::from(id), (ip, 9_000 + id).into()).cluster("other");
            let builder = builder.secret(secret(1));
            builder.seeds(seeds).start_on(world.runtime(0)).await.expect("it starts")
        };
        let stranger = nodes[0].advertised_addr().to_string();
        let absent = format!("{ip}:9003");
        let unknown = "nowhere.invalid:7000".to_owned();
        let node = start(2, vec![stranger.clone(), absent.clone(), unknown.clone()]).await;
        assert_eq!(node.seed_failure(&stranger), None, "nothing has failed yet");

        let error = node.wait_for_seed(&stranger, secs(1)).await.expect_err("it is refused");
        assert!(error == WaitError::TimedOut && error.to_string().contains("Node::seed_failure"));
        for (seed, cause) in [(&stranger, "secret"), (&absent, "refused"), (&unknown, "")] {
            let failure = node.seed_failure(seed).expect("it has failed");
            assert!(failure.contains(cause), "{seed}: {failure}");
        }
        assert_eq!(node.seed_failure("no-seed:1"), None);

        let _late = start(3, Vec::new()).await;
        node.wait_for_seed(&absent, secs(60)).await.expect("it has started");
        assert_eq!(node.seed_failure(&absent), None);
    });
}
