use chinwag_benches::cluster::*;

#[test]
fn all_see_all_and_nobody_is_lost() {
    let mut cluster = Chinwag::new(20);
    while !cluster.is_converged() {
        assert!(cluster.now() < 60 * SECOND, "a join takes seconds");
        cluster.run_for(SECOND / 10);
    }
    let before = cluster.sent();
    cluster.run_for(30 * SECOND);
    assert!(cluster.is_converged());
    let sent = cluster.sent().since(before);
    // Everybody probes once a second and is answered.
    assert!(sent.datagrams >= 20 * 30, "{sent:?}");
}

#[test]
fn a_cluster_is_the_same_twice() {
    let run = || {
        let mut cluster = Chinwag::new(10);
        cluster.run_for(20 * SECOND);
        (cluster.sent().datagrams, cluster.sent().datagram_bytes)
    };
    assert_eq!(run(), run());
}
