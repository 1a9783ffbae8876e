use std::pin::pin;
use std::sync::Arc;

use super::*;
use crate::base::runtime::fake::FakeRuntime;
use crate::base::sync::lock;
use crate::node::handle::Node;

/// Starts a node on a host with the addresses `ips`. Returns its address or its error, and the
/// seconds that the start took.
fn start(listen: &str, ips: &[&str], seeds: &[&str]) -> (String, u64) {
    let runtime = Arc::<FakeRuntime>::default();
    *lock(&runtime.ips) = ips.iter().map(|ip| ip.parse().expect("an address")).collect();
    for (name, addrs) in [
        ("unknown:1", &[][..]),
        ("myself:1", &["127.0.1.1:1"]),
        ("localhost:1", &["127.0.0.1:1"]),
        ("db.LOCALHOST.:1", &["127.0.0.1:1"]),
        ("both:1", &["[fd00::2]:1", "10.0.0.2:1"]),
    ] {
        let addrs = addrs.iter().map(|addr| addr.parse().expect("an address"));
        lock(&runtime.names).insert(name.into(), addrs.collect());
    }
    let builder = Node::builder(1, listen.parse().expect("an address")).cluster("test").insecure();
    let mut start = pin!(builder.seeds(seeds.iter().copied()).start_on(runtime.clone()));
    for seconds in 0..60 {
        match runtime.poll(start.as_mut()) {
            Poll::Ready(Ok(node)) => return (node.advertised_addr().to_string(), seconds),
            Poll::Ready(Err(error)) => return (error.to_string(), seconds),
            Poll::Pending => runtime.advance(Duration::from_secs(1)),
        }
    }
    panic!("the start hangs");
}

const ONE_NETWORK: &[&str] = &["127.0.0.1", "10.0.0.1", "fd00::1", "fe80::1"];
const TWO_NETWORKS: &[&str] = &["127.0.0.1", "10.0.0.1", "172.17.0.1", "fd00::1"];
/// The addresses of a pod in an IPv6 cluster. Other hosts cannot reach its link-local IPv4 address.
const POD: &[&str] = &["127.0.0.1", "169.254.172.9", "fd00::1", "fe80::1"];

#[test]
fn a_node_on_all_interfaces_advertises_the_source_of_its_route_to_the_seeds() {
    for (listen, ips, seeds, advertised) in [
        ("0.0.0.0:7", TWO_NETWORKS, &["10.0.0.2:1", "10.0.0.3:1"][..], "10.0.0.1:7"),
        ("0.0.0.0:0", TWO_NETWORKS, &["172.17.0.2:1"], "172.17.0.1:9"),
        ("0.0.0.0:7", TWO_NETWORKS, &["unknown:1", "myself:1", "10.0.0.2:1"], "10.0.0.1:7"),
        ("0.0.0.0:7", TWO_NETWORKS, &["[fd00::2]:1", "10.0.0.2:1"], "10.0.0.1:7"),
        ("0.0.0.0:7", TWO_NETWORKS, &["127.0.0.1:1"], "127.0.0.1:7"),
        ("[::]:7", TWO_NETWORKS, &["[fd00::2]:1"], "[fd00::1]:7"),
        ("[::]:7", TWO_NETWORKS, &["both:1"], "10.0.0.1:7"),
        ("0.0.0.0:7", TWO_NETWORKS, &["localhost:1", "db.LOCALHOST.:1"], "127.0.0.1:7"),
        ("0.0.0.0:7", POD, &["169.254.172.2:1"], "169.254.172.9:7"),
        // Without a route to a seed, the node advertises the host's only usable address.
        ("0.0.0.0:7", ONE_NETWORK, &[], "10.0.0.1:7"),
        ("0.0.0.0:7", ONE_NETWORK, &["unknown:1", "myself:1"], "10.0.0.1:7"),
        ("0.0.0.0:7", ONE_NETWORK, &["myself:1"], "10.0.0.1:7"),
        ("0.0.0.0:7", ONE_NETWORK, &["myself:1", "localhost:1"], "10.0.0.1:7"),
        ("[::]:7", POD, &["unknown:1"], "[fd00::1]:7"),
        // The fake routes by the first byte, so this route begins at the link-local address.
        ("[::]:7", POD, &["169.1.0.2:1"], "[fd00::1]:7"),
        ("[::]:7", &["::1", "fe80::1", "fd00::1"], &["unknown:1"], "[fd00::1]:7"),
    ] {
        assert_eq!(start(listen, ips, seeds), (advertised.into(), 0), "{listen} {seeds:?}");
    }
}

#[test]
fn an_unclear_address_is_an_error_that_lists_the_candidates() {
    for seeds in [&["10.0.0.2:1", "172.17.0.2:1"][..], &["unknown:1"], &["myself:1"], &[]] {
        let (error, _) = start("0.0.0.0:7", TWO_NETWORKS, seeds);
        assert!(
            error.contains("10.0.0.1 or 172.17.0.1") && error.contains("`advertise`"),
            "{error}"
        );
    }
    for ips in [&["127.0.0.1", "fd00::1"], POD] {
        let (error, _) = start("0.0.0.0:7", ips, &["unknown:1"]);
        assert!(error.starts_with("others cannot reach 0.0.0.0:7"), "{error}");
    }
}

#[test]
fn a_silent_name_server_delays_the_start_for_a_bounded_time() {
    let advertised = String::from("10.0.0.1:7");
    let some = start("0.0.0.0:7", TWO_NETWORKS, &["silent:1", "10.0.0.2:1"]);
    assert_eq!(some, (advertised.clone(), LOOKUP_GRACE.as_secs()));
    let all = start("0.0.0.0:7", ONE_NETWORK, &["silent:1"]);
    assert_eq!(all, (advertised, LOOKUP_TIMEOUT.as_secs()));
}
