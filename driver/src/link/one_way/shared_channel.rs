//! [`SharedChannel`]: the send queue for one-way messages to one mailbox of a peer. It holds a
//! [`Channel`] behind a lock, the link that carries it, and the waiting futures (`docs/protocol.md`
//! §5.6).
//!
//! Senders pass their messages to the link themselves. The shared channel's task does the rest: it
//! reads receipts, runs the timers, and finds the next link. Lock a shared channel before its link.
//!
//! A *link* is the driver's side of one connection. A *receipt* is the peer's acknowledgement of
//! messages. A message is *settled* once its handler has started, or it was refused or lost.

use std::sync::{Arc, Mutex, MutexGuard};

use chinwag_core::__driver::ConnectionExt;
use chinwag_core::__driver::rpc::Flush;
use chinwag_core::__driver::rpc::channel::{Carrier, Channel};
use chinwag_core::id::{Epoch, NodeId};
use chinwag_core::rpc::{Loss, MailboxId, Trash};
use chinwag_core::time::{Instant, Now};

use super::delivery_record::{DeliveryRecord, Owners};
use crate::base::sync::{TaskWaker, WaitList, lock};
use crate::base::watermark::Watermark;
use crate::life::state::NodeState;
use crate::life::unfinished::Work;
use crate::link::handle::Link;

/// The destination of a shared channel: one mailbox (receive queue) at one run (process lifetime)
/// of a peer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Address {
    pub(crate) peer: NodeId,
    pub(crate) mailbox: MailboxId,
    pub(crate) run: Epoch,
}

pub(crate) struct SharedChannel {
    pub(crate) address: Address,
    node: Arc<NodeState>,
    state: Mutex<State>,
    /// The number below which every message has started its handler or is lost
    /// ([`Channel::settled`]). A flush awaits it.
    pub(crate) settled: Watermark,
    /// The number of the first place in the queue of senders that may still wait for capacity
    /// ([`Channel::called`]). Waiting senders await it.
    pub(crate) called: Watermark,
    /// The wakers of the senders that are [parked](Channel::park) until there is capacity, keyed by
    /// place number.
    pub(crate) parked: WaitList,
    /// Wakes the shared channel's task.
    pub(crate) task_waker: TaskWaker,
}

struct State {
    channel: Channel,
    owners: Owners,
    /// The link that carries the channel's messages. It may have stopped taking new ones.
    link: Option<Arc<Link>>,
    /// Whether the shared channel is closed. Senders must then look up or create another one.
    is_closed: bool,
    /// A guard held while any message is unconfirmed, so that a leaving node waits for it.
    work: Option<Work>,
    /// The last values of `Channel::settled` and `Channel::called` that were published to waiting
    /// futures, or are about to be.
    settled: u64,
    called: u64,
}

/// The kind of code that accesses a shared channel: a sender of a message, or its own task.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum By {
    Sender,
    Task,
}

impl SharedChannel {
    pub(super) fn new(node: &Arc<NodeState>, address: Address, first_number: u64) -> Self {
        let channel = Channel::new(&node.rpc, address.mailbox, first_number);
        let state = State {
            channel,
            owners: Owners::default(),
            link: None,
            is_closed: false,
            work: None,
            settled: 0,
            called: 0,
        };
        Self {
            address,
            node: node.clone(),
            state: Mutex::new(state),
            settled: Watermark::default(),
            called: Watermark::default(),
            parked: WaitList::default(),
            task_waker: TaskWaker::default(),
        }
    }

    /// Runs `change` on the channel, sends the messages for which there is capacity, and wakes the
    /// affected tasks. Returns `None` if the shared channel is closed. `change` runs under locks,
    /// so it must not drop a message, which can run user code.
    #[inline]
    pub(crate) fn with<R>(
        &self,
        now: Now,
        by: By,
        change: impl FnOnce(&mut Channel, &mut Carrier<'_>) -> R,
    ) -> Option<R> {
        self.with_record(now, by, None, change)
    }

    /// Does the same as [`with`](Self::with), and notes in `record` the messages that `change`
    /// adds.
    #[inline]
    pub(crate) fn with_record<R>(
        &self,
        now: Now,
        by: By,
        record: Option<&Arc<DeliveryRecord>>,
        change: impl FnOnce(&mut Channel, &mut Carrier<'_>) -> R,
    ) -> Option<R> {
        let mut state = lock(&self.state);
        if state.is_closed {
            return None;
        }

        let State { channel, owners, link, .. } = &mut *state;
        let mut linked = link.as_ref().map(|link| (link, link.state.lock()));
        if let Some((_, linked)) = &mut linked {
            // The task of an idle channel must not keep the link from counting as idle.
            if by == By::Sender || !channel.is_idle() {
                linked.used_at = now.mono;
            }
            if by == By::Task {
                channel.hear(now.mono, &mut linked.machine);
            }
        }

        // The carrier tells the channel where its messages can go now.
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
        let next_number = channel.end();
        let result = change(channel, &mut carrier);
        if let Some(record) = record
            && channel.end() > next_number
        {
            owners.push(self.address.run, next_number..channel.end(), record);
        }

        channel.pump(now, &mut carrier);
        let is_connected = matches!(carrier, Carrier::Connection(_));

        // Collect the work that must wait until the locks are released: dropping a user's buffers
        // and waking the link's task can run user code.
        let mut trash = Trash::default();
        let mut to_wake = None;
        if let Some((link, linked)) = &mut linked {
            if linked.machine.queued_len() > 0 {
                linked.silence.expect_answer(now.mono);
            }
            let machine = &mut linked.machine;
            if machine.has_trash() {
                trash = machine.take_trash();
            }
            let has_work = || machine.flush() != Flush::Nothing || machine.has_blocked_channels();
            if !link.task_waker.is_notified() && has_work() {
                to_wake = Some(Arc::clone(link));
            }
        }

        drop(linked);
        let has_news = self.publish(now.mono, state);
        drop(trash);
        if let Some(link) = to_wake {
            link.task_waker.wake();
        }
        // A sender leaves it to the channel's task to find a link and to set the timers.
        if by == By::Sender && (has_news || !is_connected) {
            self.task_waker.wake_after_unlock();
        }
        Some(result)
    }

    /// Unlocks `state`, and wakes the futures that wait for confirmation or capacity if the channel
    /// has made progress. Returns whether it has.
    #[inline]
    fn publish(&self, now: Instant, mut state: MutexGuard<'_, State>) -> bool {
        let State { channel, work, settled, called, .. } = &mut *state;

        // A leave waits for unsettled messages. Those to this node itself count as incoming work.
        if work.is_none() && channel.settled() < channel.end() {
            let NodeState { one_ways_in, one_ways_out, .. } = &*self.node;
            let is_local = self.node.is_at(self.address.peer);
            *work = Some(if is_local { one_ways_in } else { one_ways_out }.begin());
        }

        let has_advanced = channel.settled() != *settled || channel.called() != *called;
        let has_news = has_advanced || channel.has_promoted();
        if has_news {
            self.publish_news(now, state);
        }
        has_news
    }

    /// Records the channel's losses and progress, unlocks `state`, and wakes the affected futures.
    fn publish_news(&self, now: Instant, mut state: MutexGuard<'_, State>) {
        let Address { peer, mailbox, .. } = self.address;
        // Record losses under the lock, so that a flush that sees a message settled also sees its
        // loss.
        let mut losses = Vec::new();
        while let Some((lost, numbers)) = state.channel.poll_numbered_loss() {
            state.owners.handle_loss(lost, &numbers);
            self.node.losses.add(lost);
            losses.push(lost);
        }

        let settled = state.channel.settled();
        state.owners.handle_settled(settled);
        let called = state.channel.called();
        let is_empty = settled == state.channel.end();
        state.settled = settled;
        state.called = called;

        // The settled messages and the leave's guard are dropped last, with no lock held.
        let messages = state.channel.take_finished();
        let work = if is_empty { state.work.take() } else { None };
        let _finished = (messages, work);
        let promoted = state.channel.take_promoted();
        drop(state);

        promoted.into_iter().for_each(|place| self.parked.wake(place.number()));
        self.settled.advance(settled);
        self.called.advance(called);
        losses.into_iter().for_each(|lost| self.node.losses.log(now, peer, mailbox, lost));
    }

    /// Runs `look` on the inner [`Channel`] under the lock, even if the shared channel is closed.
    pub(crate) fn read<R>(&self, look: impl FnOnce(&Channel) -> R) -> R {
        look(&lock(&self.state).channel)
    }

    /// Returns the first unused message number if the shared channel is closed, or `None` if it is
    /// open.
    pub(super) fn closed_end(&self) -> Option<u64> {
        let state = lock(&self.state);
        state.is_closed.then(|| state.channel.end())
    }

    /// Returns the link that carries the shared channel's messages, if one is attached.
    pub(crate) fn link(&self) -> Option<Arc<Link>> {
        lock(&self.state).link.clone()
    }

    /// Switches the shared channel to the link `next`, if that link reaches the addressed run
    /// (process lifetime) of the peer and takes messages, while the current link does not. If
    /// switching could lose messages, the current link must have closed. Returns whether it has
    /// switched.
    pub(crate) fn move_to(&self, now: Now, next: &Arc<Link>) -> bool {
        let Address { peer, run, .. } = self.address;
        let is_addressed_run =
            next.peer().is_some_and(|hello| (hello.id, hello.epoch) == (peer, run));
        let mut state = lock(&self.state);
        if state.is_closed || !is_addressed_run || !next.is_usable() {
            return false;
        }

        // The current link stays while it takes messages. Otherwise its last receipt is read, so
        // that settled messages are not sent again.
        let State { channel, link, .. } = &mut *state;
        let mut has_current_ended = true;
        if let Some(link) = link {
            let mut linked = link.state.lock();
            if link.is_usable() && linked.takes_messages() {
                return false;
            }
            channel.hear(now.mono, &mut linked.machine);
            has_current_ended = linked.machine.is_closed();
        }

        // A switch that would lose messages has to wait while the current link may still confirm
        // them.
        let mut linked = next.state.lock();
        let moves =
            linked.takes_messages() && (has_current_ended || channel.can_move_to(&linked.machine));
        let mut replaced = None;
        if moves {
            // Attach and send under one lock, so that the link cannot finish draining before it
            // expects a receipt for these messages.
            channel.attach(now.mono, &mut linked.machine);
            channel.pump(now, &mut Carrier::Connection(&mut linked.machine));
            replaced = link.replace(next.clone());
        }
        let trash = linked.machine.take_trash();
        drop(linked);

        // The old link need not delay its `GoAway` for this channel any more.
        if let Some(replaced) = &replaced {
            channel.detach(&mut replaced.state.lock().machine);
        }
        self.publish(now.mono, state);

        // No lock is held from here on, so user code may run.
        drop(trash);
        if let Some(replaced) = replaced {
            replaced.task_waker.wake();
        }
        if moves {
            next.task_waker.wake();
            self.task_waker.wake();
        }
        moves
    }

    /// Closes the shared channel unless `is_needed` returns `true`. Its unconfirmed messages are
    /// then lost, with the reason `why`. The flag passed to `is_needed` says whether the link is
    /// open and may still bring receipts. Returns the first unused message number if the shared
    /// channel is closed.
    pub(super) fn close(
        &self,
        now: Instant,
        why: Loss,
        is_needed: impl FnOnce(&mut Channel, bool) -> bool,
    ) -> Option<u64> {
        let mut state = lock(&self.state);
        let State { channel, link, is_closed, .. } = &mut *state;

        // Read the link's latest receipt first, so that confirmed messages do not count as lost.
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

        // The link need not delay its `GoAway` for a closed channel.
        let detached = if *is_closed { link.clone() } else { None };
        if let Some(link) = &detached {
            channel.detach(&mut link.state.lock().machine);
        }

        self.publish(now, state);
        if let Some(link) = detached {
            link.task_waker.wake();
        }
        end
    }
}
