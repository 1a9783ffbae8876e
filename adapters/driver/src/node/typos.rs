//! Warnings about settings that are valid, but probably not what was meant.

use chinwag_core::{membership, rpc};

use crate::base::text::{cluster_warning, month_warning, zero_warnings};
use crate::node::builder::Builder;

/// Logs a warning for each of the builder's own limits that is zero. The two `Config`s refuse their
/// harmful zeros.
pub(super) fn warn_of_zeros(builder: &Builder) {
    let settings = [
        ("connections_max", builder.connections_max == 0, "the node refuses every connection"),
        ("call_timeout", builder.call_timeout.is_zero(), "calls time out at once by default"),
        ("held_max", builder.held_max == 0, "the node has no memory for large requests"),
        ("drift_max", builder.drift_max.is_zero(), "timestamps from any clock ahead are refused"),
    ];
    for warning in zero_warnings(&settings) {
        tracing::warn!(target: "chinwag::node", local = %builder.id, "{warning}");
    }
}

/// Logs a warning for stray characters in the cluster's name, and for each duration in months.
pub(super) fn warn_of(membership: &membership::Config, rpc: &rpc::Config) {
    macro_rules! months {
        ($config:ident: $($field:ident)*) => {
            [$(month_warning(stringify!($field), $config.$field)),*]
        };
    }
    let of_membership = months!(membership:
        pause_forgiven probe_interval probe_timeout_max probe_timeout_min gossip_interval
        sync_interval sync_interval_min sync_timeout join_retry_min join_retry_max
        reconnect_interval seed_interval tombstone_lifetime leave_timeout
    );
    let of_rpc = months!(rpc:
        drain_timeout room_wait_max hello_timeout keepalive_calls keepalive_idle keepalive_timeout
    );
    let name = cluster_warning(&membership.cluster);
    for warning in [name].into_iter().chain(of_membership).chain(of_rpc).flatten() {
        tracing::warn!(target: "chinwag::node", "{warning}");
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::base::logged::logged;

    fn warnings(cluster: &str, seconds: u64) -> Vec<String> {
        let cluster = cluster.into();
        let time = Duration::from_secs(seconds);
        let membership = membership::Config { cluster, pause_forgiven: time, ..Default::default() };
        let rpc = rpc::Config { drain_timeout: time, ..Default::default() };
        logged(|| warn_of(&membership, &rpc))
    }

    #[test]
    fn stray_characters_in_a_cluster_name_cause_a_warning() {
        for name in ["shop ", " shop", "shop\r\n", "\"shop\"", "'shop'", "\u{feff}shop", "“shop”"]
        {
            let lines = warnings(name, 5);
            assert!(lines.len() == 1 && lines[0].contains(&format!("{name:?}")), "{lines:?}");
        }
        for name in ["shop", "Ada's shop", "1.10"] {
            assert_eq!(warnings(name, 5), [""; 0]);
        }
    }

    #[test]
    fn months_cause_a_warning_and_days_do_not() {
        // "1M", "1M 30s", "1.5M" and "5M".
        for seconds in [2_630_016, 2_630_046, 3_945_024, 13_150_080] {
            let lines = warnings("shop", seconds);
            assert!(lines[0].contains("pause_forgiven") && lines[1].contains("drain_timeout"));
        }
        for days in [0, 1, 30, 31, 90, 365] {
            assert_eq!(warnings("shop", days * 86_400), [""; 0]);
        }
    }
}
