//! Limits and timeouts of zero, which other libraries take to mean "no limit".

use chinwag::ClusterExtension;
use chinwag_share::{RegistryExtension, TopicsExtension};
use chinwag_store::{MemoryStorage, StoreExtension};
use chinwag_tests::log::Log;

use super::*;

const ZERO: Duration = Duration::ZERO;

/// Empties the log, and returns the settings that it has reported as zero.
fn warned(log: &Log) -> Vec<String> {
    let lines = log.take("` is zero");
    lines.iter().map(|line| line.split('`').nth(1).expect("a name").to_owned()).collect()
}

#[test]
fn a_node_warns_of_each_zero() {
    let cases: [(&str, Configure); 4] = [
        ("connections_max", |it| it.connections_max(0)),
        ("call_timeout", |it| it.call_timeout(ZERO)),
        ("held_max", |it| it.held_max(0)),
        ("drift_max", |it| it.drift_max(ZERO)),
    ];
    for (setting, configure) in cases {
        check(0..1, |world| async move {
            let log = Log::warnings();
            cluster_with(&world, 1, configure).await;
            assert_eq!(warned(&log), [setting]);
        });
    }
}

#[test]
fn a_guest_warns_of_a_zero_timeout() {
    check(0..1, |world| async move {
        let log = Log::warnings();
        let (nodes, _) = cluster(&world, 1).await;
        let guest = Guest::builder_at([nodes[0].advertised_addr()]).call_timeout(ZERO);
        guest.connect_on(world.runtime(0)).await.expect("it connects");
        assert_eq!(warned(&log), ["call_timeout"]);
    });
}

fn assert_warns<E: ClusterExtension + 'static>(setting: &'static str, extension: fn() -> E) {
    check(0..1, |world| async move {
        let log = Log::warnings();
        let (nodes, _) = cluster(&world, 1).await;
        assert!(nodes[0].add_extension(extension()).await.is_ok());
        nodes[0].shutdown().await;
        assert_eq!(warned(&log), [setting]);
    });
}

#[test]
fn the_store_warns_of_each_zero() {
    fn store() -> StoreExtension {
        StoreExtension::new(MemoryStorage::default()).replicas_at_least(1)
    }
    assert_warns("timeout", || store().timeout(ZERO));
    assert_warns("exchange_interval", || store().exchange_interval(ZERO));
    assert_warns("purge_interval", || store().purge_interval(ZERO));
    assert_warns("forget_after", || store().forget_after(ZERO));
}

#[test]
fn the_registry_warns_of_each_zero() {
    assert_warns("timeout", || RegistryExtension::new().timeout(ZERO));
    assert_warns("member_len_max", || RegistryExtension::new().member_len_max(0));
}

#[test]
fn topics_warn_of_each_zero() {
    assert_warns("timeout", || TopicsExtension::new().timeout(ZERO));
    assert_warns("stall_timeout", || TopicsExtension::new().stall_timeout(ZERO));
    assert_warns("queue_len_max", || TopicsExtension::new().queue_len_max(0));
    assert_warns("lag_len_max", || TopicsExtension::new().lag_len_max(0));
}
