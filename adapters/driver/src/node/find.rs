//! How a node finds members: the owners of a key, groups, and the topology below both.

use std::sync::Arc;

use chinwag_core::membership::Member;
use chinwag_core::select::{Picks, SelectError, Topology};

use crate::call::group::{Group, owners, owners_across};
use crate::node::handle::Node;

impl Node {
    /// The `count` nodes that own `key`, the first owner first; this node may be one of them. Every
    /// node with the same view gives the same answer. A node that goes moves only the keys that it
    /// owned, and one that joins takes only those that it owns from then on (rendezvous hashing).
    ///
    /// Views differ for moments, and for as long as a partition lasts: two nodes can both take
    /// themselves for the first owner. [The guide][sharding] says what to do about it.
    ///
    /// [sharding]: https://github.com/chinwag-rs/chinwag/blob/main/docs/sharding.md
    ///
    /// # Errors
    /// [`SelectError`] when the cluster has fewer nodes.
    pub fn owners(&self, key: impl AsRef<[u8]>, count: usize) -> Result<Picks, SelectError> {
        owners(&self.shared().board.topology(), key.as_ref(), count)
    }

    /// [`Node::owners`] for the copies of a key: they lie in different data centres as far as there
    /// are enough, and are otherwise spread evenly over them. The first owner is that of `owners`.
    ///
    /// A small data centre gets as many copies as a large one, so each of its members gets more.
    ///
    /// # Errors
    /// [`SelectError`] when the cluster has fewer nodes.
    pub fn owners_across_data_centers(
        &self,
        key: impl AsRef<[u8]>,
        count: usize,
    ) -> Result<Picks, SelectError> {
        owners_across(&self.shared().board.topology(), key.as_ref(), count)
    }

    /// The other live members by data centre, with the round trips to them, as selectors see them.
    pub fn topology(&self) -> Arc<Topology> {
        Arc::clone(&self.shared().board.topology())
    }

    /// The members that satisfy `is_in`, now and as the view changes: to select among those with a
    /// role or a tag, and to have keys owned by them alone. `is_in` is asked once a member and
    /// view, when somebody selects.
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
