//! [`NodeOrGuest`]: one type for client code that runs on members and on guests.

use std::ops::Deref;

use crate::node::guest::Guest;
use crate::node::handle::Node;
use crate::node::on;

/// A [`Node`] or a [`Guest`], for client code that runs on both. Make one with `into()`.
///
/// It has the methods of a guest, each of which a node has too. If it holds a node, handlers see
/// that member as the caller, and `shutdown` stops the node. Like any handle, it keeps the node or
/// guest alive.
#[derive(Clone, Debug)]
pub struct NodeOrGuest(Guest);

impl Deref for NodeOrGuest {
    type Target = Guest;

    fn deref(&self) -> &Guest {
        &self.0
    }
}

impl From<Node> for NodeOrGuest {
    fn from(node: Node) -> Self {
        Self(Guest::new(node))
    }
}

impl From<Guest> for NodeOrGuest {
    fn from(guest: Guest) -> Self {
        Self(guest)
    }
}

impl<R> From<on::Node<R>> for NodeOrGuest {
    fn from(node: on::Node<R>) -> Self {
        Node::from(node).into()
    }
}

impl<R> From<on::Guest<R>> for NodeOrGuest {
    fn from(guest: on::Guest<R>) -> Self {
        Self(guest.into())
    }
}
