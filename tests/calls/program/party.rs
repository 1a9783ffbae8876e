//! [`Party`]: a node or the guest, as a caller.

use chinwag::monitoring::Stats;
use chinwag::security::Security;
use chinwag::{Client, Clock, Guest, Members, Node, NodeRuntime, Service, Watch};

use super::op::{Host, id_of};

#[derive(Clone)]
pub(super) enum Party {
    Node(Node),
    Guest(Guest),
}

impl Party {
    pub(super) fn client<S: Service>(&self, to: Host) -> Client<S> {
        match self {
            Self::Node(node) => node.client(id_of(to)),
            Self::Guest(guest) => guest.client(id_of(to)),
        }
    }

    pub(super) fn runtime(&self) -> NodeRuntime {
        match self {
            Self::Node(node) => node.runtime(),
            Self::Guest(guest) => guest.runtime(),
        }
    }

    pub(super) fn clock(&self) -> Clock {
        match self {
            Self::Node(node) => node.clock(),
            Self::Guest(guest) => guest.clock(),
        }
    }

    pub(super) fn node(&self) -> Option<&Node> {
        match self {
            Self::Node(node) => Some(node),
            Self::Guest(_) => None,
        }
    }

    pub(super) fn is_leaving(&self) -> bool {
        self.node().is_some_and(Node::is_leaving)
    }

    pub(super) fn members(&self) -> Members {
        match self {
            Self::Node(node) => node.members(),
            Self::Guest(guest) => guest.members(),
        }
    }

    pub(super) fn watch(&self) -> Watch {
        match self {
            Self::Node(node) => node.watch(),
            Self::Guest(guest) => guest.watch(),
        }
    }

    pub(super) fn stats(&self) -> Stats {
        match self {
            Self::Node(node) => node.stats(),
            Self::Guest(guest) => guest.stats(),
        }
    }

    pub(super) fn keys(&self) -> Security<'_> {
        let keys = match self {
            Self::Node(node) => node.security(),
            Self::Guest(guest) => guest.security(),
        };
        keys.expect("it has a secret")
    }
}
