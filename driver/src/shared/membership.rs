//! The methods of [`Shared`] that reach the membership state machine, and publish its view.

use std::sync::{Arc, MutexGuard};

use chinwag_core::__driver::TableExt;
use chinwag_core::endpoint::{self, Access, Table};
use chinwag_core::membership::{Certified, Event, Membership, Snapshot};
use chinwag_core::seal::Seal;

use crate::base::sync::lock;
use crate::link::table::SharedTable;
use crate::secure::{Cipher, Security};
use crate::shared::Shared;

/// The core state machine of a member node. Its seal (datagram encryption) and its connection table
/// have locks of their own.
pub(crate) type Endpoint = endpoint::Endpoint<Cipher, SharedSeal, SharedTable>;

/// The endpoint's access to the seal, which encrypts and authenticates datagrams. The seal is
/// shared because handshakes and key changes use it too.
pub(crate) struct SharedSeal(pub(super) Arc<Security>);

impl Access<Seal<Cipher>> for SharedSeal {
    fn with<R>(&mut self, work: impl FnOnce(&mut Seal<Cipher>) -> R) -> R {
        self.0.with_seal(work)
    }
}

impl Shared {
    /// Locks the endpoint, the state machine that runs membership. Returns `None` on a guest.
    pub(crate) fn endpoint(&self) -> Option<MutexGuard<'_, Endpoint>> {
        self.endpoint.as_ref().map(lock)
    }

    /// Runs `work` on the membership state machine under the endpoint's lock. Returns `None` on a
    /// guest. `work` must not run user code.
    pub(crate) fn membership<R>(&self, work: impl FnOnce(&mut Membership) -> R) -> Option<R> {
        Some(work(self.endpoint()?.membership_mut()))
    }

    /// Reports membership `events` to the security state, and publishes them with the new member
    /// list to the node's watchers. Then closes the connections that they have ended. The seal
    /// (datagram encryption) and the connection table must have processed the events already.
    pub(crate) fn publish(&self, snapshot: Option<Snapshot>, events: &[Event]) {
        if let Some(security) = &self.node.security
            && !events.is_empty()
        {
            for event in events {
                if let Some(member) = event.live_member() {
                    security.handle_member(member);
                } else if let Event::Died(member) | Event::Left(member) = event {
                    security.handle_gone(member.id);
                }
            }
            // A connection may now be due for replacement by a better protected one.
            if security.is_transitional() || security.certified() == Certified::Partly {
                self.check_connections();
            }
        }

        // Publish before connections close, so that a retried call finds the member's current run.
        self.view.publish(snapshot, events);
        if events.iter().any(|event| event.member().is_some()) {
            self.links.table(Table::handle_published);
        }
    }

    /// Wakes every connection's task, so that it checks whether its peer is still trusted
    /// (docs/protocol.md §5.13.6).
    pub(crate) fn check_connections(&self) {
        self.links.all().iter().for_each(|link| link.task_waker.wake());
    }

    /// Publishes a view that comes from another member, with the events that led to it.
    pub(crate) fn publish_followed(&self, snapshot: Snapshot, events: &[Event]) {
        for event in events {
            if let Some(security) = &self.node.security {
                security.with_seal(|seal| seal.handle_event(event));
            }
            self.links.table(|table| table.handle_event(event));
        }
        self.publish(Some(snapshot), events);
    }

    /// Returns whether no member answers this node.
    pub(crate) fn is_cut_off(&self) -> bool {
        self.membership(|membership| membership.is_cut_off()) == Some(true)
    }

    /// Returns whether the node has seen no member since a seed was last added, and has a seed that
    /// may be another node.
    pub(crate) fn is_joining(&self) -> bool {
        if !self.view.members().members().is_empty() {
            return false;
        }

        let seeds = lock(&self.node.seeds);
        !seeds.has_joined && seeds.has_foreign_seed(self.node.own_addresses())
    }
}
