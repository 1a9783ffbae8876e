//! What a [`Node`] does as a member: it reads the view, finds others through seeds, and says
//! something about itself or to them.

use std::collections::BTreeSet;
use std::future::poll_fn;
use std::net::SocketAddr;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use bytes::Bytes;
use chinwag_core::id::NodeId;
use chinwag_core::membership::{
    AdvertiseError, BroadcastError, EvictError, Membership, Metadata, MetadataError, SendError,
    Snapshot,
};
use chinwag_core::time::Now;

use crate::base::runtime::Alarm;
use crate::base::seeds::{AddSeedError, SeedList, SeedProvider, Source};
use crate::base::sync::lock;
use crate::base::text;
use crate::base::watch::{Members, WaitError, Watch};
use crate::node::handle::Node;
use crate::node::start::is_own_address;

impl Node {
    /// Who is in the cluster, and who died or left and is still remembered: the latest view,
    /// without a lock.
    pub fn members(&self) -> Members {
        self.shared().board.members()
    }

    /// The same as [`Node::members`].
    pub fn view(&self) -> Members {
        self.members()
    }

    /// The events from now on, and the view they start from.
    pub fn watch(&self) -> Watch {
        self.shared().board.watch()
    }

    /// Waits until the view satisfies `condition`, and gives that view.
    ///
    /// # Errors
    /// [`WaitError`] when `timeout` passes or the node ends first.
    pub async fn wait_for(
        &self,
        mut condition: impl FnMut(&Snapshot) -> bool,
        timeout: Duration,
    ) -> Result<Members, WaitError> {
        let shared = self.shared();
        let deadline = shared.node.runtime.now().mono + timeout;
        let mut alarm = Alarm::new(&*shared.node.runtime);
        let mut watch = shared.board.watch();
        loop {
            // The watch is older than this view, so no change in between goes unseen.
            let members = shared.board.members();
            if condition(&members) {
                return Ok(members);
            }
            poll_fn(|cx| match watch.poll_published(cx) {
                Poll::Ready(true) => Poll::Ready(Ok(())),
                Poll::Ready(false) => Poll::Ready(Err(WaitError::Closed)),
                Poll::Pending => alarm.poll(cx, Some(deadline)).map(|()| Err(WaitError::TimedOut)),
            })
            .await?;
        }
    }

    /// Waits until a live member has one of the addresses of `seed`, which is one of
    /// [`Node::seeds`], and gives the view with it. A seed that is this node itself is there at
    /// once. To wait for a number of members, use [`Node::wait_for`].
    ///
    /// # Errors
    /// [`WaitError`] when `timeout` passes or the node ends first.
    pub async fn wait_for_seed(&self, seed: &str, timeout: Duration) -> Result<Members, WaitError> {
        let is_seen = |view: &Snapshot| {
            let seeds = lock(&self.shared().node.seeds);
            let mut live = view.members().iter().chain([view.local()]);
            let names = || text::seeds(seed).chain([seed]);
            live.any(|member| names().any(|name| seeds.addrs(name).contains(&member.addr)))
        };
        self.wait_for(is_seen, timeout).await
    }

    /// Adds a member to join through, as [`Builder::seeds`](crate::Builder::seeds): it is tried at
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
        Ok(())
    }

    /// Adds a function that gives addresses to join through, as
    /// [`Builder::seed_provider`](crate::Builder::seed_provider): it is asked at once.
    pub fn add_seed_provider(&self, name: impl Into<String>, provider: impl SeedProvider) {
        // Outside of the lock: what makes a name of it is the user's code.
        let (name, source) = (name.into(), Source::Provider(Arc::new(provider)));
        self.change_seeds(|seeds| seeds.add(name, source));
    }

    /// Joins no more through the seed, or the provider, that was added as `name`; says whether it
    /// was there. Members that were found through it stay.
    pub fn remove_seed(&self, name: &str) -> bool {
        let remove = |name: &str| self.change_seeds(|seeds| seeds.remove(name));
        remove(name) || text::seeds(name).filter(|seed| remove(seed)).count() > 0
    }

    /// The seeds, and the names of providers, in the order in which they were added.
    pub fn seeds(&self) -> Vec<String> {
        lock(&self.shared().node.seeds).iter().map(|(name, _)| name.clone()).collect()
    }

    /// Returns whether a seed was taken out or got another source.
    fn change_seeds(&self, change: impl FnOnce(&mut SeedList) -> Option<Source>) -> bool {
        let shared = self.shared();
        // A provider is the user's: it is dropped while nothing is locked.
        let before = { change(&mut lock(&shared.node.seeds)) };
        shared.node.inbox.post_new_seeds();
        before.is_some()
    }

    /// Replaces what the node says about itself, except for
    /// [pinned entries](Node::pin_metadata_entry). The others hear of it.
    ///
    /// # Errors
    /// See [`MetadataError`].
    pub fn set_metadata(&self, metadata: Metadata) -> Result<(), MetadataError> {
        let keep_pinned = |present: &Metadata, pinned: &BTreeSet<String>| {
            let mut kept = present.iter().filter(|(key, _)| pinned.contains(*key));
            kept.try_fold(metadata, |metadata, (key, value)| metadata.with(key, value))
        };
        self.edit_metadata(keep_pinned, |_| {})
    }

    /// Sets one entry of what the node says about itself, and leaves the others as they are,
    /// whoever changes them at the same time. Keep it short: all entries share 512 bytes.
    ///
    /// # Errors
    /// See [`MetadataError`]; nothing has changed then.
    pub fn set_metadata_entry(&self, key: &str, value: &str) -> Result<(), MetadataError> {
        self.edit_metadata(|metadata, _| metadata.with(key, value), |_| {})
    }

    /// Sets one entry as [`Node::set_metadata_entry`] does, and makes [`Node::set_metadata`] keep
    /// it. An extension announces itself with such an entry, which it names after itself.
    ///
    /// # Errors
    /// See [`MetadataError`]; nothing has changed then.
    pub fn pin_metadata_entry(&self, key: &str, value: &str) -> Result<(), MetadataError> {
        let pin = |pinned: &mut BTreeSet<String>| _ = pinned.insert(key.to_owned());
        self.edit_metadata(|metadata, _| metadata.with(key, value), pin)
    }

    /// Takes one entry out of what the node says about itself, also a pinned one, and leaves the
    /// others as they are.
    ///
    /// # Errors
    /// See [`MetadataError`].
    pub fn remove_metadata_entry(&self, key: &str) -> Result<(), MetadataError> {
        self.edit_metadata(|metadata, _| Ok(metadata.without(key)), |pinned| _ = pinned.remove(key))
    }

    /// Changes the metadata by `edit`, and if that succeeds, the pinned keys by `repin`. Both run
    /// under the machine's lock, so they are this file's own.
    fn edit_metadata(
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

    /// Says that others reach this node at `addr` from now on, where the address of its host has
    /// changed and the process goes on. The sockets stay as they are: a node that is to move has to
    /// listen on all interfaces. The others see the new address within a second, or, if the one
    /// before still answers, at once; connections are made to it from then on.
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

    /// Puts a member out of the cluster: every member declares its present run dead, and closes its
    /// connections, whether it still answers or not. The run cannot come back for as long as the
    /// members remember it (`tombstone_lifetime`); a process that is started anew under the id
    /// can. The member itself reports [`Event::Evicted`](crate::Event::Evicted).
    ///
    /// # Errors
    /// See [`EvictError`]; nothing has changed then.
    pub fn evict(&self, id: impl Into<NodeId>) -> Result<(), EvictError> {
        let id = id.into();
        self.command(EvictError::HasLeft, |membership, now| membership.evict(now, id))
    }

    /// Sends a small payload to every member, which gets it as an event at most once.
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
        let (to, payload) = (to.into(), Bytes::copy_from_slice(payload));
        self.command(SendError::HasLeft, |membership, _| membership.send_to(to, payload))
    }

    /// Runs a verb of membership, and wakes the node task to send what it leads to. Fails with
    /// `has_left` on a node that has ended, and on a guest.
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
        self.shared().node.inbox.bell.ring();
        Ok(())
    }

    /// Whether [`Node::shutdown`] was called: the machine hears and says nothing more.
    fn has_ended(&self) -> bool {
        self.shared().node.life.is_closed()
    }
}
