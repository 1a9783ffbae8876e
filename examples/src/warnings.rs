//! The warnings that a `Node` would log, for a program on the core, which logs nothing.

use std::io;
use std::net::ToSocketAddrs as _;

use tracing_subscriber::filter::LevelFilter;

/// Sends all warnings to stderr from now on, and warns of a mistyped cluster name or seed.
///
/// # Panics
/// If the process already has a subscriber for `tracing`.
pub fn start(cluster: &str, seeds: &[String]) {
    let log = tracing_subscriber::fmt().with_writer(io::stderr).log_internal_errors(false);
    log.with_max_level(LevelFilter::WARN).init();

    if let Some(warning) = chinwag::cluster::cluster_warning(cluster) {
        tracing::warn!("{warning}");
    }
    for seed in seeds {
        if let Err(error) = seed.to_socket_addrs() {
            tracing::warn!("cannot resolve the seed {seed:?}: {error}");
        }
    }
}
