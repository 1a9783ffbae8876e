//! [`Foreigners`] reports, once each, the nodes of other clusters.

use alloc::sync::Arc;
use alloc::vec::Vec;
use core::net::SocketAddr;

use crate::membership::shared::context::Context;
use crate::membership::{CONFLICT_QUIET, Event, FOREIGN_MAX};
use crate::time::Instant;

/// The incompatible nodes already reported: address, cluster name if known, and time of the report.
#[derive(Debug, Default)]
pub(crate) struct Foreigners(Vec<(SocketAddr, Option<Arc<str>>, Instant)>);

impl Foreigners {
    pub(crate) fn len(&self) -> usize {
        self.0.len()
    }

    pub(crate) fn hear(&mut self, cx: &mut Context<'_>, from: SocketAddr, cluster: Option<&str>) {
        cx.out.stats.foreign_cluster += 1;
        if self.is_new(cx.now, from, cluster) {
            cx.out.emit(Event::ForeignCluster { from, cluster: cluster.map(Arc::from) });
        }
    }

    /// Records an incompatible node, and returns whether to report it: `false` if it is already
    /// recorded or the list is full.
    fn is_new(&mut self, now: Instant, from: SocketAddr, cluster: Option<&str>) -> bool {
        // A dialler's port changes with each connection, so streams are identified by cluster name.
        let is_known = self.0.iter().any(|(addr, name, _)| match cluster {
            Some(cluster) => name.as_deref() == Some(cluster),
            None => *addr == from,
        });
        if self.0.len() == FOREIGN_MAX && !is_known {
            self.0.retain(|(.., reported)| now.since(*reported) < CONFLICT_QUIET);
        }
        let is_new = self.0.len() < FOREIGN_MAX && !is_known;
        if is_new {
            self.0.push((from, cluster.map(Arc::from), now));
        }
        is_new
    }
}
