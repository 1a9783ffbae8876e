//! [`Outbox`]: a [`Channel`] behind a lock, with the link that carries it and the futures that
//! wait for it (`docs/protocol.md` §5.6).
//!
//! Senders hand their messages to the link themselves. The outbox's task does all else: it takes
//! receipts, keeps the timers, and finds the next link. An outbox is locked before its link.

use std::sync::{Arc, Mutex, MutexGuard};

use chinwag_core::id::{Epoch, NodeId};
use chinwag_core::rpc::channel::{Carrier, Channel, Lost, MailboxId};
use chinwag_core::rpc::{Flush, Loss, Trash};
use chinwag_core::time::{Instant, Now};

use super::handle::Link;
use crate::base::milestone::Milestone;
use crate::base::state::NodeState;
use crate::base::sync::{Bell, WaitList, lock};
use crate::base::unfinished::Work;

/// One mailbox of one run of a peer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Address {
    pub(crate) peer: NodeId,
    pub(crate) mailbox: MailboxId,
    pub(crate) run: Epoch,
}

pub(crate) struct Outbox {
    pub(crate) address: Address,
    node: Arc<NodeState>,
    state: Mutex<State>,
    /// As [`Channel::settled`] and [`Channel::called`].
    pub(crate) settled: Milestone,
    pub(crate) called: Milestone,
    /// The senders that are [parked](Channel::park), by the numbers of their tickets.
    pub(crate) parked: WaitList,
    /// Rings the outbox's task.
    pub(crate) bell: Bell,
}

struct State {
    channel: Channel,
    /// The link that the channel is attached to. It may take no more messages.
    link: Option<Arc<Link>>,
    /// Once it is set, senders have to look for another outbox.
    is_closed: bool,
    /// Held while the channel keeps a message.
    work: Option<Work>,
    /// The values that the milestones have, or are about to get.
    settled: u64,
    called: u64,
}

/// The side that uses an outbox.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum By {
    Sender,
    Task,
}

impl Outbox {
    pub(super) fn new(node: &Arc<NodeState>, address: Address, first_number: u64) -> Self {
        let channel = Channel::new(&node.rpc, address.mailbox, first_number);
        let state =
            State { channel, link: None, is_closed: false, work: None, settled: 0, called: 0 };
        Self {
            address,
            node: node.clone(),
            state: Mutex::new(state),
            settled: Milestone::default(),
            called: Milestone::default(),
            parked: WaitList::default(),
            bell: Bell::default(),
        }
    }

    /// Runs `change` on the channel, sends what has room, and wakes whom that concerns. Returns
    /// `None` if the outbox is closed. `change` runs under locks, and must not drop a message.
    #[inline]
    pub(crate) fn with<R>(
        &self,
        now: Now,
        by: By,
        change: impl FnOnce(&mut Channel, &mut Carrier<'_>) -> R,
    ) -> Option<R> {
        let mut state = lock(&self.state);
        if state.is_closed {
            return None;
        }
        let State { channel, link, .. } = &mut *state;
        let mut linked = link.as_ref().map(|link| (link, link.state.lock()));
        if let Some((_, linked)) = &mut linked {
            if by == By::Sender || !channel.is_idle() {
                linked.used_at = now.mono;
            }
            if by == By::Task {
                channel.hear(now.mono, &mut linked.machine);
            }
        }
        let mut carrier = match &mut linked {
            Some((link, linked)) if link.is_usable() && linked.takes_messages() => {
                Carrier::Connection(&mut linked.machine)
            }
            Some((_, linked)) if linked.machine.finishes_channels() => {
                Carrier::Finishing(&mut linked.machine)
            }
            None if self.node.is_at(self.address.peer) => Carrier::Local,
            _ => Carrier::None,
        };
        let result = change(channel, &mut carrier);
        channel.pump(now, &mut carrier);
        let is_connected = matches!(carrier, Carrier::Connection(_));

        let mut trash = Trash::default();
        let mut to_ring = None;
        if let Some((link, linked)) = &mut linked {
            let machine = &mut linked.machine;
            if machine.has_trash() {
                trash = machine.take_trash();
            }
            let has_work = || machine.flush() != Flush::Nothing || machine.has_blocked_channels();
            to_ring = (!link.bell.is_ringing() && has_work()).then(|| Arc::clone(link));
        }
        drop(linked);
        let has_news = self.publish(now.mono, state);
        drop(trash);
        if let Some(link) = to_ring {
            link.bell.ring();
        }
        if by == By::Sender && (has_news || !is_connected) {
            self.bell.ring_after_unlock();
        }
        Some(result)
    }

    /// Unlocks, and tells the waiting futures what has changed. Returns whether anything has.
    #[inline]
    fn publish(&self, now: Instant, mut state: MutexGuard<'_, State>) -> bool {
        let State { channel, work, settled, called, .. } = &mut *state;
        if work.is_none() && channel.settled() < channel.end() {
            *work = Some(self.node.one_ways.begin());
        }
        let has_news =
            (channel.settled(), channel.called()) != (*settled, *called) || channel.has_promoted();
        if has_news {
            self.publish_news(now, state);
        }
        has_news
    }

    fn publish_news(&self, now: Instant, mut state: MutexGuard<'_, State>) {
        let Address { peer, mailbox, .. } = self.address;
        // Recorded under the lock, so that whoever finds a message settled also finds its loss.
        let losses: Vec<Lost> = std::iter::from_fn(|| state.channel.poll_loss()).collect();
        losses.iter().for_each(|&lost| self.node.losses.add(peer, mailbox, lost));
        let settled = state.channel.settled();
        let called = state.channel.called();
        let is_empty = settled == state.channel.end();
        state.settled = settled;
        state.called = called;
        let _finished = (state.channel.take_finished(), state.work.take_if(|_| is_empty));
        let promoted = state.channel.take_promoted();
        drop(state);
        promoted.into_iter().for_each(|ticket| self.parked.wake(ticket.due_at()));
        self.settled.advance(settled);
        self.called.advance(called);
        losses.into_iter().for_each(|lost| self.node.losses.log(now, peer, mailbox, lost));
    }

    /// Reads the channel, also that of a closed outbox.
    pub(crate) fn read<R>(&self, look: impl FnOnce(&Channel) -> R) -> R {
        look(&lock(&self.state).channel)
    }

    /// Returns the number after the channel's last, if the outbox is closed.
    pub(super) fn closed_end(&self) -> Option<u64> {
        let state = lock(&self.state);
        state.is_closed.then(|| state.channel.end())
    }

    /// The link that the channel is attached to.
    pub(crate) fn link(&self) -> Option<Arc<Link>> {
        lock(&self.state).link.clone()
    }

    /// Attaches the channel to `next`, if that takes messages and the present link does not. If
    /// messages would be lost by that, it waits for the end of the present link. Returns whether it
    /// has moved.
    pub(crate) fn move_to(&self, now: Now, next: &Arc<Link>) -> bool {
        let Address { peer, run, .. } = self.address;
        let is_right = next.peer().is_some_and(|hello| (hello.id, hello.epoch) == (peer, run));
        let mut state = lock(&self.state);
        if state.is_closed || !is_right || !next.is_usable() {
            return false;
        }
        let State { channel, link, .. } = &mut *state;
        let mut has_ended = true;
        if let Some(link) = link {
            let mut linked = link.state.lock();
            if link.is_usable() && linked.takes_messages() {
                return false;
            }
            channel.hear(now.mono, &mut linked.machine);
            has_ended = linked.machine.is_closed();
        }
        let mut linked = next.state.lock();
        let moves = linked.takes_messages() && (has_ended || channel.can_move_to(&linked.machine));
        let mut replaced = None;
        if moves {
            // Under one lock, so that the link cannot drain before it owes the channel a receipt.
            channel.attach(now.mono, &mut linked.machine);
            channel.pump(now, &mut Carrier::Connection(&mut linked.machine));
            replaced = link.replace(next.clone());
        }
        let trash = linked.machine.take_trash();
        drop(linked);
        if let Some(replaced) = &replaced {
            channel.detach(&mut replaced.state.lock().machine);
        }
        self.publish(now.mono, state);
        drop(trash);
        if let Some(replaced) = replaced {
            replaced.bell.ring();
        }
        if moves {
            next.bell.ring();
            self.bell.ring();
        }
        moves
    }

    /// Closes the outbox, unless `is_needed` says no. Its messages are then lost because of `why`.
    /// `is_needed` also learns whether the link may still bring receipts. Returns the number after
    /// the channel's last, if it is closed.
    pub(super) fn close(
        &self,
        now: Instant,
        why: Loss,
        is_needed: impl FnOnce(&mut Channel, bool) -> bool,
    ) -> Option<u64> {
        let mut state = lock(&self.state);
        let State { channel, link, is_closed, .. } = &mut *state;
        let is_link_open = link.as_ref().is_some_and(|link| {
            let mut linked = link.state.lock();
            channel.hear(now, &mut linked.machine);
            !linked.machine.is_closed()
        });
        if !is_needed(channel, is_link_open) {
            *is_closed = true;
            channel.give_up(why);
        }
        let end = is_closed.then(|| channel.end());
        let detached = link.clone().filter(|_| *is_closed);
        if let Some(link) = &detached {
            channel.detach(&mut link.state.lock().machine);
        }
        self.publish(now, state);
        if let Some(link) = detached {
            link.bell.ring();
        }
        end
    }
}
