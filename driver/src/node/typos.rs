//! Warnings about settings that are valid, but probably not what was meant.

use crate::base::text::{cluster_warning, zero_warnings};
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

/// Logs a warning for stray characters in the name of the cluster.
pub(super) fn warn_of_name(cluster: &str) {
    if let Some(warning) = cluster_warning(cluster) {
        tracing::warn!(target: "chinwag::node", "{warning}");
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::logged::logged;

    fn warnings(cluster: &str) -> Vec<String> {
        logged(|| warn_of_name(cluster))
    }

    #[test]
    fn stray_characters_in_a_cluster_name_cause_a_warning() {
        for name in ["shop ", " shop", "shop\r\n", "\"shop\"", "'shop'", "\u{feff}shop", "“shop”"]
        {
            let lines = warnings(name);
            assert!(lines.len() == 1 && lines[0].contains(&format!("{name:?}")), "{lines:?}");
        }
        for name in ["shop", "Ada's shop", "1.10"] {
            assert_eq!(warnings(name), [""; 0]);
        }
    }
}
