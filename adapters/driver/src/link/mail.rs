//! [`Outboxes`]: the channels of a node; and what a [`Link`] does for one-way messages
//! (`docs/protocol.md` §5.6).

use std::collections::{BTreeMap, VecDeque};
use std::ops::RangeInclusive;
use std::sync::{Arc, Mutex};
use std::task::Waker;

use arc_swap::ArcSwap;
use chinwag_core::id::{Epoch, NodeId};
use chinwag_core::rpc::Loss;
use chinwag_core::rpc::channel::{Channel, Label, MailboxId, Origin, Receipt, Token};
use chinwag_core::time::{Instant, Now};

use super::handle::Link;
use super::outbox::{Address, Outbox};
use crate::base::state::NodeState;
use crate::base::sync::lock;

/// The outboxes of a node, to be read by every sender without a lock.
#[derive(Default)]
pub(crate) struct Outboxes {
    by_address: ArcSwap<BTreeMap<Address, Arc<Outbox>>>,
    /// A number above all that removed outboxes have used. It is locked while the table changes.
    floor: Mutex<u64>,
}

impl Outboxes {
    /// Runs `work` on the outbox for the latest run of `peer`, if there is one.
    #[inline]
    pub(crate) fn with_latest<R>(
        &self,
        peer: NodeId,
        mailbox: MailboxId,
        work: impl FnOnce(&Outbox) -> Option<R>,
    ) -> Option<R> {
        // A range with one bound searches the tree once.
        let (all, runs) = (self.by_address.load(), all_runs(peer, mailbox));
        work(all.range(..=runs.end()).next_back().filter(|(at, _)| *at >= runs.start())?.1)
    }

    /// Returns the outboxes for all runs of `peer`.
    pub(crate) fn of(&self, peer: NodeId, mailbox: MailboxId) -> Vec<Arc<Outbox>> {
        self.by_address.load().range(all_runs(peer, mailbox)).map(|(_, it)| it.clone()).collect()
    }

    /// Returns the outbox for `address`, and whether it is new and needs a task.
    pub(crate) fn open(&self, node: &Arc<NodeState>, address: Address) -> (Arc<Outbox>, bool) {
        let floor = lock(&self.floor);
        let before = self.by_address.load_full();
        let mut first_number = *floor;
        if let Some(outbox) = before.get(&address) {
            match outbox.closed_end() {
                None => return (outbox.clone(), false),
                // Its task is about to remove it.
                Some(end) => first_number = first_number.max(end),
            }
        }
        let outbox = Arc::new(Outbox::new(node, address, first_number));
        let mut after = BTreeMap::clone(&before);
        after.insert(address, outbox.clone());
        self.by_address.store(Arc::new(after));
        // First, because `before` may be the last owner of a link, and so of users' bytes.
        drop(floor);
        (outbox, true)
    }

    /// Closes and removes an outbox, as [`Outbox::close`] does. Returns whether it did.
    pub(crate) fn close(
        &self,
        now: Instant,
        outbox: &Arc<Outbox>,
        why: Loss,
        is_needed: impl FnOnce(&mut Channel, bool) -> bool,
    ) -> bool {
        let Some(end) = outbox.close(now, why, is_needed) else { return false };
        let mut floor = lock(&self.floor);
        *floor = end.max(*floor);
        let before = self.by_address.load_full();
        if before.get(&outbox.address).is_some_and(|known| Arc::ptr_eq(known, outbox)) {
            let mut after = BTreeMap::clone(&before);
            after.remove(&outbox.address);
            self.by_address.store(Arc::new(after));
        }
        drop(floor);
        true
    }
}

fn all_runs(peer: NodeId, mailbox: MailboxId) -> RangeInclusive<Address> {
    Address { peer, mailbox, run: Epoch::new(0) }..=Address { peer, mailbox, run: Epoch::MAX }
}

/// The place of an outbox's task among those that a link wakes: for a receipt, for room, and when
/// the link opens, is retired or ends.
pub(crate) struct Watch {
    link: Arc<Link>,
    key: u64,
}

impl Watch {
    /// Whether the link's dial found no process at the address.
    pub(crate) fn was_refused(&self) -> bool {
        self.link.state.lock().was_refused
    }

    /// Makes `watch` wake `waker` at the next news of `link`, and no longer of any other link.
    pub(crate) fn renew(watch: &mut Option<Self>, link: &Arc<Link>, waker: &Waker) {
        match watch {
            Some(watch) if watch.link.key == link.key => {
                link.outboxes.insert(Some(watch.key), waker);
            }
            _ => {
                let key = link.outboxes.insert(None, waker);
                link.state.lock().mail.get_or_insert_default();
                *watch = Some(Self { link: link.clone(), key });
            }
        }
    }
}

impl Drop for Watch {
    fn drop(&mut self) {
        self.link.outboxes.remove(self.key);
    }
}

impl Link {
    /// Whether the connection has ended, so that no further receipt comes.
    pub(crate) fn has_ended(&self) -> bool {
        self.state.lock().machine.is_closed()
    }

    /// Why the last dial to the peer has failed, while the link is not open.
    pub(crate) fn dial_trouble(&self) -> Option<String> {
        self.trouble().filter(|_| self.peer().is_none())
    }

    /// Finds the peer's record by `connect`, and tells the peer its token. Returns the record's
    /// key, and whether the peer numbers its messages.
    pub(crate) fn name_record(
        &self,
        connect: impl FnOnce(Origin) -> Token,
    ) -> Option<(Origin, bool)> {
        let origin = self.state.lock().machine.origin()?;
        let token = connect(origin);
        let mut state = self.state.lock();
        state.machine.name_record(token);
        Some((origin, state.machine.has_channels()))
    }

    pub(crate) fn take_labels(&self, labels: &mut VecDeque<Option<Label>>) {
        self.state.lock().machine.take_labels(labels);
    }

    /// Tells the peer how far one of its channels has got.
    pub(crate) fn send_receipt(&self, now: Now, mailbox: MailboxId, receipt: Receipt) {
        let mut state = self.state.lock();
        state.machine.send_receipt(now, mailbox, receipt);
        state.used_at = now.mono;
    }

    /// Tells a peer without channels that so many of its messages have begun, or were dropped.
    pub(crate) fn settle_one_ways(&self, now: Now, begun: u64, dropped: u64) {
        let mut state = self.state.lock();
        state.machine.settle_one_ways(now, begun, dropped);
        state.used_at = now.mono;
    }
}
