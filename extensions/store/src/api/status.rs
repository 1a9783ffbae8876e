//! The state of the store for `chinwag status`.

use std::collections::BTreeSet;
use std::time::Duration;

use chinwag::NodeId;
use chinwag::extension::{Existence, Part, PartStatus};

use crate::replica::Replica;
use crate::roster::replica_set::ReplicaSet;

/// The delay from which purges are reported as stopped although no replica is absent.
const OVERDUE_MAX: Duration = Duration::from_mins(10);

impl Part for Replica {
    fn status(&self) -> Option<PartStatus> {
        let mut status = self.standing.replicas(status).ok()?;
        if status.warnings.is_empty() && self.purge_overdue() > OVERDUE_MAX {
            status.warnings.push(("purges have stopped on".into(), vec![self.me.get()]));
        }

        if self.standing.is_joining() {
            let (documents, tombstones) = self.documents.held();
            let wanted = self.counters().source_keys;
            let held = (documents + tombstones) as u64;
            status.lag = Some(wanted.saturating_sub(held));
        }
        Some(status)
    }

    fn existence(&self) -> Option<Existence> {
        self.standing.existence().ok()
    }

    fn set_founding_permitted(&self, is_permitted: bool) {
        self.standing.permit.set_granted(is_permitted);
        self.standing.notify_change();
    }
}

fn status(replicas: &ReplicaSet<'_>) -> PartStatus {
    let roster = replicas.roster();
    let mut status = PartStatus::default();

    let live = replicas.peers.iter().map(|peer| peer.id).chain([replicas.state.me]);
    let voters =
        if roster.exists() { ids(roster.ids()) } else { ids(live.chain(replicas.missing())) };

    // A replica that is alone may have no roster to vote in yet, but is not missing.
    if !replicas.is_alone() {
        status.missing = &voters - &ids(replicas.voting());
    }
    status.voters = vec![voters];

    status.voters_min = replicas.config.counted_min() as u64;
    status.version = (roster.id().number, 0);
    status.shrinks = true;

    let absent = ids(replicas.awaited_absentees());
    if !absent.is_empty() {
        let warning = "purges have stopped, waiting for";
        status.warnings.push((warning.into(), Vec::from_iter(absent)));
    }

    let lost = ids(replicas.of_lost_dcs());
    if !lost.is_empty() {
        let warning =
            "a data centre is lost, so purges and `EachQuorum` wait until you start or forget";
        status.warnings.push((warning.into(), Vec::from_iter(lost)));
    }
    status
}

fn ids(nodes: impl IntoIterator<Item = NodeId>) -> BTreeSet<u64> {
    nodes.into_iter().map(NodeId::get).collect()
}
