//! [`Lifelines`]: connections that a node keeps to the members that it observes, also while there
//! is nothing to say (`docs/protocol.md` §4.15.1). That one breaks is the first sign that the
//! member's process has ended.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex};

use chinwag_core::id::NodeId;
use chinwag_core::membership::Destination;
use chinwag_core::rpc::PeerHello;
use chinwag_core::time::Now;

use super::handle::Link;
use super::table::Links;
use crate::base::sync::lock;

/// The members to which a connection is kept.
#[derive(Default)]
pub(crate) struct Lifelines(Mutex<BTreeSet<NodeId>>);

impl Links {
    /// Keeps a connection to each of `wanted`, and to nobody else, from now on. Dials those that
    /// have none. Returns whether all are connected.
    pub(crate) fn keep(self: &Arc<Self>, now: Now, wanted: &[Destination]) -> bool {
        *lock(&self.lifelines.0) = wanted.iter().filter_map(|to| to.id).collect();
        let mut are_connected = true;
        for &to in wanted {
            self.dial_if_due(now, to);
            are_connected &= to.id.is_some_and(|id| self.is_connected(id));
        }
        are_connected
    }

    /// Whether `link` stays although it is idle: one for each observed member.
    pub(crate) fn is_lifeline(&self, link: &Link) -> bool {
        let is_used = |peer: &PeerHello| self.find(peer.id).is_some_and(|it| it.key == link.key);
        link.peer().is_some_and(|peer| {
            !peer.is_guest && is_used(peer) && lock(&self.lifelines.0).contains(&peer.id)
        })
    }
}
