//! The membership methods of a [`Node`]: seeds, metadata, eviction, and small payloads for other
//! members.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use chinwag_core::id::NodeId;
use chinwag_core::membership::{
    AdvertiseError, BroadcastError, DATA_CENTER_KEY, EvictError, Membership, Metadata,
    MetadataError, SendError, Snapshot,
};
use chinwag_core::time::Now;

use crate::base::sync::lock;
use crate::base::text;
use crate::life::seeds::{AddSeedError, SeedList, SeedProvider, Source, warn_of_typos};
use crate::life::watch::{Members, WaitError};
use crate::node::handle::Node;
use crate::node::start::is_own_address;

/// # Seeds
impl Node {
    /// Waits until a live member has one of the addresses of `seed`, and returns the member list.
    /// `seed` must be one of [`Node::seeds`]. A seed that resolves to this node itself counts as
    /// found. To wait for a number of members, use [`Node::wait_for`].
    ///
    /// # Errors
    /// [`WaitError`] when `timeout` passes or the node ends first. After a timeout,
    /// [`Node::seed_failure`] gives the cause.
    pub async fn wait_for_seed(&self, seed: &str, timeout: Duration) -> Result<Members, WaitError> {
        self.wait_for(|view| self.has_found_seed(view, seed), timeout).await
    }

    /// Returns why the last look-up of `seed` or the last dial to it has failed, as a text for
    /// people. `seed` must be one of [`Node::seeds`]. Returns `None` while the seed is a live
    /// member, and before its first failure. A dial that gets no answer takes 5 s to fail.
    ///
    /// ```
    /// # use std::time::Duration;
    /// # async fn example(node: chinwag::Node) -> Result<(), String> {
    /// if let Err(error) = node.wait_for_seed("db-1:7000", Duration::from_secs(10)).await {
    ///     // For example: "the peer has another secret, …"
    ///     return Err(node.seed_failure("db-1:7000").unwrap_or_else(|| error.to_string()));
    /// }
    /// # Ok(())
    /// # }
    /// ```
    pub fn seed_failure(&self, seed: &str) -> Option<String> {
        if self.has_found_seed(&self.members(), seed) {
            return None;
        }
        let seeds = lock(&self.shared().node.seeds);
        text::seeds(seed).chain([seed]).find_map(|name| seeds.failures.get(name).cloned())
    }

    /// Returns whether this node or a member of `view` has one of the addresses of `seed`.
    fn has_found_seed(&self, view: &Snapshot, seed: &str) -> bool {
        let seeds = lock(&self.shared().node.seeds);
        let mut live = view.members().iter().chain([view.local()]);
        let names = || text::seeds(seed).chain([seed]);
        live.any(|member| names().any(|name| seeds.addrs(name).contains(&member.addr)))
    }

    /// Adds a seed to join through, like [`Builder::seeds`](crate::Builder::seeds), and tries it at
    /// once.
    ///
    /// # Errors
    /// See [`AddSeedError`]; nothing has changed then.
    pub fn add_seed(&self, seed: impl Into<String>) -> Result<(), AddSeedError> {
        if self.has_ended() || self.is_leaving() {
            return Err(AddSeedError::HasLeft);
        }
        let list = seed.into();
        let mut names: Vec<_> = text::seeds(&list).collect();
        if names.is_empty() {
            names.push(&list);
        }
        let sources: Result<Vec<_>, _> = names.iter().map(|name| Source::of(name)).collect();
        for (name, source) in names.into_iter().zip(sources.map_err(AddSeedError::Malformed)?) {
            self.change_seeds(|seeds| seeds.add(name.to_owned(), source));
        }
        warn_of_typos(&list);
        Ok(())
    }

    /// Adds a function that returns addresses to join through, like
    /// [`Builder::seed_provider`](crate::Builder::seed_provider). The node calls it at once.
    pub fn add_seed_provider(&self, name: impl Into<String>, provider: impl SeedProvider) {
        // `name.into()` is user code, so it runs before the lock is taken.
        let name = name.into();
        let source = Source::Provider(Arc::new(provider));
        self.change_seeds(|seeds| seeds.add(name, source));
    }

    /// Removes the seed or provider that was added as `name`, and returns whether it existed.
    /// Members that were found through it stay.
    pub fn remove_seed(&self, name: &str) -> bool {
        let remove = |name: &str| self.change_seeds(|seeds| seeds.remove(name));
        remove(name) || text::seeds(name).filter(|seed| remove(seed)).count() > 0
    }

    /// Returns the seeds and the names of seed providers, in the order in which they were added.
    pub fn seeds(&self) -> Vec<String> {
        lock(&self.shared().node.seeds).iter().map(|(name, _)| name.clone()).collect()
    }

    /// Applies `change` to the seed list, and notifies the node task. Returns whether `change`
    /// removed or replaced an existing seed.
    fn change_seeds(&self, change: impl FnOnce(&mut SeedList) -> Option<Source>) -> bool {
        let shared = self.shared();
        // Dropping a provider runs user code, so `before` is dropped after the lock is released.
        let before = { change(&mut lock(&shared.node.seeds)) };
        shared.node.inbox.post_new_seeds();
        before.is_some()
    }
}

/// The key of the metadata entry that marks a replica of the store.
pub(super) const STORE_KEY: &str = "store";

/// Returns `metadata` with an entry of the program's, unless its key is the store's.
pub(super) fn with_user_entry(
    metadata: &Metadata,
    key: &str,
    value: &str,
) -> Result<Metadata, MetadataError> {
    if key == STORE_KEY {
        return Err(MetadataError::ReservedKey);
    }
    metadata.with(key, value)
}

/// # Metadata and the advertised address
impl Node {
    /// Replaces this node's metadata, and gossips the change to the other members.
    ///
    /// [Pinned entries](Node::pin_metadata_entry) stay. So does the data centre, unless `metadata`
    /// names one; [`Node::remove_metadata_entry`] removes it. The node's
    /// [name](crate::Builder::name) is replaced like any other entry.
    ///
    /// # Errors
    /// See [`MetadataError`].
    pub fn set_metadata(&self, metadata: Metadata) -> Result<(), MetadataError> {
        let keeps_data_center = metadata.get(DATA_CENTER_KEY).is_none();
        let replace = |present: &Metadata, pinned: &BTreeSet<String>| {
            // A replica may pass back its own entry, which has one byte.
            if let Some(value) = metadata.get(STORE_KEY)
                && (value.len() != 1 || present.get(STORE_KEY).is_none())
            {
                return Err(MetadataError::ReservedKey);
            }

            let is_kept = |key: &str| match key {
                DATA_CENTER_KEY if keeps_data_center => true,
                _ => pinned.contains(key),
            };
            let mut kept = present.iter().filter(|(key, _)| is_kept(key));
            kept.try_fold(metadata, |metadata, (key, value)| metadata.with(key, value))
        };
        self.edit_metadata(replace, |_| {})
    }

    /// Sets one entry of this node's metadata atomically, so concurrent changes to other entries
    /// are kept. Keep it short: all entries share 512 bytes.
    ///
    /// [`Node::members`] shows the change only a moment later. [`Node::wait_for`] can await it.
    ///
    /// These keys are reserved: `dc` for the data centre, `name` for the name, and all that begin
    /// with `chinwag.`. The key `store` is refused, because it marks a replica of the store.
    ///
    /// # Errors
    /// See [`MetadataError`]; nothing has changed then.
    pub fn set_metadata_entry(&self, key: &str, value: &str) -> Result<(), MetadataError> {
        self.edit_metadata(|metadata, _| with_user_entry(metadata, key, value), |_| {})
    }

    /// Sets one entry as [`Node::set_metadata_entry`] does, and makes [`Node::set_metadata`] keep
    /// it. An extension announces itself with such an entry, which it names after itself.
    ///
    /// # Errors
    /// See [`MetadataError`]; nothing has changed then.
    pub fn pin_metadata_entry(&self, key: &str, value: &str) -> Result<(), MetadataError> {
        let pin = |pinned: &mut BTreeSet<String>| _ = pinned.insert(key.to_owned());
        self.edit_metadata(|metadata, _| with_user_entry(metadata, key, value), pin)
    }

    /// Removes one entry from this node's metadata, even if it is pinned.
    ///
    /// # Errors
    /// See [`MetadataError`].
    pub fn remove_metadata_entry(&self, key: &str) -> Result<(), MetadataError> {
        self.edit_metadata(|metadata, _| Ok(metadata.without(key)), |pinned| _ = pinned.remove(key))
    }

    /// Replaces this node's metadata with the result of `edit`. On success, lets `repin` update the
    /// pinned keys, which `set_metadata` preserves. Both closures run under the membership lock, so
    /// they must not be user code.
    pub(super) fn edit_metadata(
        &self,
        edit: impl FnOnce(&Metadata, &BTreeSet<String>) -> Result<Metadata, MetadataError>,
        repin: impl FnOnce(&mut BTreeSet<String>),
    ) -> Result<(), MetadataError> {
        let node = &self.shared().node;
        self.command(MetadataError::HasLeft, |membership, now| {
            let mut edited = edit(&membership.local().metadata, &lock(&node.pinned))?;
            if let Some(security) = &node.security {
                edited = security.own(&edited)?;
            }
            membership.set_metadata(now, edited)?;
            repin(&mut lock(&node.pinned));
            Ok(())
        })
    }

    /// Advertises `addr` as this node's address from now on. Use it when the host's address changes
    /// while the process runs. The sockets are not rebound, so the node has to listen on all
    /// interfaces. Other members see the new address within a second, or at once if the old one
    /// still answers. Their new connections go to the new address.
    ///
    /// # Errors
    /// See [`AdvertiseError`]; nothing has changed then.
    pub async fn set_advertised(&self, addr: SocketAddr) -> Result<(), AdvertiseError> {
        let node = &self.shared().node;
        node.life.quick_results.extend().await;
        let is_own_host = is_own_address(&*node.runtime, addr.ip(), node.bound.ip()).await;
        self.command(AdvertiseError::HasLeft, |membership, now| {
            membership.set_addr(now, addr, is_own_host)?;
            node.set_addr(membership.local().addr);
            Ok(())
        })
    }
}

/// # Eviction and small payloads
impl Node {
    /// Evicts the member `id` from the cluster. Every member declares its current run (one process
    /// lifetime of the id) dead and closes its connections, even if it still answers. That run
    /// cannot rejoin while the members remember it (`tombstone_lifetime`), but a restarted process
    /// with the same id can. The evicted member reports [`Event::Evicted`](crate::Event::Evicted).
    ///
    /// A node whose last members have fallen silent, as in a power cut, is cut off. Once it has
    /// evicted them all, it is healthy again, and a quorum by itself.
    ///
    /// # Errors
    /// See [`EvictError`]; nothing has changed then.
    pub fn evict(&self, id: impl Into<NodeId>) -> Result<(), EvictError> {
        let id = id.into();
        self.command(EvictError::HasLeft, |membership, now| membership.evict(now, id))
    }

    /// Sends a small payload to every member, which gets it as an event at most once. That holds
    /// for each process, so a member that restarts while the payload spreads can get it again.
    ///
    /// # Errors
    /// See [`BroadcastError`].
    pub fn broadcast(&self, payload: &[u8]) -> Result<(), BroadcastError> {
        self.command(BroadcastError::HasLeft, |membership, now| membership.broadcast(now, payload))
    }

    /// Sends a small payload to one member, which gets it as an event. It may be lost.
    ///
    /// # Errors
    /// See [`SendError`].
    pub fn send(&self, to: impl Into<NodeId>, payload: &[u8]) -> Result<(), SendError> {
        let to = to.into();
        let payload = Bytes::copy_from_slice(payload);
        self.command(SendError::HasLeft, |membership, _| membership.send_to(to, payload))
    }

    /// Runs the command `verb` on the membership state machine. On success, wakes the node task to
    /// send the resulting messages. Fails with `has_left` if the node has ended or is a guest.
    fn command<E>(
        &self,
        has_left: E,
        verb: impl FnOnce(&mut Membership, Now) -> Result<(), E>,
    ) -> Result<(), E> {
        if self.has_ended() {
            return Err(has_left);
        }
        let now = self.now();
        self.shared().membership(|membership| verb(membership, now)).ok_or(has_left)??;
        self.shared().node.inbox.task_waker.wake();
        Ok(())
    }

    /// Returns whether the node has ended, for example by [`Node::shutdown`]. Membership then sends
    /// and receives nothing.
    fn has_ended(&self) -> bool {
        self.shared().node.life.is_closed()
    }
}
