//! [`SharedChannels`]: a node's send queues for one-way messages, and the methods of [`Link`] for
//! such messages (`docs/protocol.md` §5.6).
//!
//! All senders of a node *share* one channel per *address*: one mailbox (receive queue) of one
//! process of a peer. The *floor* is the first message number for a new channel. It is above all
//! numbers that removed channels have used.

use std::collections::{BTreeMap, VecDeque};
use std::ops::RangeInclusive;
use std::sync::{Arc, Mutex};
use std::task::Waker;

use arc_swap::ArcSwap;
use chinwag_core::__driver::ConnectionExt;
use chinwag_core::__driver::rpc::channel::{Channel, Label, Origin, Receipt, Token};
use chinwag_core::id::{Epoch, NodeId};
use chinwag_core::rpc::{Loss, MailboxId};
use chinwag_core::time::{Instant, Now};

use super::shared_channel::{Address, SharedChannel};
use crate::base::sync::lock;
use crate::life::state::NodeState;
use crate::link::handle::Link;

/// All shared channels (send queues for one-way messages) of a node, by destination. Senders look
/// them up without a lock.
#[derive(Default)]
pub(crate) struct SharedChannels {
    by_address: ArcSwap<BTreeMap<Address, Arc<SharedChannel>>>,
    /// The first message number for a new shared channel, above all numbers that removed shared
    /// channels have used. Its lock also serializes changes to `by_address`.
    floor: Mutex<u64>,
}

impl SharedChannels {
    /// Runs `work` on the shared channel for `mailbox` at the latest run (process lifetime) of
    /// `peer`. Returns `None` if there is no such channel.
    #[inline]
    pub(crate) fn with_latest<R>(
        &self,
        peer: NodeId,
        mailbox: MailboxId,
        work: impl FnOnce(&Arc<SharedChannel>) -> Option<R>,
    ) -> Option<R> {
        // The lower bound is checked separately, because a range with both bounds would search the
        // tree twice.
        let all = self.by_address.load();
        let runs = all_runs(peer, mailbox);
        let (address, latest) = all.range(..=runs.end()).next_back()?;
        if address < runs.start() {
            return None;
        }
        work(latest)
    }

    /// Returns the shared channels for `mailbox` at all runs (process lifetimes) of `peer`.
    pub(crate) fn of(&self, peer: NodeId, mailbox: MailboxId) -> Vec<Arc<SharedChannel>> {
        let all = self.by_address.load();
        all.range(all_runs(peer, mailbox)).map(|(_, channel)| channel.clone()).collect()
    }

    /// Returns the open shared channel for `address`, creating it if necessary. The flag is `true`
    /// for a new shared channel, whose task the caller must start.
    pub(crate) fn open(
        &self,
        node: &Arc<NodeState>,
        address: Address,
    ) -> (Arc<SharedChannel>, bool) {
        let floor = lock(&self.floor);
        let before = self.by_address.load_full();

        // A new channel numbers its messages above all earlier ones. Otherwise the receiver would
        // take them for duplicates (§5.6.2).
        let mut first_number = *floor;
        if let Some(shared_channel) = before.get(&address) {
            match shared_channel.closed_end() {
                None => return (shared_channel.clone(), false),
                // The shared channel is closed, and its task is about to remove it.
                Some(end) => first_number = first_number.max(end),
            }
        }

        let shared_channel = Arc::new(SharedChannel::new(node, address, first_number));
        let mut after = BTreeMap::clone(&before);
        after.insert(address, shared_channel.clone());
        self.by_address.store(Arc::new(after));

        // Unlock first: `before` may be the last owner of a link, whose drop frees user buffers.
        drop(floor);
        (shared_channel, true)
    }

    /// Closes `shared_channel` as [`SharedChannel::close`] does, unless `is_needed` returns `true`,
    /// and removes it from the table. Returns whether it is closed.
    pub(crate) fn close(
        &self,
        now: Instant,
        shared_channel: &Arc<SharedChannel>,
        why: Loss,
        is_needed: impl FnOnce(&mut Channel, bool) -> bool,
    ) -> bool {
        let Some(end) = shared_channel.close(now, why, is_needed) else { return false };

        // The next channel must not use this one's message numbers again (§5.6.2).
        let mut floor = lock(&self.floor);
        *floor = end.max(*floor);

        // A sender may have replaced the closed channel with a new one already, which must stay.
        let before = self.by_address.load_full();
        let listed = before.get(&shared_channel.address);
        if listed.is_some_and(|listed| Arc::ptr_eq(listed, shared_channel)) {
            let mut after = BTreeMap::clone(&before);
            after.remove(&shared_channel.address);
            self.by_address.store(Arc::new(after));
        }

        // Unlock before `before` is dropped, as in `open`.
        drop(floor);
        true
    }
}

fn all_runs(peer: NodeId, mailbox: MailboxId) -> RangeInclusive<Address> {
    Address { peer, mailbox, run: Epoch::new(0) }..=Address { peer, mailbox, run: Epoch::MAX }
}

/// The registration of a shared channel's task with a link. The link wakes the task when a receipt
/// or capacity arrives, and when the link opens, stops taking calls, or closes. Dropping it
/// unregisters the task.
pub(crate) struct Watch {
    link: Arc<Link>,
    key: u64,
}

impl Watch {
    /// Returns whether the link's dial failed with "connection refused".
    pub(crate) fn was_refused(&self) -> bool {
        self.link.state.lock().was_refused
    }

    /// Registers `waker` for the next change of `link`, and stores the registration in `watch`.
    /// This replaces a registration with any other link.
    pub(crate) fn renew(watch: &mut Option<Self>, link: &Arc<Link>, waker: &Waker) {
        match watch {
            Some(watch) if watch.link.key == link.key => {
                link.channel_tasks.insert(Some(watch.key), waker);
            }
            _ => {
                let key = link.channel_tasks.insert(None, waker);
                link.state.lock().notified_status.get_or_insert_default();
                *watch = Some(Self { link: link.clone(), key });
            }
        }
    }
}

impl Drop for Watch {
    fn drop(&mut self) {
        self.link.channel_tasks.remove(self.key);
    }
}

impl Link {
    /// Returns whether the connection has closed, so that no further receipt can arrive on it.
    pub(crate) fn has_ended(&self) -> bool {
        self.state.lock().machine.is_closed()
    }

    /// Returns the error text of the last failed dial to the peer, or `None` once the link is
    /// established.
    pub(crate) fn dial_trouble(&self) -> Option<String> {
        let trouble = self.trouble()?;
        if self.peer().is_some() { None } else { Some(trouble) }
    }

    /// Sends the peer the id of the record in which this node tracks the peer's one-way message
    /// numbers, since the peer's messages wait for that id. `connect` finds or creates the record.
    /// Returns the record's key, or `None` before the peer's hello.
    pub(crate) fn name_record(&self, connect: impl FnOnce(Origin) -> Token) -> Option<Origin> {
        let origin = self.state.lock().machine.origin()?;
        let token = connect(origin);
        self.state.lock().machine.name_record(token);
        Some(origin)
    }

    pub(crate) fn take_labels(&self, labels: &mut VecDeque<Label>) {
        self.state.lock().machine.take_labels(labels);
    }

    /// Queues a receipt, which tells the peer which of its one-way messages to `mailbox` have
    /// started or were refused.
    pub(crate) fn send_receipt(&self, now: Now, mailbox: MailboxId, receipt: Receipt) {
        let mut state = self.state.lock();
        state.machine.send_receipt(now, mailbox, receipt);
        state.used_at = now.mono;
    }
}
