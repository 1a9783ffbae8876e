//! Starts nodes that forgive the pauses of a busy host, for the cases that await no death.

use chinwag::Node;

use crate::Host;
use crate::probe::{Probe, cluster_with, patient, start_with};

pub(crate) async fn start(host: &dyn Host, id: u64, seeds: &[&Node]) -> Node {
    start_with(host, id, seeds, patient()).await
}

pub(crate) async fn cluster(host: &dyn Host, count: u64) -> Vec<(Node, Probe)> {
    cluster_with(host, count, patient()).await
}
