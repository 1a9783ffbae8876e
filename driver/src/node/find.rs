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
    /// consider themselves the first owner. [The guide][by-key] says how to handle that.
    ///
    /// [by-key]: https://github.com/chinwag-rs/chinwag/blob/main/docs/owners.md
    ///
    /// # Batches
    ///
    /// This program makes one call for each owner of many keys:
    ///
    /// ```
    /// use std::collections::BTreeMap;
    ///
    /// use chinwag::{Balanced, Context, Node, NodeId, Status, service};
    ///
    /// struct Visits;
    ///
    /// #[service(name = "visits")]
    /// impl Visits {
    ///     /// Returns the id of the node that has served the users.
    ///     #[method(name = "touch", idempotent)]
    ///     async fn touch(&self, cx: &Context, _users: Vec<u64>) -> u64 {
    ///         cx.runtime().id().get()
    ///     }
    /// }
    ///
    /// /// Returns the same bytes on every host, unlike `to_ne_bytes` or `std::hash`.
    /// fn key(user: u64) -> [u8; 8] {
    ///     user.to_be_bytes()
    /// }
    ///
    /// async fn touch(visits: &Balanced<Visits>, user: u64) -> Result<u64, Status> {
    ///     Ok(VisitsClient(visits.by_key(key(user))).touch(vec![user]).await?.to_native())
    /// }
    ///
    /// /// Makes one call for each owner, and returns the node that has served each user.
    /// async fn touch_all(
    ///     node: &Node,
    ///     visits: &Balanced<Visits>,
    ///     users: &[u64],
    /// ) -> Result<BTreeMap<u64, u64>, Status> {
    ///     let mut batches = BTreeMap::<NodeId, Vec<u64>>::new();
    ///     for &user in users {
    ///         let owner = node.owners(key(user), 1).expect("this node is a member")[0];
    ///         batches.entry(owner).or_default().push(user);
    ///     }
    ///
    ///     let mut served = BTreeMap::new();
    ///     for (owner, batch) in batches {
    ///         let reply = VisitsClient(node.client(owner)).touch(batch.clone()).await;
    ///         for user in batch {
    ///             let server = match &reply {
    ///                 Ok(server) => server.to_native(),
    ///                 // The keys have different second owners, so each key goes singly.
    ///                 Err(_) => touch(visits, user).await?,
    ///             };
    ///             served.insert(user, server);
    ///         }
    ///     }
    ///     Ok(served)
    /// }
    /// ```
    ///
    /// `owners` also names a member that lacks the service or cannot be reached. The keys of a
    /// failed batch therefore go singly, with `by_key`. Do not send a batch with `by_key` of its
    /// first key: if that owner is passed over, the other keys reach the wrong member. For a client
    /// with `among(&group)`, use `group.owners`.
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
