//! The methods of a node that find members: key owners, groups, and the topology that both use.

use std::sync::Arc;

use chinwag_core::membership::Member;
use chinwag_core::select::{Picks, SelectError, Topology};

use crate::call::group::{Group, owners, owners_across};
use crate::node::handle::Node;

/// # Key owners and groups
impl Node {
    /// Returns the `count` nodes that own `key`, the first owner first. This node may be one of
    /// them. Nodes with the same member list return the same owners. When a node goes, only its own
    /// keys move, and a joining node takes only the keys that it owns from then on (rendezvous
    /// hashing).
    ///
    /// To call a key's owner, use [`Balanced::by_key`](crate::Balanced::by_key) instead. A node
    /// owns keys as soon as it has joined, even before it has added its services.
    ///
    /// Member lists can differ briefly, and throughout a partition. Two nodes can then both
    /// consider themselves the first owner. [The guide][sharding] says how to handle that.
    ///
    /// [sharding]: https://github.com/chinwag-rs/chinwag/blob/main/docs/owners.md
    ///
    /// # Errors
    /// [`SelectError`] if the cluster has fewer than `count` nodes.
    pub fn owners(&self, key: impl AsRef<[u8]>, count: usize) -> Result<Picks, SelectError> {
        owners(&self.shared().view.topology(), key.as_ref(), count)
    }

    /// Returns `count` nodes to hold the copies of `key`, each in a different data centre. If there
    /// are too few data centres, the copies are spread evenly over them. The first owner is the
    /// same as that of [`Node::owners`].
    ///
    /// A small data centre gets as many copies as a large one, so each of its members gets more.
    ///
    /// # Errors
    /// [`SelectError`] if the cluster has fewer than `count` nodes.
    pub fn owners_across_data_centers(
        &self,
        key: impl AsRef<[u8]>,
        count: usize,
    ) -> Result<Picks, SelectError> {
        owners_across(&self.shared().view.topology(), key.as_ref(), count)
    }

    /// Returns the input of selectors: the other live members, grouped by data centre, with their
    /// round-trip times.
    pub fn topology(&self) -> Arc<Topology> {
        Arc::clone(&self.shared().view.topology())
    }

    /// Returns a group of the members that satisfy `is_in`, which follows changes of the member
    /// list. Use it to select members, or key owners, only among those with a role or tag. `is_in`
    /// is called lazily, at selection, once per member and version of the member list.
    ///
    /// ```
    /// # async fn example(node: chinwag::Node) -> Result<(), Box<dyn std::error::Error>> {
    /// use chinwag::Consistency;
    ///
    /// let caches = node.group(|member| member.has("role", "cache"));
    /// let any = caches.select(Consistency::One)?;
    /// let owners = caches.owners("user:42", 2)?;
    /// # Ok(())
    /// # }
    /// ```
    pub fn group(&self, is_in: impl Fn(&Member) -> bool + Send + Sync + 'static) -> Group {
        Group::new(self.shared().clone(), is_in)
    }
}
